//! The replicated state of balancer groups: the lease holder and its epoch, the auxiliary, and the
//! workers of each group.
//!
//! The leader decides when a lease expires, an auxiliary is removed or a group is lost; see
//! `leases.rs`. This module applies those decisions.

use std::collections::BTreeMap;

use proto::ids::{Epoch, Incarnation, LogIndex, NodeId};
use proto::status::Role;
use serde::{Deserialize, Serialize};

use super::nodes::{Node, Nodes};
use crate::logic::replicated::work::grants::FIRST_GROUP;

/// A primary balancer and its auxiliary.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// The balancer that holds the lease.
    pub primary: Option<NodeId>,
    /// The standby balancer.
    pub auxiliary: Option<NodeId>,
    /// The epoch of the primary's lease.
    pub epoch: Epoch,
    /// The log index of the entry that started the epoch.
    pub epoch_index: LogIndex,
    /// Unused. Release 0.1.0 keeps it in snapshots and digests, so `apply` still maintains it.
    pub is_all_dispatched: bool,
    /// Unused, like `is_all_dispatched`.
    in_step: Option<Incarnation>,
    /// The total slots of the group's responsive workers.
    pub slot_count: u64,
    /// The number of responsive workers with slots.
    pub worker_count: u64,
}

impl Nodes {
    /// Assigns a balancer to a group and returns the group's number.
    ///
    /// The balancer keeps its current role if it has one. Otherwise it fills the first vacancy or
    /// starts a new group. A restarted balancer has lost its state, so a primary gets a new epoch
    /// and an auxiliary stays one.
    pub(crate) fn assign_balancer(&mut self, balancer: NodeId, index: LogIndex) -> u64 {
        let roles = |group: &Group| [group.primary, group.auxiliary];
        let has =
            |seat: Option<NodeId>| move |(_, group): &(&u64, &Group)| roles(group).contains(&seat);
        let own = self.groups.iter().find(has(Some(balancer)));
        let found = own.or_else(|| self.groups.iter().find(has(None)));
        let found = found.map(|(&number, group)| (number, group.clone()));
        let (number, mut group) = found.unwrap_or_else(|| self.new_group());
        if group.primary.is_none() || group.primary == Some(balancer) {
            group.is_all_dispatched = group.primary.is_some();
            group.primary = Some(balancer);
            self.next_epoch(&mut group, index);
        } else {
            group.auxiliary = Some(balancer);
            group.in_step = None;
        }
        self.groups.insert(number, group);
        number
    }

    /// Creates a group with the next number.
    fn new_group(&mut self) -> (u64, Group) {
        self.last_group += 1;
        let number = self.last_group;
        // Workers that registered before any balancer belong to the first group.
        let of_group = self.workers().filter(|node| node.group == number);
        let slots: Vec<u64> = of_group.map(Node::slot_count).filter(|slots| *slots > 0).collect();
        let slot_count = slots.iter().sum();
        let worker_count = slots.len() as u64;
        (number, Group { slot_count, worker_count, ..Group::default() })
    }

    /// Returns the group with the fewest slots.
    pub(crate) fn lightest_group(&self) -> u64 {
        let lightest = self.groups.iter().min_by_key(|(_, group)| group.slot_count);
        lightest.map_or(FIRST_GROUP, |(&number, _)| number)
    }

    /// Returns the number of groups that have workers.
    #[must_use]
    pub fn ready_groups(&self) -> usize {
        self.groups.values().filter(|group| group.slot_count > 0).count()
    }

    pub(crate) fn join_group(&mut self, node: &Node) {
        if node.slot_count() > 0
            && let Some(group) = self.groups.get_mut(&node.group)
        {
            group.slot_count += node.slot_count();
            group.worker_count += 1;
        }
    }

    pub(crate) fn leave_group(&mut self, node: &Node) {
        if node.slot_count() > 0
            && let Some(group) = self.groups.get_mut(&node.group)
        {
            group.slot_count = group.slot_count.saturating_sub(node.slot_count());
            group.worker_count = group.worker_count.saturating_sub(1);
        }
    }

    /// Removes an unresponsive auxiliary from its group; the balancer must then register again.
    /// Does nothing if the epoch or the auxiliary has changed.
    pub fn remove_auxiliary(
        &mut self,
        number: u64,
        epoch: Epoch,
        auxiliary: (NodeId, Incarnation),
    ) {
        let (node, incarnation) = auxiliary;
        let is_meant = self.incarnation_of(node) == Some(incarnation);
        let Some(group) = self.groups.get_mut(&number) else { return };
        if group.epoch == epoch && group.auxiliary == Some(node) && is_meant {
            group.auxiliary = None;
            group.in_step = None;
            self.unseat(node);
        }
    }

    fn unseat(&mut self, balancer: NodeId) {
        if let Some(node) = self.nodes.get_mut(&balancer) {
            node.group = 0;
        }
    }

