//! Checks the dispatches of balancers.
//!
//! At most one balancer of a group dispatches in an epoch (invariant 6). A task that is dispatched
//! again gets a higher attempt number, even if it moved to another group.

use std::collections::BTreeMap;
use std::ops::Range;

use proto::ids::{Epoch, Incarnation, JobId, NodeId};

use super::violation::{Violation, check};

/// A dispatch of tasks to a worker.
#[derive(Clone, Debug)]
pub(crate) struct Dispatch {
    /// The group and epoch of the dispatch.
    pub(crate) under: (u64, Epoch),
    /// The balancer and its incarnation.
    pub(crate) by: (NodeId, Incarnation),
    pub(crate) job: JobId,
    pub(crate) tasks: Range<u64>,
    pub(crate) attempt: u64,
}

/// The dispatches of a run.
#[derive(Debug, Default)]
pub(crate) struct DispatchChecker {
    /// The balancer and incarnation that dispatched in each group and epoch.
    dispatchers: BTreeMap<(u64, Epoch), (NodeId, Incarnation)>,
    /// The highest attempt of each task, and the group that dispatched it.
    attempts: BTreeMap<JobId, Vec<(u64, u64)>>,
}

impl DispatchChecker {
    /// Returns true if no later attempt of the task was dispatched.
    pub(crate) fn is_newest(&self, job: JobId, task: u64, attempt: u64) -> bool {
        let newest = self.attempts.get(&job).and_then(|it| it.get(task as usize));
        newest.is_some_and(|(newest, _)| *newest == attempt)
    }

    /// Records and checks a dispatch. Returns how many of its tasks another group dispatched last.
    pub(crate) fn dispatched(&mut self, dispatch: &Dispatch) -> Result<u64, Violation> {
        let Dispatch { under, by, job, ref tasks, attempt } = *dispatch;
        let known = *self.dispatchers.entry(under).or_insert(by);
        let promise = "invariant 6: at most one balancer of a group acts in an epoch";
        check(known == by, promise, || {
            format!("{known:?} and {by:?} dispatch under group and epoch {under:?}")
        })?;
        let attempts = self.attempts.entry(job).or_default();
        let length = attempts.len().max(tasks.end as usize);
        attempts.resize(length, (0, 0));
        let mut moved_count = 0;
        for task in tasks.clone() {
            let before = std::mem::replace(&mut attempts[task as usize], (attempt, under.0));
            moved_count += u64::from(before.0 != 0 && before.1 != under.0);
            check(before.0 < attempt, "a later attempt is always the higher one", || {
                let (number, group) = before;
                format!(
                    "task {task} of job {job}: group {group} dispatched {number:x}, then {dispatch:x?}"
                )
            })?;
        }
        Ok(moved_count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dispatch(group: u64, epoch: u64, node: u128, attempt: u64) -> Dispatch {
        Dispatch {
            under: (group, Epoch(epoch)),
            by: (NodeId(node), Incarnation(1)),
            job: JobId(1),
            tasks: 3..5,
            attempt,
        }
    }

    #[test]
    fn detects_two_dispatchers_in_an_epoch_and_a_lower_attempt() {
        let mut dispatches = DispatchChecker::default();
        assert_eq!(dispatches.dispatched(&dispatch(2, 5, 1, 5 << 32)), Ok(0));
        assert_eq!(dispatches.dispatched(&dispatch(1, 4, 2, 6 << 32)), Ok(2));
        assert!(dispatches.dispatched(&dispatch(1, 4, 3, 7 << 32)).is_err());
        assert!(dispatches.dispatched(&dispatch(3, 8, 3, 6 << 32)).is_err());
    }
}
