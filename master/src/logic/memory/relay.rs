//! Passes questions about files from workers to the client that serves a job, and its answers back.
//!
//! Only the leader's memory has them, and it does not read them. Both sides repeat their requests, so whatever
//! is dropped here costs only time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use proto::ids::JobId;
use proto::limits::{RELAY_ANSWER_BYTES, RELAY_HOLD, RELAY_QUESTION_BYTES};
use proto::time::{Duration, Instant};

/// How long an answer is kept for further workers. Its files stay in storage only while the client lives.
const ANSWERS_KEPT: Duration = Duration::from_secs(5);

/// How long the absence of a client is remembered after the last question for it.
const JOBS_KEPT: Duration = Duration::from_secs(3_600);

/// The most memory for waiting workers, and for answers.
const WAITING_BYTES: usize = 32 << 20;
const KEPT_BYTES: usize = 64 << 20;

/// What each of those takes beside its texts (estimated).
const ENTRY_BYTES: usize = 256;

/// The most questions in the reply to one poll.
const POLLED: usize = 256;

const SWEEP_INTERVAL: Duration = Duration::from_millis(500);

/// A job, and a question about it.
pub(crate) type Asked = (JobId, Vec<u8>);

/// A connection `P`, and the number `R` of its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Waiter<P, R> {
    pub(crate) peer: P,
    pub(crate) request: R,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Reply<P, R> {
    /// The answer is empty if the worker must ask again.
    ToWorker {
        to: Waiter<P, R>,
        answer: Vec<u8>,
        absent: Duration,
    },
    ToClient {
        to: Waiter<P, R>,
        questions: Vec<Asked>,
    },
    Busy(Waiter<P, R>),
}

type Waiters<P, R> = Vec<(Waiter<P, R>, Instant)>;

/// The client of a job.
#[derive(Debug)]
struct Server<P> {
    peer: Option<P>,
    /// The time of its last poll, or else of the first question.
    heard_at: Instant,
    used_at: Instant,
}

#[derive(Debug)]
pub(crate) struct Relay<P, R> {
    /// The workers that wait, each with the time at which it must ask again.
    waiting: BTreeMap<Asked, Waiters<P, R>>,
    waiting_bytes: usize,
    /// Those of their questions that no poll has taken since they were last asked.
    unsent: BTreeSet<Asked>,
    answers: BTreeMap<Asked, Vec<u8>>,
    /// Their keys with their ends, the oldest first.
    answer_ends: VecDeque<(Instant, Asked)>,
    answer_bytes: usize,
    servers: BTreeMap<JobId, Server<P>>,
    polls: BTreeMap<P, (R, Instant)>,
    sweep_due: Instant,
}

impl<P: Copy + Ord, R: Copy> Relay<P, R> {
    pub(crate) fn new() -> Relay<P, R> {
        Relay {
            waiting: BTreeMap::new(),
            waiting_bytes: 0,
            unsent: BTreeSet::new(),
            answers: BTreeMap::new(),
            answer_ends: VecDeque::new(),
            answer_bytes: 0,
            servers: BTreeMap::new(),
            polls: BTreeMap::new(),
            sweep_due: Instant(0),
        }
    }

    pub(crate) fn ask(
        &mut self,
        now: Instant,
        from: Waiter<P, R>,
        asked: Asked,
    ) -> Vec<Reply<P, R>> {
        let job = asked.0;
        let server =
            self.servers.entry(job).or_insert(Server { peer: None, heard_at: now, used_at: now });
        server.used_at = now;
        let answer = self.answers.get(&asked);
        if answer.is_some() || asked.1.is_empty() {
            let answer = answer.cloned().unwrap_or_default();
            return vec![Reply::ToWorker { to: from, answer, absent: now.since(server.heard_at) }];
        }
        if asked.1.len() > RELAY_QUESTION_BYTES
            || self.waiting_bytes + bytes_of(&asked) > WAITING_BYTES
        {
            return vec![Reply::Busy(from)];
        }
        self.waiting_bytes += bytes_of(&asked);
        let waiters = self.waiting.entry(asked.clone()).or_default();
        waiters.push((from, now + RELAY_HOLD));
        // The client gets it once for each first waiter, so a question that it has lost comes again.
        if waiters.len() == 1 {
            self.unsent.insert(asked);
        }
        let Some(peer) = server.peer.filter(|peer| self.polls.contains_key(peer)) else {
            return Vec::new();
        };
        let questions = self.take_unsent(&[job]);
        let poll = if questions.is_empty() { None } else { self.polls.remove(&peer) };
        let reply = |(request, _)| Reply::ToClient { to: Waiter { peer, request }, questions };
        poll.map(reply).into_iter().collect()
    }

