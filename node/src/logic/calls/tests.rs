//! Tests requests against scripted peers: timeouts, reconnects, late replies, refusals and limits.

use proto::ids::NodeId;
use proto::messages::node::{RingQuery, RingReply};
use proto::record::{Envelope, Records, encode};
use proto::status::Role;

use super::*;
use crate::logic::network::Sender;

const LINE: Link = Link(1);

const BACKOFF: Backoff =
    Backoff { first: Duration::from_millis(10), longest: Duration::from_millis(100) };

const POLICY: CallPolicy = CallPolicy {
    timeout: Duration::from_millis(50),
    attempts: 4,
    total_timeout: Duration::from_secs(10),
};

/// A [`Calls`] in virtual time, with the effects and failures that it produced.
struct TestCaller {
    now: Instant,
    calls: Calls,
    effects: Vec<NetworkEffect>,
    failed: Vec<FailedCall>,
}

impl TestCaller {
    fn new(addresses: &[&str]) -> TestCaller {
        let limits = CallLimits { calls: 3, bytes: 10_000 };
        let mut calls = Calls::new(BACKOFF, limits, fastrand::Rng::with_seed(5));
        calls.set_endpoint(LINE, addresses.iter().map(ToString::to_string).collect());
        TestCaller { now: Instant(1_000), calls, effects: Vec::new(), failed: Vec::new() }
    }

    fn call(&mut self, request: u64) -> Result<(), CallError> {
        self.call_with(request, POLICY)
    }

    fn call_with(&mut self, request: u64, policy: CallPolicy) -> Result<(), CallError> {
        let record = encode(&RingQuery::default(), &[]);
        let request = RequestId(request);
        let called = self.calls.call(self.now, request, LINE, record, policy, &mut self.effects);
        self.calls.check_invariants();
        called
    }

    fn hear(&mut self, record: &[u8]) -> Handled {
        let record = Records::of(record).next().unwrap().unwrap();
        let peer = Peer::Link(LINE);
        let sender = Sender {
            peer,
            node: NodeId(9),
            role: Role::Master,
            incarnation: Default::default(),
            permit: None,
        };
        self.event(&NetworkEvent::Record { sender, record })
    }

    fn event(&mut self, event: &NetworkEvent<'_>) -> Handled {
        let handled = self.calls.handle(self.now, event, &mut self.effects, &mut self.failed);
        self.calls.check_invariants();
        handled
    }

    fn refuse(&mut self, request: u64, code: ErrorCode, instead: &str) -> Handled {
        let mut refusal = Refusal::new(code, 1, "no");
        refusal.instead = instead.into();
        self.hear(&refusal.to_record(RequestId(request)))
    }

    /// Advances to the next deadline and returns the elapsed time.
    fn wait(&mut self) -> Duration {
        let due = self.calls.next_deadline().unwrap();
        let waited = due.since(self.now);
        self.now = due;
        self.calls.tick(due, &mut self.effects, &mut self.failed);
        self.calls.check_invariants();
        waited
    }

    /// Drains the effects and returns them as short strings.
    fn done(&mut self) -> Vec<String> {
        let effects = self.effects.drain(..).map(|effect| match effect {
            NetworkEffect::Open { address, .. } => format!("open {address}"),
            NetworkEffect::Close { .. } => "close".into(),
            NetworkEffect::Send { record, .. } => {
                format!("send {}", Records::of(&record).next().unwrap().unwrap().request_id())
            }
        });
        effects.collect()
    }
}

fn reply(request: u64) -> Vec<u8> {
    let envelope = Envelope { request_id: request, ..Default::default() };
    encode(&RingReply { envelope, ..Default::default() }, &vec![&b""[..]; RingReply::PARTS.len()])
}

#[test]
fn an_answer_ends_a_request_and_a_second_one_is_late() {
    let mut asker = TestCaller::new(&["a"]);
    asker.call(1).unwrap();
    assert_eq!(asker.done(), ["open a", "send 1"]);
    assert_eq!(asker.hear(&reply(1)), Handled::Reply(RequestId(1)));
    assert!(asker.calls.is_waiting(RequestId(1)));
    assert!(asker.calls.answered(RequestId(1)));
    assert!(asker.calls.is_empty());
    assert_eq!(asker.hear(&reply(1)), Handled::Done);
    assert!(!asker.calls.answered(RequestId(1)));
    assert_eq!(asker.calls.next_deadline(), None);
    let counters = *asker.calls.counters();
    assert_eq!((counters.called, counters.answered, counters.late), (1, 1, 1));
    // The link stays open for the next request.
    asker.call(2).unwrap();
    assert_eq!(asker.done(), ["send 2"]);
}

