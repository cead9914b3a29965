//! The balancer's state machine: decides which worker gets which tasks, and what to ask the
//! masters.
//!
//! It has no sockets, clock, threads or randomness of its own. All of its state is soft: the
//! masters supply the lease and the grants, and the workers' inventories show the dispatched tasks.
//!
//! - [`tasks`]: where each granted task is; `dispatched_runs.rs`: the same by worker
//! - `feed.rs`, `group_role.rs`, `outcome_query.rs`: grants, lease, and questions about tasks that vanished;
//!   `answers.rs`: what the masters say to them
//! - `moved.rs`: ranges that were another group's
//! - `workers.rs`, `inventory.rs`: who is there, and what the workers say; `other_group.rs`: what they
//!   execute of other groups
//! - [`plan`]: who gets what, a pure function; `dispatching.rs`: deals and recalls; [`locality`]: on which
//!   machines the inputs of tasks are
//! - `limits.rs`: the counts for `--at-most`
//! - [`explain`]: why a task is where it is

pub mod amounts;
mod answers;
mod balancer;
mod dispatched_runs;
mod dispatching;
pub mod explain;
mod feed;
mod group_role;
mod inventory;
pub mod job_tasks;
mod limits;
pub mod locality;
mod moved;
mod other_group;
mod outcome_query;
pub mod plan;
pub mod ranges;
pub mod tasks;
#[cfg(test)]
pub(crate) mod tests;
mod waiting;
mod workers;

pub use self::balancer::{Balancer, BalancerParams, Counters, Event, MASTER_LINK};
pub use self::dispatched_runs::{DispatchState, DispatchedRun};
pub use self::group_role::RENEW_INTERVAL;
pub use self::workers::WORKER_TIMEOUT;
