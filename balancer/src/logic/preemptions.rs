//! Remembers the tasks that were told to make room, until they have gone.

use std::collections::BTreeSet;

use proto::ids::NodeId;
use proto::messages::task::TaskRun;
use proto::status::Order;
use proto::time::Instant;

use super::dispatched_runs::DispatchState;
use super::job_tasks::TaskStatus;
use super::tasks::{Tasks, run_of};
use super::workers::RunningTask;

#[derive(Debug, Default)]
pub(super) struct Preemptions {
    /// The tasks that were told to go, and still have their slots.
    pub(super) leaving: BTreeSet<(NodeId, RunningTask)>,
    /// The earliest time for the next search.
    pub(super) search_from: Instant,
}

impl Preemptions {
    /// Returns the orders to repeat with a worker's heartbeat.
    pub(super) fn orders_for(&self, worker: NodeId) -> impl Iterator<Item = TaskRun> {
        let from_worker = self.leaving.range((worker, RunningTask::default())..);
        from_worker.take_while(move |(node, _)| *node == worker).map(|(_, task)| order(*task))
    }

    /// Forgets the tasks that have gone.
    pub(super) fn prune(&mut self, tasks: &Tasks) {
        self.leaving.retain(|(worker, task)| has_slot(tasks, *worker, *task));
    }
}

pub(super) fn has_slot(tasks: &Tasks, worker: NodeId, (id, task, attempt): RunningTask) -> bool {
    let Some(TaskStatus::Dispatched(run)) = tasks.job(id).map(|job| job.place(task)) else {
        return false;
    };
    (run.worker, run.attempt, run.stage) == (worker, attempt, DispatchState::Busy)
}

pub(super) fn order((id, task, attempt): RunningTask) -> TaskRun {
    TaskRun { state: Order::Requeue.to_wire(), ..run_of(id, &(task..task + 1), attempt) }
}
