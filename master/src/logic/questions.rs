//! Holds queries that wait for a newer state, for the end of a job, or for its progress.
//!
//! This is soft state: if a master dies, its clients ask another one. See `queries.rs` for the
//! answers.

use std::collections::{BTreeMap, BTreeSet};

use node::logic::network::Peer;
use proto::ids::{JobId, LogIndex, RequestId};
use proto::record::Record;
use proto::status::ErrorCode;
use proto::time::{Duration, Instant};

use super::commands::Output;
use super::queries::{self, Answer, Surroundings};
use super::replies::send;
use super::windows::OPEN_REQUESTS;
use super::{Effect, Master};

/// The maximum number of waiting queries, each counted once per job. Further queries are refused as
/// busy.
const WAITING: usize = 200_000;

const FULL: &str = "too many questions wait at this master";

/// The minimum interval between progress checks of watched jobs. The end of a job is reported
/// immediately.
const LOOK_PAUSE: Duration = Duration::from_millis(10);

/// The additional interval per job, so that the checks take only a small part of a master's time
/// (an estimate).
const LOOK_PAUSE_PER_JOB: Duration = Duration::from_micros(10);

/// A query and the client that sent it.
#[derive(Clone, Debug)]
pub(super) struct Asked {
    pub(super) peer: Peer,
    pub(super) request: RequestId,
    pub(super) record: Vec<u8>,
}

/// A peer and the sequence number of its query.
type Key = (Peer, u64);

#[derive(Debug)]
struct Parked {
    asked: Asked,
    jobs: Vec<JobId>,
    until: Option<Instant>,
}

/// All waiting queries.
#[derive(Debug, Default)]
pub(super) struct Questions {
    /// The queries that need a newer state, each with the log index that it needs.
    late: Vec<(LogIndex, Asked)>,
    parked: BTreeMap<Key, Parked>,
    by_job: BTreeSet<(JobId, Option<Key>)>,
    /// The queries that wait for progress, ordered by their timeout.
    watching: BTreeSet<(Instant, Key)>,
    last_number: u64,
    /// The log index up to which ended jobs have been reported.
    told: LogIndex,
    /// True if jobs may have made progress since the last check.
    has_progress: bool,
    next_look: Instant,
}

impl Questions {
    /// Records that the task counts of jobs may have changed.
    pub(super) fn note_progress(&mut self) {
        self.has_progress = !self.watching.is_empty();
    }

    /// Drops the queries of a closed connection.
    pub(super) fn forget(&mut self, peer: Peer) {
        self.late.retain(|(_, asked)| asked.peer != peer);
        for key in self.of_peer(peer).collect::<Vec<_>>() {
            self.take(key);
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let (until, _) = *self.watching.first()?;
        Some(if self.has_progress { until.min(self.next_look) } else { until })
    }

    pub(super) fn check_invariants(&self) {
        let keys = self.by_job.iter().filter_map(|(_, key)| *key);
        let keys: BTreeSet<Key> = keys.chain(self.watching.iter().map(|(_, key)| *key)).collect();
        assert!(keys.iter().eq(self.parked.keys()), "the indexes name the parked questions");
    }

    fn is_full(&self) -> bool {
        self.late.len() + self.by_job.len() >= WAITING
    }

    /// Stores a long poll. If the peer now has too many, removes and returns its oldest, because
    /// clients abandon long polls without notice.
    fn park(&mut self, parked: Parked) -> Option<Asked> {
        self.last_number += 1;
        let key @ (peer, _) = (parked.asked.peer, self.last_number);
        self.by_job.extend(parked.jobs.iter().map(|job| (*job, Some(key))));
        self.watching.extend(parked.until.map(|until| (until, key)));
        self.parked.insert(key, parked);
        let oldest = self.of_peer(peer).nth_back(OPEN_REQUESTS)?;
        self.take(oldest)
    }

    fn take(&mut self, key: Key) -> Option<Asked> {
        let Parked { asked, jobs, until } = self.parked.remove(&key)?;
        for job in jobs {
            self.by_job.remove(&(job, Some(key)));
        }
        if let Some(until) = until {
            self.watching.remove(&(until, key));
        }
        Some(asked)
    }

    fn of_peer(&self, peer: Peer) -> impl DoubleEndedIterator<Item = Key> {
        self.parked.range((peer, 0)..=(peer, u64::MAX)).map(|(key, _)| *key)
    }

    fn of_job(&self, job: JobId) -> impl Iterator<Item = Key> {
        let from = self.by_job.range((job, None)..);
        from.map_while(move |(other, key)| key.filter(|_| *other == job))
    }
}

impl Master {
    /// Answers a query as soon as the state has reached log index `seen`.
    pub(super) fn ask(&mut self, seen: LogIndex, asked: Asked, effects: &mut Vec<Effect>) {
        if seen <= self.cluster().applied {
            let answer = self.answer(&asked);
            self.send_or_park(asked, answer, effects);
        } else if self.questions.is_full() {
            self.send_busy(&asked, FULL, effects);
        } else {
            self.windows.opened(asked.peer);
            self.questions.late.push((seen, asked));
        }
    }

