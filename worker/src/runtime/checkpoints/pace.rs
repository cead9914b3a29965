//! Decides which of a task's requests for a checkpoint are due.

use proto::time::{Duration, Instant};

/// The time that is allowed for a first save, and for uneven steps (estimated).
const MARGIN: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Pace {
    interval: Duration,
    /// The time at which the task will get SIGTERM, by its time limit or the end of its worker.
    pub(super) end: Option<Instant>,
    /// The start of the attempt, or the end of its last save.
    saved_at: Instant,
    asked_at: Instant,
    /// The longest time from one request to the next, which includes a save.
    longest_step: Duration,
}

impl Pace {
    pub(super) fn new(now: Instant, interval: Duration, end: Option<Instant>) -> Pace {
        Pace { interval, end, saved_at: now, asked_at: now, longest_step: Duration::ZERO }
    }

    /// Records a request. It is due after the interval, or if it may be the last one before the end. Of
    /// many that may, it takes one each time that the remaining time has halved.
    pub(super) fn is_due(&mut self, now: Instant) -> bool {
        self.longest_step = self.longest_step.max(now.since(self.asked_at));
        self.asked_at = now;
        let unsaved = now.since(self.saved_at);
        let step = self.longest_step;
        let is_near = |left: Duration| left <= step.times(2) + MARGIN && left <= unsaved + step;
        unsaved >= self.interval || self.end.is_some_and(|end| is_near(end.since(now)))
    }

    /// Returns the time of the next save that the task has not asked for.
    pub(super) fn next_unasked(&self) -> Instant {
        self.saved_at + self.interval
    }

    pub(super) fn saved(&mut self, now: Instant) {
        self.saved_at = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the milliseconds at which a task saves that asks at this interval for 1,500 s.
    fn saves(step_ms: usize, has_end: bool) -> Vec<u64> {
        let at = |ms: u64| Instant(ms * 1_000);
        let mut pace = Pace::new(at(0), Duration::from_secs(600), has_end.then(|| at(1_500_000)));
        let saves = |ms: &u64| pace.is_due(at(*ms)).then(|| pace.saved(at(*ms))).is_some();
        (0..1_500_000).step_by(step_ms).filter(saves).collect()
    }

    #[test]
    fn a_task_saves_at_its_interval_and_a_few_times_before_its_worker_ends() {
        assert_eq!(saves(40_000, false), [600_000, 1_200_000]);
        assert_eq!(saves(40_000, true), [600_000, 1_200_000, 1_440_000, 1_480_000]);
        let quick = saves(10, true);
        assert!(quick.len() <= 12 && quick.last() == Some(&1_499_990), "{quick:?}");
    }
}
