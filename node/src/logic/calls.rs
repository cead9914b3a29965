//! Retries requests until they are answered (the ZeroMQ guide's Lazy Pirate pattern), without I/O.
//!
//! This module tracks the requests in flight on each link and handles timeouts, reconnects, backoff
//! and giving up. A request keeps its ID across attempts, so the server can detect duplicates. The
//! caller interprets the replies.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use proto::ids::RequestId;
use proto::messages::session::ErrorReply;
use proto::record::{Message, Record, set_request_id};
use proto::status::ErrorCode;
use proto::time::{Duration, Instant};

use super::backoff::Backoff;
use super::masters::Addresses;
use super::network::{Link, NetworkEffect, NetworkEvent, Peer};
use super::refusal::Refusal;

/// The timeouts and retry limit of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallPolicy {
    /// The time that one attempt waits for a reply before the socket counts as broken.
    pub timeout: Duration,
    /// The maximum number of attempts.
    pub attempts: u32,
    /// The overall timeout, measured from the call.
    pub total_timeout: Duration,
}

/// Limits on the requests in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallLimits {
    /// The maximum number of requests in flight.
    pub calls: usize,
    /// The maximum total size of their records, which are kept until they are answered.
    pub bytes: usize,
}

/// The reason why a request ended without a reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The limit on requests in flight is reached. Nothing was sent.
    #[error("too many requests are in flight")]
    TooMany,
    /// The link has no address. Nothing was sent.
    #[error("no address to ask at is known")]
    NoAddress,
    /// The request ran out of time or attempts. It may still have taken effect.
    #[error("no answer after {attempts} attempts in {waited}{}", last_of(.last))]
    GaveUp {
        /// The number of times it was sent.
        attempts: u32,
        /// The time since the call.
        waited: Duration,
        /// The last refusal, if any.
        last: Option<Refusal>,
    },
    /// The request was refused, and a retry would not help.
    #[error("{}: {}", .0.code, .0.text)]
    Refused(Refusal),
    /// The request's link was removed.
    #[error("the line that it was asked on was removed")]
    Removed,
}

fn last_of(last: &Option<Refusal>) -> String {
    last.as_ref()
        .map_or(String::new(), |it| format!("; the last refusal was {}: {}", it.code, it.text))
}

/// A request that ended without a reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedCall {
    pub request: RequestId,
    /// The reason.
    pub error: CallError,
}

/// The result of [`Calls::handle`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Handled {
    /// The caller must handle the event.
    NotOurs,
    /// The event is a reply to this request. The caller reads it and calls [`Calls::answered`]
    /// after the last reply.
    Reply(RequestId),
    /// The event was handled, or dropped and counted as late.
    Done,
}

/// Request totals since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CallCounters {
    /// Requests started.
    pub called: u64,
    /// Requests answered.
    pub answered: u64,
    /// Requests that failed.
    pub failed: u64,
    /// Attempts after the first.
    pub repeated: u64,
    /// Sockets closed in order to reconnect.
    pub reset: u64,
    /// Replies to requests that were no longer in flight.
    pub late: u64,
}

/// A link and the addresses that it can connect to.
#[derive(Debug)]
struct Endpoint {
    addresses: Addresses,
    state: EndpointState,
    /// The number of consecutive failures.
    failures: u32,
    /// The number of requests in flight on this link.
    calls: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EndpointState {
    Closed,
    Open,
    /// Closed after a failure. It reopens at `until` if requests are waiting.
    Waiting {
        until: Instant,
    },
}

impl Endpoint {
    fn address(&self) -> Option<String> {
        self.addresses.current().cloned()
    }
}

#[derive(Debug)]
struct Call {
    link: Link,
    record: Vec<u8>,
    policy: CallPolicy,
    began: Instant,
    attempts: u32,
    refusals: u32,
    state: CallState,
    last: Option<Refusal>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CallState {
    /// Waiting for its link to open.
    Held,
    Sent {
        until: Instant,
    },
    /// Refused with a retryable error, and resent at `until`.
    Waiting {
        until: Instant,
    },
}

impl Call {
    /// Returns the request's next deadline.
    fn due(&self) -> Instant {
        let end = self.began + self.policy.total_timeout;
        match self.state {
            CallState::Held => end,
            CallState::Sent { until } | CallState::Waiting { until } => until.min(end),
        }
    }

