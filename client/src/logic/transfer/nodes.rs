//! Tracks the storage nodes of a transfer: their links, their requests in flight, and their
//! timeouts.
//!
//! See [`super::puts`] and [`super::gets`] for the choice of a node for each block.

mod timeouts;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use node::logic::network::{Link, NetworkEffect, Peer};
use proto::ids::{NodeId, RequestId, RingVersion};
use proto::limits::RECEIPTED_BYTES;
use proto::time::{Duration, Instant};

use super::ids::{BlockKey, FetchKey};
use super::pace::{LARGE_BYTES, Pace};
use super::side_links::SideLinks;
use crate::logic::registers::AskKey;

/// The maximum number of content bytes in flight on one link. This is eight blocks, a
/// quarter of a second at 1 Gbit/s, and half of what the session queues for one peer.
const WINDOW_BYTES: u64 = 32 << 20;

/// The maximum number of requests of one kind in flight to one node. This limits small blocks.
const WINDOW_REQUESTS: usize = 4096;

/// The initial window sizes. A storage node syncs many small blocks together, but reads only a few
/// at once for one peer.
const FIRST_PUTS: usize = 512;

const FIRST_GETS: usize = 64;

/// How long a node that reports `unavailable` is retried, which is enough for it to learn a newer
/// ring. After that it is considered cut off, and another node takes its place.
const UNWILLING_TIMEOUT: Duration = Duration::from_secs(1);

/// The time without such a report after which a node gets the full [`UNWILLING_TIMEOUT`] again.
const UNWILLING_FORGOTTEN: Duration = Duration::from_secs(5);

/// The smallest size to which `busy` replies can shrink a window.
const SMALL_WINDOW: usize = 16;

/// The limits to which a slow link raises the timeouts of gets and puts; see [`Pace`].
const LONGEST_GET_TIMEOUT: Duration = Duration::from_secs(20);

const LONGEST_PUT_TIMEOUT: Duration = Duration::from_secs(50);

/// The time after which a late fetch is abandoned.
const GET_LOST: Duration = Duration::from_secs(30);

/// The same for a large block from a node that has answered before. The node may send it together
/// with those of many other readers.
const LARGE_GET_LOST: Duration = Duration::from_secs(120);

/// The time without a reply to a put after which a node counts as dead.
const PUT_TIMEOUT: Duration = Duration::from_secs(3);

/// The initial and the maximum time for which a dead node is skipped. The time doubles with each
/// consecutive failure.
const DEAD_NODE_BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

/// The time after which an idle link is closed. Otherwise every worker would keep a link to every
/// storage node. Reopening costs a round trip.
const IDLE: Duration = Duration::from_secs(60);

/// The same for a worker that has passed a block on. A large file has many such holders.
const HOLDER_IDLE: Duration = Duration::from_secs(5);

/// The time after which a holder that has not accepted the link is given up.
const HOLDER_LOST: Duration = Duration::from_secs(10);

/// A request to a storage node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum NodeRequest {
    /// Report which of these blocks the node has.
    Query(Vec<BlockKey>),
    /// Store a block.
    Put(BlockKey),
    /// Send a block.
    Get(FetchKey),
    /// Read or write a register.
    Register(AskKey),
}

/// A request that a node has not answered.
#[derive(Clone, Debug)]
pub(super) struct InFlight {
    pub(super) asked: NodeRequest,
    bytes: u64,
    since: Instant,
    /// The ring version that the request uses.
    version: RingVersion,
    /// False while the block of a put is read from its source. A slow source is no fault of the node.
    is_sent: bool,
    /// The link of the request, unless that is the main one.
    side: Option<Link>,
}

impl InFlight {
    fn is_large_get(&self) -> bool {
        matches!(self.asked, NodeRequest::Get(_)) && self.bytes >= LARGE_BYTES
    }

    fn is_large_put(&self) -> bool {
        matches!(self.asked, NodeRequest::Put(_)) && self.bytes >= LARGE_BYTES
    }
}

