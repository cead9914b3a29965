//! The failed tasks of a job, grouped by their cause and by the last line that they printed.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use client::WholeJob;
use proto::ids::NodeId;
use proto::messages::summary::FailureCount;
use proto::segment::Output;
use proto::status::{self as wire, OutputKind};
use schemars::JsonSchema;
use serde::Serialize;

use crate::blocking::Job;
use crate::error::Result;
use crate::view::text::{plain_text, short_line, tail};
use crate::view::words::{Cause, failure_text};

/// The most bytes that the view reads for its samples.
const READ_BYTES: u64 = 256 << 20;

/// In a job with more tasks, each sample may cost a section of its own.
const SMALL_JOB_TASKS: u64 = 1 << 20;

/// The most messages of a group, and the most examples whose lines are read.
const MESSAGES: usize = 5;
const LINES: usize = 25;

/// The tasks that failed with the same cause and exit code.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct FailureGroup {
    /// The way in which they failed, such as `exit code 3` or `time_limit`.
    pub text: String,
    /// The reason, if the program did not exit by itself.
    pub cause: Option<Cause>,
    /// The exit code, or the negated number of a signal.
    pub exit_code: i32,
    /// The exact number of tasks.
    pub tasks: u64,
    /// The number of those tasks whose output was read.
    pub sampled: u64,
    /// The five most frequent messages of the sampled tasks.
    pub messages: Vec<FailureMessage>,
    /// The worker of most sampled tasks, if it had more than three quarters of five or more, and the
    /// cluster has other workers. A report leaves out one that ran most of the other tasks too.
    pub worker: Option<String>,
    /// The line that rebuilds one of them on your machine: a command, or Python for a call.
    pub debug: Option<String>,
}

/// The tasks whose standard error ends with the same line, apart from numbers and paths.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct FailureMessage {
    /// The last line of the example, or the error above a closing line such as `Execution halted`;
    /// empty if it printed no error.
    pub text: String,
    /// The number of sampled tasks.
    pub tasks: u64,
    /// The first of them, as an example.
    pub task: u64,
    /// The line or row of the example.
    pub line: Option<String>,
    /// The same with the names of its columns, such as `sample=s17 dose=3`.
    pub row: Option<String>,
    /// The last kilobytes of the example's standard error.
    #[serde(skip)]
    pub(crate) ending: String,
}

impl FailureGroup {
    pub(crate) fn is_counted_by(&self, count: &FailureCount) -> bool {
        (self.cause, self.exit_code) == (cause_of(count), count.exit_code)
    }
}

fn cause_of(count: &FailureCount) -> Option<Cause> {
    wire::Cause::from_wire(count.cause).and_then(Cause::of)
}

#[derive(Default)]
struct Sample {
    last_line: String,
    ending: String,
    worker: Option<NodeId>,
}

/// # Failures
impl Job {
    /// Groups the failed tasks, the largest group first. The counts are exact. The messages come
    /// from up to 1,000 evenly spread tasks, or 64 in a job of more than a million.
    pub fn failures(&self) -> Result<Vec<FailureGroup>> {
        let client = self.client();
        let whole = self.whole()?;
        let sample_count = if whole.task_count() <= SMALL_JOB_TASKS { 1_000 } else { 64 };
        let counts = client.failure_counts_in(&whole, sample_count)?;
        if counts.is_empty() {
            return Ok(Vec::new());
        }
        let samples =
            self.samples(&whole, counts.iter().flat_map(|(_, tasks)| tasks).copied().collect())?;
        let mut rows = self.rows()?;
        let roster = client.roster()?;
        let worker_count = roster.nodes.iter().filter(|it| it.role == wire::Role::Worker).count();
        let mut groups = Vec::new();
        for (count, tasks) in counts {
            let cause = cause_of(&count);
            let read: Vec<_> =
                tasks.iter().filter_map(|it| Some((*it, samples.get(it)?))).collect();
            groups.push(FailureGroup {
                text: failure_text(count.exit_code, cause),
                cause,
                exit_code: count.exit_code,
                tasks: count.task_count,
                sampled: read.len() as u64,
                messages: messages(&read),
                debug: None,
                worker: if worker_count > 1 {
                    usual_worker(&read).map(|it| roster.name(it))
                } else {
                    None
                },
            });
        }
        for message in groups.iter_mut().flat_map(|it| &mut it.messages).take(LINES) {
            (message.line, message.row) = (rows.line(message.task), rows.row(message.task));
        }
        if !groups.is_empty() {
            let line = self.debug_lines()?;
            groups
                .iter_mut()
                .for_each(|group| group.debug = group.messages.first().map(|it| line(it.task)));
        }
        Ok(groups)
    }

