//! Follows the output of one task, from before its start to its end, and delivers every byte once.
//!
//! The output comes from the worker while the task runs, and from storage once its result is
//! recorded. [`Position`] tracks the progress and [`Workers`] finds the worker; this module polls
//! and pauses. A watch on the job ends a pause early and avoids polling while no task runs.

use std::collections::VecDeque;

use proto::gap::{self, END_BYTES};
use proto::ids::{JobId, TaskIndex};
use proto::segment::Output;
use proto::status::{Cause, OutputKind, TaskState};
use proto::time::{Duration, Instant};

use super::{WorkerPlace, Workers};
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::jobs::watch::{Interest, Watch};
use crate::logic::answers::OutcomeRange;
use crate::logic::live::{Chunk, OutputEvent, Position};

/// The pauses between polls, which double while nothing arrives: the initial value, the maximum for
/// a running task, and the maximum while searching for the task.
const PAUSE: Duration = Duration::from_millis(20);
const PAUSE_RUNNING: Duration = Duration::from_millis(200);
const PAUSE_SEARCHING: Duration = Duration::from_millis(500);

/// How a task ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TaskEnded {
    /// Done, failed or cancelled.
    pub state: TaskState,
    /// The exit code, or the negated signal number if a signal ended the task.
    pub exit_code: i32,
    pub cause: Cause,
}

/// The interval for checking whether a task has ended or moved although its worker still reports
/// it. A worker may not know that the masters have given up on it.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The pause between searches per worker, because a search queries all workers. With a thousand
/// workers, the client searches once a second.
const PAUSE_PER_WORKER: Duration = Duration::from_millis(1);

/// An event of a followed task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FollowEvent {
    /// The start of an attempt, or more of its output.
    Shown(OutputEvent),
    /// The task printed more than the limit, so the rest of this stream is lost.
    Cut(OutputKind),
    /// The result is recorded and all output was delivered.
    Ended(TaskEnded),
}

/// A follower of one task's output.
#[derive(Debug)]
pub struct TaskFollow<'a> {
    workers: Workers<'a>,
    job: JobId,
    task: TaskIndex,
    position: Position,
    stage: Stage,
    pause: Duration,
    /// The time of the next check whether the running task has ended or moved.
    look_due: Instant,
    watch: Watch<'a>,
    /// True if no task of the job was running at the last update.
    is_job_idle: bool,
    events: VecDeque<FollowEvent>,
}

#[derive(Debug)]
enum Stage {
    /// The task is not running, or its worker is not known yet.
    Searching,
    /// The task is running on this worker.
    Running(WorkerPlace),
    Recorded(Unread),
    Ended,
}

/// The part of a recorded task that is not delivered yet.
#[derive(Debug)]
struct Unread {
    attempt: u64,
    streams: VecDeque<Output>,
    /// The position in the first stream.
    offset: u64,
    ended: TaskEnded,
}

impl Client {
    /// Follows a task; see [`TaskFollow::next_event`].
    pub fn follow_task(&self, job: JobId, task: TaskIndex) -> Result<TaskFollow<'_>, ClientError> {
        self.refuse_private(job)?;
        Ok(TaskFollow {
            workers: self.workers()?,
            job,
            task,
            position: Position::default(),
            stage: Stage::Searching,
            pause: PAUSE,
            look_due: Instant(0),
            watch: self.watch(&[job], Interest::Counts)?,
            is_job_idle: false,
            events: VecDeque::new(),
        })
    }
}

