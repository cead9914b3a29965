//! Sends requests directly to nodes of any tier, several at a time, with a timeout of two seconds
//! each.
//!
//! These connections are separate from the client's connections to masters and storage nodes.
//! Querying every worker, or probing one node, must neither disturb requests in progress nor be
//! redirected to another node. The caller chooses the nodes and interprets the replies.

use std::collections::{BTreeMap, VecDeque};

use node::clock::Clock;
use node::keys::Credentials;
use node::logic::backoff::Backoff;
use node::logic::calls::{CallError, CallLimits, CallPolicy, Calls, FailedCall, Handled};
use node::logic::network::{Link, NetworkEvent};
use node::logic::refusal::Refusal;
use node::network::Network;
use node::random;
use proto::ids::{ClusterId, RequestId};
use proto::record::Record;
use proto::time::{Duration, Instant};

use crate::connection::service::new_network;
use crate::error::ClientError;

/// A live node replies at once, but reaching it may take a lost packet or two.
const POLICY: CallPolicy = CallPolicy {
    timeout: Duration::from_millis(1_000),
    attempts: 2,
    total_timeout: Duration::from_millis(2_000),
};

/// The delays between attempts.
const BACKOFF: Backoff =
    Backoff { first: Duration::from_millis(20), longest: Duration::from_millis(200) };

/// The number of young requests in flight.
const AT_ONCE: usize = 64;

/// The age from which a request makes room for another, because its node is probably gone.
const YOUNG: Duration = Duration::from_millis(50);

/// The number of idle connections that stay open.
const LINES: usize = 128;

/// The most requests in flight, if the process may open enough files.
const IN_FLIGHT: u64 = 2_048;

/// The maximum number of master addresses to remember.
const MASTERS: usize = 64;

/// The response of a node to a request.
#[derive(Debug)]
pub(crate) enum NodeReply<'a, 'r> {
    /// One record of the reply.
    Record(&'a Record<'r>),
    /// The node refused the request.
    Refused(&'a Refusal),
    /// The node did not reply.
    Silence,
}

/// The caller's verdict after it has processed a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadProgress<T> {
    /// More records of the same reply follow.
    More,
    /// The reply is complete.
    All,
    /// The caller has its result and does not need the remaining replies.
    Enough(T),
}

/// A set of direct connections to the nodes of a cluster.
#[derive(Debug)]
pub(crate) struct DirectConnections {
    network: Network,
    clock: Clock,
    calls: Calls,
    /// The timeouts of the next requests.
    pub(crate) policy: CallPolicy,
    /// The open connections, least recently used first.
    lines: VecDeque<Line>,
    last_request: RequestId,
    /// The most requests in flight.
    room: usize,
    /// The master addresses that nodes reported on connecting.
    masters: Vec<String>,
    /// The last refusal that a node gave.
    pub(crate) last_refusal: Option<String>,
    /// The cluster of the last node that accepted a connection.
    pub(crate) cluster: Option<ClusterId>,
}

/// An open connection and its newest request.
#[derive(Debug)]
struct Line {
    address: String,
    link: Link,
    request: RequestId,
}

impl DirectConnections {
    /// Creates a set without connections.
    ///
    /// # Errors
    /// [`ClientError::Network`] or [`ClientError::Start`] if the process cannot get a socket or
    /// random numbers.
    pub(crate) fn new(credentials: Option<&Credentials>) -> Result<DirectConnections, ClientError> {
        let clock = Clock::start();
        let random = random::generator().map_err(ClientError::Start)?;
        // A connection takes two descriptors. The rest of the process keeps half of all.
        let room = (node::descriptors::limit() / 4).saturating_sub(LINES as u64);
        let room = room.clamp(AT_ONCE as u64, IN_FLIGHT) as usize;
        let limits = CallLimits { calls: room, bytes: usize::MAX };
        Ok(DirectConnections {
            network: new_network(clock, credentials.cloned())?,
            clock,
            calls: Calls::new(BACKOFF, limits, random),
            lines: VecDeque::new(),
            policy: POLICY,
            last_request: RequestId(0),
            room,
            masters: Vec::new(),
            last_refusal: None,
            cluster: None,
        })
    }

    /// Returns the current time on the clock of these connections.
    pub(crate) fn now(&self) -> Instant {
        self.clock.now()
    }

    /// Returns the master addresses that nodes reported, in order of arrival.
    pub(crate) fn masters(&self) -> &[String] {
        &self.masters
    }