    /// Reads the workers and last lines of tasks. It leaves out those beyond [`READ_BYTES`].
    fn samples(&self, whole: &WholeJob, mut tasks: Vec<u64>) -> Result<BTreeMap<u64, Sample>> {
        tasks.sort_unstable();
        let client = self.client();
        let mut sections =
            client.sections_in(whole, &Vec::from_iter(tasks.iter().map(|it| *it..it + 1)));
        let mut samples = BTreeMap::<u64, Sample>::new();
        let mut byte_count = 0;
        while let Some(section) = sections.next_section()? {
            for entry in section.entries()? {
                samples.entry(entry.task_index).or_default().worker = Some(entry.node_uuid.into());
            }
            for task in section.outputs()? {
                let is_stderr = |it: &&Output| it.kind == OutputKind::Stderr;
                let Some(stderr) = task.outputs.iter().find(is_stderr) else { continue };
                if byte_count >= READ_BYTES {
                    samples.remove(&task.task_index);
                    continue;
                }
                let text = plain_text(&tail(client, stderr, 4_096)?.1);
                let sample = samples.entry(task.task_index).or_default();
                sample.last_line = short_line(error_in(&text).as_bytes(), 300);
                sample.ending = text;
                // Storage sends a whole block for its last bytes.
                byte_count += client::output_length(stderr).min(proto::limits::BLOCK_BYTES as u64);
            }
            byte_count += section.byte_count();
            if byte_count >= READ_BYTES {
                return Ok(samples);
            }
        }
        // The other tasks have printed nothing, and their accounting is late or lost.
        tasks.into_iter().for_each(|task| _ = samples.entry(task).or_default());
        Ok(samples)
    }
}

/// The beginnings of the lines with which R, Java, Node.js, Rust, Julia and make end any error.
const CLOSINGS: [&str; 7] = [
    "Execution halted",
    "at ",
    "... ",
    "Node.js v",
    "note: run with",
    "in expression starting",
    "make: ***",
];

/// Returns the last line of a standard error, or the error above it if that line says nothing.
#[must_use]
pub fn error_in(text: &str) -> String {
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|it| !it.is_empty()).collect();
    let is_closing = |line: &&str| CLOSINGS.iter().any(|it| line.starts_with(it));
    let names_error = |line: &&str| {
        let lower = line.to_lowercase();
        let is_trace =
            is_closing(line) || line.starts_with(['[', '@']) || line.starts_with("Calls:");
        !is_trace && ["error", "exception", "panicked"].iter().any(|it| lower.contains(it))
    };
    let last = lines.last().copied().unwrap_or_default();
    let error_line = if is_closing(&last) { lines.iter().rposition(names_error) } else { None };
    match error_line {
        Some(at) if lines[at].ends_with(':') => lines[at..=at + 1].join(" "),
        Some(at) => lines[at].to_owned(),
        None => last.to_owned(),
    }
}

fn messages(samples: &[(u64, &Sample)]) -> Vec<FailureMessage> {
    let mut by_pattern = BTreeMap::new();
    for &(task, Sample { last_line, ending, .. }) in samples {
        let first = || FailureMessage {
            text: last_line.clone(),
            tasks: 0,
            task,
            line: None,
            row: None,
            ending: ending.clone(),
        };
        by_pattern.entry(pattern(last_line)).or_insert_with(first).tasks += 1;
    }
    let mut messages: Vec<FailureMessage> = by_pattern.into_values().collect();
    messages.sort_by_key(|it| (Reverse(it.tasks), it.task));
    messages.truncate(MESSAGES);
    messages
}

/// Returns the words of a line that are neither paths nor contain a digit.
fn pattern(line: &str) -> Vec<&str> {
    let words = line.split_whitespace().filter(|it| !it.contains('/'));
    let words = words.flat_map(|it| it.split(|letter: char| !letter.is_alphanumeric()));
    words.filter(|it| !it.is_empty() && !it.contains(|letter: char| letter.is_numeric())).collect()
}

fn usual_worker(samples: &[(u64, &Sample)]) -> Option<NodeId> {
    let mut counts = BTreeMap::<NodeId, usize>::new();
    samples.iter().filter_map(|it| it.1.worker).for_each(|it| *counts.entry(it).or_default() += 1);
    let is_usual = |count: usize| count >= 5 && count * 4 > samples.len() * 3;
    counts.into_iter().find(|(_, count)| is_usual(*count)).map(|(worker, _)| worker)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_is_found_above_a_closing_line() {
        for (text, error) in [
            (
                "Error in f(x) :\n  no DESeq2\nCalls: f -> error\nExecution halted\n",
                "Error in f(x) : no DESeq2",
            ),
            ("java.io.IOException: full\n\tat Error.main(A.java:3)", "java.io.IOException: full"),
            ("0 errors\nno such sample", "no such sample"),
            ("Execution halted", "Execution halted"),
        ] {
            assert_eq!(error_in(text), error);
        }
    }

    #[test]
    fn lines_that_differ_in_numbers_and_paths_have_one_pattern() {
        let same =
            ["KeyError: 'chr7' in /data/a.bam (0x7f3a)", "KeyError: 'chr12' in b/c.bam (0x1)"];
        assert_eq!(pattern(same[0]), pattern(same[1]));
        assert_ne!(pattern("KeyError:7"), pattern("ValueError:7"));
    }
}
