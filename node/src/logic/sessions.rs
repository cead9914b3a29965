//! Manages a node's connections without doing I/O.
//!
//! This module handles `hello` in both directions, generations, sequence numbers, malformed and
//! late records, `ping`, and the bounded send queues. Real sockets and the simulator both drive it
//! by carrying frames along [`Route`]s. It does not interpret the tiers' records. See
//! [`super::calls`] for retries, and `guard.rs` for the keys of a closed cluster.
//!
//! Each direction of a connection has its own generation. A receiver can therefore recognise a
//! record from an earlier connection, even if the transport delivers old bytes.

mod guard;
mod inbound;
mod links;
mod namesakes;
mod state;
#[cfg(test)]
mod tests;
mod trust;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use proto::access::PublicKey;
use proto::catalogue::PROTOCOL_VERSION;
use proto::ids::{ClusterId, Generation, NodeId, RequestId};
use proto::messages::session::{ErrorReply, Hello, Ping, Pong};
use proto::record::{Envelope, Message, Record, RecordError, encode};
use proto::status::{ErrorCode, Role};
use proto::time::{Duration, Instant};

use self::state::{InboundState, LinkState};
use self::trust::Guard;
use super::counters::Counters;
use super::network::{
    Dismissal, Greeting, Identity, Inbound, Introduction, Link, NetworkEffect, NetworkEvent,
    NetworkLimits, Peer, RoutingId, Sender,
};
use super::outgoing::{Outgoing, Queued};

/// The time to wait for the reply to a sent `hello` before resending it.
const HELLO_RETRY: Duration = Duration::from_secs(2);

/// The number of malformed records after which the rest of a frame is skipped.
const ANSWERED_ERRORS_PER_FRAME: u32 = 8;

/// The connection on which a frame arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source<'a> {
    /// The socket of a link in the given generation.
    Link(Link, Generation),
    /// The bound socket, with the sender's routing ID.
    Bound(&'a [u8]),
    /// The bound socket of a closed cluster, with the sender's routing ID and its proven key.
    Keyed(&'a [u8], PublicKey),
}

/// The destination of a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Route {
    /// The socket of a link in the given generation.
    Link(Link, Generation),
    /// The bound socket, with the recipient's routing ID.
    Bound(Inbound, RoutingId),
}

impl Route {
    /// Returns the peer that the route leads to.
    #[must_use]
    pub fn peer(&self) -> Peer {
        match self {
            Route::Link(link, _) => Peer::Link(*link),
            Route::Bound(inbound, _) => Peer::Inbound(*inbound),
        }
    }
}

/// An operation that the owner of the sockets must perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SocketChange {
    /// Opens a socket for a link. A socket of an earlier generation is closed at once.
    Open {
        link: Link,
        /// The generation of the socket's frames.
        generation: Generation,
        /// The address to connect to.
        address: String,
    },
    /// Sends as many queued frames as the socket accepts, then closes it.
    Close {
        link: Link,
        /// The frames that were queued, in order.
        last_frames: Vec<Vec<u8>>,
    },
}

/// Returns true if the list `now` has an address that `before` lacks.
fn has_new_address(before: &str, now: &str) -> bool {
    let is_new = |address: &str| !before.split(',').any(|known| known == address);
    before != now && now.split(',').any(|address| !address.is_empty() && is_new(address))
}

/// The callback that receives events.
type Deliver<'a> = dyn FnMut(NetworkEvent<'_>) + 'a;

/// The connections of one node.
///
/// The driver must:
/// - call [`Sessions::take_frame`] until it returns `None`, after each batch of
///   [`Sessions::receive`], [`Sessions::perform`] and [`Sessions::tick`] calls;
/// - put back any frame that a socket refuses, and call [`Sessions::unblock`] once the socket has
///   room;
/// - call `tick` at [`Sessions::next_deadline`].
#[derive(Debug)]
pub struct Sessions {
    identity: Identity,
    introduction: Introduction,
    /// The order to stop that a peer gave, until the driver takes it.
    dismissal: Option<Dismissal>,
    greeting: Greeting,
    limits: NetworkLimits,
    /// The number of generations assigned so far, to links and inbound sessions.
    opened: u32,
    links: BTreeMap<Link, LinkState>,
    /// The times at which to resend unanswered `hello`s.
    hello_due: BTreeSet<(Instant, Link)>,
    inbound: BTreeMap<Inbound, InboundState>,
    last_inbound: u64,
    routes: BTreeMap<RoutingId, Inbound>,
    /// The newest session of each node that uses generations. The key is included, so that no key
    /// can end the session of another by naming its node.
    nodes: BTreeMap<(Option<PublicKey>, NodeId), Inbound>,
    /// The clients and then the tier nodes, each with the longest idle first.
    idle: BTreeSet<(bool, u64, Inbound)>,
    frames_heard: u64,
    /// The time of the last frame.
    now: Instant,
    /// Peers with frames to send, in round-robin order.
    ready: VecDeque<Peer>,
    overflowing: Vec<Peer>,
    /// Links whose socket could not be opened, with the reason.
    unopened: Vec<(Link, ErrorCode, String)>,
    /// `None` in an open cluster.
    guard: Option<Guard>,
    counters: Counters,
}

