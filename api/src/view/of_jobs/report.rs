//! The report on a job, which is built step by step for a job of any size.
//!
//! The tasks are divided into stripes. Steps read the stripes in an order that spreads them over the
//! job, so that a partial report is a fair sample.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use client::{Part, WholeJob};
use node::clock::{Clock, time_of_day};
use proto::ids::NodeId;
use proto::segment::{AccountingEntry, REUSED_ATTEMPT};
use proto::status::TaskState;
use roaring::RoaringBitmap;
use schemars::JsonSchema;
use serde::Serialize;

use super::advice::{Advice, advice};
use super::description::Description;
use super::failures::FailureGroup;
use super::jobs::JobStatus;
use super::timeline::Bar;
use super::usage::{Tally, Usage};
use crate::blocking::Job;
use crate::error::Result;
use crate::view::of_tasks::outcomes::Outcomes;

/// The tasks of a stripe. Their accounting takes 4 MiB.
const STRIPE_TASKS: u64 = 1 << 16;

/// The tasks and the bytes after which a step ends.
const STEP_TASKS: u64 = 8 * STRIPE_TASKS;
const STEP_BYTES: u64 = 48 << 20;

/// The bytes of a sample, and the rate at which a polled report reads on.
const USUAL_BYTES: u64 = 256 << 20;
const POLLED_BYTES_PER_SECOND: u64 = 1 << 20;

/// The size up to which a job's timeline has single tasks.
const BAR_TASKS: u64 = 2_000;

/// The failures of a job and its use of resources, with advice.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Report {
    /// The job's state and counts.
    pub status: JobStatus,
    /// Its program and requests.
    pub description: Description,
    /// Its failed tasks, the largest group first.
    pub failures: Vec<FailureGroup>,
    /// The time and memory of its tasks.
    pub usage: Usage,
    /// The changes to consider for the next run.
    pub advice: Vec<Advice>,
    /// The remarks of workers on done tasks, each with the number of tasks.
    pub notices: Vec<String>,
    /// The rows of the slowest and the largest tasks, such as `sample=s17 dose=3`.
    #[schemars(with = "BTreeMap<String, String>")]
    pub rows: BTreeMap<u64, String>,
}

/// Reads the accounting of a job, and reports on the part that it has read. It counts each task
/// once, also while the job runs.
#[derive(Debug)]
pub struct Scan {
    job: Job,
    /// The job as of the last step. Another retry makes the scan begin again.
    whole: WholeJob,
    description: Description,
    counted: RoaringBitmap,
    /// The stripes that this round has read. A round passes each once, because the accounting of
    /// some tasks never arrives.
    visited: BTreeSet<u32>,
    tally: Tally,
    /// All entries of a small job.
    entries: Option<Vec<AccountingEntry>>,
    is_complete: bool,
    clock: Clock,
    polled_bytes: u64,
    /// The failures, and the number of failed tasks when they were read.
    failures: (Vec<FailureGroup>, u64),
    /// The notices, and the number of done tasks and lost attempts when they were read.
    notices: (Vec<String>, u64),
    /// The rows in the last report.
    rows: BTreeMap<u64, String>,
}

fn tasks_of(stripe: u32) -> RangeInclusive<u32> {
    let first = stripe * STRIPE_TASKS as u32;
    first..=first + (STRIPE_TASKS as u32 - 1)
}

/// # Reports
impl Job {
    /// Reports on the job, from the accounting of up to about four million tasks.
    pub fn report(&self) -> Result<Report> {
        self.report_from(USUAL_BYTES)
    }

    /// Reports on the job, from the accounting of all its tasks.
    pub fn full_report(&self) -> Result<Report> {
        self.report_from(u64::MAX)
    }

    fn report_from(&self, limit_bytes: u64) -> Result<Report> {
        let mut scan = self.scan()?;
        let mut byte_count = 0;
        self.client().accounting_of_parts(&scan.whole)?;
        while !scan.is_complete() && byte_count < limit_bytes {
            byte_count += scan.step()?;
        }
        scan.report()
    }

