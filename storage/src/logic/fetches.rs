//! Blocks that are fetched from other storage nodes, one node after the other until one has them.
//!
//! Responsible for links to those nodes and for giving up on one that does not answer in time.
//! What the blocks are for is `assembly.rs`'s matter; whether their bytes are right, the edge's.

use std::collections::{BTreeMap, VecDeque};

use node::logic::network::{Link, NetworkEffect, Peer};
use node::logic::peers::Peers;
use proto::ids::{BlockId, NodeId, RequestId, RingVersion};
use proto::messages::file::BlockGet;
use proto::record;
use proto::time::{Duration, Instant};

use super::{Effect, Ticket};

/// How long a node may take: reads go on to another replica within half a second.
const TIMEOUT: Duration = Duration::from_millis(450);

/// Why no node gave a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FetchError {
    /// All that were asked answered that they do not hold it.
    NotFound,
    /// At least one did not answer.
    Unavailable,
}

/// Where a block may be had from.
#[derive(Debug, Default)]
pub(super) struct Sources {
    /// Nodes that are still to be asked, with their addresses.
    pub(super) nodes: VecDeque<(NodeId, String)>,
    /// Those that have it only where it was stored with many replicas: asked where one of the others
    /// gave no answer.
    pub(super) further: VecDeque<(NodeId, String)>,
    /// True where one that should have it gave no answer: then it is not known to be nowhere.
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
    /// Where else it may be had from.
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

/// The fetches that are going on.
#[derive(Debug, Default)]
pub(super) struct Fetches {
    next_request: u64,
    in_flight: BTreeMap<RequestId, Fetch>,
}

impl Fetches {
    /// Asks nodes in their order for a block. `None` where it is on its way.
    pub(super) fn begin(
        &mut self,
        now: Instant,
        ticket: Ticket,
        block: BlockId,
        sources: Sources,
        (peers, version): (&mut Peers, RingVersion),
        effects: &mut Vec<Effect>,
    ) -> Option<FetchFailed> {
        let fetch = Fetch { ticket, block, rest: sources, link: Link(0), deadline: now };
        self.ask_next(now, fetch, (peers, version), effects)
    }

    fn ask_next(
        &mut self,
        now: Instant,
        mut fetch: Fetch,
        (peers, version): (&mut Peers, RingVersion),
        effects: &mut Vec<Effect>,
    ) -> Option<FetchFailed> {
        let Some((_, address)) = fetch.rest.next() else {
            let error = match fetch.rest.has_silent {
                true => FetchError::Unavailable,
                false => FetchError::NotFound,
            };
            return Some(FetchFailed { ticket: fetch.ticket, error });
        };
        let link = peers.link(now, &address, effects);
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
        fetch.link = link;
        fetch.deadline = now + TIMEOUT;
        self.in_flight.insert(request_id, fetch);
        None
    }

    /// The block that a request was for, where it is one that this still waits for.
    pub(super) fn wanted(&self, link: Link, request_id: RequestId) -> Option<(Ticket, BlockId)> {
        let fetch = self.in_flight.get(&request_id)?;
        (fetch.link == link).then_some((fetch.ticket, fetch.block))
    }

    /// The content came; where it turns out to be wrong, [`Fetches::begin`] is called again with
    /// what this returns.
    pub(super) fn arrived(&mut self, request_id: RequestId) -> Sources {
        let fetch = self.in_flight.remove(&request_id);
        // Content that turns out to be wrong is as good as no answer.
        fetch.map(|fetch| Sources { has_silent: true, ..fetch.rest }).unwrap_or_default()
    }

    /// The node answered that it cannot give the block.
    pub(super) fn refused(
        &mut self,
        now: Instant,
        request_id: RequestId,
        is_absent: bool,
        (peers, version): (&mut Peers, RingVersion),
        effects: &mut Vec<Effect>,
    ) -> Option<FetchFailed> {
        let mut fetch = self.in_flight.remove(&request_id)?;
        fetch.rest.has_silent |= !is_absent;
        self.ask_next(now, fetch, (peers, version), effects)
    }

    /// A link is of no use: what was asked on it is asked elsewhere.
    pub(super) fn lost(
        &mut self,
        now: Instant,
        link: Link,
        (peers, version): (&mut Peers, RingVersion),
        effects: &mut Vec<Effect>,
    ) -> Vec<FetchFailed> {
        peers.close(link, effects);
        let open = self.in_flight.iter().filter(|(_, fetch)| fetch.link == link);
        let open: Vec<RequestId> = open.map(|(request_id, _)| *request_id).collect();
        let refused = open.into_iter();
        refused.filter_map(|id| self.refused(now, id, false, (peers, version), effects)).collect()
    }

    /// Gives up on nodes that did not answer in time.
    pub(super) fn tick(
        &mut self,
        now: Instant,
        (peers, version): (&mut Peers, RingVersion),
        effects: &mut Vec<Effect>,
    ) -> Vec<FetchFailed> {
        let late = self.in_flight.values().filter(|fetch| fetch.deadline <= now);
        let mut late: Vec<Link> = late.map(|fetch| fetch.link).collect();
        late.dedup();
        let late = late.into_iter();
        late.flat_map(|link| self.lost(now, link, (peers, version), effects)).collect()
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.in_flight.values().map(|fetch| fetch.deadline).min()
    }

    /// Forgets a fetch; true where there was one.
    pub(super) fn cancel(&mut self, ticket: Ticket) -> bool {
        let before = self.in_flight.len();
        self.in_flight.retain(|_, fetch| fetch.ticket != ticket);
        self.in_flight.len() < before
    }
}
