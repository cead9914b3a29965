//! Counts the tasks that `--at-most` limits.
//!
//! A task counts from its dispatch until its worker reports a free slot. Tasks in doubt count too, so a
//! new primary waits for the workers' lists. So do the tasks of an ended job during their grace time.

use std::collections::{BTreeMap, BTreeSet};

use proto::ids::{JobId, NodeId};

use super::tasks::{JobTasks, Tasks};

/// The most ended jobs whose names are remembered.
const ENDED: usize = 4_096;

/// The limited jobs of a group.
#[derive(Clone, Debug, Default)]
pub(super) struct Limits {
    pub(super) jobs: BTreeSet<JobId>,
    /// The names of ended jobs, and the tasks that each worker has yet to stop.
    ending: BTreeMap<JobId, (Vec<String>, BTreeMap<NodeId, u64>)>,
}

impl Limits {
    /// Notes that a job has ended with these tasks on workers.
    pub(super) fn end(&mut self, id: JobId, job: &JobTasks, busy: BTreeMap<NodeId, u64>) {
        let names: Vec<String> = job.at_most.iter().map(|(name, _)| name.clone()).collect();
        if self.jobs.remove(&id) && !busy.is_empty() && self.ending.len() < ENDED {
            self.ending.insert(id, (names, busy));
        }
    }

    /// Takes a worker's count of the busy tasks of each ended job.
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

/// The tasks in use under each name, during one plan.
#[derive(Debug, Default)]
pub(super) struct Usage<'a>(BTreeMap<&'a str, u64>);

impl Tasks {
    /// Counts the tasks under each name.
    pub(super) fn usage(&self) -> Usage<'_> {
        let mut usage = Usage::default();
        for job in self.limits.jobs.iter().filter_map(|id| self.jobs.get(id)) {
            usage.add(job, job.counted());
        }
        for (names, busy) in self.limits.ending.values() {
            for name in names {
                *usage.0.entry(name).or_default() += busy.values().sum::<u64>();
            }
        }
        usage
    }
}

impl<'a> Usage<'a> {
    /// Counts more tasks of a job.
    pub(super) fn add(&mut self, job: &'a JobTasks, count: u64) {
        for (name, _) in &job.at_most {
            *self.0.entry(name).or_default() += count;
        }
    }

    /// The limit of a job with the least room: its name, its number, and the tasks in use.
    pub(super) fn tightest<'b>(&self, job: &'b JobTasks) -> Option<(&'b str, u64, u64)> {
        let limits = job.at_most.iter().map(|(name, most)| match name.as_str() {
            "" => ("", *most, job.counted()),
            name => (name, *most, self.0.get(name).copied().unwrap_or(0)),
        });
        limits.min_by_key(|(_, most, used)| most.saturating_sub(*used))
    }

    /// The number of tasks of a job that may be dispatched now.
    pub(super) fn room(&self, job: &JobTasks) -> u64 {
        self.tightest(job).map_or(u64::MAX, |(_, most, used)| most.saturating_sub(used))
    }
}

impl JobTasks {
    fn counted(&self) -> u64 {
        self.busy_count() + self.waiting.doubtful_count()
    }
}