impl Sessions {
    /// Creates the state of a node without connections.
    #[must_use]
    pub fn new(identity: Identity, limits: NetworkLimits) -> Sessions {
        Sessions {
            identity,
            introduction: Introduction::default(),
            dismissal: None,
            now: Instant(0),
            greeting: Greeting::default(),
            limits,
            opened: 0,
            links: BTreeMap::new(),
            hello_due: BTreeSet::new(),
            inbound: BTreeMap::new(),
            last_inbound: 0,
            routes: BTreeMap::new(),
            nodes: BTreeMap::new(),
            idle: BTreeSet::new(),
            frames_heard: 0,
            ready: VecDeque::new(),
            overflowing: Vec::new(),
            unopened: Vec::new(),
            guard: None,
            counters: Counters::default(),
        }
    }

    /// Returns this node's identity.
    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Sets the introduction for future `hello`s.
    pub fn introduce(&mut self, introduction: Introduction) {
        self.introduction = introduction;
    }

    /// Returns the routing ID for this node's links in an open cluster. Each process has its own,
    /// because the newest connection with an ID takes the replies from the others.
    #[must_use]
    pub fn routing_id(&self) -> RoutingId {
        RoutingId::of(NodeId(self.identity.node.0 ^ self.introduction.start))
    }

    /// Takes the order to stop, if a peer gave one.
    pub fn take_dismissal(&mut self) -> Option<Dismissal> {
        self.dismissal.take()
    }

    /// Returns the totals since the start.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Sets the values for future `hello` replies.
    ///
    /// If the greeting lists a new master, connected peers receive it too, because they may outlive
    /// all the masters that they know.
    pub fn set_greeting(&mut self, greeting: Greeting) {
        let is_more = has_new_address(&self.greeting.masters, &greeting.masters);
        self.greeting = greeting;
        if is_more {
            let reported: Vec<Inbound> = self.nodes.values().copied().collect();
            reported.into_iter().for_each(|inbound| self.answer_hello(inbound, RequestId(0)));
        }
    }

    /// Sets the cluster of a node that did not know it at startup.
    pub fn set_cluster(&mut self, cluster: ClusterId) {
        self.identity.cluster = cluster;
    }

    /// Sets the address that this node advertises.
    pub fn set_address(&mut self, address: String) {
        self.identity.address = address;
    }

    /// Returns the bytes queued for a peer, or 0 if the peer is gone.
    #[must_use]
    pub fn queued_bytes(&self, peer: Peer) -> usize {
        match peer {
            Peer::Link(link) => self.links.get(&link).map_or(0, |it| it.outgoing.bytes()),
            Peer::Inbound(inbound) => {
                self.inbound.get(&inbound).map_or(0, |it| it.outgoing.bytes())
            }
        }
    }

    /// Performs an effect and returns the socket operation that it requires, if any.
    #[must_use]
    pub fn perform(&mut self, now: Instant, effect: NetworkEffect) -> Option<SocketChange> {
        match effect {
            NetworkEffect::Open { link, address } => Some(self.open(now, link, address)),
            NetworkEffect::Close { link } => self.close(link),
            NetworkEffect::Send { to, record } => {
                self.send(to, record);
                None
            }
        }
    }

    /// Queues an encoded record. The driver never learns whether it is sent, lost with its
    /// connection, or dropped and counted.
    pub fn send(&mut self, to: Peer, record: Vec<u8>) {
        let Some(outgoing) = outgoing_of(&mut self.links, &mut self.inbound, to) else {
            self.counters.unroutable += 1;
            return;
        };
        match outgoing.push(record) {
            Queued::Yes => self.counters.records_queued += 1,
            Queued::BeganOverflowing => {
                self.counters.overflowed += 1;
                self.overflowing.push(to);
            }
            Queued::Overflowing => self.counters.overflowed += 1,
        }
        if !outgoing.listed && !outgoing.blocked {
            outgoing.listed = true;
            self.ready.push_back(to);
        }
    }

    /// Returns true if a frame may wait behind those of other peers: this node is a master, and the
    /// sender is a worker. A sender without a session counts as one, unless its `hello` says otherwise.
    #[must_use]
    pub fn is_less_urgent(&self, routing_id: &[u8], frame: &[u8]) -> bool {
        let session = || self.inbound.get(self.routes.get(routing_id)?)?.session;
        let claimed = || Role::from_wire(Record::first(frame).ok()?.read::<Hello>().ok()?.role);
        let role = || session().map(|it| it.sender.role).or_else(claimed);
        self.identity.role == Role::Master && role().is_none_or(|it| it == Role::Worker)
    }

