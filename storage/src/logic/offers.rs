//! Answers offers from other nodes: confirms the blocks that this node has, and requests each
//! missing block from one node only.

use std::collections::BTreeMap;

use proto::ids::{BlockId, NodeId};
use proto::status::OfferState;
use proto::time::{Duration, Instant};

/// The time that a node has to send a requested block, before another node may send it.
const EXPECTATION: Duration = Duration::from_millis(10_000);

/// The maximum number of blocks expected at once.
const EXPECTATIONS: usize = 1 << 16;

/// The time for which offers are refused after the disk was full.
const FULL_PAUSE: Duration = Duration::from_millis(5_000);

/// Blocks that other nodes are about to send.
#[derive(Debug, Default)]
pub(super) struct Expectations {
    by_block: BTreeMap<BlockId, (NodeId, Instant)>,
    full_until: Instant,
}

impl Expectations {
    /// Returns the reply to an offer of a block that this node lacks.
    pub(super) fn answer(&mut self, now: Instant, from: NodeId, block: BlockId) -> OfferState {
        if now < self.full_until {
            return OfferState::Refused;
        }
        match self.by_block.get(&block) {
            Some(&(node, until)) if node != from && now < until => return OfferState::Expected,
            _ => {}
        }
        if self.by_block.len() >= EXPECTATIONS {
            self.by_block.retain(|_, (_, until)| now < *until);
            if self.by_block.len() >= EXPECTATIONS {
                return OfferState::Expected;
            }
        }
        self.by_block.insert(block, (from, now + EXPECTATION));
        OfferState::Wanted
    }

    /// Stops expecting a block, because its put has succeeded or failed.
    pub(super) fn settle(&mut self, block: BlockId) {
        self.by_block.remove(&block);
    }

    /// Notes that the disk is full.
    pub(super) fn full(&mut self, now: Instant) {
        self.full_until = now + FULL_PAUSE;
    }

    /// Drops all expectations. After a ring change, different nodes will send the blocks.
    pub(super) fn clear(&mut self) {
        self.by_block.clear();
    }

    pub(super) fn check_invariants(&self) {
        assert!(self.by_block.len() <= EXPECTATIONS, "more blocks expected than the bound");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_is_requested_from_one_node_until_that_node_times_out() {
        let mut expectations = Expectations::default();
        let now = Instant(1);
        let block = BlockId(7);
        let later = now + EXPECTATION;
        assert_eq!(expectations.answer(now, NodeId(1), block), OfferState::Wanted);
        assert_eq!(expectations.answer(now, NodeId(2), block), OfferState::Expected);
        // The first reply was lost, so the node offers again.
        assert_eq!(expectations.answer(now, NodeId(1), block), OfferState::Wanted);
        assert_eq!(expectations.answer(later, NodeId(2), block), OfferState::Wanted);
        assert_eq!(expectations.answer(later, NodeId(1), block), OfferState::Expected);
        expectations.settle(block);
        assert_eq!(expectations.answer(later, NodeId(1), block), OfferState::Wanted);
    }

    #[test]
    fn a_full_disk_refuses_offers_for_a_while() {
        let mut expectations = Expectations::default();
        expectations.full(Instant(5));
        assert_eq!(expectations.answer(Instant(6), NodeId(1), BlockId(7)), OfferState::Refused);
        let later = Instant(5) + FULL_PAUSE;
        assert_eq!(expectations.answer(later, NodeId(1), BlockId(7)), OfferState::Wanted);
    }
}
