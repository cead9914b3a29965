//! A replicated state machine library based on Raft.
//!
//! The user supplies a [`StateMachine`] and a *driver*: connections between the members, a clock
//! and an event loop. A [`Member`] performs no I/O. It takes an [`Event`] and the current time, and
//! returns [`Effect`]s for the driver to execute. Disk work is a [`Job`], which a [`Disk`] runs on
//! the calling thread (as in the simulator) or a [`DiskThread`] runs in the background (as in a
//! service). The result goes back to the member as [`Event::Disk`].
//!
//! Modules:
//! - `state_machine`: the trait that a user implements.
//! - `logic/`: the member. The `raft` crate provides elections and replication, and appears in no
//!   public item. This crate adds forwarding, log time, reads, snapshot transfer, membership and
//!   digest checks.
//! - `log`: checksummed records in preallocated files, with recovery.
//! - `snapshot`, `identity`, `record`: the other on-disk formats.
//! - `disk`, `disk_thread`: job execution and group commit.
//!
//! `tests/src/bank.rs` is a small state machine, and `tests/src/process/member.rs` its driver.
//!
//! Connections may lose messages, but must deliver the messages of one sender in order and without
//! duplicates. A message of an earlier connection must never arrive after one of a later
//! connection. Reordered rejections trigger an assertion in `raft` 0.7.0.

mod disk;
mod disk_thread;
mod identity;
mod log;
mod logic;
mod record;
mod snapshot;
#[cfg(test)]
mod tests;

pub use crate::disk::{Disk, DiskError};
pub use crate::disk_thread::DiskThread;
pub use crate::log::{Log, LogError};
pub use crate::logic::identity::{Identity, LogParams};
pub use crate::logic::ids::{BatchId, LogTime, MemberId, Term, Ticket, TransferId};
pub use crate::logic::job::{Batch, Done, Job, LogSpace, Recovered};
pub use crate::logic::state_machine::{Applied, RestoreError, StateMachine};
pub use crate::logic::{
    Config, Effect, EffectOf, Event, Failure, HaltReason, Member, MemberChange, MemberInfo, Role,
    SnapshotHead, StartError,
};
