//! Decides which workers get none of a job's tasks, and which are set aside for all jobs.
//!
//! A worker is avoided only while another one can take the tasks. If none can, the tasks go to any
//! worker and fail there, so that a broken job ends at once. See `trials.rs` for one job's records.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use node::logic::pace::paced;
use proto::description::MemorySize;
use proto::ids::{JobId, NodeId};
use proto::time::{Duration, Instant};

use super::DispatchState;
use super::balancer::{Balancer, Replan};
use super::job_tasks::JobTasks;
use super::streaks::{MEMORY, Streak};
use super::trials::{RunEnd, STREAK};

/// The most jobs that are remembered for one worker.
const REMEMBERED_JOBS: usize = 16;

/// The most streaks that are judged after every task.
const FEW_STREAKS: usize = 64;

/// The streaks that are judged per second if there are more, as when a job fails everywhere.
const STREAKS_PER_S: u64 = 50_000;

/// The longest time for which a worker is spared the tasks of a run that it has found away.
const REFUSALS_KEPT: Duration = Duration::from_secs(5);

/// The reason why a worker gets none of a job's tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Avoidance {
    CannotStart,
    /// Holds the number of failures in a row.
    Failing(u64),
    SetAside,
    TooOld,
}

impl fmt::Display for Avoidance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Avoidance::CannotStart => write!(f, "it cannot start them; its log says why"),
            Avoidance::Failing(count) => write!(f, "it failed {count} in a row, unlike the others"),
            Avoidance::TooOld => write!(f, "its release lacks a feature of the job; upgrade it"),
            Avoidance::SetAside => write!(f, "it is set aside, because it failed several jobs"),
        }
    }
}

/// A worker that fails tasks which succeed elsewhere.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SickWorker {
    pub worker: NodeId,
    /// One sentence for `remuda health`.
    pub text: String,
}

impl Balancer {
    /// Records that `count` tasks of a job have ended on a worker.
    pub(super) fn record_end(
        &mut self,
        now: Instant,
        worker: NodeId,
        id: JobId,
        end: RunEnd,
        count: u64,
    ) {
        let Some(job) = self.tasks.jobs.get_mut(&id) else { return };
        job.trials.record(now, worker, end, count);
        let streaks = &mut self.streaks.0;
        match end {
            RunEnd::NotStarted => return,
            RunEnd::Done => drop(streaks.remove(&worker)),
            RunEnd::Failed => {
                let streak = streaks.entry(worker).or_default();
                (streak.count, streak.last) = (streak.count + count, now);
                if streak.jobs.len() >= REMEMBERED_JOBS {
                    streak.jobs.retain(|_, blamed_count| *blamed_count > 0);
                }
                if streak.jobs.len() < REMEMBERED_JOBS {
                    streak.jobs.entry(id).or_default();
                }
            }
        }
        if job.trials.failed_count() == 0 || streaks.len() > FEW_STREAKS && now < self.blame_from {
            return;
        }
        self.blame_from = now + paced(Duration::ZERO, streaks.len() as u64, STREAKS_PER_S);
        streaks.retain(|_, streak| now < streak.last + MEMORY);
        for (worker, streak) in streaks {
            if let Some(blamed_count) = streak.jobs.get_mut(&id) {
                *blamed_count = job.trials.blamed_count(*worker, streak.count.max(STREAK));
            }
        }
    }

    /// Returns the workers that keep failing tasks which succeed on other workers.
    #[must_use]
    pub fn sick_workers(&self, now: Instant) -> Vec<SickWorker> {
        let recent = self.streaks.0.iter().filter(|(_, it)| now < it.last + MEMORY);
        let sick = recent.filter(|(_, it)| it.is_sick());
        let describe = |(worker, streak): (&NodeId, &Streak)| {
            let (job, _) = streak.blamed().next()?;
            let state = if streak.is_set_aside(now) { ", and is set aside for now" } else { "" };
            let text = format!(
                "it keeps failing tasks that succeed on other workers{state}: see `remuda tasks \
                 {job} --failed`, and restart it when it is repaired"
            );
            Some(SickWorker { worker: *worker, text })
        };
        sick.filter(|(worker, _)| self.workers.is_ours(**worker)).filter_map(describe).collect()
    }

