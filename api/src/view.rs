//! Snapshots of the cluster's state.
//!
//! Each struct serializes to the JSON that the command line prints with `--json`, and has a JSON
//! schema. Later releases may add fields. A field's description holds for its JSON form too, where a
//! duration is a number in the unit that its name ends with.

mod access;
mod accounting;
mod advice;
mod check;
mod checkpoints;
mod description;
mod diagnosis;
mod events;
mod explanation;
mod failed_workers;
mod failures;
mod files;
mod flow;
mod health;
mod histogram;
mod jobs;
mod losses;
mod memory_needs;
mod metrics;
mod nodes;
mod numbers;
mod outcomes;
mod plan;
mod pools;
mod report;
mod ring;
mod rows;
mod secrets;
mod shared_machines;
mod status;
mod storage;
mod survey;
mod table;
mod task;
mod task_map;
mod task_search;
mod tasks;
#[cfg(test)]
mod tests;
mod text;
mod timeline;
mod tokens;
mod totals;
mod updates;
mod usage;
mod values;
mod words;

pub use self::access::AccessKey;
pub use self::accounting::{Accounting, TaskUsage, UsageSummary};
pub use self::advice::Advice;
pub use self::check::{CheckOptions, DataCheck, DataFinding};
pub use self::checkpoints::Checkpoint;
pub use self::description::Description;
#[doc(hidden)]
pub use self::description::command_line;
pub use self::diagnosis::{Diagnosis, Finding};
pub use self::events::{Event, EventFilter, Events};
pub use self::explanation::{Explanation, Reason, UnresponsiveNode};
pub(crate) use self::failed_workers::FailedWorkers;
#[doc(hidden)]
pub use self::failures::error_in;
pub use self::failures::{FailureGroup, FailureMessage};
pub use self::files::{Entry, Name, OutputSize};
pub use self::flow::FlowJob;
pub use self::health::{Fault, Health, TierHealth};
pub use self::histogram::{Distribution, Statistics};
pub use self::jobs::{JobFilter, JobList, JobSearch, JobStatus, Retried, Submitted};
pub use self::metrics::Metric;
pub use self::nodes::Node;
#[doc(hidden)]
pub use self::outcomes::Outcomes;
pub use self::plan::{Plan, PlannedInput};
pub use self::pools::Pool;
pub use self::report::{Report, Scan};
pub use self::ring::{LackingBlock, LackingBlocks, Ring, RingNode};
pub(crate) use self::rows::Rows;
pub use self::secrets::{Secret, WorkerTrust};
#[doc(hidden)]
pub use self::status::Published;
pub use self::storage::{Owner, Storage, StorageNode};
pub use self::table::TableFormat;
#[doc(hidden)]
pub use self::table::csv_text;
pub use self::task::{Attempt, Tail, Task, Used};
pub use self::task_map::TaskMap;
pub use self::task_search::FoundTask;
pub use self::tasks::{RunningTask, RunningTasks, TaskRun};
pub use self::text::plain_text;
pub use self::timeline::{Bar, Lane, Timeline};
pub use self::tokens::Token;
pub use self::totals::Totals;
pub use self::updates::NodeUpdate;
pub use self::usage::{Extreme, Usage};
pub use self::values::{Register, Value};
pub use self::words::{
    AlertLevel, BlockKind, Cause, DataState, EntryKind, EventKind, Grade, HealthState, InputWay,
    JobState, KeyRole, KeyState, NameKind, ProgramOrigin, RingState, Stream, TaskState, Tier,
    failure_text,
};
