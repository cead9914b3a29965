//! Reads the outcomes and results of earlier jobs from the cluster.

use std::collections::BTreeMap;

use node::logic::ranges::push;
use proto::segment::{AccountingEntry, Output};
use proto::status::TaskState;

use super::comparison::{Comparison, Outcomes, Pair};
use super::plan::{Decision, ReuseBy, TaskPlan};
use super::usable::Defect;
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::logic::whole::WholeJob;
use crate::notes::RunReason;

/// An old result, with the task of the new job that takes it.
#[derive(Default)]
pub(super) struct OldResult {
    pub(super) task: u32,
    pub(super) accounting: AccountingEntry,
    pub(super) outputs: Vec<Output>,
}

impl Client {
    /// Returns for each part of an old job the pairs for which it has a usable result.
    pub(super) fn usable_pairs(
        &self,
        old: &WholeJob,
        mut pairs: Vec<Pair>,
        comparison: &mut Comparison,
    ) -> Result<Vec<Vec<Pair>>, ClientError> {
        let mut by_part = vec![Vec::new(); old.parts().len()];
        if pairs.is_empty() {
            return Ok(by_part);
        }
        let tasks_in =
            |state| self.tasks_in(old, &|range| range.state == state).map(FromIterator::from_iter);
        let outcomes =
            Outcomes { done: tasks_in(TaskState::Done)?, failed: tasks_in(TaskState::Failed)? };
        comparison.keep_done(&mut pairs, &outcomes);
        for pair in pairs {
            by_part[old.part_of(pair.old.into())].push(pair);
        }
        let check = self.check_results(old)?;
        for (part, pairs) in old.parts().iter().zip(&mut by_part) {
            if let Some(defect) = check.defect_of_part(part.id()) {
                let reason =
                    if defect == Defect::Lost { RunReason::Lost } else { RunReason::OtherVersion };
                comparison.refuse(&std::mem::take(pairs), reason, defect.clause());
            }
        }
        Ok(by_part)
    }

    /// Returns the plan in which each done task of a job has its own result.
    pub(super) fn own_results(&self, job: WholeJob) -> Result<TaskPlan, ClientError> {
        if job.task_count() > ReuseBy::TASKS {
            return Ok(TaskPlan::default());
        }
        let mut decisions = vec![Decision::Run(RunReason::New); job.task_count() as usize];
        let done = self.tasks_in(&job, &|range| range.state == TaskState::Done)?;
        for task in done.into_iter().flatten() {
            decisions[task as usize] = Decision::Reused { source: 0, task: task as u32 };
        }
        Ok(TaskPlan { decisions, sources: vec![job], ..TaskPlan::default() })
    }

    /// Passes the result of each of these tasks that has one to `visit`, in any order.
    pub(super) fn read_old_results(
        &self,
        plan: &TaskPlan,
        tasks: &[u32],
        visit: &mut dyn FnMut(OldResult) -> Result<(), ClientError>,
    ) -> Result<(), ClientError> {
        // For each source, the new task of each old one.
        let mut wanted = BTreeMap::<u16, BTreeMap<u64, u32>>::new();
        for &new in tasks {
            if let Some(&Decision::Reused { source, task }) = plan.decisions.get(new as usize) {
                wanted.entry(source).or_default().insert(task.into(), new);
            }
        }
        for (source, mut unread) in wanted {
            let mut ranges = Vec::new();
            unread.keys().for_each(|old| push(&mut ranges, *old..old + 1));
            let mut sections = self.sections_in(&plan.sources[usize::from(source)], &ranges);
            while let Some(section) = sections.next_section()? {
                for (accounting, outputs) in section.entries_with_outputs()? {
                    if let Some(task) = unread.remove(&{ accounting.task_index }) {
                        visit(OldResult { task, accounting, outputs })?;
                    }
                }
            }
            // A task without outputs is done before its accounting is stored, which may never be.
            for task in unread.into_values() {
                visit(OldResult { task, ..OldResult::default() })?;
            }
        }
        Ok(())
    }
}
