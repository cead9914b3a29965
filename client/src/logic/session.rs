//! A client's session with the masters: discovery, the request window, retries, and
//! read-your-writes.
//!
//! The session ensures that a repeated request has the effect of one request (invariant 11), and
//! never returns a state older than one that it has seen. See [`Calls`] for timeouts and failover,
//! [`super::jobs`] for requests and [`super::answers`] for replies.
//!
//! This file accepts and sends requests. `incoming.rs` handles replies and failures,
//! `hedged_connect.rs` tries a second address in parallel, and `call.rs` defines the results of a
//! call.

mod call;
mod exchange;
mod hedged_connect;
mod incoming;
#[cfg(test)]
#[path = "session_tests.rs"]
mod tests;
mod timeouts;

use std::collections::{BTreeMap, VecDeque};

use node::logic::backoff::Backoff;
use node::logic::calls::{CallLimits, CallPolicy, Calls, Handled};
use node::logic::network::{Link, NetworkEffect, NetworkEvent, Peer};
use proto::ids::{ClusterId, LogIndex, RequestId};
use proto::limits;
use proto::messages::node::RingQuery;
use proto::messages::session::Ping;
use proto::record::{Message, encode};
use proto::status::{ErrorCode, Role};
use proto::time::{Duration, Instant};

use self::call::Pending;
pub use self::call::{CallFailure, CallId, CallRejected, Ended, Replied};
pub use self::exchange::Exchange;
use self::timeouts::{FOR_EVER, PROBE_ATTEMPT};
use super::jobs::Request;

/// The delays between attempts.
const BACKOFF: Backoff =
    Backoff { first: Duration::from_millis(20), longest: Duration::from_millis(500) };

/// The interval between liveness probes while only long polls are in flight.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The idle time after which the client starts a new session. The masters forget a client after an
/// hour; the margin allows for clock drift.
const IDLE: Duration = Duration::from_secs(50 * 60);

/// The maximum number of master addresses to keep.
const MASTERS: usize = 64;

/// How often a request is reissued after an unusable reply or a forgotten session.
const REISSUES: u32 = 5;

/// The parameters that a master sent when the session was opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Opened {
    /// The log index that changing requests carry, so that the masters detect a forgotten session.
    index: LogIndex,
    window: usize,
    at: Instant,
}

/// A client's session with the masters.
///
/// The event loop must:
/// - pass every [`NetworkEvent`] to [`Session::handle`] and perform the effects;
/// - call [`Session::tick`] at [`Session::next_deadline`];
/// - drain [`Session::next_ended`];
/// - start a new node if [`Session::wants_new_node`] returns true.
#[derive(Debug)]
pub struct Session {
    link: Link,
    hedge: HedgedConnect,
    /// The addresses that the user gave, of nodes of any tier.
    addresses: Vec<String>,
    masters: Vec<String>,
    calls: Calls,
    opened: Option<Opened>,
    pending: BTreeMap<CallId, Pending>,
    numbers: BTreeMap<RequestId, CallId>,
    probe: Option<RequestId>,
    last_probe: Instant,
    last_number: RequestId,
    last_call: u64,
    last_ordinal: u64,
    /// The time of the last reply to a changing request.
    last_change: Option<Instant>,
    seen: LogIndex,
    cluster: ClusterId,
    wants_new_node: bool,
    /// The count of socket resets at the time when a master last replied.
    resets_before: u64,
    last_refusal: Option<String>,
    /// The connections that were refused for their key since one was accepted.
    denials: usize,
    ended: VecDeque<Ended>,
    replied: VecDeque<Replied>,
    effects: Vec<NetworkEffect>,
}

