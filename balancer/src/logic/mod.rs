//! Decides which worker gets which tasks, without sockets, clock, threads or randomness.
//!
//! [`Balancer`] handles each event. Grants arrive through `feed.rs` and are kept in [`tasks`].
//! `workers.rs` reads heartbeats, and `inventory.rs` the tasks that workers have. The pure
//! function in [`plan`] matches waiting tasks with free slots, and `dispatching.rs` sends them.
//! `recalls.rs` and `duplicating.rs` put idle slots to use at the end of a job.
//! `group_role.rs` holds the lease, `outcome_query.rs` asks the masters about tasks that vanished,
//! and [`explain`] answers `remuda explain`. All of this state is soft: a new primary rebuilds it.

pub mod amounts;
mod answers;
mod balancer;
mod contest;
mod dispatched_ranges;
mod dispatching;
mod duplicating;
pub mod explain;
mod feed;
mod fitness;
mod group_role;
mod in_place;
mod inventory;
pub mod job_tasks;
mod limits;
pub mod locality;
mod makers;
mod moved;
mod older_attempts;
mod other_group;
mod outcome_query;
mod owners;
pub mod plan;
mod preempting;
mod preemptions;
mod recalls;
mod retry_delays;
mod retrying;
mod slotless;
mod stopping;
mod stragglers;
pub mod streaks;
mod tasks;
#[cfg(test)]
pub(crate) mod tests;
mod trials;
mod victims;
mod waiting;
mod worker_queue;
mod workers;

pub use self::balancer::{Balancer, BalancerParams, Counters, Event, MASTER_LINK};
pub use self::dispatched_ranges::{DispatchState, DispatchedRange};
pub use self::fitness::SickWorker;
pub use self::group_role::RENEW_INTERVAL;
pub use self::workers::WORKER_TIMEOUT;
