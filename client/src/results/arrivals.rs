//! Reads the outputs of tasks as they end, for any number of jobs and with bounded memory.
//!
//! This file keeps the `job_watch` requests open. `arrivals/followed.rs` tracks the remaining tasks
//! of one job and reads their segments.

mod followed;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::Future;
use std::ops::Range;
use std::pin::Pin;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

use node::clock::Clock;
use proto::ids::{JobId, LogIndex};
use proto::messages::job::{JobNews, JobWatch};
use proto::messages::task::SegmentCopy;
use proto::record::{Records, encode};
use proto::time::{Duration, Instant};
use proto::wire::bytes_of;

pub use self::followed::Arrival;
use self::followed::Followed;
use crate::connection::blocking::{Client, PendingResult};
use crate::connection::reply::{Reply, unreadable};
use crate::error::ClientError;
use crate::logic::answers::Answer;
use crate::logic::jobs::Request;

/// The maximum number of open requests. A master holds 32 per client.
const REQUESTS: usize = 12;

/// The number of open requests from which a new one gets the short timeout, so that its jobs are
/// soon batched with others.
const FEW: usize = 4;

const LONG_TIMEOUT: Duration = Duration::from_secs(2);

const SHORT_TIMEOUT: Duration = Duration::from_millis(50);

/// The time without a reply after which the reader probes the masters.
const SILENCE: Duration = Duration::from_secs(3);

/// A reader of task results. One thread calls [`Results::next`], and any thread may add jobs
/// meanwhile.
#[derive(Debug)]
pub struct Results {
    inbox: Arc<Inbox>,
    state: Mutex<State>,
    clock: Clock,
}

#[derive(Debug, Default)]
struct Inbox {
    /// The new jobs, and a flag that is true if the reader has work to do.
    added: Mutex<(Vec<Followed>, bool)>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    jobs: BTreeMap<JobId, Followed>,
    unasked: VecDeque<JobId>,
    asked: Vec<(Vec<JobId>, PendingResult<Reply<JobNews>>)>,
    /// The jobs with updates that may not have been read yet.
    ready: BTreeSet<JobId>,
    heard_at: Instant,
    probe: Option<PendingResult<Answer>>,
}

impl Wake for Inbox {
    fn wake(self: Arc<Self>) {
        lock(&self.added).1 = true;
        self.changed.notify_one();
    }
}

/// Locks a mutex and ignores poisoning: a panic cannot leave the state half updated.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Default for Results {
    fn default() -> Results {
        Results { inbox: Arc::default(), state: Mutex::default(), clock: Clock::start() }
    }
}

impl Results {
    /// Adds tasks of an accepted job, as ascending ranges. Each task arrives once: in order if
    /// `in_order` is true, and otherwise as soon as it has ended. No arrival spans two ranges. Add each
    /// job only once.
    pub fn add(&self, job: JobId, tasks: &[Range<u64>], in_order: bool) {
        lock(&self.inbox.added).0.push(Followed::new(job, tasks, in_order));
        self.inbox.clone().wake();
    }

    /// Waits up to `longest` for tasks.
    ///
    /// # Errors
    /// Returns the error with the affected jobs, which the reader drops. That is one job if it
    /// cannot be read, or all jobs if the masters did not reply within the client's timeout.
    pub fn next(
        &self,
        client: &Client,
        longest: Duration,
    ) -> Result<Option<Arrival>, (Vec<JobId>, ClientError)> {
        let until = self.clock.now() + longest;
        let waker = Waker::from(self.inbox.clone());
        let mut state = lock(&self.state);
        loop {
            let (added, _) = std::mem::take(&mut *lock(&self.inbox.added));
            for job in added {
                state.unasked.push_back(job.id());
                state.jobs.insert(job.id(), job);
            }
            if let Err(error) =
                state.exchange(client, self.clock.now(), &mut Context::from_waker(&waker))
            {
                return Err((std::mem::take(&mut *state).jobs.into_keys().collect(), error));
            }
            if let Some(arrival) = state.read(client)? {
                return Ok(Some(arrival));
            }
            let left = until.since(self.clock.now());
            if left == Duration::ZERO {
                return Ok(None);
            }
            let added = lock(&self.inbox.added);
            drop(
                self.inbox
                    .changed
                    .wait_timeout_while(added, left.min(SILENCE).to_std(), |it| !it.1),
            );
        }
    }
}

