//! The replica check's state for each other storage node: the blocks that are offered, requested
//! and in flight.
//!
//! This module knows nothing about checks and owners. The caller chooses which blocks to offer to
//! which node.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use node::logic::network::{Link, Peer as NetworkPeer};
use proto::ids::{BlockId, NodeId, RequestId};
use proto::time::{Duration, Instant};

use super::context::ReconcileContext;
use crate::logic::Ticket;

/// The largest number of nodes that get blocks at the same time.
const LINKS: usize = 128;

/// The timeout for answering an offer or storing a block, which is longer than a typical disk
/// stall.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(5_000);

/// The maximum number of blocks in flight to one node.
pub(super) const IN_FLIGHT: usize = 8;

/// The limit on the bytes in flight to all nodes, which bounds their memory use.
const BYTES_IN_FLIGHT: u64 = 64 << 20;

/// The delay after the first failure. It doubles up to [`LONGEST_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_millis(50);

/// The maximum delay before a retry.
pub(super) const LONGEST_PAUSE: Duration = Duration::from_millis(2_000);

/// The delay before a peer tries again to get a link when all are in use.
const LINK_PAUSE: Duration = Duration::from_millis(100);

/// A block as it was offered. A reply counts only while the block still has these values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Offer {
    pub(super) block: BlockId,
    pub(super) stamp: u64,
    pub(super) replica_count: u8,
}

/// An offer request that awaits its reply.
#[derive(Debug)]
pub(super) struct Offered {
    pub(super) request_id: RequestId,
    pub(super) offers: Vec<Offer>,
    deadline: Instant,
}

/// A block that was sent and awaits its confirmation.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sending {
    pub(super) offer: Offer,
    pub(super) length: u32,
    deadline: Instant,
}

/// The state for one other node.
#[derive(Debug, Default)]
pub(super) struct Recipient {
    /// The link that was used last; `None` while it is not this node's turn.
    link: Option<Link>,
    address: String,
    /// The blocks to offer.
    pub(super) queue: BTreeSet<BlockId>,
    /// The blocks to offer later, with their due times.
    later: BTreeSet<(Instant, BlockId)>,
    pub(super) offered: Option<Offered>,
    /// The blocks that the node has requested.
    pub(super) wanted: VecDeque<BlockId>,
    /// The blocks that are being read from disk for the node.
    reading: BTreeMap<Ticket, (Offer, u32)>,
    sending: BTreeMap<RequestId, Sending>,
    failures: u32,
    /// True if the node is unresponsive.
    pub(super) is_unresponsive: bool,
    /// True if the node responds but refused the last block, because its disk is full or has
    /// failed.
    is_unable: bool,
    not_before: Instant,
}

