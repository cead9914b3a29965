//! Fetches blocks from other storage nodes, trying one node after another.
//!
//! This module manages the links to those nodes and the timeouts. See `assembly.rs` for how the
//! blocks are used; the edge verifies their content.

use std::collections::{BTreeMap, VecDeque};

use node::logic::network::{Link, NetworkEffect, Peer};
use proto::ids::{BlockId, NodeId, RequestId, RingVersion};
use proto::messages::file::BlockGet;
use proto::record;
use proto::time::{Duration, Instant};

use super::{Effect, Ticket};

/// The first link number for storage nodes. Lower numbers belong to the masters.
const FIRST_LINK: u32 = 1 << 16;

/// The number of links that are kept open.
const LINKS: usize = 32;

/// The timeout for one node, chosen so that a read tries the next replica within half a second.
const TIMEOUT: Duration = Duration::from_millis(450);

/// Why a fetch failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FetchError {
    /// Every node replied that it does not have the block.
    NotFound,
    /// At least one node was unresponsive.
    Unavailable,
}

/// The nodes that may have a block.
#[derive(Debug, Default)]
pub(super) struct Sources {
    /// The nodes still to try, with their addresses.
    pub(super) nodes: VecDeque<(NodeId, String)>,
    /// Nodes that have the block only if it was stored with extra replicas. They are tried only if
    /// one of `nodes` was unresponsive.
    pub(super) further: VecDeque<(NodeId, String)>,
    /// True if a node that should have the block did not reply; the block may still exist there.
    pub(super) has_silent: bool,
}

impl Sources {
    fn next(&mut self) -> Option<(NodeId, String)> {
        let next = self.nodes.pop_front();
        next.or_else(|| if self.has_silent { self.further.pop_front() } else { None })
    }
}

#[derive(Debug)]
struct Fetch {
    ticket: Ticket,
    block: BlockId,
    /// The other nodes that may have the block.
    rest: Sources,
    /// The node that the current request went to.
    node: NodeId,
    deadline: Instant,
}

/// A fetch that ended without content.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct FetchFailed {
    pub(super) ticket: Ticket,
    pub(super) error: FetchError,
}

/// The fetches in progress.
#[derive(Debug, Default)]
pub(super) struct Fetches {
    next_request: u64,
    next_link: u32,
    links: BTreeMap<NodeId, Link>,
    in_flight: BTreeMap<RequestId, Fetch>,
}

impl Fetches {
    /// Starts fetching a block from `sources`, in order. Returns `None` if a request was sent.
    pub(super) fn begin(
        &mut self,
        now: Instant,
        ticket: Ticket,
        block: BlockId,
        sources: Sources,
        version: RingVersion,
        effects: &mut Vec<Effect>,
    ) -> Option<FetchFailed> {
        let node = NodeId::default();
        let fetch = Fetch { ticket, block, rest: sources, node, deadline: now };
        self.ask_next(now, fetch, version, effects)
    }

    fn ask_next(
        &mut self,
        now: Instant,
        mut fetch: Fetch,
        version: RingVersion,
        effects: &mut Vec<Effect>,
    ) -> Option<FetchFailed> {
        let Some((node, address)) = fetch.rest.next() else {
            let error = match fetch.rest.has_silent {
                true => FetchError::Unavailable,
                false => FetchError::NotFound,
            };
            return Some(FetchFailed { ticket: fetch.ticket, error });
        };
        let link = self.link(node, address, effects);
        self.next_request += 1;
        let request_id = RequestId(self.next_request);
        let get = BlockGet {
            block_uuid: fetch.block.to_wire(),
            ring_version: version.0,
            ..BlockGet::default()
        };
        let mut get = record::encode(&get, &[]);
        record::set_request_id(&mut get, request_id);
        effects.push(Effect::Network(NetworkEffect::Send { to: Peer::Link(link), record: get }));
        fetch.node = node;
        fetch.deadline = now + TIMEOUT;
        self.in_flight.insert(request_id, fetch);
        None
    }

