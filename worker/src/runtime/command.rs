//! The runtime that runs a program: it prepares the inputs and a folder, enforces the limits, and
//! returns the result.
//!
//! The spawn helper starts, awaits and kills the process. If the helper dies, the task's result is
//! unknown, so the task is lost and not failed. See `inputs/` for fetching, `invocation.rs` for the
//! command line and environment, and `outputs.rs` for the outputs.

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use node::clock::{Clock, time_of_day};
use proto::description::{DEFAULT_GRACE, Runtime as RuntimeKind};
use proto::status::{Cause, TaskState};
use proto::time::{Duration, Instant};
use rustix::event::Timespec;
use rustix::process::Pid;

use super::baseline::FolderChange;
use super::cancel::{Cancel, Wake};
use super::context::RuntimeContext;
use super::error::RunError;
use super::folder::TaskFolder;
use super::invocation::{Invocation, progress};
use super::memory::{Excess, Memory};
use super::outputs;
use super::per_task_inputs::PerTaskInputs;
use super::stage::Stage;
use super::task::{Ending, Runtime, Task};
use crate::cgroup::Cgroup;
use crate::disk_space;
use crate::inputs::placeholders::{PlaceholderValues, origin};
use crate::inputs::{InputError, Prepared};
use crate::logic::{EXIT_NOT_STARTED, RunningStage};
use crate::running::RunningTask;
use crate::spawn::{Answer, ReportStart, Running};

/// The interval between checks of a task's memory and output size.
pub(super) const SAMPLE: Duration = Duration::from_millis(100);

/// How long a slot pauses after the machine, not the task, caused a failure.
pub(super) const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// The exit code of a process killed by SIGKILL.
pub(super) const EXIT_KILLED: i32 = -9;

/// Executes tasks as processes.
#[derive(Debug)]
pub(super) struct CommandRuntime {
    clock: Clock,
    context: RuntimeContext,
    /// A reusable folder that the last task left unchanged.
    spare: Option<TaskFolder>,
    wake: Wake,
}

/// The result of a process.
struct Ended {
    ending: Ending,
    /// True if it is certain that no process of the task remains.
    left_no_processes: bool,
    /// True if the disk was found full while the task ran.
    was_full: bool,
}

impl CommandRuntime {
    pub(super) fn new(context: RuntimeContext) -> CommandRuntime {
        let (spare, wake) = (None, Wake::default());
        CommandRuntime { clock: context.clock, context, spare, wake }
    }

    /// Returns a folder for a task: the spare one, or a new one.
    fn folder(&mut self, task: &Task<'_>) -> io::Result<TaskFolder> {
        let spawner = &self.context.spawner;
        if let Some(spare) = self.spare.take() {
            match spare.hand_on(spawner.folder(), task) {
                Ok(folder) => return Ok(folder),
                Err(error) => tracing::debug!(%error, "a folder is not used again"),
            }
        }
        TaskFolder::make(spawner, task)
    }