/// One storage node, or a worker that holds blocks.
#[derive(Debug)]
pub(super) struct Node {
    address: String,
    pub(super) link: Option<Link>,
    sides: SideLinks,
    /// The puts and queries in flight. They have a longer timeout than `gets`.
    puts: BTreeMap<RequestId, InFlight>,
    gets: BTreeMap<RequestId, InFlight>,
    /// The overdue fetches, which were also sent to another node.
    late_gets: BTreeMap<RequestId, InFlight>,
    /// The numbers of `puts` and `gets` with a large block.
    large_puts: usize,
    large_gets: usize,
    bytes: u64,
    /// The time at which the oldest of `puts` was last answered. Later puts wait behind it.
    last_put_done: Instant,
    last_heard: Instant,
    last_asked: Instant,
    /// The end of the pause after a `busy` reply. [`Nodes::release`] clears it once it has passed.
    pub(super) held_until: Option<Instant>,
    /// The maximum number of requests in flight. A `busy` reply halves it, and each reply adds one.
    put_window: usize,
    get_window: usize,
    /// The time until which the node counts as dead.
    down_until: Option<Instant>,
    /// The time at which the node first counted as dead, unless it has answered since.
    pub(super) down_since: Option<Instant>,
    /// True if reads should try other nodes first.
    is_suspect: bool,
    /// True if a file of the node was unreadable although the node is on this machine. The node
    /// runs as another user or in another container.
    pub(super) is_closed: bool,
    failures: u32,
    /// For a worker, the time that it may take for a block.
    pub(super) holder_timeout: Option<Duration>,
    /// The time by which a holder may be later still, because this process was late itself.
    allowance: Duration,
    /// The times of the first and the last of a series of `unavailable` replies.
    unwilling: Option<(Instant, Instant)>,
    pub(super) to_query: VecDeque<BlockKey>,
    pub(super) to_get: VecDeque<FetchKey>,
    pub(super) query_in_flight: Option<RequestId>,
}

impl Node {
    fn new(address: String) -> Node {
        Node {
            address,
            link: None,
            sides: SideLinks::default(),
            puts: BTreeMap::new(),
            gets: BTreeMap::new(),
            late_gets: BTreeMap::new(),
            large_puts: 0,
            large_gets: 0,
            last_put_done: Instant::default(),
            bytes: 0,
            last_heard: Instant::default(),
            last_asked: Instant::default(),
            held_until: None,
            put_window: FIRST_PUTS,
            get_window: FIRST_GETS,
            down_until: None,
            down_since: None,
            is_suspect: false,
            is_closed: false,
            failures: 0,
            holder_timeout: None,
            allowance: Duration::ZERO,
            unwilling: None,
            to_query: VecDeque::new(),
            to_get: VecDeque::new(),
            query_in_flight: None,
        }
    }

    /// Returns true if the node counts as dead now.
    pub(super) fn is_down(&self, now: Instant) -> bool {
        self.down_until.is_some_and(|until| now < until)
    }

    pub(super) fn has_answered(&self) -> bool {
        self.last_heard != Instant::default()
    }

    /// Returns true if the window has room to send a block of this size.
    pub(super) fn has_capacity_for_put(&self, now: Instant, bytes: u64) -> bool {
        self.has_capacity(now, bytes, self.puts.len() < self.put_window)
    }

    /// Returns true if the window has room to fetch a block of this size.
    pub(super) fn has_capacity_for_get(&self, now: Instant, bytes: u64) -> bool {
        let count = self.gets.len() + self.late_gets.len();
        self.has_capacity(now, bytes, count < self.get_window)
    }

    /// Returns true if the window has room for a register request. The byte limit does not apply.
    pub(super) fn has_capacity_for_register(&self, now: Instant) -> bool {
        !self.is_held(now) && self.gets.len() + self.late_gets.len() < self.get_window
    }

    /// Checks the byte limit. An idle node accepts any size, so that the largest block is never
    /// stuck.
    fn has_capacity(&self, now: Instant, bytes: u64, is_in_window: bool) -> bool {
        let is_idle = self.puts.is_empty() && self.gets.is_empty() && self.late_gets.is_empty();
        let (_, link_bytes) = self.least_busy_link(now);
        let fits = is_in_window && link_bytes.saturating_add(bytes) <= WINDOW_BYTES;
        !self.is_held(now) && (is_idle || fits)
    }

