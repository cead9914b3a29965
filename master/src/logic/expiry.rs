//! When each finished job is due to be forgotten: the rule of retention.
//!
//! An index over the jobs, which no snapshot holds and `apply` decides nothing by. The leader reads it
//! and names the jobs in its entry, so a later version can change the rule without a new format.

use imbl::{OrdMap, OrdSet};
use proto::ids::JobId;

use super::jobs::Job;
use super::retention::{ENTRY_JOBS, FINISHED_JOBS, RETENTION_US, YOUNGEST_US};

/// A log time and a job.
type Dated = (u64, JobId);

/// Finished jobs by owner and by the time at which they are due.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Expiry {
    /// By owner, and by whether the jobs have names.
    quotas: OrdMap<(String, bool), Quota>,
    due: OrdSet<Dated>,
}

/// One owner's named jobs, or the others, by the time at which they ended.
#[derive(Clone, Debug, Default, PartialEq)]
struct Quota {
    /// At most [`FINISHED_JOBS`].
    newest: OrdSet<Dated>,
    surplus: OrdSet<Dated>,
}

fn quota_of(job: &Job) -> (String, bool) {
    (job.owner.clone(), !job.name.is_empty())
}

fn after((since_us, job): Dated, span_us: u64) -> Dated {
    (since_us.saturating_add(span_us), job)
}

impl Expiry {
    /// A job has ended.
    pub(super) fn add(&mut self, id: JobId, job: &Job) {
        let quota = self.quotas.entry(quota_of(job)).or_default();
        let ended = (job.finished_us, id);
        quota.newest.insert(ended);
        if job.name.is_empty() {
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

    /// A finished job is no longer listed.
    pub(super) fn remove(&mut self, id: JobId, job: &Job) {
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
            if job.name.is_empty() {
                self.due.insert(after(spared, RETENTION_US));
            }
        } else if quota.newest.is_empty() {
            self.quotas.remove(&key);
        }
    }

    /// Log time at which a job is due; `None` where it has not ended or stays until it is removed.
    pub(super) fn due_us_of(&self, id: JobId, job: &Job) -> Option<u64> {
        let times = [YOUNGEST_US, RETENTION_US].map(|span| after((job.finished_us, id), span));
        times.into_iter().find(|due| self.due.contains(due)).map(|(due_us, _)| due_us)
    }

    /// Log time at which the next job is due.
    pub(super) fn due_us(&self, is_needed: impl Fn(JobId) -> bool) -> Option<u64> {
        self.due.iter().find(|(_, job)| !is_needed(*job)).map(|&(due_us, _)| due_us)
    }

    /// The jobs that are due, as many as one entry takes.
    pub(super) fn due_jobs(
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
