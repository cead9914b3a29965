//! The runtime that runs a program: it prepares the inputs and a folder, enforces the limits, and
//! returns the result.
//!
//! The spawn helper starts, awaits and kills the process. If the helper dies, the task's result is
//! unknown, so the task is lost and not failed. See `inputs/` for fetching, `invocation.rs` for the
//! command line and environment, `supervision.rs` for the limits, and `outputs.rs` for the outputs.

use std::io;
use std::sync::Arc;

use client::{Code, write_notice};
use mount::TaskReads;
use node::clock::{Clock, time_of_day};
use proto::description::{Runtime as RuntimeKind, Start};
use proto::segment::CHANGED_PROGRAM;
use proto::status::{Cause, TaskState};

use super::cancel::{Cancel, Wake};
use super::checkpoints::Saver;
use super::context::RuntimeContext;
use super::error::RunError;
use super::folders::baseline::FolderChange;
use super::folders::folder::TaskFolder;
use super::inputs::input_writes;
use super::inputs::read_wait::ReadWait;
use super::inputs::stand_ins::StandIns;
use super::mirrors::mirror::Mirror;
use super::outputs::gathering;
use super::outputs::listing::Private;
use super::outputs::remains::Remains;
use super::process::conclusion::{Conclusion, FAILURE_PAUSE, conclude, reads_of};
use super::process::invocation::{Invocation, end_variable, progress};
use super::process::program_watch::ProgramWatch;
use super::process::startup::Startup;
use super::process::supervision::{Ended, Supervision};
use super::setup::Setup;
use super::stage::Stage;
use super::task::{Ending, Runtime, Task};
use crate::cgroup::Cgroup;
use crate::disk_space::{self, FoundCache};
use crate::inputs::{InputError, JobInputs, Prepared, Shown};
use crate::logic::RunningStage;
use crate::logic::verdict::{Circumstances, Disk, End, Reads};
use crate::running::RunningGuard;
use crate::running::RunningTask;
use crate::spawn::ReportStart;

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

/// What earlier starts of one attempt have met.
#[derive(Default)]
struct Tries {
    wait: ReadWait,
    skips_last_save: bool,
    /// See [`Stage::obstacle`].
    obstacle: Option<String>,
}

/// The places where a run leaves news.
struct Observed<'a> {
    /// It counts also if the run fails.
    around: &'a mut Circumstances,
    listed: &'a RunningGuard,
}