    /// Returns the side link for the next block, or `None` for the main link, and its bytes in flight.
    fn least_busy_link(&self, now: Instant) -> (Option<Link>, u64) {
        let main_bytes = self.bytes - self.sides.bytes();
        match self.sides.least_busy(now) {
            Some((link, bytes)) if bytes < main_bytes => (Some(link), bytes),
            _ => (None, main_bytes),
        }
    }

    /// Closes the side links. Their requests then time out like those of the main link.
    fn close_sides(&mut self, effects: &mut Vec<NetworkEffect>) {
        self.sides.close(effects);
        let all = [&mut self.puts, &mut self.gets, &mut self.late_gets];
        all.into_iter().flat_map(BTreeMap::values_mut).for_each(|it| it.side = None);
    }

    /// Returns true if sending is paused after a `busy` reply.
    pub(super) fn is_held(&self, now: Instant) -> bool {
        self.held_until.is_some_and(|until| now < until)
    }

    /// Returns the sort key for reads: responsive nodes first, then those with fewer bytes in
    /// flight.
    pub(super) fn read_rank(&self, now: Instant) -> (bool, bool, u64) {
        (self.is_down(now), self.is_suspect, self.bytes)
    }

    /// Returns true if the reply to a late request for this block may be large, and on its way.
    pub(super) fn may_be_sending(&self, now: Instant, key: FetchKey) -> bool {
        self.late_for(now, key).any(|it| it.bytes >= RECEIPTED_BYTES)
    }

    /// Returns true if the reply for this block is late, but not yet a sign of the node's death.
    pub(super) fn is_newly_late(&self, now: Instant, key: FetchKey) -> bool {
        self.late_for(now, key).any(|it| now < it.since + PUT_TIMEOUT)
    }

    /// Returns true if this block is late because it is large, or waits behind a large one.
    pub(super) fn is_sending(&self, now: Instant, key: FetchKey) -> bool {
        self.is_sending_large() && self.late_for(now, key).next().is_some()
    }

    fn late_for(&self, now: Instant, key: FetchKey) -> impl Iterator<Item = &InFlight> {
        let all = self.late_gets.values().filter(move |it| it.asked == NodeRequest::Get(key));
        all.filter(move |it| now < it.since + self.lost_after())
    }

    fn is_sending_large(&self) -> bool {
        let is_alive = self.has_answered() && self.down_since.is_none();
        is_alive && self.late_gets.values().next().is_some_and(InFlight::is_large_get)
    }

    fn lost_after(&self) -> Duration {
        match self.holder_timeout {
            _ if self.is_sending_large() => LARGE_GET_LOST,
            Some(_) if !self.has_answered() => HOLDER_LOST + self.allowance,
            _ => GET_LOST,
        }
    }

    fn first(requests: &BTreeMap<RequestId, InFlight>) -> Option<Instant> {
        requests.first_key_value().map(|(_, request)| request.since)
    }

    /// Returns the first put or query that was sent, and the time of that.
    fn first_put(&self) -> Option<(RequestId, Instant)> {
        self.puts.iter().find(|(_, it)| it.is_sent).map(|(request, it)| (*request, it.since))
    }

    fn idle_deadline(&self) -> Option<Instant> {
        let is_asked = [&self.puts, &self.gets, &self.late_gets].iter().any(|it| !it.is_empty());
        let is_idle = !is_asked && self.to_query.is_empty() && self.to_get.is_empty();
        let last = self.last_heard.max(self.last_asked);
        match self.holder_timeout {
            Some(_) => is_idle.then(|| last + HOLDER_IDLE),
            None => (is_idle && self.link.is_some()).then(|| last + IDLE),
        }
    }

    fn lost_deadline(&self) -> Option<Instant> {
        Node::first(&self.late_gets).map(|since| since + self.lost_after())
    }

    fn window(&mut self, asked: &NodeRequest) -> &mut usize {
        match asked {
            NodeRequest::Get(_) | NodeRequest::Register(_) => &mut self.get_window,
            NodeRequest::Query(_) | NodeRequest::Put(_) => &mut self.put_window,
        }
    }

