//! The worker's state machine: which dispatches it accepts, which slot runs what, and what it
//! reports.
//!
//! `dispatches.rs` decodes the [`job`] of a dispatch and queues its tasks in [`inventory`].
//! `execution.rs` starts them when [`capacity`] allows. Outcomes wait in [`results`] until
//! `reports.rs` has delivered them to the masters. [`packing`] and [`accounting`] build segments,
//! which `storing.rs` sends to the storage nodes. `balancers.rs` sends heartbeats, `round_trip.rs`
//! times them, and `explain.rs` explains the state of tasks.
//!
//! This module has no sockets, clock, threads or randomness of its own. It knows when a task starts
//! and how it ends, but not how it is executed.

pub mod accounting;
mod balancers;
pub mod bisection;
pub mod capacity;
mod dispatches;
mod execution;
mod explain;
mod interruptions;
pub mod inventory;
pub mod job;
pub mod merger;
pub mod packing;
pub mod patience;
mod reports;
pub mod results;
mod round_trip;
mod storing;
#[cfg(test)]
mod tests;
pub(crate) mod verdict;
mod worker;

pub use node::logic::pace::HEARTBEAT;

pub use self::dispatches::EXIT_NOT_STARTED;
pub use self::execution::{PIECE, STALL};
pub use self::explain::RunningStage;
pub use self::interruptions::Tenure;
pub use self::results::AttemptId;
pub use self::storing::NewSegment;
pub use self::worker::{Effect, Event, TaskEnd, Worker, WorkerParams};
