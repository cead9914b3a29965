//! Waits for the process of a task, and stops it if it reaches a limit or is cancelled.

use std::os::fd::{AsFd, OwnedFd};

use client::{Code, write_notice};
use proto::description::DEFAULT_GRACE;
use proto::status::Cause;
use proto::time::{Duration, Instant};
use rustix::event::Timespec;
use rustix::process::Pid;

use super::memory::{Excess, Memory};
use crate::cgroup::Cgroup;
use crate::disk_space;
use crate::logic::verdict::{End, Reads};
use crate::runtime::cancel::Cancel;
use crate::runtime::checkpoints::Saver;
use crate::runtime::context::RuntimeContext;
use crate::runtime::error::RunError;
use crate::runtime::folders::disk_watch::DiskWatch;
use crate::runtime::folders::folder::TaskFolder;
use crate::runtime::task::Task;
use crate::spawn::{Answer, Blame, Running, Seen};

/// The interval between checks of a task's memory and output size.
pub(crate) const SAMPLE: Duration = Duration::from_millis(100);

/// How much later than its task a worker may get the signal of a batch system.
const SIGNAL_DELAY: Duration = Duration::from_secs(1);

/// The exit code of a process killed by SIGKILL.
pub(crate) const EXIT_KILLED: i32 = -9;

/// The most memory that a start takes, with the longest arguments. Under a higher limit, a lack of
/// memory is the machine's fault.
const START_BYTES: u64 = 8 << 20;

const CUT_SHORT: &str = "processes that the task had left running were killed, so their output may be \
                         incomplete: end the script with `wait`, or stop them";

/// The result of a process.
pub(crate) struct Ended {
    pub(crate) end: End,
    pub(crate) cpu: Duration,
    pub(crate) peak_memory_bytes: u64,
    /// True if it is certain that no process of the task remains.
    pub(crate) left_no_processes: bool,
    /// True if the disk was found full while the task ran.
    pub(crate) was_full: bool,
    /// False if a limit or a full disk may have damaged the task's files.
    pub(crate) has_whole_files: bool,
    pub(crate) seen: Option<Box<Seen>>,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    Running,
    /// The task may end by itself until `kill_at`.
    Stopping {
        cause: Cause,
        kill_at: Instant,
    },
    /// The helper must report the end before `give_up_at`.
    Killed {
        cause: Cause,
        give_up_at: Instant,
    },
}

/// The supervision of one process.
pub(crate) struct Supervision<'a> {
    context: &'a RuntimeContext,
    task: &'a Task<'a>,
    cancel: &'a Cancel,
    running: Running,
    phase: Phase,
    started: Instant,
    /// The time for which the worker has frozen the task. It does not count against the time limit.
    frozen: Duration,
    sample_due: Instant,
    memory: Memory<'a>,
    hit_process_limit: bool,
    /// True if the disk has no room for more standard output.
    has_outgrown_disk: bool,
    disk: DiskWatch,
    /// True if a failed read keeps the attempt from counting, however it ends.
    is_doomed: bool,
}

