//! A node's ZeroMQ sockets: one bound ROUTER, a DEALER per link, and one poll for all.
//!
//! This module moves frames between the sockets and [`Sessions`], and waits
//! without spinning. See [`Sessions`] for decoding, validation and queueing. One thread owns the
//! [`Network`]; other threads use its [`Waker`].

mod backlog;
mod frames;
pub mod group;
mod handshakes;
mod probe;
mod resolver;
mod sockets;

use std::collections::BTreeMap;

use proto::access::{Permit, key_of, with_key, without_key};
use proto::ids::{ClusterId, Generation, LogIndex};
use proto::status::ErrorCode;
use proto::time::{Duration, Instant};
use rustix::event::{PollFd, PollFlags, Timespec};

use self::backlog::Backlog;
use self::handshakes::{Gate, Handshake, Watched, key_of_frame};
use self::probe::Probe;
use self::resolver::Resolver;
pub use self::resolver::{connect_once, listen_once, resolve};
pub(crate) use self::sockets::bind;
pub use self::sockets::curve_threads;
use crate::clock::Clock;
use crate::exposure;
use crate::exposure::{Exposed, Exposure};
use crate::keys::Credentials;
use crate::logic::access::AccessList;
use crate::logic::counters::Counters;
use crate::logic::network::{
    Dismissal, Greeting, Identity, Introduction, Link, NetworkEffect, NetworkEvent, NetworkLimits,
    Peer,
};
use crate::logic::sessions::{Route, Sessions, SocketChange, Source};
use crate::polled::Polled;
use crate::waker::Waker;

/// The limits on frames and bytes read from one socket before moving to the next.
const READ_FRAMES: u32 = 64;

const READ_BYTES: usize = 4 << 20;

/// The size from which frames go to libzmq without a copy. Below it, a copy is estimated to be
/// cheaper than the bookkeeping.
const UNCOPIED_BYTES: usize = 1 << 10;

/// The first delay before retrying a full inbound peer; it doubles up to `LONGEST_RETRY`. The bound
/// socket does not signal when a peer has room again.
const FIRST_RETRY: Duration = Duration::from_millis(1);

const LONGEST_RETRY: Duration = Duration::from_millis(50);

/// The time that a closed socket gets to send its remaining frames.
const LINGER_MS: i32 = 1_000;

/// The time after which a link that neither accepts nor delivers frames gets a new socket. After a
/// protocol error, libzmq silently stops reconnecting a socket.
const STALLED: Duration = Duration::from_secs(10);

/// The maximum links per libzmq context. A context allows 1,023 sockets, including closed ones that
/// still linger.
const LINKS_PER_CONTEXT: usize = 512;

/// An error in setting up a node's network.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// The address is reachable from other machines or is invalid.
    #[error(transparent)]
    Exposed(#[from] Exposed),
    /// The socket cannot be created or bound.
    #[error("bind {address}")]
    Bind {
        /// The address as given.
        address: String,
        /// The libzmq error.
        source: zmq::Error,
    },
    /// The waker's event descriptor cannot be created.
    #[error("make an event descriptor")]
    Waker(#[source] std::io::Error),
}

/// A node's sockets.
pub struct Network {
    sessions: Sessions,
    clock: Clock,
    waker: Waker,
    bound: Option<Bound>,
    links: BTreeMap<Link, OpenSocket>,
    /// Links whose socket is full, with the time at which each counts as stalled. The poll reports
    /// when they have room.
    full_links: BTreeMap<Link, Instant>,
    /// Inbound peers whose libzmq queue is full, with the next retry time and the current delay.
    full_inbound: BTreeMap<Peer, (Instant, Duration)>,
    incoming: Incoming,
    backlog: Backlog,
    seat: Option<Seat>,
    resolver: Resolver,
    wakeups: u64,
    /// `None` in an open cluster.
    credentials: Option<Credentials>,
    gate: Option<Gate>,
    // Declared last because dropping a context waits for its sockets. Never empty.
    contexts: Vec<zmq::Context>,
}

/// A network's place in its [`group::NetworkGroup`].
struct Seat {
    epoll: std::sync::Arc<std::os::fd::OwnedFd>,
    number: u64,
}

struct Bound {
    socket: Watched,
    address: String,
}

struct OpenSocket {
    socket: Watched,
    generation: Generation,
    address: String,
    /// The address that the socket connects to, without a host name; `None` until that is known.
    target: Option<String>,
    /// The index of the socket's context.
    context: usize,
}

impl std::fmt::Debug for Network {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Network")
            .field("bound", &self.bound_address())
            .field("sessions", &self.sessions)
            .finish_non_exhaustive()
    }
}

