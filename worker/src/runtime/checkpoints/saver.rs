//! The slot's side of a task's checkpoints. `server.rs` makes the saves on a thread, while the slot goes on
//! enforcing limits.
//!
//! The slot must approve each stored tree before it is recorded. A task that has lost a process to a limit,
//! or could not read an input, may have written wrong files, and no later attempt must build on those.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};

use client::{Code, write_notice};
use node::clock::Clock;
use proto::description::DEFAULT_GRACE;
use proto::ids::JobId;
use proto::time::{Duration, Instant};
use rustix::process::Pid;

use super::pace::Pace;
use super::restore::Resumed;
use super::server::{News, POLL_INTERVAL, Server, TaskState};
use super::snapshot::{OUTAGE, TaskFiles};
use crate::checkpoint::by_short_path;
use crate::disk_space::Usage;
use crate::runtime::cancel::Cancel;
use crate::runtime::context::RuntimeContext;
use crate::runtime::folders::folder::TaskFolder;
use crate::runtime::inputs::copy::give;
use crate::runtime::outputs::stamp::Stamp;
use crate::runtime::task::Task;

const NEVER_ASKED: &str = "the task has no checkpoint, because it never called `remuda checkpoint`; \
                           for a program that writes its own restart files, add --autosave";

/// What has become of the saves of one attempt.
#[derive(Default)]
pub(in crate::runtime) struct SaveReport {
    failed_count: u64,
    last_reason: String,
    /// True if the attempt's last save failed because storage or the masters were away.
    pub(in crate::runtime) last_met_outage: bool,
    /// True if the attempt has stored a save.
    pub(in crate::runtime) has_saved: bool,
    /// True if the task has let two intervals pass without any request.
    never_asked: bool,
}

impl SaveReport {
    pub(in crate::runtime) fn notice(&self) -> Option<String> {
        let SaveReport { failed_count, last_reason, .. } = self;
        if *failed_count == 0 {
            return self.never_asked.then(|| NEVER_ASKED.to_owned());
        }
        Some(format!("{failed_count} of the task's checkpoints could not be saved: {last_reason}"))
    }
}

/// Once it is dropped, no further checkpoint is recorded.
pub(in crate::runtime) struct Saver {
    context: RuntimeContext,
    job: JobId,
    clock: Clock,
    listener: UnixListener,
    news: Receiver<News>,
    task: Arc<TaskState>,
    /// The time at which the task must get SIGTERM, if that is before its worker's stop.
    warn_at: Option<Instant>,
    /// The time by which the task should have asked for a save, if it must ask.
    request_due: Option<Instant>,
    report: SaveReport,
}

impl Saver {
    /// Starts to listen in the task's folder. `old` is that of `--only-changed`, and `wake` wakes the slot.
    pub(in crate::runtime) fn start(
        context: &RuntimeContext,
        task: &Task<'_>,
        folder: &TaskFolder,
        resumed: Resumed,
        old: BTreeMap<Vec<u8>, Stamp>,
        wake: &OwnedFd,
        cancel: &Cancel,
    ) -> io::Result<Saver> {
        let socket = folder.checkpoint_socket();
        let clock = context.clock;
        let options = &task.spec.options;
        let interval = options.checkpoint.unwrap_or_default();
        let listener = by_short_path(&socket, |path| UnixListener::bind(path))?;
        fs::set_permissions(&socket, Permissions::from_mode(0o600))?;
        give(&socket, folder.user())?;
        let end =
            context.leaves_at.map(|at| Instant(at.0.saturating_sub(options.warning_time().0)));
        let (sender, news) = channel();
        let state = Arc::<TaskState>::default();
        let must_ask =
            !options.autosaves && interval > Duration::ZERO && resumed.unchanged.is_none();
        let server = Server {
            clock,
            client: context.client.with_replicas(task.spec.description.output_replicas()),
            files: TaskFiles {
                folder: folder.path().to_owned(),
                user: folder.user(),
                secrets: folder.secrets.clone(),
                surroundings: resumed.surroundings,
                inputs_time: resumed.inputs_time,
                inputs: Arc::clone(&folder.step_inputs),
                unsaved: folder.unsaved.clone(),
                old,
            },
            record: resumed.record,
            last_save: resumed.restored,
            autosaves: options.autosaves,
            started: clock.now(),
            worker_end: end,
            cancel: cancel.clone(),
            pace: Pace::new(clock.now(), interval, end),
            task: state.clone(),
            news: sender,
            wake_slot: wake.try_clone()?,
        };
        let accepting = listener.try_clone()?;
        std::thread::Builder::new()
            .name("checkpoints".to_owned())
            .spawn(move || server.run(&accepting))?;
        Ok(Saver {
            context: context.clone(),
            job: task.spec.job,
            clock,
            listener,
            news,
            task: state,
            warn_at: if end != context.leaves_at { end } else { None },
            request_due: must_ask.then(|| clock.now() + interval.times(2)),
            report: SaveReport::default(),
        })
    }

