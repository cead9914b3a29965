//! Two people of a closed cluster. `p2` writes a key again and again, and tries to cancel and read the
//! jobs of others. `p1` is an admin, and revokes a worker and then `p2`, each at some time.

use client::logic::answers::Answer;
use client::logic::client::{Client, Done};
use client::logic::jobs::{Request as Question, Write};
use client::logic::session::{CallFailure, Exchange};
use fastrand::Rng;
use node::logic::network::NetworkEffect;
use proto::ids::{JobId, LogIndex, TaskIndex};
use proto::messages::access::AccessRevoke;
use proto::messages::session;
use proto::record::{Record, encode};
use proto::time::{Duration, Instant};

use super::Edge;
use super::events::{Event, Observation, Queue, Request};
use super::follower::Follower;
use super::id::node_id;
use super::jobs::{LINKS, deliver_to_client, edge_of};
use super::snooper::Snooper;
use super::spec::{Start, masters};
use super::tier::Tier;
use crate::access::{key_of, revoked_worker};
use crate::checkers::check;
use crate::checkers::revocations::ACCESS;
use crate::random::span;
use crate::report::Counter;

const TIMEOUT: Duration = Duration::from_secs(30);

/// The pause between two requests of `p2`.
const PAUSE: Duration = Duration::from_millis(100);

/// A running client.
pub(crate) struct PersonClient {
    edge: Edge,
    logic: Client,
    is_admin: bool,
    /// `p1` also follows the events, all of which only an admin sees.
    follower: Follower,
    snooper: Snooper,
    /// Until the admin has revoked the worker: the pause between that and the revocation of `p2`.
    second_wait: Option<Duration>,
    /// The time and the content of the next request, or `None` while one is in flight.
    next: Option<(Instant, Question)>,
    is_finishing: bool,
    now: Instant,
}

fn write() -> Question {
    let writes = vec![Write { key: b"kv/p2".to_vec(), value: Some(Vec::new()) }];
    Question::Transaction { compares: Vec::new(), writes, stored_round: 0 }
}

impl PersonClient {
    pub(crate) fn start(place: usize, start: &Start<'_>, requests: &mut Vec<Request>) -> Self {
        let mut rng = Rng::with_seed(start.seed);
        let is_admin = place == 0;
        let [wait, second_wait] = [(); 2].map(|()| span(&mut rng, PAUSE, Duration::from_secs(20)));
        let wait = if is_admin { wait } else { PAUSE };
        let mut process = PersonClient {
            edge: edge_of(node_id(b'p', place, start.life << 16), 1, start.limits),
            logic: Client::new(LINKS, masters(start.member_count), rng),
            is_admin,
            follower: Follower::beginning(is_admin.then_some(start.now)),
            snooper: Snooper::beginning((!is_admin).then_some(start.now)),
            second_wait: Some(second_wait),
            next: Some((start.now + wait, write())),
            is_finishing: false,
            now: start.now,
        };
        process.handle(start.now, Event::Tick, requests);
        process
    }

    /// Reports the result of a request of `p2`, and returns the next request.
    fn judge(result: Result<Answer, CallFailure>, requests: &mut Vec<Request>) -> Question {
        let mut note = |observation| requests.push(Request::Note(observation));
        match result {
            Ok(Answer::Transaction { index, .. }) => {
                note(Observation::Keyed { index, is_revocation: false });
                return Question::Jobs { before: LogIndex(0), limit: 1 };
            }
            Ok(Answer::Jobs { jobs, .. }) if !jobs.is_empty() => {
                return Question::Cancel(jobs[0].job);
            }
            Ok(Answer::Job(job)) => {
                let broken =
                    check(false, ACCESS, || format!("p2 cancelled a job of {}", job.owner));
                broken.err().into_iter().for_each(|it| note(Observation::Broken(it)));
            }
            Err(CallFailure::Refused { .. }) => note(Observation::Count(Counter::Denials, 1)),
            _ => {}
        }
        write()
    }
}

impl Tier for PersonClient {
    fn edge(&mut self) -> &mut Edge {
        &mut self.edge
    }

    fn handle(&mut self, now: Instant, event: Event<'_>, requests: &mut Vec<Request>) {
        let mut effects: Vec<NetworkEffect> = Vec::new();
        deliver_to_client(&mut self.edge, &mut self.logic, now, &event, &mut effects);
        self.is_finishing |= matches!(event, Event::Finish);
        while let Some(replied) = self.logic.session_mut().next_replied() {
            if !self.is_admin || self.follower.call == Some(replied.call) {
                let reply = replied.result.unwrap_or_default();
                let taken = if self.is_admin {
                    self.follower.take(now, &reply)
                } else {
                    self.snooper.take(now, &reply)
                };
                requests.extend(taken.err().map(|it| Request::Note(Observation::Broken(it))));
                continue;
            }
            let read = |bytes: Vec<u8>| Record::first(&bytes).ok()?.read::<session::Done>().ok();
            match replied.result.ok().and_then(read) {
                Some(_) if self.second_wait.is_some() => {
                    self.next = self.second_wait.take().map(|wait| (now + wait, write()));
                }
                Some(done) => {
                    let index = LogIndex(done.index);
                    requests.push(Request::Note(Observation::Keyed { index, is_revocation: true }));
                }
                None => self.next = Some((now + PAUSE, write())),
            }
        }
        while let Some(done) = self.logic.next_done(now, &mut effects) {
            if let Done::Call(ended) = done {
                self.next = Some((now + PAUSE, PersonClient::judge(ended.result, requests)));
            }
        }
        if let Some((_, question)) = self.next.take_if(|(due, _)| now >= *due)
            && !self.is_finishing
        {
            if self.is_admin {
                let public_key = key_of(revoked_worker()).0;
                let name: &[u8] = if self.second_wait.is_some() { b"" } else { b"p2" };
                let revoke = AccessRevoke { public_key, ..AccessRevoke::default() };
                let revoke = Exchange::new(encode(&revoke, &[name]), None);
                let revoke = revoke.expect("a request of the catalogue");
                self.logic.session_mut().ask(now, revoke, TIMEOUT, &mut effects).expect("room");
            } else {
                self.logic.call(now, question, TIMEOUT, &mut effects).expect("room");
            }
        }
        self.follower.due.take_if(|_| self.is_finishing);
        self.follower.ask(now, self.logic.session_mut(), &mut effects);
        self.snooper.due.take_if(|_| self.is_finishing);
        self.snooper.ask(now, self.logic.session_mut(), &mut effects);
        effects.into_iter().for_each(|effect| self.edge.perform(now, effect, requests));
        self.now = now;
    }

    fn next_deadline(&self) -> Option<Instant> {
        let own = self.next.as_ref().map(|(due, _)| *due);
        [
            own,
            self.follower.due,
            self.snooper.due,
            self.logic.next_deadline(self.now),
            self.edge.next_deadline(),
        ]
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
        format!("{:?}", self.next)
    }

    fn explain(&self, _job: JobId, _task: TaskIndex) -> String {
        self.describe()
    }
}
