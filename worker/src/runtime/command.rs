//! The runtime that runs a program: it prepares the inputs and a folder, enforces the limits, and
//! returns the result.
//!
//! The spawn helper starts, awaits and kills the process. If the helper dies, the task's result is
//! unknown, so the task is lost and not failed. See `inputs/` for fetching, `invocation.rs` for the
//! command line and environment, `supervision.rs` for the limits, and `outputs.rs` for the outputs.

use std::io;
use std::sync::Arc;

use mount::FailedReads;
use node::clock::{Clock, time_of_day};
use proto::description::Runtime as RuntimeKind;
use proto::segment::CHANGED_PROGRAM;
use proto::status::{Cause, TaskState};
use proto::time::Duration;

use super::baseline::FolderChange;
use super::cancel::{Cancel, Wake};
use super::checkpoints::Saver;
use super::context::RuntimeContext;
use super::error::RunError;
use super::folder::TaskFolder;
use super::invocation::progress;
use super::listing::Private;
use super::outputs;
use super::program_watch::ProgramWatch;
use super::setup::Setup;
use super::stage::Stage;
use super::startup::Startup;
use super::supervision::{Ended, Supervision};
use super::task::{Ending, Runtime, Task};
use crate::cgroup::Cgroup;
use crate::disk_space::{self, FoundCache};
use crate::inputs::{InputError, Prepared, Shown};
use crate::logic::{EXIT_NOT_STARTED, RunningStage};
use crate::running::RunningTask;
use crate::spawn::ReportStart;

/// How long a slot pauses after the machine, not the task, caused a failure.
pub(super) const FAILURE_PAUSE: Duration = Duration::from_secs(1);

const LACKING: &str = "storage lacks some of this job's inputs: see `remuda check`";

/// Executes tasks as processes.
#[derive(Debug)]
pub(super) struct CommandRuntime {
    clock: Clock,
    context: RuntimeContext,
    /// The folder of the last task, if it is like a new one.
    spare: Option<TaskFolder>,
    startup: Arc<Startup>,
    program: ProgramWatch,
    wake: Wake,
}

impl CommandRuntime {
    pub(super) fn new(context: RuntimeContext) -> CommandRuntime {
        let (spare, wake) = (None, Wake::default());
        CommandRuntime {
            clock: context.clock,
            context,
            spare,
            startup: Arc::default(),
            program: ProgramWatch::default(),
            wake,
        }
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
        prepared: &Prepared,
        stage: &mut Stage<'_>,
        cancel: &Cancel,
    ) -> Result<Ended, RunError> {
        let wake = self.wake.register_with(cancel)?;
        let failed_before = prepared.failed_reads();
        let cache = self.context.inputs.cache().map(FoundCache::new);
        let (view, context) = (prepared.view(), &self.context);
        let mut setup =
            Setup::make((context, task), folder, prepared, stage, &mut self.startup, cancel)?;
        let (mut notes, old) =
            (std::mem::take(&mut setup.notes), || stage.sources.old.clone().unwrap_or_default());
        let saver =
            setup.resumed.take().map(|it| Saver::start((context, task), folder, it, old(), &wake));
        let (mut saver, software) = (saver.transpose()?, setup.software.as_ref());
        let invocation = setup.invocation((context, task), folder, view);
        let mut command = invocation.command()?;
        notes.extend(
            self.program.differs(task.spec, &command.program).then(|| CHANGED_PROGRAM.into()),
        );
        let enclosed = invocation.enclose(&mut command);
        // Dropped on every path, which also kills processes that left the task's process group.
        let cgroup = self.context.spawner.cgroup(task.memory_bytes);
        let entrance = cgroup.as_ref().map(Cgroup::entrance);
        let running = enclosed.as_ref().unwrap_or(&context.spawner).spawn(
            command,
            entrance,
            ReportStart::No,
        )?;
        let failed_reads = |is_done| {
            match view.is_some() || software.is_some() {
                true if is_done => context.inputs.remount_if_notified(),
                true => context.inputs.remount_if_broken(),
                false => {}
            }
            prepared.failed_reads() - failed_before
                + stage.shown.iter().map(Shown::failed_reads).sum()
                + software.map(|it| it.failed_reads()).unwrap_or_default()
        };
        let has_read_all = || !failed_reads(false).spoil(true);
        let supervision = Supervision::new(context, task, cancel, running, cgroup.as_ref());
        let ended = supervision.wait(folder, &wake, saver.as_mut(), &has_read_all);
        drop(cgroup);
        let is_sound =
            || ended.as_ref().is_ok_and(|it| it.kept_limits && !it.was_full) && has_read_all();
        notes.extend(saver.and_then(|it| it.finish(cancel, is_sound)));
        let is_done = ended.as_ref().is_ok_and(|it| it.ending.state == TaskState::Done);
        let failed_reads = || failed_reads(is_done);
        let ended = match ended {
            Err(RunError::Task(_, text) | RunError::Unfit(text)) if failed_reads().spoil(false) => {
                return Err(InputError::Trouble(text).into());
            }
            ended => ended?,
        };
        if let Err(error) = folder.invalidate_pid_file() {
            // The task may have removed the file itself.
            tracing::debug!(%error, "cannot remove a task's pid file");
        }
        notes.iter().for_each(|note| explain(folder, note));
        let ended = self.blame_inputs(task, folder, ended, failed_reads);
        Ok(self.blame_disk(task, folder, ended, cache))
    }