    fn gave_up(&self, now: Instant) -> CallError {
        let attempts = self.attempts;
        let waited = now.since(self.began);
        CallError::GaveUp { attempts, waited, last: self.last.clone() }
    }
}

/// The table of requests in flight.
///
/// The driver passes every network event to [`Calls::handle`], calls [`Calls::tick`] at
/// [`Calls::next_deadline`], and passes the effects unchanged to the network.
#[derive(Debug)]
pub struct Calls {
    backoff: Backoff,
    limits: CallLimits,
    random: fastrand::Rng,
    lines: BTreeMap<Link, Endpoint>,
    calls: BTreeMap<RequestId, Call>,
    due: BTreeSet<(Instant, RequestId)>,
    bytes: usize,
    counters: CallCounters,
}

impl Calls {
    /// Creates an empty table. `random` supplies the backoff jitter.
    #[must_use]
    pub fn new(backoff: Backoff, limits: CallLimits, random: fastrand::Rng) -> Calls {
        Calls {
            backoff,
            limits,
            random,
            lines: BTreeMap::new(),
            calls: BTreeMap::new(),
            due: BTreeSet::new(),
            bytes: 0,
            counters: CallCounters::default(),
        }
    }

    /// Returns the totals since the start.
    #[must_use]
    pub fn counters(&self) -> &CallCounters {
        &self.counters
    }

    /// Returns the number of requests in flight.
    #[must_use]
    pub fn len(&self) -> usize {
        self.calls.len()
    }

    /// Returns true if no request is in flight.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    /// Returns true if `request` is in flight.
    #[must_use]
    pub fn is_waiting(&self, request: RequestId) -> bool {
        self.calls.contains_key(&request)
    }

    /// Sets the addresses that a link tries in turn. An open connection to one of them, or to a
    /// redirect target, stays open.
    pub fn set_endpoint(&mut self, link: Link, addresses: Vec<String>) {
        let line = self.lines.entry(link).or_insert_with(|| Endpoint {
            addresses: Addresses::default(),
            state: EndpointState::Closed,
            failures: 0,
            calls: 0,
        });
        line.addresses.replace(addresses);
    }

    /// Returns the address that a link is connected to or will try next.
    #[must_use]
    pub fn address(&self, link: Link) -> Option<String> {
        self.lines.get(&link).and_then(Endpoint::address)
    }

    /// Closes and removes a link, and fails its requests in flight.
    pub fn remove_endpoint(
        &mut self,
        link: Link,
        effects: &mut Vec<NetworkEffect>,
        failed: &mut Vec<FailedCall>,
    ) {
        if self.lines.remove(&link).is_some() {
            effects.push(NetworkEffect::Close { link });
            self.fail_endpoint(link, &CallError::Removed, failed);
        }
    }

    /// Sends a request, opening the link if needed.
    ///
    /// The caller chooses the ID `request`, which must not be in flight. It is written into the
    /// record.
    ///
    /// # Errors
    /// [`CallError::TooMany`] and [`CallError::NoAddress`]. Nothing is sent on error.
    pub fn call(
        &mut self,
        now: Instant,
        request: RequestId,
        link: Link,
        mut record: Vec<u8>,
        policy: CallPolicy,
        effects: &mut Vec<NetworkEffect>,
    ) -> Result<(), CallError> {
        assert!(!self.calls.contains_key(&request), "request {request} is in flight");
        let line = self.lines.get_mut(&link).filter(|line| line.address().is_some());
        let line = line.ok_or(CallError::NoAddress)?;
        let bytes = self.bytes.saturating_add(record.len());
        if self.calls.len() >= self.limits.calls || bytes > self.limits.bytes {
            return Err(CallError::TooMany);
        }
        line.calls += 1;
        let state = line.state;
        set_request_id(&mut record, request);
        self.bytes = bytes;
        self.counters.called += 1;
        let call = Call {
            link,
            record,
            policy,
            began: now,
            attempts: 0,
            refusals: 0,
            state: CallState::Held,
            last: None,
        };
        self.due.insert((call.due(), request));
        self.calls.insert(request, call);
        match state {
            EndpointState::Closed => self.open_endpoint(now, link, effects),
            EndpointState::Open => self.send(now, request, effects),
            EndpointState::Waiting { .. } => {}
        }
        Ok(())
    }

