//! Checks that tasks respect job dependencies and concurrency limits, and that reused ones never run.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use master::logic::replicated::cluster::Cluster;
use master::logic::replicated::work::grants::OPEN_GRANTS;
use master::logic::replicated::work::jobs::Job;
use proto::ids::LogIndex;
use proto::ids::{JobId, TaskIndex};
use proto::status::JobState;
use proto::time::{Duration, Instant};

use super::dispatches::DispatchChecker;
use super::violation::{Violation, check};
use crate::plans::JobPlan;
use crate::process::worker::STOP_TIME;

/// A started task of a job with a concurrency limit.
#[derive(Debug)]
struct Running {
    task: u64,
    attempt: u64,
    /// The earliest time at which the task can end.
    until: Instant,
}

/// The dependencies and limits of a run.
#[derive(Debug, Default)]
pub(crate) struct Order {
    plans: BTreeMap<JobId, JobPlan>,
    /// For each job that another depends on, true once a master has shown it as final.
    has_ended: BTreeMap<JobId, bool>,
    /// For each job whose success another needs, the tasks that it or a retry has done.
    done: BTreeMap<JobId, BTreeSet<u64>>,
    /// For each job that another follows, its copy with the most outcomes.
    followed: BTreeMap<JobId, Arc<Job>>,
    /// For each temporary job, an applied index at which a master had it.
    listed_at: BTreeMap<JobId, LogIndex>,
    /// The last start of each task of the jobs with a retry delay.
    began: BTreeMap<(JobId, u64), Instant>,
    running: BTreeMap<JobId, Vec<Running>>,
    /// For each job in place, the time until which a cancelled task surely runs.
    stopping_until: BTreeMap<JobId, Instant>,
    first_starts: BTreeMap<JobId, Instant>,
}

impl Order {
    /// Registers a job that a client will submit.
    pub(crate) fn planned(&mut self, plan: &JobPlan) {
        self.has_ended.extend(plan.awaits.map(|job| (job, false)));
        if plan.needs_success {
            self.done.extend(plan.awaits.map(|job| (job, BTreeSet::new())));
        }
        self.plans.insert(plan.job, plan.clone());
    }

    /// Records which dependencies have ended in a master's state.
    pub(crate) fn state(&mut self, cluster: &Cluster) {
        for (job, has_ended) in &mut self.has_ended {
            *has_ended |= cluster.jobs.get(job).is_some_and(|job| job.state.is_final());
        }
        for plan in self.plans.values() {
            if plan.follows
                && let Some((id, job)) = plan.awaits.and_then(|it| cluster.jobs.get_key_value(&it))
                && self
                    .followed
                    .get(id)
                    .is_none_or(|known| known.finished_count() < job.finished_count())
            {
                self.followed.insert(*id, Arc::clone(job));
            }
            let (first, tasks) = plan.retry_of.clone().unwrap_or((plan.job, 0..plan.task_count));
            if let Some((done, job)) = self.done.get_mut(&first).zip(cluster.jobs.get(&plan.job)) {
                done.extend(
                    (0..).zip(tasks).filter(|(at, _)| job.done.contains(*at)).map(|it| it.1),
                );
            }
        }
    }

    /// Checks that the grants of jobs that follow or reuse tasks do not pile up.
    pub(crate) fn check_grants(&self, cluster: &Cluster) -> Result<(), Violation> {
        for plan in self.plans.values().filter(|it| it.follows || it.reuses) {
            let Some(job) = cluster.jobs.get(&plan.job).filter(|it| !it.state.is_final()) else {
                continue;
            };
            let ended = job.grants.iter().find(|it| job.unfinished_count(it.tasks.clone()) == 0);
            check(
                ended.is_none() && job.grants.len() <= OPEN_GRANTS,
                "a job that is granted from a set keeps only open grants, up to their limit",
                || format!("job {} has {} grants, with {ended:?}", plan.job, job.grants.len()),
            )?;
        }
        Ok(())
    }

    /// Checks that each temporary job stays as long as its reader, or a retry of that, may need it.
    pub(crate) fn check_releases(&mut self, cluster: &Cluster) -> Result<(), Violation> {
        for reader in self.plans.values() {
            let Some(temporary) = reader.releases else { continue };
            if cluster.jobs.contains_key(&temporary) {
                self.listed_at.entry(temporary).or_insert(cluster.applied);
            } else if self.listed_at.get(&temporary).is_some_and(|index| *index <= cluster.applied)
            {
                let state = cluster.jobs.get(&reader.job).map(|job| job.state);
                check(
                    state == Some(JobState::Done),
                    "temporary outputs go only after their readers have succeeded",
                    || format!("job {temporary} is gone, and its reader is {state:?}"),
                )?;
            }
        }
        Ok(())
    }