    /// Handles an incoming frame.
    pub fn receive(
        &mut self,
        now: Instant,
        source: Source<'_>,
        frame: &[u8],
        deliver: &mut Deliver<'_>,
    ) {
        self.counters.frames_received += 1;
        self.now = now;
        match source {
            Source::Link(link, generation) => {
                self.receive_on_link(now, link, generation, frame, deliver);
            }
            Source::Bound(_) if self.guard.is_some() => {
                self.log_refusal(now, &"unknown", "a frame came without a key");
            }
            Source::Bound(id) => self.receive_inbound(now, (id, None), frame, deliver),
            Source::Keyed(id, key) => self.receive_inbound(now, (id, Some(key)), frame, deliver),
        }
    }

    /// Resends unanswered `hello`s, and reports overflowing queues and links that failed to open.
    pub fn tick(&mut self, now: Instant, deliver: &mut Deliver<'_>) {
        for peer in std::mem::take(&mut self.overflowing) {
            deliver(NetworkEvent::Overflowing { peer });
        }
        for (link, code, text) in std::mem::take(&mut self.unopened) {
            self.refused(link, code, text, deliver);
        }
        self.tick_guard(now, deliver);
        self.repeat_hellos(now);
    }

    /// Records that a [`SocketChange::Open`] failed. The next tick reports the link as refused.
    pub fn not_opened(&mut self, link: Link, code: ErrorCode, text: String) {
        self.unopened.retain(|(it, ..)| *it != link);
        self.unopened.push((link, code, text));
    }

    /// Returns the time at which [`Sessions::tick`] is next due.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        if !self.overflowing.is_empty() || !self.unopened.is_empty() {
            return Some(Instant::default());
        }
        let guard = self.guard.as_ref().and_then(Guard::next_deadline);
        self.hello_due.first().map(|(due, _)| *due).into_iter().chain(guard).min()
    }

    /// Returns the next frame to send and its route. Each peer's frames stay in order, and peers
    /// take turns.
    pub fn take_frame(&mut self) -> Option<(Route, Vec<u8>)> {
        while let Some(peer) = self.ready.pop_front() {
            let route = match peer {
                Peer::Link(link) => {
                    self.links.get(&link).map(|it| Route::Link(link, it.outgoing.generation()))
                }
                Peer::Inbound(inbound) => {
                    self.inbound.get(&inbound).map(|it| Route::Bound(inbound, it.route.clone()))
                }
            };
            let outgoing = outgoing_of(&mut self.links, &mut self.inbound, peer);
            let (Some(route), Some(outgoing)) = (route, outgoing) else { continue };
            outgoing.listed = false;
            if let Some(frame) = outgoing.pop() {
                if !outgoing.is_empty() {
                    outgoing.listed = true;
                    self.ready.push_back(peer);
                }
                self.counters.frames_sent += 1;
                return Some((route, frame));
            }
        }
        None
    }

    /// Requeues the last frame that [`Sessions::take_frame`] returned for `route`, because the
    /// socket is full. The peer's frames wait until [`Sessions::unblock`].
    pub fn put_back(&mut self, route: &Route, frame: Vec<u8>) {
        self.counters.frames_sent -= 1;
        match self.outgoing_at(route) {
            Some(outgoing) => {
                outgoing.put_back(frame);
                outgoing.blocked = true;
                outgoing.listed = false;
                let peer = route.peer();
                self.ready.retain(|it| *it != peer);
            }
            None => self.counters.unroutable += 1,
        }
    }

    /// Resumes sending to a peer whose socket has room again.
    pub fn unblock(&mut self, peer: Peer) {
        if let Some(outgoing) = outgoing_of(&mut self.links, &mut self.inbound, peer) {
            outgoing.blocked = false;
            if !outgoing.is_empty() && !outgoing.listed {
                outgoing.listed = true;
                self.ready.push_back(peer);
            }
        }
    }

    /// Drops the queued frames of a peer that the transport cannot reach. The session stays,
    /// because the peer may resume its connection.
    pub fn unreachable(&mut self, route: &Route) {
        self.counters.frames_sent -= 1;
        self.counters.unroutable += 1;
        if let Some(outgoing) = self.outgoing_at(route) {
            let dropped = outgoing.clear() as u64;
            outgoing.blocked = false;
            self.counters.unroutable += dropped;
        }
    }

    fn outgoing_at(&mut self, route: &Route) -> Option<&mut Outgoing> {
        let outgoing = outgoing_of(&mut self.links, &mut self.inbound, route.peer())?;
        match route {
            Route::Link(_, generation) if *generation != outgoing.generation() => None,
            Route::Link(..) | Route::Bound(..) => Some(outgoing),
        }
    }

    /// Returns an unused generation.
    ///
    /// After 2^32 generations (half a day at 100,000 connections per second) the last one is
    /// reused. This only loses the protection against late records.
    fn next_generation(&mut self) -> Generation {
        self.opened = self.opened.saturating_add(1);
        Generation::of(self.identity.incarnation, self.opened)
    }

    fn deliver_record(&mut self, sender: Sender, record: Record<'_>, deliver: &mut Deliver<'_>) {
        if record.message_type() == Ping::TYPE {
            let envelope = Envelope { request_id: record.request_id().0, ..Default::default() };
            self.send(sender.peer, encode(&Pong { envelope, ..Default::default() }, &[]));
            return;
        }
        self.counters.records_delivered += 1;
        deliver(NetworkEvent::Record { sender, record });
    }

    /// Panics if the state is inconsistent.
    pub fn check_invariants(&self) {
        for (link, state) in &self.links {
            state.outgoing.check_invariants();
            self.check_listed(Peer::Link(*link), &state.outgoing);
        }
        for (inbound, state) in &self.inbound {
            state.outgoing.check_invariants();
            self.check_listed(Peer::Inbound(*inbound), &state.outgoing);
            assert_eq!(self.routes.get(&state.route), Some(inbound), "route of {inbound:?}");
            assert!(self.idle.contains(&state.idle_key(*inbound)), "{inbound:?} is not in idle");
        }
        assert!(self.inbound.len() <= self.limits.peers.max(1), "too many peers");
        assert_eq!(self.inbound.len(), self.routes.len(), "routes");
        assert_eq!(self.inbound.len(), self.idle.len(), "idle");
        for ((_, node), inbound) in &self.nodes {
            let state = self.inbound.get(inbound).and_then(|it| it.session.as_ref());
            assert_eq!(state.map(|it| it.sender.node), Some(*node), "newest session of {node}");
        }
        for (_, link) in &self.hello_due {
            assert!(self.links.contains_key(link), "{link:?} waits for hello and is not open");
        }
    }

    fn check_listed(&self, peer: Peer, outgoing: &Outgoing) {
        let listed = self.ready.iter().filter(|it| **it == peer).count();
        assert_eq!(listed, usize::from(outgoing.listed), "{peer:?} in the list of the ready");
        assert!(
            outgoing.is_empty() || outgoing.listed || outgoing.blocked,
            "{peer:?} has frames that nobody takes"
        );
    }
}