    /// Sends each request to its address, several at a time. Passes every response to `each` with
    /// the index of its request, until `each` returns [`ReadProgress::Enough`].
    pub(crate) fn ask<T>(
        &mut self,
        questions: Vec<(&str, Vec<u8>)>,
        each: &mut dyn FnMut(usize, NodeReply<'_, '_>) -> ReadProgress<T>,
    ) -> Option<T> {
        let mut in_flight: BTreeMap<RequestId, usize> = BTreeMap::new();
        let mut waiting = questions.into_iter().enumerate();
        let mut enough = None;
        let mut young: VecDeque<(Instant, RequestId)> = VecDeque::new();
        loop {
            let now = self.clock.now();
            young.retain(|(until, request)| now < *until && in_flight.contains_key(request));
            while young.len() < AT_ONCE
                && in_flight.len() < self.room
                && enough.is_none()
                && let Some((at, (address, record))) = waiting.next()
            {
                match self.send(address, record) {
                    Ok(request) => {
                        in_flight.insert(request, at);
                        young.push_back((now + YOUNG, request));
                    }
                    Err(_) => drop(each(at, NodeReply::Silence)),
                }
            }
            if in_flight.is_empty() || enough.is_some() {
                break;
            }
            let failed = self.turn(young.front().map(|it| it.0), &mut |request, record| {
                let Some(&at) = in_flight.get(&request) else { return true };
                let took = match enough {
                    Some(_) => ReadProgress::All,
                    None => each(at, NodeReply::Record(record)),
                };
                if let ReadProgress::More = took {
                    return false;
                }
                in_flight.remove(&request);
                if let ReadProgress::Enough(value) = took {
                    enough = Some(value);
                }
                true
            });
            for FailedCall { request, error } in failed {
                let Some(at) = in_flight.remove(&request) else { continue };
                let took = match &error {
                    _ if enough.is_some() => ReadProgress::All,
                    CallError::GaveUp { last: Some(refusal), .. } | CallError::Refused(refusal) => {
                        self.last_refusal = Some(refusal.text.clone());
                        each(at, NodeReply::Refused(refusal))
                    }
                    _ => each(at, NodeReply::Silence),
                };
                if let ReadProgress::Enough(value) = took {
                    enough = Some(value);
                }
            }
        }
        // Ignore replies that arrive later.
        for request in in_flight.keys() {
            self.calls.answered(*request);
        }
        enough
    }

    /// Waits for `span` and meanwhile answers requests from the nodes.
    pub(crate) fn wait(&mut self, span: Duration) {
        let until = self.clock.now() + span;
        while self.clock.now() < until {
            self.turn(Some(until), &mut |_, _| true);
        }
    }

    /// Sends a request on the connection to an address.
    fn send(&mut self, address: &str, record: Vec<u8>) -> Result<RequestId, CallError> {
        if address.is_empty() {
            return Err(CallError::NoAddress);
        }
        let mut effects = Vec::new();
        let known = self.lines.iter().position(|line| line.address == address);
        let link = match known.and_then(|at| self.lines.remove(at)) {
            Some(line) => line.link,
            None => {
                let is_idle = |line: &Line| !self.calls.is_waiting(line.request);
                let is_crowded = self.lines.len() >= LINES + self.calls.len();
                let idle = is_crowded.then(|| self.lines.iter().position(is_idle)).flatten();
                let link = match idle.and_then(|at| self.lines.remove(at)) {
                    Some(Line { link, .. }) => {
                        self.calls.remove_endpoint(link, &mut effects, &mut Vec::new());
                        link
                    }
                    None => Link(u32::try_from(self.lines.len()).unwrap_or(u32::MAX)),
                };
                self.calls.set_endpoint(link, vec![address.to_owned()]);
                link
            }
        };
        let now = self.clock.now();
        self.last_request = self.last_request.next();
        let request = self.last_request;
        self.lines.push_back(Line { address: address.to_owned(), link, request });
        let called = self.calls.call(now, request, link, record, self.policy, &mut effects);
        effects.drain(..).for_each(|effect| self.network.perform(effect));
        called.map(|()| request)
    }

    /// Polls the network once and returns the failed calls. Passes each record to `reply`, which
    /// returns true if the reply is complete.
    fn turn(
        &mut self,
        until: Option<Instant>,
        reply: &mut dyn FnMut(RequestId, &Record<'_>) -> bool,
    ) -> Vec<FailedCall> {
        let mut effects = Vec::new();
        let mut failed = Vec::new();
        let deadline = [until, self.calls.next_deadline()].into_iter().flatten().min();
        let calls = &mut self.calls;
        let clock = self.clock;
        let known = &mut self.masters;
        let mut answered = Vec::new();
        self.network.poll(deadline, &mut |event| {
            if let NetworkEvent::Connected { masters, cluster, .. } = &event {
                self.cluster = Some(*cluster);
                let new = masters.split(',').filter(|it| !it.is_empty());
                for master in new {
                    if known.len() < MASTERS && !known.iter().any(|it| it == master) {
                        known.push(master.to_owned());
                    }
                }
            }
            let handled = calls.handle(clock.now(), &event, &mut effects, &mut failed);
            if let (Handled::Reply(request), NetworkEvent::Record { record, .. }) =
                (handled, &event)
                && reply(request, record)
            {
                answered.push(request);
            }
        });
        for request in answered {
            self.calls.answered(request);
        }
        self.calls.tick(self.clock.now(), &mut effects, &mut failed);
        effects.drain(..).for_each(|effect| self.network.perform(effect));
        failed
    }
}
