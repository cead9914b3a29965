//! Answers a task's requests for checkpoints on a thread, while its slot goes on enforcing limits.
//!
//! The slot must approve each stored tree before it is recorded. A task that has lost a process to a limit,
//! or could not read an input, may have written wrong files, and no later attempt must build on those.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};

use client::Client;
use node::clock::Clock;
use proto::description::DEFAULT_GRACE;
use proto::messages::checkpoint::CheckpointSave;
use proto::time::Instant;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::pace::Pace;
use super::restore::Resumed;
use super::snapshot::{OUTAGE, StoredTree, TaskFiles, unstored};
use crate::checkpoint::{NOT_DUE, SAVED, When, by_short_path};
use crate::runtime::cancel::Cancel;
use crate::runtime::context::RuntimeContext;
use crate::runtime::copy::give;
use crate::runtime::folder::TaskFolder;
use crate::runtime::stamp::Stamp;
use crate::runtime::task::Task;

/// The time for a task to send its request after it has connected.
const REQUEST_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// The interval at which a slot that waits for a save looks for its own end.
const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(100);

/// What the thread tells the slot.
enum News {
    /// A tree is stored, and waits for approval.
    Stored(Sender<bool>),
    Failed(io::Error),
}

/// The saves of one attempt that have failed.
#[derive(Default)]
pub(in crate::runtime) struct SaveFailures {
    count: u64,
    last_reason: String,
    /// True if the attempt's last save failed because storage or the masters were away.
    pub(in crate::runtime) last_met_outage: bool,
}

impl SaveFailures {
    pub(in crate::runtime) fn notice(&self) -> Option<String> {
        let SaveFailures { count, last_reason, .. } = self;
        (*count > 0)
            .then(|| format!("{count} of the task's checkpoints could not be saved: {last_reason}"))
    }
}

/// The slot's side. Once it is dropped, no further checkpoint is recorded.
pub(in crate::runtime) struct Saver {
    clock: Clock,
    listener: UnixListener,
    news: Receiver<News>,
    is_ending: Arc<AtomicBool>,
    /// The time at which the task must get SIGTERM, if that is before its worker's stop.
    warn_at: Option<Instant>,
    failures: SaveFailures,
}

impl Saver {
    /// Starts to listen in the task's folder. `old` is that of `--only-changed`, and `wake` wakes the slot.
    pub(in crate::runtime) fn start(
        context: &RuntimeContext,
        task: &Task<'_>,
        folder: &TaskFolder,
        Resumed { record, surroundings, inputs_time, .. }: Resumed,
        old: BTreeMap<Vec<u8>, Stamp>,
        wake: &OwnedFd,
    ) -> io::Result<Saver> {
        let socket = folder.checkpoint_socket();
        let clock = context.clock;
        let options = &task.spec.options;
        let listener = by_short_path(&socket, |path| UnixListener::bind(path))?;
        fs::set_permissions(&socket, Permissions::from_mode(0o600))?;
        give(&socket, folder.user())?;
        let end =
            context.leaves_at.map(|at| Instant(at.0.saturating_sub(options.warning_time().0)));
        let (sender, news) = channel();
        let is_ending = Arc::<AtomicBool>::default();
        let user = folder.user();
        let secrets = folder.secrets.clone();
        let limit = task.spec.description.time_limit.map(|limit| clock.now() + limit);
        let first_end = end.into_iter().chain(limit).min();
        let server = Server {
            clock,
            client: context.client.with_replicas(task.spec.description.output_replicas()),
            files: TaskFiles {
                folder: folder.path().to_owned(),
                user,
                secrets,
                surroundings,
                inputs_time,
                old,
            },
            record,
            started: clock.now(),
            pace: Pace::new(clock.now(), options.checkpoint.unwrap_or_default(), first_end),
            is_ending: is_ending.clone(),
            news: sender,
            wake_slot: wake.try_clone()?,
        };
        let accepting = listener.try_clone()?;
        std::thread::Builder::new()
            .name("checkpoints".to_owned())
            .spawn(move || server.run(&accepting))?;
        let warn_at = end.filter(|_| end != context.leaves_at);
        Ok(Saver { clock, listener, news, is_ending, warn_at, failures: Default::default() })
    }

    /// Makes all further requests due. Call it before the task gets SIGTERM.
    pub(in crate::runtime) fn expect_end(&self) {
        self.is_ending.store(true, Ordering::SeqCst);
    }

