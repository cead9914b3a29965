//! Lists the unfinished jobs, and counts those of each owner.

use imbl::OrdMap;
use proto::ids::{JobId, LogIndex};

use super::jobs::Job;

/// The unfinished jobs of users. Derived from the jobs.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct OpenJobs {
    by_index: OrdMap<LogIndex, JobId>,
    counts: OrdMap<String, u64>,
}

impl OpenJobs {
    pub(crate) fn add(&mut self, id: JobId, job: &Job) {
        self.by_index.insert(job.index, id);
        *self.counts.entry(job.owner.clone()).or_default() += 1;
    }

    pub(crate) fn remove(&mut self, job: &Job) {
        self.by_index.remove(&job.index);
        match self.count(&job.owner) {
            0 | 1 => self.counts.remove(&job.owner),
            count => self.counts.insert(job.owner.clone(), count - 1),
        };
    }

    pub(crate) fn by_index(&self) -> &OrdMap<LogIndex, JobId> {
        &self.by_index
    }

    pub(crate) fn owners(&self) -> impl ExactSizeIterator<Item = &String> {
        self.counts.keys()
    }

    pub(crate) fn count(&self, owner: &str) -> u64 {
        self.counts.get(owner).copied().unwrap_or(0)
    }
}