impl<'a> Supervision<'a> {
    /// Starts the time limit, which does not count the preparation of inputs.
    pub(crate) fn new(
        context: &'a RuntimeContext,
        task: &'a Task<'a>,
        cancel: &'a Cancel,
        running: Running,
        cgroup: Option<&'a Cgroup>,
    ) -> Supervision<'a> {
        let now = context.clock.now();
        Supervision {
            context,
            task,
            cancel,
            running,
            phase: Phase::Running,
            started: now,
            frozen: Duration::ZERO,
            sample_due: now + SAMPLE,
            memory: Memory::new(task.memory_bytes, cgroup),
            hit_process_limit: false,
            has_outgrown_disk: false,
            disk: DiskWatch::default(),
            is_doomed: false,
        }
    }

    /// Waits until the process has ended. A cancellation and the saver signal `wake`.
    /// `reads` tells whether a read of the task's inputs has failed so far.
    pub(crate) fn wait(
        mut self,
        folder: &mut TaskFolder,
        wake: &OwnedFd,
        mut saver: Option<&mut Saver>,
        reads: &dyn Fn() -> Reads,
    ) -> Result<Ended, RunError> {
        saver.as_ref().inspect(|saver| saver.watch(Some(self.running.helper_pid())));
        let ended = self.follow(folder, wake, saver.as_deref_mut(), reads);
        if let Some(saver) = saver {
            saver.watch(None);
            let has_no_processes = ended.as_ref().is_ok_and(|ended| ended.left_no_processes);
            if has_no_processes && self.saves_at_end(saver, folder) {
                saver.save_at_end();
            }
        }
        ended
    }

    /// Returns true if the files that a task has left must be saved. With `--autosave`, it must have been told
    /// to stop, and have ended within its grace.
    fn saves_at_end(&self, saver: &Saver, folder: &TaskFolder) -> bool {
        if !self.task.spec.options.autosaves {
            return saver.owes_save(folder) && self.is_worker_signalled();
        }
        match self.phase {
            Phase::Stopping { cause, .. } => matches!(cause, Cause::Cancelled | Cause::TimeLimit),
            Phase::Killed { .. } => false,
            Phase::Running => self.is_worker_signalled(),
        }
    }

    /// Returns true if the worker is stopping, or gets its signal within a moment.
    fn is_worker_signalled(&self) -> bool {
        let clock = self.context.clock;
        self.cancel.wait(clock, clock.now() + SIGNAL_DELAY);
        self.cancel.is_stopping()
    }

    fn follow(
        &mut self,
        folder: &mut TaskFolder,
        wake: &OwnedFd,
        mut saver: Option<&mut Saver>,
        reads: &dyn Fn() -> Reads,
    ) -> Result<Ended, RunError> {
        loop {
            match self.running.wait(timespec(self.timeout()), wake.as_fd())? {
                Some(Answer::Started { .. }) => {}
                // The start may have failed because the task was being killed.
                Some(Answer::NotStarted { .. }) if self.stop_cause() == Some(Cause::Cancelled) => {
                    return Err(RunError::Cancelled);
                }
                Some(Answer::NotStarted { blame: Blame::Memory, .. })
                    if (1..START_BYTES).contains(&self.task.memory_bytes) =>
                {
                    let limit = self.task.memory_bytes;
                    let text = format!("the program cannot start in {limit} bytes of memory");
                    return Err(RunError::Task(Cause::MemoryLimit, text));
                }
                Some(Answer::NotStarted { reason, blame, .. }) => {
                    let text = format!("the program cannot be started: {reason}");
                    return Err(RunError::of_start(blame, text));
                }
                Some(Answer::Ended {
                    exit_code,
                    cpu_us,
                    peak_memory_bytes,
                    left_no_processes,
                    stdout_error,
                    stderr_error,
                    is_cut_short,
                    seen,
                    ..
                }) => {
                    if let Some(error) = stdout_error.map(std::io::Error::from_raw_os_error) {
                        if disk_space::cause_of(&error) != Cause::DiskFull {
                            return Err(RunError::Machine(Cause::OutputFailed, error));
                        }
                        self.has_outgrown_disk = true;
                    }
                    if is_cut_short && exit_code == 0 {
                        folder.explain(&write_notice(Code::KilledProcesses, CUT_SHORT));
                    }
                    self.measure(None);
                    let peak_memory_bytes = peak_memory_bytes.max(self.memory.peak_bytes);
                    let cpu = Duration::from_micros(cpu_us);
                    self.disk.look(folder);
                    // The complaint about a full disk is often the only trace of it.
                    if stderr_error.is_some_and(|it| [libc::ENOSPC, libc::EDQUOT].contains(&it)) {
                        self.disk.note_failed_write();
                    }
                    let end = self.fail_after_full_disk(self.end(exit_code), folder);
                    let was_full = self.disk.was_full || self.has_outgrown_disk;
                    let has_whole_files = self.excess().is_none() && self.disk.has_whole_files();
                    return Ok(Ended {
                        end,
                        cpu,
                        peak_memory_bytes,
                        left_no_processes,
                        was_full,
                        has_whole_files,
                        seen,
                    });
                }
                None => {
                    // Reset the eventfd. It may be unset, or still set from the previous piece.
                    let _ = rustix::io::read(wake, &mut [0; 8]);
                    let now = self.context.clock.now();
                    self.sample(now, folder)?;
                    if let Some(saver) = &mut saver {
                        self.frozen = saver.frozen_time();
                        saver.attend(self.cancel, || {
                            self.measure(None);
                            self.excess().is_none()
                                && self.disk.allows_save(folder)
                                && reads() == Reads::Complete
                        });
                    }
                    self.is_doomed = reads() == Reads::Interrupted;
                    match self.advance(now, saver.as_deref()) {
                        Err(RunError::HelperDied)
                            if self.stop_cause() == Some(Cause::ProcessLimit) =>
                        {
                            return self.end_without_helper(folder);
                        }
                        advanced => advanced?,
                    }
                }
            }
        }
    }

    /// A program may ignore the error of a write, and leave a cut file.
    fn fail_after_full_disk(&self, end: End, folder: &TaskFolder) -> End {
        if end == End::Succeeded && self.disk.has_met_full_disk(folder) {
            return End::Failed { exit_code: 0, cause: Cause::DiskFull };
        }
        end
    }

    /// Ends a task whose many processes have left its helper no CPU time. If the attempt were lost, the
    /// next would do the same.
    fn end_without_helper(&self, folder: &TaskFolder) -> Result<Ended, RunError> {
        self.context.spawner.kill_left_over(folder.path())?;
        Ok(Ended {
            end: self.end(EXIT_KILLED),
            cpu: Duration::ZERO,
            peak_memory_bytes: self.memory.peak_bytes,
            left_no_processes: false,
            was_full: self.disk.was_full,
            has_whole_files: false,
            seen: None,
        })
    }

    fn time_limit(&self) -> Option<Instant> {
        let limit = self.cancel.time_limit(self.task.spec.description.time_limit)?;
        Some(self.started + self.frozen + limit)
    }

    fn timeout(&self) -> Duration {
        let until = match (self.phase, self.time_limit()) {
            // A cancellation before `wake` was registered did not signal it, so do not block.
            (Phase::Running, _) if self.cancel.is_cancelled() => return Duration::ZERO,
            (Phase::Running, Some(limit)) => limit.min(self.sample_due),
            _ => self.sample_due,
        };
        until.since(self.context.clock.now())
    }

    fn stop_cause(&self) -> Option<Cause> {
        match self.phase {
            Phase::Running => None,
            Phase::Stopping { cause, .. } | Phase::Killed { cause, .. } => Some(cause),
        }
    }

    fn measure(&mut self, helper: Option<Pid>) {
        let cgroup = self.memory.cgroup;
        let mut check_processes = || {
            self.hit_process_limit |=
                self.running.hit_process_limit() || cgroup.is_some_and(Cgroup::hit_process_limit);
            self.hit_process_limit
        };
        self.memory.look(helper, &mut check_processes);
        check_processes();
    }

    fn sample(&mut self, now: Instant, folder: &mut TaskFolder) -> Result<(), RunError> {
        if now < self.sample_due {
            return Ok(());
        }
        self.sample_due = now + SAMPLE;
        if let Err(error) = folder.thin_stderr() {
            tracing::warn!(%error, "cannot limit a task's output");
        }
        self.measure(Some(self.running.helper_pid()));
        self.has_outgrown_disk |= disk_space::is_outgrown_by(&folder.stdout());
        self.disk.look(folder);
        if self.running.resume_helper() {
            Ok(())
        } else {
            self.kill_helper("is stopped again and again")
        }
    }

    /// Returns the limit that the task has exceeded, other than its time.
    fn excess(&self) -> Option<Cause> {
        match (self.memory.excess, self.hit_process_limit) {
            (Excess::None, false) => self.has_outgrown_disk.then_some(Cause::DiskFull),
            (Excess::None, true) => Some(Cause::ProcessLimit),
            _ => Some(Cause::MemoryLimit),
        }
    }

    /// Moves on to the next phase if that is due.
    fn advance(&mut self, now: Instant, saver: Option<&Saver>) -> Result<(), RunError> {
        let excess = self
            .excess()
            .or(self.is_doomed.then_some(Cause::InputFailed))
            .or(self.disk.must_restart.then_some(Cause::DiskFull));
        let grace = self.task.spec.options.grace.unwrap_or(DEFAULT_GRACE);
        let grace = if excess.is_some() { Duration::ZERO } else { grace };
        let (cause, kill_at) = match self.phase {
            Phase::Running => {
                let cancelled = self.cancel.is_cancelled().then_some(Cause::Cancelled);
                let late =
                    self.time_limit().filter(|limit| *limit <= now).map(|_| Cause::TimeLimit);
                let Some(cause) = cancelled.or(late).or(excess) else { return Ok(()) };
                if grace != Duration::ZERO {
                    saver.inspect(|saver| saver.expect_end());
                    self.running.terminate();
                }
                (cause, now + grace)
            }
            Phase::Stopping { cause, kill_at } => (cause, kill_at),
            // The task may have stopped the helper, or the helper waits for a process that does not
            // exit.
            Phase::Killed { give_up_at, .. } if give_up_at <= now => {
                return self.kill_helper("does not end its task");
            }
            Phase::Killed { .. } => return Ok(()),
        };
        // A stopping worker shortens a grace period that has already begun, unless a save depends on it.
        let is_whole =
            self.task.spec.options.autosaves && !self.cancel.only_killing().is_cancelled();
        let kill_at = kill_at.min(now + if is_whole { grace } else { self.cancel.grace(grace) });
        self.phase = Phase::Stopping { cause, kill_at };
        if kill_at <= now {
            self.running.kill();
            self.memory.cgroup.into_iter().for_each(Cgroup::kill);
            self.phase = Phase::Killed { cause, give_up_at: now + self.context.spawner.timeout() };
        }
        Ok(())
    }

    fn kill_helper(&mut self, fault: &str) -> Result<(), RunError> {
        tracing::warn!(job = %self.task.spec.job, task = %self.task.index,
            "a spawn helper {fault}: it is killed");
        self.running.kill_helper();
        Err(RunError::HelperDied)
    }

    fn end(&self, exit_code: i32) -> End {
        let failed = |exit_code, cause| End::Failed { exit_code, cause };
        match self.stop_cause() {
            Some(Cause::Cancelled) => End::Cancelled { exit_code },
            Some(Cause::InputFailed) => End::Broken(Cause::InputFailed),
            _ if self.has_outgrown_disk => failed(EXIT_KILLED, Cause::DiskFull),
            Some(Cause::DiskFull) => End::Broken(Cause::DiskFull),
            // The task may have exited just before the worker's signal.
            Some(cause @ (Cause::MemoryLimit | Cause::ProcessLimit)) if exit_code >= 0 => {
                failed(EXIT_KILLED, cause)
            }
            Some(cause) => failed(exit_code, cause),
            // The task fails regardless of which process was killed and how the others reacted.
            None if self.memory.excess == Excess::Enforced => {
                failed(EXIT_KILLED, Cause::MemoryLimit)
            }
            None if self.hit_process_limit => failed(EXIT_KILLED, Cause::ProcessLimit),
            None if exit_code < 0 => failed(exit_code, Cause::Signal),
            None if exit_code > 0 => failed(exit_code, Cause::None),
            None => End::Succeeded,
        }
    }
}

pub(crate) fn timespec(duration: Duration) -> Timespec {
    let seconds = duration.as_micros() / 1_000_000;
    let micros = duration.as_micros() % 1_000_000;
    let tv_sec = seconds.try_into().unwrap_or(i64::MAX);
    Timespec { tv_sec, tv_nsec: (micros * 1_000).try_into().unwrap_or(0) }
}
