//! Counts each worker's failures across jobs, and says when it is set aside.

use std::collections::BTreeMap;

use proto::ids::{JobId, NodeId};
use proto::time::{Duration, Instant};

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
    /// The jobs of these failures, each with true if its tasks succeed on other workers.
    pub(super) jobs: BTreeMap<JobId, bool>,
    /// The number of failures in each of these jobs.
    pub(super) counts: BTreeMap<JobId, u64>,
}

impl Streak {
    pub(super) fn blaming_count(&self) -> usize {
        self.jobs.values().filter(|blames| **blames).count()
    }

    /// Returns the failures in jobs that succeed elsewhere. Those of a broken job prove nothing.
    pub(super) fn blamed_failures(&self) -> u64 {
        let blaming = self.counts.iter().filter(|(job, _)| self.jobs.get(job) == Some(&true));
        blaming.map(|(_, count)| count).sum()
    }

    pub(super) fn is_set_aside(&self, now: Instant) -> bool {
        let further = self.blaming_count().checked_sub(JOBS);
        further.is_some_and(|it| now < self.last + FIRST_PAUSE.times(1 << it).min(MEMORY))
    }
}

/// The workers whose last task failed.
#[derive(Clone, Debug, Default)]
pub(super) struct Streaks(pub(super) BTreeMap<NodeId, Streak>);
