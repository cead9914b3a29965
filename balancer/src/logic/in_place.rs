//! Keeps two attempts from writing into one folder of `--in-place`.
//!
//! The tasks of a paused or cut-off worker go on. Those in place therefore stay with it for a while.
//! After that, their next attempts are marked, so that the job reports the possible overlap.

use node::logic::pace::IN_PLACE_WAIT;
use proto::ids::{JobId, NodeId};
use proto::time::Instant;

use super::balancer::Balancer;
use super::dispatched_runs::DispatchState;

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