    /// Marks a task as lost, so that it runs again, if a read of its inputs failed while it ran.
    /// The task either failed because of that or worked on incomplete data.
    fn blame_inputs(
        &self,
        task: &Task<'_>,
        folder: &mut TaskFolder,
        ended: Ended,
        failed_reads: impl Fn() -> FailedReads,
    ) -> Ended {
        let (state, cause) = (ended.ending.state, ended.ending.cause);
        let is_its_own = state != TaskState::Lost && matches!(cause, Cause::None | Cause::Signal);
        let failed = if is_its_own { failed_reads() } else { return ended };
        if failed.lasting > 0 {
            explain(folder, LACKING);
        }
        if !failed.spoil(state == TaskState::Done) {
            return ended;
        }
        tracing::warn!(job = %task.spec.job, task = %task.index,
            "inputs could not be read while a task ran: it is attempted again");
        self.context.tell_trouble(task.spec.job, "the task could not read its inputs from storage");
        let (state, cause) = (TaskState::Lost, Cause::InputFailed);
        Ended { ending: Ending { state, cause, ..ended.ending }, ..ended }
    }

    /// Fails a lost attempt if storage lacks a block of an input that only this task reads. Another
    /// attempt would do no better.
    fn blame_lost_input(
        &self,
        ending: Ending,
        task: &Task<'_>,
        folder: &mut TaskFolder,
        stage: &Stage<'_>,
        cancel: &Cancel,
    ) -> Ending {
        let is_lost = ending.state == TaskState::Lost && ending.cause != Cause::Cancelled;
        if !is_lost || stage.shown.iter().all(|it| it.failed_reads().lasting == 0) {
            return ending;
        } else if !folder.has_notice {
            explain(folder, LACKING);
        }
        let failed = Ending::of(TaskState::Failed, EXIT_NOT_STARTED, Cause::InputFailed);
        let client = self.context.client.with_replicas(task.spec.description.output_replicas());
        outputs::streams_only(failed, folder, (&self.context, &client), cancel)
    }

