//! Tracks how long finished jobs stay listed, and how long their UUIDs are remembered afterwards.
//!
//! Part of the replicated state. All times are log times, and the leader proposes an entry to
//! forget jobs when some are due. See `expiry.rs` for which jobs are due. The rule of format 1,
//! which ignores owners, remains here for replaying old logs.

use imbl::OrdMap;
use proto::ids::JobId;
use serde::{Deserialize, Serialize};

const SECOND_US: u64 = 1_000_000;

/// How long a finished job stays listed, and how long its UUID is remembered after that.
pub const RETENTION_US: u64 = 7 * 24 * 3_600 * SECOND_US;

/// The quota of finished jobs per owner, separately for named and unnamed jobs. In format 1, the
/// quota for all owners together.
pub const FINISHED_JOBS: usize = 10_000;

/// The minimum time that a finished job stays listed, even above the quota.
pub const YOUNGEST_US: u64 = 3_600 * SECOND_US;

/// The maximum number of remembered UUIDs. At this limit submissions are refused as busy, because
/// dropping a UUID early could let a job run twice.
///
/// The value is an estimate: three jobs per second for a week, about 100 MiB.
pub const REMEMBERED_JOBS: usize = 2_000_000;

/// The maximum number of jobs or UUIDs that one entry removes, so that `apply` stays fast.
pub const ENTRY_JOBS: usize = 1_000;

/// The finished and the forgotten jobs, by age.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Retention {
    /// The listed finished jobs, ordered by end time.
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    finished: OrdMap<(u64, JobId), ()>,
    /// The log time at which each remembered job was forgotten.
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    forgotten: OrdMap<JobId, u64>,
    /// The contents of `forgotten`, ordered by time.
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    by_age: OrdMap<(u64, JobId), ()>,
}

impl Retention {
    /// Records that a job has finished.
    pub fn finish(&mut self, job: JobId, finished_us: u64) {
        self.finished.insert((finished_us, job), ());
    }

    /// Removes a finished job that is no longer listed.
    pub fn unlist(&mut self, job: JobId, finished_us: u64) {
        self.finished.remove(&(finished_us, job));
    }

    /// Lists a forgotten job again.
    pub fn relist(&mut self, job: JobId, finished_us: u64) {
        if let Some(forgotten_us) = self.forgotten.remove(&job) {
            self.by_age.remove(&(forgotten_us, job));
        }
        self.finish(job, finished_us);
    }

    /// Remembers the UUID of a job that is no longer listed.
    pub fn remember(&mut self, job: JobId, log_time_us: u64) {
        self.forgotten.insert(job, log_time_us);
        self.by_age.insert((log_time_us, job), ());
    }

    /// Returns true if the job was forgotten within the retention time.
    #[must_use]
    pub fn is_forgotten(&self, job: JobId) -> bool {
        self.forgotten.contains_key(&job)
    }

    /// Returns the number of remembered UUIDs.
    #[must_use]
    pub fn remembered_count(&self) -> usize {
        self.forgotten.len()
    }

    /// Returns the log time at which the oldest UUID expires.
    #[must_use]
    pub fn due_us(&self) -> Option<u64> {
        self.by_age.get_min().map(|&((since, _), ())| since.saturating_add(RETENTION_US))
    }

    /// Drops expired UUIDs, up to the limit for one entry.
    pub fn drop_due(&mut self, log_time_us: u64) {
        for _ in 0..ENTRY_JOBS {
            match self.by_age.get_min() {
                Some(&((since, job), ())) if is_over(since, RETENTION_US, log_time_us) => {
                    self.by_age.remove(&(since, job));
                    self.forgotten.remove(&job);
                }
                _ => break,
            }
        }
    }

    /// Applies the rule of format 1: drops expired UUIDs and returns the jobs to forget, oldest
    /// first.
    pub fn take_due(&mut self, log_time_us: u64) -> Vec<(JobId, u64)> {
        self.drop_due(log_time_us);
        let listed = self.finished.len();
        let oldest = self.finished.keys().take(ENTRY_JOBS).enumerate();
        oldest
            .take_while(|(at, (since, _))| is_over(*since, retention_us(listed - at), log_time_us))
            .map(|(_, &(since, job))| (job, since))
            .collect()
    }

    /// Panics on a broken invariant. `finished` counts the jobs in a final state.
    pub fn check_invariants(&self, finished: usize) {
        assert_eq!(self.finished.len(), finished, "every finished job has its age");
        assert_eq!(self.forgotten.len(), self.by_age.len(), "every forgotten job has one age");
    }
}

/// Returns how long the oldest job stays listed if there are `finished` finished jobs.
fn retention_us(finished: usize) -> u64 {
    if finished > FINISHED_JOBS { YOUNGEST_US } else { RETENTION_US }
}

fn is_over(since_us: u64, length_us: u64, log_time_us: u64) -> bool {
    since_us.saturating_add(length_us) <= log_time_us
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Forgets the jobs that are due and returns their UUIDs.
    fn forget(retention: &mut Retention, log_time_us: u64) -> Vec<u128> {
        let due = retention.take_due(log_time_us);
        for &(job, since) in &due {
            retention.unlist(job, since);
            retention.remember(job, log_time_us);
        }
        due.into_iter().map(|(job, _)| job.0).collect()
    }

    #[test]
    fn a_finished_job_is_listed_for_a_week_and_remembered_for_another() {
        let mut retention = Retention::default();
        assert_eq!(retention.due_us(), None);
        retention.finish(JobId(1), 50);
        retention.finish(JobId(2), 90);
        assert_eq!(forget(&mut retention, 49 + RETENTION_US), []);
        assert_eq!(forget(&mut retention, 50 + RETENTION_US), [1]);
        assert!(retention.is_forgotten(JobId(1)) && !retention.is_forgotten(JobId(2)));
        assert_eq!(forget(&mut retention, 49 + 2 * RETENTION_US), [2]);
        assert!(retention.is_forgotten(JobId(1)));
        assert_eq!(retention.due_us(), Some(50 + 2 * RETENTION_US));
        assert_eq!(forget(&mut retention, 50 + 2 * RETENTION_US), []);
        assert!(!retention.is_forgotten(JobId(1)) && retention.is_forgotten(JobId(2)));
        retention.check_invariants(0);
    }

    #[test]
    fn above_the_quota_the_oldest_jobs_are_forgotten_after_an_hour() {
        let mut retention = Retention::default();
        let count = FINISHED_JOBS as u64 + 3;
        for job in 0..count {
            retention.finish(JobId(u128::from(job)), job);
        }
        assert_eq!(forget(&mut retention, YOUNGEST_US - 1), []);
        assert_eq!(forget(&mut retention, YOUNGEST_US + 1), [0, 1]);
        assert_eq!(forget(&mut retention, YOUNGEST_US + count), [2], "no more than are too many");
        retention.check_invariants(FINISHED_JOBS);
    }

    #[test]
    fn one_entry_forgets_a_bounded_number_of_jobs() {
        let mut retention = Retention::default();
        for job in 0..2 * ENTRY_JOBS as u128 + 1 {
            retention.finish(JobId(job), 7);
        }
        let late = 7 + RETENTION_US;
        assert_eq!(forget(&mut retention, late).len(), ENTRY_JOBS);
        assert_eq!(forget(&mut retention, late).len(), ENTRY_JOBS);
        assert_eq!(forget(&mut retention, late), [2 * ENTRY_JOBS as u128]);
    }
}
