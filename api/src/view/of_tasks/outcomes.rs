//! Reads the outcomes of a job's tasks, page by page.

use std::collections::VecDeque;
use std::ops::Range;

use client::logic::answers::OutcomeRange;
use client::{Client, ClientError, WholeJob};
use proto::ids::{JobId, TaskIndex};
use proto::status::TaskState;

use crate::error::Result;

/// The most ranges that one request fetches.
const PAGE: u64 = 1_000;

/// The ranges of equal outcome that cover a range of tasks, in order.
#[doc(hidden)]
pub struct Outcomes<'a> {
    client: &'a Client,
    job: JobId,
    ranges: VecDeque<OutcomeRange>,
    unread: Range<u64>,
    /// The number of done and failed tasks in the pages read so far.
    pub(crate) finished_count: u64,
}

#[doc(hidden)]
impl Outcomes<'_> {
    pub fn new(client: &Client, job: JobId, tasks: Range<u64>) -> Outcomes<'_> {
        Outcomes { client, job, ranges: VecDeque::new(), unread: tasks, finished_count: 0 }
    }

    pub(crate) fn of_whole<'a>(
        client: &'a Client,
        whole: &WholeJob,
        tasks: Range<u64>,
    ) -> Outcomes<'a> {
        let mut outcomes = Outcomes::new(client, whole.id(), tasks);
        if whole.has_retries() {
            let tasks = std::mem::take(&mut outcomes.unread);
            outcomes.add(whole.outcomes(tasks).map(|(range, _)| range).collect());
        }
        outcomes
    }

    /// Returns the outcome of one task of one job.
    pub(crate) fn of_task(
        client: &Client,
        job: JobId,
        TaskIndex(task): TaskIndex,
    ) -> Result<OutcomeRange> {
        Outcomes::new(client, job, task..task.saturating_add(1)).of(task)
    }

    /// Returns the range that contains `task`. Tasks must be requested in increasing order.
    pub fn of(&mut self, task: u64) -> Result<OutcomeRange> {
        let range = self.find(|it| it.as_ref().map_or(true, |range| task < range.tasks.end));
        let range = range.ok_or(ClientError::NoTask { job: self.job, task: TaskIndex(task) })??;
        self.ranges.push_front(range.clone());
        Ok(range)
    }

    fn add(&mut self, ranges: Vec<OutcomeRange>) {
        let finished =
            ranges.iter().filter(|it| matches!(it.state, TaskState::Done | TaskState::Failed));
        self.finished_count +=
            finished.map(|range| range.tasks.end - range.tasks.start).sum::<u64>();
        self.ranges.extend(ranges);
    }

    fn read(&mut self) -> Result<()> {
        let unread = std::mem::take(&mut self.unread);
        let limit = (unread.end - unread.start).min(PAGE) as u32;
        let page = self.client.outcomes(self.job, unread.start, limit)?;
        self.add(page.items);
        self.unread = page.next.unwrap_or(unread.end)..unread.end;
        Ok(())
    }
}

impl Iterator for Outcomes<'_> {
    type Item = Result<OutcomeRange>;

    fn next(&mut self) -> Option<Result<OutcomeRange>> {
        while self.ranges.is_empty() && !self.unread.is_empty() {
            if let Err(error) = self.read() {
                return Some(Err(error));
            }
        }
        self.ranges.pop_front().map(Ok)
    }
}
