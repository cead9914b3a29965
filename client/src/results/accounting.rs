//! Reads the accounting of a job: the run time, CPU time, memory and worker of each task.
//!
//! The entries are stored with the task outputs, in the segments that the masters list. An entry
//! can lag its outcome by two seconds and is lost if the worker dies in that time. A task can
//! therefore have an outcome and never get an entry. See [`Client::outcomes`] for outcomes.

use std::ops::Range;

use proto::ids::{FileId, JobId, TaskIndex};
use proto::segment::{AccountingEntry, Section};
use proto::time::Duration;

use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::logic::answers::JobSummary;
use crate::results::segment_map::{SegmentCache, SegmentMap};

/// The longest wait for accounting that lags behind its outcome.
const LATE: Duration = Duration::from_secs(5);

/// No accounting is still in transit for a job that ended longer ago than this.
const LONG_AGO: Duration = Duration::from_secs(10);

/// The interval between checks for late accounting.
const PAUSE: Duration = Duration::from_millis(200);

/// A reader of the accounting entries of a job.
#[derive(Debug)]
pub struct Accounting<'a> {
    client: &'a Client,
    listed: SegmentMap,
    /// Ranges of tasks, each with the segment that is recorded for it, in task order.
    ranges: Vec<(Range<u64>, FileId)>,
    /// The cached entries, sorted by task and attempt.
    segments: SegmentCache<Vec<AccountingEntry>>,
    /// The index in `ranges` of the range that is being read.
    at: usize,
    next_task: u64,
}

impl Client {
    /// Returns a reader of the accounting that is recorded for a job so far.
    ///
    /// # Errors
    /// [`ClientError`] if the masters do not answer.
    pub fn accounting(&self, job: JobId) -> Result<Accounting<'_>, ClientError> {
        let mut accounting = Accounting {
            client: self,
            listed: SegmentMap::new(job),
            ranges: Vec::new(),
            segments: SegmentCache::new(job),
            at: 0,
            next_task: 0,
        };
        accounting.look_again()?;
        Ok(accounting)
    }
}

