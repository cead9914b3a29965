//! Fetches blocks from other storage nodes, trying one node after another.
//!
//! This module manages the links to those nodes and the timeouts. See `assembly.rs` for how the
//! blocks are used; the edge verifies their content.

use std::collections::{BTreeMap, VecDeque};

use node::logic::network::{Link, NetworkEffect, Peer};
use node::logic::peers::Peers;
use proto::ids::{BlockId, NodeId, RequestId, RingVersion};
use proto::messages::file::BlockGet;
use proto::record;
use proto::time::{Duration, Instant};

use super::{Effect, Ticket};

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
    pub(super) has_unresponsive: bool,
}

impl Sources {
    fn next(&mut self) -> Option<(NodeId, String)> {
        let next = self.nodes.pop_front();
        next.or_else(|| if self.has_unresponsive { self.further.pop_front() } else { None })
    }
}

#[derive(Debug)]
struct Fetch {
    ticket: Ticket,
    block: BlockId,
    /// The other nodes that may have the block.
    rest: Sources,
    /// The link on which the request was sent.
    link: Link,
    deadline: Instant,
}

/// A fetch that ended without content.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct FetchFailed {
    pub(super) ticket: Ticket,
    pub(super) error: FetchError,
}

/// The way to other nodes: the links to them, and the ring version that requests carry.
pub(super) struct Via<'a> {
    pub(super) peers: &'a mut Peers,
    pub(super) version: RingVersion,
}

/// The fetches in progress.
#[derive(Debug, Default)]
pub(super) struct Fetches {
    next_request: u64,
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
        via: &mut Via<'_>,
        effects: &mut Vec<Effect>,
    ) -> Option<FetchFailed> {
        let fetch = Fetch { ticket, block, rest: sources, link: Link(0), deadline: now };
        self.ask_next(now, fetch, via, effects)
    }

    fn ask_next(
        &mut self,
        now: Instant,
        mut fetch: Fetch,
        via: &mut Via<'_>,
        effects: &mut Vec<Effect>,
    ) -> Option<FetchFailed> {
        let Some((_, address)) = fetch.rest.next() else {
            let error = match fetch.rest.has_unresponsive {
                true => FetchError::Unavailable,
                false => FetchError::NotFound,
            };
            return Some(FetchFailed { ticket: fetch.ticket, error });
        };
        let link = via.peers.link(now, &address, effects);
        self.next_request += 1;
        let request_id = RequestId(self.next_request);
        let get = BlockGet {
            block_uuid: fetch.block.to_wire(),
            ring_version: via.version.0,
            ..BlockGet::default()
        };
        let mut get = record::encode(&get, &[]);
        record::set_request_id(&mut get, request_id);
        effects.push(Effect::Network(NetworkEffect::Send { to: Peer::Link(link), record: get }));
        fetch.link = link;
        fetch.deadline = now + TIMEOUT;
        self.in_flight.insert(request_id, fetch);
        None
    }

    /// Returns the ticket and block of a request that is still pending on `link`.
    pub(super) fn wanted(&self, link: Link, request_id: RequestId) -> Option<(Ticket, BlockId)> {
        let fetch = self.in_flight.get(&request_id)?;
        (fetch.link == link).then_some((fetch.ticket, fetch.block))
    }

    /// Ends a fetch whose content has arrived, and returns the remaining sources. If the content is
    /// wrong, the caller passes them to [`Fetches::begin`] again.
    pub(super) fn arrived(&mut self, request_id: RequestId) -> Sources {
        let fetch = self.in_flight.remove(&request_id);
        // Wrong content counts as no reply.
        fetch.map(|fetch| Sources { has_unresponsive: true, ..fetch.rest }).unwrap_or_default()
    }

    /// Handles a node's refusal by trying the next node.
    pub(super) fn refused(
        &mut self,
        now: Instant,
        request_id: RequestId,
        is_absent: bool,
        via: &mut Via<'_>,
        effects: &mut Vec<Effect>,
    ) -> Option<FetchFailed> {
        let mut fetch = self.in_flight.remove(&request_id)?;
        fetch.rest.has_unresponsive |= !is_absent;
        self.ask_next(now, fetch, via, effects)
    }

    /// Handles a lost link by sending its requests to other nodes.
    pub(super) fn lost(
        &mut self,
        now: Instant,
        link: Link,
        via: &mut Via<'_>,
        effects: &mut Vec<Effect>,
    ) -> Vec<FetchFailed> {
        via.peers.close(link, effects);
        let open = self.in_flight.iter().filter(|(_, fetch)| fetch.link == link);
        let open: Vec<RequestId> = open.map(|(request_id, _)| *request_id).collect();
        let refused = open.into_iter();
        refused.filter_map(|id| self.refused(now, id, false, via, effects)).collect()
    }

    /// Gives up on nodes whose timeout has expired.
    pub(super) fn tick(
        &mut self,
        now: Instant,
        via: &mut Via<'_>,
        effects: &mut Vec<Effect>,
    ) -> Vec<FetchFailed> {
        let late = self.in_flight.values().filter(|fetch| fetch.deadline <= now);
        let mut late: Vec<Link> = late.map(|fetch| fetch.link).collect();
        late.dedup();
        let late = late.into_iter();
        late.flat_map(|link| self.lost(now, link, via, effects)).collect()
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.in_flight.values().map(|fetch| fetch.deadline).min()
    }

    /// Cancels a fetch. Returns true if it was in progress.
    pub(super) fn cancel(&mut self, ticket: Ticket) -> bool {
        let before = self.in_flight.len();
        self.in_flight.retain(|_, fetch| fetch.ticket != ticket);
        self.in_flight.len() < before
    }
}
