//! One task: its input, outcome, attempts and files, and the end of its output.

use std::ops::Range;
use std::time::{Duration, SystemTime};

use client::{ClientError, JobSection};
use proto::ids::{JobId, TaskIndex};
use proto::limits::{OUTPUT_CHUNK_BYTES, STREAM_BYTES};
use proto::segment::{AccountingEntry, Output, REUSED_ATTEMPT};
use proto::status::OutputKind;
use schemars::JsonSchema;
use serde::Serialize;

use super::checkpoints::Checkpoint;
use super::outcomes::Outcomes;
use crate::blocking::Job;
use crate::error::{Error, ErrorKind, Result};
use crate::view::numbers::{micros, time_of, unix_micros};
use crate::view::of_cluster::files::Entry;
use crate::view::text::{plain_text, tail};
use crate::view::words::{Cause, Stream, TaskState, failure_text};

/// The most files of a task that the view lists.
const FILES: usize = 1_000;

/// The facts about one task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Task {
    /// Its position in the job.
    pub task: u64,
    /// The value of `{index}`, as digits, because it may exceed 2^53.
    pub index: String,
    /// Its line or row, cut after 1,000 characters.
    pub line: Option<String>,
    /// Its state, as the masters know it.
    pub state: TaskState,
    /// The way in which it failed, such as `exit code 3` or `time_limit`.
    pub failure: Option<String>,
    /// The number of attempts that ended without an outcome.
    pub earlier_attempts: u32,
    /// Those of them that printed something.
    pub attempts: Vec<Attempt>,
    /// The accounting of the attempt with the outcome.
    pub used: Option<Used>,
    /// Its first 1,000 outputs.
    pub outputs: Vec<Entry>,
    /// The number of all its outputs.
    pub output_count: usize,
    /// Its row, such as `sample=s17 dose=3`, its line, or its number if that is not its position.
    pub row: Option<String>,
    /// The version of the program: 1, or higher in a retry that has repaired it.
    pub version: u32,
    /// True if it has the result of a task of an earlier job. Then `used` is of that task.
    pub reused: bool,
    /// Its last checkpoint, until it is done.
    pub checkpoint: Option<Checkpoint>,
    /// The line that rebuilds it on your machine: a command, or Python for a call.
    pub debug: String,
}

/// An attempt that did not give its task an outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Attempt {
    /// Its position among the task's attempts, from 1.
    pub number: u32,
    /// The way in which it ended.
    pub ending: String,
    /// Its memory limit.
    pub memory_limit_bytes: Option<u64>,
}

/// The worker, time and memory of an attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Used {
    /// The name of the worker; its UUID once it is forgotten.
    pub worker: String,
    /// The start time, by the worker's clock.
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
    /// Its memory limit.
    pub memory_limit_bytes: Option<u64>,
}

/// The last 64 KiB of a task's standard output or standard error.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Tail {
    /// The output as plain text, without escape sequences.
    pub text: String,
    /// The number of bytes before it.
    pub offset: u64,
    /// The name of the worker, while the task runs.
    pub running_on: Option<String>,
    /// True if a running task has printed more than its worker serves. The end arrives with the
    /// outcome.
    pub is_behind: bool,
}

/// # Single tasks
impl Job {
    /// Returns the facts about one task.
    pub fn task(&self, task: u64) -> Result<Task> {
        let client = self.client();
        let whole = self.whole()?;
        let mut rows = self.rows()?;
        let (part, position) = whole.locate(task);
        let range = Outcomes::of_task(client, part, position)?;
        let state = TaskState::of(range.state);
        let (entry, outputs) = self.recorded(part, position)?;
        let limit = self.memory_limits(part)?;
        let used = |it: AccountingEntry| -> Result<Used> {
            Ok(Used {
                worker: client.roster()?.name(it.node_uuid.into()),
                started: time_of(it.start_unix_us),
                wall: Duration::from_micros(it.wall_us),
                cpu: Duration::from_micros(it.cpu_us),
                peak_memory_bytes: it.peak_memory_bytes,
                memory_limit_bytes: if it.attempt != REUSED_ATTEMPT {
                    limit(it.attempt)
                } else {
                    None
                },
            })
        };
        let attempts = client.other_attempts(part, one(position))?.into_iter().map(|it| Attempt {
            number: it.number,
            memory_limit_bytes: limit(it.attempt),
            ending: failure_text(it.ended.exit_code, Cause::of(it.ended.cause)),
        });
        Ok(Task {
            task,
            index: rows.index(task).to_string(),
            line: rows.line(task),
            row: rows.row(task),
            version: client.versions(&whole)?[whole.part_of(task)],
            state,
            failure: (state == TaskState::Failed)
                .then(|| failure_text(range.exit_code, Cause::of(range.cause))),
            earlier_attempts: range.earlier_attempts,
            attempts: attempts.collect(),
            reused: entry.is_some_and(|it| it.attempt == REUSED_ATTEMPT),
            used: entry.filter(|it| it.start_unix_us > 0).map(used).transpose()?,
            outputs: outputs.iter().take(FILES).map(Entry::of_output).collect(),
            output_count: outputs.len(),
            checkpoint: self.checkpoints(one(TaskIndex(task)))?.pop(),
            debug: self.debug_lines()?(task),
        })
    }