impl CommandRuntime {
    pub(super) fn new(context: RuntimeContext) -> CommandRuntime {
        let spare = None;
        let wake = Wake::default();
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

    /// Runs the program.
    fn run(
        &mut self,
        task: &Task<'_>,
        folder: &mut TaskFolder,
        prepared: &Prepared,
        stage: &mut Stage,
        Observed { around, listed }: Observed<'_>,
        cancel: &Cancel,
    ) -> Result<Ended, RunError> {
        let wake = self.wake.register_with(cancel)?;
        let failed_before = prepared.failed_reads();
        let cache = self.context.inputs.cache().map(FoundCache::new);
        let view = prepared.view();
        let context = &self.context;
        let mut setup =
            Setup::make(context, task, folder, prepared, stage, &mut self.startup, cancel)?;
        if !task.spec.description.writable_inputs {
            listed.set_input_names(folder.step_inputs.names());
        }
        listed.is_at(RunningStage::Executed);
        let mut notes = std::mem::take(&mut setup.notes);
        let left_out = &task.spec.options.left_out;
        let stand_ins = match task.spec.options.start {
            Start::Workdir => StandIns::make(&setup.start, left_out, folder.user())?,
            _ => StandIns::default(),
        };
        folder.unsaved = stand_ins.places().collect();
        let old = || stage.sources.old.clone().unwrap_or_default();
        let is_resumed = setup.resumed.as_ref().is_some_and(|resumed| resumed.unchanged.is_some());
        let is_from_unasked_save = setup.resumed.as_ref().is_some_and(|resumed| resumed.is_unasked);
        let saver = setup
            .resumed
            .take()
            .map(|resumed| Saver::start(context, task, folder, resumed, old(), &wake, cancel));
        let mut saver = saver.transpose()?;
        let software = setup.software.as_ref();
        let mirror = stage.sources.mirror.as_ref();
        let invocation = Invocation { mirror, ..setup.invocation(context, task, folder, view) };
        let mut command = invocation.command()?;
        if self.program.differs(task.spec, &command.program) {
            notes.push(Code::ChangedProgram, [CHANGED_PROGRAM]);
        }
        command.environment.extend(end_variable(context, task, cancel));
        let mut enclosed = invocation.enclose(&mut command);
        if let Some(paths) = &setup.stable_paths {
            enclosed =
                Some(paths.enclose(&mut command, enclosed.as_ref().unwrap_or(&context.spawner)));
        }
        if let Some(mirror) = mirror {
            enclosed =
                Some(mirror.enclose(&mut command, enclosed.as_ref().unwrap_or(&context.spawner)));
        }
        stage.complete_scope(&mut command);
        context.attachment.as_ref().map(|attachment| attachment.admit(task)).transpose()?;
        // Dropped on every path, which also kills processes that left the task's process group.
        let cgroup = self.context.spawner.cgroup(task.memory_bytes);
        let entrance = cgroup.as_ref().map(Cgroup::entrance);
        let running = enclosed.as_ref().unwrap_or(&context.spawner).spawn(
            command,
            entrance,
            ReportStart::No,
        )?;
        let has_mount =
            view.is_some_and(JobInputs::has_data) || software.is_some() || mirror.is_some();
        let watched = has_mount.then(|| TaskReads::of(running.helper_pid()));
        let reads = || {
            let Some(watched) = &watched else { return Reads::Complete };
            if prepared.is_disturbed() || mirror.is_some_and(Mirror::has_trouble) {
                return Reads::Interrupted;
            }
            context.inputs.remount_if_notified();
            let own = stage.mounted.iter().map(Shown::failed_reads).chain([watched.failed()]).sum();
            let of_software = software.map(|software| software.failed_reads()).unwrap_or_default();
            // These have no known reader.
            let shared = prepared.failed_reads() - failed_before + of_software;
            reads_of(shared + own, own)
        };
        let supervision = Supervision::new(context, task, cancel, running, cgroup.as_ref());
        // A task that has used a stand-in saves no checkpoint.
        let with_stand_ins = || {
            reads().max(if stand_ins.used().is_empty() { Reads::Complete } else { Reads::DataLost })
        };
        let ended = supervision.wait(folder, &wake, saver.as_mut(), &with_stand_ins);
        drop(cgroup);
        if has_mount && !ended.as_ref().is_ok_and(|ended| ended.end == End::Succeeded) {
            context.inputs.remount_if_broken();
        }
        around.reads = reads();
        around.read_met_outage = watched.as_ref().is_some_and(TaskReads::take_wait);
        let mut has_saved = false;
        if let Some(saver) = saver {
            let is_sound = ended.as_ref().is_ok_and(|ended| ended.has_whole_files)
                && with_stand_ins() == Reads::Complete;
            let saves = saver.finish(cancel, || is_sound);
            has_saved = saves.has_saved;
            around.save_met_outage = saves.last_met_outage;
            notes.push(Code::Checkpoint, saves.notice());
        }
        let missed = Vec::from_iter(stand_ins.used().into_iter().map(|path| format!("{path:?}")));
        drop(stand_ins);
        let is_stopped = matches!(
            ended,
            Ok(Ended { end: End::Cancelled { .. }, .. }) | Err(RunError::Cancelled)
        );
        let mut ended = match &mut stage.sources.mirror {
            Some(mirror) if !is_stopped => {
                mirror.finish(&context.views, folder)?;
                ended.map_err(|error| match error {
                    // No other worker would get the program either.
                    RunError::Unfit(why) if mirror.has_refusals() => {
                        RunError::Task(Cause::NotStarted, why)
                    }
                    error => error,
                })?
            }
            _ => ended?,
        };
        let seen = ended.seen.take();
        if let Some(obstacle) = seen.as_ref().and_then(|seen| seen.obstacle.clone()) {
            context.observations.add_obstacle(task.spec.job, obstacle.clone());
            stage.obstacle = Some(obstacle);
            stage.must_begin_again = !cancel.is_cancelled();
            return Err(RunError::Cancelled);
        }
        if ended.left_no_processes
            && let Some(paths) = setup.stable_paths.as_ref()
        {
            paths.correct_links(folder)?;
        }
        if prepared.is_disturbed() && !cancel.is_cancelled() {
            return Err(InputError::disturbed().into());
        }
        if let Err(error) = folder.invalidate_pid_file() {
            // The task may have removed the file itself.
            tracing::debug!(%error, "cannot remove a task's pid file");
        }
        if !missed.is_empty() && matches!(ended.end, End::Succeeded | End::Failed { .. }) {
            let missed = node::text::first_few(missed);
            folder.explain(&format!(
                "the task has used {missed}, which --workdir has left out: --include sends such an entry"
            ));
            let exit_code =
                if let End::Failed { exit_code, .. } = ended.end { exit_code } else { 0 };
            ended.end = End::Failed { exit_code, cause: Cause::InputFailed };
        }
        notes.coded().for_each(|(code, text)| folder.explain(&write_notice(code, text)));
        if matches!(ended.end, End::Failed { .. }) {
            around.disk = folder.examine_disk(
                task,
                ended.was_full,
                cache.as_ref(),
                &context.census,
                self.clock,
            );
        }
        // A full disk must not pass for the verdict of a filter.
        if around.disk == Disk::HadRoom
            && let Some(step) = stage.sources.step.as_mut()
        {
            ended.end = step.judge(ended.end);
        }
        if task.spec.description.is_observed()
            && matches!(ended.end, End::Succeeded | End::Failed { .. })
        {
            let (trace, missed) =
                stage.trace_of(&context.observations, task.spec, seen, is_resumed);
            if !missed.is_empty() {
                folder.explain(&format!(
                    "the task has missed {} of the project: name that with include",
                    node::text::first_few(missed)
                ));
                if ended.end == End::Succeeded {
                    ended.end = End::Failed { exit_code: 0, cause: Cause::OutputFailed };
                }
            } else if ended.end == End::Succeeded {
                if let Some(path) = trace.first_changing() {
                    let text = format!(
                        "{} has changed since the task read it, so the next run repeats the task",
                        path.display()
                    );
                    folder.explain(&write_notice(Code::NotReused, &text));
                }
                stage.sources.trace = Some(context.observations.encode(task.spec.job, trace));
            }
        }
        if matches!(ended.end, End::Failed { cause: Cause::None, .. })
            && view.is_some_and(JobInputs::has_read_only_inputs)
        {
            // The inputs of a flow's task may be copies.
            input_writes::explain(
                folder,
                !context.inputs.is_mounted() || stage.sources.step.is_some(),
            );
        }
        stage.doubts_last_save = is_from_unasked_save
            && !has_saved
            && matches!(ended.end, End::Failed { cause: Cause::None | Cause::Signal, .. })
            && !cancel.is_cancelled();
        Ok(ended)
    }

    fn explain_process_limit(&self, folder: &mut TaskFolder) {
        let Some(limit) = self.context.spawner.cgroups().pids_cgroups().limit() else { return };
        let reason = format!(
            "the task started more than {limit} processes and threads, the most that its worker \
             lets one have at a time (task_processes)"
        );
        folder.explain(&reason);
    }

    /// Judges the attempt, and remembers the reasons.
    fn ending_of(
        &self,
        ended: Result<Ended, RunError>,
        around: Circumstances,
        task: &Task<'_>,
        folder: &mut TaskFolder,
        cancel: &Cancel,
    ) -> Ending {
        if matches!(ended, Err(RunError::HelperDied))
            && let Err(error) = self.context.spawner.kill_left_over(folder.path())
        {
            tracing::warn!(%error, "a task keeps running without supervision");
        }
        let cpu = ended.as_ref().map(|ended| ended.cpu).unwrap_or_default();
        let peak_memory_bytes = ended.as_ref().map_or(0, |ended| ended.peak_memory_bytes);
        let end = ended.map(|ended| ended.end);
        let Conclusion { ending, notes } = conclude(&self.context, task, end, around, cancel);
        notes.iter().for_each(|note| folder.explain(note));
        if ending.cause == Cause::ProcessLimit {
            self.explain_process_limit(folder);
        }
        Ending { cpu, peak_memory_bytes, ..ending }
    }
}

impl Runtime for CommandRuntime {
    fn execute(&mut self, task: &Task<'_>, cancel: &Cancel) -> Ending {
        self.execute_after(Tries::default(), task, cancel)
    }
}

impl CommandRuntime {
    /// Executes a task. If an outage keeps it from starting, its last save may be torn, or it cannot run under
    /// an observer, begins again in a new folder.
    fn execute_after(&mut self, mut tries: Tries, task: &Task<'_>, cancel: &Cancel) -> Ending {
        if let Some(attachment) = &self.context.attachment {
            attachment.streams.await_turn(self.clock, &self.context.running, cancel);
        }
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
        let admitted =
            self.context.admit(task.spec, cancel).map(|secrets| folder.secrets = secrets);
        let listed = self.context.running.begin(RunningTask {
            job: task.spec.job,
            owner: task.spec.owner,
            task: task.index,
            attempt: task.attempt,
            has_checkpoints: task.spec.options.checkpoint.is_some(),
            start_unix_us: time_of_day().as_micros(),
            stdout: folder.stdout(),
            stderr: folder.stderr(),
            progress: progress(&folder),
            secrets: folder.secrets.clone(),
            input_names: [].into(),
        });
        let prepared = self.context.inputs.prepare(task.spec, cancel).map(Arc::new);

        let view = prepared.as_deref().ok().and_then(Prepared::view);
        let dispatched = task;
        // From here on, use the job merged with its stored description.
        let task = &Task { spec: view.map_or(task.spec, |view| &view.spec), ..*task };
        let mut stage = Stage::new(&task.spec.description.outputs);
        stage.skips_last_save = tries.skips_last_save;
        if task.spec.description.is_observed() {
            stage.obstacle =
                tries.obstacle.take().or_else(|| self.context.observations.obstacle(task.spec.job));
        }
        let mut around = Circumstances::default();
        let ended = match &prepared {
            // The stored description was unavailable when the runtime was chosen. The next attempt
            // gets the right runtime.
            Ok(_) if matches!(task.spec.description.runtime, RuntimeKind::Calls(_)) => {
                Err(InputError::Trouble("the job's description came late".to_owned()).into())
            }
            Ok(prepared) => admitted.and_then(|()| {
                self.run(
                    task,
                    &mut folder,
                    prepared,
                    &mut stage,
                    Observed { around: &mut around, listed: &listed },
                    cancel,
                )
            }),
            Err(missing) => Err(missing.clone().into()),
        };
        let has_outage = matches!(ended, Err(RunError::Outage(_)));
        if stage.must_begin_again
            || stage.doubts_last_save
            || has_outage && tries.wait.goes_on(&self.context, cancel)
        {
            tries.skips_last_save |= stage.doubts_last_save;
            tries.obstacle = stage.obstacle.take();
            drop((stage, listed));
            if let Err(error) = folder.remove() {
                tracing::warn!(%error, "the folder of a task cannot be cleared");
            }
            return self.execute_after(tries, dispatched, cancel);
        }
        let left_no_processes = ended.as_ref().is_ok_and(|ended| ended.left_no_processes);
        let has_run = ended.is_ok();
        if !has_run {
            stage.sources.patterns.clear();
            // The worker's own reads for the start may have failed.
            let own = stage.mounted.iter().map(Shown::failed_reads).sum();
            around.reads = around.reads.max(reads_of(own, own));
        }
        let ending = self.ending_of(ended, around, task, &mut folder, cancel);
        listed.is_at(RunningStage::Outputs);
        // What has filled the disk is no result.
        if ending.cause == Cause::DiskFull {
            stage.sources.leftovers = None;
        }

        // A report is yet to be written into that folder.
        let has_report = stage.sources.step.is_some()
            || stage.sources.trace.is_some()
            || stage.sources.mirror.as_ref().is_some_and(|mirror| mirror.changes.is_some());
        let trace = folder.look(left_no_processes && !has_report);
        if left_no_processes && !task.spec.description.keep_scratch {
            stage.sources.private = Private::All;
        }
        let has_outputs = !matches!(trace, FolderChange::Nothing)
            || !folder.remarks.is_empty()
            || !stage.sources.patterns.is_empty()
            || task.spec.options.start == Start::Workdir;
        // A task that goes back to the queue has no outcome that could name them.
        let has_outputs =
            has_outputs && !(cancel.is_requeued() && ending.cause == Cause::Cancelled);
        let ending = if has_outputs {
            gathering::gather(ending, &mut folder, &stage.sources, &self.context, task, cancel)
        } else {
            ending
        };
        // An output that is a link to an input was read only now. An upload that goes on has none.
        let has_read_inputs =
            has_outputs && ending.state == TaskState::Done && ending.upload.is_none();
        let ending = match &prepared {
            Ok(prepared) if has_read_inputs && prepared.is_disturbed() => self.ending_of(
                Err(InputError::disturbed().into()),
                around,
                task,
                &mut folder,
                cancel,
            ),
            _ => ending,
        };
        if has_run && has_outputs && self.context.stores_remains(&ending, task, cancel) {
            stage.record_files_at_end(&folder, &cancel.only_killing());
            let remains = Remains { stage, _inputs: prepared.as_ref().ok().cloned(), folder };
            return remains.store(ending, &self.context, task);
        }
        let trace = if left_no_processes && !stage.has_layer() { Some(trace) } else { None };
        if let Some(mirror) = stage.sources.mirror.take_if(|_| left_no_processes) {
            mirror.recycle(&self.context.views, cancel);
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
