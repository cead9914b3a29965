//! Tracks how each worker fares with one job, so that a sick worker costs time and not the job.
//!
//! This is soft state from the workers' reports. See `fitness.rs` for the choice of workers.

use std::collections::BTreeMap;
use std::ops::Range;

use node::logic::range_set::RangeSet;
use proto::ids::NodeId;
use proto::time::{Duration, Instant};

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

/// The most failed tasks that are remembered for a job, and for one streak.
const REMEMBERED_TASKS: usize = 4_096;

const REMEMBERED_OF_STREAK: u64 = 64;

/// The end of a range, as it counts for its worker.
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
    /// The end of the highest range that has failed.
    failed_end: u64,
    /// The tasks of the streak that have since succeeded on another worker.
    done_elsewhere: u64,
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
    /// The failed tasks with their workers. The value tells the streak: the worker's successes before it.
    failures: BTreeMap<(u64, NodeId), u64>,
    /// The end of the highest range that has succeeded.
    done_end: u64,
    /// The waiting tasks, by the worker on which their last attempt failed.
    pub(super) failed_on: BTreeMap<NodeId, RangeSet>,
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

    /// Compares the end of these tasks with their earlier failures. Call it before [`Trials::record`].
    pub(super) fn compare(&mut self, worker: NodeId, end: RunEnd, tasks: Range<u64>) {
        let trial = self.workers.entry(worker).or_default();
        match end {
            RunEnd::NotStarted => {}
            RunEnd::Failed => {
                trial.failed_end = trial.failed_end.max(tasks.end);
                for task in tasks.take(REMEMBERED_OF_STREAK.saturating_sub(trial.streak) as usize) {
                    if self.failures.len() >= REMEMBERED_TASKS {
                        self.failures.pop_first();
                    }
                    self.failures.insert((task, worker), trial.counts.done);
                }
            }
            RunEnd::Done => {
                (trial.done_elsewhere, self.done_end) = (0, self.done_end.max(tasks.end));
                let same = (tasks.start, NodeId(0))..(tasks.end, NodeId(0));
                for ((_, other), done) in self.failures.extract_if(same, |_, _| true) {
                    let trial = self.workers.entry(other).or_default();
                    trial.done_elsewhere += u64::from(other != worker && trial.counts.done == done);
                }
            }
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

    /// Returns how many of a worker's `failures` in a row cannot be put down to this job: those whose
    /// tasks have succeeded elsewhere.
    ///
    /// Without retries, no task runs twice. The streak then counts only if the worker has failed all
    /// its tasks, and the others none of theirs, not even the later ones.
    pub(super) fn blamed_count(&self, worker: NodeId, failures: u64) -> u64 {
        let others = self.of_others(Some(worker));
        let trial = if is_unlikely(others, failures) { self.workers.get(&worker) } else { None };
        trial.map_or(0, |it| {
            let is_alone =
                it.counts.done == 0 && others.failed == 0 && self.done_end > it.failed_end;
            if is_alone && it.streak >= STREAK { it.streak } else { it.done_elsewhere }
        })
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
    fn bad_tasks_do_not_make_their_worker_sick() {
        use RunEnd::{Done, Failed};
        let blamed = |ends: &[(NodeId, RunEnd, Range<u64>)]| {
            let mut trials = Trials::default();
            for (worker, end, tasks) in [&[(OTHER, Done, 1..20)], ends].concat() {
                trials.compare(worker, end, tasks.clone());
                trials.record(Instant(0), worker, end, tasks.end - tasks.start);
            }
            trials.blamed_count(SICK, 10)
        };
        let good = || (SICK, Done, 0..1);
        let bad = || (SICK, Failed, 20..30);
        assert_eq!(blamed(&vec![(SICK, Failed, 20..21); 10]), 0, "one task with retries");
        assert_eq!(blamed(&[bad()]), 0, "the end of an array");
        assert_eq!(blamed(&[good(), bad(), (OTHER, Done, 30..40)]), 0, "its middle");
        assert_eq!(blamed(&[bad(), (OTHER, Failed, 30..31), (OTHER, Done, 31..40)]), 0);
        assert_eq!(blamed(&[bad(), good(), (OTHER, Done, 20..27)]), 0, "it has recovered");
        assert_eq!(blamed(&[good(), bad(), (OTHER, Done, 20..27)]), 7);
        assert_eq!(blamed(&[bad(), (OTHER, Done, 30..40)]), 10, "it alone fails, and always");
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