    /// Lets workers try the jobs of runs again. Unlike the folder of `--in-place`, a run that was away comes back.
    pub(super) fn end_refusals(&mut self, now: Instant) {
        if now < self.refusals_end {
            return;
        }
        self.refusals_end = now + REFUSALS_KEPT;
        for job in self.tasks.jobs.values_mut() {
            if !job.is_in_place && !job.refused_by.is_empty() {
                job.refused_by.clear();
                self.replan = Replan::Everyone;
            }
        }
    }

    /// Forgets a worker's failures, because it was restarted and may have been repaired.
    pub(super) fn pardon(&mut self, worker: NodeId) {
        self.streaks.0.remove(&worker);
    }

    /// Returns the workers that get none of the job's tasks.
    pub(super) fn avoided(
        &self,
        now: Instant,
        job: &JobTasks,
        size: MemorySize,
    ) -> BTreeMap<NodeId, Avoidance> {
        let mut avoided = self.unfit(now, job, size);
        avoided.extend(self.workers.older_than(job.format).map(|it| (it, Avoidance::TooOld)));
        avoided
    }

    /// Returns the workers that are avoided because of their failures.
    fn unfit(&self, now: Instant, job: &JobTasks, size: MemorySize) -> BTreeMap<NodeId, Avoidance> {
        let mut avoided: BTreeMap<NodeId, Avoidance> =
            job.trials.unable(now).map(|it| (it, Avoidance::CannotStart)).collect();
        if !avoided.is_empty() && !self.has_taker(now, job, size, |it| avoided.contains_key(&it)) {
            return BTreeMap::new();
        }
        let running = job.dispatched.values().filter(|it| it.stage == DispatchState::Busy);
        let failing = job.trials.failing(now, running.map(|it| it.worker)).into_iter();
        let mut sick: BTreeMap<NodeId, Avoidance> =
            failing.map(|(worker, count)| (worker, Avoidance::Failing(count))).collect();
        let aside = self.streaks.0.iter().filter(|(_, it)| it.is_set_aside(now));
        sick.extend(aside.map(|(worker, _)| (*worker, Avoidance::SetAside)));
        let is_out = |it| avoided.contains_key(&it) || sick.contains_key(&it);
        if !sick.is_empty() && self.has_taker(now, job, size, is_out) {
            avoided.append(&mut sick);
        }
        avoided
    }

    /// Returns the workers to which the plan must give none of the job's tasks.
    pub(super) fn barred(
        &self,
        now: Instant,
        job: &JobTasks,
        size: MemorySize,
    ) -> BTreeSet<NodeId> {
        let avoided = self.avoided(now, job, size);
        let has_failed_all = job.trials.failed_on.iter().filter(|(worker, tasks)| {
            size == MemorySize::First
                && job.waiting.open_count_in(tasks) == job.waiting.open_count_of(size)
                && self.has_other_taker(now, job, **worker, &avoided)
        });
        let has_failed_all = has_failed_all.map(|(worker, _)| worker);
        job.refused_by.iter().chain(avoided.keys()).chain(has_failed_all).copied().collect()
    }

    /// Returns true if a retry may wait for a worker other than `worker`.
    pub(super) fn has_other_taker(
        &self,
        now: Instant,
        job: &JobTasks,
        worker: NodeId,
        avoided: &BTreeMap<NodeId, Avoidance>,
    ) -> bool {
        self.has_taker(now, job, MemorySize::First, |it| {
            it == worker || avoided.contains_key(&it) || self.workers.keeps_refusing(it)
        })
    }

    /// Returns true if a worker other than `worker` may be able to start the job's tasks.
    pub(super) fn may_hand_back(
        &self,
        now: Instant,
        job: &JobTasks,
        size: MemorySize,
        worker: NodeId,
    ) -> bool {
        let unable: BTreeSet<NodeId> = job.trials.unable(now).collect();
        self.has_taker(now, job, size, |it| it == worker || unable.contains(&it))
    }

    /// Returns true if a worker that is not left out fits the job. One that is away for a moment
    /// counts if it has succeeded with the job.
    fn has_taker(
        &self,
        now: Instant,
        job: &JobTasks,
        size: MemorySize,
        is_left_out: impl Fn(NodeId) -> bool,
    ) -> bool {
        self.workers.fitting(now, job).any(|(worker, is_present)| {
            !is_left_out(worker)
                && (size == MemorySize::First
                    || self.workers.get(worker).is_some_and(|it| it.has_memory(job, size)))
                && self.workers.reads(worker, job.format)
                && !job.refused_by.contains(&worker)
                && (is_present || job.trials.has_succeeded(worker))
        })
    }
}
