//! When tasks may begin: not before the job that they wait for has ended, and not above a limit.

use std::collections::BTreeMap;
use std::ops::Range;

use ::master::logic::cluster::Cluster;
use proto::ids::{JobId, TaskIndex};
use proto::time::{Duration, Instant};

use super::deals::Deals;
use super::{Violation, check};
use crate::process::jobs::JobPlan;

/// A task of a limited job that has begun.
#[derive(Debug)]
struct Running {
    task: u64,
    attempt: u64,
    /// It runs at least until then.
    until: Instant,
}

/// The dependencies and limits of a run.
#[derive(Debug, Default)]
pub(crate) struct Order {
    plans: BTreeMap<JobId, JobPlan>,
    /// For each awaited job, whether a master has shown its end.
    has_ended: BTreeMap<JobId, bool>,
    running: BTreeMap<JobId, Vec<Running>>,
}

impl Order {
    /// A client will submit this job.
    pub(crate) fn planned(&mut self, plan: &JobPlan) {
        self.has_ended.extend(plan.awaits.map(|job| (job, false)));
        self.plans.insert(plan.job, plan.clone());
    }

    /// A master has this state.
    pub(crate) fn state(&mut self, cluster: &Cluster) {
        for (job, has_ended) in &mut self.has_ended {
            *has_ended |= cluster.jobs.get(job).is_some_and(|job| job.state.is_final());
        }
    }

    /// A worker begins `tasks`, one after the other.
    pub(crate) fn begins(
        &mut self,
        now: Instant,
        (job, tasks, attempt): (JobId, &Range<u64>, u64),
        deals: &Deals,
    ) -> Result<(), Violation> {
        let Some(plan) = self.plans.get(&job) else { return Ok(()) };
        let may_begin = plan.awaits.is_none_or(|awaited| self.has_ended[&awaited]);
        check(may_begin, "no task begins before the job that it waits for has ended", || {
            format!("tasks {tasks:?} of job {job}, which waits for {:?}", plan.awaits)
        })?;
        let Some(limit) = plan.at_most else { return Ok(()) };
        // Half of its duration, because the clocks of machines drift.
        let until = now + Duration(plan.noop.outcome(TaskIndex(tasks.start)).duration.0 / 2);
        let running = self.running.entry(job).or_default();
        running.push(Running { task: tasks.start, attempt, until });
        // An attempt that was given up does not count: its worker may be cut off.
        running.retain(|it| now < it.until && deals.is_newest(job, it.task, it.attempt));
        check(running.len() as u64 <= limit, "no more tasks run than a limit allows", || {
            format!("job {job} may run {limit}: {running:?}")
        })
    }
}
