//! Holds failed tasks back for the time of `--retry-delay`. They take no slot meanwhile.
//!
//! This is soft state. A takeover may cut one delay short, and a new balancer counts from the first.

use std::collections::BTreeSet;
use std::ops::Range;

use node::logic::range_set::RangeSet;
use proto::ids::JobId;
use proto::time::{Duration, Instant};

const DOUBLINGS: usize = 6;

/// The delays of one job.
#[derive(Clone, Debug)]
pub(super) struct RetryDelays {
    first: Duration,
    /// The tasks that have failed at least once, at least twice, and so on.
    failed: [RangeSet; DOUBLINGS],
    /// The end of each delay, with its task.
    ends: BTreeSet<(Instant, u64)>,
}

impl RetryDelays {
    pub(super) fn new(first: Duration) -> RetryDelays {
        RetryDelays { first, failed: Default::default(), ends: BTreeSet::new() }
    }

    pub(super) fn begin(&mut self, now: Instant, job: JobId, tasks: Range<u64>) {
        for task in tasks {
            let failure_count = self.failed.iter().take_while(|set| set.contains(task)).count();
            if let Some(set) = self.failed.get_mut(failure_count) {
                set.insert(task..task + 1);
            }
            let delay = self.first.0.saturating_mul(1 << failure_count);
            // Up to a quarter more, so that tasks which a service has refused together come back apart.
            let jitter = delay / 64 * (task.wrapping_add(job.0 as u64) % 16);
            self.ends.insert((Instant(now.0.saturating_add(delay).saturating_add(jitter)), task));
        }
    }

    pub(super) fn next_end(&self) -> Option<Instant> {
        self.ends.first().map(|(end, _)| *end)
    }

    /// Returns the tasks whose delays have ended.
    pub(super) fn take_due(&mut self, now: Instant) -> impl Iterator<Item = u64> {
        self.ends.extract_if(..=(now, u64::MAX), |_| true).map(|(_, task)| task)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_doubles_for_each_task_up_to_its_limit() {
        let mut delays = RetryDelays::new(Duration(64));
        let ends = [0, 0, 16, 0, 0, 0, 0, 0, 0, 3].map(|task| {
            delays.begin(Instant(0), JobId(0), task..task + 1);
            let end = delays.next_end().unwrap();
            assert_eq!(delays.take_due(Instant(end.0 - 1)).count(), 0);
            assert!(delays.take_due(end).eq([task]));
            end.0
        });
        assert_eq!(ends, [64, 128, 64, 256, 512, 1024, 2048, 4096, 4096, 67]);
    }
}