    fn requests(&mut self, asked: &NodeRequest) -> &mut BTreeMap<RequestId, InFlight> {
        match asked {
            NodeRequest::Get(_) | NodeRequest::Register(_) => &mut self.gets,
            NodeRequest::Query(_) | NodeRequest::Put(_) => &mut self.puts,
        }
    }
}

/// The recently used nodes, by UUID.
#[derive(Debug)]
pub(super) struct Nodes {
    nodes: BTreeMap<NodeId, Node>,
    links: BTreeMap<Link, NodeId>,
    /// The nodes with queued requests.
    waiting: BTreeSet<NodeId>,
    range: Range<u32>,
    last_request: u64,
    /// The ring version that new requests use.
    version: RingVersion,
    get_pace: Pace,
    put_pace: Pace,
    /// The number of workers in the cluster, or 0 if that is not known.
    pub(super) worker_count: u64,
    /// The number of links to a fast node, with the main one.
    pub(super) links_per_node: u8,
    effects: Vec<NetworkEffect>,
}

impl Nodes {
    /// Creates an empty set. Links take their numbers from `range`.
    pub(super) fn new(range: Range<u32>) -> Nodes {
        Nodes {
            nodes: BTreeMap::new(),
            links: BTreeMap::new(),
            waiting: BTreeSet::new(),
            range,
            last_request: 0,
            version: RingVersion(0),
            get_pace: Pace::new(LONGEST_GET_TIMEOUT),
            put_pace: Pace::new(LONGEST_PUT_TIMEOUT),
            worker_count: 0,
            links_per_node: 1,
            effects: Vec::new(),
        }
    }

