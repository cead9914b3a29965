//! An administrator who changes the ring of storage nodes, as `remuda ring` does.
//!
//! Each change is retried until the masters accept it or have refused it many times. For example, a
//! node to be drained may already have left the ring. Drained and removed nodes are always added
//! back in the end, however long that takes.

use client::logic::client::{Client, Done};
use client::logic::jobs::Request as Question;
use client::logic::session::CallFailure;
use fastrand::Rng;
use node::logic::network::NetworkEffect;
use proto::ids::{JobId, TaskIndex};
use proto::status::RingAction;
use proto::time::{Duration, Instant};

use super::Edge;
use super::events::{Event, Observation, Queue, Request};
use super::id::node_id;
use super::jobs::{LINKS, deliver_to_client, edge_of};
use super::spec::{Start, masters};
use super::tier::Tier;
use crate::plans::PlannedRingChange;
use crate::report::Counter;

/// The timeout of one change. The production client retries until then.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The delay before a retry.
const RETRY_DELAY: Duration = Duration::from_millis(1_000);

/// The number of refusals after which a change is abandoned.
const REFUSALS: u32 = 15;

/// A running administrator.
pub(crate) struct RingClient {
    edge: Edge,
    logic: Client,
    orders: Vec<PlannedRingChange>,
    /// The number of changes that were accepted or abandoned.
    done: usize,
    begin_at: Instant,
    started: Instant,
    refusals: u32,
    is_asking: bool,
    now: Instant,
}

impl RingClient {
    pub(crate) fn start(
        place: usize,
        orders: &[PlannedRingChange],
        start: &Start<'_>,
        requests: &mut Vec<Request>,
    ) -> RingClient {
        let node = node_id(b'r', place, start.life << 16);
        let mut process = RingClient {
            edge: edge_of(node, 1, start.limits),
            logic: Client::new(LINKS, masters(start.member_count), Rng::with_seed(start.seed)),
            orders: orders.to_vec(),
            done: 0,
            begin_at: start.now,
            started: start.now,
            refusals: 0,
            is_asking: false,
            now: start.now,
        };
        process.handle(start.now, Event::Tick, requests);
        process
    }

    /// Returns the time at which the next change is due.
    fn due(&self) -> Option<Instant> {
        if self.is_asking {
            return None;
        }
        let order = self.orders.get(self.done)?;
        Some(self.begin_at.max(self.started + order.after))
    }

    fn ask(&mut self, now: Instant, effects: &mut Vec<NetworkEffect>) {
        if self.due().is_some_and(|due| due <= now)
            && let Some(order) = self.orders.get(self.done)
        {
            let question = Question::ChangeRing(order.wish());
            self.is_asking = self.logic.call(now, question, TIMEOUT, effects).is_ok();
        }
    }

    fn next(&mut self) {
        self.done += 1;
        self.refusals = 0;
    }

    /// Handles the result of a change request.
    fn ended(&mut self, now: Instant, failure: Option<CallFailure>, requests: &mut Vec<Request>) {
        self.is_asking = false;
        let Some(failure) = failure else {
            self.next();
            return requests.push(Request::Note(Observation::Count(Counter::RingChanges, 1)));
        };
        self.begin_at = now + RETRY_DELAY;
        if let CallFailure::Refused { .. } = failure {
            self.refusals += 1;
            let has_to_be = self.orders[self.done].action == RingAction::Add;
            if self.refusals >= REFUSALS && !has_to_be {
                self.next();
            }
        }
    }
}

impl Tier for RingClient {
    fn edge(&mut self) -> &mut Edge {
        &mut self.edge
    }

    fn handle(&mut self, now: Instant, event: Event<'_>, requests: &mut Vec<Request>) {
        self.now = now;
        let mut effects: Vec<NetworkEffect> = Vec::new();
        deliver_to_client(&mut self.edge, &mut self.logic, now, &event, &mut effects);
        if matches!(event, Event::Finish) {
            self.orders.iter_mut().for_each(|order| order.after = Duration::ZERO);
        }
        while let Some(done) = self.logic.next_done(now, &mut effects) {
            if let Done::Call(ended) = done {
                self.ended(now, ended.result.err(), requests);
            }
        }
        self.ask(now, &mut effects);
        for effect in effects {
            self.edge.perform(now, effect, requests);
        }
    }

    fn next_deadline(&self) -> Option<Instant> {
        let due = self.due().filter(|due| *due > self.now);
        let others = [self.logic.next_deadline(self.now), self.edge.next_deadline(), due];
        others.into_iter().flatten().min()
    }

    fn check_invariants(&self) {
        self.logic.check_invariants();
        self.edge.check_invariants();
    }

    fn queues(&self, each: &mut dyn FnMut(Queue)) {
        self.edge.queues(each);
    }

    fn is_settled(&self) -> bool {
        self.done == self.orders.len()
    }

    fn describe(&self) -> String {
        format!("ordered {} of {}", self.done, self.orders.len())
    }

    fn explain(&self, _job: JobId, _task: TaskIndex) -> String {
        self.describe()
    }
}