impl TaskFollow<'_> {
    /// Waits without a time limit for the next event of the task. Returns `None` after the task has
    /// ended.
    ///
    /// # Errors
    /// [`ClientError`] if the masters or storage do not answer, or the task does not exist. The
    /// call may be retried.
    pub fn next_event(&mut self) -> Result<Option<FollowEvent>, ClientError> {
        self.next_event_while(&|| true)
    }

    /// Works like [`TaskFollow::next_event`], but returns `None` within seconds after `is_wanted`
    /// has become false.
    pub fn next_event_while(
        &mut self,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<Option<FollowEvent>, ClientError> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(Some(event));
            }
            let place = match &self.stage {
                _ if !is_wanted() => return Ok(None),
                Stage::Ended => return Ok(None),
                Stage::Recorded(_) => {
                    self.read_recorded()?;
                    continue;
                }
                Stage::Searching => None,
                Stage::Running(place) => Some(place.clone()),
            };
            match place {
                Some(_) if self.look_due <= self.workers.now() => {
                    // If the search finds no later attempt, keep polling the same worker.
                    let later = self.position.attempt().map_or(0, |it| it.saturating_add(1));
                    self.search(later)?;
                }
                Some(place) => self.pull(&place),
                None => {
                    if !self.search(self.position.attempt().unwrap_or(0))? {
                        self.wait_for_job()?;
                    }
                }
            }
        }
    }

    /// Returns the output of the task so far, without waiting for more.
    pub fn so_far(&mut self) -> Result<Vec<FollowEvent>, ClientError> {
        std::iter::from_fn(|| self.next_so_far().transpose()).collect()
    }

    /// Works like [`TaskFollow::so_far`], one event at a time. A stream may not fit into memory.
    pub fn next_so_far(&mut self) -> Result<Option<FollowEvent>, ClientError> {
        while self.events.is_empty() {
            let may_have_more = match &self.stage {
                Stage::Searching => self.search(0)?,
                Stage::Running(place) => self.pull_once(&place.clone()) == Pulled::More,
                Stage::Recorded(_) => self.read_recorded().map(|()| true)?,
                Stage::Ended => false,
            };
            if !may_have_more {
                break;
            }
        }
        Ok(self.events.pop_front())
    }

    /// Returns the worker that runs the task, if known.
    #[must_use]
    pub fn worker(&self) -> Option<&WorkerPlace> {
        match &self.stage {
            Stage::Running(place) => Some(place),
            Stage::Searching | Stage::Recorded(_) | Stage::Ended => None,
        }
    }

    /// Returns the workers that did not reply to the last search, and so may run the task.
    #[must_use]
    pub fn unreachable_workers(&self) -> Vec<&WorkerPlace> {
        let Workers { roster, silent, .. } = &self.workers;
        roster.iter().filter(|it| silent.contains_key(&(it.node, it.incarnation))).collect()
    }

    fn wait(&mut self, longest: Duration) {
        self.workers.wait(self.pause);
        self.pause = self.pause.times(2).min(longest);
    }

    /// Waits before the next search, or until the job ends or begins to run.
    fn wait_for_job(&mut self) -> Result<(), ClientError> {
        let longest = if self.is_job_idle { RECHECK_INTERVAL } else { PAUSE_SEARCHING };
        let longest = longest.max(self.workers.pause(PAUSE_PER_WORKER));
        let until = self.workers.now() + self.pause.min(longest);
        self.pause = self.pause.times(2).min(longest);
        while self.workers.now() < until {
            let left = until.since(self.workers.now());
            if self.watch.is_over() {
                self.workers.wait(left);
                break;
            }
            let Some(news) = self.watch.next_news(left)?.pop() else { continue };
            let is_idle = news.summary.is_some_and(|job| job.running_count == 0);
            let was_idle = std::mem::replace(&mut self.is_job_idle, is_idle);
            if news.is_last || (was_idle && !is_idle) {
                self.pause = PAUSE;
                break;
            }
        }
        Ok(())
    }

    /// Checks whether the task has ended, and otherwise searches for its worker in attempt
    /// `from_attempt` or later. Returns true if the task has ended or was found.
    fn search(&mut self, from_attempt: u64) -> Result<bool, ClientError> {
        // The order matters: the next search finds a task that ends between the two queries, and a
        // result that existed at the first query is never missed.
        let page = self.workers.client.outcomes(self.job, self.task.0, 1)?;
        let range = page.items.into_iter().find(|range| range.tasks.contains(&self.task.0));
        let range = range.ok_or(ClientError::NoTask { job: self.job, task: self.task })?;
        if matches!(range.state, TaskState::Done | TaskState::Failed | TaskState::Cancelled) {
            self.stage = Stage::Recorded(self.find_recorded(&range)?);
            return Ok(true);
        }
        let found = self.workers.find(self.job, self.task, from_attempt)?;
        let wait = RECHECK_INTERVAL.max(self.workers.pause(PAUSE_PER_WORKER));
        self.look_due = self.workers.now() + wait;
        let Some(place) = found else { return Ok(false) };
        self.stage = Stage::Running(place);
        self.pause = PAUSE;
        Ok(true)
    }

    fn pull(&mut self, place: &WorkerPlace) {
        match self.pull_once(place) {
            Pulled::More => self.pause = PAUSE,
            Pulled::NoMoreYet => self.wait(PAUSE_RUNNING),
            Pulled::Gone => {
                // The task or its worker has ended.
                self.stage = Stage::Searching;
                self.pause = PAUSE;
                self.wait(PAUSE_SEARCHING);
            }
        }
    }

    fn pull_once(&mut self, place: &WorkerPlace) -> Pulled {
        let kinds = [OutputKind::Stdout, OutputKind::Stderr];
        let offsets = kinds.map(|kind| (kind, self.position.offset(kind)));
        let position = &mut self.position;
        let events = &mut self.events;
        let mut pulled = Pulled::Gone;
        self.workers.pull(place, self.job, self.task, offsets, &mut |chunk| {
            let shown = position.live(chunk);
            match (pulled, shown.is_empty()) {
                (_, false) => pulled = Pulled::More,
                (Pulled::Gone, true) => pulled = Pulled::NoMoreYet,
                (_, true) => {}
            }
            events.extend(shown.into_iter().map(FollowEvent::Shown));
        });
        pulled
    }

    fn find_recorded(&self, range: &OutcomeRange) -> Result<Unread, ClientError> {
        let client = self.workers.client;
        let printed = match range.state {
            TaskState::Cancelled => None,
            // The masters record the location of the output together with the result.
            _ => client.outputs(self.job, self.task.0..self.task.0 + 1).next_task()?,
        };
        let (attempt, outputs) = printed.map(|it| (it.attempt, it.outputs)).unwrap_or_default();
        let is_stream = |it: &Output| matches!(it.kind, OutputKind::Stdout | OutputKind::Stderr);
        let streams = outputs.into_iter().filter(is_stream).collect();
        let OutcomeRange { state, exit_code, cause, .. } = *range;
        Ok(Unread { attempt, streams, offset: 0, ended: TaskEnded { state, exit_code, cause } })
    }

    /// Reads one piece of the recorded streams.
    fn read_recorded(&mut self) -> Result<(), ClientError> {
        let Stage::Recorded(unread) = &mut self.stage else { return Ok(()) };
        let Some(stream) = unread.streams.front() else {
            self.events.push_back(FollowEvent::Ended(unread.ended));
            self.stage = Stage::Ended;
            return Ok(());
        };
        let attempt = unread.attempt;
        let kind = stream.kind;
        let offset = unread.offset;
        let is_past_head =
            self.position.attempt() == Some(attempt) && self.position.offset(kind) > END_BYTES;
        if offset == 0 && stream.is_cut && is_past_head {
            let behind_head = self.workers.client.read_output_piece(stream, END_BYTES)?;
            self.position.pass_gap(kind, gap::read(&behind_head).unwrap_or(u64::MAX));
        }
        let content = self.workers.client.read_output_piece(stream, offset)?;
        let shown = self.position.recorded(Chunk { attempt, kind, offset, content: &content });
        self.events.extend(shown.into_iter().map(FollowEvent::Shown));
        unread.offset += content.len() as u64;
        if content.is_empty() {
            self.events.extend(stream.is_cut.then_some(FollowEvent::Cut(kind)));
            unread.streams.pop_front();
            unread.offset = 0;
        }
        Ok(())
    }
}

/// The result of polling the worker for more output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pulled {
    More,
    NoMoreYet,
    /// The worker is no longer running the task, or did not reply.
    Gone,
}
