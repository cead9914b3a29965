//! Snapshots of the cluster's state.
//!
//! Each struct serializes to the JSON that the command line prints with `--json`, and has a JSON
//! schema. Later releases may add fields. A field's description holds for its JSON form too, where a
//! duration is a number in the unit that its name ends with.

mod numbers;
mod of_cluster;
mod of_jobs;
mod of_tasks;
#[cfg(test)]
mod tests;
mod text;
mod words;

pub use self::of_cluster::access::AccessKey;
pub use self::of_cluster::check::{CheckOptions, DataCheck, DataFinding};
pub use self::of_cluster::diagnosis::{Diagnosis, Finding};
pub use self::of_cluster::events::{Event, EventFilter, Events};
pub use self::of_cluster::files::{Entry, Name, OutputSize};
pub use self::of_cluster::health::{Fault, Health, TierHealth};
#[doc(hidden)]
pub use self::of_cluster::last_backup::LastBackup;
pub use self::of_cluster::metrics::Metric;
pub use self::of_cluster::nodes::Node;
pub use self::of_cluster::pools::Pool;
pub use self::of_cluster::ring::{LackingBlock, LackingBlocks, Ring, RingNode};
pub use self::of_cluster::secrets::{Secret, WorkerTrust};
pub use self::of_cluster::space::{Removed, SpaceUse, SpaceUser};
#[doc(hidden)]
pub use self::of_cluster::status::Published;
pub use self::of_cluster::storage::{Owner, Storage, StorageNode};
pub use self::of_cluster::tokens::Token;
pub use self::of_cluster::totals::Totals;
pub use self::of_cluster::values::{Register, Value};
pub use self::of_jobs::advice::Advice;
pub use self::of_jobs::description::Description;
#[doc(hidden)]
pub use self::of_jobs::description::command_line;
pub use self::of_jobs::explanation::{Explanation, Reason, UnresponsiveNode};
pub(crate) use self::of_jobs::failed_workers::FailedWorkers;
#[doc(hidden)]
pub use self::of_jobs::failures::error_in;
pub use self::of_jobs::failures::{FailureGroup, FailureMessage};
pub use self::of_jobs::flow::FlowJob;
pub use self::of_jobs::histogram::{Distribution, Statistics};
pub use self::of_jobs::jobs::{JobFilter, JobList, JobSearch, JobStatus, Retried, Submitted};
pub use self::of_jobs::plan::{Plan, PlannedInput};
pub use self::of_jobs::report::{Report, Scan};
pub use self::of_jobs::timeline::{Bar, Lane, Timeline};
pub use self::of_jobs::updates::NodeUpdate;
pub use self::of_jobs::usage::{Extreme, Usage};
pub use self::of_tasks::accounting::{Accounting, TaskUsage, UsageSummary};
pub use self::of_tasks::checkpoints::Checkpoint;
#[doc(hidden)]
pub use self::of_tasks::outcomes::Outcomes;
pub(crate) use self::of_tasks::rows::Rows;
pub use self::of_tasks::table::TableFormat;
#[doc(hidden)]
pub use self::of_tasks::table::csv_text;
pub use self::of_tasks::task::{Attempt, Tail, Task, Used};
pub use self::of_tasks::task_map::TaskMap;
pub use self::of_tasks::task_search::FoundTask;
pub use self::of_tasks::tasks::{RunningTask, RunningTasks, TaskRun};
pub use self::text::plain_text;
pub use self::words::{
    AlertLevel, BlockKind, Cause, DataState, EntryKind, EventKind, Grade, HealthState, InputWay,
    JobState, KeyRole, KeyState, NameKind, ProgramOrigin, RingState, Stream, TaskState, Tier,
    failure_text,
};