    pub(super) fn take_effects(&mut self) -> std::vec::Drain<'_, NetworkEffect> {
        self.effects.drain(..)
    }

    pub(super) fn owns(&self, link: Link) -> bool {
        self.range.contains(&link.main().0)
    }

    pub(super) fn node_of(&self, link: Link) -> Option<NodeId> {
        let node = *self.links.get(&link.main())?;
        (link == link.main() || self.nodes.get(&node)?.sides.contains(link)).then_some(node)
    }

    /// Sets the ring version for new requests.
    pub(super) fn set_version(&mut self, version: RingVersion) {
        self.version = version;
    }

    /// Returns true if a request was sent with an older ring version than the current one.
    pub(super) fn is_outdated(&self, node: NodeId, request: RequestId) -> bool {
        let Some(state) = self.nodes.get(&node) else {
            return false;
        };
        let all = [&state.puts, &state.gets, &state.late_gets];
        let found = all.into_iter().find_map(|requests| requests.get(&request));
        found.is_some_and(|it| it.version < self.version)
    }

    /// Returns the recently used nodes.
    pub(super) fn known(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    /// Returns true if the node is known under a different address.
    pub(super) fn has_moved(&self, node: NodeId, address: &str) -> bool {
        self.nodes.get(&node).is_some_and(|state| state.address != address)
    }

    pub(super) fn get(&self, node: NodeId) -> Option<&Node> {
        self.nodes.get(&node)
    }

    pub(super) fn get_mut(&mut self, node: NodeId) -> Option<&mut Node> {
        self.nodes.get_mut(&node)
    }

    /// Returns true if the node is a worker.
    pub(super) fn is_holder(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|it| it.holder_timeout.is_some())
    }

    /// Takes the set of nodes with queued requests.
    pub(super) fn take_waiting(&mut self) -> BTreeSet<NodeId> {
        std::mem::take(&mut self.waiting)
    }

    /// Queues a query whether a node has a block.
    pub(super) fn queue_query(&mut self, node: NodeId, key: BlockKey) {
        if let Some(state) = self.nodes.get_mut(&node) {
            state.to_query.push_back(key);
            self.waiting.insert(node);
        }
    }

    pub(super) fn queue_get(&mut self, node: NodeId, key: FetchKey) {
        if let Some(state) = self.nodes.get_mut(&node) {
            state.to_get.push_back(key);
            self.waiting.insert(node);
        }
    }

    /// Marks a node so that its queues are checked again at the next event.
    pub(super) fn wait_on(&mut self, node: NodeId) {
        self.waiting.insert(node);
    }

    /// Opens a link to the node at `address` unless one is open. Returns `None` if no link number
    /// is free.
    pub(super) fn reach(&mut self, now: Instant, node: NodeId, address: &str) -> Option<&mut Node> {
        let state = self.nodes.entry(node).or_insert_with(|| Node::new(address.to_owned()));
        if state.address != address {
            address.clone_into(&mut state.address);
            state.close_sides(&mut self.effects);
            if let Some(link) = state.link.take() {
                self.links.remove(&link);
                self.effects.push(NetworkEffect::Close { link });
            }
        }
        if state.link.is_none() {
            let mut free = self.range.clone().map(Link);
            let link = free.find(|link| !self.links.contains_key(link))?;
            let address = address.to_owned();
            self.effects.push(NetworkEffect::Open { link, address });
            self.links.insert(link, node);
            // A link whose first request has to wait must not count as idle at once.
            (state.link, state.last_asked) = (Some(link), now);
        }
        Some(state)
    }

    /// Registers a request as in flight and returns its number. [`Nodes::send`] sends it.
    pub(super) fn book(
        &mut self,
        now: Instant,
        node: NodeId,
        asked: NodeRequest,
        bytes: u64,
    ) -> Option<RequestId> {
        let state = self.nodes.get_mut(&node)?;
        self.last_request += 1;
        let request = RequestId(self.last_request);
        // Requests without content stay on the main link, so a side link without bytes is unused.
        let side = if bytes > 0 { state.least_busy_link(now).0 } else { None };
        if let Some(link) = side {
            state.sides.book(link, bytes);
        }
        state.bytes += bytes;
        state.last_asked = now;
        if let NodeRequest::Query(_) = asked {
            state.query_in_flight = Some(request);
        }
        let in_flight =
            InFlight { asked, bytes, since: now, version: self.version, is_sent: false, side };
        state.large_puts += usize::from(in_flight.is_large_put());
        state.large_gets += usize::from(in_flight.is_large_get());
        state.requests(&in_flight.asked).insert(request, in_flight);
        Some(request)
    }

    /// Sends the record of a registered request. Returns false if the request is no longer
    /// registered.
    pub(super) fn send(
        &mut self,
        now: Instant,
        node: NodeId,
        request: RequestId,
        mut record: Vec<u8>,
    ) -> bool {
        let Some(state) = self.nodes.get_mut(&node) else {
            return false;
        };
        let in_flight = match state.puts.get_mut(&request) {
            Some(in_flight) => Some(in_flight),
            None => state.gets.get_mut(&request),
        };
        let Some(in_flight) = in_flight else {
            return false;
        };
        in_flight.since = now;
        in_flight.version = self.version;
        in_flight.is_sent = true;
        let Some(link) = in_flight.side.or(state.link) else {
            return false;
        };
        proto::record::set_request_id(&mut record, request);
        self.effects.push(NetworkEffect::Send { to: Peer::Link(link), record });
        true
    }

    /// Sends a record that needs no reply and may be lost.
    pub(super) fn tell(&mut self, link: Link, record: Vec<u8>) {
        self.effects.push(NetworkEffect::Send { to: Peer::Link(link), record });
    }

    /// Counts content that has come from a node or is stored there. Opens side links if the node is fast.
    pub(super) fn count_content(&mut self, now: Instant, node: NodeId, bytes: u64) {
        if let Some(state) = self.nodes.get_mut(&node)
            && let Some(main) = state.link
            && state.holder_timeout.is_none()
            && state.sides.count(now, bytes)
        {
            state.sides.open(main, self.links_per_node, &state.address, &mut self.effects);
        }
    }

    /// Counts the content of a put that is stored. Call it before [`Nodes::answered`].
    pub(super) fn count_put(&mut self, now: Instant, node: NodeId, request: RequestId) {
        let put = self.nodes.get(&node).and_then(|state| state.puts.get(&request));
        self.count_content(now, node, put.map_or(0, |it| it.bytes));
    }

    pub(super) fn side_link_connected(&mut self, node: NodeId, link: Link) {
        if let Some(state) = self.nodes.get_mut(&node) {
            state.sides.connected(link);
        }
    }

    /// Closes the side links of a node. Returns the requests that must be sent again.
    pub(super) fn side_link_failed(&mut self, now: Instant, node: NodeId) -> Vec<NodeRequest> {
        let Some(state) = self.nodes.get_mut(&node) else { return Vec::new() };
        let all = [&state.puts, &state.gets, &state.late_gets].into_iter().flatten();
        let lost = Vec::from_iter(all.filter_map(|(request, it)| it.side.map(|_| *request)));
        let asked = lost.into_iter().filter_map(|request| self.forget(node, request)).collect();
        if let Some(state) = self.nodes.get_mut(&node) {
            state.sides.give_up(now, &mut self.effects);
        }
        asked
    }

    /// Removes an answered request and grows the window.
    pub(super) fn answered(
        &mut self,
        now: Instant,
        node: NodeId,
        request: RequestId,
    ) -> Option<NodeRequest> {
        self.heard(now, node);
        let asked = self.forget(node, request);
        if let (Some(state), Some(asked)) = (self.nodes.get_mut(&node), &asked) {
            let window = state.window(asked);
            *window = (*window + 1).min(WINDOW_REQUESTS);
        }
        asked
    }

    /// Marks a node as alive after a message from it.
    pub(super) fn heard(&mut self, now: Instant, node: NodeId) {
        if let Some(state) = self.nodes.get_mut(&node) {
            state.last_heard = now;
            state.is_suspect = false;
            state.failures = 0;
            (state.down_until, state.down_since) = (None, None);
        }
    }

    /// Removes a request without a reply.
    pub(super) fn forget(&mut self, node: NodeId, request: RequestId) -> Option<NodeRequest> {
        let state = self.nodes.get_mut(&node)?;
        let in_flight = state.gets.remove(&request);
        state.large_gets -= usize::from(in_flight.as_ref().is_some_and(InFlight::is_large_get));
        let in_flight = in_flight.or_else(|| state.puts.remove(&request));
        let in_flight = in_flight.or_else(|| state.late_gets.remove(&request))?;
        state.large_puts -= usize::from(in_flight.is_large_put());
        state.bytes -= in_flight.bytes;
        if let Some(link) = in_flight.side {
            state.sides.release(link, in_flight.bytes);
        }
        if state.query_in_flight == Some(request) {
            state.query_in_flight = None;
        }
        Some(in_flight.asked)
    }

    /// Handles a `busy` reply: pauses the node and halves its window.
    pub(super) fn hold(&mut self, now: Instant, node: NodeId, asked: &NodeRequest, until: Instant) {
        if let Some(state) = self.nodes.get_mut(&node) {
            // One overfull window causes many `busy` replies, so halve it only once.
            if !state.is_held(now) {
                let window = state.window(asked);
                *window = (*window / 2).max(SMALL_WINDOW);
            }
            state.held_until = state.held_until.max(Some(until));
        }
    }

    /// Records an `unavailable` reply. Returns true if the node should still be retried.
    pub(super) fn should_retry_unavailable(&mut self, now: Instant, node: NodeId) -> bool {
        let Some(state) = self.nodes.get_mut(&node) else {
            return false;
        };
        let since = match state.unwilling {
            Some((since, last)) if now < last + UNWILLING_FORGOTTEN => since,
            _ => now,
        };
        state.unwilling = Some((since, now));
        now < since + UNWILLING_TIMEOUT
    }

    /// Clears the record of `unavailable` replies after a successful put or query.
    pub(super) fn clear_unavailable(&mut self, node: NodeId) {
        if let Some(state) = self.nodes.get_mut(&node) {
            state.unwilling = None;
        }
    }

    /// Pauses sending to the node until the given time.
    pub(super) fn pause(&mut self, node: NodeId, until: Instant) {
        if let Some(state) = self.nodes.get_mut(&node) {
            state.held_until = state.held_until.max(Some(until));
        }
    }

    /// Resumes sending to nodes whose pause has ended.
    pub(super) fn release(&mut self, now: Instant) {
        for (node, state) in &mut self.nodes {
            if state.held_until.is_some_and(|until| now >= until) {
                state.held_until = None;
                self.waiting.insert(*node);
            }
        }
    }

    /// Closes the links that have been idle for too long, and drops their nodes.
    pub(super) fn close_idle(&mut self, now: Instant) {
        // Their time is up long before that of the main link.
        for sides in self.nodes.values_mut().map(|state| &mut state.sides) {
            if sides.idle_deadline().is_some_and(|due| now >= due) {
                sides.close(&mut self.effects);
            }
        }
        let is_idle =
            |_: &NodeId, state: &mut Node| state.idle_deadline().is_some_and(|due| now >= due);
        for link in self.nodes.extract_if(.., is_idle).filter_map(|(_, state)| state.link) {
            self.links.remove(&link);
            self.effects.push(NetworkEffect::Close { link });
        }
    }

    /// Marks a node as dead, closes its link, and returns all of its requests.
    pub(super) fn declare_down(&mut self, now: Instant, node: NodeId) -> Vec<NodeRequest> {
        let Some(state) = self.nodes.get_mut(&node) else {
            return Vec::new();
        };
        let alone = DEAD_NODE_BACKOFF.0.times(1 << state.failures.min(5)).min(DEAD_NODE_BACKOFF.1);
        state.failures = state.failures.saturating_add(1);
        state.down_until = Some(now + alone);
        state.down_since.get_or_insert(now);
        state.is_suspect = true;
        if let Some(link) = state.link.take() {
            self.links.remove(&link);
            self.effects.push(NetworkEffect::Close { link });
        }
        self.take_all(node)
    }

    /// Removes and returns all queued and in-flight requests of a node, and closes its side links.
    pub(super) fn take_all(&mut self, node: NodeId) -> Vec<NodeRequest> {
        let Some(state) = self.nodes.get_mut(&node) else {
            return Vec::new();
        };
        (state.bytes, state.large_puts, state.large_gets) = (0, 0, 0);
        state.sides.close(&mut self.effects);
        state.query_in_flight = None;
        let mut all: Vec<NodeRequest> = std::mem::take(&mut state.puts)
            .into_values()
            .chain(std::mem::take(&mut state.gets).into_values())
            .chain(std::mem::take(&mut state.late_gets).into_values())
            .map(|request| request.asked)
            .collect();
        if !state.to_query.is_empty() {
            all.push(NodeRequest::Query(state.to_query.drain(..).collect()));
        }
        all.extend(state.to_get.drain(..).map(NodeRequest::Get));
        all
    }

    /// Drops all links, which were lost when this client changed its node UUID. Returns their
    /// nodes.
    pub(super) fn lose_links(&mut self) -> Vec<NodeId> {
        let lost: Vec<NodeId> = std::mem::take(&mut self.links).into_values().collect();
        for node in &lost {
            if let Some(state) = self.nodes.get_mut(node) {
                state.link = None;
            }
        }
        lost
    }

    pub(super) fn check_invariants(&self) {
        for (node, state) in &self.nodes {
            let all = [&state.puts, &state.gets, &state.late_gets];
            let bytes: u64 = all.iter().flat_map(|it| it.values()).map(|it| it.bytes).sum();
            assert_eq!(state.bytes, bytes, "bytes to {node}");
            let on_sides = all.iter().flat_map(|it| it.values()).filter(|it| it.side.is_some());
            let side_bytes: u64 = on_sides.map(|it| it.bytes).sum();
            assert_eq!(state.sides.bytes(), side_bytes, "bytes on the side links to {node}");
            let large_gets = state.gets.values().filter(|it| it.is_large_get()).count();
            assert_eq!(state.large_gets, large_gets, "large blocks from {node}");
            let large_puts = state.puts.values().filter(|it| it.is_large_put()).count();
            assert_eq!(state.large_puts, large_puts, "large blocks to {node}");
            let count: usize = all.iter().map(|it| it.len()).sum();
            // Puts and gets have one window each, and one query may be sent in addition.
            assert!(count <= 2 * WINDOW_REQUESTS + 1, "windows of {node}");
            if let Some(link) = state.link {
                assert_eq!(self.links.get(&link), Some(node), "{link:?} is known by its number");
            }
            if let Some(request) = state.query_in_flight {
                assert!(state.puts.contains_key(&request), "the query is in the books");
            }
        }
    }
}
