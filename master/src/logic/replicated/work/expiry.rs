//! The retention policy: decides when each finished job is due to be forgotten. A job and its
//! retries count as one, under the UUID of the first.
//!
//! This index is derived from the jobs. Snapshots omit it, and `apply` bases no decision on it. The
//! leader reads it and names the due jobs in its entry, so a later version can change the policy
//! without a new data format.

use imbl::{OrdMap, OrdSet};
use proto::ids::JobId;

use super::retention::{FINISHED_JOBS, RETENTION_US, YOUNGEST_US};

/// A log time and a job.
type Dated = (u64, JobId);

/// The finished jobs, indexed by owner and by due time.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Expiry {
    /// The quotas by owner and by whether the jobs have names.
    quotas: OrdMap<(String, bool), Quota>,
    due: OrdSet<Dated>,
    standings: OrdMap<JobId, Standing>,
    /// The jobs that a retry of each unsuccessful job would wait for or read.
    pub(crate) inputs: References,
    /// The jobs with temporary outputs that each job releases.
    pub(crate) released: References,
}

/// Says which jobs name which others.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct References {
    by_source: OrdMap<JobId, Vec<JobId>>,
    /// The same as pairs of a target and its source.
    by_target: OrdSet<(JobId, JobId)>,
}

impl References {
    /// Replaces the jobs that `source` names. Returns the old and the new ones.
    pub(crate) fn set(&mut self, source: JobId, targets: Vec<JobId>) -> Vec<JobId> {
        let mut changed = self.by_source.remove(&source).unwrap_or_default();
        for target in &changed {
            self.by_target.remove(&(*target, source));
        }
        self.by_target.extend(targets.iter().map(|target| (*target, source)));
        changed.extend(&targets);
        if !targets.is_empty() {
            self.by_source.insert(source, targets);
        }
        changed
    }

    pub(crate) fn sources_of(&self, target: JobId) -> impl Iterator<Item = JobId> {
        self.by_target
            .range((target, JobId(0))..=(target, JobId(u128::MAX)))
            .map(|(_, source)| *source)
    }
}

/// The facts that decide when a job is due.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Standing {
    pub(crate) owner: String,
    pub(crate) is_named: bool,
    /// True for temporary outputs, which are due at once and count for no quota.
    pub(crate) is_released: bool,
    /// The log time of its last end or reuse.
    pub(crate) since_us: u64,
}

/// One owner's named or unnamed jobs, ordered by end time.
#[derive(Clone, Debug, Default, PartialEq)]
struct Quota {
    /// The jobs within the quota, at most [`FINISHED_JOBS`].
    newest: OrdSet<Dated>,
    surplus: OrdSet<Dated>,
}

fn quota_of(job: &Standing) -> (String, bool) {
    (job.owner.clone(), job.is_named)
}

fn after((since_us, job): Dated, span_us: u64) -> Dated {
    (since_us.saturating_add(span_us), job)
}

impl Expiry {
    /// Replaces the standing of a job. Without one, it is never due.
    pub(crate) fn set(&mut self, id: JobId, standing: Option<Standing>) {
        if let Some(old) = self.standings.remove(&id) {
            self.remove(id, &old);
        }
        if let Some(new) = standing {
            self.add(id, &new);
            self.standings.insert(id, new);
        }
    }

    fn add(&mut self, id: JobId, job: &Standing) {
        if job.is_released {
            self.due.insert((job.since_us, id));
            return;
        }
        let quota = self.quotas.entry(quota_of(job)).or_default();
        let ended = (job.since_us, id);
        quota.newest.insert(ended);
        if !job.is_named {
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

    fn remove(&mut self, id: JobId, job: &Standing) {
        if job.is_released {
            self.due.remove(&(job.since_us, id));
            return;
        }
        let key = quota_of(job);
        let Some(quota) = self.quotas.get_mut(&key) else { return };
        let ended = (job.since_us, id);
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
            if !job.is_named {
                self.due.insert(after(spared, RETENTION_US));
            }
        } else if quota.newest.is_empty() {
            self.quotas.remove(&key);
        }
    }

    /// Returns the log time at which a job is due, or `None` if it is unfinished or stays until a
    /// user removes it.
    pub(crate) fn due_us_of(&self, id: JobId) -> Option<u64> {
        let job = self.standings.get(&id)?;
        let times = [0, YOUNGEST_US, RETENTION_US].map(|span| after((job.since_us, id), span));
        times.into_iter().find(|due| self.due.contains(due)).map(|(due_us, _)| due_us)
    }

    /// Returns the log time at which the next job is due.
    pub(crate) fn due_us(&self, is_needed: impl Fn(JobId) -> bool) -> Option<u64> {
        self.due.iter().find(|(_, job)| !is_needed(*job)).map(|&(due_us, _)| due_us)
    }

    /// Returns the jobs that are due.
    pub(crate) fn due(&self, log_time_us: u64) -> impl Iterator<Item = JobId> {
        self.due.iter().map_while(move |&(due_us, job)| (due_us <= log_time_us).then_some(job))
    }
}

#[cfg(test)]
mod tests;
