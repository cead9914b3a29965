//! The balancer's state machine: decides which worker gets which tasks, and what to ask the
//! masters.
//!
//! It has no sockets, clock, threads or randomness of its own. All of its state is soft: the
//! masters supply the lease and the grants, and the workers' inventories show the dispatched tasks.
//!
//! - [`tasks`]: where each granted task is; `held.rs`: the same by worker
//! - `feed.rs`, `seat.rs`, `lost.rs`: grants, lease, and questions about tasks that vanished;
//!   `answers.rs`: what the masters say to them
//! - `moved.rs`: ranges that were another group's
//! - `workers.rs`, `inventory.rs`: who is there, and what the workers say; `foreign.rs`: what they
//!   execute of other groups
//! - [`plan`]: who gets what, a pure function; `dealing.rs`: deals and recalls; [`near`]: on which
//!   machines the inputs of tasks are
//! - `limits.rs`: the counts for `--at-most`
//! - [`explain`]: why a task is where it is

pub mod amounts;
mod answers;
mod balancer;
mod dealing;
pub mod explain;
mod feed;
mod foreign;
mod held;
mod inventory;
pub mod job_tasks;
mod limits;
mod lost;
mod moved;
pub mod near;
pub mod plan;
pub mod ranges;
mod seat;
pub mod tasks;
#[cfg(test)]
pub(crate) mod tests;
mod waiting;
mod workers;

pub use self::balancer::{Balancer, BalancerParams, Counters, Event, MASTER_LINK};
pub use self::held::{DispatchState, DispatchedRun};
pub use self::seat::RENEW_INTERVAL;
pub use self::workers::WORKER_TIMEOUT;