impl Session {
    /// Creates a session that finds the masters through `addresses`, which may be nodes of any
    /// tier. The first call opens the connection.
    ///
    /// The session uses one of the two links; the other tries a second address during opening.
    /// `random` jitters the delays between attempts.
    #[must_use]
    pub fn new(links: [Link; 2], addresses: Vec<String>, random: fastrand::Rng) -> Session {
        let [link, other] = links;
        let limits = CallLimits {
            calls: limits::CLIENT_WINDOW as usize + 1,
            bytes: (limits::CLIENT_WINDOW as usize + 1) * limits::PACKED_FRAME_BYTES,
        };
        let mut calls = Calls::new(BACKOFF, limits, random);
        calls.set_endpoint(link, addresses.clone());
        Session {
            link,
            hedge: HedgedConnect::new(other),
            addresses,
            masters: Vec::new(),
            calls,
            opened: None,
            pending: BTreeMap::new(),
            numbers: BTreeMap::new(),
            probe: None,
            last_probe: Instant::default(),
            last_number: RequestId(0),
            last_call: 0,
            last_ordinal: 0,
            last_change: None,
            seen: LogIndex(0),
            cluster: ClusterId::default(),
            wants_new_node: false,
            resets_before: 0,
            last_refusal: None,
            denials: 0,
            ended: VecDeque::new(),
            replied: VecDeque::new(),
            effects: Vec::new(),
        }
    }

    /// Returns the addresses of the masters, with the leader first if known. Empty until a master
    /// is found.
    #[must_use]
    pub fn masters(&self) -> &[String] {
        &self.masters
    }

    /// Adds the addresses of masters that another connection has found.
    pub(crate) fn learn_masters(&mut self, masters: &str) {
        self.addresses = lines(&named(masters), &self.addresses);
        if self.masters.is_empty() {
            self.calls.set_endpoint(self.link, self.addresses.clone());
        }
    }

    /// Returns the UUID of the cluster, or nil until one of its nodes has replied.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Returns the highest log index in any reply so far.
    #[must_use]
    pub fn seen(&self) -> LogIndex {
        self.seen
    }

    /// Returns true if the window has room for the request.
    #[must_use]
    pub fn has_room(&self, request: &Request) -> bool {
        Exchange::of(request).map_or(true, |exchange| self.has_capacity_for(&exchange))
    }

    fn has_capacity_for(&self, exchange: &Exchange) -> bool {
        // The last slot is reserved for ring queries, because transfers stall without the ring.
        let reserved = usize::from(exchange.message_type != RingQuery::TYPE);
        let window = self.window();
        let is_free = self.pending.len() + reserved < window.max(2);
        if exchange.is_parked() {
            // Long polls for many jobs must not block new submissions.
            let parked = self.pending.values().filter(|it| it.exchange.is_parked()).count();
            return is_free && parked < window / 2;
        }
        is_free && (!exchange.rule.is_change() || self.has_capacity_for_change())
    }

    /// Returns true if another changing request fits. The masters keep only the last window of
    /// replies, and the oldest unanswered request must stay within it.
    fn has_capacity_for_change(&self) -> bool {
        let oldest = self.pending.values().filter_map(|it| it.ordinal).min();
        oldest.is_none_or(|oldest| self.last_ordinal + 1 - oldest < self.window() as u64)
    }

    fn window(&self) -> usize {
        self.opened.map_or(limits::CLIENT_WINDOW as usize, |it| it.window)
    }

    /// Starts a request, which ends with an [`Ended`]. `timeout` is the total timeout; it does not
    /// apply to a request that waits for the end of a job.
    ///
    /// # Errors
    /// [`CallRejected`]. It contains the request if the window is full.
    pub fn call<E: From<NetworkEffect>>(
        &mut self,
        now: Instant,
        request: Request,
        timeout: Duration,
        effects: &mut Vec<E>,
    ) -> Result<CallId, CallRejected> {
        let exchange = Exchange::of(&request).map_err(CallRejected::NotSendable)?;
        self.ask(now, exchange, timeout, effects).map_err(|_| CallRejected::Full(Box::new(request)))
    }