    /// Begins a report.
    pub fn scan(&self) -> Result<Scan> {
        let whole = self.whole()?;
        Ok(Scan {
            job: self.clone(),
            description: self.description()?,
            counted: RoaringBitmap::new(),
            visited: BTreeSet::new(),
            tally: Tally::default(),
            entries: (whole.task_count() <= BAR_TASKS).then(Vec::new),
            is_complete: false,
            clock: Clock::start(),
            polled_bytes: 0,
            failures: (Vec::new(), 0),
            notices: (Vec::new(), 0),
            rows: BTreeMap::new(),
            whole,
        })
    }
}

impl Scan {
    /// Reads one more step, and reports. Beyond 256 MiB it reads only 1 MiB a second, so that a
    /// display may call it all the time.
    pub fn poll(&mut self) -> Result<Report> {
        let seconds = self.clock.now().0 / 1_000_000;
        if self.polled_bytes < USUAL_BYTES + seconds * POLLED_BYTES_PER_SECOND {
            self.polled_bytes += self.step()?;
        } else {
            self.look_again()?;
            self.is_complete &= self.whole.summary().state.is_final();
        }
        self.report()
    }

    fn look_again(&mut self) -> Result<()> {
        let whole = self.job.whole()?;
        match whole.parts().iter().map(Part::id).eq(self.whole.parts().iter().map(Part::id)) {
            true => self.whole = whole,
            false => *self = self.job.scan()?,
        }
        Ok(())
    }

    /// Returns true if the last step found no further accounting.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Reads the accounting of up to half a million further tasks. Returns the bytes that it read.
    pub fn step(&mut self) -> Result<u64> {
        self.look_again()?;
        let job = self.job.clone();
        let (stripes, is_last) = self.next_stripes()?;
        let mut unread = RoaringBitmap::new();
        stripes.iter().for_each(|stripe| _ = unread.insert_range(tasks_of(*stripe)));
        let mut unread = (unread - &self.counted).into_iter();
        let ranges = std::iter::from_fn(|| unread.next_range());
        let ranges = ranges.map(|it| u64::from(*it.start())..u64::from(*it.end()) + 1);
        let mut sections = job.client().sections_in(&self.whole, &Vec::from_iter(ranges));
        let mut byte_count = 0;
        let before = self.counted.len();
        while !stripes.is_empty()
            && byte_count < STEP_BYTES
            && let Some(section) = sections.next_section()?
        {
            byte_count += section.byte_count();
            for entry in section.entries()? {
                if self.counted.insert(entry.task_index as u32) && entry.attempt != REUSED_ATTEMPT {
                    self.tally.add(&entry);
                    self.entries.iter_mut().for_each(|all| all.push(entry));
                }
            }
        }
        self.counted.optimize();
        let is_through = byte_count < STEP_BYTES || self.counted.len() == before;
        if is_through {
            self.visited.extend(stripes.iter());
        }
        self.is_complete = is_through && is_last;
        if self.is_complete {
            self.visited.clear();
        }
        Ok(byte_count)
    }

    /// Returns the next stripes with unread outcomes, and true if they end this round.
    fn next_stripes(&self) -> Result<(Vec<u32>, bool)> {
        let client = self.job.client();
        let task_count = self.whole.task_count();
        let cells = client.task_map_in(&self.whole, 0..task_count, STRIPE_TASKS)?;
        let unread = (0..).zip(cells).map(|(stripe, cell)| {
            let counted = self.counted.range_cardinality(tasks_of(stripe));
            (stripe, (cell.done_count + cell.failed_count).saturating_sub(counted))
        });
        let mut unread: Vec<(u32, u64)> =
            unread.filter(|(stripe, count)| *count > 0 && !self.visited.contains(stripe)).collect();
        unread.sort_by_key(|(stripe, _)| stripe.reverse_bits());
        let mut stripes = Vec::new();
        let mut task_count = 0;
        while task_count < STEP_TASKS
            && let Some((stripe, count)) = unread.get(stripes.len())
        {
            stripes.push(*stripe);
            task_count += count;
        }
        let is_last = stripes.len() == unread.len();
        Ok((stripes, is_last))
    }