    /// Names the helper below which the task runs. Pass `None` before that helper can get another task.
    pub(in crate::runtime) fn watch(&self, helper: Option<Pid>) {
        *self.task.helper.lock() = helper;
    }

    /// Makes all further requests due. Call it before the task gets SIGTERM.
    pub(in crate::runtime) fn expect_end(&self) {
        self.task.is_ending.store(true, Ordering::SeqCst);
    }

    /// Returns the time for which the worker has frozen the task so far.
    pub(in crate::runtime) fn frozen_time(&self) -> Duration {
        self.task.freezes.lock().total(self.clock.now())
    }

    /// Returns true if the task's last request was not due, and its files are still as they were then.
    pub(in crate::runtime) fn owes_save(&self, folder: &TaskFolder) -> bool {
        let Some(declined) = *self.task.declined.lock() else { return false };
        let usage = Usage::of([&*folder.scratch(), &*folder.work()]);
        !usage.is_partial && usage.last_change < declined.file_time
    }

    /// Makes [`Saver::finish`] save the files that the task has left.
    pub(in crate::runtime) fn save_at_end(&self) {
        self.task.has_stopped.store(true, Ordering::SeqCst);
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

    /// Waits a while for a save that the task's end has overtaken, and all the time for one at its end.
    pub(in crate::runtime) fn finish(
        mut self,
        cancel: &Cancel,
        mut is_sound: impl FnMut() -> bool,
    ) -> SaveReport {
        self.close();
        let ended = self.clock.now();
        let saves_at_end = self.task.has_stopped.load(Ordering::SeqCst);
        let killing = cancel.only_killing();
        while (saves_at_end || self.clock.now() < ended + DEFAULT_GRACE) && !killing.is_cancelled()
        {
            match self.news.recv_timeout(POLL_INTERVAL) {
                Ok(news) => self.take(news, &mut is_sound),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        // Such an attempt leaves no standard error.
        if cancel.is_requeued() && !self.report.has_saved {
            let reason = match self.report.failed_count {
                0 => "it did not save within its --grace",
                _ => &self.report.last_reason,
            };
            self.tell(&format!("a task was queued again, and repeats its work: {reason}"));
        }
        self.report.never_asked = self.request_due.is_some_and(|due| due <= ended)
            && !self.task.has_asked.load(Ordering::SeqCst);
        std::mem::take(&mut self.report)
    }

    fn take(&mut self, news: News, is_sound: &mut dyn FnMut() -> bool) {
        match news {
            News::Stored(approval) => {
                self.report.last_met_outage = false;
                self.report.has_saved = true;
                _ = approval.send(is_sound());
            }
            News::Failed { error, was_asked } => {
                self.report.failed_count += 1;
                self.report.last_reason = error.to_string();
                // Nobody else would hear of it before the task's end.
                if !was_asked {
                    self.tell(&format!("a save has failed: {error}"));
                }
                // A task that has not asked cannot have failed for that reason.
                self.report.last_met_outage = was_asked && error.kind() == OUTAGE;
            }
        }
    }

    fn tell(&self, text: &str) {
        tracing::info!(job = %self.job, "{text}");
        self.context
            .tell_trouble(self.job, &write_notice(Code::Checkpoint, &format!("{text:.200}")));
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
