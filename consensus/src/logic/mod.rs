//! The logic of a member. It has no clock, disk, socket or randomness of its own.
//!
//! `member` is the entry point: it takes events. `accessors` shows its state. `requests` proposes or
//! forwards requests, `ready` turns Raft's output into effects in a safe order, and `apply` applies
//! committed entries. `pending`, `reads`, `transfer`, `digests` and `log_clock` keep their own
//! state and do not depend on Raft.

mod accessors;
mod apply;
mod digests;
mod effect;
mod entry;
mod handover;
pub(crate) mod identity;
pub(crate) mod ids;
pub(crate) mod image;
pub(crate) mod job;
mod log_clock;
mod member;
mod member_parts;
mod membership;
mod message;
mod outstanding;
mod pending;
mod reads;
mod ready;
mod requests;
pub(crate) mod state_machine;
mod storage;
mod transfer;

pub use self::effect::{Config, Effect, Event, Failure, HaltReason, Role, StartError};
pub(crate) use self::image::Configuration;
pub use self::image::SnapshotHead;
pub use self::member::{EffectOf, Member};
pub use self::membership::{MemberChange, MemberInfo};
