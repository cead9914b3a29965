//! Answers offers from other nodes: confirms the blocks that this node has, and requests each
//! missing block from one node only.

use std::collections::BTreeMap;

use proto::ids::{BlockId, NodeId, RingVersion};
use proto::limits;
use proto::messages::file::{BlockOffer, BlockOffered, OfferedBlock};
use proto::record::{self, Record};
use proto::status::OfferState;
use proto::time::{Duration, Instant};
use proto::wire::items_of;

use super::works::Offered;
use super::{Asker, Effect, Pending, Storage, envelope};
use crate::disk::Touch;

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
    fn answer(&mut self, now: Instant, from: NodeId, block: BlockId) -> OfferState {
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

impl Storage {
    pub(super) fn block_offer(
        &mut self,
        now: Instant,
        asker: Asker,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) {
        let (offer, [blocks]) = match record.open::<BlockOffer, 1>() {
            Ok(opened) => opened,
            Err(error) => return self.malformed(asker, &error, effects),
        };
        let version = RingVersion(offer.ring_version);
        if !self.takes_blocks(now, asker, version, effects) {
            return;
        }
        let blocks = items_of::<OfferedBlock>(blocks).unwrap_or_default();
        if blocks.len() > limits::BLOCKS_PER_QUERY {
            return self.too_many_blocks(asker, effects);
        }
        if !self.reads.admit(asker.peer, 0) {
            return self.busy(asker, "as many blocks as the disk is asked for at once", effects);
        }
        let items: Vec<Touch> = blocks.iter().map(|item| self.touch(item)).collect();
        for item in &items {
            self.raised(now, *item, effects);
        }
        let offered = |item: &Touch| Offered {
            block: item.block,
            replica_count: item.replica_count,
            is_doubtful: self.sweep.is_doubtful(item.stamp, offer.swept_round),
        };
        let blocks = items.iter().map(offered).collect();
        let ticket = self.works.begin(Pending::Offer { asker, version, blocks });
        effects.push(Effect::Touch { ticket, items });
    }

    fn touch(&self, item: &OfferedBlock) -> Touch {
        Touch {
            block: BlockId::from(item.block_uuid),
            stamp: item.stamp,
            replica_count: self.wanted_replicas(item.replica_count),
        }
    }

    /// Replies to an offer, once the raised values of the blocks present are durable.
    pub(super) fn offer_touched(
        &mut self,
        now: Instant,
        (asker, version): (Asker, RingVersion),
        blocks: &[Offered],
        present: &[bool],
        effects: &mut Vec<Effect>,
    ) {
        self.reads.release(asker.peer, 0);
        // A confirmation counts only if both nodes are still at the same ring version.
        if !self.takes_blocks(now, asker, version, effects) {
            return;
        }
        let own = self.membership.node();
        let Some(rings) = self.membership.rings() else { return };
        let mut states = Vec::with_capacity(blocks.len());
        for (at, &Offered { block, replica_count, is_doubtful }) in blocks.iter().enumerate() {
            let state = if !rings.owners(block, replica_count).contains(&own) {
                // This node would only have to pass the block on.
                OfferState::Refused
            } else if present.get(at).copied().unwrap_or(false) {
                OfferState::Durable
            } else if is_doubtful {
                OfferState::Refused
            } else {
                self.expectations.answer(now, asker.node, block)
            };
            states.push(state.to_wire());
        }
        let offered = BlockOffered {
            envelope: envelope(asker),
            ring_version: version.0,
            ..BlockOffered::default()
        };
        self.send(asker, record::encode(&offered, &[&states]), effects);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_is_requested_from_one_node_until_that_node_times_out() {
        let mut expectations = Expectations::default();
        let (now, block) = (Instant(1), BlockId(7));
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
