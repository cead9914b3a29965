//! Answers the blocks that another storage node offers.

use proto::ids::{BlockId, RingVersion};
use proto::limits;
use proto::messages::file::{BlockOffer, BlockOffered, OfferedBlock};
use proto::record::{self, Record};
use proto::status::OfferState;
use proto::time::Instant;
use proto::wire::items_of;

use super::Storage;
use crate::logic::Effect;
use crate::logic::pending_effects::{Offered, Pending};
use crate::logic::requester::{Requester, envelope};
use crate::logic::writes::Touch;

impl Storage {
    pub(in crate::logic) fn block_offer(
        &mut self,
        now: Instant,
        requester: Requester,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) {
        let (offer, [blocks]) = match record.open::<BlockOffer, 1>() {
            Ok(opened) => opened,
            Err(error) => return self.malformed(requester, &error, effects),
        };
        let version = RingVersion(offer.ring_version);
        if !self.takes_blocks(now, requester, version, effects) {
            return;
        }
        let blocks = items_of::<OfferedBlock>(blocks).unwrap_or_default();
        if blocks.len() > limits::BLOCKS_PER_QUERY {
            return self.too_many_blocks(requester, effects);
        }
        if !self.reads.admit(requester.peer, 0) {
            return self.busy(
                requester,
                "as many blocks as the disk is asked for at once",
                effects,
            );
        }
        let items: Vec<Touch> = blocks.iter().map(|item| self.touch(item)).collect();
        for item in &items {
            self.raised(now, *item, effects);
        }
        let offered = |item: &Touch| Offered {
            block: item.block,
            replica_count: item.replica_count,
            may_be_garbage: self.collection.may_be_garbage(item.stamp, offer.swept_round),
        };
        let blocks = items.iter().map(offered).collect();
        let ticket = self.works.begin(Pending::Offer { requester, version, blocks });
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
    pub(in crate::logic) fn offer_touched(
        &mut self,
        now: Instant,
        requester: Requester,
        version: RingVersion,
        blocks: &[Offered],
        present: &[bool],
        effects: &mut Vec<Effect>,
    ) {
        self.reads.release(requester.peer, 0);
        // A confirmation counts only if both nodes are still at the same ring version.
        if !self.takes_blocks(now, requester, version, effects) {
            return;
        }
        let own = self.membership.node();
        let Some(rings) = self.membership.rings() else { return };
        let mut states = Vec::with_capacity(blocks.len());
        for (at, &Offered { block, replica_count, may_be_garbage }) in blocks.iter().enumerate() {
            let state = if !rings.owners(block, replica_count).contains(&own) {
                // This node would only have to pass the block on.
                OfferState::Refused
            } else if present.get(at).copied().unwrap_or(false) {
                OfferState::Durable
            } else if may_be_garbage {
                OfferState::Refused
            } else {
                self.expectations.answer(now, requester.node, block)
            };
            states.push(state.to_wire());
        }
        let offered = BlockOffered {
            envelope: envelope(requester),
            ring_version: version.0,
            ..BlockOffered::default()
        };
        self.send(requester, record::encode(&offered, &[&states]), effects);
    }
}