    pub(crate) fn poll(
        &mut self,
        now: Instant,
        from: Waiter<P, R>,
        jobs: &[JobId],
    ) -> Vec<Reply<P, R>> {
        let peer = from.peer;
        let ended =
            |(request, _)| Reply::ToClient { to: Waiter { peer, request }, questions: Vec::new() };
        let mut replies = Vec::from_iter(self.polls.remove(&peer).map(ended));
        for job in jobs {
            self.servers.insert(*job, Server { peer: Some(peer), heard_at: now, used_at: now });
        }
        let questions = self.take_unsent(jobs);
        if questions.is_empty() {
            self.polls.insert(peer, (from.request, now + RELAY_HOLD));
        } else {
            replies.push(Reply::ToClient { to: from, questions });
        }
        replies
    }

    pub(crate) fn answer(&mut self, now: Instant, asked: Asked, answer: &[u8]) -> Vec<Reply<P, R>> {
        if answer.is_empty() || answer.len() > RELAY_ANSWER_BYTES {
            return Vec::new();
        }
        let waiters = self.waiting.remove(&asked).unwrap_or_default();
        self.waiting_bytes -= waiters.len() * bytes_of(&asked);
        self.unsent.remove(&asked);
        // It may have come between two requests of its worker.
        if !self.answers.contains_key(&asked) && asked.1.len() <= RELAY_QUESTION_BYTES {
            self.answer_bytes += bytes_of(&asked) + answer.len();
            self.answers.insert(asked.clone(), answer.to_vec());
            self.answer_ends.push_back((now + ANSWERS_KEPT, asked));
            self.drop_old_answers(now);
        }
        let reply =
            |(to, _)| Reply::ToWorker { to, answer: answer.to_vec(), absent: Duration::ZERO };
        waiters.into_iter().map(reply).collect()
    }

    /// Ends the requests that have waited long enough. A leader's heartbeats call this often enough.
    pub(crate) fn tick(&mut self, now: Instant) -> Vec<Reply<P, R>> {
        let mut replies = Vec::new();
        if now < self.sweep_due {
            return replies;
        }
        self.sweep_due = now + SWEEP_INTERVAL;
        // All waiters end with the first, so that one of them is the first again.
        let is_over = |_: &Asked, waiters: &mut Vec<(Waiter<P, R>, Instant)>| waiters[0].1 <= now;
        for (asked, waiters) in self.waiting.extract_if(.., is_over) {
            self.waiting_bytes -= waiters.len() * bytes_of(&asked);
            self.unsent.remove(&asked);
            let server = self.servers.get(&asked.0);
            let absent = server.map_or(Duration::ZERO, |server| now.since(server.heard_at));
            let again = |(to, _)| Reply::ToWorker { to, answer: Vec::new(), absent };
            replies.extend(waiters.into_iter().map(again));
        }
        for (peer, (request, _)) in self.polls.extract_if(.., |_, (_, until)| *until <= now) {
            replies.push(Reply::ToClient { to: Waiter { peer, request }, questions: Vec::new() });
        }
        self.drop_old_answers(now);
        self.servers.retain(|_, server| now < server.used_at + JOBS_KEPT);
        replies
    }

    /// Forgets when clients were heard. Meanwhile they have polled another master.
    pub(crate) fn forget_clients(&mut self) {
        self.servers.clear();
    }

    fn take_unsent(&mut self, jobs: &[JobId]) -> Vec<Asked> {
        let mut questions = Vec::new();
        for &job in jobs {
            let of_job = self.unsent.range((job, Vec::new())..).take_while(|asked| asked.0 == job);
            questions.extend(of_job.take(POLLED - questions.len()).cloned());
        }
        questions.retain(|asked| self.unsent.remove(asked));
        questions
    }