    fn send_or_park(
        &mut self,
        asked: Asked,
        answer: Result<Answer, Output>,
        effects: &mut Vec<Effect>,
    ) {
        let Asked { peer, request, .. } = asked;
        match answer {
            Ok(Answer::Now(records)) => {
                records.into_iter().for_each(|record| send(peer, request, record, effects));
            }
            Err(refusal) => self.send_refusal(peer, request, 0, &refusal, effects),
            Ok(Answer::Later { .. }) if self.questions.is_full() => {
                self.send_busy(&asked, FULL, effects);
            }
            Ok(Answer::Later { jobs, patience }) => {
                let until = patience.map(|patience| self.now + patience);
                if let Some(oldest) = self.questions.park(Parked { asked, jobs, until }) {
                    let text =
                        "this client waits for too many jobs at a time: wait for some of them";
                    self.send_busy(&oldest, text, effects);
                }
            }
        }
    }

    fn send_busy(&mut self, asked: &Asked, text: &str, effects: &mut Vec<Effect>) {
        let refusal = Output::refused(ErrorCode::Busy, text);
        self.send_refusal(asked.peer, asked.request, 0, &refusal, effects);
    }

    /// Answers the queries that waited for the newly applied state or for a job that has ended.
    pub(super) fn answer_waiting(&mut self, effects: &mut Vec<Effect>) {
        let applied = self.cluster().applied;
        let ready = self.questions.late.extract_if(.., |(seen, _)| *seen <= applied);
        for (seen, asked) in ready.collect::<Vec<_>>() {
            self.windows.closed(asked.peer);
            self.ask(seen, asked, effects);
        }
        let told = std::mem::replace(&mut self.questions.told, applied);
        if self.questions.parked.is_empty() {
            return;
        }
        let keys: Vec<Key> = match self.cluster().ended_since(told) {
            Some(ended) => ended.into_iter().flat_map(|job| self.questions.of_job(job)).collect(),
            None => self.questions.parked.keys().copied().collect(),
        };
        for key in keys {
            if let Some(asked) = self.questions.take(key) {
                self.ask(LogIndex(0), asked, effects);
            }
        }
        self.questions.note_progress();
    }

    /// Answers the long polls whose jobs made progress or whose timeout expired.
    pub(super) fn answer_watching(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let questions = &mut self.questions;
        if questions.has_progress && now >= questions.next_look {
            questions.has_progress = false;
            questions.next_look =
                now + LOOK_PAUSE + LOOK_PAUSE_PER_JOB.times(questions.by_job.len() as u64);
            for key in questions.watching.iter().map(|(_, key)| *key).collect::<Vec<_>>() {
                let answer = self.answer(&self.questions.parked[&key].asked);
                // A watch without news stays in place and keeps its original timeout.
                if !matches!(answer, Ok(Answer::Later { .. }))
                    && let Some(asked) = self.questions.take(key)
                {
                    self.send_or_park(asked, answer, effects);
                }
            }
        }
        while let Some(&(_, key)) =
            self.questions.watching.first().filter(|(until, _)| now >= *until)
            && let Some(asked) = self.questions.take(key)
        {
            send(asked.peer, asked.request, queries::list_end(self.cluster(), 0, 0), effects);
        }
    }

    fn answer(&self, asked: &Asked) -> Result<Answer, Output> {
        let around = Surroundings {
            running: &|job| self.running_count(job),
            is_led: &|group| self.leases.is_led(group),
            log_time_us: self.log_time_us(),
            leader: self.member.leader(),
            storage: self.leads().then_some(&self.storage),
        };
        queries::answer(&Record::first(&asked.record)?, self.cluster(), &around)
    }
}