    /// Checks the start of tasks in a run without faults, where only a failure repeats a task.
    pub(crate) fn check_delay(
        &mut self,
        now: Instant,
        job: JobId,
        tasks: &Range<u64>,
    ) -> Result<(), Violation> {
        let plan = self.plans.get(&job).filter(|plan| !plan.has_two_sizes && !plan.cancels_tasks);
        let Some(delay) = plan.and_then(|plan| plan.retry_delay) else { return Ok(()) };
        // The later tasks of a piece may be taken back before they start.
        let waited = self.began.insert((job, tasks.start), now).map(|before| now.since(before));
        // Only half of it counts, because the clocks of machines drift.
        check(
            waited.is_none_or(|waited| waited.times(2) >= delay),
            "a retry waits for its delay",
            || format!("task {} of job {job} has waited {waited:?}", tasks.start),
        )
    }

    pub(crate) fn has_job_in_place(&self) -> bool {
        self.plans.values().any(|plan| plan.is_in_place)
    }

    /// Checks the cancellation of a task in place, in a run without faults.
    pub(crate) fn stops(&mut self, now: Instant, job: JobId) -> Result<(), Violation> {
        // Only half of it counts, because the clocks of machines drift.
        self.stopping_until.insert(job, now + Duration(STOP_TIME.0 / 2));
        self.check_stops()
    }

    /// Checks the start of tasks in a run without faults.
    pub(crate) fn check_start(&mut self, now: Instant, job: JobId) -> Result<(), Violation> {
        self.first_starts.entry(job).or_insert(now);
        self.check_stops()
    }

    fn check_stops(&self) -> Result<(), Violation> {
        let is_early = |plan: &&JobPlan| {
            let until = plan.awaits.and_then(|awaited| self.stopping_until.get(&awaited));
            let start = if plan.follows { None } else { self.first_starts.get(&plan.job) };
            start.zip(until).is_some_and(|(start, until)| start < until)
        };
        let early = self.plans.values().find(is_early).map(|plan| plan.job);
        check(early.is_none(), "a job begins after the cancelled tasks in place before it", || {
            format!("job {early:?}")
        })
    }

    fn has_passed_on(&self, job: JobId, task: u64, needs_success: bool) -> bool {
        if needs_success {
            return self.done[&job].contains(&task);
        }
        let has_outcome =
            |it: &Arc<Job>| it.failed.values().chain([&it.done]).any(|set| set.contains(task));
        self.has_ended[&job] || self.followed.get(&job).is_some_and(has_outcome)
    }

    /// Checks that a worker may start `tasks`, which it runs in sequence.
    pub(crate) fn begins(
        &mut self,
        now: Instant,
        (job, tasks, attempt): (JobId, &Range<u64>, u64),
        dispatches: &DispatchChecker,
    ) -> Result<(), Violation> {
        let Some(plan) = self.plans.get(&job) else { return Ok(()) };
        check(!tasks.clone().any(|it| plan.is_reused(it)), "a reused task never runs", || {
            format!("tasks {tasks:?} of job {job}")
        })?;
        let early = if plan.follows {
            plan.awaits.and_then(|awaited| {
                tasks.clone().find(|task| !self.has_passed_on(awaited, *task, plan.needs_success))
            })
        } else {
            None
        };
        check(
            early.is_none(),
            "no task begins before its own task in the job that it follows",
            || format!("task {early:?} of job {job}, which follows {:?}", plan.awaits),
        )?;
        let may_begin = plan.follows || plan.awaits.is_none_or(|awaited| self.has_ended[&awaited]);
        check(may_begin, "no task begins before the job that it waits for has ended", || {
            format!("tasks {tasks:?} of job {job}, which waits for {:?}", plan.awaits)
        })?;
        if plan.needs_success
            && !plan.follows
            && let Some(awaited) = plan.awaits
        {
            let done = &self.done[&awaited];
            let promise =
                "a job starts only when each task is done in some part of the one it needs";
            check(done.len() as u64 == self.plans[&awaited].task_count, promise, || {
                format!("job {job} has begun, and of job {awaited} only {done:?} are done")
            })?;
        }
        let Some(limit) = plan.at_most else { return Ok(()) };
        // Count only half of the duration, because the clocks of machines drift.
        let until = now + Duration(plan.noop.outcome(TaskIndex(tasks.start)).duration.0 / 2);
        let running = self.running.entry(job).or_default();
        running.push(Running { task: tasks.start, attempt, until });
        // An abandoned attempt does not count, because its worker may be partitioned.
        running.retain(|it| now < it.until && dispatches.is_newest(job, it.task, it.attempt));
        check(running.len() as u64 <= limit, "no more tasks run than a limit allows", || {
            format!("job {job} may run {limit}: {running:?}")
        })
    }
}
