//! The roster: all registered nodes and the groups that they belong to.

use imbl::OrdMap;
use proto::ids::{Epoch, LogIndex, NodeId};
use proto::status::Role;
use serde::{Deserialize, Serialize};

pub use super::groups::Group;
use super::registration::Registration;
use crate::logic::replicated::applying::output::Output;

/// A node of the roster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// The registration of the current incarnation.
    pub registration: Registration,
    /// The log index of the registration. For a worker, the index of its latest assignment to a
    /// group.
    pub index: LogIndex,
    /// The node's balancer group, or 0 for none.
    pub group: u64,
    /// The number of the last status frame of this incarnation.
    pub last_frame: u64,
    /// The reply to the frame `last_frame`.
    pub frame_reply: Option<Output>,
    /// True for a worker that its primary reported as unresponsive and that has not registered
    /// since.
    pub is_unresponsive: bool,
}

impl Node {
    /// Returns true for a balancer that was removed from its group or whose group was dissolved.
    #[must_use]
    pub fn has_lost_group(&self) -> bool {
        self.registration.role == Role::Balancer && self.group == 0
    }

    /// Returns the number of slots that the node adds to its group.
    #[must_use]
    pub fn slot_count(&self) -> u64 {
        match self.registration.role {
            Role::Worker if !self.is_unresponsive => u64::from(self.registration.slot_count),
            _ => 0,
        }
    }
}

/// The roster. Part of the replicated state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Nodes {
    /// Every node that registered.
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    pub nodes: OrdMap<NodeId, Node>,
    /// The balancer groups, by number from 1.
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    pub groups: OrdMap<u64, Group>,
    /// The last group number that was assigned. Numbers are never reused, so that a node that
    /// returns with the number of a dissolved group is not mistaken for a member of another.
    pub last_group: u64,
    /// The last epoch that was assigned. All groups share this counter.
    pub last_epoch: Epoch,
    /// The log index of the last entry that moved workers to another group.
    pub last_move: LogIndex,
}

impl Nodes {
    /// Adds a node to the roster and assigns it to a group if its role needs one.
    ///
    /// Registering the same incarnation again changes nothing, except for a balancer that lost its
    /// group and a worker that was unresponsive.
    pub fn register(&mut self, registration: Registration, index: LogIndex) -> Output {
        let known = self.nodes.get(&registration.node).cloned();
        if let Some(node) = &known
            && registration.role != node.registration.role
        {
            return Output::refused(
                proto::status::ErrorCode::NotAllowed,
                format!(
                    "node {} is a {}, and stays one: start a {} on a folder of its own",
                    registration.node, node.registration.role, registration.role
                ),
            );
        }
        if let Some(node) = &known
            && registration.incarnation < node.registration.incarnation
        {
            return Output::refused(
                proto::status::ErrorCode::OldEpoch,
                format!(
                    "incarnation {} of node {} is over: incarnation {} has registered",
                    registration.incarnation, registration.node, node.registration.incarnation
                ),
            );
        }
        if let Some(node) = &known
            && registration.incarnation == node.registration.incarnation
            && !node.has_lost_group()
        {
            self.end_silence(registration.node);
            return Output::Registered { index: node.index };
        }
        let role = registration.role;
        let id = registration.node;
        let group = match role {
            Role::Balancer => self.assign_balancer(id, index),
            Role::Worker => {
                let before = known.as_ref().map(|node| node.group);
                let group = before.filter(|group| self.groups.contains_key(group));
                group.unwrap_or_else(|| self.lightest_group())
            }
            _ => 0,
        };
        let node = Node {
            registration,
            index,
            group,
            last_frame: 0,
            frame_reply: None,
            is_unresponsive: false,
        };
        if let Some(before) = &known {
            self.leave_group(before);
        }
        self.join_group(&node);
        self.nodes.insert(id, node);
        Output::Registered { index }
    }

    /// Iterates over all workers.
    pub fn workers(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().filter(|node| node.registration.role == Role::Worker)
    }

    /// Returns the number of responsive workers with slots.
    #[must_use]
    pub fn worker_count(&self) -> u64 {
        self.groups.values().map(|group| group.worker_count).sum()
    }

    /// Iterates over all storage nodes in UUID order.
    pub fn storage(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().filter(|node| node.registration.role == Role::Storage)
    }

    /// Iterates over the registrations of the masters.
    pub fn masters(&self) -> impl Iterator<Item = &Registration> {
        self.nodes.values().map(|node| &node.registration).filter(|it| it.role == Role::Master)
    }

    /// Returns the comma-separated addresses of a group's balancers, with the primary first.
    #[must_use]
    pub fn balancer_addresses(&self, group: u64) -> String {
        let Some(group) = self.groups.get(&group) else {
            return String::new();
        };
        let roles = [group.primary, group.auxiliary];
        let nodes = roles.iter().flatten().filter_map(|id| self.nodes.get(id));
        nodes.map(|node| node.registration.address.as_str()).collect::<Vec<_>>().join(",")
    }

    /// Panics on a broken invariant.
    pub fn check_invariants(&self) {
        self.check_groups();
    }
}