    fn drop_old_answers(&mut self, now: Instant) {
        while let Some((_, asked)) =
            self.answer_ends.pop_front_if(|(end, _)| *end <= now || self.answer_bytes > KEPT_BYTES)
        {
            let answer = self.answers.remove(&asked).unwrap_or_default();
            self.answer_bytes -= bytes_of(&asked) + answer.len();
        }
    }
}

/// The question is in two collections.
fn bytes_of(asked: &Asked) -> usize {
    ENTRY_BYTES + 2 * asked.1.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    const JOB: JobId = JobId(1);
    const CLIENT: Waiter<u32, u32> = Waiter { peer: 0, request: 1 };

    fn worker(peer: u32) -> Waiter<u32, u32> {
        Waiter { peer, request: 7 }
    }

    fn asked(text: &str) -> Asked {
        (JOB, text.into())
    }

    fn at(seconds: u64) -> Instant {
        Instant(0) + Duration::from_secs(seconds)
    }

    fn to_worker(peer: u32, answer: &str, absent_s: u64) -> Reply<u32, u32> {
        let absent = Duration::from_secs(absent_s);
        Reply::ToWorker { to: worker(peer), answer: answer.into(), absent }
    }

    fn to_client(questions: &[&str]) -> Reply<u32, u32> {
        Reply::ToClient { to: CLIENT, questions: questions.iter().copied().map(asked).collect() }
    }

    #[test]
    fn the_client_gets_a_question_once_and_each_worker_its_answer() {
        let mut relay = Relay::new();
        assert_eq!(relay.poll(at(0), CLIENT, &[JOB]), []);
        assert_eq!(relay.ask(at(0), worker(1), asked("a")), [to_client(&["a"])]);
        assert_eq!(relay.poll(at(0), CLIENT, &[JOB]), []);
        assert_eq!(relay.ask(at(0), worker(2), asked("a")), []);
        assert_eq!(relay.ask(at(0), worker(2), (JobId(2), "a".into())), []);
        let both = [to_worker(1, "b", 0), to_worker(2, "b", 0)];
        assert_eq!(relay.answer(at(0), asked("a"), b"b"), both);
        assert_eq!(relay.ask(at(1), worker(3), asked("a")), [to_worker(3, "b", 1)]);
    }

    #[test]
    fn a_lost_question_comes_again_and_workers_learn_how_long_the_client_is_away() {
        let mut relay = Relay::new();
        assert_eq!(relay.ask(at(0), worker(1), asked("a")), []);
        assert_eq!(relay.poll(at(1), CLIENT, &[JOB]), [to_client(&["a"])]);
        assert_eq!(relay.tick(at(4)), [to_worker(1, "", 3)]);
        assert_eq!(relay.ask(at(61), worker(1), asked("")), [to_worker(1, "", 60)]);
        assert_eq!(relay.ask(at(61), worker(1), asked("a")), []);
        assert_eq!(relay.poll(at(62), CLIENT, &[JOB]), [to_client(&["a"])]);
        assert_eq!(relay.poll(at(62), CLIENT, &[JOB]), []);
        assert_eq!(relay.poll(at(62), CLIENT, &[JOB]), [to_client(&[])]);
    }

    #[test]
    fn memory_is_bounded_and_all_of_it_comes_back() {
        let mut relay = Relay::new();
        let long = |number: u32| asked(&format!("{number:04000}"));
        let busy = (0..10_000).flat_map(|it| relay.ask(at(0), worker(it), long(it))).count();
        assert!(busy > 0 && relay.waiting_bytes <= WAITING_BYTES);
        for number in 10_000..14_000 {
            relay.answer(at(0), long(number), &[1; RELAY_ANSWER_BYTES]);
        }
        assert!(relay.answers.len() * RELAY_ANSWER_BYTES <= KEPT_BYTES);
        assert_eq!(relay.tick(at(4_000)).len(), 10_000 - busy);
        assert_eq!(relay.waiting_bytes + relay.answer_bytes, 0);
        assert!(relay.unsent.is_empty() && relay.answers.is_empty() && relay.servers.is_empty());
    }
}