impl Recipient {
    fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.offered.is_none() && !self.is_sending()
    }

    fn is_sending(&self) -> bool {
        !self.wanted.is_empty() || !self.reading.is_empty() || !self.sending.is_empty()
    }

    /// Returns the number of blocks that are being read or sent.
    fn in_flight(&self) -> usize {
        self.reading.len() + self.sending.len()
    }

    /// Returns true if the block is in a pending offer, or is being read or sent.
    fn is_busy_with(&self, block: BlockId) -> bool {
        let offered = self.offered.iter().flat_map(|offered| &offered.offers);
        let read = self.reading.values().map(|(offer, _)| offer);
        let sent = self.sending.values().map(|sending| &sending.offer);
        offered.chain(read).chain(sent).any(|offer| offer.block == block)
    }

    /// Returns true if the node's retry delay has passed.
    pub(super) fn is_ready(&self, now: Instant) -> bool {
        self.not_before <= now
    }

    fn pause(&mut self, now: Instant) {
        let pause = FIRST_PAUSE.times(1 << self.failures.min(10)).0.min(LONGEST_PAUSE.0);
        self.failures = self.failures.saturating_add(1);
        self.not_before = now + Duration(pause);
    }

    /// Queues all pending blocks to be offered again. Returns the bytes that were in flight.
    fn requeue(&mut self) -> u64 {
        let offered = self.offered.take();
        self.queue.extend(offered.iter().flat_map(|it| &it.offers).map(|offer| offer.block));
        self.queue.extend(self.wanted.drain(..));
        let lengths = self.reading.values().map(|(_, length)| *length);
        let lengths = lengths.chain(self.sending.values().map(|sending| sending.length));
        let bytes = lengths.map(u64::from).sum();
        self.queue.extend(std::mem::take(&mut self.reading).values().map(|it| it.0.block));
        self.queue.extend(std::mem::take(&mut self.sending).values().map(|it| it.offer.block));
        bytes
    }

    /// Returns true if an offer can be sent. Requested blocks go first, because the node expects
    /// them.
    pub(super) fn takes_offers(&self) -> bool {
        self.offered.is_none() && self.wanted.len() < IN_FLIGHT && !self.queue.is_empty()
    }

    /// Returns true if a requested block can be sent.
    pub(super) fn takes_blocks(&self) -> bool {
        !self.wanted.is_empty() && self.in_flight() < IN_FLIGHT
    }

    /// Returns the next deadline. `sends_at` is the earliest time for sending a block to any node.
    fn next_deadline(&self, sends_at: Option<Instant>) -> Option<Instant> {
        let offered = self.offered.as_ref().map(|offered| offered.deadline);
        let sending = self.sending.values().map(|sending| sending.deadline).min();
        let later = self.later.first().map(|(due, _)| *due);
        let asks = self.takes_offers().then_some(self.not_before);
        let sends =
            if self.takes_blocks() { sends_at.map(|at| at.max(self.not_before)) } else { None };
        [offered, sending, later, asks, sends].into_iter().flatten().min()
    }
}

/// The state for all nodes that the replica check has needed so far.
#[derive(Debug, Default)]
pub(super) struct Recipients {
    next_request: u64,
    by_node: BTreeMap<NodeId, Recipient>,
    /// The total bytes of the blocks that are being read or sent.
    bytes_in_flight: u64,
}

impl Recipients {
    /// Returns true if another block may be put in flight.
    pub(super) fn has_space(&self) -> bool {
        self.bytes_in_flight < BYTES_IN_FLIGHT
    }

    /// Returns the nodes that have been needed so far.
    pub(super) fn nodes(&self) -> Vec<NodeId> {
        self.by_node.keys().copied().collect()
    }

    pub(super) fn get(&mut self, node: NodeId) -> &mut Recipient {
        self.by_node.entry(node).or_default()
    }

    pub(super) fn is_unresponsive(&self, node: NodeId) -> bool {
        self.by_node.get(&node).is_some_and(|peer| peer.is_unresponsive)
    }

    /// Returns true if any node is stuck.
    pub(super) fn has_stuck(&self) -> bool {
        self.by_node.keys().any(|&node| self.is_stuck(node))
    }

    /// Returns true if the node is unresponsive or unable to store blocks.
    pub(super) fn is_stuck(&self, node: NodeId) -> bool {
        self.by_node.get(&node).is_some_and(|peer| peer.is_unresponsive || peer.is_unable)
    }

    /// Marks the node as unable to store blocks.
    pub(super) fn mark_unable(&mut self, node: NodeId) {
        self.get(node).is_unable = true;
    }

    /// Marks the node as able to store blocks.
    pub(super) fn mark_able(&mut self, node: NodeId) {
        self.get(node).is_unable = false;
    }

    /// Queues a block to be offered to a node.
    pub(super) fn offer(&mut self, node: NodeId, block: BlockId) {
        self.get(node).queue.insert(block);
    }

    /// Queues a block to be offered to a node at `due`.
    pub(super) fn offer_later(&mut self, node: NodeId, block: BlockId, due: Instant) {
        self.get(node).later.insert((due, block));
    }

