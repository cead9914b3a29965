//! Handles nodes that have left: unresponsive workers, whose slots stop counting, and forgotten
//! nodes.
//!
//! Part of `apply`, which cannot know whether a node is alive and relies on reports and on the
//! node's duties. `ring` decides whether a storage node is still needed. Masters are replaced,
//! never forgotten.
//!
//! Workers and balancers register every ten seconds. A node therefore returns by itself if it was
//! forgotten by mistake, or if only its primary could not reach it.

use proto::access::key_of;
use proto::ids::{Epoch, Incarnation, LogIndex, NodeId};
use proto::status::{ErrorCode, Role};

use super::nodes::{Node, Nodes};
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::cluster::Cluster;

impl Nodes {
    /// Returns true if the slots of this worker incarnation count towards `group`.
    pub(crate) fn counts(&self, group: u64, (id, incarnation): (NodeId, Incarnation)) -> bool {
        let node = self.nodes.get(&id).filter(|node| node.group == group && !node.is_unresponsive);
        node.is_some() && self.is_worker(id, incarnation)
    }

    /// Marks workers as unresponsive, so that their slots do not count until they register again.
    /// Does nothing if `epoch` is outdated.
    pub(crate) fn silence(&mut self, group: u64, epoch: Epoch, workers: &[(NodeId, Incarnation)]) {
        if self.groups.get(&group).is_none_or(|group| group.epoch != epoch) {
            return;
        }
        for &worker in workers {
            if self.counts(group, worker)
                && let Some(node) = self.nodes.get(&worker.0).cloned()
            {
                self.leave_group(&node);
                self.nodes.insert(worker.0, Node { is_unresponsive: true, ..node });
            }
        }
    }

    /// Marks a worker as responsive again.
    pub(crate) fn end_silence(&mut self, id: NodeId) {
        if let Some(node) = self.nodes.get(&id).filter(|node| node.is_unresponsive).cloned() {
            let node = Node { is_unresponsive: false, ..node };
            self.join_group(&node);
            self.nodes.insert(id, node);
        }
    }

    /// Removes a node from the roster. Refuses if another incarnation has registered or the cluster
    /// still needs the node. `ring_bond` is the reason why the ring needs it, if any.
    pub(crate) fn forget(
        &mut self,
        id: NodeId,
        incarnation: Incarnation,
        ring_bond: Option<String>,
        index: LogIndex,
    ) -> Output {
        let Some(node) = self.nodes.get(&id).cloned() else {
            return Output::refused(ErrorCode::NotFound, format!("there is no node {id}"));
        };
        let known = node.registration.incarnation;
        if known != incarnation {
            let text = format!("node {id} was started again: incarnation {known} has registered");
            return Output::refused(ErrorCode::OldEpoch, text);
        }
        if let Some(text) = removal_blocker(id, &node).or(ring_bond) {
            return Output::refused(ErrorCode::NotAllowed, text);
        }
        self.leave_group(&node);
        self.nodes.remove(&id);
        Output::NodeForgotten { index }
    }

    /// Returns true if this is the newest incarnation of a worker in the roster.
    #[must_use]
    pub fn is_worker(&self, id: NodeId, incarnation: Incarnation) -> bool {
        let registration = self.nodes.get(&id).map(|node| &node.registration);
        registration.is_some_and(|it| it.role == Role::Worker && it.incarnation == incarnation)
    }
}

/// Returns the reason why a node must stay in the roster, or `None` if it can be forgotten.
fn removal_blocker(id: NodeId, node: &Node) -> Option<String> {
    match node.registration.role {
        Role::Balancer if node.group != 0 => Some(format!(
            "balancer {id} has a seat in group {}: it is free some seconds after the balancer fell \
             silent; one that was alone keeps it until another balancer was started",
            node.group
        )),
        Role::Master => Some(format!(
            "node {id} is a master: one that is gone is replaced by another one under its address"
        )),
        _ => None,
    }
}

impl Cluster {
    /// Applies `Command::NodesGone`. A former master also loses its key.
    pub(crate) fn remove_gone(
        &mut self,
        nodes: &[(NodeId, Incarnation)],
        index: LogIndex,
        now_us: u64,
    ) {
        for &(id, incarnation) in nodes {
            let Some(node) = self.nodes.nodes.get(&id) else {
                self.forget_profile(id, index);
                continue;
            };
            let is_master = node.registration.role == Role::Master;
            if node.registration.incarnation == incarnation && (is_master || node.is_unresponsive) {
                let void = if is_master { key_of(&node.registration.address) } else { None };
                self.nodes.nodes.remove(&id);
                self.forget_profile(id, index);
                self.access.revoke(|key, _| Some(key) == void, (index, now_us));
            }
        }
    }

    /// Drops the profile of a node that has left the roster, and the key of a temporary worker.
    fn forget_profile(&mut self, node: NodeId, index: LogIndex) {
        if self.profiles.is_temporary(node) {
            self.access.remove_temporary(node, index);
        }
        self.profiles.forget(node);
    }
}
