//! Applies users' changes to the ring: add, drain, remove, rebalance and scrub.
//!
//! Part of `apply`. Only one change may be in progress unless the user forces it. For example, two
//! removals in a row would lose both replicas of some blocks before the first removal is repaired.

use proto::ids::NodeId;
use proto::limits;
use proto::status::ErrorCode;

use super::{CHANGE_VERSIONS, Membership, NodeRingState, Rings};
use crate::logic::replicated::applying::commands::RingChange;
use crate::logic::replicated::applying::output::Output;

/// The refusal of a change.
type Refusal = Output;

impl Rings {
    /// Applies a change to the ring. A change to the current state succeeds without effect.
    ///
    /// # Errors
    /// Returns the refusal to send to the user, and leaves the ring unchanged.
    pub(crate) fn change(&mut self, change: &RingChange, is_forced: bool) -> Result<(), Refusal> {
        let mut standings = match change {
            RingChange::Rebalance => {
                self.request_replica_check();
                return Ok(());
            }
            RingChange::Scrub => {
                self.scrub_round += 1;
                return Ok(());
            }
            // The caller handles garbage collection, which does not affect the ring.
            RingChange::Collection => return Ok(()),
            RingChange::Add { node, weight, zone } => {
                vec![self.added(*node, *weight, zone.as_deref())?]
            }
            RingChange::Drain { node } => vec![self.drained(*node)?],
            RingChange::Remove { node } => vec![self.removed(*node)?],
            RingChange::Zones(zones) => {
                let moved = zones.iter().filter_map(|(node, zone)| {
                    let mut standing = self.standing(*node)?.clone();
                    standing.place.zone.clone_from(zone);
                    Some(standing)
                });
                moved.collect()
            }
        };
        standings.retain(|standing| self.standing(standing.place.node) != Some(standing));
        if standings.is_empty() {
            return Ok(());
        }
        self.check_space(is_forced)?;
        for standing in standings {
            self.standings.insert(standing.place.node, standing);
        }
        self.announce(CHANGE_VERSIONS);
        self.settle();
        Ok(())
    }

    fn known(&self, node: NodeId) -> Result<NodeRingState, Refusal> {
        let text =
            || format!("{node} is no storage node of this cluster: see `remuda ring status`");
        self.standing(node).cloned().ok_or_else(|| Output::refused(ErrorCode::NotFound, text()))
    }

    fn added(
        &self,
        node: NodeId,
        weight: u32,
        zone: Option<&str>,
    ) -> Result<NodeRingState, Refusal> {
        let mut standing = self.known(node)?;
        if weight > 0 {
            standing.place.weight = weight;
        }
        if let Some(zone) = zone {
            zone.clone_into(&mut standing.place.zone);
        }
        if standing.place.weight == 0 {
            let text = format!(
                "storage node {node} was started with weight 0: say which one it gets, \
                 --weight 100 is that of a node that was not told otherwise"
            );
            return Err(Output::refused(ErrorCode::Invalid, text));
        }
        if standing.place.zone.len() > limits::NAME_BYTES {
            let text = format!("the name of a zone has at most {} bytes", limits::NAME_BYTES);
            return Err(Output::refused(ErrorCode::TooLarge, text));
        }
        if !standing.is_member() && self.wanted_members().len() >= limits::RING_MEMBERS {
            let text =
                format!("the ring has {} members, and no room for more", limits::RING_MEMBERS);
            return Err(Output::refused(ErrorCode::NotAllowed, text));
        }
        standing.membership = Membership::Member;
        Ok(standing)
    }

    fn drained(&self, node: NodeId) -> Result<NodeRingState, Refusal> {
        let mut standing = self.leaving(node, "be drained")?;
        standing.membership = Membership::Draining;
        Ok(standing)
    }

    fn removed(&self, node: NodeId) -> Result<NodeRingState, Refusal> {
        let known = self.known(node)?;
        let is_unresponsive = known.membership == Membership::Unresponsive;
        // Removing an unresponsive node gives up the blocks that only it has.
        let mut standing = if is_unresponsive { known } else { self.leaving(node, "be removed")? };
        standing.membership = Membership::Removed;
        Ok(standing)
    }

    /// Returns the state of a node, or a refusal unless it is a member that may leave.
    fn leaving(&self, node: NodeId, what: &str) -> Result<NodeRingState, Refusal> {
        let standing = self.known(node)?;
        if !standing.is_member() {
            let state = self.state(node);
            let text =
                format!("storage node {node} is {state}: only a member of the ring can {what}");
            return Err(Output::refused(ErrorCode::Invalid, text));
        }
        if self.is_last(node) {
            let text = format!(
                "storage node {node} is the last one with a weight, and there would be nowhere to \
                 keep anything: add another one first, `remuda ring add NODE`"
            );
            return Err(Output::refused(ErrorCode::NotAllowed, text));
        }
        Ok(standing)
    }

    /// Refuses a change if too many versions are undrained, or if an earlier change is in progress
    /// and this one is not forced.
    fn check_space(&self, is_forced: bool) -> Result<(), Refusal> {
        let count = self.undrained_count();
        let text = if count >= CHANGE_VERSIONS {
            format!(
                "{count} versions of the ring are not drained, and no more than {CHANGE_VERSIONS} \
                 may be: wait until `remuda ring status` shows that nothing moves"
            )
        } else if !is_forced && self.is_changing() {
            format!(
                "an earlier change is under way (blocks still lie by ring version {} and newer, the \
                 newest is {}): wait until `remuda ring status` shows that nothing moves, or add \
                 --force",
                self.oldest, self.newest
            )
        } else {
            return Ok(());
        };
        Err(Output::refused(ErrorCode::NotAllowed, text))
    }

    /// Returns true while a version is undrained or a change is not announced yet.
    fn is_changing(&self) -> bool {
        self.oldest < self.newest || self.wanted_members() != self.members(self.newest)
    }
}
