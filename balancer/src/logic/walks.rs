//! Dispatches the walk of garbage collection, which needs no slot and no free space.
//!
//! Full storage stops the workers, and only that walk empties it. So it goes past the plan.

use node::logic::network::NetworkEffect;
use proto::time::Instant;

use super::balancer::Balancer;
use super::plan::Dispatch;

impl Balancer {
    pub(super) fn dispatch_walk(&mut self, now: Instant, effects: &mut Vec<NetworkEffect>) {
        let Some((job, role)) = self.tasks.walk.zip(self.role.as_ref()) else { return };
        if self.tasks.job(job).is_none_or(|it| it.open_count() == 0) {
            return;
        }
        // Each attempt of the masters has a new UUID, so a bad worker does not get them all.
        if let Some(worker) = self.workers.walker(role.epoch, job.0) {
            let dispatch = Dispatch { worker, job, task_count: 1, is_only_near: false };
            self.send_dispatch(now, &dispatch, effects);
        }
    }
}
