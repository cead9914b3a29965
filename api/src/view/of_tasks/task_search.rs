//! Finds the tasks of a job by the text of their rows.

use client::logic::answers::OutcomeRange;
use node::logic::ranges::push;
use proto::segment::REUSED_ATTEMPT;
use proto::status::OutputKind;
use schemars::JsonSchema;
use serde::Serialize;

use super::outcomes::Outcomes;
use crate::blocking::Job;
use crate::error::Result;
use crate::view::of_jobs::failures::error_in;
use crate::view::text::{plain_text, short_line};
use crate::view::words::TaskState;

/// The most rows that one search reads.
const SEARCHED: u64 = 1_000_000;

/// The most characters of a result, and the largest output from which they are read.
const SHOWN: usize = 200;
const READ_BYTES: u64 = 64 << 10;

/// A task in a table for people.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct FoundTask {
    /// Its position in the job.
    pub task: u64,
    /// Its row, such as `sample=s17 dose=3`, its line, or its number if that is not its position.
    pub row: Option<String>,
    /// Its state, as the masters know it.
    pub state: TaskState,
    /// True if it has the result of a task of an earlier job.
    pub reused: bool,
    /// The time from its start to its end, if that is known.
    pub wall_us: Option<u64>,
    /// The most memory that it held at once, if that is known.
    pub peak_memory_bytes: Option<u64>,
    /// The beginning of the last line of its standard output, if that has at most 64 KiB.
    pub result: String,
    /// The same of its standard error, if it has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    pub error: Option<String>,
}

/// # Searching tasks
impl Job {
    /// Lists up to `limit` tasks from `first_task` on whose rows contain all words of `text`, in any case.
    /// It reads at most a million rows, and returns the task at which the search continues.
    pub fn find_tasks(
        &self,
        text: &str,
        first_task: u64,
        limit: usize,
    ) -> Result<(Vec<FoundTask>, Option<u64>)> {
        let client = self.client();
        let whole = self.whole()?;
        let mut rows = self.rows()?;
        let text = text.to_lowercase();
        let end = whole.task_count();
        let mut found = Vec::new();
        let mut runs = Vec::new();
        let mut next = first_task.min(end);
        let mut outcomes = Outcomes::of_whole(client, &whole, next..end);
        while found.len() < limit && next < end && next - first_task < SEARCHED {
            let task = next;
            let row = rows.row(next);
            rows.check()?;
            next += 1;
            let searched = row.as_ref().map_or_else(|| task.to_string(), |it| it.to_lowercase());
            if text.split_whitespace().all(|word| searched.contains(word)) {
                let OutcomeRange { state, .. } = outcomes.of(task)?;
                let state = TaskState::of(state);
                let result = String::new();
                found.push(FoundTask {
                    task,
                    row,
                    state,
                    reused: false,
                    wall_us: None,
                    peak_memory_bytes: None,
                    result,
                    error: None,
                });
                push(&mut runs, task..task + 1);
            }
        }
        let mut sections = client.sections_in(&whole, &runs);
        while let Some(section) = sections.next_section()? {
            for (entry, outputs) in section.entries_with_outputs()? {
                let Ok(at) = found.binary_search_by_key(&{ entry.task_index }, |it| it.task) else {
                    continue;
                };
                let task = &mut found[at];
                let is_known = entry.start_unix_us > 0;
                task.reused = entry.attempt == REUSED_ATTEMPT;
                task.wall_us = is_known.then_some(entry.wall_us);
                task.peak_memory_bytes = is_known.then_some(entry.peak_memory_bytes);
                for output in
                    outputs.iter().filter(|output| client::output_length(output) <= READ_BYTES)
                {
                    if output.kind == OutputKind::Stdout {
                        let printed = client.read_output(output)?;
                        let last = printed.trim_ascii_end().rsplit(|it| *it == b'\n').next();
                        task.result = short_line(last.unwrap_or_default(), SHOWN);
                    } else if output.kind == OutputKind::Stderr && task.state == TaskState::Failed {
                        let error = error_in(&plain_text(&client.read_output(output)?));
                        task.error = Some(short_line(error.as_bytes(), SHOWN));
                    }
                }
            }
        }
        Ok((found, Some(next).filter(|it| *it < end)))
    }
}
