//! Decides which earlier results a new job takes.
//!
//! `identity` says which jobs are equal, `search` finds such a job, and `usable` checks its results.
//! `fresh_runs` finds the run without reuse that has ended them. `tasks` compares single tasks and calls.

mod fresh_runs;
mod identity;
mod search;
mod tasks;
mod usable;

pub use self::fresh_runs::is_fresh_run;
pub use self::tasks::{EarlierCalls, EarlierJobs, ReuseBy, ReusedCalls};
