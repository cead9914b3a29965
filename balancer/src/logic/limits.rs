//! Counts the tasks that `--at-most` limits.
//!
//! A task counts from its dispatch until its worker reports a free slot. Tasks in doubt count too,
//! so a new primary waits for the workers' inventories. The tasks of an ended job count during
//! their grace period.

use std::collections::{BTreeMap, BTreeSet};

use proto::ids::{JobId, NodeId};

use super::job_tasks::JobTasks;

/// The maximum number of ended jobs whose limit names are remembered.
const ENDED: usize = 4_096;

/// The limited jobs of a group.
#[derive(Clone, Debug, Default)]
pub(super) struct Limits {
    pub(super) jobs: BTreeSet<JobId>,
    /// For each ended job, its limit names and the number of tasks that each worker has yet to
    /// stop.
    pub(super) ending: BTreeMap<JobId, (Vec<String>, BTreeMap<NodeId, u64>)>,
}

impl Limits {
    /// Records that a job has ended while workers still have `busy` tasks of it.
    pub(super) fn end(&mut self, id: JobId, job: &JobTasks, busy: BTreeMap<NodeId, u64>) {
        let names: Vec<String> = job.at_most.iter().map(|(name, _)| name.clone()).collect();
        if self.jobs.remove(&id) && !busy.is_empty() && self.ending.len() < ENDED {
            self.ending.insert(id, (names, busy));
        }
    }

    /// Updates a worker's count of busy tasks for each ended job.
    pub(super) fn listed(&mut self, worker: NodeId, count_of: impl Fn(JobId) -> u64) {
        self.ending.retain(|id, (_, busy)| {
            match count_of(*id) {
                0 => busy.remove(&worker),
                count => busy.insert(worker, count),
            };
            !busy.is_empty()
        });
    }
}

/// The number of tasks that count against each limit name, during one plan.
#[derive(Debug, Default)]
pub(super) struct Usage<'a>(pub(super) BTreeMap<&'a str, u64>);

impl<'a> Usage<'a> {
    /// Adds `count` tasks to each of the job's limits.
    pub(super) fn add(&mut self, job: &'a JobTasks, count: u64) {
        for (name, _) in &job.at_most {
            *self.0.entry(name).or_default() += count;
        }
    }

    /// Returns the job's limit with the least room, as its name, maximum and current count.
    pub(super) fn tightest<'b>(&self, job: &'b JobTasks) -> Option<(&'b str, u64, u64)> {
        let limits = job.at_most.iter().map(|(name, most)| match name.as_str() {
            "" => ("", *most, job.counted()),
            name => (name, *most, self.0.get(name).copied().unwrap_or(0)),
        });
        limits.min_by_key(|(_, most, used)| most.saturating_sub(*used))
    }

    /// Returns how many tasks of a job may be dispatched now.
    pub(super) fn capacity(&self, job: &JobTasks) -> u64 {
        self.tightest(job).map_or(u64::MAX, |(_, most, used)| most.saturating_sub(used))
    }
}