    /// Works like [`Session::call`], for any request of the catalogue. Ends with a [`Replied`].
    ///
    /// # Errors
    /// Returns the exchange if the window is full.
    pub fn ask<E: From<NetworkEffect>>(
        &mut self,
        now: Instant,
        exchange: Exchange,
        timeout: Duration,
        effects: &mut Vec<E>,
    ) -> Result<CallId, Box<Exchange>> {
        if !self.has_capacity_for(&exchange) {
            return Err(Box::new(exchange));
        }
        let ordinal = exchange.rule.is_change().then(|| {
            self.last_ordinal += 1;
            self.last_ordinal
        });
        if ordinal.is_some() && self.was_idle_too_long(now) {
            self.wants_new_node = true;
        }
        self.last_call += 1;
        let call = CallId(self.last_call);
        let pending = Pending {
            timeout: if exchange.is_parked() { FOR_EVER } else { timeout },
            exchange,
            began: now,
            number: None,
            ordinal,
            was_sent: false,
            repeats_before: 0,
            reissues: 0,
        };
        self.pending.insert(call, pending);
        self.send_pending(now);
        self.hand_out(effects);
        Ok(call)
    }

    /// Ends a call without a reply. A request that was already sent may still take effect.
    pub fn cancel(&mut self, call: CallId) {
        if let Some(pending) = self.pending.remove(&call)
            && let Some(number) = pending.number
        {
            self.numbers.remove(&number);
            self.calls.answered(number);
        }
    }

    fn was_idle_too_long(&self, now: Instant) -> bool {
        let is_quiet = self.pending.values().all(|it| it.ordinal.is_none() || it.number.is_none());
        let last = self.last_change.or(self.opened.map(|opened| opened.at));
        is_quiet && last.is_some_and(|last| now.since(last) >= IDLE)
    }

    /// Returns true if the masters may have forgotten this client, so that it must continue as a
    /// new one.
    ///
    /// The owner then starts a new node, with a new UUID and new sockets, and calls
    /// [`Session::begin_as_new_node`]. No changing request is sent until then.
    #[must_use]
    pub fn wants_new_node(&self) -> bool {
        // First wait for requests that cannot be repeated under a new UUID.
        let keeps = |it: &Pending| it.was_sent && !it.exchange.is_repeatable();
        self.wants_new_node && !self.pending.values().any(keeps)
    }

    /// Continues under a new node UUID, with all old links closed.
    pub fn begin_as_new_node<E: From<NetworkEffect>>(
        &mut self,
        now: Instant,
        random: fastrand::Rng,
        effects: &mut Vec<E>,
    ) {
        let links = [self.link, self.hedge.link];
        let mut fresh = Session::new(links, std::mem::take(&mut self.addresses), random);
        fresh.calls.set_endpoint(self.link, lines(&self.masters, &fresh.addresses));
        fresh.masters = std::mem::take(&mut self.masters);
        fresh.last_number = self.last_number;
        fresh.last_call = self.last_call;
        fresh.seen = self.seen;
        fresh.cluster = self.cluster;
        fresh.ended = std::mem::take(&mut self.ended);
        fresh.replied = std::mem::take(&mut self.replied);
        for (call, mut pending) in std::mem::take(&mut self.pending) {
            if pending.was_sent && !pending.exchange.is_repeatable() {
                fresh.deliver(call, &pending, Err(CallFailure::OutcomeUnknown));
                continue;
            }
            pending.number = None;
            pending.was_sent = false;
            pending.exchange.restart();
            if pending.ordinal.is_some() {
                fresh.last_ordinal += 1;
                pending.ordinal = Some(fresh.last_ordinal);
            }
            fresh.pending.insert(call, pending);
        }
        *self = fresh;
        self.send_pending(now);
        self.hand_out(effects);
    }

