//! Snapshots of the cluster's state.
//!
//! Each struct serializes to the JSON that the command line prints with `--json`, and has a JSON
//! schema. Later releases may add fields. A field's description holds for its JSON form too, where a
//! duration is a number in the unit that its name ends with.

mod access;
mod accounting;
mod diagnosis;
mod explanation;
mod failed_workers;
mod files;
mod health;
mod histogram;
mod jobs;
mod nodes;
mod numbers;
mod outcomes;
mod plan;
mod ring;
mod storage;
mod survey;
mod tasks;
#[cfg(test)]
mod tests;
mod updates;
mod values;
mod words;

pub use self::access::AccessKey;
pub use self::accounting::{Accounting, TaskUsage, UsageSummary};
pub use self::diagnosis::{Diagnosis, Finding};
pub use self::explanation::{Explanation, Reason, UnresponsiveNode};
pub(crate) use self::failed_workers::FailedWorkers;
pub use self::files::{Entry, Name, OutputSize};
pub use self::health::{Fault, Health, TierHealth};
pub use self::histogram::Statistics;
pub use self::jobs::{JobFilter, JobList, JobStatus, Retried, Submitted};
pub use self::nodes::Node;
pub(crate) use self::outcomes::Outcomes;
pub use self::plan::{Plan, PlannedInput};
pub use self::ring::{LackingBlock, LackingBlocks, Ring, RingNode};
pub use self::storage::{Owner, Storage, StorageNode};
pub use self::tasks::{RunningTask, RunningTasks, TaskRun};
pub use self::updates::NodeUpdate;
pub use self::values::{Register, Value};
pub use self::words::{
    AlertLevel, BlockKind, Cause, EntryKind, Grade, HealthState, InputWay, JobState, KeyRole,
    KeyState, NameKind, ProgramOrigin, RingState, TaskState, Tier, failure_text,
};
