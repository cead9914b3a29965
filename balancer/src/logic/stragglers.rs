//! Measures a job with `--duplicate-after`, and remembers which of its tasks got a second attempt.
//!
//! See `duplicating.rs` for starting and ending those attempts.

use std::collections::BTreeMap;

use proto::ids::NodeId;
use proto::time::Duration;

/// No shorter task is a straggler. Heartbeats do not measure it more exactly.
const SHORTEST: Duration = Duration::from_secs(1);

/// The classes of times in each doubling. The median is then too high by 9 % at most.
const CLASSES: f64 = 8.0;

/// The worker and the number of an attempt.
pub(super) type Attempt = (NodeId, u64);

#[derive(Clone, Debug)]
pub(super) struct Stragglers {
    /// How many times the median a task may run.
    factor: u32,
    /// The number of successful tasks in each class of time.
    times: BTreeMap<i32, u64>,
    /// The two attempts of each task that has no outcome yet.
    pub(super) duplicated: BTreeMap<u64, [Attempt; 2]>,
}

impl Stragglers {
    pub(super) fn new(factor: u32) -> Stragglers {
        Stragglers { factor, times: BTreeMap::new(), duplicated: BTreeMap::new() }
    }

    /// Counts tasks that have succeeded in about `time_us` each.
    pub(super) fn measure(&mut self, time_us: f64, count: u64) {
        let class = (time_us.max(1.0).log2() * CLASSES).ceil() as i32;
        *self.times.entry(class).or_default() += count;
    }

    /// Returns the time from which a task is a straggler. The quickest tasks end first, so there is
    /// none until at least as many have succeeded as are still busy.
    pub(super) fn limit(&self, busy_count: u64) -> Option<Duration> {
        let done_count: u64 = self.times.values().sum();
        let mut left = (done_count + busy_count).div_ceil(2);
        let (class, _) = self.times.iter().find(|(_, count)| {
            left = left.saturating_sub(**count);
            left == 0
        })?;
        let median_us = (f64::from(*class) / CLASSES).exp2();
        Some(Duration((median_us * f64::from(self.factor)) as u64).max(SHORTEST))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_follows_the_median_of_all_tasks_and_not_their_mean() {
        let mut stragglers = Stragglers::new(3);
        assert_eq!([stragglers.limit(0), stragglers.limit(1)], [None; 2]);
        stragglers.measure(2e6, 6);
        stragglers.measure(900e6, 2);
        let seconds = |busy_count| stragglers.limit(busy_count).map(|it| it.as_millis() / 1_000);
        assert_eq!([seconds(1), seconds(4), seconds(9)], [Some(6), Some(6), None]);
        assert!(seconds(8) > Some(2_699));
        stragglers.measure(0.0, 99);
        assert_eq!(stragglers.limit(1), Some(SHORTEST));
    }
}