    /// Handles a network event. Returns false if the event is for a link that this session does not
    /// own.
    pub fn handle<E: From<NetworkEffect>>(
        &mut self,
        now: Instant,
        event: &NetworkEvent<'_>,
        effects: &mut Vec<E>,
    ) -> bool {
        let mut failed = Vec::new();
        let handled = self.calls.handle(now, event, &mut self.effects, &mut failed);
        let is_ours = match event {
            NetworkEvent::Connected {
                link,
                sender,
                cluster,
                applied_index,
                window,
                masters,
                ..
            } if *link == self.link || self.is_hedging() && *link == self.hedge.link => {
                (self.cluster, self.denials) = (*cluster, 0);
                let index = *applied_index;
                let masters = named(masters);
                let is_of_use = sender.role == Role::Master || !masters.is_empty();
                if *link == self.hedge.link && is_of_use {
                    self.switch_to_hedge(&mut failed);
                } else if is_of_use {
                    self.cancel_hedge(&mut failed);
                }
                self.connected(now, sender.role, index, *window, masters, &mut failed);
                true
            }
            // Ignore the update while another tier is queried for the masters; its next `hello`
            // lists them.
            NetworkEvent::Masters { link, masters } if *link == self.link => {
                let masters = named(masters);
                if !self.masters.is_empty() && !masters.is_empty() {
                    self.masters = masters;
                    self.calls.set_endpoint(self.link, self.masters.clone());
                }
                true
            }
            NetworkEvent::Refused { link, code, text }
                if *link == self.link || *link == self.hedge.link =>
            {
                self.last_refusal = Some(text.clone());
                // One master may lag or belong elsewhere, so try every address twice.
                self.denials += usize::from(*code == ErrorCode::NotAllowed);
                if self.denials > 2 * self.addresses.len().max(self.masters.len()) {
                    self.denials = 0;
                    self.refuse_all(now, *code, text);
                }
                true
            }
            NetworkEvent::Record { sender, record } => match handled {
                Handled::Reply(number) => {
                    self.take_reply(now, number, record);
                    true
                }
                Handled::Done => true,
                Handled::NotOurs => {
                    sender.peer == Peer::Link(self.link) && self.take_unknown(now, record)
                }
            },
            _ => false,
        };
        self.take_failed(now, failed);
        self.send_pending(now);
        self.hand_out(effects);
        is_ours
    }

    /// Handles expired timers.
    pub fn tick<E: From<NetworkEffect>>(&mut self, now: Instant, effects: &mut Vec<E>) {
        let mut failed = Vec::new();
        self.calls.tick(now, &mut self.effects, &mut failed);
        self.take_failed(now, failed);
        self.scout(now);
        let overdue = self
            .pending
            .iter()
            .filter(|(_, it)| it.number.is_none() && now >= it.began + it.timeout);
        let overdue: Vec<CallId> = overdue.map(|(call, _)| *call).collect();
        for call in overdue {
            let last = self.last_refusal.clone();
            self.end(now, call, |waited| Err(CallFailure::Unreachable { waited, last }));
        }
        // If no master answers, the nodes that the user named may know new masters.
        let resets = self.calls.counters().reset - self.resets_before;
        let is_in_vain = resets >= 2 * self.masters.len() as u64;
        if !self.masters.is_empty() && is_in_vain && !self.is_hedging() {
            self.resets_before = self.calls.counters().reset;
            self.calls.set_endpoint(self.link, lines(&self.masters, &self.addresses));
        }
        self.send_pending(now);
        self.hand_out(effects);
    }

