//! Decides which earlier results a new job takes.

mod fresh_runs;
mod search;
mod tasks;

pub use self::fresh_runs::is_fresh_run;
pub use self::tasks::{EarlierCalls, EarlierJobs, ReuseBy, ReusedCalls};