impl State {
    /// Processes the received replies, and sends requests for the jobs that have none open.
    fn exchange(
        &mut self,
        client: &Client,
        now: Instant,
        context: &mut Context<'_>,
    ) -> Result<(), ClientError> {
        if self.asked.is_empty() {
            self.heard_at = now;
        }
        loop {
            let mut replies = Vec::new();
            self.asked.retain_mut(|(jobs, begun)| match Pin::new(begun).poll(context) {
                Poll::Ready(reply) => {
                    replies.push((std::mem::take(jobs), reply));
                    false
                }
                Poll::Pending => true,
            });
            for (jobs, reply) in replies {
                (self.heard_at, self.probe) = (now, None);
                self.take_news(&reply??)?;
                self.unasked.extend(jobs);
            }
            if !self.ask(client) {
                break;
            }
        }
        if now.since(self.heard_at) >= SILENCE {
            let request = Request::Jobs { before: LogIndex(0), limit: 1 };
            let probe = self.probe.get_or_insert_with(|| client.begin(request));
            if let Poll::Ready(answer) = Pin::new(probe).poll(context) {
                answer??;
                (self.heard_at, self.probe) = (now, None);
            }
        }
        Ok(())
    }

    fn take_news(&mut self, reply: &Reply<JobNews>) -> Result<(), ClientError> {
        let mut copies = Vec::new();
        for record in Records::of(&reply.records) {
            let record = record.map_err(unreadable)?;
            if let Ok((_, [content])) = record.open::<SegmentCopy, 1>() {
                copies.push(content);
                continue;
            }
            let (news, parts) = record.open::<JobNews, 2>().map_err(unreadable)?;
            let copies = std::mem::take(&mut copies);
            if let Some(job) = self.jobs.get_mut(&news.job_uuid.into()) {
                job.take_news(&news, parts)?;
                copies.into_iter().for_each(|content| job.take_copy(content));
                self.ready.insert(job.id());
            }
        }
        Ok(())
    }

    /// Sends one request if one is needed and there is room. Returns true if it did.
    fn ask(&mut self, client: &Client) -> bool {
        let mut watched = Vec::new();
        while self.asked.len() < REQUESTS
            && watched.len() < JobWatch::JOBS
            && let Some(job) = self.unasked.pop_front()
        {
            watched.extend(self.jobs.get(&job).and_then(Followed::watched));
        }
        if watched.is_empty() {
            return false;
        }
        let timeout = if self.asked.len() < FEW { LONG_TIMEOUT } else { SHORT_TIMEOUT };
        let watch =
            JobWatch { patience_us: timeout.as_micros(), takes_copies: 1, ..JobWatch::default() };
        let begun = client.begin_exchange(encode(&watch, &[bytes_of(&watched)]), Some(timeout));
        self.asked.push((watched.iter().map(|it| it.job_uuid.into()).collect(), begun));
        true
    }

    fn read(&mut self, client: &Client) -> Result<Option<Arrival>, (Vec<JobId>, ClientError)> {
        while let Some(id) = self.ready.pop_first() {
            let Some(job) = self.jobs.get_mut(&id) else { continue };
            let Some(arrival) = job.read(client).transpose() else { continue };
            if arrival.is_err() || job.is_read() {
                self.jobs.remove(&id);
            } else {
                self.ready.insert(id);
            }
            return arrival.map(Some).map_err(|error| (vec![id], error));
        }
        Ok(None)
    }
}
