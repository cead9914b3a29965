//! Checks that no attempt of an unfinished task is killed for a younger one.

use std::collections::BTreeMap;
use std::ops::Range;

use master::logic::replicated::cluster::Cluster;
use proto::ids::JobId;

use super::violation::{Violation, check};

/// The youngest attempt that has begun, for each task.
#[derive(Debug, Default)]
pub(crate) struct Attempts(BTreeMap<(JobId, u64), u64>);

impl Attempts {
    /// Records that a worker starts tasks.
    pub(crate) fn begins(&mut self, job: JobId, tasks: &Range<u64>, attempt: u64) {
        for task in tasks.clone() {
            let youngest = self.0.entry((job, task)).or_default();
            *youngest = attempt.max(*youngest);
        }
    }

    /// Checks an attempt that a worker kills on its balancer's order, against the newest state.
    pub(crate) fn killed(
        &self,
        (job, task, attempt): (JobId, u64, u64),
        cluster: &Cluster,
    ) -> Result<(), Violation> {
        let known = cluster.jobs.get(&job).filter(|it| !it.state.is_final());
        let is_unfinished = known.is_some_and(|it| !it.unfinished(task..task + 1).is_empty());
        let younger = self.0.get(&(job, task)).filter(|it| **it > attempt && is_unfinished);
        check(
            younger.is_none(),
            "no attempt of an unfinished task is killed for a younger one",
            || format!("task {task} of job {job}: attempt {attempt:x} for {younger:x?}"),
        )
    }
}
