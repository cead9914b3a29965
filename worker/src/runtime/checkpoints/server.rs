//! The thread that saves one attempt's files: when the task asks, and with `--autosave` also by itself.

use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Sender, channel};

use client::{Client, ClientError};
use node::clock::{Clock, time_of_day};
use parking_lot::Mutex;
use proto::messages::checkpoint::CheckpointSave;
use proto::time::{Duration, Instant};
use proto::tree::Folder;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::Pid;

use super::pace::Pace;
use super::snapshot::{OUTAGE, StoredTree, TaskFiles, unstored};
use crate::checkpoint::{NOT_DUE, SAVED, When};
use crate::runtime::cancel::Cancel;
use crate::runtime::outputs::stamp::FILE_CLOCK_TICK;
use crate::runtime::outputs::streams::{StreamLengths, WHOLE_STREAMS, stream_lengths};
use crate::spawn::Frozen;

/// The time for a task to send its request after it has connected.
const REQUEST_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

const RETRY_PAUSE: std::time::Duration = std::time::Duration::from_secs(1);

/// The interval at which either side looks for what wakes nobody.
pub(super) const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(100);

/// What the thread tells the slot.
pub(super) enum News {
    /// A tree is stored, and waits for approval.
    Stored(Sender<bool>),
    Failed {
        error: io::Error,
        was_asked: bool,
    },
}

/// What the slot and the thread know of the task.
#[derive(Default)]
pub(super) struct TaskState {
    /// The parent of its processes, while it has any.
    pub(super) helper: Mutex<Option<Pid>>,
    pub(super) has_asked: AtomicBool,
    /// True once it gets SIGTERM.
    pub(super) is_ending: AtomicBool,
    /// True if all its processes have then ended within their grace, and its files are to be saved.
    pub(super) has_stopped: AtomicBool,
    /// Its last request, if that was not due.
    pub(super) declined: Mutex<Option<Declined>>,
    pub(super) freezes: Mutex<Freezes>,
}

/// A request that was not due. A batch system may signal a task before its worker, so the request may have
/// been the task's answer to SIGTERM. Its save then follows at the task's end, unless a file has changed.
#[derive(Clone, Copy)]
pub(super) struct Declined {
    /// A later write has at least this time of day.
    pub(super) file_time: Duration,
    streams: StreamLengths,
}

/// The times for which the worker has frozen a task.
#[derive(Default)]
pub(super) struct Freezes {
    ended: Duration,
    current_since: Option<Instant>,
}

impl Freezes {
    pub(super) fn total(&self, now: Instant) -> Duration {
        self.ended + self.current_since.map_or(Duration::ZERO, |since| now.since(since))
    }
}

/// A frozen task, which goes on when this is dropped.
struct Freeze {
    _processes: Frozen,
    task: Arc<TaskState>,
    clock: Clock,
}

impl Freeze {
    fn begin(processes: Frozen, task: Arc<TaskState>, clock: Clock) -> Freeze {
        task.freezes.lock().current_since = Some(clock.now());
        Freeze { _processes: processes, task, clock }
    }
}

impl Drop for Freeze {
    fn drop(&mut self) {
        let mut freezes = self.task.freezes.lock();
        *freezes = Freezes { ended: freezes.total(self.clock.now()), current_since: None };
    }
}

