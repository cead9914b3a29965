//! Keeps two attempts from writing into one folder of `--in-place`.
//!
//! The tasks of a paused or cut-off worker go on. Those in place therefore stay with it for a while.
//! After that, their next attempts are marked, so that the job reports the possible overlap.

use node::logic::pace::IN_PLACE_WAIT;
use proto::ids::{JobId, NodeId};
use proto::time::{Duration, Instant};

use super::balancer::Balancer;
use super::dispatched_runs::DispatchState;
use super::job_tasks::JobTasks;

/// The step by which a grace period grows.
const LOOK: Duration = Duration::from_secs(1);

impl Balancer {
    pub(super) fn is_in_place(&self, job: JobId) -> bool {
        self.tasks.job(job).is_some_and(|job| job.is_in_place)
    }

    /// Gives up the tasks of a worker that has timed out, except for those in place.
    pub(super) fn on_unresponsive(&mut self, now: Instant, worker: NodeId) {
        if self.tasks.held_by(worker).iter().any(|(job, _, _)| self.is_in_place(*job)) {
            self.awaited.insert(worker, now + IN_PLACE_WAIT);
        }
        self.give_up(worker);
    }

    /// Returns true if tasks in place are in doubt, and this process has not heard all workers of its
    /// group. One of those may be paused, while its tasks go on.
    pub(super) fn lacks_word_of_tasks_in_place(&self, now: Instant) -> bool {
        let Some(role) = &self.role else { return false };
        let is_in_doubt = |job: &JobTasks| job.is_in_place && job.waiting.in_doubt_count() > 0;
        (self.tasks.doubt.is_some() || self.tasks.moved_deadline().is_some())
            && self.tasks.jobs.values().any(is_in_doubt)
            && (self.workers.recently_seen(now).count() as u64) < role.current_worker_count
    }

    /// Keeps the ranges of a lost group in doubt for such a worker.
    pub(super) fn extend_moved_grace(&mut self, now: Instant) {
        let mut is_over = false;
        for batch in self.tasks.recent.read.iter_mut().filter(|batch| batch.until <= now) {
            if now < batch.longest {
                batch.until = now + LOOK;
            } else {
                is_over = true;
            }
        }
        if is_over {
            self.mark_tasks_in_doubt();
        }
    }

    /// Marks all tasks in place that such a worker may have.
    pub(super) fn mark_tasks_in_doubt(&mut self) {
        for job in self.tasks.jobs.values_mut().filter(|job| job.is_in_place) {
            job.waiting.in_doubt().iter().for_each(|tasks| job.may_overlap.insert(tasks));
        }
    }

    /// Gives up the workers that have not returned in time.
    pub(super) fn give_up_tasks_in_place(&mut self, now: Instant) {
        let overdue = Vec::from_iter(self.awaited.extract_if(.., |_, until| *until <= now));
        for (worker, _) in overdue {
            for (job, tasks, dispatched) in self.tasks.held_by(worker) {
                if dispatched.stage == DispatchState::Busy
                    && let Some(job) = self.tasks.jobs.get_mut(&job)
                {
                    job.may_overlap.insert(tasks);
                }
            }
            self.older.silent(now, worker, &self.tasks);
            self.give_up(worker);
        }
    }
}
