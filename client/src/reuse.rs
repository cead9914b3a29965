//! Decides which earlier results a new job takes. See `docs/internals/decisions/tasks/reuse.md`.
//!
//! Each decision has one place:
//! - `identity` says what counts for equality, and `search` finds the earlier jobs, up to the one of `fresh_runs`.
//! - `usable` checks their results, and `kept_files` whether those suffice for `--get`.
//! - `comparison` is pure, and decides for each task. Its outcome is a `plan`.
//!
//! For the steps of a flow, its planner decides and `step_jobs` carries out.
//! `jobs`, `tasks` and `calls` fetch the facts for a whole job, for its commands and for its calls. They change
//! nothing in the cluster. `sending` carries a plan out, with `copy` and `old_results`.

mod calls;
mod comparison;
mod copy;
mod fingerprint;
mod fresh_runs;
mod identity;
mod jobs;
mod kept_files;
mod old_results;
mod plan;
mod search;
mod sending;
mod step_jobs;
mod tasks;
mod usable;

pub use self::calls::{EarlierCalls, ReusedCalls};
pub use self::fresh_runs::is_fresh_run;
pub use self::identity::{Series, checkpoint_version};
pub use self::plan::{EarlierJobs, ReuseBy, ReusePlan};
pub use self::search::SeriesEntry;
pub use self::sending::{Reuse, ReuseUnit};
pub use self::step_jobs::{CopiedResults, StepJob};
pub use self::usable::{Defect, ResultCheck};