    /// Dissolves a group and moves all its workers to `next_group`. Its balancers must register
    /// again.
    ///
    /// The grants go to `next_group` as well, so running tasks stay in the group that dispatches
    /// their range. The workers are rebalanced later.
    ///
    /// Returns the number from which attempts of the moved tasks are counted. Returns `None` and
    /// changes nothing if `epoch` is outdated or `next_group` does not exist.
    pub(crate) fn dissolve_group(
        &mut self,
        number: u64,
        epoch: Epoch,
        next_group: u64,
        index: LogIndex,
    ) -> Option<Epoch> {
        let group = self.groups.get(&number).filter(|group| group.epoch == epoch)?.clone();
        if next_group == number || !self.groups.contains_key(&next_group) {
            return None;
        }
        let workers = self.workers().filter(|node| node.group == number);
        let moves: Vec<(NodeId, u64)> =
            workers.map(|node| (node.registration.node, next_group)).collect();
        self.move_workers(&moves, index);
        self.groups.remove(&number);
        for balancer in [group.primary, group.auxiliary].into_iter().flatten() {
            self.unseat(balancer);
        }
        self.last_epoch = self.last_epoch.next();
        Some(self.last_epoch)
    }

    /// Moves workers to other groups, with `index` as the number of their new assignment. Skips
    /// moves that name an unknown worker or group.
    pub fn move_workers(&mut self, moves: &[(NodeId, u64)], index: LogIndex) {
        for &(worker, group) in moves {
            let Some(mut node) = self.nodes.get(&worker).cloned() else { continue };
            let is_worker = node.registration.role == Role::Worker;
            if !is_worker || node.group == group || !self.groups.contains_key(&group) {
                continue;
            }
            self.leave_group(&node);
            (node.group, node.index) = (group, index);
            self.join_group(&node);
            self.nodes.insert(worker, node);
            self.last_move = index;
        }
    }

    /// Panics if the groups are inconsistent.
    pub(crate) fn check_groups(&self) {
        let mut slots: BTreeMap<u64, u64> = BTreeMap::new();
        let mut workers: BTreeMap<u64, u64> = BTreeMap::new();
        let mut roles: BTreeMap<NodeId, u64> = BTreeMap::new();
        for node in self.workers() {
            *slots.entry(node.group).or_default() += node.slot_count();
            *workers.entry(node.group).or_default() += u64::from(node.slot_count() > 0);
        }
        for (&number, group) in &self.groups {
            assert!((FIRST_GROUP..=self.last_group).contains(&number), "groups are counted from 1");
            assert!(group.epoch <= self.last_epoch, "an epoch that was never given");
            // A restore on new machines leaves a group that has not begun.
            assert!(
                group.primary.is_some() || group.epoch == Epoch(0),
                "a group begins with its primary"
            );
            assert_eq!(group.slot_count, slots.get(&number).copied().unwrap_or(0), "its slots");
            let counted = workers.get(&number).copied().unwrap_or(0);
            assert_eq!(group.worker_count, counted, "its workers");
            for balancer in [group.primary, group.auxiliary].into_iter().flatten() {
                assert_eq!(roles.insert(balancer, number), None, "a balancer is in one group");
                let node = self.nodes.get(&balancer).expect("a group's balancer is a node");
                assert_eq!(node.group, number, "a balancer knows its group");
            }
        }
        let without = |group: &u64| *group != FIRST_GROUP && !self.groups.contains_key(group);
        assert!(!slots.keys().any(without), "a worker of a group that is gone");
        for node in self.nodes.values().filter(|it| it.registration.role == Role::Balancer) {
            let seat = roles.get(&node.registration.node).copied().unwrap_or(0);
            assert_eq!(node.group, seat, "a balancer's group lists it");
        }
    }

    fn next_epoch(&mut self, group: &mut Group, index: LogIndex) {
        self.last_epoch = self.last_epoch.next();
        group.epoch = self.last_epoch;
        group.epoch_index = index;
        group.in_step = None;
    }

    /// Ends a lease: the primary and the auxiliary swap roles under a new epoch.
    ///
    /// Returns true if the auxiliary was promoted. Does nothing if the epoch or the auxiliary has
    /// changed.
    pub fn expire_lease(
        &mut self,
        number: u64,
        epoch: Epoch,
        successor: (NodeId, Incarnation),
        index: LogIndex,
    ) -> bool {
        let Some(mut group) = self.groups.get(&number).cloned() else { return false };
        let (node, incarnation) = successor;
        let is_meant = self.incarnation_of(node) == Some(incarnation);
        if group.epoch != epoch || group.auxiliary != Some(node) || !is_meant {
            return false;
        }
        group.is_all_dispatched = group.in_step != Some(incarnation);
        (group.primary, group.auxiliary) = (group.auxiliary, group.primary);
        self.next_epoch(&mut group, index);
        self.groups.insert(number, group);
        true
    }

    /// Replays `Command::AuxiliaryNoted`.
    pub fn note_auxiliary(
        &mut self,
        number: u64,
        epoch: Epoch,
        incarnation: Incarnation,
        is_in_step: bool,
    ) {
        let Some(mut group) = self.groups.get(&number).cloned() else { return };
        let known = group.auxiliary.and_then(|node| self.incarnation_of(node));
        if group.epoch == epoch && known == Some(incarnation) {
            group.in_step = is_in_step.then_some(incarnation);
            self.groups.insert(number, group);
        }
    }

    /// The auxiliary of a group: its node and incarnation.
    #[must_use]
    pub fn auxiliary_of(&self, group: &Group) -> Option<(NodeId, Incarnation)> {
        let node = group.auxiliary?;
        Some((node, self.incarnation_of(node)?))
    }

    /// Returns the newest registered incarnation of a node.
    #[must_use]
    pub fn incarnation_of(&self, node: NodeId) -> Option<Incarnation> {
        self.nodes.get(&node).map(|node| node.registration.incarnation)
    }
}

#[cfg(test)]
mod tests;