    fn report(&mut self) -> Result<Report> {
        self.look_again()?;
        let mut status = self.job.status_of(&self.whole)?;
        self.update_failures(&status)?;
        self.update_notices(&status)?;
        if !status.state.is_final() {
            // More tasks may have failed since the status was read.
            status.failed = self.failures.0.iter().map(|it| it.tasks).sum();
            let ended = status.done + status.failed + status.cancelled;
            status.running = status.running.min(status.tasks.saturating_sub(ended));
        }
        let roster = self.job.client().roster()?;
        let usage = self.tally.usage(&roster, self.bars(&status)?, self.is_complete);
        status.run_time = status.run_time.min(self.busy_time(&status).unwrap_or(Duration::MAX));
        self.update_rows(&usage)?;
        let description = self.description.clone();
        let mut failures = self.failures.0.clone();
        for group in &mut failures {
            // A worker that also ran most of the other tasks is not a suspect.
            let part =
                group.tasks as f64 / (status.done - status.reused + status.failed).max(1) as f64;
            group.worker.take_if(|it| self.tally.share(&roster, it) - part >= (1.0 - part) / 2.0);
        }
        let advice =
            advice(&status, &self.job.advised(&self.whole, &description)?, &failures, &usage);
        Ok(Report {
            status,
            description,
            failures,
            usage,
            advice,
            notices: self.notices.0.clone(),
            rows: self.rows.clone(),
        })
    }

    /// Returns the time since the first task started, if the accounting covers all attempts.
    fn busy_time(&self, status: &JobStatus) -> Option<Duration> {
        let others = status.cancelled + status.lost_attempts + status.crashed_attempts;
        let is_covered = others == 0 && self.description.retries == 0 && !self.whole.has_retries();
        if !self.is_complete || !is_covered {
            return None;
        }
        let span_us = self.tally.span_us()?;
        let now_us = if status.state.is_final() { 0 } else { time_of_day().as_micros() };
        Some(Duration::from_micros(span_us.end.max(now_us) - span_us.start))
    }

    /// Reads the rows of the slowest and the largest tasks, as far as they are new.
    fn update_rows(&mut self, usage: &Usage) -> Result<()> {
        let mut rows = self.job.rows()?;
        let mut known = std::mem::take(&mut self.rows);
        let tasks =
            BTreeSet::from_iter(usage.slowest.iter().chain(&usage.largest).map(|it| it.task));
        let with_row = |task| Some((task, known.remove(&task).or_else(|| rows.row(task))?));
        self.rows = tasks.into_iter().filter_map(with_row).collect();
        Ok(())
    }

    /// Reads the notices again when the job has ended, or has got a quarter further.
    fn update_notices(&mut self, status: &JobStatus) -> Result<()> {
        let count = status.done + status.lost_attempts;
        let read_count = self.notices.1;
        if count != read_count && (status.state.is_final() || count >= read_count + read_count / 4)
        {
            self.notices = (self.job.notices()?, count);
        }
        Ok(())
    }

    /// Keeps the counts exact. While many tasks fail, it reads their messages again only for a new
    /// group, or after the failures have grown by a quarter.
    fn update_failures(&mut self, status: &JobStatus) -> Result<()> {
        let (groups, read_count) = &mut self.failures;
        if status.failed == *read_count {
            return Ok(());
        } else if !status.state.is_final() && status.failed < *read_count + *read_count / 4 {
            let counts = self.job.client().failure_counts_in(&self.whole, 1)?;
            if counts.len() == groups.len() {
                for (count, _) in counts {
                    let same = groups.iter_mut().filter(|it| it.is_counted_by(&count));
                    same.for_each(|it| it.tasks = count.task_count);
                }
                groups.sort_by_key(|it| std::cmp::Reverse(it.tasks));
                return Ok(());
            }
        }
        self.failures = (self.job.failures()?, status.failed);
        Ok(())
    }

    fn bars(&self, status: &JobStatus) -> Result<Vec<(NodeId, Bar)>> {
        let Some(entries) = &self.entries else { return Ok(Vec::new()) };
        let mut failed = BTreeSet::new();
        for range in Outcomes::of_whole(self.job.client(), &self.whole, 0..status.tasks) {
            let range = range?;
            if range.state == TaskState::Failed {
                failed.extend(range.tasks);
            }
        }
        let bar = |it: &AccountingEntry| {
            let task = it.task_index;
            let start_unix_us = it.start_unix_us;
            let wall_us = it.wall_us;
            (
                it.node_uuid.into(),
                Bar { task, start_unix_us, wall_us, is_failed: failed.contains(&task) },
            )
        };
        Ok(entries.iter().map(bar).collect())
    }
}