    fn run(
        &mut self,
        task: &Task<'_>,
        folder: &mut TaskFolder,
        (prepared, stage): (&Prepared, &mut Stage<'_>),
        cancel: &Cancel,
    ) -> Result<Ended, RunError> {
        self.context.check_user()?;
        let wake = self.wake.register_with(cancel)?;
        let failures = prepared.failure_count();
        let description = &task.spec.description;
        let origin = origin(description, task.index)?;
        let line = prepared.line(origin, cancel)?;
        let places = &PlaceholderValues::new(description, &task.spec.options, origin, line)?;
        let (view, context) = (prepared.view(), &self.context);
        let own = view.map(|view| PerTaskInputs::find(view, (origin, places), folder, cancel));
        let inputs =
            stage.set(task.spec, view, &own.transpose()?.unwrap_or_default(), folder, cancel)?;
        let start = stage.sources.start.clone().unwrap_or_else(|| folder.scratch());
        let command =
            Invocation { task, places, folder, view, inputs, start, context }.command()?;
        // Dropped on every path, which also kills processes that left the task's process group.
        let cgroup = self.context.spawner.cgroup(description.memory_bytes);
        let entrance = cgroup.as_ref().map(Cgroup::entrance);
        let has_limit = task.spec.description.memory_bytes != 0;
        let report_start = if has_limit { ReportStart::Yes } else { ReportStart::No };
        let mut running = self.context.spawner.spawn(command, entrance, report_start)?;
        let ended = self.watch(task, folder, cancel, &mut running, &wake, cgroup.as_ref())?;
        drop((running, cgroup));
        if let Err(error) = folder.invalidate_pid_file() {
            // The task may have removed the file itself.
            tracing::debug!(%error, "cannot remove a task's pid file");
        }
        let ended = self.blame_inputs(task, prepared, failures, ended);
        Ok(self.blame_disk(task, folder, ended))
    }

    /// Marks a task as lost, so that it runs again, if a read of its inputs failed while it ran.
    /// The task either failed because of that or worked on incomplete data.
    fn blame_inputs(
        &self,
        task: &Task<'_>,
        prepared: &Prepared,
        failures: u64,
        ended: Ended,
    ) -> Ended {
        let (state, cause) = (ended.ending.state, ended.ending.cause);
        let is_its_own = state != TaskState::Lost && matches!(cause, Cause::None | Cause::Signal);
        if !is_its_own || prepared.view().is_none() {
            return ended;
        }
        self.context.inputs.remount_if_broken();
        if prepared.failure_count() == failures {
            return ended;
        }
        tracing::warn!(job = %task.spec.job, task = %task.index,
            "inputs could not be read while a task ran: it is attempted again");
        let (state, cause) = (TaskState::Lost, Cause::InputFailed);
        Ended { ending: Ending { state, cause, ..ended.ending }, ..ended }
    }

    /// Sets the cause of a task that failed on a full disk. If other tasks filled the disk, marks
    /// the task as lost so that it runs again.
    fn blame_disk(&self, task: &Task<'_>, folder: &TaskFolder, ended: Ended) -> Ended {
        let (state, cause) = (ended.ending.state, ended.ending.cause);
        let is_it = state == TaskState::Failed && matches!(cause, Cause::None | Cause::Signal);
        if !is_it || !ended.was_full {
            return ended;
        }
        let is_own_fault = disk_space::took_most(folder.path(), self.context.spawner.folder());
        tracing::warn!(job = %task.spec.job, task = %task.index, is_own_fault,
            "a task failed while the disk was full");
        let state = if is_own_fault { TaskState::Failed } else { TaskState::Lost };
        Ended { ending: Ending { state, cause: Cause::DiskFull, ..ended.ending }, ..ended }
    }

    /// Appends a message about the process limit to the task's standard error.
    fn explain_process_limit(&self, folder: &mut TaskFolder) {
        let Some(limit) = self.context.spawner.cgroups().pids_cgroups().limit() else { return };
        let reason = format!(
            "the task started more than {limit} processes and threads, the most that its worker \
             lets one have at a time (task_processes)"
        );
        explain(folder, &reason);
    }

    /// Waits for the task to end, and stops it if it reaches a limit or is cancelled.
    fn watch(
        &self,
        task: &Task<'_>,
        folder: &mut TaskFolder,
        cancel: &Cancel,
        running: &mut Running,
        wake: &OwnedFd,
        cgroup: Option<&Cgroup>,
    ) -> Result<Ended, RunError> {
        let description = &task.spec.description;
        // The time limit starts after the inputs are prepared.
        let limit = description.time_limit.map(|limit| self.clock.now() + limit);
        let grace = task.spec.options.grace.unwrap_or(DEFAULT_GRACE);
        let (mut leader, mut stopped, mut kill_at, mut given_up) =
            (None, None, None::<Instant>, None);
        let (mut hit_process_limit, mut was_full) = (false, false);
        let crowded = |running: &Running| {
            running.hit_process_limit() || cgroup.is_some_and(Cgroup::hit_process_limit)
        };
        let mut memory = Memory::new(description.memory_bytes, cgroup);
        let mut sample_due = self.clock.now() + SAMPLE;
        loop {
            let until = match limit {
                Some(limit) if stopped.is_none() => limit.min(sample_due),
                _ => sample_due,
            };
            // A cancellation before `wake` was registered did not signal it, so do not block.
            let timeout = match (cancel.is_cancelled(), stopped.is_none()) {
                (true, true) => Duration::ZERO,
                _ => until.since(self.clock.now()),
            };
            match running.wait(timespec(timeout), wake.as_fd())? {
                Some(Answer::Started { pid, .. }) => {
                    leader = Pid::from_raw(pid.cast_signed());
                    continue;
                }
                // The start may have failed because the task was being killed.
                Some(Answer::NotStarted { .. })
                    if matches!(stopped, Some((_, Cause::Cancelled))) =>
                {
                    return Err(RunError::Cancelled);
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
                    ..
                }) => {
                    memory.look(None);
                    hit_process_limit |= crowded(running);
                    let ending = match stopped {
                        // The task may have exited just before the worker's signal.
                        Some((state, cause @ (Cause::MemoryLimit | Cause::ProcessLimit)))
                            if exit_code >= 0 =>
                        {
                            Ending::of(state, EXIT_KILLED, cause)
                        }
                        Some((state, cause)) => Ending::of(state, exit_code, cause),
                        // The task fails regardless of which process was killed and how the others
                        // reacted.
                        _ if memory.excess == Excess::Enforced => {
                            Ending::of(TaskState::Failed, EXIT_KILLED, Cause::MemoryLimit)
                        }
                        _ if hit_process_limit => {
                            Ending::of(TaskState::Failed, EXIT_KILLED, Cause::ProcessLimit)
                        }
                        _ if exit_code < 0 => {
                            Ending::of(TaskState::Failed, exit_code, Cause::Signal)
                        }
                        _ => Ending::exit(exit_code),
                    };
                    let peak_memory_bytes = peak_memory_bytes.max(memory.peak_bytes);
                    let cpu = Duration::from_micros(cpu_us);
                    let ending = Ending { cpu, peak_memory_bytes, ..ending };
                    // A successful task needs no disk check.
                    was_full |= exit_code != 0 && disk_space::is_full(folder.path());
                    return Ok(Ended { ending, left_no_processes, was_full });
                }
                None => {
                    // Reset the eventfd. It may be unset, or still set from the previous piece.
                    let _ = rustix::io::read(wake, &mut [0; 8]);
                }
            }
            let now = self.clock.now();
            if given_up.is_some_and(|given_up| given_up <= now) {
                // The task may have stopped the helper, or the helper waits for a process that does
                // not exit.
                tracing::warn!(job = %task.spec.job, task = %task.index,
                    "a spawn helper does not end its task: it is killed");
                running.kill_helper();
                return Err(RunError::HelperDied);
            }
            if sample_due <= now {
                sample_due = now + SAMPLE;
                if let Err(error) = folder.thin_streams() {
                    tracing::warn!(%error, "cannot limit a task's output");
                }
                memory.look(leader);
                hit_process_limit |= crowded(running);
                was_full |= disk_space::is_full(folder.path());
                if !running.resume_helper() {
                    tracing::warn!(job = %task.spec.job, task = %task.index,
                        "a spawn helper is stopped again and again: it is killed");
                    running.kill_helper();
                    return Err(RunError::HelperDied);
                }
            }
            let excess = match (memory.excess, hit_process_limit) {
                (Excess::None, false) => None,
                (Excess::None, true) => Some(Cause::ProcessLimit),
                _ => Some(Cause::MemoryLimit),
            };
            if stopped.is_none() {
                let reason = match excess {
                    _ if cancel.is_cancelled() => Some((TaskState::Lost, Cause::Cancelled)),
                    _ if limit.is_some_and(|limit| limit <= now) => {
                        Some((TaskState::Failed, Cause::TimeLimit))
                    }
                    excess => excess.map(|cause| (TaskState::Failed, cause)),
                };
                stopped = reason;
                if stopped.is_some() && excess.is_none() && grace != Duration::ZERO {
                    running.terminate();
                }
            }
            if stopped.is_some() && given_up.is_none() {
                // A stopping worker shortens a grace period that has already begun.
                let latest =
                    now + if excess.is_some() { Duration::ZERO } else { cancel.grace(grace) };
                if *kill_at.insert(kill_at.unwrap_or(latest).min(latest)) <= now {
                    running.kill();
                    given_up = Some(now + self.context.spawner.timeout());
                    cgroup.into_iter().for_each(Cgroup::kill);
                }
            }
        }
    }
}

