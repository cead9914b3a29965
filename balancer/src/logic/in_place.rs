//! Keeps two attempts from writing into one folder of `--in-place`.
//!
//! The tasks of a paused or cut-off worker go on. Those in place therefore stay with it for a while.
//! After that, their next attempts are marked, so that the job reports the possible overlap. A successor
//! learns from the masters which tasks have lost an attempt.

use std::ops::Range;

use node::logic::pace::IN_PLACE_WAIT;
use proto::ids::{JobId, NodeId};
use proto::time::Instant;

use super::balancer::{Balancer, Replan};
use super::dispatched_ranges::DispatchState;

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

    /// Ends the doubt about tasks in place that another balancer may have dispatched, once all workers
    /// are heard or the time is up. An unheard one may be paused, while its tasks go on.
    pub(super) fn end_doubt_in_place(&mut self, now: Instant) {
        let Some(until) = self.tasks.in_place_doubt_until else { return };
        let Some(reported) = self.role.as_ref().and_then(|role| role.last_count) else { return };

        let hears_all = self.workers.reachable_since(reported.asked_at) >= reported.count;
        if self.tasks.doubt.is_none() && (hears_all || until <= now) {
            self.tasks.end_doubt_in_place(!hears_all);
            self.replan = Replan::Everyone;
        }
    }

    /// Returns true if the masters must still count a silent worker, so that a successor waits for it too.
    pub(super) fn may_have_tasks_in_place(&self, worker: NodeId) -> bool {
        self.awaited.contains_key(&worker) || self.tasks.in_place_doubt_until.is_some()
    }

    /// Lets the next attempts of tasks in place say that an earlier one may still be alive.
    pub(super) fn mark_overlap(&mut self, job: JobId, tasks: Range<u64>) {
        if let Some(job) = self.tasks.jobs.get_mut(&job).filter(|job| job.is_in_place) {
            job.may_overlap.insert(tasks);
        }
    }

    /// Works like [`Balancer::mark_overlap`] for a job's first waiting task. One notice is enough.
    pub(super) fn mark_next_overlap(&mut self, id: JobId) {
        let job = self.tasks.job(id).filter(|job| job.may_overlap.iter().next().is_none());
        let waiting = job.map(|job| job.waiting.within(&(0..job.task_count))).unwrap_or_default();
        if let Some(first) = waiting.first() {
            self.mark_overlap(id, first.start..first.start + 1);
        }
    }

    /// Gives up the workers that have not returned in time.
    pub(super) fn give_up_tasks_in_place(&mut self, now: Instant) {
        let overdue = Vec::from_iter(self.awaited.extract_if(.., |_, until| *until <= now));
        for (worker, _) in overdue {
            for (job, tasks, dispatched) in self.tasks.held_by(worker) {
                if dispatched.stage == DispatchState::Busy {
                    self.mark_overlap(job, tasks);
                    self.stopping.expect(worker, job, &self.workers);
                }
            }
            self.older.silent(now, worker, &self.tasks);
            self.give_up(worker);
        }
    }
}
