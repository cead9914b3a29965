//! The two sides of the leader's relay. The first client serves a job's files, and the others ask as workers do.

use client::logic::client::Client;
use client::logic::session::{CallId, Exchange};
use fastrand::Rng;
use node::logic::network::NetworkEffect;
use proto::ids::{JobId, TaskIndex};
use proto::limits::RELAY_HOLD;
use proto::messages::relay::{RelayAnswer, RelayAsk, RelayPoll, RelayQuestion, RelayReply};
use proto::record::{Record, Records, encode};
use proto::time::{Duration, Instant};
use proto::wire::bytes_of;

use super::Edge;
use super::events::{Event, Observation, Queue, Request};
use super::id::node_id;
use super::jobs::{LINKS, deliver_to_client, edge_of};
use super::spec::{Start, masters};
use super::tier::Tier;
use crate::checkers::{Violation, check};

const RIGHT: &str = "invariant 22: a worker gets the answer to its own question";
const LIVE: &str = "invariant 22: a question is answered while its job's client lives";

const PAUSE: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(30);

/// The most empty replies to one question. That is more than an election and a restart of the client take.
const EMPTY_REPLIES: u32 = 10;

pub(crate) struct RelayClient {
    edge: Edge,
    logic: Client,
    job: JobId,
    is_server: bool,
    /// The open question, and the empty replies that it has had.
    question: u64,
    empty_count: u32,
    /// The open poll or question, or else the time of the next.
    call: Option<CallId>,
    due: Option<Instant>,
    is_finishing: bool,
    now: Instant,
}

fn answer_to(question: &[u8]) -> Vec<u8> {
    [b"the answer to ", question].concat()
}

impl RelayClient {
    pub(crate) fn start(
        place: usize,
        job: JobId,
        start: &Start<'_>,
        requests: &mut Vec<Request>,
    ) -> Self {
        let mut process = RelayClient {
            edge: edge_of(node_id(b'q', place, start.life << 16), 1, start.limits),
            logic: Client::new(LINKS, masters(start.member_count), Rng::with_seed(start.seed)),
            job,
            is_server: place == 0,
            question: 0,
            empty_count: 0,
            call: None,
            due: Some(start.now),
            is_finishing: false,
            now: start.now,
        };
        process.handle(start.now, Event::Tick, requests);
        process
    }

    fn send(&mut self, request: Vec<u8>, effects: &mut Vec<NetworkEffect>) -> CallId {
        let exchange = Exchange::new(request, Some(RELAY_HOLD.times(2))).expect("a request");
        self.logic.session_mut().ask(self.now, exchange, TIMEOUT, effects).expect("room")
    }

    /// The reply is empty after a refusal, as when the job has ended.
    fn take(&mut self, reply: &[u8], effects: &mut Vec<NetworkEffect>) -> Result<(), Violation> {
        for record in Records::of(reply).flatten() {
            if self.is_server
                && let Ok((asked, [question])) = record.open::<RelayQuestion, 1>()
            {
                let answer = RelayAnswer { job_uuid: asked.job_uuid, ..RelayAnswer::default() };
                self.send(encode(&answer, &[question, &answer_to(question)]), effects);
            }
        }
        match Record::first(reply).and_then(|record| record.open::<RelayReply, 1>()) {
            Err(_) => Ok(()),
            Ok((_, [[]])) => {
                self.empty_count += 1;
                check(self.empty_count <= EMPTY_REPLIES, LIVE, || {
                    format!("{} waits", self.question)
                })
            }
            Ok((_, [answer])) => {
                let question = self.question;
                (self.question, self.empty_count) = (question + 1, 0);
                check(answer == answer_to(&question.to_le_bytes()), RIGHT, || {
                    format!("{question} got {answer:?}")
                })
            }
        }
    }
}

impl Tier for RelayClient {
    fn edge(&mut self) -> &mut Edge {
        &mut self.edge
    }

    fn handle(&mut self, now: Instant, event: Event<'_>, requests: &mut Vec<Request>) {
        let mut effects: Vec<NetworkEffect> = Vec::new();
        self.now = now;
        deliver_to_client(&mut self.edge, &mut self.logic, now, &event, &mut effects);
        self.is_finishing |= matches!(event, Event::Finish);
        while let Some(replied) = self.logic.session_mut().next_replied() {
            if self.call == Some(replied.call) {
                let taken = self.take(&replied.result.unwrap_or_default(), &mut effects);
                requests.extend(taken.err().map(|it| Request::Note(Observation::Broken(it))));
                self.due = Some(now + PAUSE);
            }
        }
        if self.due.take_if(|due| now >= *due).is_some() && !self.is_finishing {
            let job_uuid = self.job.to_wire();
            let request = if self.is_server {
                encode(&RelayPoll::default(), &[bytes_of(&[job_uuid])])
            } else {
                encode(
                    &RelayAsk { job_uuid, ..RelayAsk::default() },
                    &[&self.question.to_le_bytes()],
                )
            };
            self.call = Some(self.send(request, &mut effects));
        }
        effects.into_iter().for_each(|effect| self.edge.perform(now, effect, requests));
    }

    fn next_deadline(&self) -> Option<Instant> {
        [self.due, self.logic.next_deadline(self.now), self.edge.next_deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    fn check_invariants(&self) {
        self.logic.check_invariants();
        self.edge.check_invariants();
    }

    fn queues(&self, each: &mut dyn FnMut(Queue)) {
        self.edge.queues(each);
    }

    fn describe(&self) -> String {
        format!("question {}", self.question)
    }

    fn explain(&self, _job: JobId, _task: TaskIndex) -> String {
        self.describe()
    }
}