#[test]
fn a_timeout_reconnects_to_the_next_address_until_attempts_run_out() {
    let mut asker = TestCaller::new(&["a", "b"]);
    asker.call(1).unwrap();
    asker.call(2).unwrap();
    assert_eq!(asker.done(), ["open a", "send 1", "send 2"]);
    for address in ["b", "a", "b"] {
        assert_eq!(asker.wait(), POLICY.timeout);
        assert_eq!(asker.done(), ["close"]);
        asker.wait();
        assert_eq!(asker.done(), [format!("open {address}"), "send 1".into(), "send 2".into()]);
    }
    asker.wait();
    assert_eq!(asker.failed.len(), 2);
    let CallError::GaveUp { attempts, waited, last: None } = asker.failed[0].error else {
        panic!("{:?}", asker.failed)
    };
    assert_eq!(attempts, POLICY.attempts);
    assert!(waited >= POLICY.timeout.times(4));
    assert!(asker.calls.is_empty());
    assert_eq!(asker.calls.counters().repeated, 6);
}

#[test]
fn reconnect_backoff_grows_to_the_cap_and_a_reply_resets_it() {
    let mut asker = TestCaller::new(&["a"]);
    let patient =
        CallPolicy { attempts: u32::MAX, total_timeout: Duration::from_secs(9999), ..POLICY };
    asker.call_with(1, patient).unwrap();
    let mut waits = Vec::new();
    for failures in 1..200 {
        asker.wait();
        let wait = asker.wait();
        assert!(wait <= BACKOFF.bound(failures), "{wait} after {failures} failures");
        waits.push(wait.as_micros());
    }
    // The capped waits are random and cover the whole range.
    let capped = &waits[10..];
    let mean = capped.iter().sum::<u64>() / capped.len() as u64;
    assert!((40_000..60_000).contains(&mean), "{mean}");
    assert!(capped.iter().any(|wait| *wait < 10_000) && capped.iter().any(|wait| *wait > 90_000));

    asker.hear(&reply(1));
    asker.wait();
    assert!(asker.wait() <= BACKOFF.first);
}

#[test]
fn a_reply_to_an_earlier_attempt_is_accepted() {
    let mut asker = TestCaller::new(&["a"]);
    asker.call(1).unwrap();
    asker.wait();
    // The request is waiting for a new socket, but a reply that still arrives is valid.
    assert_eq!(asker.hear(&reply(1)), Handled::Reply(RequestId(1)));
    assert!(asker.calls.answered(RequestId(1)));
    asker.done();
    assert_eq!(asker.calls.next_deadline(), None);
    // The link reopens only for the next request, and without the old backoff.
    asker.now += Duration::from_secs(1);
    asker.call(2).unwrap();
    while asker.done() != ["open a", "send 2"] {
        asker.wait();
    }
}

#[test]
fn the_overall_timeout_ends_a_request_in_any_state() {
    let short = CallPolicy { total_timeout: Duration::from_millis(60), attempts: 100, ..POLICY };
    for code in [None, Some(ErrorCode::Busy)] {
        let mut asker = TestCaller::new(&["a"]);
        let began = asker.now;
        asker.call_with(1, short).unwrap();
        while asker.failed.is_empty() {
            asker.wait();
            if let Some(code) = code {
                asker.refuse(1, code, "");
            }
        }
        assert_eq!(asker.now.since(began), short.total_timeout);
        let CallError::GaveUp { last, .. } = &asker.failed[0].error else { panic!() };
        assert_eq!(last.as_ref().map(|it| it.code), code);
    }
}

#[test]
fn a_final_refusal_fails_only_its_own_request() {
    let mut asker = TestCaller::new(&["a"]);
    asker.call(1).unwrap();
    asker.call(2).unwrap();
    assert_eq!(asker.refuse(1, ErrorCode::NotFound, ""), Handled::Done);
    let [FailedCall { request: RequestId(1), error: CallError::Refused(refusal) }] =
        &asker.failed[..]
    else {
        panic!("{:?}", asker.failed)
    };
    assert_eq!(refusal.code, ErrorCode::NotFound);
    assert!(asker.calls.is_waiting(RequestId(2)));
}

#[test]
fn busy_is_retried_on_the_same_socket_after_retry_after() {
    let mut asker = TestCaller::new(&["a", "b"]);
    asker.call(1).unwrap();
    asker.done();
    let mut refusal = Refusal::new(ErrorCode::Busy, 1, "later");
    refusal.retry_after = Duration::from_millis(40);
    asker.hear(&refusal.to_record(RequestId(1)));
    assert_eq!(asker.wait(), Duration::from_millis(40));
    assert_eq!(asker.done(), ["send 1"]);
}

