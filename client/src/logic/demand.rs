//! The tasks that wait for workers, by owner and size.

use std::collections::BTreeMap;

use proto::time::Duration;

/// The needs of one task.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct TaskSize {
    /// Thousandths of a CPU, or [`proto::description::ALL_CPUS`].
    pub cpu_milli: u32,
    pub memory_bytes: u64,
    /// The memory that the task gets if it exceeds `memory_bytes`, or 0.
    pub second_memory_bytes: u64,
    /// The time that a worker must have left.
    pub time: Duration,
    pub resources: BTreeMap<String, u64>,
}

/// Tasks of one owner that have the same size.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Demand {
    pub owner: String,
    pub size: TaskSize,
    /// The tasks that would start if there were workers.
    pub waiting_count: u64,
    pub running_count: u64,
    pub unfinished_count: u64,
}
