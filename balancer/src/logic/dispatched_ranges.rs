//! Indexes the dispatched ranges by worker and counts the tasks that occupy slots.
//!
//! With this index, handling a worker's heartbeat or failure takes time proportional to that
//! worker's ranges, not the whole group's. All of its data derives from `tasks.rs`.

use std::collections::{BTreeMap, BTreeSet};

use proto::ids::{JobId, NodeId};
use proto::messages::task::AttemptRange;
use proto::status::TaskState;

use super::locality::Locality;

/// The state of a dispatched range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DispatchState {
    /// The range is in transit to its worker, queued there, or running.
    Busy,
    /// The range has ended, and its outcome is on the way to the masters.
    Free,
    /// The worker does not have the range, so the balancer asks the masters for its outcome. Holds
    /// the state to report: *lost* or *returned*.
    Asked(TaskState),
}

/// Consecutive tasks that were dispatched together and are not settled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DispatchedRange {
    /// The index after the last task. The first task is the key in the map.
    pub end: u64,
    pub attempt: u64,
    /// The worker that holds the tasks.
    pub worker: NodeId,
    /// The dispatch's sequence number on the worker's connection. 0 if the dispatch was sent on an
    /// earlier connection or by another balancer.
    pub dispatch: u64,
    /// The state of the tasks.
    pub stage: DispatchState,
    /// The location of the tasks' inputs relative to the worker.
    pub locality: Locality,
}

impl DispatchedRange {
    /// Returns true if `other` differs only in its range of tasks.
    pub(super) fn is_like(&self, other: &DispatchedRange) -> bool {
        DispatchedRange { end: 0, ..*self } == DispatchedRange { end: 0, ..*other }
    }
}

/// The dispatched ranges by worker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct HeldIndex {
    /// The workers whose load has changed since `worker_queue.rs` last learned of it.
    pub(super) changed: BTreeSet<NodeId>,
    ranges: BTreeMap<NodeId, BTreeSet<(JobId, u64)>>,
    asked: BTreeSet<(NodeId, JobId, u64)>,
    /// The number of tasks that occupy or wait for a slot, by worker and job.
    busy: BTreeMap<NodeId, BTreeMap<JobId, u64>>,
}

impl HeldIndex {
    pub(super) fn add(&mut self, job: JobId, first: u64, dispatched: &DispatchedRange) {
        self.ranges.entry(dispatched.worker).or_default().insert((job, first));
        match dispatched.stage {
            DispatchState::Busy => {
                self.changed.insert(dispatched.worker);
                let busy = self.busy.entry(dispatched.worker).or_default().entry(job).or_default();
                *busy += dispatched.end - first;
            }
            DispatchState::Free => {}
            DispatchState::Asked(_) => {
                self.asked.insert((dispatched.worker, job, first));
            }
        }
    }

    pub(super) fn remove(&mut self, job: JobId, first: u64, dispatched: &DispatchedRange) {
        if let Some(ranges) = self.ranges.get_mut(&dispatched.worker) {
            ranges.remove(&(job, first));
            if ranges.is_empty() {
                self.ranges.remove(&dispatched.worker);
            }
        }
        match dispatched.stage {
            DispatchState::Busy => {
                self.changed.insert(dispatched.worker);
                let Some(jobs) = self.busy.get_mut(&dispatched.worker) else { return };
                if let Some(busy) = jobs.get_mut(&job) {
                    *busy -= dispatched.end - first;
                    if *busy == 0 {
                        jobs.remove(&job);
                    }
                }
                if jobs.is_empty() {
                    self.busy.remove(&dispatched.worker);
                }
            }
            DispatchState::Free => {}
            DispatchState::Asked(_) => {
                self.asked.remove(&(dispatched.worker, job, first));
            }
        }
    }

    /// Returns the first task of each of a worker's ranges, ordered by job and task.
    pub(super) fn ranges_of(&self, worker: NodeId) -> impl Iterator<Item = (JobId, u64)> + '_ {
        self.ranges.get(&worker).into_iter().flatten().copied()
    }

    /// Returns the ranges to ask the masters about, ordered by worker.
    pub(super) fn asked(&self) -> impl Iterator<Item = (NodeId, JobId, u64)> + '_ {
        self.asked.iter().copied()
    }

    /// Returns the number of a worker's busy tasks for each job.
    pub(super) fn busy_of(&self, worker: NodeId) -> impl Iterator<Item = (JobId, u64)> + '_ {
        self.busy.get(&worker).into_iter().flatten().map(|(&job, &count)| (job, count))
    }

    /// Returns the workers that have a busy task.
    pub(super) fn busy_workers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.busy.keys().copied()
    }

    /// Returns true if no worker has a busy task.
    pub(super) fn is_idle(&self) -> bool {
        self.busy.is_empty()
    }
}

/// Returns true if a listed range occupies or waits for a slot.
pub(super) fn is_busy(range: &AttemptRange) -> bool {
    matches!(TaskState::from_wire(range.state), Some(TaskState::Queued | TaskState::Running))
}