#[test]
fn a_redirect_to_the_leader_is_followed_at_once() {
    let mut asker = TestCaller::new(&["a", "b"]);
    asker.call(1).unwrap();
    asker.done();
    asker.refuse(1, ErrorCode::NotLeader, "leader");
    assert_eq!(asker.done(), ["close", "open leader", "send 1"]);
    // A second redirect, back to the first node, causes a backoff.
    asker.refuse(1, ErrorCode::NotLeader, "a");
    assert_eq!(asker.done(), ["close"]);
    asker.wait();
    assert_eq!(asker.done(), ["open a", "send 1"]);
    // Without a redirect address, the next address in the list is tried.
    asker.refuse(1, ErrorCode::NoLeader, "");
    asker.wait();
    assert_eq!(asker.done(), ["close", "open b", "send 1"]);
    asker.refuse(1, ErrorCode::NoLeader, "");
    let CallError::GaveUp { attempts: 4, last: Some(last), .. } = &asker.failed[0].error else {
        panic!("{:?}", asker.failed)
    };
    assert_eq!(last.code, ErrorCode::NoLeader);
}

#[test]
fn requests_are_resent_at_once_to_a_restarted_peer() {
    let mut asker = TestCaller::new(&["a"]);
    asker.call(1).unwrap();
    asker.done();
    let sender = Sender {
        peer: Peer::Link(LINE),
        node: NodeId(9),
        role: Role::Master,
        incarnation: Default::default(),
        permit: None,
    };
    for again in [false, true] {
        let event = NetworkEvent::Connected {
            link: LINE,
            sender,
            cluster: Default::default(),
            applied_index: Default::default(),
            revived_index: Default::default(),
            window: 1,
            masters: String::new(),
            again,
        };
        assert_eq!(asker.event(&event), Handled::NotOurs);
        let sent = if again { vec!["send 1"] } else { vec![] };
        assert_eq!(asker.done(), sent);
    }
}

#[test]
fn a_refused_hello_is_final_only_without_other_addresses() {
    let refused = NetworkEvent::Refused {
        link: LINE,
        code: ErrorCode::OtherCluster,
        text: "another cluster".into(),
    };
    let mut asker = TestCaller::new(&["a"]);
    asker.call(1).unwrap();
    asker.event(&refused);
    assert!(matches!(&asker.failed[..], [FailedCall { error: CallError::Refused(_), .. }]));

    let mut asker = TestCaller::new(&["a", "b"]);
    asker.call(1).unwrap();
    asker.event(&refused);
    asker.wait();
    assert_eq!(asker.done(), ["open a", "send 1", "close", "open b", "send 1"]);
    assert_eq!(asker.failed, []);
}

#[test]
fn the_table_is_bounded_and_needs_an_address() {
    let mut asker = TestCaller::new(&["a"]);
    for request in 1..=3 {
        asker.call(request).unwrap();
    }
    assert_eq!(asker.call(4), Err(CallError::TooMany));
    asker.calls.answered(RequestId(2));
    asker.call(4).unwrap();
    asker.calls.set_endpoint(Link(2), Vec::new());
    asker.calls.answered(RequestId(4));
    let query = encode(&RingQuery::default(), &[]);
    for link in [Link(2), Link(3)] {
        let now = asker.now;
        let called =
            asker.calls.call(now, RequestId(5), link, query.clone(), POLICY, &mut asker.effects);
        assert_eq!(called, Err(CallError::NoAddress));
    }
}

#[test]
fn removing_a_link_fails_its_requests() {
    let mut asker = TestCaller::new(&["a"]);
    asker.call(1).unwrap();
    asker.done();
    asker.calls.remove_endpoint(LINE, &mut asker.effects, &mut asker.failed);
    assert_eq!(asker.done(), ["close"]);
    assert_eq!(asker.failed[0].error, CallError::Removed);
    assert_eq!(asker.calls.next_deadline(), None);
    asker.calls.check_invariants();
}

#[test]
fn new_addresses_leave_an_open_connection_alone() {
    let mut asker = TestCaller::new(&["a", "b"]);
    asker.call(1).unwrap();
    asker.calls.set_endpoint(LINE, vec!["c".into(), "a".into()]);
    assert_eq!(asker.done(), ["open a", "send 1"]);
    asker.wait();
    asker.wait();
    assert_eq!(asker.done(), ["close", "open c", "send 1"]);
}
