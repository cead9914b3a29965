//! The retention policy: decides when each finished job is due to be forgotten.
//!
//! This index is derived from the jobs. Snapshots omit it, and `apply` bases no decision on it. The
//! leader reads it and names the due jobs in its entry, so a later version can change the policy
//! without a new data format.

use imbl::{OrdMap, OrdSet};
use proto::ids::JobId;

use super::jobs::Job;
use super::retention::{ENTRY_JOBS, FINISHED_JOBS, RETENTION_US, YOUNGEST_US};

/// A log time and a job.
type Dated = (u64, JobId);

/// The finished jobs, indexed by owner and by due time.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Expiry {
    /// The quotas by owner and by whether the jobs have names.
    quotas: OrdMap<(String, bool), Quota>,
    due: OrdSet<Dated>,
}

/// One owner's named or unnamed jobs, ordered by end time.
#[derive(Clone, Debug, Default, PartialEq)]
struct Quota {
    /// The jobs within the quota, at most [`FINISHED_JOBS`].
    newest: OrdSet<Dated>,
    surplus: OrdSet<Dated>,
}

/// Returns true if a user has named the job. The name of a transfer must not keep its data for ever.
fn is_named(job: &Job) -> bool {
    !job.name.is_empty() && !job.options().is_transfer
}

fn quota_of(job: &Job) -> (String, bool) {
    (job.owner.clone(), is_named(job))
}

fn after((since_us, job): Dated, span_us: u64) -> Dated {
    (since_us.saturating_add(span_us), job)
}

impl Expiry {
    /// Adds a job that has ended.
    pub(crate) fn add(&mut self, id: JobId, job: &Job) {
        let quota = self.quotas.entry(quota_of(job)).or_default();
        let ended = (job.finished_us, id);
        quota.newest.insert(ended);
        if !is_named(job) {
            self.due.insert(after(ended, RETENTION_US));
        }
        if quota.newest.len() > FINISHED_JOBS
            && let Some(&oldest) = quota.newest.get_min()
        {
            quota.newest.remove(&oldest);
            quota.surplus.insert(oldest);
            self.due.remove(&after(oldest, RETENTION_US));
            self.due.insert(after(oldest, YOUNGEST_US));
        }
    }

    /// Removes a finished job that is no longer listed.
    pub(crate) fn remove(&mut self, id: JobId, job: &Job) {
        let key = quota_of(job);
        let Some(quota) = self.quotas.get_mut(&key) else { return };
        let ended = (job.finished_us, id);
        if quota.surplus.remove(&ended).is_some() {
            self.due.remove(&after(ended, YOUNGEST_US));
            return;
        }
        quota.newest.remove(&ended);
        self.due.remove(&after(ended, RETENTION_US));
        if let Some(&spared) = quota.surplus.get_max() {
            quota.surplus.remove(&spared);
            quota.newest.insert(spared);
            self.due.remove(&after(spared, YOUNGEST_US));
            if !is_named(job) {
                self.due.insert(after(spared, RETENTION_US));
            }
        } else if quota.newest.is_empty() {
            self.quotas.remove(&key);
        }
    }

    /// Returns the log time at which a job is due, or `None` if it is unfinished or stays until a
    /// user removes it.
    pub(crate) fn due_us_of(&self, id: JobId, job: &Job) -> Option<u64> {
        let times = [YOUNGEST_US, RETENTION_US].map(|span| after((job.finished_us, id), span));
        times.into_iter().find(|due| self.due.contains(due)).map(|(due_us, _)| due_us)
    }

    /// Returns the log time at which the next job is due.
    pub(crate) fn due_us(&self, is_needed: impl Fn(JobId) -> bool) -> Option<u64> {
        self.due.iter().find(|(_, job)| !is_needed(*job)).map(|&(due_us, _)| due_us)
    }

    /// Returns the jobs that are due, up to the limit for one entry.
    pub(crate) fn due_jobs(
        &self,
        log_time_us: u64,
        is_needed: impl Fn(JobId) -> bool,
    ) -> Vec<JobId> {
        let due = self.due.iter().take_while(|(due_us, _)| *due_us <= log_time_us);
        due.map(|(_, job)| *job).filter(|job| !is_needed(*job)).take(ENTRY_JOBS).collect()
    }
}

#[cfg(test)]
mod tests;
