//! Warns if a task would read the results of another sample.
//!
//! `job:A/{task}` and `job:A/{index}` name a position in A, which says nothing of its line or number.

use std::fmt;

use proto::description::ResultsInput;
use proto::ids::JobId;

use super::task_list::JobTasks;
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::logic::jobs::JobSelector;

/// The limits of the comparison, which runs at each submission.
const COMPARED_TASKS: usize = 10_000_000;
const COMPARED_BYTES: u64 = 256 << 20;

/// The values that tell one task from the others.
struct Sample<'a> {
    /// The position before `--array` has chosen some tasks.
    origin: u64,
    number: u64,
    line: Option<&'a [u8]>,
}

impl Client {
    /// Returns a warning for each input of a job that pairs tasks with different lines or numbers.
    pub fn pairing_notes(&self, job: JobId, inputs: &[ResultsInput]) -> Vec<String> {
        let note = |input: &ResultsInput| {
            let found = self.first_odd_pair(job, input).transpose()?;
            let found = found.unwrap_or_else(|it| format!("they cannot be compared: {it}"));
            Some(format!("the input {:?} pairs tasks by their position, and {found}", input.name))
        };
        inputs.iter().filter_map(note).collect()
    }

    fn first_odd_pair(
        &self,
        job: JobId,
        input: &ResultsInput,
    ) -> Result<Option<String>, ClientError> {
        let is_by_number = match input.path.split('/').next() {
            Some("{index}") => true,
            Some("{task}") => false,
            _ => return Ok(None),
        };
        let readers = tasks_to_compare(self, job)?;
        let writers = tasks_to_compare(self, input.job)?;
        // Positions and numbers ascend, so one pass finds all pairs.
        let mut writers = (0..).zip(samples(&writers));
        let mut pairs = (0..).zip(samples(&readers)).map_while(|(position, reader)| {
            let wanted = if is_by_number { reader.number } else { position };
            Some((reader, writers.find(|(at, _)| *at == wanted)?.1))
        });
        let odd = pairs.find(|(reader, writer)| !reader.is_like(writer));
        Ok(odd.map(|(reader, writer)| format!("the task of {reader} gets the results of {writer}")))
    }
}

fn tasks_to_compare(client: &Client, job: JobId) -> Result<JobTasks, ClientError> {
    let status = client.status(JobSelector::Id(job))?;
    if let Some(original) = status.retry_of {
        return tasks_to_compare(client, original);
    }
    let job = client.whole_description(client.describe(JobSelector::Id(job))?.description)?;
    let lines = job.lines.filter(|it| it.text_length <= COMPARED_BYTES);
    Ok(JobTasks::of(
        &job,
        status.task_count,
        lines.map(|it| client.task_list(it)).transpose()?.map(std::sync::Arc::new),
    ))
}

fn samples(tasks: &JobTasks) -> impl Iterator<Item = Sample<'_>> {
    tasks.origins.iter().cloned().flatten().take(COMPARED_TASKS).map(|origin| {
        let (number, line) = tasks.at_origin(origin);
        Sample { origin, number, line }
    })
}

impl Sample<'_> {
    fn is_like(&self, other: &Sample<'_>) -> bool {
        match (self.line, other.line) {
            (Some(one), Some(other)) => one == other,
            (None, None) => self.number == other.number,
            // An array that goes through a list may count from 0 or from 1.
            _ => self.number == other.number || self.origin == other.origin,
        }
    }
}

impl fmt::Display for Sample<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line.map(|it| String::from_utf8_lossy(it).replace('\0', ",")) {
            Some(line) => write!(f, "{:?}", format!("{line:.200}")),
            None => write!(f, "number {}", self.number),
        }
    }
}