impl Accounting<'_> {
    /// Loads the segments that were recorded since the last call. The reader keeps its position: it
    /// does not repeat entries, and it skips new entries of tasks that it has already passed.
    ///
    /// # Errors
    /// [`ClientError`] if the masters do not answer.
    pub fn look_again(&mut self) -> Result<(), ClientError> {
        self.listed.look_again();
        self.ranges.extend(self.listed.read(self.client)?);
        self.ranges.sort_by_key(|(tasks, _)| tasks.start);
        self.at = self.ranges.partition_point(|(tasks, _)| tasks.end <= self.next_task);
        Ok(())
    }

    /// Waits for accounting that is still in transit, if the job has just ended. Gives up when none
    /// has arrived for 5 s.
    ///
    /// # Errors
    /// [`ClientError`] if the masters do not answer.
    pub fn await_late(&mut self, job: &JobSummary) -> Result<(), ClientError> {
        let ended_count = job.done_count + job.failed_count;
        // These values are in log time, which is unrelated to any local clock.
        let ended_ago = job.finished.map(|at| job.age - (at - job.submitted));
        let is_new = ended_ago.is_some_and(|span| span < LONG_AGO);
        let mut waited = Duration::ZERO;
        while is_new && waited < LATE && self.listed_count() < ended_count {
            std::thread::sleep(PAUSE.to_std());
            let before = self.listed_count();
            self.look_again()?;
            waited = if self.listed_count() > before { Duration::ZERO } else { waited + PAUSE };
        }
        Ok(())
    }

    /// Returns the number of tasks that have a segment. A few of them may still lack an entry.
    #[must_use]
    pub fn listed_count(&self) -> u64 {
        self.ranges.iter().map(|(tasks, _)| tasks.end - tasks.start).sum()
    }

    /// Returns the segment that is recorded for a task, if any.
    #[must_use]
    pub fn segment_of(&self, task: TaskIndex) -> Option<FileId> {
        let before = self.ranges.partition_point(|(tasks, _)| tasks.start <= task.0);
        let (tasks, segment) = self.ranges.get(before.checked_sub(1)?)?;
        tasks.contains(&task.0).then_some(*segment)
    }

    /// Returns all entries of a task from its segment, ordered by attempt. The last entry belongs
    /// to the outcome.
    ///
    /// # Errors
    /// [`ClientError`] if storage does not answer or the file is not a segment.
    pub fn entries_of(&mut self, task: TaskIndex) -> Result<Vec<AccountingEntry>, ClientError> {
        self.despite_merges(|this| {
            let Some(segment) = this.segment_of(task) else { return Ok(Vec::new()) };
            let (entries, _) = this.segments.load(this.client, segment, task.0, entries)?;
            Ok(of_tasks(entries, task.0..task.0.saturating_add(1)).to_vec())
        })
    }

    /// Calls `read`, and once more with the current segments if one is missing.
    fn despite_merges<T>(
        &mut self,
        read: impl Fn(&mut Self) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        match read(self) {
            Err(error) if error.missing_block().is_some() => {
                self.ranges = self.listed.relocate(self.client, &self.ranges)?;
                self.at = self.ranges.partition_point(|(tasks, _)| tasks.end <= self.next_task);
                read(self)
            }
            other => other,
        }
    }

    /// Returns the last entry of the next task that has entries, or `None` after the last task.
    /// Memory use is bounded for jobs of any size.
    pub fn next_entry(&mut self) -> Result<Option<AccountingEntry>, ClientError> {
        self.despite_merges(Accounting::next_listed)
    }

    fn next_listed(&mut self) -> Result<Option<AccountingEntry>, ClientError> {
        while let Some((tasks, segment)) = self.ranges.get(self.at) {
            let wanted = tasks.start.max(self.next_task)..tasks.end;
            let (entries, end) =
                self.segments.load(self.client, *segment, wanted.start, entries)?;
            let in_run = of_tasks(entries, wanted);
            if let Some(first) = in_run.first() {
                let task = first.task_index;
                let of_task = in_run.partition_point(|entry| entry.task_index <= task);
                self.next_task = task.saturating_add(1);
                return Ok(in_run.get(of_task.saturating_sub(1)).copied());
            }
            self.next_task = tasks.end.min(end);
            if end >= tasks.end {
                self.at += 1;
            }
        }
        Ok(None)
    }
}

/// Returns the entries of the given tasks.
fn of_tasks(entries: &[AccountingEntry], tasks: Range<u64>) -> &[AccountingEntry] {
    let first = entries.partition_point(|entry| entry.task_index < tasks.start);
    let end = entries.partition_point(|entry| entry.task_index < tasks.end);
    entries.get(first..end).unwrap_or_default()
}

/// Collects the entries of one job's sections, sorted by task and attempt.
fn entries(sections: &[Section<'_>]) -> Vec<AccountingEntry> {
    let mut entries: Vec<AccountingEntry> =
        sections.iter().flat_map(|section| section.entries).copied().collect();
    entries.sort_by_key(|entry| (entry.task_index, entry.attempt));
    entries
}

#[cfg(test)]
mod tests {
    use proto::ids::JobId;
    use proto::segment::{NewSection, Segment, encode};

    use super::*;

    fn entry(task_index: u64, attempt: u64) -> AccountingEntry {
        AccountingEntry { task_index, attempt, ..AccountingEntry::default() }
    }

    #[test]
    fn a_segment_yields_the_accounting_of_one_job() {
        let of_job = [entry(1, 5), entry(3, 4), entry(3, 6)];
        let section = |job, entries| NewSection { job, entries, outputs: &[] };
        let other = [entry(2, 1)];
        let bytes = encode(&[section(JobId(7), &of_job), section(JobId(8), &other)]);
        let segment = Segment::open(&bytes).unwrap();
        let found = entries(&segment.sections()[..1]);
        assert_eq!(found, of_job);
        assert_eq!(of_tasks(&found, 3..4), [entry(3, 4), entry(3, 6)]);
        assert_eq!(of_tasks(&found, 2..3), []);
        assert_eq!(of_tasks(&found, 0..10), of_job);
        assert!(entries(&[]).is_empty());
    }
}
