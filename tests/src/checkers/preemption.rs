//! Checks, in a run without faults, that preemption takes no more tasks than needed, and costs no attempt.

use std::collections::BTreeMap;

use master::logic::replicated::cluster::Cluster;
use proto::ids::JobId;

use super::violation::{Violation, check};
use crate::plans::JobPlan;

#[derive(Debug, Default)]
pub(crate) struct Preemption {
    plans: BTreeMap<JobId, JobPlan>,
    preempted_count: u64,
}

impl Preemption {
    pub(crate) fn planned(&mut self, plan: &JobPlan) {
        self.plans.insert(plan.job, plan.clone());
    }

    /// Counts a preempted task. Each attempt of an urgent task needs at most one for each of its CPUs.
    pub(crate) fn preempted(&mut self) -> Result<(), Violation> {
        self.preempted_count += 1;
        // With a change of priorities, or memory to free, any number may be needed.
        if self.plans.values().any(|plan| !plan.changes.is_empty() || plan.has_two_sizes) {
            return Ok(());
        }
        let urgent = self.plans.values().filter(|plan| plan.priority > 0);
        let needed: u64 =
            urgent.map(|plan| plan.task_count * u64::from(plan.cpus * (plan.retries + 1))).sum();
        check(self.preempted_count <= needed, "no more tasks are preempted than needed", || {
            format!("{} tasks went, and {needed} were needed", self.preempted_count)
        })
    }

    pub(crate) fn check_attempts(&self, cluster: &Cluster) -> Result<(), Violation> {
        let plans = self.plans.values().filter(|plan| plan.is_preemptible && !plan.cancels_tasks);
        for (id, job) in plans.filter_map(|plan| cluster.jobs.get_key_value(&plan.job)) {
            let count = job.lost_attempts + job.crashed_attempts;
            check(count == 0, "a preemption costs no attempt", || {
                format!("job {id} has lost {count} attempts")
            })?;
        }
        Ok(())
    }
}
