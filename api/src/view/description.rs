//! The program of a job, the resources that it requests, and the inputs of single tasks.

use std::collections::BTreeMap;
use std::time::Duration;

use client::{Client, ClientError};
use node::text::quoted;
use proto::description::{ALL_CPUS, Array, JobDescription, Program, Runtime};
use proto::ids::TaskIndex;
use schemars::JsonSchema;
use serde::Serialize;

use super::numbers::seconds;
use super::text::short_line;
use crate::blocking::Job;
use crate::error::Result;

/// The most characters of a command or a line that a view shows.
const SHOWN: usize = 1_000;

/// The program of a job and its requests. It leaves out the variables, which may be confidential.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Description {
    /// The command, or the kind of work in words; cut after 1,000 characters.
    pub command: String,
    /// True if the tasks are calls of a Python function.
    pub is_python: bool,
    /// The CPUs of each task, unless it takes a whole worker.
    pub cpus: Option<f64>,
    /// The memory limit of each task.
    pub memory_bytes: Option<u64>,
    /// The time limit of each attempt.
    #[serde(rename = "time_limit_seconds", serialize_with = "seconds")]
    #[schemars(with = "Option<f64>")]
    pub time_limit: Option<Duration>,
    /// The named resources of each task.
    pub resources: BTreeMap<String, u64>,
    /// The number of times that a failed task runs again.
    pub retries: u32,
    /// The numbers of the tasks, if the job runs a program for a whole array.
    #[serde(skip)]
    pub(super) array: Option<Array>,
}

/// # The description
impl Job {
    /// Returns the job's program and requests.
    pub fn description(&self) -> Result<Description> {
        Ok(Description::of(&self.definition()?))
    }

    pub(crate) fn definition(&self) -> Result<JobDescription> {
        let description = self.client().describe_fully(self.id)?.0.description;
        Ok(self.client().whole_description(description)?)
    }
}

impl Description {
    pub(super) fn of(job: &JobDescription) -> Description {
        // A placeholder needs no quotes.
        let word = |bytes: &Vec<u8>| match String::from_utf8_lossy(bytes) {
            word if !quoted(&word.replace(['{', '}'], "")).starts_with('\'') => word.into_owned(),
            word => quoted(&word),
        };
        let command = match &job.runtime {
            Runtime::Command { program, arguments } => {
                let program = match program {
                    Program::Path(path) => word(path),
                    Program::File(_) => "(uploaded program)".to_owned(),
                    Program::Inline => "(script)".to_owned(),
                };
                [program]
                    .into_iter()
                    .chain(arguments.iter().map(word))
                    .collect::<Vec<_>>()
                    .join(" ")
            }
            Runtime::Calls(calls) => format!("(calls in Python {})", calls.version),
            _ => "(no program)".to_owned(),
        };
        Description {
            command: short_line(command.as_bytes(), SHOWN),
            is_python: matches!(job.runtime, Runtime::Calls(_)),
            cpus: (job.cpu_milli != ALL_CPUS).then(|| f64::from(job.cpu_milli) / 1_000.0),
            memory_bytes: Some(job.memory_bytes).filter(|it| *it > 0),
            time_limit: job.time_limit.map(|it| it.to_std()),
            resources: job.resources.clone(),
            retries: job.retries,
            array: Some(job.array).filter(|_| {
                matches!(job.runtime, Runtime::Command { .. })
                    && job.lines.is_none()
                    && job.retry.is_none()
            }),
        }
    }
}

/// Returns the position that a task has among the numbers or lines, which differs in a retry.
pub(super) fn origin(job: &JobDescription, task: u64) -> TaskIndex {
    job.retry.as_ref().and_then(|it| it.origin(TaskIndex(task))).unwrap_or(TaskIndex(task))
}

/// Returns the beginning of a task's line or row. The items of Python calls are never read.
pub(super) fn line(client: &Client, job: &JobDescription, task: u64) -> Result<Option<String>> {
    let (Some(lines), Runtime::Command { .. }) = (job.lines, &job.runtime) else { return Ok(None) };
    let at = origin(job, task).0.saturating_mul(8);
    let offsets = client.get_range(lines.offsets, at..at.saturating_add(16))?;
    let &[start, end] = offsets.as_chunks().0 else { return Err(ClientError::OtherAnswer.into()) };
    let (start, end) = (u64::from_le_bytes(start), u64::from_le_bytes(end));
    let end = end.min(start.saturating_add(4 * SHOWN as u64 + 4)).max(start);
    let mut line = client.get_range(lines.text, start..end)?;
    line.iter_mut().filter(|it| **it == 0).for_each(|it| *it = b'\t');
    Ok(Some(short_line(line.trim_ascii_end(), SHOWN)))
}