    /// Approves a stored tree if the attempt `is_sound`, and stops the task if its time is up. Call it
    /// whenever the slot wakes.
    pub(in crate::runtime) fn attend(
        &mut self,
        cancel: &Cancel,
        mut is_sound: impl FnMut() -> bool,
    ) {
        while let Ok(news) = self.news.try_recv() {
            self.take(news, &mut is_sound);
        }
        if self.warn_at.take_if(|at| *at <= self.clock.now()).is_some() {
            cancel.cancel();
        }
    }

    /// Waits a while for a save that the task's end has overtaken.
    pub(in crate::runtime) fn finish(
        mut self,
        cancel: &Cancel,
        mut is_sound: impl FnMut() -> bool,
    ) -> SaveFailures {
        self.close();
        let until = self.clock.now() + DEFAULT_GRACE;
        let cancel = cancel.only_killing();
        while self.clock.now() < until && !cancel.is_cancelled() {
            match self.news.recv_timeout(POLL_INTERVAL) {
                Ok(news) => self.take(news, &mut is_sound),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        std::mem::take(&mut self.failures)
    }

    fn take(&mut self, news: News, is_sound: &mut dyn FnMut() -> bool) {
        match news {
            News::Stored(approval) => {
                self.failures.last_met_outage = false;
                _ = approval.send(is_sound());
            }
            News::Failed(error) => {
                self.failures.count += 1;
                self.failures.last_reason = error.to_string();
                self.failures.last_met_outage = error.kind() == OUTAGE;
            }
        }
    }

    /// Makes the thread's next `accept` fail.
    fn close(&self) {
        _ = rustix::net::shutdown(&self.listener, rustix::net::Shutdown::Both);
    }
}

impl Drop for Saver {
    fn drop(&mut self) {
        self.close();
    }
}

/// The thread's side.
struct Server {
    clock: Clock,
    client: Client,
    files: TaskFiles,
    /// All that the saves of this attempt share, with the work that it has inherited.
    record: CheckpointSave,
    started: Instant,
    pace: Pace,
    is_ending: Arc<AtomicBool>,
    news: Sender<News>,
    wake_slot: OwnedFd,
}

impl Server {
    fn run(mut self, listener: &UnixListener) {
        loop {
            match listener.accept() {
                // A task that has gone needs no answer.
                Ok((task, _)) => _ = self.answer(task),
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => return,
                // The worker is short of descriptors or memory.
                Err(_) => std::thread::sleep(POLL_INTERVAL),
            }
        }
    }

    fn answer(&mut self, mut task: UnixStream) -> io::Result<()> {
        let mut when = [0];
        task.set_read_timeout(Some(REQUEST_TIMEOUT))?;
        task.read_exact(&mut when)?;
        let is_urgent = when == [When::Now as u8] || self.is_ending.load(Ordering::SeqCst);
        if !self.pace.is_due(self.clock.now()) && !is_urgent {
            return task.write_all(NOT_DUE.as_bytes());
        }
        match self.save(&task) {
            Ok(()) => {
                self.pace.saved(self.clock.now());
                task.write_all(SAVED.as_bytes())
            }
            Err(error) => {
                let reason = error.to_string();
                self.tell(News::Failed(error));
                task.write_all(reason.as_bytes())
            }
        }
    }

    fn save(&self, task: &UnixStream) -> io::Result<()> {
        let work_us = self.record.work_us.saturating_add(self.clock.now().since(self.started).0);
        let snapshot = self.files.snapshot()?;
        // Without flags, the poll reports only that the task has hung up. It may then be writing again.
        if poll(&mut [PollFd::new(task, PollFlags::empty())], Some(&Timespec::default()))? > 0 {
            return Err(io::Error::other("the task did not wait for the save"));
        }
        let client = self.client.protecting();
        let stored_round = client.ring().map_err(|error| unstored(&error))?.sweep_round;
        let StoredTree { tree, tree_length, size_bytes } = snapshot.store(&client)?;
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
        self.client.ask(&record, &[]).map(drop).map_err(|error| unstored(&error))
    }

    /// Sends news to the slot, unless that has left the task.
    fn tell(&self, news: News) {
        if self.news.send(news).is_ok() {
            _ = rustix::io::write(&self.wake_slot, &1u64.to_ne_bytes());
        }
    }
}
