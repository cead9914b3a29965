//! Makes the failure of a task wait while an older attempt may still succeed.
//!
//! A second attempt often fails because the first is alive, and holds a lock or a port. The balancer
//! therefore keeps ordering the second one's worker to wait. The order ends by itself.

use std::collections::BTreeMap;

use node::logic::range_set::RangeSet;
use node::logic::ranges::range_of;
use proto::ids::{JobId, NodeId};
use proto::messages::task::AttemptRange;
use proto::status::Order;
use proto::time::{Duration, Instant};

use super::tasks::{Tasks, attempt_range};

/// How long the attempts of an unresponsive worker count as alive (estimated: longer than a pause of a
/// machine or a switch).
const RETURN_TIMEOUT: Duration = Duration::from_secs(30);

/// The interval between orders. Each holds for 5 s.
const ORDER_INTERVAL: Duration = Duration::from_secs(1);

/// The most ranges that are kept of one worker.
const RANGES: usize = 1_000;

/// The attempts whose tasks are dispatched again, although they may be alive.
#[derive(Clone, Debug, Default)]
pub(super) struct OlderAttempts {
    /// The ranges of each worker, and the time until which they count.
    ranges: BTreeMap<NodeId, (Vec<AttemptRange>, Instant)>,
    /// The tasks of all these ranges.
    tasks: BTreeMap<JobId, RangeSet>,
    due: Instant,
}

impl OlderAttempts {
    /// Keeps the ranges of a worker that has become unresponsive.
    pub(super) fn silent(&mut self, now: Instant, worker: NodeId, tasks: &Tasks) {
        let held =
            tasks.held_by(worker).into_iter().map(|it| attempt_range(it.0, &it.1, it.2.attempt));
        let (known, _) = self.ranges.remove(&worker).unwrap_or_default();
        self.keep(now, worker, known.into_iter().chain(held));
    }

    /// Replaces a worker's ranges with those of its inventory that have a younger attempt.
    pub(super) fn listed(
        &mut self,
        now: Instant,
        worker: NodeId,
        ranges: &[AttemptRange],
        tasks: &Tasks,
    ) {
        self.ranges.remove(&worker);
        let older = ranges.iter().filter(|range| younger(range, tasks).next().is_some());
        self.keep(now, worker, older.copied());
    }

    fn keep(&mut self, now: Instant, worker: NodeId, ranges: impl Iterator<Item = AttemptRange>) {
        let ranges: Vec<AttemptRange> = ranges.take(RANGES).collect();
        for range in &ranges {
            self.tasks.entry(range.job_uuid.into()).or_default().insert(range_of(range));
        }
        if !ranges.is_empty() {
            self.ranges.insert(worker, (ranges, now + RETURN_TIMEOUT));
        }
    }

    /// Returns the order that goes with the dispatch of a range, if it needs one.
    pub(super) fn order_for(&self, range: AttemptRange) -> Option<AttemptRange> {
        self.tasks.get(&range.job_uuid.into())?.first_within(&range_of(&range))?;
        Some(AttemptRange { state: Order::Wait.to_wire(), ..range })
    }

    /// Returns the orders that are due again, by worker.
    pub(super) fn take_orders(
        &mut self,
        now: Instant,
        tasks: &Tasks,
    ) -> BTreeMap<NodeId, Vec<AttemptRange>> {
        let mut orders: BTreeMap<NodeId, Vec<AttemptRange>> = BTreeMap::new();
        if now < self.due {
            return orders;
        }
        self.due = now + ORDER_INTERVAL;
        self.ranges.retain(|_, (_, until)| now < *until);
        self.tasks.clear();
        for range in self.ranges.values().flat_map(|it| &it.0) {
            self.tasks.entry(range.job_uuid.into()).or_default().insert(range_of(range));
            for (worker, range) in younger(range, tasks) {
                orders
                    .entry(worker)
                    .or_default()
                    .push(AttemptRange { state: Order::Wait.to_wire(), ..range });
            }
        }
        orders.values_mut().for_each(|it| it.truncate(RANGES));
        orders
    }
}

/// Returns the younger attempts of a range's tasks, with their workers. That of a straggler does not
/// count, because the straggler may never end.
fn younger(range: &AttemptRange, tasks: &Tasks) -> impl Iterator<Item = (NodeId, AttemptRange)> {
    let id = range.job_uuid.into();
    let attempt = range.attempt;
    let indices = range_of(range);
    let job = tasks.job(id).filter(|job| {
        job.stragglers.as_ref().is_none_or(|it| !it.duplicated.contains_key(&indices.start))
    });
    let all = job.map(|job| job.overlaps(&indices)).unwrap_or_default().into_iter();
    let younger = all.filter(move |(_, it)| it.attempt > attempt);
    younger.map(move |(tasks, it)| (it.worker, attempt_range(id, &tasks, it.attempt)))
}
