//! Chooses the group that takes over a lost group, and decides when to move workers between groups.
//!
//! Like the leases, this is the leader's soft state. See `leases.rs` for when a lease expires, and
//! `balance.rs` for which moves even out the groups.

use std::collections::BTreeSet;

use proto::ids::NodeId;
use proto::time::{Duration, Instant};

use super::{ALL_GROUPS, BackOff, Leases, Proposal, Proposed};
use crate::logic::memory::balance;
use crate::logic::replicated::applying::commands::Command;
use crate::logic::replicated::machines::nodes::{Node, Nodes};
use crate::logic::replicated::work::grants::Grants;

/// How long all leases must have been held before workers are moved. Also the minimum time between
/// two entries that move workers.
const SETTLED: Duration = Duration::from_secs(1);

/// The first backoff of a balancer whose group was dissolved because it reached no worker. Doubles
/// each time.
///
/// The group's grants stall for about seven seconds before it is dissolved, which is a third of
/// this time (an estimate).
pub(super) const FIRST_BACKOFF: Duration = Duration::from_secs(20);

/// The maximum number of doublings, which gives about twenty minutes.
const DOUBLINGS: u32 = 6;

impl Leases {
    /// Returns the other groups whose lease is held, each with whether its primary reaches a
    /// worker.
    fn heirs(&self, now: Instant, lost: u64, nodes: &Nodes) -> impl Iterator<Item = (u64, bool)> {
        let others = nodes.groups.iter().filter(move |(number, _)| **number != lost);
        others.filter_map(move |(number, group)| {
            let lease = self.leases.get(number)?;
            let heard = self.heard.get(&group.primary?);
            let reaches = heard.is_some_and(|heard| heard.reachable_count > 0);
            lease.is_held(now, Duration::ZERO).then_some((*number, reaches))
        })
    }

    /// Returns true if another group has an active primary that reaches workers.
    pub(super) fn is_other_reaching(&self, now: Instant, number: u64, nodes: &Nodes) -> bool {
        self.heirs(now, number, nodes).any(|(_, reaches)| reaches)
    }

    /// Chooses the group that takes over a lost group, or returns `None` if no group qualifies.
    ///
    /// Picks the group with the fewest slots among those that reach workers, and prefers groups
    /// that have slots. `is_left` means that the lost group has no live balancer. In that case, if
    /// no group reaches workers, any group with an active primary qualifies, because it inherits
    /// the workers too.
    pub(super) fn next_group(
        &self,
        now: Instant,
        lost: u64,
        is_left: bool,
        nodes: &Nodes,
    ) -> Option<u64> {
        let must_reach = !is_left || self.is_other_reaching(now, lost, nodes);
        let heirs = self.heirs(now, lost, nodes).filter(|(_, reaches)| *reaches || !must_reach);
        let slots = |number: &u64| nodes.groups.get(number).map_or(0, |group| group.slot_count);
        let numbers = heirs.map(|(number, _)| number);
        numbers.min_by_key(|number| (slots(number) == 0, slots(number)))
    }

    /// Marks all workers of a group as suspects, because its balancers reached none of them.
    pub(super) fn suspect(&mut self, group: u64, nodes: &Nodes) {
        let of_group = nodes.workers().filter(|node| node.group == group);
        let known = of_group.map(|node| (node.registration.node, node.registration.incarnation));
        self.suspects.extend(known);
    }

    /// Starts a backoff for balancers that reached no worker, longer each time. Leaves a running
    /// backoff unchanged.
    pub(super) fn start_backoff(
        &mut self,
        now: Instant,
        balancers: impl Iterator<Item = NodeId>,
        nodes: &Nodes,
    ) {
        self.back_offs.retain(|node, _| nodes.nodes.contains_key(node));
        for node in balancers {
            let known = self.back_offs.get(&node).copied();
            if known.is_some_and(|it| now < it.until) {
                continue;
            }
            let times = known.map_or(0, |it| it.times.saturating_add(1).min(DOUBLINGS));
            let until = now + FIRST_BACKOFF.times(1 << times);
            self.back_offs.insert(node, BackOff { times, until });
        }
    }

    /// Returns true if a group must get no workers, because all its balancers are backing off and
    /// another group reaches workers.
    fn is_backing_off(&self, now: Instant, number: u64, nodes: &Nodes) -> bool {
        let Some(group) = nodes.groups.get(&number) else { return false };
        let is_off = |node: NodeId| self.back_offs.get(&node).is_some_and(|it| now < it.until);
        let mut roles = [group.primary, group.auxiliary].into_iter().flatten();
        roles.all(is_off) && self.is_other_reaching(now, number, nodes)
    }

    /// Returns true if a group's primary reaches none of its workers while another group reaches
    /// some. Workers that move to such a group would be unreachable too.
    fn reaches_no_worker(&self, now: Instant, number: u64, nodes: &Nodes) -> bool {
        let primary = nodes.groups.get(&number).and_then(|group| group.primary);
        let heard = primary.and_then(|primary| self.heard.get(&primary));
        let reaches = heard.is_some_and(|heard| heard.reachable_count > 0);
        let has_workers = nodes.workers().any(|node| node.group == number);
        has_workers && !reaches && self.is_other_reaching(now, number, nodes)
    }

    /// Proposes to rebalance workers if every group has an active primary.
    pub(super) fn balance(
        &mut self,
        now: Instant,
        nodes: &Nodes,
        grants: &Grants,
    ) -> Option<Proposal> {
        let is_due = nodes.groups.len() > 1 && now >= self.move_due && self.moving.is_none();
        if !is_due || !balance::is_uneven(nodes) && self.suspects.is_empty() {
            return None;
        }
        if !self.leases.values().all(|lease| lease.is_held(now, SETTLED)) {
            return None;
        }
        self.move_due = now + SETTLED;
        self.clear_suspects(nodes);
        let is_trusted = |node: &Node| {
            self.suspects.get(&node.registration.node) != Some(&node.registration.incarnation)
        };
        let groups = nodes.groups.keys().copied();
        let is_fit = |number| {
            !self.is_backing_off(now, number, nodes) && !self.reaches_no_worker(now, number, nodes)
        };
        let receivers: BTreeSet<u64> = groups.filter(|&number| is_fit(number)).collect();
        let moves = balance::moves(nodes, grants, is_trusted, &receivers);
        if moves.is_empty() {
            return None;
        }
        let command = Command::WorkersMoved { moves };
        let serial = self.last_serial.give_next();
        self.moving = Some(Proposed::new(command.clone(), serial));
        Some((ALL_GROUPS, serial, command))
    }

    /// Clears the suspects once every group reaches all its workers, except those logged as
    /// unresponsive.
    fn clear_suspects(&mut self, nodes: &Nodes) {
        if self.suspects.is_empty() {
            return;
        }
        let are_reached = nodes.groups.iter().all(|(&number, group)| {
            let heard = group.primary.and_then(|primary| self.heard.get(&primary));
            let reached = heard.map_or(0, |heard| heard.reachable_count as usize);
            let is_there = |node: &&Node| node.group == number && node.slot_count() > 0;
            reached >= nodes.workers().filter(is_there).count()
        });
        if are_reached {
            self.suspects.clear();
        }
    }
}