/// The reason why the files of a task stand still.
enum Occasion<'a> {
    /// The task waits for the reply on this connection.
    Asked(&'a UnixStream),
    Frozen(#[expect(dead_code, reason = "the task goes on when it is dropped")] Freeze),
    Stopped,
    /// The task has ended, and its files are as they were at a request that was not due.
    AskedBeforeEnd(Declined),
}

pub(super) struct Server {
    pub(super) clock: Clock,
    pub(super) client: Client,
    pub(super) files: TaskFiles,
    /// All that the saves of this attempt share, with the work that it has inherited.
    pub(super) record: CheckpointSave,
    /// The files that were last restored or saved.
    pub(super) last_save: Folder,
    pub(super) autosaves: bool,
    pub(super) started: Instant,
    /// The time at which the task will get SIGTERM because its worker ends.
    pub(super) worker_end: Option<Instant>,
    /// It has the task's time limit.
    pub(super) cancel: Cancel,
    pub(super) pace: Pace,
    pub(super) task: Arc<TaskState>,
    pub(super) news: Sender<News>,
    pub(super) wake_slot: OwnedFd,
}

impl Server {
    pub(super) fn run(mut self, listener: &UnixListener) {
        loop {
            if self.autosaves && !is_readable(listener) {
                self.save_if_due();
                continue;
            }
            match listener.accept() {
                // A task that has gone needs no answer.
                Ok((task, _)) => _ = self.answer(task),
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => break,
                // The worker is short of descriptors or memory.
                Err(_) => std::thread::sleep(POLL_INTERVAL),
            }
        }
        if self.task.has_stopped.load(Ordering::SeqCst) {
            self.save_at_end();
        }
    }

    /// A task that is queued again goes on from this save, so it waits for storage and the masters.
    fn save_at_end(&mut self) {
        let declined = if self.autosaves { None } else { *self.task.declined.lock() };
        while let Err(error) =
            self.store_and_record(declined.map_or(Occasion::Stopped, Occasion::AskedBeforeEnd))
        {
            let may_wait = self.cancel.is_requeued() && !self.cancel.is_stopping();
            if error.kind() != OUTAGE || !may_wait {
                return self.tell(News::Failed { error, was_asked: false });
            }
            std::thread::sleep(RETRY_PAUSE);
        }
    }

    fn save_if_due(&mut self) {
        // A task that is ending needs its whole grace.
        if self.clock.now() < self.pace.next_unasked() || self.task.is_ending.load(Ordering::SeqCst)
        {
            return;
        }
        // The lock keeps the helper from getting another task meanwhile.
        let frozen = self.task.helper.lock().and_then(Frozen::below);
        if let Some(frozen) = frozen {
            _ = self.save(Occasion::Frozen(Freeze::begin(frozen, self.task.clone(), self.clock)));
            // After a failure too, or the task would hardly run.
            self.pace.saved(self.clock.now());
        }
    }

    fn answer(&mut self, mut task: UnixStream) -> io::Result<()> {
        let mut when = [0];
        task.set_read_timeout(Some(REQUEST_TIMEOUT))?;
        task.read_exact(&mut when)?;
        self.task.has_asked.store(true, Ordering::SeqCst);
        let frozen = self.task.freezes.lock().total(self.clock.now());
        let limit = self.cancel.time_limit(None).map(|limit| self.started + frozen + limit);
        self.pace.end = self.worker_end.into_iter().chain(limit).min();
        let is_urgent = when == [When::Now as u8] || self.task.is_ending.load(Ordering::SeqCst);
        if !self.pace.is_due(self.clock.now()) && !is_urgent {
            let file_time = Duration(time_of_day().0.saturating_sub(2 * FILE_CLOCK_TICK.0));
            let streams = stream_lengths(&self.files.folder).ok();
            *self.task.declined.lock() = streams.map(|streams| Declined { file_time, streams });
            return task.write_all(NOT_DUE.as_bytes());
        }
        *self.task.declined.lock() = None;
        match self.save(Occasion::Asked(&task)) {
            Ok(()) => {
                self.pace.saved(self.clock.now());
                task.write_all(SAVED.as_bytes())
            }
            Err(reason) => task.write_all(reason.as_bytes()),
        }
    }

    /// Saves the files. Tells the slot of a failure, and returns its reason.
    fn save(&mut self, occasion: Occasion<'_>) -> Result<(), String> {
        let was_asked = matches!(occasion, Occasion::Asked(_));
        self.store_and_record(occasion).map_err(|error| {
            let reason = error.to_string();
            self.tell(News::Failed { error, was_asked });
            reason
        })
    }

    fn store_and_record(&mut self, occasion: Occasion<'_>) -> io::Result<()> {
        let work_us = self.record.work_us.saturating_add(self.clock.now().since(self.started).0);
        let snapshot = self.files.snapshot(match &occasion {
            Occasion::AskedBeforeEnd(declined) => declined.streams,
            _ => WHOLE_STREAMS,
        })?;
        // Without flags, the poll reports only that the task has hung up. It may then be writing again.
        if let Occasion::Asked(task) = &occasion
            && poll(&mut [PollFd::new(task, PollFlags::empty())], Some(&Timespec::default()))? > 0
        {
            return Err(io::Error::other("the task did not wait for the save"));
        }
        let client = self.client.protecting();
        let stored_round = client.ring().map_err(|error| unstored(&error))?.sweep_round;
        let before = match occasion {
            Occasion::Asked(_) | Occasion::AskedBeforeEnd(_) => None,
            _ => Some(self.keep_last_save(&client).map_err(|error| unstored(&error))?),
        };
        let StoredTree { tree, tree_length, size_bytes, own } = snapshot.store(&client, before)?;
        drop(occasion);
        let (approval, answer) = channel();
        self.tell(News::Stored(approval));
        if answer.recv() != Ok(true) {
            return Err(io::Error::other(
                "the task has reached a limit, met a full disk, or could not read an input",
            ));
        }
        let tree_uuid = tree.to_wire();
        let record = CheckpointSave {
            tree_uuid,
            tree_length,
            size_bytes,
            work_us,
            stored_round: client.renewed(stored_round),
            ..self.record
        };
        self.client.ask(&record, &[]).map_err(|error| unstored(&error))?;
        self.last_save = own;
        Ok(())
    }

    /// Renews the blocks of the last save, and returns it. It is empty if storage has lost some of them.
    fn keep_last_save(&self, client: &Client) -> Result<Folder, ClientError> {
        match client.keep(&client.put_folder(&self.last_save)?.into()) {
            Err(error) if error.missing_block().is_some() => Ok(Folder::default()),
            kept => kept.map(|_| self.last_save.clone()),
        }
    }

    /// Sends news to the slot, unless that has left the task.
    fn tell(&self, news: News) {
        if self.news.send(news).is_ok() {
            _ = rustix::io::write(&self.wake_slot, &1u64.to_ne_bytes());
        }
    }
}

/// Waits a moment for a request, or for the end of the attempt.
fn is_readable(listener: &UnixListener) -> bool {
    let timeout = Timespec::try_from(POLL_INTERVAL).unwrap_or_default();
    poll(&mut [PollFd::new(listener, PollFlags::IN)], Some(&timeout)).is_ok_and(|count| count > 0)
}
