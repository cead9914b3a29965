//! Remembers the tasks that were told to make room, until they have gone.

use std::collections::BTreeSet;

use proto::ids::NodeId;
use proto::messages::task::AttemptRange;
use proto::status::Order;
use proto::time::Instant;

use super::dispatched_ranges::DispatchState;
use super::job_tasks::TaskStatus;
use super::tasks::{Tasks, attempt_range};
use super::workers::{RunningTask, Workers};

#[derive(Debug, Default)]
pub(super) struct Preemptions {
    /// The tasks that were told to go, and still have their slots.
    pub(super) leaving: BTreeSet<(NodeId, RunningTask)>,
    /// The earliest time for the next search.
    pub(super) search_from: Instant,
}

impl Preemptions {
    /// Returns the orders to repeat with a worker's heartbeat.
    pub(super) fn orders_for(&self, worker: NodeId) -> impl Iterator<Item = AttemptRange> {
        let from_worker = self.leaving.range((worker, RunningTask::default())..);
        from_worker.take_while(move |(node, _)| *node == worker).map(|(_, task)| order(*task))
    }

    /// Forgets the tasks that have gone, once their room can be given away.
    pub(super) fn prune(&mut self, tasks: &Tasks, workers: &Workers) {
        self.leaving
            .retain(|(worker, task)| workers.is_paused(*worker) || has_slot(tasks, *worker, *task));
    }

    /// Returns true if no plan sees some of the room that is becoming free. A worker is paused for a moment
    /// whenever it has returned a task.
    pub(super) fn hide_room(&self, workers: &Workers) -> bool {
        self.leaving.iter().any(|(worker, _)| workers.is_paused(*worker))
    }
}

pub(super) fn has_slot(tasks: &Tasks, worker: NodeId, (id, task, attempt): RunningTask) -> bool {
    let Some(TaskStatus::Dispatched(range)) = tasks.job(id).map(|job| job.place(task)) else {
        return false;
    };
    (range.worker, range.attempt, range.stage) == (worker, attempt, DispatchState::Busy)
}

pub(super) fn order((id, task, attempt): RunningTask) -> AttemptRange {
    AttemptRange {
        state: Order::Requeue.to_wire(),
        ..attempt_range(id, &(task..task + 1), attempt)
    }
}
