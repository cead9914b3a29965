//! Orders workers to return running tasks, so that those of a higher priority can start.
//!
//! `victims.rs` chooses the tasks. A worker reports no outcome for them, so they lose no attempt.

use node::logic::network::NetworkEffect;
use node::logic::pace::paced;
use proto::ids::NodeId;
use proto::time::{Duration, Instant};

use super::balancer::Balancer;
use super::dispatching::PlanScope;
use super::plan::{Resources, WorkerView};
use super::preemptions::{has_slot, order};
use super::victims::{Candidate, Host, choose, clear_the_way};

/// The least time between two searches. Heartbeats start them, so they need no timer.
const SEARCH_INTERVAL: Duration = Duration::from_millis(100);

/// The workers that searches visit per second.
const VISITS_PER_S: u64 = 10_000;

impl Balancer {
    /// Makes room for the tasks that still wait after a plan.
    pub(super) fn preempt(&mut self, now: Instant, effects: &mut Vec<NetworkEffect>) {
        let Some(epoch) = self.role.as_ref().map(|role| role.epoch) else { return };
        if now < self.preemptions.search_from
            || self.tasks.is_drained()
            || self.preemptions.hide_room(&self.workers)
        {
            return;
        }
        let pause = paced(SEARCH_INTERVAL, self.workers.known_count(), VISITS_PER_S);
        self.preemptions.search_from = now + pause;
        self.preemptions.prune(&self.tasks, &self.workers);
        let is_watched =
            |node: &NodeId| self.workers.get(*node).is_some_and(|it| !it.watched.is_empty());
        let nodes = Vec::from_iter(self.tasks.index.busy_workers().filter(is_watched));
        let views = self.views(&nodes);
        if views.is_empty() {
            return;
        }
        let jobs = self.planned_jobs(now, &views, PlanScope::All);
        let hosts = Vec::from_iter(views.into_iter().filter_map(|view| self.host(view)));
        let mut victims = choose(hosts.clone(), jobs.clone());
        if victims.is_empty() && self.preemptions.leaving.is_empty() {
            victims = clear_the_way(&hosts, jobs);
        }
        for (node, task) in victims {
            self.preemptions.leaving.insert((node, task));
            effects.extend(self.workers.get(node).map(|it| it.notice(epoch, &[order(task)])));
        }
    }

    fn host(&self, mut view: WorkerView) -> Option<Host> {
        let worker = self.workers.get(view.worker)?;
        if view.surplus() > 0 {
            // The tasks that wait there come back with the first one that goes.
            view.busy_count = 0;
            view.used = Resources::default();
            let running = worker.running.iter().filter_map(|id| self.tasks.job(*id));
            running.for_each(|job| view.add(&job.needs));
        }
        let mut candidates = Vec::new();
        for (&task, &since) in &worker.watched {
            let (id, _, attempt) = task;
            let Some(job) = self.tasks.job(id).filter(|job| job.is_preemptible) else { continue };
            let needs = job.needs_of(job.size_of(attempt));
            if self.preemptions.leaving.contains(&(view.worker, task)) {
                view.remove(&needs);
            } else if has_slot(&self.tasks, view.worker, task) {
                let rank = self.tasks.rank(id, job);
                let priority = job.priority;
                candidates.push(Candidate { task, owner: job.owner, rank, priority, needs, since });
            }
        }
        Some(Host { view, candidates })
    }
}