    /// Ends a request after its last reply, or cancels it. Returns true if it was in flight.
    pub fn answered(&mut self, request: RequestId) -> bool {
        let known = self.remove(request).is_some();
        self.counters.answered += u64::from(known);
        known
    }

    /// Handles a network event.
    pub fn handle(
        &mut self,
        now: Instant,
        event: &NetworkEvent<'_>,
        effects: &mut Vec<NetworkEffect>,
        failed: &mut Vec<FailedCall>,
    ) -> Handled {
        match event {
            NetworkEvent::Record { sender, record } => {
                let Peer::Link(link) = sender.peer else { return Handled::NotOurs };
                self.record(now, link, record, effects, failed)
            }
            // The peer restarted and lost all unanswered requests.
            NetworkEvent::Connected { link, again: true, .. } => {
                let sent = |call: &Call| matches!(call.state, CallState::Sent { .. });
                for request in self.on_endpoint(*link, sent) {
                    self.send(now, request, effects);
                }
                Handled::NotOurs
            }
            NetworkEvent::Refused { link, code, text } => {
                let Some(line) = self.lines.get(link) else { return Handled::NotOurs };
                let refusal = Refusal::new(*code, 0, text.clone());
                if !code.is_retryable() && line.addresses.all().len() < 2 {
                    effects.push(NetworkEffect::Close { link: *link });
                    self.set_endpoint_state(*link, EndpointState::Closed);
                    self.fail_endpoint(*link, &CallError::Refused(refusal), failed);
                } else {
                    for request in self.on_endpoint(*link, |_| true) {
                        if let Some(call) = self.calls.get_mut(&request) {
                            call.last = Some(refusal.clone());
                        }
                    }
                    self.reset_endpoint(now, *link, effects);
                    self.give_up_exhausted(now, *link, failed);
                }
                Handled::NotOurs
            }
            NetworkEvent::Connected { .. }
            | NetworkEvent::Masters { .. }
            | NetworkEvent::Joined { .. }
            | NetworkEvent::Gone { .. }
            | NetworkEvent::Overflowing { .. } => Handled::NotOurs,
        }
    }

    fn record(
        &mut self,
        now: Instant,
        link: Link,
        record: &Record<'_>,
        effects: &mut Vec<NetworkEffect>,
        failed: &mut Vec<FailedCall>,
    ) -> Handled {
        let Some(line) = self.lines.get_mut(&link) else { return Handled::NotOurs };
        let request = record.request_id();
        if request.0 == 0 {
            return Handled::NotOurs;
        }
        line.failures = 0;
        if self.calls.get(&request).is_none_or(|call| call.link != link) {
            self.counters.late += 1;
            return Handled::Done;
        }
        if record.message_type() != ErrorReply::TYPE {
            return Handled::Reply(request);
        }
        // Treat a malformed refusal as no reply and let the request time out.
        let Ok(refusal) = Refusal::from_record(record) else { return Handled::Done };
        if refusal.code.is_retryable() {
            self.retry_after_refusal(now, link, request, refusal, effects, failed);
        } else {
            self.fail(request, CallError::Refused(refusal), failed);
        }
        Handled::Done
    }

