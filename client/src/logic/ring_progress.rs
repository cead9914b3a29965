//! Derives the progress of ring operations from the leader's report.

use proto::ids::{NodeId, RingVersion};
use proto::messages::node::StorageProgress;
use proto::status::{RingAction, RingState};

use super::rings::{NodeRingReport, RingReport};

/// The blocks that an operation has covered, on all members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BlockCount {
    /// The number of finished blocks.
    pub done: u64,
    /// The number of all blocks.
    pub total: u64,
}

impl RingReport {
    /// Returns the report of one node, if it is known.
    #[must_use]
    pub fn node(&self, node: NodeId) -> Option<&NodeRingReport> {
        self.nodes.iter().find(|it| it.node == node)
    }

    /// Returns the nodes that take part in replica checks and scrubs.
    pub fn members(&self) -> impl Iterator<Item = &NodeRingReport> {
        self.nodes.iter().filter(|it| matches!(it.state, RingState::Member | RingState::Draining))
    }

    /// Returns the number of under-replicated blocks that the members have reported.
    #[must_use]
    pub fn lacking_count(&self) -> u64 {
        self.members().map(|it| it.progress.lacking_count).sum()
    }

    /// Returns how far the last requested operation of this kind has come.
    #[must_use]
    pub fn progress(&self, action: RingAction) -> BlockCount {
        let of_node = |it: &StorageProgress| {
            let (is_done, done, total) = match action {
                RingAction::Rebalance => {
                    (it.pass_round >= self.pass_round, it.pass_done, it.pass_total)
                }
                RingAction::Scrub => {
                    (it.scrub_round >= self.scrub_round, it.scrub_done, it.scrub_total)
                }
                RingAction::Sweep => (it.swept_round >= self.sweep_target, 0, 0),
                _ if it.ring_version < self.version.0 => {
                    (it.passed_version >= self.version.0, 0, 0)
                }
                _ => (it.passed_version >= self.version.0, it.pass_done, it.pass_total),
            };
            match total {
                _ if is_done => BlockCount { done: it.block_count, total: it.block_count },
                0 => BlockCount { done: 0, total: it.block_count },
                _ => BlockCount { done: done.min(total), total },
            }
        };
        self.members().map(|it| of_node(&it.progress)).fold(BlockCount::default(), |sum, it| {
            BlockCount {
                done: sum.done.saturating_add(it.done),
                total: sum.total.saturating_add(it.total),
            }
        })
    }

    /// Returns true if an operation is done. `asked` is the report from right after its request.
    ///
    /// For a change of members, no block or register may still be needed from its old location. An
    /// unresponsive member delays completion until the masters remove it from the ring.
    #[must_use]
    pub fn is_done(&self, action: RingAction, version: RingVersion, asked: &RingReport) -> bool {
        let mut members = self.members().map(|it| &it.progress);
        match action {
            RingAction::Add | RingAction::Drain | RingAction::Remove | RingAction::Spread => {
                self.oldest >= version && self.register_parts == 0
            }
            RingAction::Rebalance => members.all(|it| it.pass_round >= asked.pass_round),
            RingAction::Scrub => members.all(|it| it.scrub_round >= asked.scrub_round),
            RingAction::Sweep => members.all(|it| it.swept_round >= asked.sweep_target),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_done_when_no_older_version_holds_anything() {
        let is_done = |oldest, register_parts| {
            let ring =
                RingReport { oldest: RingVersion(oldest), register_parts, ..RingReport::default() };
            ring.is_done(RingAction::Drain, RingVersion(7), &ring)
        };
        assert_eq!([is_done(6, 0), is_done(7, 1), is_done(7, 0)], [false, false, true]);
    }

    #[test]
    fn a_round_is_done_when_every_member_has_done_it() {
        let node = |state, pass_round, scrub_round| NodeRingReport {
            node: NodeId(1),
            weight: 100,
            zone: 0,
            state,
            silent: None,
            removal: None,
            progress: StorageProgress { pass_round, scrub_round, ..Default::default() },
        };
        let nodes = vec![
            node(RingState::Member, 3, 2),
            node(RingState::Draining, 2, 2),
            node(RingState::Removed, 0, 0),
        ];
        let mut ring = RingReport { pass_round: 3, scrub_round: 2, nodes, ..RingReport::default() };
        let is_done = |ring: &RingReport, action| ring.is_done(action, RingVersion(7), ring);
        assert!(is_done(&ring, RingAction::Scrub) && !is_done(&ring, RingAction::Rebalance));
        ring.nodes[1].progress.pass_round = 3;
        assert!(is_done(&ring, RingAction::Rebalance), "a removed node does not delay the round");
    }
}
