//! Notifies workers that were moved to another group or drained, and keeps each group's count of
//! running tasks.
//!
//! Both are soft state. A worker that misses the notification asks the masters when its balancers
//! become unresponsive. The counts of a group expire when the group stops reporting them.

use std::collections::BTreeMap;

use node::logic::network::{Peer, Sender};
use proto::ids::{JobId, LogIndex, NodeId};
use proto::messages::task::AttemptRange;
use proto::status::Role;
use proto::time::{Duration, Instant};

use crate::logic::replicated::machines::nodes::Nodes;
use crate::logic::replicated::machines::profiles::Profiles;

/// The workers that have a session with this master.
#[derive(Clone, Debug, Default)]
pub(crate) struct Assignments {
    workers: BTreeMap<NodeId, Peer>,
    /// The log index up to which workers have been notified of moves.
    reported: LogIndex,
    /// The same for drains.
    reported_drains: LogIndex,
}

impl Assignments {
    /// Records a new session if the sender is a worker.
    pub(crate) fn joined(&mut self, sender: &Sender) {
        if sender.role == Role::Worker {
            self.workers.insert(sender.node, sender.peer);
        }
    }

    /// Removes a worker whose session ended.
    pub(crate) fn left(&mut self, sender: &Sender) {
        if self.workers.get(&sender.node) == Some(&sender.peer) {
            self.workers.remove(&sender.node);
        }
    }

    /// Returns the connected workers that were moved to another group since the last call.
    pub(crate) fn news(&mut self, nodes: &Nodes) -> Vec<(Peer, NodeId)> {
        if nodes.last_move <= self.reported {
            return Vec::new();
        }
        let reported = std::mem::replace(&mut self.reported, nodes.last_move);
        let is_new =
            |worker: &NodeId| nodes.nodes.get(worker).is_some_and(|node| node.index > reported);
        let workers = self.workers.iter().filter(|(worker, _)| is_new(worker));
        workers.map(|(&worker, &peer)| (peer, worker)).collect()
    }

    /// Returns the connected workers that were drained or resumed since the last call.
    pub(crate) fn drain_news(&mut self, profiles: &Profiles) -> Vec<(Peer, NodeId)> {
        if profiles.last_drain <= self.reported_drains {
            return Vec::new();
        }
        let reported = std::mem::replace(&mut self.reported_drains, profiles.last_drain);
        let changed = profiles.drained_or_resumed_after(reported);
        changed.filter_map(|worker| Some((*self.workers.get(&worker)?, worker))).collect()
    }
}

/// How long a count stays valid unless it is reported again. Spans several lease renewals.
const COUNT_LIFE: Duration = Duration::from_secs(3);

/// The number of running tasks per job, as the primary of each group last reported it to the
/// leader, with the time of the report.
#[derive(Clone, Debug, Default)]
pub(crate) struct Running {
    groups: BTreeMap<u64, (Instant, BTreeMap<JobId, AttemptRange>)>,
}

impl Running {
    /// Stores the counts of a group. Returns false if the group had no running tasks and still has
    /// none.
    pub(crate) fn reported(&mut self, now: Instant, group: u64, running: &[AttemptRange]) -> bool {
        self.groups.retain(|_, (since, _)| now < *since + COUNT_LIFE);
        if running.is_empty() {
            return self.groups.remove(&group).is_some();
        }
        let counts = running.iter().map(|range| (range.job_uuid.into(), *range));
        self.groups.insert(group, (now, counts.collect()));
        true
    }

    /// Returns the number of running tasks of a job.
    pub(crate) fn count(&self, now: Instant, job: JobId) -> u64 {
        self.sum(now, job, |it| it.task_count)
    }

    /// Returns the number of those that have the second size of memory.
    pub(crate) fn large_count(&self, now: Instant, job: JobId) -> u64 {
        self.sum(now, job, |it| it.first_task)
    }

    fn sum(&self, now: Instant, job: JobId, count: fn(&AttemptRange) -> u64) -> u64 {
        let fresh = self.groups.values().filter(|(since, _)| now < *since + COUNT_LIFE);
        fresh.filter_map(|(_, counts)| counts.get(&job).map(count)).fold(0, u64::saturating_add)
    }
}

#[cfg(test)]
mod tests {
    use proto::ids::Incarnation;

    use super::*;
    use crate::logic::replicated::machines::registration::Registration;

    fn with_two_groups() -> Nodes {
        let mut nodes = Nodes::default();
        for (node, role) in [(1, Role::Balancer), (2, Role::Balancer), (3, Role::Balancer)] {
            nodes.register(Registration::bare(NodeId(node), role), LogIndex(node as u64));
        }
        for worker in 10..14 {
            let bare = Registration::bare(NodeId(worker), Role::Worker);
            let registration = Registration { slot_count: 1, ..bare };
            nodes.register(registration, LogIndex(worker as u64));
        }
        nodes
    }

    #[test]
    fn counts_of_a_group_expire_when_it_stops_reporting() {
        let mut running = Running::default();
        let counts = |task_count| {
            [AttemptRange { job_uuid: JobId(5).to_wire(), task_count, ..AttemptRange::default() }]
        };
        running.reported(Instant(0), 1, &counts(3));
        running.reported(Instant(1), 2, &counts(4));
        assert_eq!(running.count(Instant(1), JobId(5)), 7);
        assert_eq!(running.count(Instant(0) + COUNT_LIFE, JobId(5)), 4);
    }

    #[test]
    fn a_worker_is_notified_of_a_move_once() {
        let mut nodes = with_two_groups();
        let mut assignments = Assignments::default();
        let peer = |number| Peer::Link(node::logic::network::Link(number));
        for worker in [10, 11] {
            let sender = Sender {
                peer: peer(worker as u32),
                node: NodeId(worker),
                role: Role::Worker,
                incarnation: Incarnation(1),
                permit: None,
            };
            assignments.joined(&sender);
        }
        assert!(assignments.news(&nodes).is_empty(), "nobody was moved");
        let other = |nodes: &Nodes, worker| 3 - nodes.nodes[&NodeId(worker)].group;
        assignments.reported = LogIndex(15);
        let moves = [(NodeId(10), other(&nodes, 10)), (NodeId(13), other(&nodes, 13))];
        nodes.move_workers(&moves, LogIndex(20));
        assert_eq!(assignments.news(&nodes), [(peer(10), NodeId(10))]);
        assert!(assignments.news(&nodes).is_empty());
    }
}