    /// Returns a function that gives the memory limit of each attempt in a part of the job.
    pub(crate) fn memory_limits(&self, part: JobId) -> Result<impl Fn(u64) -> Option<u64> + use<>> {
        let full = self.client().outline(part)?.full;
        let options = full.options();
        let first = full.description.memory_bytes;
        Ok(move |attempt| Some(options.memory_bytes(first, attempt)).filter(|it| *it > 0))
    }

    /// Returns the end of a task's output, also while it runs. `attempt` selects an earlier attempt
    /// by its [number](Attempt::number).
    pub fn tail(&self, task: u64, stream: Stream, attempt: Option<u32>) -> Result<Tail> {
        let (client, (part, position)) = (self.client(), self.whole()?.locate(task));
        let kind = if stream == Stream::Stdout { OutputKind::Stdout } else { OutputKind::Stderr };
        let state = || Outcomes::of_task(client, part, position).map(|it| it.state);
        let outputs = match attempt {
            Some(number) => {
                let attempts = client.other_attempts(part, one(position))?;
                let text = format!("task {task} has no earlier attempt {number} with output");
                let found = attempts.iter().find(|it| it.number == number);
                client.attempt_streams(found.ok_or(Error::new(ErrorKind::NotFound, text))?)?
            }
            None => {
                if TaskState::of(state()?) == TaskState::Queued
                    && let Some(live) = self.live_tail(part, position, kind)?
                {
                    return Ok(live);
                }
                self.recorded(part, position)?.1
            }
        };
        let Some(output) = outputs.iter().find(|it| it.kind == kind) else {
            return Ok(Tail::default());
        };
        let (offset, bytes) = tail(client, output, OUTPUT_CHUNK_BYTES as u64)?;
        Ok(Tail { text: plain_text(&bytes), offset, ..Tail::default() })
    }

    fn live_tail(
        &self,
        part: JobId,
        task: TaskIndex,
        kind: OutputKind,
    ) -> Result<Option<Tail>, ClientError> {
        let mut workers = self.client().workers()?;
        let Some(worker) = workers.find(part, task, 0)? else { return Ok(None) };
        let running_on = Some(self.client().roster()?.name(worker.node));
        Ok(workers.tail(&worker, part, task, kind).map(|(offset, bytes)| Tail {
            text: plain_text(&bytes),
            offset,
            running_on,
            is_behind: offset + bytes.len() as u64 >= STREAM_BYTES / 2,
        }))
    }

    /// Returns the accounting and the outputs of a task, as far as they are stored.
    fn recorded(
        &self,
        part: JobId,
        task: TaskIndex,
    ) -> Result<(Option<AccountingEntry>, Vec<Output>), ClientError> {
        let read = |section: JobSection| {
            let mut outputs = section.outputs()?.pop().map(|it| it.outputs).unwrap_or_default();
            self.client().expand(&mut outputs)?;
            Ok((section.entries()?.pop(), outputs))
        };
        let mut sections = self.client().sections(part, one(task));
        sections.next_section()?.map_or(Ok((None, Vec::new())), read)
    }
}

fn one(TaskIndex(task): TaskIndex) -> Range<u64> {
    task..task.saturating_add(1)
}
