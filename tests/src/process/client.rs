//! A client of the replicated bank.
//!
//! The client has one link at a time. If no reply arrives, it reopens the link to the next member
//! with a new generation and resends all pending requests under the same numbers, which creates
//! duplicates. Each restart is a new client with its own request numbers.

use std::collections::BTreeMap;

use fastrand::Rng;
use node::logic::network::{Identity, Link, NetworkEffect, NetworkEvent, Peer};
use proto::ids::{ClusterId, Incarnation, RequestId};
use proto::messages::keyspace::{KeyEntry, KeyRange, KeyTransaction};
use proto::messages::session::ErrorReply;
use proto::record::{Message, Record, encode, set_request_id};
use proto::status::Role;
use proto::time::{Duration, Instant};

use super::edge::Edge;
use super::events::{Event, Observation, Queue, Request};
use super::id::node_id;
use super::spec::{ProcessSpec, Start};
use crate::bank::{Answer, Audit, Transfer};
use crate::plans::Plan;
use crate::random::{chance, interval};
use crate::report::Counter;
use crate::workload;

/// The client's only link.
const LINK: Link = Link(0);

/// The request id of audits. A client has at most one pending audit.
const AUDIT: RequestId = RequestId(u64::MAX);

/// The probability, per mille, that a round of requests includes an audit.
const AUDITS: u32 = 150;

/// How long a client waits for a reply before it tries another member.
const TIMEOUT: Duration = Duration::from_millis(600);

/// A running client.
pub(crate) struct ClientProcess {
    edge: Edge,
    rng: Rng,
    client: u64,
    plan: Plan,
    member_count: usize,
    target: usize,
    open: BTreeMap<u64, Transfer>,
    /// True while an audit is pending.
    is_auditing: bool,
    next_number: u64,
    /// The time of the next request, or `None` once the client is finishing.
    tracked_job: Option<Instant>,
    /// The time at which to retry with another member.
    retry_at: Option<Instant>,
}

impl ClientProcess {
    pub(crate) fn start(
        place: usize,
        plan: &Plan,
        start: &Start<'_>,
        requests: &mut Vec<Request>,
    ) -> ClientProcess {
        let mut rng = Rng::with_seed(start.seed);
        // Each start gets a unique client ID, even if two clients run at the same time.
        let node = node_id(b'c', place, start.life);
        let client = node.0 as u64;
        let identity = Identity {
            node,
            role: Role::Client,
            cluster: ClusterId(0),
            incarnation: Incarnation(0),
            version: "simulated".to_owned(),
            address: String::new(),
        };
        let mut client = ClientProcess {
            edge: Edge::new(identity, start.limits),
            target: rng.usize(0..start.member_count),
            client,
            plan: plan.clone(),
            member_count: start.member_count,
            open: BTreeMap::new(),
            is_auditing: false,
            next_number: 1,
            tracked_job: Some(start.now + interval(&mut rng, plan.pause)),
            retry_at: None,
            rng,
        };
        client.connect(start.now, requests);
        client
    }

    pub(crate) fn edge(&mut self) -> &mut Edge {
        &mut self.edge
    }

    fn connect(&mut self, now: Instant, requests: &mut Vec<Request>) {
        let address = ProcessSpec::Member { place: self.target }.address();
        self.edge.perform(now, NetworkEffect::Open { link: LINK, address }, requests);
    }

    pub(crate) fn handle(&mut self, now: Instant, event: &Event<'_>, requests: &mut Vec<Request>) {
        match event {
            Event::Tick => self.tick(now, requests),
            Event::Finish => self.tracked_job = None,
            Event::Worked(_) => unreachable!("a client has no disk thread"),
            Event::Arrived { .. } => {
                let mut answers = Vec::new();
                let mut is_refused = false;
                self.edge.hear(now, event, |event| match event {
                    NetworkEvent::Record { record, .. } => match read(&record) {
                        Some(Reply::Refused) => is_refused = true,
                        reply => answers.extend(reply),
                    },
                    NetworkEvent::Refused { .. } => is_refused = true,
                    _ => {}
                });
                for reply in answers {
                    self.answered(now, reply, requests);
                }
                if is_refused && self.retry_at.is_some() {
                    let pause = interval(&mut self.rng, Duration::from_millis(50));
                    self.retry_at = self.retry_at.min(Some(now + pause));
                }
            }
        }
    }