    /// Sets the cause of a task that failed on a full disk. If other tasks filled the disk, or the cache
    /// that it found there, marks the task as lost so that it runs again.
    fn blame_disk(
        &self,
        task: &Task<'_>,
        folder: &TaskFolder,
        ended: Ended,
        cache: Option<FoundCache>,
    ) -> Ended {
        let (state, cause) = (ended.ending.state, ended.ending.cause);
        let is_it = state == TaskState::Failed && matches!(cause, Cause::None | Cause::Signal);
        let was_full = cause == Cause::DiskFull || is_it && ended.was_full;
        // Then the disk may have been full for a moment.
        let has_shrunk = is_it && cache.as_ref().is_some_and(FoundCache::has_shrunk);
        if !was_full && !has_shrunk {
            return ended;
        }
        let (own, tasks) = ([folder.path(), folder.temporary()], self.context.spawner.folder());
        let is_own_fault =
            disk_space::took_most(own, tasks, cache.as_ref().map_or(0, |it| it.bytes));
        if is_own_fault && !was_full {
            return ended;
        } else if !is_own_fault {
            cache.inspect(|it| it.access.shrink_to(0));
        }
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

    /// Returns the ending of a task that did not run to its end.
    fn ending_of(
        &self,
        error: RunError,
        task: &Task<'_>,
        folder: &mut TaskFolder,
        cancel: &Cancel,
    ) -> Ending {
        match error {
            RunError::Cancelled => Ending::of(TaskState::Lost, 0, Cause::Cancelled),
            RunError::NoFolder(path) => {
                tracing::warn!(job = %task.spec.job, folder = %path.display(),
                    "this worker does not see the folder of --in-place, and leaves the job to others");
                Ending::of(TaskState::Returned, 0, Cause::None)
            }
            RunError::Unfit(reason) => {
                self.context.note_unfit(task.spec.job, &reason);
                explain(folder, &reason);
                Ending::of(TaskState::Returned, EXIT_NOT_STARTED, Cause::NotStarted)
            }
            RunError::Task(cause, reason) => {
                tracing::debug!(job = %task.spec.job, task = %task.index, reason,
                    "a task was not started");
                explain(folder, &reason);
                Ending::of(TaskState::Failed, EXIT_NOT_STARTED, cause)
            }
            RunError::Machine(cause, error) => {
                tracing::warn!(job = %task.spec.job, task = %task.index, %error,
                    "a task cannot be executed here");
                self.context.tell_trouble(task.spec.job, &error.to_string());
                cancel.wait(self.clock, self.clock.now() + FAILURE_PAUSE);
                Ending::of(TaskState::Lost, 0, cause)
            }
            RunError::HelperDied => {
                if let Err(error) = self.context.spawner.kill_left_over(folder.path()) {
                    tracing::warn!(%error, "a task keeps running without supervision");
                }
                Ending::of(TaskState::Lost, 0, Cause::CutOff)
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

impl Runtime for CommandRuntime {
    fn execute(&mut self, task: &Task<'_>, cancel: &Cancel) -> Ending {
        let mut folder = match self.folder(task) {
            Ok(folder) => folder,
            Err(error) => {
                tracing::warn!(job = %task.spec.job, task = %task.index, %error,
                    "the folder of a task cannot be made");
                self.context.tell_trouble(
                    task.spec.job,
                    &format!("cannot make the task's folder: {error}"),
                );
                cancel.wait(self.clock, self.clock.now() + FAILURE_PAUSE);
                return Ending::of(TaskState::Lost, 0, disk_space::cause_of(&error));
            }
        };
        let admitted = self.context.admit(task.spec, cancel).map(|it| folder.secrets = it);
        let listed = self.context.running.begin(RunningTask {
            job: task.spec.job,
            task: task.index,
            attempt: task.attempt,
            has_checkpoints: task.spec.options.checkpoint.is_some(),
            start_unix_us: time_of_day().as_micros(),
            stdout: folder.stdout(),
            stderr: folder.stderr(),
            progress: progress(&folder),
            secrets: folder.secrets.clone(),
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
            Ok(prepared) => {
                admitted.and_then(|()| self.run(task, &mut folder, prepared, &mut stage, cancel))
            }
            Err(missing) => Err(missing.clone().into()),
        };
        let left_no_processes = ended.as_ref().is_ok_and(|ended| ended.left_no_processes);
        let ending = match ended {
            Ok(ended) => {
                if ended.ending.cause == Cause::ProcessLimit {
                    self.explain_process_limit(&mut folder);
                }
                if (ended.ending.state, ended.ending.cause) == (TaskState::Lost, Cause::DiskFull) {
                    self.context.tell_trouble(task.spec.job, "the worker's disk was full");
                    cancel.wait(self.clock, self.clock.now() + FAILURE_PAUSE);
                }
                ended.ending
            }
            Err(error) => {
                if matches!(error, RunError::Unfit(_) | RunError::Task(..)) {
                    stage.sources.patterns = Vec::new().into();
                }
                self.ending_of(error, task, &mut folder, cancel)
            }
        };
        listed.is_at(RunningStage::Outputs);
        let was_lost = ending.state == TaskState::Lost;
        let trace = folder.look(left_no_processes);
        if left_no_processes && !task.spec.description.keep_scratch {
            stage.sources.private = Private::All;
        }
        let ending = match trace {
            FolderChange::Nothing if stage.sources.patterns.is_empty() => ending,
            _ => outputs::gather(
                ending,
                &mut folder,
                &stage.sources,
                (&self.context, task.spec),
                cancel,
            ),
        };
        let ending = self.blame_lost_input(ending, task, &mut folder, &stage, cancel);
        if ending.state == TaskState::Lost && !was_lost {
            // Without a pause, storage that refuses immediately would use up all attempts of a
            // short task within seconds.
            cancel.wait(self.clock, self.clock.now() + FAILURE_PAUSE);
        }
        let trace = Some(trace).filter(|_| left_no_processes && !stage.has_layer());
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
