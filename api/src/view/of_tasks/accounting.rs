//! The time and memory that the tasks of a job have used.

use std::time::{Duration, SystemTime};

use proto::ids::NodeId;
use proto::segment::REUSED_ATTEMPT;
use schemars::JsonSchema;
use serde::Serialize;
use uuid::Uuid;

use super::outcomes::Outcomes;
use crate::blocking::Job;
use crate::error::{Error, Result};
use crate::view::numbers::{micros, time_of, unix_micros};
use crate::view::of_jobs::histogram::{Histogram, Statistics};
use crate::view::words::TaskState;

/// The accounting of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Accounting {
    /// The job's UUID.
    pub job: Uuid,
    /// The finished tasks that have accounting. Reused tasks used nothing in this job, and are left out.
    pub tasks: Vec<TaskUsage>,
    /// Statistics over these tasks.
    pub summary: UsageSummary,
}

/// The accounting of a finished task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct TaskUsage {
    /// Its position in the job.
    pub task: u64,
    /// The way in which it ended.
    pub state: TaskState,
    /// Its exit code, or the negated number of a signal.
    pub exit_code: i32,
    /// The number of attempts.
    pub attempts: u64,
    /// The number of the attempt with the outcome.
    pub attempt: u64,
    /// The worker that ran it.
    pub node: Uuid,
    /// The name of that worker; its UUID once it is forgotten.
    pub node_name: String,
    /// The start time of that attempt, by the worker's clock.
    #[serde(rename = "start_unix_us", serialize_with = "unix_micros")]
    #[schemars(with = "u64")]
    pub started: SystemTime,
    /// The time from its start to its end.
    #[serde(rename = "wall_us", serialize_with = "micros")]
    #[schemars(with = "u64")]
    pub wall: Duration,
    /// The CPU time of all its processes.
    #[serde(rename = "cpu_us", serialize_with = "micros")]
    #[schemars(with = "u64")]
    pub cpu: Duration,
    /// The most memory that it held at once.
    pub peak_memory_bytes: u64,
    /// Its row, such as `sample=s17 dose=3`, its line, or its number if that is not its position.
    pub row: Option<String>,
    /// The version of the program: 1, or higher in a retry that has repaired it.
    pub version: u32,
}

/// Statistics over the tasks of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct UsageSummary {
    /// The number of tasks with accounting.
    pub tasks: u64,
    /// The number of finished tasks without accounting. A worker that dies loses that of its last two
    /// seconds.
    pub without_accounting: u64,
    /// The run times.
    pub wall_us: Statistics,
    /// The CPU times.
    pub cpu_us: Statistics,
    /// The peaks of memory.
    pub peak_memory_bytes: Statistics,
}

/// # Accounting
impl Job {
    /// Returns the time and memory of each finished task.
    pub fn accounting(&self) -> Result<Accounting> {
        let mut tasks = Vec::new();
        let summary = self.accounting_with(|task| {
            tasks.push(task);
            Ok::<(), Error>(())
        })?;
        Ok(Accounting { job: self.id(), tasks, summary })
    }

    /// Passes the accounting of each finished task to `each`, in order. This needs little memory for
    /// a job of any size.
    pub fn accounting_with<E: From<Error>>(
        &self,
        mut each: impl FnMut(TaskUsage) -> Result<(), E>,
    ) -> Result<UsageSummary, E> {
        let client = self.client();
        let whole = self.whole()?;
        let mut rows = self.rows()?;
        let entries = client.accounting_in(&whole).map_err(Error::from)?;
        let roster = client.roster().map_err(Error::from)?;
        let versions = client.versions(&whole).map_err(Error::from)?;
        let mut outcomes = Outcomes::of_whole(client, &whole, 0..whole.task_count());
        let [mut wall, mut cpu, mut memory] = [(); 3].map(|()| Histogram::default());
        for entry in entries {
            let entry = entry.map_err(Error::from)?;
            let range = outcomes.of(entry.task_index)?;
            let node = NodeId::from(entry.node_uuid);
            if TaskState::of(range.state) == TaskState::Queued {
                // It has ended after the outcomes were read.
                continue;
            } else if entry.attempt == REUSED_ATTEMPT {
                continue;
            }
            wall.add(entry.wall_us);
            cpu.add(entry.cpu_us);
            memory.add(entry.peak_memory_bytes);
            each(TaskUsage {
                task: entry.task_index,
                state: TaskState::of(range.state),
                exit_code: range.exit_code,
                attempts: u64::from(range.earlier_attempts) + 1,
                attempt: entry.attempt,
                node: node.to_uuid(),
                node_name: roster.name(node),
                started: time_of(entry.start_unix_us),
                wall: Duration::from_micros(entry.wall_us),
                cpu: Duration::from_micros(entry.cpu_us),
                peak_memory_bytes: entry.peak_memory_bytes,
                row: rows.row(entry.task_index),
                version: versions[whole.part_of(entry.task_index)],
            })?;
        }
        // Read all outcomes to count the tasks without accounting.
        outcomes.try_for_each(|range| range.map(drop))?;
        Ok(UsageSummary {
            tasks: wall.count,
            without_accounting: outcomes
                .finished_count
                .saturating_sub(wall.count + whole.reused_count()),
            wall_us: wall.statistics(),
            cpu_us: cpu.statistics(),
            peak_memory_bytes: memory.statistics(),
        })
    }
}