fn outgoing_of<'a>(
    links: &'a mut BTreeMap<Link, LinkState>,
    inbound: &'a mut BTreeMap<Inbound, InboundState>,
    peer: Peer,
) -> Option<&'a mut Outgoing> {
    match peer {
        Peer::Link(link) => links.get_mut(&link).map(|it| &mut it.outgoing),
        Peer::Inbound(number) => inbound.get_mut(&number).map(|it| &mut it.outgoing),
    }
}

/// Returns the type that a malformed record claims to have, or 0 if unknown.
fn claimed_type(error: RecordError) -> u8 {
    match error {
        RecordError::TooShort { .. } => 0,
        RecordError::HeaderLength { message_type, .. }
        | RecordError::Truncated { message_type, .. }
        | RecordError::TooLong { message_type, .. }
        | RecordError::UnknownType { message_type }
        | RecordError::OtherType { message_type, .. }
        | RecordError::Part { message_type, .. }
        | RecordError::Value { message_type, .. } => message_type,
    }
}

fn is_error_reply(message_type: u8) -> bool {
    message_type == ErrorReply::TYPE
}

/// Returns the reason to refuse a peer with this version and cluster, or `None` if it is
/// compatible.
fn mismatch(
    identity: &Identity,
    role: Role,
    version: u32,
    cluster: ClusterId,
) -> Option<(ErrorCode, String)> {
    if version != PROTOCOL_VERSION {
        let own = identity.role;
        let older = version < PROTOCOL_VERSION;
        let change = if older { role } else { own };
        let text = format!(
            "this {own} speaks protocol version {PROTOCOL_VERSION}, the {role} version {version}: \
             install a newer version of Remuda on the {change}'s side"
        );
        return Some((ErrorCode::OtherVersion, text));
    }
    let own = identity.cluster;
    if !cluster.is_nil() && !own.is_nil() && cluster != own {
        let or_folder = match role {
            Role::Client | Role::Gateway => "",
            Role::Master | Role::Balancer | Role::Worker | Role::Storage => {
                " or another data folder"
            }
        };
        let text = format!(
            "this {} belongs to cluster {own}, the {role} to {cluster}: give the {role} an address \
             of its own cluster{or_folder}",
            identity.role
        );
        return Some((ErrorCode::OtherCluster, text));
    }
    None
}
