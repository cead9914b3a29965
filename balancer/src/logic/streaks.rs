//! Counts each worker's failures across jobs, and says when it is set aside.

use std::collections::BTreeMap;

use proto::ids::{JobId, NodeId};
use proto::time::{Duration, Instant};

use super::trials::STREAK;

/// The number of jobs that a worker must fail, without any success, to be set aside.
const JOBS: usize = 3;

/// How long a worker is set aside at first. Each further job doubles it, up to [`MEMORY`].
const FIRST_PAUSE: Duration = Duration::from_secs(60);

/// How long a worker's failures count after the last one.
pub(super) const MEMORY: Duration = Duration::from_secs(900);

/// The failures of one worker since its last success.
#[derive(Clone, Debug, Default)]
pub(super) struct Streak {
    pub(super) count: u64,
    pub(super) last: Instant,
    /// For each job of these failures, how many are the worker's fault.
    pub(super) jobs: BTreeMap<JobId, u64>,
}

impl Streak {
    /// Returns the jobs whose failures are the worker's fault, each with their number.
    pub(super) fn blamed(&self) -> impl Iterator<Item = (JobId, u64)> {
        self.jobs.iter().filter(|(_, it)| **it > 0).map(|(job, it)| (*job, *it))
    }

    pub(super) fn is_sick(&self) -> bool {
        self.blamed().map(|(_, count)| count).sum::<u64>() >= STREAK
    }

    pub(super) fn is_set_aside(&self, now: Instant) -> bool {
        let further = if self.is_sick() { self.blamed().count().checked_sub(JOBS) } else { None };
        further.is_some_and(|it| now < self.last + FIRST_PAUSE.times(1 << it).min(MEMORY))
    }
}

/// The workers whose last task failed.
#[derive(Clone, Debug, Default)]
pub(super) struct Streaks(pub(super) BTreeMap<NodeId, Streak>);
