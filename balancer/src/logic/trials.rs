//! Tracks how each worker fares with one job, so that a sick worker costs time and not the job.
//!
//! This is soft state from the workers' reports. See `fitness.rs` for the choice of workers.

use std::collections::BTreeMap;
use std::ops::Range;

use proto::ids::NodeId;
use proto::time::{Duration, Instant};

use super::ranges::Ranges;

/// The number of failures in a row from which a worker is suspect.
pub(super) const STREAK: u64 = 5;

/// The chance below which a streak is blamed on the worker, and not on the tasks.
const UNLIKELY: f64 = 0.002;

/// How long a worker gets none of the job's tasks, for each failure of its streak.
const PAUSE_PER_FAILURE: Duration = Duration::from_secs(12);

const LONGEST_PAUSE: Duration = Duration::from_secs(600);

/// The pause if most workers are suspect. They have probably met a stretch of bad tasks.
const CROWD_PAUSE: Duration = Duration::from_secs(10);

/// The time after which a worker that could not start a task may try again, if others could.
const START_PAUSE: Duration = Duration::from_secs(60);

/// The end of a run, as it counts for its worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RunEnd {
    Done,
    /// The tasks failed, or the worker lost them.
    Failed,
    /// The worker lacks the program, the interpreter or the user.
    NotStarted,
}

/// The numbers of ended tasks.
#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    done: u64,
    failed: u64,
}

impl Counts {
    fn minus(self, part: Counts) -> Counts {
        Counts { done: self.done - part.done, failed: self.failed - part.failed }
    }
}

/// The record of one worker.
#[derive(Clone, Copy, Debug, Default)]
struct Trial {
    counts: Counts,
    /// The failures since the last success.
    streak: u64,
    /// The time of the last failure.
    failed_at: Instant,
}

/// The records of the workers that have had tasks of one job.
#[derive(Clone, Debug, Default)]
pub(super) struct Trials {
    total: Counts,
    workers: BTreeMap<NodeId, Trial>,
    /// The copies of the records whose streak has reached [`STREAK`].
    suspects: BTreeMap<NodeId, Trial>,
    /// The sum of their counts.
    of_suspects: Counts,
    /// The time at which each worker last handed a task back.
    not_started: BTreeMap<NodeId, Instant>,
    /// The waiting tasks, by the worker on which their last attempt failed.
    pub(super) failed_on: BTreeMap<NodeId, Ranges>,
}

impl Trials {
    /// Records that `count` tasks have ended on a worker.
    pub(super) fn record(&mut self, now: Instant, worker: NodeId, end: RunEnd, count: u64) {
        let trial = self.workers.entry(worker).or_default();
        match end {
            RunEnd::NotStarted => drop(self.not_started.insert(worker, now)),
            RunEnd::Done => {
                self.total.done += count;
                (trial.counts.done, trial.streak) = (trial.counts.done + count, 0);
                self.not_started.remove(&worker);
            }
            RunEnd::Failed => {
                self.total.failed += count;
                trial.counts.failed += count;
                (trial.streak, trial.failed_at) = (trial.streak + count, now);
            }
        }
        if let Some(old) = self.suspects.remove(&worker) {
            self.of_suspects = self.of_suspects.minus(old.counts);
        }
        if trial.streak >= STREAK {
            self.suspects.insert(worker, *trial);
            self.of_suspects.done += trial.counts.done;
            self.of_suspects.failed += trial.counts.failed;
        }
    }

    /// Keeps tasks from this worker, and from no other. Two would each leave them to the other.
    pub(super) fn note_failure(&mut self, worker: NodeId, tasks: Range<u64>) {
        self.forget_failure(&tasks);
        self.failed_on.entry(worker).or_default().insert(tasks);
    }

    pub(super) fn forget_failure(&mut self, tasks: &Range<u64>) {
        self.failed_on.retain(|_, failed| {
            failed.remove(tasks.clone());
            !failed.is_empty()
        });
    }

    /// Returns the number of failed attempts on all workers.
    pub(super) fn failed_count(&self) -> u64 {
        self.total.failed
    }

    /// Returns true if a task of the job has succeeded on this worker.
    pub(super) fn has_succeeded(&self, worker: NodeId) -> bool {
        self.workers.get(&worker).is_some_and(|it| it.counts.done > 0)
    }