    fn link(&mut self, node: NodeId, address: String, effects: &mut Vec<Effect>) -> Link {
        if let Some(&link) = self.links.get(&node) {
            return link;
        }
        if self.links.len() >= LINKS {
            let is_idle = |node: &NodeId| self.in_flight.values().all(|fetch| fetch.node != *node);
            let idle = self.links.keys().copied().find(is_idle);
            // If every link is in use, the limit is exceeded temporarily.
            if let Some(link) = idle.and_then(|idle| self.links.remove(&idle)) {
                effects.push(Effect::Network(NetworkEffect::Close { link }));
            }
        }
        let link = Link(FIRST_LINK + self.next_link % FIRST_LINK);
        self.next_link = self.next_link.wrapping_add(1);
        self.links.insert(node, link);
        effects.push(Effect::Network(NetworkEffect::Open { link, address }));
        link
    }

    /// Returns the ticket and block of a request that is still pending on `link`.
    pub(super) fn wanted(&self, link: Link, request_id: RequestId) -> Option<(Ticket, BlockId)> {
        let fetch = self.in_flight.get(&request_id)?;
        (self.links.get(&fetch.node) == Some(&link)).then_some((fetch.ticket, fetch.block))
    }

    /// Ends a fetch whose content has arrived, and returns the remaining sources. If the content is
    /// wrong, the caller passes them to [`Fetches::begin`] again.
    pub(super) fn arrived(&mut self, request_id: RequestId) -> Sources {
        let fetch = self.in_flight.remove(&request_id);
        // Wrong content counts as no reply.
        fetch.map(|fetch| Sources { has_silent: true, ..fetch.rest }).unwrap_or_default()
    }

    /// Handles a node's refusal by trying the next node.
    pub(super) fn refused(
        &mut self,
        now: Instant,
        request_id: RequestId,
        is_absent: bool,
        version: RingVersion,
        effects: &mut Vec<Effect>,
    ) -> Option<FetchFailed> {
        let mut fetch = self.in_flight.remove(&request_id)?;
        fetch.rest.has_silent |= !is_absent;
        self.ask_next(now, fetch, version, effects)
    }

    /// Handles a lost link by sending its requests to other nodes.
    pub(super) fn lost(
        &mut self,
        now: Instant,
        link: Link,
        version: RingVersion,
        effects: &mut Vec<Effect>,
    ) -> Vec<FetchFailed> {
        let Some(node) = self.links.iter().find(|it| *it.1 == link).map(|it| *it.0) else {
            return Vec::new();
        };
        self.abandon(now, node, version, effects)
    }

    fn abandon(
        &mut self,
        now: Instant,
        node: NodeId,
        version: RingVersion,
        effects: &mut Vec<Effect>,
    ) -> Vec<FetchFailed> {
        if let Some(link) = self.links.remove(&node) {
            effects.push(Effect::Network(NetworkEffect::Close { link }));
        }
        let its = self.in_flight.iter().filter(|(_, fetch)| fetch.node == node);
        let its: Vec<RequestId> = its.map(|(request_id, _)| *request_id).collect();
        let refused = its.into_iter();
        refused.filter_map(|id| self.refused(now, id, false, version, effects)).collect()
    }

    /// Gives up on nodes whose timeout has expired.
    pub(super) fn tick(
        &mut self,
        now: Instant,
        version: RingVersion,
        effects: &mut Vec<Effect>,
    ) -> Vec<FetchFailed> {
        let late = self.in_flight.values().filter(|fetch| fetch.deadline <= now);
        let mut late: Vec<NodeId> = late.map(|fetch| fetch.node).collect();
        late.dedup();
        let late = late.into_iter();
        late.flat_map(|node| self.abandon(now, node, version, effects)).collect()
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.in_flight.values().map(|fetch| fetch.deadline).min()
    }

    pub(super) fn check_invariants(&self) {
        for fetch in self.in_flight.values() {
            assert!(self.links.contains_key(&fetch.node), "a fetch without its link");
        }
    }

    /// Cancels a fetch. Returns true if it was in progress.
    pub(super) fn cancel(&mut self, ticket: Ticket) -> bool {
        let before = self.in_flight.len();
        self.in_flight.retain(|_, fetch| fetch.ticket != ticket);
        self.in_flight.len() < before
    }
}
