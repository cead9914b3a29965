//! Keeps the workers that accept tasks in the order in which a plan serves them.
//!
//! A plan for new tasks then reads a few workers from the front, and not all 10,000. The queue only
//! selects workers; the plan looks at their current state. An outdated entry lasts until the
//! worker's next heartbeat at most.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use proto::ids::{MachineId, NodeId};

use super::plan::{Need, WorkerView};

/// A worker's place in the queue.
pub(super) type QueuePlace = (Need, NodeId);

/// The least number of workers in one plan. A smaller group is always planned for as a whole.
pub(super) const BATCH: usize = 64;

#[derive(Clone, Debug, Default)]
pub(super) struct WorkerQueue {
    order: BTreeSet<QueuePlace>,
    machines: BTreeSet<(MachineId, NodeId)>,
    entries: BTreeMap<NodeId, (Need, MachineId)>,
}

impl WorkerQueue {
    /// Moves a worker to its place, or removes it if it has no view.
    pub(super) fn update(&mut self, worker: NodeId, view: Option<&WorkerView>) {
        let new = view.map(|view| (view.need(), view.machine));
        let old = match new {
            Some(new) => self.entries.insert(worker, new),
            None => self.entries.remove(&worker),
        };
        if let Some((need, _)) = old {
            self.order.remove(&(need, worker));
        }
        self.order.extend(new.map(|(need, _)| (need, worker)));
        if old.map(|it| it.1) != new.map(|it| it.1) {
            old.inspect(|(_, machine)| _ = self.machines.remove(&(*machine, worker)));
            self.machines.extend(new.map(|(_, machine)| (machine, worker)));
        }
    }

    /// Returns the workers behind `after` that may need tasks.
    pub(super) fn needy(&self, after: Option<QueuePlace>) -> impl Iterator<Item = QueuePlace> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let behind = self.order.range((from, Bound::Unbounded)).copied();
        behind.take_while(|(need, _)| self.order.len() <= BATCH || need.wants_tasks())
    }

    /// Returns the workers with a free slot.
    pub(super) fn idle(&self) -> impl Iterator<Item = NodeId> {
        self.order.iter().take_while(|(need, _)| need.has_idle_slot()).map(|(_, worker)| *worker)
    }

    /// Returns the workers of a machine.
    pub(super) fn on(&self, machine: MachineId) -> impl Iterator<Item = NodeId> {
        self.machines.range((machine, NodeId(0))..=(machine, NodeId(u128::MAX))).map(|it| it.1)
    }
}
