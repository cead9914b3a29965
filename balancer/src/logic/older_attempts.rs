//! Makes the failure of a task wait while an older attempt may still succeed.
//!
//! A second attempt often fails because the first is alive, and holds a lock or a port. The balancer
//! therefore keeps ordering the second one's worker to wait. The order ends by itself.

use std::collections::BTreeMap;

use node::logic::range_set::RangeSet;
use node::logic::ranges::range_of;
use proto::ids::{JobId, NodeId};
use proto::messages::task::TaskRun;
use proto::status::Order;
use proto::time::{Duration, Instant};

use super::tasks::{Tasks, run_of};

/// How long the attempts of an unresponsive worker count as alive (estimated: longer than a pause of a
/// machine or a switch).
const RETURN_TIMEOUT: Duration = Duration::from_secs(30);

/// The interval between orders. Each holds for 5 s.
const ORDER_INTERVAL: Duration = Duration::from_secs(1);

/// The most runs that are kept of one worker.
const RUNS: usize = 1_000;

/// The attempts whose tasks are dispatched again, although they may be alive.
#[derive(Clone, Debug, Default)]
pub(super) struct OlderAttempts {
    /// The runs of each worker, and the time until which they count.
    runs: BTreeMap<NodeId, (Vec<TaskRun>, Instant)>,
    /// The tasks of all these runs.
    tasks: BTreeMap<JobId, RangeSet>,
    due: Instant,
}

impl OlderAttempts {
    /// Keeps the runs of a worker that has become unresponsive.
    pub(super) fn silent(&mut self, now: Instant, worker: NodeId, tasks: &Tasks) {
        let held = tasks.held_by(worker).into_iter().map(|it| run_of(it.0, &it.1, it.2.attempt));
        let (known, _) = self.runs.remove(&worker).unwrap_or_default();
        self.keep(now, worker, known.into_iter().chain(held));
    }

    /// Replaces a worker's runs with those of its inventory that have a younger attempt.
    pub(super) fn listed(&mut self, now: Instant, worker: NodeId, runs: &[TaskRun], tasks: &Tasks) {
        self.runs.remove(&worker);
        let older = runs.iter().filter(|run| younger(run, tasks).next().is_some());
        self.keep(now, worker, older.copied());
    }

    fn keep(&mut self, now: Instant, worker: NodeId, runs: impl Iterator<Item = TaskRun>) {
        let runs: Vec<TaskRun> = runs.take(RUNS).collect();
        for run in &runs {
            self.tasks.entry(run.job_uuid.into()).or_default().insert(range_of(run));
        }
        if !runs.is_empty() {
            self.runs.insert(worker, (runs, now + RETURN_TIMEOUT));
        }
    }

    /// Returns the order that goes with the dispatch of a run, if it needs one.
    pub(super) fn order_for(&self, run: TaskRun) -> Option<TaskRun> {
        self.tasks.get(&run.job_uuid.into())?.first_within(&range_of(&run))?;
        Some(TaskRun { state: Order::Wait.to_wire(), ..run })
    }

    /// Returns the orders that are due again, by worker.
    pub(super) fn take_orders(
        &mut self,
        now: Instant,
        tasks: &Tasks,
    ) -> BTreeMap<NodeId, Vec<TaskRun>> {
        let mut orders: BTreeMap<NodeId, Vec<TaskRun>> = BTreeMap::new();
        if now < self.due {
            return orders;
        }
        self.due = now + ORDER_INTERVAL;
        self.runs.retain(|_, (_, until)| now < *until);
        self.tasks.clear();
        for run in self.runs.values().flat_map(|it| &it.0) {
            self.tasks.entry(run.job_uuid.into()).or_default().insert(range_of(run));
            for (worker, run) in younger(run, tasks) {
                orders
                    .entry(worker)
                    .or_default()
                    .push(TaskRun { state: Order::Wait.to_wire(), ..run });
            }
        }
        orders.values_mut().for_each(|it| it.truncate(RUNS));
        orders
    }
}

/// Returns the younger attempts of a run's tasks, with their workers. That of a straggler does not
/// count, because the straggler may never end.
fn younger(run: &TaskRun, tasks: &Tasks) -> impl Iterator<Item = (NodeId, TaskRun)> {
    let id = run.job_uuid.into();
    let attempt = run.attempt;
    let range = range_of(run);
    let job = tasks.job(id).filter(|job| {
        job.stragglers.as_ref().is_none_or(|it| !it.duplicated.contains_key(&range.start))
    });
    let all = job.map(|job| job.overlaps(&range)).unwrap_or_default().into_iter();
    let younger = all.filter(move |(_, it)| it.attempt > attempt);
    younger.map(move |(tasks, it)| (it.worker, run_of(id, &tasks, it.attempt)))
}
