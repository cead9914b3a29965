//! A client that repeatedly writes increasing numbers to a key.
//!
//! After a write with an unknown result, or a restart, the client switches to a new key. Otherwise
//! an earlier write could still take effect after a later one.

use client::logic::client::{Client, Done};
use client::logic::jobs::{Request as Question, Write};
use client::logic::session::CallFailure;
use fastrand::Rng;
use master::logic::replicated::data::merges::MERGE_AT_KEY;
use node::logic::network::NetworkEffect;
use proto::ids::{JobId, TaskIndex};
use proto::time::{Duration, Instant};

use super::Edge;
use super::events::{Event, Observation, Queue, Request};
use super::id::node_id;
use super::jobs::{LINKS, deliver_to_client, edge_of};
use super::spec::{Start, masters};
use super::tier::Tier;
use crate::plans::KEYS;
use crate::report::Counter;

/// The timeout of one write. The production client retries until then.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A running client.
pub(crate) struct KeyClient {
    edge: Edge,
    logic: Client,
    /// The earliest time of the next write.
    begin_at: Instant,
    pause: Duration,
    /// The next number to write.
    next: u64,
    last: u64,
    life: u64,
    /// The number of writes with an unknown result.
    unknown: u64,
    is_writing: bool,
    /// The merge threshold to write before anything else, or 0 for none.
    merge_at: u64,
    now: Instant,
}

impl KeyClient {
    /// Starts a client that writes the numbers from 1 to `last`.
    pub(crate) fn start(
        (place, after, pause, last, merge_at): (usize, Duration, Duration, u64, u64),
        start: &Start<'_>,
        requests: &mut Vec<Request>,
    ) -> KeyClient {
        let node = node_id(b'k', place, start.life << 16);
        let mut process = KeyClient {
            edge: edge_of(node, 1, start.limits),
            logic: Client::new(LINKS, masters(start.member_count), Rng::with_seed(start.seed)),
            begin_at: start.now + after,
            pause,
            next: 1,
            last,
            life: start.life,
            unknown: 0,
            is_writing: false,
            merge_at,
            now: start.now,
        };
        process.handle(start.now, Event::Tick, requests);
        process
    }

    fn write(&mut self, now: Instant, effects: &mut Vec<NetworkEffect>) {
        if self.is_writing || now < self.begin_at || self.next > self.last {
            return;
        }
        let (key, number) = match self.merge_at {
            0 => {
                let key = format!("{}.{}", self.life, self.unknown);
                ([KEYS, key.as_bytes()].concat(), self.next)
            }
            merge_at => (MERGE_AT_KEY.to_vec(), merge_at),
        };
        let writes = vec![Write { key, value: Some(number.to_string().into_bytes()) }];
        let question = Question::Transaction { compares: Vec::new(), writes, stored_round: 0 };
        self.is_writing = self.logic.call(now, question, TIMEOUT, effects).is_ok();
    }
}

impl Tier for KeyClient {
    fn edge(&mut self) -> &mut Edge {
        &mut self.edge
    }

    fn handle(&mut self, now: Instant, event: Event<'_>, requests: &mut Vec<Request>) {
        self.now = now;
        let mut effects: Vec<NetworkEffect> = Vec::new();
        deliver_to_client(&mut self.edge, &mut self.logic, now, &event, &mut effects);
        if matches!(event, Event::Finish) {
            self.last = self.last.min(self.next);
        }
        while let Some(done) = self.logic.next_done(now, &mut effects) {
            let Done::Call(ended) = done else { continue };
            self.is_writing = false;
            match ended.result {
                Ok(_) if self.merge_at > 0 => self.merge_at = 0,
                Ok(_) => {
                    self.next += 1;
                    self.begin_at = now + self.pause;
                }
                Err(CallFailure::Unreachable { .. } | CallFailure::OutcomeUnknown) => {
                    self.unknown += 1;
                    requests.push(Request::Note(Observation::Count(Counter::Retries, 1)));
                }
                Err(failure) => {
                    let reason = format!("write {}: {failure}", self.next);
                    requests.push(Request::GiveUp { reason, is_disk: false });
                }
            }
        }
        self.write(now, &mut effects);
        for effect in effects {
            self.edge.perform(now, effect, requests);
        }
    }

    fn next_deadline(&self) -> Option<Instant> {
        let begin = (self.begin_at > self.now).then_some(self.begin_at);
        let others = [self.logic.next_deadline(self.now), self.edge.next_deadline(), begin];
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
        self.next > self.last
    }

    fn describe(&self) -> String {
        format!("writes {} of {}", self.next, self.last)
    }

    fn explain(&self, _job: JobId, _task: TaskIndex) -> String {
        self.describe()
    }
}