    /// Removes a block from a node's queue. Returns false if the block is already in flight.
    pub(super) fn withdraw(&mut self, node: NodeId, block: BlockId) -> bool {
        let Some(peer) = self.by_node.get_mut(&node) else { return true };
        if peer.is_busy_with(block) {
            return false;
        }
        peer.queue.remove(&block);
        true
    }

    /// Discards all queued and pending blocks.
    pub(super) fn restart(&mut self) {
        for peer in self.by_node.values_mut() {
            peer.requeue();
            peer.queue.clear();
            peer.later.clear();
        }
        self.bytes_in_flight = 0;
    }

    /// Queues the offers that are due, and fails the nodes that timed out. Returns true if any node
    /// timed out.
    pub(super) fn tick(&mut self, context: &mut ReconcileContext<'_>) -> bool {
        let now = context.now;
        let mut late = Vec::new();
        for (&node, peer) in &mut self.by_node {
            while let Some(&(due, block)) = peer.later.first()
                && due <= now
            {
                peer.later.pop_first();
                peer.queue.insert(block);
            }
            let offered = peer.offered.iter().map(|offered| offered.deadline);
            let sending = peer.sending.values().map(|sending| sending.deadline);
            if offered.chain(sending).any(|deadline| deadline <= now) {
                late.push(node);
            }
        }
        let has_late = !late.is_empty();
        for node in late {
            self.fail(context, node);
        }
        has_late
    }

    /// Marks a node as unresponsive, closes its link, and queues its pending blocks for a retry.
    pub(super) fn fail(&mut self, context: &mut ReconcileContext<'_>, node: NodeId) {
        let Some(peer) = self.by_node.get_mut(&node) else { return };
        if let Some(link) = peer.link.take() {
            context.peers.close(link, context.effects);
        }
        peer.is_unresponsive = true;
        peer.pause(context.now);
        self.bytes_in_flight = self.bytes_in_flight.saturating_sub(peer.requeue());
    }

    /// Fails a node that has no known address.
    pub(super) fn unreachable(&mut self, context: &mut ReconcileContext<'_>, node: NodeId) {
        self.fail(context, node);
        self.get(node).not_before = context.now + LONGEST_PAUSE;
    }

    /// Returns the link to a node at `address`, and opens it if necessary. Returns `None` and
    /// schedules a retry if all links are in use.
    pub(super) fn link(
        &mut self,
        context: &mut ReconcileContext<'_>,
        node: NodeId,
        address: &str,
    ) -> Option<Link> {
        let peer = self.by_node.get_mut(&node)?;
        if peer.address != address {
            address.clone_into(&mut peer.address);
            if peer.link.take().is_some() {
                self.bytes_in_flight = self.bytes_in_flight.saturating_sub(peer.requeue());
            }
        }
        if peer.link.is_none()
            && self.by_node.values().filter(|peer| peer.link.is_some()).count() >= LINKS
        {
            let Some(idle) = self.by_node.values_mut().find(|it| it.link.is_some() && it.is_idle())
            else {
                self.get(node).not_before = context.now + LINK_PAUSE;
                return None;
            };
            idle.link = None;
        }
        let link = context.peers.link(context.now, address, context.effects);
        self.get(node).link = Some(link);
        Some(link)
    }

    /// Returns the nodes that last used this link.
    pub(super) fn nodes_at(&self, link: Link) -> Vec<NodeId> {
        let on_link = self.by_node.iter().filter(|(_, peer)| peer.link == Some(link));
        on_link.map(|(node, _)| *node).collect()
    }

    /// Returns the node to which an open request went.
    pub(super) fn recipient(&self, request_id: RequestId) -> Option<NodeId> {
        let has_it = |peer: &Recipient| {
            peer.sending.contains_key(&request_id)
                || peer.offered.as_ref().is_some_and(|it| it.request_id == request_id)
        };
        self.by_node.iter().find(|(_, peer)| has_it(peer)).map(|(node, _)| *node)
    }