/// Appends a message to a task's standard error.
fn explain(folder: &mut TaskFolder, reason: &str) {
    if let Err(error) = folder.explain(reason) {
        tracing::warn!(%error, "a task's standard error cannot be written");
    }
}

pub(super) fn timespec(duration: Duration) -> Timespec {
    let (seconds, micros) = (duration.as_micros() / 1_000_000, duration.as_micros() % 1_000_000);
    let tv_sec = seconds.try_into().unwrap_or(i64::MAX);
    Timespec { tv_sec, tv_nsec: (micros * 1_000).try_into().unwrap_or(0) }
}

impl Runtime for CommandRuntime {
    fn execute(&mut self, task: &Task<'_>, cancel: &Cancel) -> Ending {
        let mut folder = match self.folder(task) {
            Ok(folder) => folder,
            Err(error) => {
                tracing::warn!(job = %task.spec.job, task = %task.index, %error,
                    "the folder of a task cannot be made");
                cancel.wait(self.clock, self.clock.now() + FAILURE_PAUSE);
                return Ending::of(TaskState::Lost, 0, disk_space::cause_of(&error));
            }
        };
        let listed = self.context.running.begin(RunningTask {
            job: task.spec.job,
            task: task.index,
            attempt: task.attempt,
            start_unix_us: time_of_day().as_micros(),
            stdout: folder.stdout(),
            stderr: folder.stderr(),
            progress: progress(&folder),
        });
        let prepared = self.context.inputs.prepare(task.spec, cancel);
        listed.is_at(RunningStage::Executed);
        let view = prepared.as_ref().ok().and_then(Prepared::view);
        // From here on, use the job merged with its stored description.
        let task = &Task { spec: view.map_or(task.spec, |view| &view.spec), ..*task };
        let mut stage = Stage::new(&task.spec.description.outputs);
        let ended = match &prepared {
            // The stored description was unavailable when the runtime was chosen. The next attempt
            // gets the right runtime.
            Ok(_) if matches!(task.spec.description.runtime, RuntimeKind::Calls(_)) => {
                Err(InputError::Trouble("the job's description came late".to_owned()).into())
            }
            Ok(prepared) => self.run(task, &mut folder, (prepared, &mut stage), cancel),
            Err(missing) => Err(missing.clone().into()),
        };
        let left_no_processes = ended.as_ref().is_ok_and(|ended| ended.left_no_processes);
        let ending = match ended {
            Ok(ended) => {
                if ended.ending.cause == Cause::ProcessLimit {
                    self.explain_process_limit(&mut folder);
                }
                if (ended.ending.state, ended.ending.cause) == (TaskState::Lost, Cause::DiskFull) {
                    cancel.wait(self.clock, self.clock.now() + FAILURE_PAUSE);
                }
                ended.ending
            }
            Err(RunError::Cancelled) => Ending::of(TaskState::Lost, 0, Cause::Cancelled),
            Err(RunError::NoFolder(path)) => {
                tracing::warn!(job = %task.spec.job, folder = %path.display(),
                    "this worker does not see the folder of --in-place, and leaves the job to others");
                Ending::of(TaskState::Returned, 0, Cause::None)
            }
            Err(RunError::Unfit(reason)) => {
                stage.sources.patterns = &[];
                self.context.note_unfit(task.spec.job, &reason);
                explain(&mut folder, &reason);
                Ending::of(TaskState::Returned, EXIT_NOT_STARTED, Cause::NotStarted)
            }
            Err(RunError::Task(cause, reason)) => {
                stage.sources.patterns = &[];
                tracing::debug!(job = %task.spec.job, task = %task.index, reason,
                    "a task was not started");
                explain(&mut folder, &reason);
                Ending::of(TaskState::Failed, EXIT_NOT_STARTED, cause)
            }
            Err(RunError::Machine(cause, error)) => {
                tracing::warn!(job = %task.spec.job, task = %task.index, %error,
                    "a task cannot be executed here");
                cancel.wait(self.clock, self.clock.now() + FAILURE_PAUSE);
                Ending::of(TaskState::Lost, 0, cause)
            }
            Err(RunError::HelperDied) => {
                if let Err(error) = self.context.spawner.kill_left_over(folder.path()) {
                    tracing::warn!(%error, "a task keeps running without supervision");
                }
                Ending::of(TaskState::Lost, 0, Cause::CutOff)
            }
        };
        listed.is_at(RunningStage::Outputs);
        let client = &self.context.client.with_replicas(task.spec.description.output_replicas());
        let was_lost = ending.state == TaskState::Lost;
        let trace = folder.look(left_no_processes);
        let ending = match trace {
            FolderChange::Nothing if stage.sources.patterns.is_empty() => ending,
            _ => outputs::gather(ending, &mut folder, &stage.sources, client, cancel),
        };
        if ending.state == TaskState::Lost && !was_lost {
            // Without a pause, storage that refuses immediately would use up all attempts of a
            // short task within seconds.
            cancel.wait(self.clock, self.clock.now() + FAILURE_PAUSE);
        }
        drop((stage, listed));
        let cleared = match task.spec.description.keep_scratch {
            true => folder.keep().map(|()| None),
            false => folder.clear(trace),
        };
        match cleared {
            Ok(spare) => self.spare = spare,
            Err(error) => tracing::warn!(job = %task.spec.job, task = %task.index, %error,
                "the folder of a task cannot be cleared"),
        }
        ending
    }
}

impl Drop for CommandRuntime {
    fn drop(&mut self) {
        if let Some(Err(error)) = self.spare.take().map(TaskFolder::remove) {
            tracing::warn!(%error, "a folder that no task has cannot be removed");
        }
    }
}
