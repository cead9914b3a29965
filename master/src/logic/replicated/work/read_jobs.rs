//! Handles `jobs_read`, with which a client lets the masters forget a range of finished jobs early.
//!
//! The masters remember these UUIDs like those of all forgotten jobs, so that no job runs twice.
//! They store them as ranges, so a client with consecutive job UUIDs needs one entry for any number
//! of jobs.

use imbl::{OrdMap, OrdSet};
use proto::ids::JobId;
use serde::{Deserialize, Serialize};

use super::retention::{ENTRY_JOBS, RETENTION_US};

/// The UUIDs of jobs that were read. Part of the replicated state since format 2.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ReadJobs {
    /// Maps the first UUID of each range to its last UUID and the log time at which the range last
    /// grew.
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    ranges: OrdMap<JobId, (JobId, u64)>,
    /// The first UUID of each range, ordered by the time at which the range last grew.
    by_age: OrdSet<(u64, JobId)>,
}

impl ReadJobs {
    pub(crate) fn contains(&self, job: JobId) -> bool {
        self.range_of(job).is_some()
    }

    pub(crate) fn range_count(&self) -> usize {
        self.ranges.len()
    }

    /// Returns the log time at which the oldest range expires.
    pub(crate) fn due_us(&self) -> Option<u64> {
        self.by_age.get_min().map(|(since_us, _)| since_us.saturating_add(RETENTION_US))
    }

    /// Drops expired ranges, up to the limit for one entry.
    pub(crate) fn drop_due(&mut self, log_time_us: u64) {
        for _ in 0..ENTRY_JOBS {
            let is_due = self.due_us().is_some_and(|due_us| due_us <= log_time_us);
            if !is_due {
                return;
            }
            let Some(&(_, first)) = self.by_age.get_min() else { return };
            self.take_range_of(first);
        }
    }

    pub(crate) fn add(&mut self, job: JobId, log_time_us: u64) {
        let before = job.0.checked_sub(1).and_then(|it| self.take_range_of(JobId(it)));
        let behind = job.0.checked_add(1).and_then(|it| self.take_range_of(JobId(it)));
        let first = before.map_or(job, |(first, _)| first);
        self.ranges.insert(first, (behind.map_or(job, |(_, last)| last), log_time_us));
        self.by_age.insert((log_time_us, first));
    }

    /// Returns the first UUID of the range that contains `job`.
    fn range_of(&self, job: JobId) -> Option<JobId> {
        self.ranges.get_prev(&job).filter(|(_, (last, _))| job <= *last).map(|(first, _)| *first)
    }

    fn take_range_of(&mut self, job: JobId) -> Option<(JobId, JobId)> {
        let first = self.range_of(job)?;
        let (last, since_us) = self.ranges.remove(&first)?;
        self.by_age.remove(&(since_us, first));
        Some((first, last))
    }
}
