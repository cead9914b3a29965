//! Gives a straggler a second attempt on an idle worker, and kills the attempt that loses.
//!
//! The straggler is dispatched again as if it were lost. Its first attempt goes on as the twin of the
//! second, as after a false death, and the masters take the first outcome. See `stragglers.rs` for
//! the time from which a task counts as one.

use node::logic::network::NetworkEffect;
use node::logic::ranges::range_of;
use proto::description::MemorySize;
use proto::ids::{JobId, NodeId};
use proto::messages::task::AttemptRange;
use proto::status::Order;
use proto::time::Instant;

use super::DispatchState;
use super::balancer::Balancer;
use super::job_tasks::{JobTasks, TaskStatus};
use super::plan::Dispatch;
use super::tasks::attempt_range;
use super::worker_queue::BATCH;
use super::workers::RunningTask;

impl Balancer {
    /// Duplicates the stragglers among the tasks that a worker has just listed as running.
    pub(super) fn duplicate_stragglers(
        &mut self,
        now: Instant,
        slow: NodeId,
        effects: &mut Vec<NetworkEffect>,
    ) {
        let running = self.workers.get(slow).into_iter().flat_map(|it| &it.watched);
        let late = running.filter(|(task, since)| self.is_straggler(now, slow, **task, **since));
        for (id, task, attempt) in late.map(|(task, _)| *task).collect::<Vec<_>>() {
            let Some(job) = self.tasks.job(id) else { continue };
            let size = job.size_of(attempt);
            let Some(worker) = self.spare(now, job, size, slow) else { continue };
            self.tasks.again(id, &(task..task + 1), attempt);
            let dispatch = Dispatch { worker, job: id, size, task_count: 1, is_only_near: false };
            self.send_dispatch(now, &dispatch, effects);
            self.update_queue();
            let Some(job) = self.tasks.jobs.get_mut(&id) else { continue };
            if let (TaskStatus::Dispatched(second), Some(it)) =
                (job.place(task), &mut job.stragglers)
            {
                it.duplicated.insert(task, [(slow, attempt), (worker, second.attempt)]);
                self.counters.duplicated += 1;
            }
        }
    }

    /// Kills the other attempt of each duplicated task that has got its outcome on `winner`.
    pub(super) fn kill_losers(
        &mut self,
        now: Instant,
        winner: NodeId,
        range: &AttemptRange,
        effects: &mut Vec<NetworkEffect>,
    ) {
        let id: JobId = range.job_uuid.into();
        let Some(stragglers) = self.tasks.jobs.get_mut(&id).and_then(|it| it.stragglers.as_mut())
        else {
            return;
        };
        let epoch = self.role.as_ref().filter(|role| role.holds_lease(now)).map(|role| role.epoch);
        for (task, attempts) in stragglers.duplicated.extract_if(range_of(range), |_, _| true) {
            for (loser, attempt) in attempts.into_iter().filter(|(it, _)| *it != winner) {
                let kill = AttemptRange {
                    state: Order::Kill.to_wire(),
                    ..attempt_range(id, &(task..task + 1), attempt)
                };
                if let (Some(worker), Some(epoch)) = (self.workers.get(loser), epoch) {
                    self.counters.kill_orders += 1;
                    effects.push(worker.notice(epoch, &[kill]));
                }
            }
        }
    }

    fn is_straggler(
        &self,
        now: Instant,
        slow: NodeId,
        running: RunningTask,
        since: Instant,
    ) -> bool {
        let (id, task, attempt) = running;
        let Some(job) = self.tasks.job(id) else { return false };
        let Some(stragglers) = &job.stragglers else { return false };
        let TaskStatus::Dispatched(known) = job.place(task) else { return false };
        (known.worker, known.attempt, known.stage) == (slow, attempt, DispatchState::Busy)
            && job.pending_count() == 0
            && !job.is_held
            && !stragglers.duplicated.contains_key(&task)
            && stragglers.limit(job.busy_count()).is_some_and(|limit| now >= since + limit)
    }

    /// Returns an idle worker that no waiting task needs. The machine may be what is slow, so another
    /// machine comes first.
    fn spare(
        &self,
        now: Instant,
        job: &JobTasks,
        size: MemorySize,
        slow: NodeId,
    ) -> Option<NodeId> {
        let epoch = self.role.as_ref()?.epoch;
        let machine = self.workers.get(slow)?.machine;
        let barred = self.barred(now, job, size);
        let open = self.open_jobs(now);
        let idle = self.queue.idle().filter(|it| *it != slow && !barred.contains(it));
        let views = idle.filter_map(|it| self.workers.view(it, epoch, &self.tasks));
        let spare =
            views.filter(|it| job.can_start_on(it, size) && self.wanted_by(it.worker, &open) == 0);
        Some(spare.take(BATCH).min_by_key(|it| it.machine == machine)?.worker)
    }
}