    /// Handles a reply. A duplicate reply to a resent request is ignored.
    fn answered(&mut self, now: Instant, reply: Reply, requests: &mut Vec<Request>) {
        let client = self.client;
        match reply {
            Reply::Answer(number, answer) => {
                let Some(transfer) = self.open.remove(&number) else { return };
                requests.push(Request::Note(Observation::Acknowledged { transfer, answer }));
            }
            Reply::Audit(Audit { index, sum }) => {
                if !std::mem::take(&mut self.is_auditing) {
                    return;
                }
                requests.push(Request::Note(Observation::Audited { client, index, sum }));
            }
            Reply::Refused => return,
        }
        self.retry_at = (!self.is_idle()).then_some(now + TIMEOUT);
    }

    fn tick(&mut self, now: Instant, requests: &mut Vec<Request>) {
        // An overflowing or refused link shows up as a missing reply.
        self.edge.hear(now, &Event::Tick, |_| ());
        if self.tracked_job.is_some_and(|at| at <= now) {
            self.tracked_job = Some(now + interval(&mut self.rng, self.plan.pause));
            if !self.is_auditing && chance(&mut self.rng, AUDITS) {
                self.is_auditing = true;
                requests.push(Request::Note(Observation::AuditSent { client: self.client }));
                self.audit(now, requests);
            }
            let oldest = self.open.keys().next().copied().unwrap_or(self.next_number);
            if self.next_number < oldest + self.plan.window {
                let number = self.next_number;
                let largest = self.plan.largest;
                let transfer = workload::transfer(&mut self.rng, self.client, number, largest);
                self.next_number += 1;
                self.open.insert(number, transfer);
                requests.push(Request::Note(Observation::Sent(transfer)));
                self.ask(now, &transfer, requests);
            }
            if self.retry_at.is_none() && !self.is_idle() {
                self.retry_at = Some(now + TIMEOUT);
            }
        }
        if self.retry_at.is_some_and(|at| at <= now) {
            self.retry_at = Some(now + TIMEOUT + interval(&mut self.rng, TIMEOUT));
            self.target = (self.target + 1) % self.member_count;
            self.connect(now, requests);
            let open: Vec<Transfer> = self.open.values().copied().collect();
            requests.push(Request::Note(Observation::Count(Counter::Retries, open.len() as u64)));
            for transfer in &open {
                self.ask(now, transfer, requests);
            }
            if self.is_auditing {
                self.audit(now, requests);
            }
        }
    }

    /// Sends a transfer as the bytes of a keyspace transaction. Like the masters' commands, it is
    /// opaque to everything below the state machine.
    fn ask(&mut self, now: Instant, transfer: &Transfer, requests: &mut Vec<Request>) {
        let mut record = encode(&KeyTransaction::default(), &[&[], &[], &transfer.encode()]);
        set_request_id(&mut record, RequestId(transfer.number));
        let to = Peer::Link(LINK);
        self.edge.perform(now, NetworkEffect::Send { to, record }, requests);
    }

    fn audit(&mut self, now: Instant, requests: &mut Vec<Request>) {
        let mut record = encode(&KeyRange::default(), &[b"", b""]);
        set_request_id(&mut record, AUDIT);
        let to = Peer::Link(LINK);
        self.edge.perform(now, NetworkEffect::Send { to, record }, requests);
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        [self.tracked_job, self.retry_at, self.edge.next_deadline()].into_iter().flatten().min()
    }

    pub(crate) fn check_invariants(&self) {
        assert!(self.open.len() as u64 <= self.plan.window);
        assert_eq!(self.is_idle(), self.retry_at.is_none());
        self.edge.check_invariants();
    }

    pub(crate) fn queues(&self, each: &mut dyn FnMut(Queue)) {
        let length = self.open.len();
        let bound = self.plan.window as usize;
        each(Queue { name: "requests of one client", length, bound });
        self.edge.queues(each);
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.open.is_empty() && !self.is_auditing
    }

    pub(crate) fn describe(&self) -> String {
        let open: Vec<u64> = self.open.keys().copied().collect();
        format!("client open {open:?} at m{}", self.target + 1)
    }
}

#[derive(Clone, Copy)]
enum Reply {
    Answer(u64, Answer),
    Audit(Audit),
    Refused,
}

fn read(record: &Record<'_>) -> Option<Reply> {
    match record.message_type() {
        KeyEntry::TYPE => {
            let (_, [_, value, _]) = record.open::<KeyEntry, 3>().ok()?;
            Some(match record.request_id() {
                AUDIT => Reply::Audit(Audit::decode(value)?),
                RequestId(number) => Reply::Answer(number, Answer::decode(value)?),
            })
        }
        ErrorReply::TYPE => Some(Reply::Refused),
        _ => None,
    }
}