    fn retry_after_refusal(
        &mut self,
        now: Instant,
        link: Link,
        request: RequestId,
        refusal: Refusal,
        effects: &mut Vec<NetworkEffect>,
        failed: &mut Vec<FailedCall>,
    ) {
        let Some(call) = self.calls.get_mut(&request) else { return };
        call.refusals = call.refusals.saturating_add(1);
        let refusals = call.refusals;
        let elsewhere = matches!(refusal.code, ErrorCode::NotLeader | ErrorCode::NoLeader);
        let retry_after = refusal.retry_after;
        let instead = refusal.instead.clone();
        call.last = Some(refusal);
        if call.attempts >= call.policy.attempts {
            let error = call.gave_up(now);
            self.fail(request, error, failed);
            return;
        }
        let wait = retry_after.max(self.backoff.wait(refusals, &mut self.random));
        let Some(line) = self.lines.get_mut(&link) else { return };
        if elsewhere && !instead.is_empty() && line.addresses.redirect(&instead) {
            // Follow the first redirect at once. Back off on later ones, in case two nodes redirect
            // to each other.
            let until = if refusals == 1 { now } else { now + wait };
            self.close_endpoint(link, until, effects);
            self.open_due_endpoints(now, effects);
        } else if elsewhere && instead.is_empty() && line.addresses.all().len() > 1 {
            line.addresses.advance();
            self.close_endpoint(link, now + wait, effects);
        } else {
            self.set_state(request, CallState::Waiting { until: now + wait });
        }
    }

    /// Fails expired requests, replaces unresponsive sockets and resends requests whose backoff is
    /// over.
    pub fn tick(
        &mut self,
        now: Instant,
        effects: &mut Vec<NetworkEffect>,
        failed: &mut Vec<FailedCall>,
    ) {
        while let Some(&(due, request)) = self.due.first()
            && due <= now
        {
            let Some(call) = self.calls.get(&request) else { break };
            let link = call.link;
            let state = call.state;
            let is_last = call.attempts >= call.policy.attempts;
            let is_over = now >= call.began + call.policy.total_timeout;
            if is_over || (is_last && !matches!(state, CallState::Waiting { .. })) {
                let error = call.gave_up(now);
                self.fail(request, error, failed);
                // Do not reuse a socket that was unresponsive for a whole timeout.
                if let CallState::Sent { until } = state
                    && until <= now
                {
                    self.reset_endpoint(now, link, effects);
                }
            } else if let CallState::Waiting { .. } = state {
                self.resend_after_wait(now, link, request, effects);
            } else {
                self.reset_endpoint(now, link, effects);
            }
            self.give_up_exhausted(now, link, failed);
        }
        self.open_due_endpoints(now, effects);
    }

    fn resend_after_wait(
        &mut self,
        now: Instant,
        link: Link,
        request: RequestId,
        effects: &mut Vec<NetworkEffect>,
    ) {
        if self.lines.get(&link).is_some_and(|line| line.state == EndpointState::Open) {
            self.send(now, request, effects);
        } else {
            self.set_state(request, CallState::Held);
        }
    }

    /// Returns the time at which [`Calls::tick`] is next due.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        let calls = self.due.first().map(|(due, _)| *due);
        let lines = self.lines.values().filter_map(|line| match line.state {
            EndpointState::Waiting { until } if line.calls > 0 => Some(until),
            EndpointState::Waiting { .. } | EndpointState::Open | EndpointState::Closed => None,
        });
        lines.chain(calls).min()
    }

    /// Closes a link's socket and schedules its next address after a backoff.
    fn reset_endpoint(&mut self, now: Instant, link: Link, effects: &mut Vec<NetworkEffect>) {
        let Some(line) = self.lines.get_mut(&link) else { return };
        line.failures = line.failures.saturating_add(1);
        line.addresses.fail();
        let wait = self.backoff.wait(line.failures, &mut self.random);
        self.close_endpoint(link, now + wait, effects);
    }

    fn close_endpoint(&mut self, link: Link, until: Instant, effects: &mut Vec<NetworkEffect>) {
        self.counters.reset += 1;
        self.set_endpoint_state(link, EndpointState::Waiting { until });
        effects.push(NetworkEffect::Close { link });
        for request in self.on_endpoint(link, |call| matches!(call.state, CallState::Sent { .. })) {
            self.set_state(request, CallState::Held);
        }
    }

    /// Fails the requests that wait for a new socket but have no attempts left.
    fn give_up_exhausted(&mut self, now: Instant, link: Link, failed: &mut Vec<FailedCall>) {
        let is_exhausted =
            |call: &Call| call.state == CallState::Held && call.attempts >= call.policy.attempts;
        for request in self.on_endpoint(link, is_exhausted) {
            if let Some(call) = self.calls.get(&request) {
                let error = call.gave_up(now);
                self.fail(request, error, failed);
            }
        }
    }

