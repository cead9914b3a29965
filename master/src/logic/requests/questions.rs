//! Holds queries that wait for a newer state, for the end of a job, or for its progress.
//!
//! This is soft state: if a master dies, its clients ask another one. See `queries.rs` for the
//! answers.

use proto::ids::LogIndex;
use proto::record::Record;
use proto::status::ErrorCode;
use proto::time::{Duration, Instant};

use super::queries;
use super::query_context::{Answer, QueryContext, list_end};
use crate::logic::effects::{Effect, send};
use crate::logic::master::Master;
use crate::logic::memory::open_queries::{Key, Parked, PendingQuery};
use crate::logic::replicated::applying::output::Output;

const FULL: &str = "too many questions wait at this master";

/// The minimum interval between progress checks of watched jobs. The end of a job is reported
/// immediately.
const PROGRESS_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// The additional interval per job, so that the checks take only a small part of a master's time
/// (an estimate).
const CHECK_INTERVAL_PER_JOB: Duration = Duration::from_micros(10);

impl Master {
    /// Answers a query as soon as the state has reached log index `seen`.
    pub(crate) fn ask(&mut self, seen: LogIndex, asked: PendingQuery, effects: &mut Vec<Effect>) {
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
        asked: PendingQuery,
        answer: Result<Answer, Output>,
        effects: &mut Vec<Effect>,
    ) {
        let PendingQuery { peer, request, .. } = asked;
        match answer {
            Ok(Answer::Now(records)) => {
                records.into_iter().for_each(|record| send(peer, request, record, effects));
            }
            Err(refusal) => self.send_refusal(peer, request, 0, &refusal, effects),
            Ok(Answer::Later { .. }) if self.questions.is_full() => {
                self.send_busy(&asked, FULL, effects);
            }
            Ok(Answer::Later { jobs, timeout }) => {
                let until = timeout.map(|timeout| self.now + timeout);
                if let Some(oldest) = self.questions.park(Parked { asked, jobs, until }) {
                    let text =
                        "this client waits for too many jobs at a time: wait for some of them";
                    self.send_busy(&oldest, text, effects);
                }
            }
        }
    }

    fn send_busy(&mut self, asked: &PendingQuery, text: &str, effects: &mut Vec<Effect>) {
        let refusal = Output::refused(ErrorCode::Busy, text);
        self.send_refusal(asked.peer, asked.request, 0, &refusal, effects);
    }

    /// Answers the queries that waited for the newly applied state or for a job that has ended.
    pub(crate) fn answer_waiting(&mut self, effects: &mut Vec<Effect>) {
        let applied = self.cluster().applied;
        let ready = self.questions.late.extract_if(.., |(seen, _)| *seen <= applied);
        for (seen, asked) in ready.collect::<Vec<_>>() {
            self.windows.closed(asked.peer);
            self.ask(seen, asked, effects);
        }
        let reported = std::mem::replace(&mut self.questions.reported, applied);
        if self.questions.parked.is_empty() {
            return;
        }
        let keys: Vec<Key> = match self.cluster().ended_since(reported) {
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
    pub(crate) fn answer_watching(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let questions = &mut self.questions;
        if questions.has_progress && now >= questions.next_look {
            questions.has_progress = false;
            questions.next_look = now
                + PROGRESS_CHECK_INTERVAL
                + CHECK_INTERVAL_PER_JOB.times(questions.by_job.len() as u64);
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
            send(asked.peer, asked.request, list_end(self.cluster(), 0, 0), effects);
        }
    }

    fn answer(&self, asked: &PendingQuery) -> Result<Answer, Output> {
        let around = QueryContext {
            asker: self.cluster().asker(asked.key)?,
            running: &|job| self.running_count(job),
            running_large: &|job| self.running.large_count(self.now, job),
            is_led: &|group| self.leases.is_led(group),
            copies: &self.copies,
            log_time_us: self.log_time_us(),
            leader: self.member.leader(),
            storage: self.leads().then_some(&self.storage),
        };
        queries::answer(&Record::first(&asked.record)?, self.cluster(), &around)
    }
}
