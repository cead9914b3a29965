//! Takes tasks that wait at busy workers back, so that idle slots get them.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use node::logic::network::{NetworkEffect, Peer};
use node::logic::pace::paced;
use proto::description::MemorySize;
use proto::ids::JobId;
use proto::messages::task::{AttemptRange, TaskRecall};
use proto::record::encode;
use proto::time::{Duration, Instant};
use proto::wire::bytes_of;

use super::DispatchState;
use super::balancer::Balancer;
use super::plan::WorkerView;
use super::tasks::attempt_range;

/// The minimum interval between searches for tasks to recall.
const RECALL_INTERVAL: Duration = Duration::from_millis(20);

/// The workers that searches visit per second. That is about 2 % of a core.
const VISITS_PER_S: u64 = 50_000;

impl Balancer {
    /// Recalls tasks from the busiest workers, until there is one for each idle slot.
    pub(super) fn recall(&mut self, now: Instant, effects: &mut Vec<NetworkEffect>) {
        let Some(epoch) = self.role.as_ref().map(|role| role.epoch.0) else { return };
        self.recall_from = now + paced(RECALL_INTERVAL, self.workers.known_count(), VISITS_PER_S);
        let busiest = self.workers.busiest(now, &self.tasks);
        if busiest.is_empty() {
            return;
        }
        let idle = self.views(&self.queue.idle().collect::<Vec<_>>());
        let mut idle_count: u64 = idle.iter().map(WorkerView::idle_slots).sum();
        let mut movable = BTreeMap::new();
        for busy in busiest {
            if idle_count == 0 {
                break;
            }
            let wanted = busy.surplus().div_ceil(2).max(busy.surplus().min(idle_count));
            let ranges = self.newest_ranges(&busy, wanted, |job| {
                *movable.entry(job).or_insert_with(|| self.is_movable(now, job, &idle))
            });
            // Without such ranges, other tasks keep this worker busy. It is then skipped for a while.
            self.workers.recall(now, busy.worker);
            if ranges.is_empty() {
                continue;
            }
            let Some(worker) = self.workers.get(busy.worker) else {
                continue;
            };
            idle_count =
                ranges.iter().fold(idle_count, |left, it| left.saturating_sub(it.task_count));
            let record =
                encode(&TaskRecall { epoch, ..TaskRecall::default() }, &[bytes_of(&ranges)]);
            effects.push(NetworkEffect::Send { to: Peer::Inbound(worker.peer), record });
            self.counters.recalls += 1;
        }
    }

    /// Recalls the tasks of a held job that wait at workers while their inputs arrive.
    pub(super) fn recall_held(&self, now: Instant, id: JobId, effects: &mut Vec<NetworkEffect>) {
        let Some(role) = self.role.as_ref().filter(|role| role.holds_lease(now)) else { return };
        let Some(job) = self.tasks.job(id).filter(|it| it.is_held && it.fetches_ahead) else {
            return;
        };
        let recall = TaskRecall { epoch: role.epoch.0, ..TaskRecall::default() };
        for (&first, range) in job.dispatched.iter().filter(|it| it.1.stage == DispatchState::Busy)
        {
            let record = encode(
                &recall,
                &[bytes_of(&[attempt_range(id, &(first..range.end), range.attempt)])],
            );
            let to = self.workers.get(range.worker).map(|it| Peer::Inbound(it.peer));
            effects.extend(to.map(|to| NetworkEffect::Send { to, record }));
        }
    }

    /// Returns true if an idle worker could start a task of the job. Any other task would only return
    /// to the same worker.
    fn is_movable(&self, now: Instant, job: JobId, idle: &[WorkerView]) -> bool {
        let Some(job) = self.tasks.job(job) else { return false };
        let avoided = self.avoided(now, job, MemorySize::First);
        idle.iter().any(|view| {
            job.can_start_on(view, MemorySize::First) && !avoided.contains_key(&view.worker)
        })
    }

    /// Returns up to `wanted` of the movable tasks that a worker got last.
    fn newest_ranges(
        &self,
        busy: &WorkerView,
        mut wanted: u64,
        mut is_movable: impl FnMut(JobId) -> bool,
    ) -> Vec<AttemptRange> {
        let mut held = self.tasks.held_by(busy.worker);
        held.retain(|(job, _, it)| it.stage == DispatchState::Busy && is_movable(*job));
        held.sort_by_key(|(_, tasks, dispatched)| Reverse((dispatched.attempt, tasks.start)));
        let newest = held.into_iter().map_while(|(job, tasks, dispatched)| {
            let batch_size = self.tasks.job(job)?.batch_size;
            let count = wanted.saturating_mul(batch_size).min(tasks.end - tasks.start);
            wanted -= count.div_ceil(batch_size);
            (count > 0)
                .then(|| attempt_range(job, &(tasks.end - count..tasks.end), dispatched.attempt))
        });
        newest.collect()
    }
}