    fn open_due_endpoints(&mut self, now: Instant, effects: &mut Vec<NetworkEffect>) {
        let due = |line: &Endpoint| matches!(line.state, EndpointState::Waiting { until } if until <= now);
        let due: Vec<Link> =
            self.lines.iter().filter(|(_, line)| due(line)).map(|(link, _)| *link).collect();
        for link in due {
            if self.lines.get(&link).is_some_and(|line| line.calls > 0) {
                self.open_endpoint(now, link, effects);
            } else {
                self.set_endpoint_state(link, EndpointState::Closed);
            }
        }
    }

    fn open_endpoint(&mut self, now: Instant, link: Link, effects: &mut Vec<NetworkEffect>) {
        let Some(address) = self.lines.get(&link).and_then(Endpoint::address) else { return };
        self.set_endpoint_state(link, EndpointState::Open);
        effects.push(NetworkEffect::Open { link, address });
        for request in self.on_endpoint(link, |call| call.state == CallState::Held) {
            self.send(now, request, effects);
        }
    }

    fn send(&mut self, now: Instant, request: RequestId, effects: &mut Vec<NetworkEffect>) {
        let Some(call) = self.calls.get_mut(&request) else { return };
        call.attempts += 1;
        self.counters.repeated += u64::from(call.attempts > 1);
        let record = call.record.clone();
        effects.push(NetworkEffect::Send { to: Peer::Link(call.link), record });
        let until = now + call.policy.timeout;
        self.set_state(request, CallState::Sent { until });
    }

    fn on_endpoint(&self, link: Link, wanted: impl Fn(&Call) -> bool) -> Vec<RequestId> {
        let on_endpoint = self.calls.iter().filter(|(_, call)| call.link == link && wanted(call));
        on_endpoint.map(|(request, _)| *request).collect()
    }

    fn set_endpoint_state(&mut self, link: Link, state: EndpointState) {
        if let Some(line) = self.lines.get_mut(&link) {
            line.state = state;
        }
    }

    fn set_state(&mut self, request: RequestId, state: CallState) {
        let Some(call) = self.calls.get_mut(&request) else { return };
        self.due.remove(&(call.due(), request));
        call.state = state;
        self.due.insert((call.due(), request));
    }

    fn remove(&mut self, request: RequestId) -> Option<Call> {
        let call = self.calls.remove(&request)?;
        self.due.remove(&(call.due(), request));
        self.bytes -= call.record.len();
        if let Some(line) = self.lines.get_mut(&call.link) {
            line.calls -= 1;
        }
        Some(call)
    }

    fn fail(&mut self, request: RequestId, error: CallError, failed: &mut Vec<FailedCall>) {
        if self.remove(request).is_some() {
            self.counters.failed += 1;
            failed.push(FailedCall { request, error });
        }
    }

    fn fail_endpoint(&mut self, link: Link, error: &CallError, failed: &mut Vec<FailedCall>) {
        for request in self.on_endpoint(link, |_| true) {
            self.fail(request, error.clone(), failed);
        }
    }

    /// Panics if the state is inconsistent.
    pub fn check_invariants(&self) {
        assert_eq!(self.due.len(), self.calls.len(), "every call has one due time");
        let bytes: usize = self.calls.values().map(|call| call.record.len()).sum();
        assert_eq!(self.bytes, bytes, "bytes in flight");
        assert!(self.calls.len() <= self.limits.calls, "too many calls");
        for (link, line) in &self.lines {
            assert_eq!(self.on_endpoint(*link, |_| true).len(), line.calls, "calls on {link:?}");
        }
        for (request, call) in &self.calls {
            assert!(self.due.contains(&(call.due(), *request)), "due time of {request}");
            let line = self.lines.get(&call.link).map(|line| line.state);
            match (call.state, line) {
                (_, None | Some(EndpointState::Closed)) => {
                    panic!("{request} waits on a closed line")
                }
                (CallState::Held, Some(EndpointState::Open)) => panic!("{request} was not sent"),
                (CallState::Sent { .. }, Some(EndpointState::Waiting { .. })) => {
                    panic!("{request} waits for an answer on no socket")
                }
                _ => {}
            }
        }
    }
}
