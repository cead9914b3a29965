//! The replica check's exchange with each other node: sends offers and blocks, and handles replies.

use node::logic::network::{Link, NetworkEffect, Peer as NetworkPeer};
use node::logic::refusal::Refusal;
use proto::ids::{BlockId, NodeId, RequestId, RingVersion};
use proto::messages::file::{BlockOffer, BlockOffered, BlockStored, OfferedBlock};
use proto::record::{self, Message, Record};
use proto::status::{ErrorCode, OfferState};
use proto::time::{Duration, Instant};
use proto::wire::bytes_of;

use super::Reconcile;
use super::context::ReconcileContext;
use super::recipients::{LONGEST_PAUSE, Offer};
use crate::logic::pending_effects::Pending;
use crate::logic::{Effect, Form, Ticket};

/// The maximum number of blocks in one offer.
const OFFER_COUNT: usize = 1024;

/// The maximum total size of the blocks in one offer, so that the blocks that the other node
/// expects arrive soon. An offer always has at least one block.
const OFFER_BYTES: u64 = 64 << 20;

/// The maximum time that sending the blocks of one offer takes at the throttled rate.
const OFFER_SPAN: Duration = Duration::from_millis(4_000);

/// The delay before offering a block again that the other node expects from a third node.
const EXPECTED_PAUSE: Duration = Duration::from_millis(500);

impl Reconcile {
    /// Does the work that is due. Returns true if a node was unresponsive.
    pub(in crate::logic) fn tick(
        &mut self,
        context: &mut ReconcileContext<'_>,
        round: u64,
    ) -> bool {
        self.begin_pass(context, round);
        let has_unresponsive = self.peers.tick(context);
        for node in self.peers.nodes() {
            self.drive(context, node);
        }
        self.delete(context);
        self.list(context);
        self.end_pass(context);
        self.list(context);
        has_unresponsive
    }

    /// Returns when [`Reconcile::tick`] next has work to do.
    pub(in crate::logic) fn next_deadline(&self) -> Option<Instant> {
        let pass =
            if self.pass.is_none() && self.barrier.is_empty() { self.next_pass } else { None };
        let peers = self.peers.next_deadline(self.throttle.ready_at());
        [pass, peers, self.next_drop_at()].into_iter().flatten().min()
    }

    fn drive(&mut self, context: &mut ReconcileContext<'_>, node: NodeId) {
        let peer = self.peers.get(node);
        if !peer.is_ready(context.now) || !(peer.takes_offers() || peer.takes_blocks()) {
            return;
        }
        let Some(address) = context.rings.address(node) else {
            return self.peers.unreachable(context, node);
        };
        let Some(link) = self.peers.link(context, node, address) else { return };
        self.send_wanted(context, node);
        if self.peers.get(node).takes_offers() {
            self.send_offers(context, node, link);
        }
    }

    fn send_offers(&mut self, context: &mut ReconcileContext<'_>, node: NodeId, link: Link) {
        let most = self.throttle.bytes_in(OFFER_SPAN).min(OFFER_BYTES);
        let mut offers = Vec::new();
        let mut items = Vec::new();
        let mut bytes = 0u64;
        while offers.len() < OFFER_COUNT && (bytes < most || offers.is_empty()) {
            let Some(block) = self.peers.get(node).queue.pop_first() else { break };
            let item = self.items.get(&block).filter(|item| item.missing.contains(&node));
            let Some(held) = item.map(|item| item.held) else { continue };
            bytes += u64::from(held.length);
            let stamp = held.stamp;
            let replica_count = held.replica_count;
            offers.push(Offer { block, stamp, replica_count });
            items.push(OfferedBlock {
                block_uuid: block.to_wire(),
                stamp,
                length: held.length,
                kind: held.kind.to_wire(),
                replica_count,
            });
        }
        if offers.is_empty() {
            return;
        }
        let offer = BlockOffer {
            ring_version: self.version.0,
            swept_round: context.collected_round,
            ..BlockOffer::default()
        };
        let mut record = record::encode(&offer, &[bytes_of(&items)]);
        let request_id = self.peers.offers_sent(context.now, node, offers);
        record::set_request_id(&mut record, request_id);
        let to = NetworkPeer::Link(link);
        context.effects.push(Effect::Network(NetworkEffect::Send { to, record }));
    }

    fn send_wanted(&mut self, context: &mut ReconcileContext<'_>, node: NodeId) {
        while self.throttle.ready_at() <= context.now
            && self.peers.has_space()
            && self.peers.get(node).takes_blocks()
            && let Some(block) = self.peers.get(node).wanted.pop_front()
        {
            let item = self.items.get(&block).filter(|item| item.missing.contains(&node));
            let Some(held) = item.map(|item| item.held) else { continue };
            let stamp = held.stamp;
            let replica_count = held.replica_count;
            let ticket = context.works.begin(Pending::Hand { node, block });
            self.throttle.take(context.now, u64::from(held.length));
            self.peers.reads(node, ticket, Offer { block, stamp, replica_count }, held.length);
            let form = Form::Handed { ring_version: self.version, stamp, replica_count };
            context.effects.push(Effect::Read { ticket, block, form });
        }
    }