    /// Returns the workers that cannot start the job's tasks.
    pub(super) fn unable(&self, now: Instant) -> impl Iterator<Item = NodeId> {
        let is_final = self.total.done + self.total.failed == 0;
        let counts = move |at: &Instant| is_final || now < *at + START_PAUSE;
        self.not_started.iter().filter(move |(_, at)| counts(at)).map(|(worker, _)| *worker)
    }

    /// Returns the workers that fail the job's tasks while others do not, each with its streak.
    /// `running` lists the workers on which tasks run; it decides until the first task succeeds.
    pub(super) fn failing(
        &self,
        now: Instant,
        mut running: impl Iterator<Item = NodeId>,
    ) -> Vec<(NodeId, u64)> {
        if self.suspects.is_empty() {
            return Vec::new();
        }
        let others = self.of_others(None);
        if others.done == 0 && running.all(|worker| self.suspects.contains_key(&worker)) {
            return Vec::new();
        }
        let is_crowd = self.suspects.len() > (self.workers.len() / 2).max(1);
        let pause = |streak: u64| match is_crowd {
            true => CROWD_PAUSE,
            false => PAUSE_PER_FAILURE.times(streak.min(1_000)).min(LONGEST_PAUSE),
        };
        let paused = self.suspects.iter().filter(|(_, it)| now < it.failed_at + pause(it.streak));
        let blamed = paused.filter(|(_, it)| is_unlikely(others, it.streak));
        blamed.map(|(worker, it)| (*worker, it.streak)).collect()
    }

    /// Returns true if `failures` in a row on this worker cannot be put down to the job, because
    /// its tasks succeed on other workers.
    pub(super) fn blames(&self, worker: NodeId, failures: u64) -> bool {
        let others = self.of_others(Some(worker));
        let is_failing = self.workers.get(&worker).is_some_and(|it| it.streak > 0);
        is_failing && others.done > 0 && is_unlikely(others, failures)
    }

    /// Returns the counts of the workers that are neither suspect nor `worker`.
    fn of_others(&self, worker: Option<NodeId>) -> Counts {
        let own = worker.filter(|it| !self.suspects.contains_key(it));
        let own = own.and_then(|it| self.workers.get(&it)).map(|it| it.counts);
        self.total.minus(self.of_suspects).minus(own.unwrap_or_default())
    }
}

/// Returns true if a worker like `others` would hardly fail that many tasks in a row. Without any
/// results, a quarter of the tasks is assumed to fail.
fn is_unlikely(others: Counts, failures: u64) -> bool {
    let rate = (others.failed as f64 + 0.25) / ((others.done + others.failed) as f64 + 1.0);
    rate.powi(failures.min(1_000) as i32) < UNLIKELY
}

#[cfg(test)]
mod tests {
    use super::*;

    const SICK: NodeId = NodeId(1);
    const OTHER: NodeId = NodeId(2);

    fn failing(sick_failures: u64, done: u64, failed: u64, running: &[NodeId]) -> bool {
        let mut trials = Trials::default();
        trials.record(Instant(0), OTHER, RunEnd::Failed, failed);
        if done > 0 {
            trials.record(Instant(0), OTHER, RunEnd::Done, done);
        }
        trials.record(Instant(0), SICK, RunEnd::Failed, sick_failures);
        trials.failing(Instant(1), running.iter().copied()).iter().any(|(it, _)| *it == SICK)
    }

    #[test]
    fn a_streak_is_blamed_on_the_worker_only_if_others_do_better() {
        assert!(failing(5, 3, 0, &[]));
        assert!(!failing(4, 3, 0, &[]), "too short");
        assert!(failing(5, 0, 0, &[OTHER]), "the other worker has not failed so far");
        assert!(!failing(5, 0, 0, &[SICK]), "no other worker has tried");
        assert!(!failing(50, 0, 50, &[OTHER]), "the job fails everywhere");
        assert!(!failing(6, 50, 50, &[]), "half of the job's tasks fail anyway");
        assert!(failing(10, 50, 50, &[]));
    }

    #[test]
    fn a_failing_worker_is_tried_again_and_a_success_clears_it() {
        let mut trials = Trials::default();
        trials.record(Instant(0), OTHER, RunEnd::Done, 10);
        trials.record(Instant(0), SICK, RunEnd::Failed, 5);
        let at = |trials: &Trials, s| {
            trials.failing(Instant(0) + Duration::from_secs(s), [].into_iter())
        };
        assert_eq!((at(&trials, 59), at(&trials, 60)), (vec![(SICK, 5)], vec![]));
        trials.record(Instant(0), SICK, RunEnd::Done, 1);
        assert_eq!(at(&trials, 1), []);
    }
}
