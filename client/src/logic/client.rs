//! Combines a session and a transfer for users without their own links to the masters: the client
//! service and the simulator's clients.
//!
//! Its only job is to pass the ring from the session to the transfer. A worker embeds [`Transfer`]
//! alone and fetches the ring itself.

use std::ops::Range;

use node::logic::network::{Link, NetworkEffect, NetworkEvent};
use proto::time::{Duration, Instant};

use super::answers::Answer;
use super::jobs::Request;
use super::registers;
use super::session::{CallId, CallRejected, Ended, Session};
use super::transfer::{Output, Transfer};

/// The timeout of a request for the ring, after which a new request is made.
const RING_TIMEOUT: Duration = Duration::from_secs(10);

/// A request or a result that a [`Client`] passes to its event loop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Done {
    Call(Ended),
    /// An output of the transfer. Never [`Output::FetchRing`].
    Transfer(Output),
    /// An operation on a register ended.
    Register(registers::Ended),
}

/// A client of a cluster. The event loop drives it in the same way as a session and a transfer.
#[derive(Debug)]
pub struct Client {
    /// The session with the masters. Calls go through [`Client::call`].
    session: Session,
    transfer: Transfer,
    ring_call: Option<CallId>,
}

impl Client {
    /// Creates a client that finds its cluster through `addresses`. It uses the first two numbers
    /// in `links` for the masters and the rest for storage nodes.
    #[must_use]
    pub fn new(links: Range<u32>, addresses: Vec<String>, random: fastrand::Rng) -> Client {
        let [first, second, others] = [0, 1, 2].map(|at| links.start.saturating_add(at));
        let session = Session::new([Link(first), Link(second)], addresses, random);
        let transfer = Transfer::new(others..links.end);
        Client { session, transfer, ring_call: None }
    }

    /// Returns the session with the masters.
    #[must_use]
    pub fn session(&self) -> &Session {
        &self.session
    }

    /// Returns the session with the masters, for [`Session::ask`] and [`Session::next_replied`].
    pub fn session_mut(&mut self) -> &mut Session {
        &mut self.session
    }

    #[must_use]
    pub fn transfer(&self) -> &Transfer {
        &self.transfer
    }

    /// Returns the transfers, so that the caller can start new ones.
    pub fn transfer_mut(&mut self) -> &mut Transfer {
        &mut self.transfer
    }

    /// Sends a request to the masters; see [`Session::call`].
    pub fn call<E: From<NetworkEffect>>(
        &mut self,
        now: Instant,
        request: Request,
        timeout: Duration,
        effects: &mut Vec<E>,
    ) -> Result<CallId, CallRejected> {
        self.session.call(now, request, timeout, effects)
    }

    /// Ends a call without a reply; see [`Session::cancel`].
    pub fn cancel(&mut self, call: CallId) {
        self.session.cancel(call);
    }

    /// Handles a network event. Returns false if the event is for a link that this client does not
    /// own.
    pub fn handle<E: From<NetworkEffect>>(
        &mut self,
        now: Instant,
        event: &NetworkEvent<'_>,
        effects: &mut Vec<E>,
    ) -> bool {
        self.session.handle(now, event, effects) || self.transfer.handle(now, event, effects)
    }

    /// Handles expired timers.
    pub fn tick<E: From<NetworkEffect>>(&mut self, now: Instant, effects: &mut Vec<E>) {
        self.session.tick(now, effects);
        self.transfer.tick(now, effects);
    }

    /// Returns the time at which [`Client::tick`] is next due.
    #[must_use]
    pub fn next_deadline(&self, now: Instant) -> Option<Instant> {
        let both = [self.session.next_deadline(), self.transfer.next_deadline(now)];
        both.into_iter().flatten().min()
    }

    /// Returns the next request or result. Appends the effects of passing the ring to the transfer.
    pub fn next_done<E: From<NetworkEffect>>(
        &mut self,
        now: Instant,
        effects: &mut Vec<E>,
    ) -> Option<Done> {
        while let Some(ended) = self.session.next_ended() {
            if self.ring_call != Some(ended.call) {
                return Some(Done::Call(ended));
            }
            self.ring_call = None;
            let ring = match ended.result {
                Ok(Answer::Ring(ring)) => Some(ring),
                Ok(_) | Err(_) => None,
            };
            self.transfer.ring_answered(now, ring, effects);
        }
        if let Some(ended) = self.transfer.next_register() {
            return Some(Done::Register(ended));
        }
        while let Some(output) = self.transfer.next_output() {
            if output != Output::FetchRing {
                return Some(Done::Transfer(output));
            }
            match self.session.call(now, Request::Ring, RING_TIMEOUT, effects) {
                Ok(call) => self.ring_call = Some(call),
                Err(_) => self.transfer.ring_answered(now, None, effects),
            }
        }
        None
    }

    /// Returns true if no operation is in progress.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.session.is_idle() && self.transfer.is_idle()
    }

    /// Returns true if the owner must switch to a new node UUID; see [`Session::wants_new_node`].
    #[must_use]
    pub fn wants_new_node(&self) -> bool {
        self.session.wants_new_node()
    }

    /// Continues under a new node UUID, with all old links closed.
    pub fn begin_as_new_node<E: From<NetworkEffect>>(
        &mut self,
        now: Instant,
        random: fastrand::Rng,
        effects: &mut Vec<E>,
    ) {
        self.session.begin_as_new_node(now, random, effects);
        self.transfer.begin_as_new_node(now, effects);
    }

    /// Panics on a broken invariant.
    pub fn check_invariants(&self) {
        self.session.check_invariants();
        self.transfer.check_invariants();
    }
}