/// Receive buffers, reused between reads.
struct Incoming {
    id: zmq::Message,
    frame: zmq::Message,
}

impl Network {
    /// Creates a network that listens on `address`, `tcp://HOST:PORT`.
    ///
    /// With port `*` the system picks a port; see [`Network::bound_address`]. If `identity` has no
    /// address, the node advertises the bound one.
    ///
    /// # Errors
    /// [`NetworkError`] if the address is invalid, not allowed or in use.
    pub fn bind(
        identity: Identity,
        address: &str,
        exposure: Exposure,
        clock: Clock,
    ) -> Result<Network, NetworkError> {
        exposure::check(exposure, address)?;
        Network::client(identity, clock)?.listen(address)
    }

    /// Like [`Network::bind`], in a closed cluster. Only keys of the access list can connect.
    ///
    /// # Errors
    /// [`NetworkError`] if the address is invalid or in use.
    pub fn bind_closed(
        identity: Identity,
        address: &str,
        (credentials, list): (Credentials, AccessList),
        clock: Clock,
    ) -> Result<Network, NetworkError> {
        Network::client(identity, clock)?.closed(credentials, list).listen(address)
    }

    fn listen(mut self, address: &str) -> Result<Network, NetworkError> {
        let failed = |source| NetworkError::Bind { address: address.to_owned(), source };
        let (socket, bound) = self.router(address).map_err(failed)?;
        let own = Some(self.address()).filter(|it| !it.is_empty()).unwrap_or(&bound);
        self.sessions.set_address(match &self.credentials {
            Some(credentials) => with_key(own, credentials.key.public()),
            None => own.to_owned(),
        });
        self.bound = Some(Bound { socket, address: bound });
        Ok(self)
    }

    /// Makes a new network use a key for its links, if there is one.
    #[must_use]
    pub fn with_credentials(self, credentials: Option<Credentials>) -> Network {
        match credentials {
            Some(credentials) => self.closed(credentials, AccessList::default()),
            None => self,
        }
    }

    fn closed(mut self, credentials: Credentials, list: AccessList) -> Network {
        let masters = credentials.masters.iter().filter_map(|it| key_of(it)).collect();
        self.sessions.close_to_strangers(masters, list);
        self.credentials = Some(credentials);
        self.contexts = vec![self.new_context()];
        self
    }

    /// Creates a network that makes only outgoing connections.
    pub fn client(identity: Identity, clock: Clock) -> Result<Network, NetworkError> {
        let waker = Waker::new().map_err(NetworkError::Waker)?;
        Ok(Network {
            sessions: Sessions::new(identity, NetworkLimits::NODE),
            clock,
            resolver: Resolver::new(waker.clone()),
            waker,
            bound: None,
            links: BTreeMap::new(),
            full_links: BTreeMap::new(),
            full_inbound: BTreeMap::new(),
            incoming: Incoming { id: zmq::Message::new(), frame: zmq::Message::new() },
            backlog: Backlog::default(),
            seat: None,
            wakeups: 0,
            credentials: None,
            gate: None,
            contexts: vec![zmq::Context::new()],
        })
    }

    fn open(&mut self, link: Link, generation: Generation, address: String) {
        self.close(link, 0);
        if self.credentials.is_some() && key_of(&address).is_none() {
            let text = format!("{address} has no key yet: start that node without `insecure`");
            return self.sessions.not_opened(link, ErrorCode::Unavailable, text);
        }
        let mut counts = vec![0; self.contexts.len()];
        self.links.values().for_each(|open| counts[open.context] += 1);
        let context =
            counts.iter().position(|count| *count < LINKS_PER_CONTEXT).unwrap_or_else(|| {
                self.contexts.push(self.new_context());
                counts.len()
            });
        let target = self.resolver.target(self.clock.now(), without_key(&address));
        match self.dealer(link, context, key_of(&address), target.as_deref()) {
            Ok(socket) => {
                self.links
                    .insert(link, OpenSocket { socket, generation, address, target, context });
            }
            Err(error) => {
                let text = format!("cannot connect to {address:?}: {error}");
                self.sessions.not_opened(link, ErrorCode::Invalid, text);
            }
        }
    }

