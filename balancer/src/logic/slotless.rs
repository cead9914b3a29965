//! Dispatches the tasks that need no slot, past the plan.
//!
//! One is the walk of garbage collection: full storage stops the workers, and only that walk empties
//! it. The others are the questions of transfers, for which a submission waits, and the planners of flows.

use node::logic::network::NetworkEffect;
use proto::description::MemorySize;
use proto::time::Instant;

use super::balancer::Balancer;
use super::plan::Dispatch;

impl Balancer {
    pub(super) fn dispatch_slotless(&mut self, now: Instant, effects: &mut Vec<NetworkEffect>) {
        let Some(epoch) = self.role.as_ref().map(|it| it.epoch) else { return };
        for id in std::mem::take(&mut self.tasks.slotless) {
            let Some(job) = self.tasks.job(id) else { continue };
            if job.open_count() > 0 && !job.is_held {
                let barred = self.barred(now, job, MemorySize::First);
                let takers = self.workers.fitting(now, job).map(|it| it.0).filter(|it| {
                    !barred.contains(it) && self.workers.view(*it, epoch, &self.tasks).is_some()
                });
                if let Some(worker) = takers.min_by_key(|it| it.0 ^ id.0) {
                    self.send_dispatch(
                        now,
                        &Dispatch {
                            worker,
                            job: id,
                            size: MemorySize::First,
                            task_count: 1,
                            is_only_near: false,
                        },
                        effects,
                    );
                }
            }
            self.tasks.slotless.insert(id);
        }
    }

    pub(super) fn dispatch_walk(&mut self, now: Instant, effects: &mut Vec<NetworkEffect>) {
        let Some((job, role)) = self.tasks.walk.zip(self.role.as_ref()) else { return };
        if self.tasks.job(job).is_none_or(|it| it.open_count() == 0) {
            return;
        }
        // Each attempt of the masters has a new UUID, so a bad worker does not get them all.
        if let Some(worker) = self.workers.walker(role.epoch, job.0) {
            let dispatch = Dispatch {
                worker,
                job,
                size: MemorySize::First,
                task_count: 1,
                is_only_near: false,
            };
            self.send_dispatch(now, &dispatch, effects);
        }
    }
}
