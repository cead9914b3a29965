//! Checks that tasks respect job dependencies and concurrency limits.

use std::collections::BTreeMap;
use std::ops::Range;

use master::logic::replicated::cluster::Cluster;
use proto::ids::{JobId, TaskIndex};
use proto::time::{Duration, Instant};

use super::dispatches::DispatchChecker;
use super::violation::{Violation, check};
use crate::plans::JobPlan;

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
    running: BTreeMap<JobId, Vec<Running>>,
}

impl Order {
    /// Registers a job that a client will submit.
    pub(crate) fn planned(&mut self, plan: &JobPlan) {
        self.has_ended.extend(plan.awaits.map(|job| (job, false)));
        self.plans.insert(plan.job, plan.clone());
    }

    /// Records which dependencies have ended in a master's state.
    pub(crate) fn state(&mut self, cluster: &Cluster) {
        for (job, has_ended) in &mut self.has_ended {
            *has_ended |= cluster.jobs.get(job).is_some_and(|job| job.state.is_final());
        }
    }

    /// Checks that a worker may start `tasks`, which it runs in sequence.
    pub(crate) fn begins(
        &mut self,
        now: Instant,
        (job, tasks, attempt): (JobId, &Range<u64>, u64),
        dispatches: &DispatchChecker,
    ) -> Result<(), Violation> {
        let Some(plan) = self.plans.get(&job) else { return Ok(()) };
        let may_begin = plan.awaits.is_none_or(|awaited| self.has_ended[&awaited]);
        check(may_begin, "no task begins before the job that it waits for has ended", || {
            format!("tasks {tasks:?} of job {job}, which waits for {:?}", plan.awaits)
        })?;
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