    /// Returns the time at which [`Session::tick`] is next due.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        let held = self.pending.values().filter(|it| it.number.is_none());
        let held = held.map(|it| it.began + it.timeout).min();
        let probe = self.wants_probe().then_some(self.last_probe + PROBE_INTERVAL);
        let all = [self.calls.next_deadline(), held, probe, self.hedge.due];
        all.into_iter().flatten().min()
    }

    /// Returns the next call that ended.
    pub fn next_ended(&mut self) -> Option<Ended> {
        self.ended.pop_front()
    }

    /// Returns the next call of [`Session::ask`] that ended.
    pub fn next_replied(&mut self) -> Option<Replied> {
        self.replied.pop_front()
    }

    /// Returns true if no call waits for a reply.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    /// Panics on a broken invariant.
    pub fn check_invariants(&self) {
        self.calls.check_invariants();
        assert!(self.opened.is_none() || !self.is_hedging(), "an opened session has one line");
        let in_flight = self.pending.values().filter(|it| it.number.is_some()).count();
        assert_eq!(self.numbers.len(), in_flight, "every number belongs to a call");
        for (number, call) in &self.numbers {
            let pending = self.pending.get(call);
            assert!(
                pending.is_some_and(|it| it.number == Some(*number)),
                "{number} is of {call:?}"
            );
            assert!(self.calls.is_waiting(*number), "{number} is in flight");
            assert!(*number <= self.last_number, "numbers ascend");
        }
        let changes: Vec<u64> = self.pending.values().filter_map(|it| it.ordinal).collect();
        if let (Some(first), Some(last)) = (changes.iter().min(), changes.iter().max()) {
            assert!(last - first < u64::from(limits::CLIENT_WINDOW), "the window of changes");
        }
    }

    fn hand_out<E: From<NetworkEffect>>(&mut self, effects: &mut Vec<E>) {
        effects.extend(self.effects.drain(..).map(E::from));
    }

    fn next_number(&mut self) -> RequestId {
        self.last_number = self.last_number.next();
        self.last_number
    }

    /// Sends the queued requests. Opens the session first if necessary.
    fn send_pending(&mut self, now: Instant) {
        if self.pending.is_empty() {
            if let Some(probe) = self.probe.take() {
                self.calls.answered(probe);
                self.cancel_hedge(&mut Vec::new());
            }
            return;
        }
        let Some(opened) = self.opened else {
            if !self.hedge.is_resting || now >= self.last_probe + PROBE_INTERVAL {
                self.hedge.is_resting = false;
                self.send_probe(now);
            }
            return;
        };
        let held = self.pending.iter().filter(|(_, it)| it.number.is_none());
        let held: Vec<CallId> = held.map(|(call, _)| *call).collect();
        for call in held {
            self.send_call(now, call, opened);
        }
        if self.wants_probe() && now >= self.last_probe + PROBE_INTERVAL {
            self.send_probe(now);
        }
    }

    fn send_call(&mut self, now: Instant, call: CallId, opened: Opened) {
        let number = self.next_number();
        let Some(pending) = self.pending.get_mut(&call) else {
            return;
        };
        if pending.ordinal.is_some() && self.wants_new_node {
            return;
        }
        let policy = pending.policy(now);
        let record = pending.exchange.stamped(opened.index, self.seen);
        // This cannot fail, because the table of calls is larger than the window.
        let called = self.calls.call(now, number, self.link, record, policy, &mut self.effects);
        if called.is_ok() {
            pending.number = Some(number);
            pending.was_sent = true;
            pending.repeats_before = self.calls.counters().repeated;
            self.numbers.insert(number, call);
        }
    }

    /// Returns true if only long polls are in flight, so that the death of the master would go
    /// unnoticed.
    fn wants_probe(&self) -> bool {
        self.probe.is_none()
            && !self.pending.is_empty()
            && self.pending.values().all(|it| it.exchange.is_parked() || it.number.is_none())
    }

    fn send_probe(&mut self, now: Instant) {
        if self.probe.is_some() {
            return;
        }
        self.last_probe = now;
        let number = self.next_number();
        let policy =
            CallPolicy { timeout: PROBE_ATTEMPT, attempts: u32::MAX, total_timeout: FOR_EVER };
        let record = encode(&Ping::default(), &[]);
        let called = self.calls.call(now, number, self.link, record, policy, &mut self.effects);
        if called.is_ok() {
            self.probe = Some(number);
            self.schedule_hedge(now);
        }
    }
}

/// Parses a comma-separated list of master addresses.
fn named(masters: &str) -> Vec<String> {
    let masters = masters.split(',').map(str::trim).filter(|it| !it.is_empty());
    masters.take(MASTERS).map(str::to_owned).collect()
}

/// Returns the addresses of the masters, followed by those of nodes that may know other masters.
fn lines(masters: &[String], addresses: &[String]) -> Vec<String> {
    let others = addresses.iter().filter(|address| !masters.contains(address));
    masters.iter().chain(others).cloned().collect()
}

/// The state of the second, parallel connection attempt.
#[derive(Debug)]
struct HedgedConnect {
    /// The link that the session does not use.
    link: Link,
    /// The time at which to try a second address. `None` if that is unnecessary or already in
    /// progress.
    due: Option<Instant>,
    /// The probe in flight to the second address.
    probe: Option<RequestId>,
    /// The number of consecutive addresses whose nodes are alive but know no masters.
    passed_over: usize,
    /// True if no address led to a master, so that the next probe is delayed.
    is_resting: bool,
}

impl HedgedConnect {
    fn new(link: Link) -> HedgedConnect {
        HedgedConnect { link, due: None, probe: None, passed_over: 0, is_resting: false }
    }
}