    /// Returns the address that this node advertises, with its key in a closed cluster.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.sessions.identity().address
    }

    /// Returns the key and the known masters, or `None` in an open cluster.
    #[must_use]
    pub fn credentials(&self) -> Option<&Credentials> {
        self.credentials.as_ref()
    }

    /// See [`Sessions::trust_masters`].
    pub fn trust_masters(&mut self, addresses: &str) {
        self.sessions.trust_masters(addresses);
    }

    /// See [`Sessions::access`].
    #[must_use]
    pub fn access(&self) -> Option<&AccessList> {
        self.sessions.access()
    }

    /// See [`Sessions::set_access`].
    pub fn set_access(&mut self, index: LogIndex, permits: &[Permit]) {
        self.sessions.set_access(index, permits);
    }

    /// See [`Sessions::change_access`].
    pub fn change_access(&mut self, index: LogIndex, changed: &[Permit]) {
        self.sessions.change_access(index, changed);
    }

    /// Returns the listening address with the actual port, or `None` for a client.
    #[must_use]
    pub fn bound_address(&self) -> Option<&str> {
        self.bound.as_ref().map(|it| it.address.as_str())
    }

    /// Returns the ZeroMQ context, for telemetry sockets.
    #[must_use]
    pub fn context(&self) -> &zmq::Context {
        &self.contexts[0]
    }

    /// Returns a handle that wakes this network's poll from any thread.
    #[must_use]
    pub fn waker(&self) -> Waker {
        self.waker.clone()
    }

    /// Sets the values for future `hello` replies.
    pub fn set_greeting(&mut self, greeting: Greeting) {
        self.sessions.set_greeting(greeting);
    }

    /// See [`Sessions::introduce`].
    pub fn introduce(&mut self, introduction: Introduction) {
        self.sessions.introduce(introduction);
    }

    /// See [`Sessions::take_dismissal`].
    pub fn take_dismissal(&mut self) -> Option<Dismissal> {
        self.sessions.take_dismissal()
    }

    /// Sets the cluster of a node that did not know it at startup.
    pub fn set_cluster(&mut self, cluster: ClusterId) {
        self.sessions.set_cluster(cluster);
    }

    /// Returns the totals since the start.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        self.sessions.counters()
    }

    /// Returns the bytes queued in this process for a peer.
    #[must_use]
    pub fn queued_bytes(&self, peer: Peer) -> usize {
        self.sessions.queued_bytes(peer)
    }

    /// Returns how many times a poll has returned, for any reason.
    #[must_use]
    pub fn wakeups(&self) -> u64 {
        self.wakeups
    }

    /// Performs an effect. Records are only queued; see [`Network::flush`].
    pub fn perform(&mut self, mut effect: NetworkEffect) {
        if let (NetworkEffect::Open { address, .. }, Some(own)) = (&mut effect, &self.credentials) {
            *address = own.complete(address);
        }
        match self.sessions.perform(self.clock.now(), effect) {
            Some(SocketChange::Open { link, generation, address }) => {
                self.open(link, generation, address)
            }
            Some(SocketChange::Close { link, last_frames }) => {
                if let Some(open) = self.links.get(&link) {
                    for frame in last_frames {
                        // Frames that a full or unconnected socket refuses are lost.
                        if open.socket.get().send(message(frame), zmq::DONTWAIT).is_err() {
                            break;
                        }
                    }
                }
                self.close(link, LINGER_MS);
            }
            None => {}
        }
    }

    fn close(&mut self, link: Link, linger_ms: i32) {
        self.full_links.remove(&link);
        if let Some(open) = self.links.remove(&link)
            && let Err(error) = open.socket.get().set_linger(linger_ms)
        {
            tracing::debug!(%error, "set the linger time of a closed socket");
        }
    }

    /// Passes as many queued frames to libzmq as it accepts.
    ///
    /// Call this after performing the effects of a batch of events. [`Network::poll`] also flushes
    /// before it waits.
    pub fn flush(&mut self) {
        while let Some((route, frame)) = self.sessions.take_frame() {
            match &route {
                Route::Link(link, _) => match self.links.get(link) {
                    // Small frames are copied, so we still own the frame if the socket refuses it.
                    Some(open)
                        if frame.len() < UNCOPIED_BYTES
                            && open.socket.get().send(&frame, zmq::DONTWAIT).is_ok() => {}
                    Some(open) if is_writable(open.socket.get()) => {
                        // If the connection closed since the check, the frame is lost like one in
                        // flight.
                        if open.socket.get().send(message(frame), zmq::DONTWAIT).is_err() {
                            self.sessions.unreachable(&route);
                        }
                    }
                    Some(_) => {
                        self.full_links.entry(*link).or_insert(self.clock.now() + STALLED);
                        self.sessions.put_back(&route, frame);
                    }
                    None => self.sessions.unreachable(&route),
                },
                Route::Bound(_, id) => {
                    let Some(bound) = &self.bound else { continue };
                    match bound.socket.get().send(id.as_bytes(), zmq::DONTWAIT | zmq::SNDMORE) {
                        Ok(()) => {
                            if bound.socket.get().send(message(frame), zmq::DONTWAIT).is_err() {
                                self.sessions.unreachable(&route);
                            }
                            self.full_inbound.remove(&route.peer());
                        }
                        Err(zmq::Error::EAGAIN) => {
                            let wait = self.full_inbound.get(&route.peer());
                            let wait = wait
                                .map_or(FIRST_RETRY, |(_, wait)| wait.times(2).min(LONGEST_RETRY));
                            let again = self.clock.now() + wait;
                            self.full_inbound.insert(route.peer(), (again, wait));
                            self.sessions.put_back(&route, frame);
                        }
                        Err(_) => self.sessions.unreachable(&route),
                    }
                }
            }
        }
    }

    /// Flushes, waits for activity and delivers events. Returns the number of events delivered.
    ///
    /// The wait ends on a record, a connection change, a wake or `deadline`; `None` means no
    /// deadline. Each call reads a bounded amount per socket, so calling it in a loop serves all
    /// peers.
    pub fn poll(
        &mut self,
        deadline: Option<Instant>,
        deliver: &mut dyn FnMut(NetworkEvent<'_>),
    ) -> usize {
        let mut delivered = 0;
        let now = self.clock.now();
        self.sessions.tick(now, &mut |event| {
            delivered += 1;
            deliver(event);
        });
        self.retry_full(now);
        self.replace_stalled(now);
        self.follow_names(now);
        self.flush();
        // Do not sleep while the caller has delivered events to act on.
        let deadline = if delivered > 0 || !self.backlog.is_empty() { Some(now) } else { deadline };
        let happened = self.wait(deadline);
        let mut counted = |event: NetworkEvent<'_>| {
            delivered += 1;
            deliver(event);
        };
        if happened.bound {
            self.read_bound(&mut counted);
        }
        for link in happened.links {
            self.read_link(link, &mut counted);
        }
        self.read_backlog(&mut counted);
        // After the links, which may have brought the key of a peer that waits.
        if happened.handshakes || self.gate.as_ref().is_some_and(|gate| !gate.held.is_empty()) {
            self.read_handshakes();
        }
        self.flush();
        if let (Some(masters), Some(own)) = (self.sessions.take_masters(), &mut self.credentials)
            && let Err(error) = own.learn(&masters)
        {
            tracing::debug!(%error, "the key file keeps its old addresses");
        }
        delivered
    }

    /// Admits or refuses new connections, and reports the links that were refused.
    fn read_handshakes(&mut self) {
        let now = self.clock.now();
        self.gate.iter_mut().for_each(|gate| gate.answer(now, &mut self.sessions));
        let monitor = self.bound.as_ref().and_then(|bound| bound.socket.monitor.as_ref());
        for handshake in std::iter::from_fn(|| monitor?.next()).take(1_024) {
            let reason = match handshake {
                Handshake::Succeeded | Handshake::Refused(_) | Handshake::BrokenOff => continue,
                Handshake::Mismatch => "a peer without a key tried to connect",
                Handshake::Garbled => "a handshake was replayed, or meant for another node's key",
            };
            self.sessions.log_refusal(now, &"unknown", reason);
        }
        let has_key = self.credentials.is_some();
        for (link, open) in &mut self.links {
            let context = &self.contexts[open.context];
            let address = without_key(&open.address);
            let target = open.target.as_deref().unwrap_or(address);
            let handshake = open.socket.handshake(|| Probe::start(context, target, has_key));
            if let Some((code, text)) = handshake.and_then(|it| it.refusal(has_key)) {
                self.sessions.not_opened(*link, code, format!("{address}: {text}"));
            }
        }
    }

    fn retry_full(&mut self, now: Instant) {
        for (peer, (again, wait)) in &mut self.full_inbound {
            if *again <= now {
                *again = now + *wait;
                self.sessions.unblock(*peer);
            }
        }
        self.full_inbound.retain(|peer, _| self.sessions.queued_bytes(*peer) > 0);
    }

    /// Replaces the sockets of stalled links. The sessions see this as a reconnect.
    fn replace_stalled(&mut self, now: Instant) {
        let stalled = self.full_links.extract_if(.., |_, due| *due <= now);
        for (link, _) in stalled.collect::<Vec<_>>() {
            let Some(open) = self.links.get(&link) else { continue };
            // Check again, because this process may itself have been paused.
            if !is_writable(open.socket.get()) {
                self.open(link, open.generation, open.address.clone());
            }
            self.sessions.unblock(Peer::Link(link));
        }
    }

    /// Resolves the host names of links that accept no frame, and moves these links if a name has
    /// a new address.
    fn follow_names(&mut self, now: Instant) {
        for link in self.full_links.keys().copied().collect::<Vec<_>>() {
            let Some(open) = self.links.get(&link) else { continue };
            if self.resolver.target(now, without_key(&open.address)) != open.target {
                self.open(link, open.generation, open.address.clone());
                self.sessions.unblock(Peer::Link(link));
            }
        }
    }

    /// Returns the earlier of `deadline` and the network's own next deadline.
    fn earliest(&self, deadline: Option<Instant>) -> Option<Instant> {
        let retry = self.full_inbound.values().map(|(again, _)| *again).min();
        let stalled = self.full_links.values().copied().min();
        [deadline, stalled, self.sessions.next_deadline(), retry].into_iter().flatten().min()
    }

    fn timeout(&self, deadline: Option<Instant>) -> Option<Timespec> {
        let earliest = self.earliest(deadline)?;
        // Round up to whole milliseconds, so that nearby deadlines share one wakeup.
        let wait_ms = earliest.since(self.clock.now()).as_micros().div_ceil(1_000);
        std::time::Duration::from_millis(wait_ms).try_into().ok()
    }

    fn wait(&mut self, deadline: Option<Instant>) -> ReadySockets {
        self.wakeups += 1;
        let mut happened = self.look();
        loop {
            // Poll even if a socket is ready, so that the other sockets are not starved.
            let may_sleep = happened.is_nothing() && self.waker.park();
            let timeout =
                if may_sleep { self.timeout(deadline) } else { Some(Timespec::default()) };
            let is_for_sockets = self.sleep(timeout);
            happened = self.look();
            if !(may_sleep && is_for_sockets && happened.is_nothing()) {
                break;
            }
        }
        for link in &happened.links {
            self.full_links.entry(*link).and_modify(|due| *due = self.clock.now() + STALLED);
        }
        for link in &happened.writable {
            self.full_links.remove(link);
            self.sessions.unblock(Peer::Link(*link));
        }
        happened
    }

    /// Polls the descriptors. Returns true if sockets fired and no thread woke the loop.
    fn sleep(&self, timeout: Option<Timespec>) -> bool {
        let gate = self.gate.iter().map(|gate| &gate.socket);
        let sockets = self.sockets().flat_map(Watched::polled).chain(gate);
        let waker = PollFd::new(self.waker.descriptor(), PollFlags::IN);
        let mut items: Vec<_> =
            [waker].into_iter().chain(sockets.clone().map(Polled::poll_item)).collect();
        let fired = match rustix::event::poll(&mut items, timeout.as_ref()) {
            Ok(count) => count,
            // A signal interrupted the poll; let the caller check for it.
            Err(rustix::io::Errno::INTR) => 0,
            Err(error) => panic!("poll sockets that this thread owns: {error}"),
        };
        sockets.zip(&items[1..]).for_each(|(socket, item)| socket.polled(item));
        let was_woken = self.waker.unpark(!items[0].revents().is_empty());
        fired > 0 && !was_woken
    }

    fn sockets(&self) -> impl Iterator<Item = &Watched> + Clone {
        let links = self.links.values().map(|open| &open.socket);
        self.bound.iter().map(|bound| &bound.socket).chain(links)
    }

    /// Finds the sockets that have frames to read and the full ones that have room.
    fn look(&self) -> ReadySockets {
        let has_frames = |socket: &Polled| !socket.events(zmq::POLLIN).is_empty();
        let bound = self.bound.as_ref().is_some_and(|it| has_frames(&it.socket.socket));
        let handshakes = self.gate.as_ref().is_some_and(|gate| has_frames(&gate.socket))
            || self.sockets().any(Watched::has_handshake);
        let mut happened = ReadySockets { bound, handshakes, ..ReadySockets::default() };
        for (link, open) in &self.links {
            let is_full = self.full_links.contains_key(link);
            let events = open.socket.socket.events(if is_full {
                zmq::POLLIN | zmq::POLLOUT
            } else {
                zmq::POLLIN
            });
            happened.links.extend(events.contains(zmq::POLLIN).then_some(*link));
            happened.writable.extend(events.contains(zmq::POLLOUT).then_some(*link));
        }
        happened
    }

    fn read_bound(&mut self, deliver: &mut dyn FnMut(NetworkEvent<'_>)) {
        let Some(bound) = &self.bound else { return };
        let Incoming { id, frame } = &mut self.incoming;
        let mut frames = 0;
        let mut bytes = 0;
        while frames < READ_FRAMES && bytes < READ_BYTES && !self.backlog.is_full() {
            if bound.socket.get().recv(id, zmq::DONTWAIT).is_err() {
                return;
            }
            if !id.get_more() || !receive_last_part(bound.socket.get(), frame) {
                frames += 1;
            } else if self.sessions.is_less_urgent(id, frame) {
                let take = |message| std::mem::replace(message, zmq::Message::new());
                self.backlog.push(take(&mut *id), take(&mut *frame));
            } else {
                (frames, bytes) = (frames + 1, bytes + frame.len());
                let source = source_of(id, frame, self.gate.as_ref());
                frames::receive(&mut self.sessions, self.clock.now(), source, frame, deliver);
            }
        }
    }

    fn read_backlog(&mut self, deliver: &mut dyn FnMut(NetworkEvent<'_>)) {
        for (id, mut frame) in std::iter::from_fn(|| self.backlog.pop()).take(READ_FRAMES as usize)
        {
            let source = source_of(&id, &mut frame, self.gate.as_ref());
            frames::receive(&mut self.sessions, self.clock.now(), source, &mut frame, deliver);
        }
    }

    fn read_link(&mut self, link: Link, deliver: &mut dyn FnMut(NetworkEvent<'_>)) {
        let Some(OpenSocket { socket, generation, .. }) = self.links.get(&link) else { return };
        let socket = socket.get();
        let frame = &mut self.incoming.frame;
        let source = Source::Link(link, *generation);
        let mut budget = READ_BYTES;
        for _ in 0..READ_FRAMES {
            if socket.recv(frame, zmq::DONTWAIT).is_err() {
                return;
            }
            let length = frame.len();
            if frame.get_more() {
                receive_last_part(socket, frame);
            } else {
                frames::receive(&mut self.sessions, self.clock.now(), source, frame, deliver);
            }
            let Some(left) = budget.checked_sub(length) else { return };
            budget = left;
        }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.flush();
        self.links.clear();
        self.bound = None;
    }
}

#[derive(Debug, Default)]
struct ReadySockets {
    bound: bool,
    handshakes: bool,
    links: Vec<Link>,
    writable: Vec<Link>,
}

impl ReadySockets {
    fn is_nothing(&self) -> bool {
        !self.bound && !self.handshakes && self.links.is_empty() && self.writable.is_empty()
    }
}

fn source_of<'a>(id: &'a [u8], frame: &mut zmq::Message, gate: Option<&Gate>) -> Source<'a> {
    let key = gate.and_then(|_| key_of_frame(frame));
    key.map_or(Source::Bound(id), |key| Source::Keyed(id, key))
}

/// Receives the rest of a multipart message and returns true if it was exactly one part. The
/// protocol never uses a third part, so longer messages are discarded.
fn receive_last_part(socket: &zmq::Socket, part: &mut zmq::Message) -> bool {
    let mut parts = 0;
    while socket.recv(part, zmq::DONTWAIT).is_ok() {
        parts += 1;
        if !part.get_more() {
            return parts == 1;
        }
    }
    false
}

fn is_writable(socket: &zmq::Socket) -> bool {
    socket.get_events().is_ok_and(|events| events.contains(zmq::POLLOUT))
}

fn message(frame: Vec<u8>) -> zmq::Message {
    if frame.len() < UNCOPIED_BYTES {
        zmq::Message::from(frame.as_slice())
    } else {
        zmq::Message::from(frame)
    }
}