    /// Handles the result of reading a block that is to be sent.
    pub(in crate::logic) fn read(
        &mut self,
        context: &mut ReconcileContext<'_>,
        ticket: Ticket,
        (node, block): (NodeId, BlockId),
        is_there: bool,
    ) {
        match self.peers.read(context, node, ticket, is_there) {
            Some((to, request_id)) => {
                context.effects.push(Effect::Answer { to, request_id, ticket });
            }
            None if is_there => context.effects.push(Effect::Discard { ticket }),
            None => self.peers.offer_later(node, block, context.now + LONGEST_PAUSE),
        }
    }

    /// Drops a block that is no longer on this node, for example because it was damaged.
    pub(in crate::logic) fn lost(&mut self, block: BlockId) {
        self.finish(block);
    }

    /// Handles the reply to an offer or to a block.
    pub(in crate::logic) fn answered(
        &mut self,
        context: &mut ReconcileContext<'_>,
        sender: NodeId,
        record: &Record<'_>,
    ) {
        match self.peers.recipient(record.request_id()) {
            // Another node has the address by now. Its reply confirms nothing.
            Some(node) if node != sender => self.peers.fail(context, node),
            Some(node) if record.message_type() == BlockOffered::TYPE => {
                self.offered(context, node, record)
            }
            Some(node) => self.handed(context, node, record),
            None => {}
        }
    }

    /// Handles a node's reply to an offer.
    fn offered(&mut self, context: &mut ReconcileContext<'_>, node: NodeId, record: &Record<'_>) {
        let Some(offers) = self.peers.answered(node, record.request_id()) else { return };
        let opened = record.open::<BlockOffered, 1>().ok();
        let states = opened.filter(|(head, [states])| {
            RingVersion(head.ring_version) == self.version && states.len() == offers.len()
        });
        let Some((_, [states])) = states else {
            offers.iter().for_each(|offer| self.peers.offer(node, offer.block));
            return self.peers.refuses(context.now, node);
        };
        self.peers.agrees(node);
        for (offer, &state) in offers.into_iter().zip(states) {
            match OfferState::from_wire(state) {
                Some(OfferState::Durable) => {
                    self.confirm(context, node, offer);
                    continue;
                }
                Some(OfferState::Wanted) => self.peers.get(node).wanted.push_back(offer.block),
                Some(OfferState::Expected) => {
                    self.peers.offer_later(node, offer.block, context.now + EXPECTED_PAUSE);
                }
                Some(OfferState::Refused) | None => {
                    self.peers.offer_later(node, offer.block, context.now + LONGEST_PAUSE);
                }
            }
            if let Some(item) = self.items.get_mut(&offer.block) {
                item.is_lacking = true;
            }
        }
    }

    /// Handles a node's confirmation that it stored a block.
    fn handed(&mut self, context: &mut ReconcileContext<'_>, node: NodeId, record: &Record<'_>) {
        let Some(sent) = self.peers.sent(node, record.request_id()) else { return };
        let is_current = record.read::<BlockStored>().is_ok_and(|stored| {
            RingVersion(stored.ring_version) == self.version
                && BlockId::from(stored.block_uuid) == sent.offer.block
        });
        if !is_current {
            self.peers.offer(node, sent.offer.block);
            return self.peers.refuses(context.now, node);
        }
        self.peers.agrees(node);
        self.peers.mark_able(node);
        self.moved_count += 1;
        self.moved_bytes += u64::from(sent.length);
        self.confirm(context, node, sent.offer);
    }

    /// Handles a node's refusal of an offer or a block. Returns true if the node may know a newer
    /// ring version.
    pub(in crate::logic) fn refused(
        &mut self,
        context: &mut ReconcileContext<'_>,
        request_id: RequestId,
        refusal: &Refusal,
    ) -> bool {
        let Some(node) = self.peers.recipient(request_id) else { return false };
        let blocks: Vec<BlockId> = match self.peers.sent(node, request_id) {
            Some(sent) => {
                if matches!(refusal.code, ErrorCode::DiskFull | ErrorCode::Unavailable) {
                    self.peers.mark_unable(node);
                }
                vec![sent.offer.block]
            }
            None => {
                let offers = self.peers.answered(node, request_id).unwrap_or_default();
                offers.iter().map(|offer| offer.block).collect()
            }
        };
        if blocks.is_empty() {
            return false;
        }
        let is_of_block = matches!(
            refusal.code,
            ErrorCode::DiskFull | ErrorCode::WrongDigest | ErrorCode::TooLarge | ErrorCode::Invalid
        );
        for block in blocks {
            match is_of_block {
                true => self.peers.offer_later(node, block, context.now + LONGEST_PAUSE),
                false => self.peers.offer(node, block),
            }
        }
        if !is_of_block {
            self.peers.refuses(context.now, node);
        }
        refusal.code == ErrorCode::StaleRing
    }

    /// Handles a link that broke or was reconnected, which loses its pending requests.
    pub(in crate::logic) fn link_lost(&mut self, context: &mut ReconcileContext<'_>, link: Link) {
        for node in self.peers.nodes_at(link) {
            self.peers.fail(context, node);
        }
    }
}
