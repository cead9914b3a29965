//! A client that takes one lock again and again, shared or exclusive, and reports when it relies on
//! the lock. It sometimes abandons a claim, which must then expire.

use client::logic::client::Client;
use client::logic::lock::{Claim, LockMode, LockStatus};
use client::logic::session::{CallId, Exchange};
use fastrand::Rng;
use node::logic::network::NetworkEffect;
use proto::ids::{JobId, NodeId, TaskIndex};
use proto::time::{Duration, Instant};

use super::Edge;
use super::events::{Event, Observation, Queue, Request};
use super::id::node_id;
use super::jobs::{LINKS, deliver_to_client, edge_of};
use super::spec::{Start, masters};
use super::tier::Tier;
use crate::random::{chance, span};

/// The timeout of one request.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A claim and the client's plan for it.
struct Turn {
    claim: Claim,
    is_shared: bool,
    call: Option<CallId>,
    /// The token and the planned time of the release, once the lock is held.
    held: Option<(u64, Instant)>,
}

/// A running client.
pub(crate) struct LockClient {
    edge: Edge,
    logic: Client,
    rng: Rng,
    turn: Option<Turn>,
    /// True once the faults have ended. The client then finishes its turn and takes no other.
    is_finishing: bool,
    now: Instant,
}

impl LockClient {
    pub(crate) fn start(place: usize, start: &Start<'_>, requests: &mut Vec<Request>) -> Self {
        let mut rng = Rng::with_seed(start.seed);
        let mut process = LockClient {
            edge: edge_of(node_id(b'l', place, start.life << 16), 1, start.limits),
            logic: Client::new(LINKS, masters(start.member_count), rng.fork()),
            rng,
            turn: None,
            is_finishing: false,
            now: start.now,
        };
        process.handle(start.now, Event::Tick, requests);
        process
    }

    fn ask(&mut self, now: Instant, record: Vec<u8>, effects: &mut Vec<NetworkEffect>) -> CallId {
        let exchange = Exchange::new(record, None).expect("a request of the catalogue");
        self.logic.session_mut().ask(now, exchange, TIMEOUT, effects).expect("room in the window")
    }

    fn new_turn(&mut self, now: Instant) -> Turn {
        let is_shared = self.rng.bool();
        let mode = if is_shared { LockMode::Shared } else { LockMode::Exclusive };
        let claim = Claim::new(now, b"lock", NodeId(self.rng.u128(..)), mode).expect("a name");
        Turn { claim, is_shared, call: None, held: None }
    }

    /// Reports the state of a turn. Returns the turn unless it is over.
    fn advance(
        &mut self,
        now: Instant,
        mut turn: Turn,
        effects: &mut Vec<NetworkEffect>,
        requests: &mut Vec<Request>,
    ) -> Option<Turn> {
        let status = turn.claim.status(now);
        if let (LockStatus::Held { token }, None) = (status, turn.held) {
            // Some turns outlast the expiry, so they depend on renewals.
            let longest = Duration::from_secs(if chance(&mut self.rng, 250) { 15 } else { 2 });
            turn.held = Some((token, now + span(&mut self.rng, Duration(1), longest)));
        }
        let Some((token, end)) = turn.held else { return Some(turn) };
        let is_over = now >= end || status == LockStatus::Lost;
        let time = if is_over { Duration::ZERO } else { turn.claim.valid_until().since(now) };
        requests.push(Request::Note(Observation::Locks { token, is_shared: turn.is_shared, time }));
        if is_over && !chance(&mut self.rng, 50) {
            self.ask(now, turn.claim.release(), effects);
        }
        (!is_over).then_some(turn)
    }
}

impl Tier for LockClient {
    fn edge(&mut self) -> &mut Edge {
        &mut self.edge
    }

    fn handle(&mut self, now: Instant, event: Event<'_>, requests: &mut Vec<Request>) {
        let mut effects: Vec<NetworkEffect> = Vec::new();
        deliver_to_client(&mut self.edge, &mut self.logic, now, &event, &mut effects);
        self.is_finishing |= matches!(event, Event::Finish);
        while let Some(replied) = self.logic.session_mut().next_replied() {
            if let Some(turn) = self.turn.as_mut().filter(|it| it.call == Some(replied.call)) {
                turn.claim.ended(now, replied.result.as_deref().ok());
            }
        }
        let turn = self.turn.take().and_then(|it| self.advance(now, it, &mut effects, requests));
        if let Some(mut turn) = turn.or_else(|| (!self.is_finishing).then(|| self.new_turn(now))) {
            if let Some(record) = turn.claim.next_request(now) {
                turn.call = Some(self.ask(now, record, &mut effects));
            }
            self.turn = Some(turn);
        }
        effects.into_iter().for_each(|effect| self.edge.perform(now, effect, requests));
        self.now = now;
    }

    fn next_deadline(&self) -> Option<Instant> {
        let own =
            self.turn.iter().flat_map(|it| [it.claim.next_deadline(), it.held.map(|it| it.1)]);
        own.chain([self.logic.next_deadline(self.now), self.edge.next_deadline()]).flatten().min()
    }

    fn check_invariants(&self) {
        self.logic.check_invariants();
        self.edge.check_invariants();
    }

    fn queues(&self, each: &mut dyn FnMut(Queue)) {
        self.edge.queues(each);
    }

    fn is_settled(&self) -> bool {
        self.turn.as_ref().is_none_or(|turn| turn.held.is_some())
    }

    fn describe(&self) -> String {
        format!("{:?}", self.turn.as_ref().map(|turn| &turn.claim))
    }

    fn explain(&self, _job: JobId, _task: TaskIndex) -> String {
        self.describe()
    }
}