    fn request(&mut self) -> RequestId {
        self.next_request += 1;
        RequestId(self.next_request)
    }

    /// Records an offer request and returns its ID.
    pub(super) fn offers_sent(
        &mut self,
        now: Instant,
        node: NodeId,
        offers: Vec<Offer>,
    ) -> RequestId {
        let request_id = self.request();
        let deadline = now + ANSWER_TIMEOUT;
        self.get(node).offered = Some(Offered { request_id, offers, deadline });
        request_id
    }

    /// Takes the offers that a reply refers to. Returns `None` if that request is not pending.
    pub(super) fn answered(&mut self, node: NodeId, request_id: RequestId) -> Option<Vec<Offer>> {
        let peer = self.by_node.get_mut(&node)?;
        peer.offered.take_if(|it| it.request_id == request_id).map(|offered| offered.offers)
    }

    /// Clears a node's failure state after it replied at the same ring version.
    pub(super) fn agrees(&mut self, node: NodeId) {
        let peer = self.get(node);
        (peer.failures, peer.is_unresponsive, peer.not_before) = (0, false, Instant(0));
    }

    /// Backs off from a node that responded with a refusal.
    pub(super) fn refuses(&mut self, now: Instant, node: NodeId) {
        let peer = self.get(node);
        peer.is_unresponsive = false;
        peer.pause(now);
    }

    /// Records that a block is being read for a node.
    pub(super) fn reads(&mut self, node: NodeId, ticket: Ticket, offer: Offer, length: u32) {
        self.bytes_in_flight += u64::from(length);
        self.get(node).reading.insert(ticket, (offer, length));
    }

    /// Records that a read has finished. Returns the peer and request ID for sending the block, or
    /// `None` if it cannot or need not be sent.
    pub(super) fn read(
        &mut self,
        context: &mut ReconcileContext<'_>,
        node: NodeId,
        ticket: Ticket,
        is_there: bool,
    ) -> Option<(NetworkPeer, RequestId)> {
        let peer = self.by_node.get_mut(&node)?;
        let (offer, length) = peer.reading.remove(&ticket)?;
        if peer.link.is_none() || !is_there {
            self.bytes_in_flight = self.bytes_in_flight.saturating_sub(u64::from(length));
            return None;
        }
        // Another part of this node may have closed the link while the block was read.
        let link =
            *peer.link.insert(context.peers.link(context.now, &peer.address, context.effects));
        let request_id = self.request();
        let sending = Sending { offer, length, deadline: context.now + ANSWER_TIMEOUT };
        self.get(node).sending.insert(request_id, sending);
        Some((NetworkPeer::Link(link), request_id))
    }

    /// Takes the sent block that a reply refers to. Returns `None` if that request is not pending.
    pub(super) fn sent(&mut self, node: NodeId, request_id: RequestId) -> Option<Sending> {
        let sending = self.by_node.get_mut(&node)?.sending.remove(&request_id)?;
        self.bytes_in_flight = self.bytes_in_flight.saturating_sub(u64::from(sending.length));
        Some(sending)
    }

    /// Returns the next deadline. `ready_at` is when the throttle allows the next block.
    pub(super) fn next_deadline(&self, ready_at: Instant) -> Option<Instant> {
        let sends_at = self.has_space().then_some(ready_at);
        self.by_node.values().filter_map(|peer| peer.next_deadline(sends_at)).min()
    }

    pub(super) fn check_invariants(&self) {
        let mut bytes = 0;
        for peer in self.by_node.values() {
            assert!(peer.in_flight() <= IN_FLIGHT, "more blocks on their way than may be");
            assert!(peer.link.is_some() || peer.sending.is_empty(), "sent without a link");
            let read = peer.reading.values().map(|(_, length)| u64::from(*length));
            bytes += read.sum::<u64>();
            bytes += peer.sending.values().map(|it| u64::from(it.length)).sum::<u64>();
        }
        assert_eq!(bytes, self.bytes_in_flight, "bytes on their way");
    }
}
