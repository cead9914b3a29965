//! Sends the calls of a slot to its interpreter in batches, and turns reports into task results.
//!
//! The slot always has one current call. It claims the following calls for a batch, and gives back
//! the unstarted ones at the batch's deadline. The agent starts no call after the deadline, so a
//! slow call does not delay the others. With `batch_size`, all calls of a batch start together.

use std::fs;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use client::{Code, write_notice};
use proto::description::{DEFAULT_GRACE, RESULT_OUTPUT};
use proto::ids::{JobId, TaskIndex};
use proto::name::Pointer;
use proto::segment::{Output, OutputContent};
use proto::status::{Cause, OutputKind, TaskState};
use proto::time::{Duration, Instant};
use rustix::process::Signal;
use rustix::time::{ClockId, clock_gettime};

use super::interpreter::START;
use super::state::{Interpreter, Loaded, ProvidedFile};
use super::upstream;
use super::wire::{self, Batch, Report, Usage};
use crate::disk_space::FoundCache;
use crate::inputs::InputError;
use crate::inputs::placeholders::origin;
use crate::logic::packing::notices_output;
use crate::logic::verdict::{Circumstances, Disk, End};
use crate::logic::{AttemptId, RunningStage, TaskEnd};
use crate::running::{RunningGuard, RunningTask};
use crate::runtime::cancel::Cancel;
use crate::runtime::checkpoints::{Resumed, Saver, Surroundings};
use crate::runtime::context::RuntimeContext;
use crate::runtime::error::RunError;
use crate::runtime::folders::disk_watch::DiskWatch;
use crate::runtime::folders::stable_paths::StablePaths;
use crate::runtime::inputs::read_wait::patiently;
use crate::runtime::name_of;
use crate::runtime::outputs::gathering;
use crate::runtime::outputs::listing::{Private, Sources};
use crate::runtime::process::conclusion::{Conclusion, conclude, reads_of};
use crate::runtime::process::invocation::progress;
use crate::runtime::process::supervision::{EXIT_KILLED, SAMPLE};
use crate::runtime::task::{Ending, RemainingTasks, Task};
use crate::spawn::Frozen;

/// The time from sending a batch to its deadline: twice the length of a piece.
const BATCH: Duration = Duration::from_millis(10);

/// The maximum bytes of items in a batch, unless its first item alone is larger.
const BATCH_BYTES: u64 = 1 << 20;

/// The same for calls that run together.
const JOINT_BATCH_BYTES: u64 = 256 << 20;

/// How long the slot sleeps between reads while many short calls remain. Waking the slot for each
/// result would cost the interpreter more than the call itself.
const GATHERING: std::time::Duration = std::time::Duration::from_micros(300);

/// The number of remaining calls from which the slot sleeps between reads.
const MANY: u64 = 64;

/// The agent's overhead per call, which its reported time excludes (measured: 4 to 8 µs).
const OVERHEAD: Duration = Duration::from_micros(5);

/// A long-running call. `remuda logs` can find it, and its file identifies it if the worker dies.
struct LongCall {
    _listed: RunningGuard,
    file: PathBuf,
    /// The highest sample of its memory, which includes its child processes.
    peak_bytes: u64,
}

impl Drop for LongCall {
    fn drop(&mut self) {
        // If this fails, the next start of the worker removes the file.
        let _ = fs::remove_file(&self.file);
    }
}

/// The slot's next step after a report.
enum Step {
    Read,
    SendBatch,
    Return(Ending),
}

/// The calls that one slot runs in a row.
pub(super) struct Run<'a> {
    context: &'a RuntimeContext,
    slot: u32,
    epoch: Duration,
    /// The current call. Its `started` is the end time of the previous call.
    pub(super) task: Task<'a>,
    following: &'a mut dyn RemainingTasks,
    cancel: &'a Cancel,
    /// The number of claimed calls after the current one.
    claimed: u64,
    deadline_ns: u64,
    /// The results not yet passed to `following`.
    ends: Vec<TaskEnd>,
    /// The run time that the agent reported for the current call, once it has ended.
    wall: Option<Duration>,
    /// The start of the time limit. Starting the interpreter, imports and fetching do not count.
    limit_from: Instant,
    is_preparing: bool,
    /// True if the interpreter ends after this call.
    is_fresh: bool,
    long_call: Option<LongCall>,
    /// True if a batch has taken the interpreter with it, so that the current call has no outcome.
    pub(super) must_repeat: bool,
    /// For a job with checkpoints: the saver of the current call, and why that has started fresh.
    saver: Option<(Saver, Option<String>)>,
    /// The disk during the current call.
    disk: DiskWatch,
    cache: Option<FoundCache>,
}

impl<'a> Run<'a> {
    pub(super) fn new(
        context: &'a RuntimeContext,
        slot: u32,
        epoch: Duration,
        task: Task<'a>,
        following: &'a mut dyn RemainingTasks,
        cancel: &'a Cancel,
    ) -> Run<'a> {
        Run {
            context,
            slot,
            epoch,
            task,
            following,
            cancel,
            claimed: 0,
            deadline_ns: 0,
            ends: Vec::new(),
            wall: None,
            limit_from: task.started,
            is_preparing: false,
            is_fresh: false,
            long_call: None,
            must_repeat: false,
            saver: None,
            disk: DiskWatch::default(),
            cache: context.inputs.cache().map(FoundCache::new),
        }
    }

    /// Gives back the unstarted calls and returns the result of the current one.
    pub(super) fn finish(mut self, ending: Ending) -> TaskEnd {
        self.tell();
        self.give_back();
        self.end_of(ending)
    }

    /// Restores the current call's checkpoint and lets it save further ones, if its job has any.
    pub(super) fn resume(
        &mut self,
        interpreter: &mut Interpreter,
        wake: &OwnedFd,
    ) -> Result<(), RunError> {
        if interpreter.environment.has_checkpoints {
            let folder = interpreter.folder();
            let mut surroundings = Surroundings::new(folder.places());
            surroundings.add_places(StablePaths::of_folder(folder).paths());
            let fresh = Resumed::fresh(&self.task, surroundings, None)?;
            let mut resumed = fresh.restore(&self.context.client, folder, self.cancel)?;
            let note = resumed.note.take();
            self.saver = Some((
                Saver::start(
                    self.context,
                    &self.task,
                    folder,
                    resumed,
                    Default::default(),
                    wake,
                    self.cancel,
                )?,
                note,
            ));
        }
        Ok(())
    }

    /// Runs calls until none is claimed, and returns the ending of the last.
    ///
    /// The interpreter can be reused afterwards, unless it has exited or this returns an error.
    pub(super) fn calls(
        &mut self,
        interpreter: &mut Interpreter,
        is_fresh: bool,
        wake: &OwnedFd,
    ) -> Result<Ending, RunError> {
        (self.long_call, self.is_fresh) = (None, is_fresh);
        self.load(interpreter);
        self.send_batch(interpreter, !is_fresh || self.task.spec.runs_in_batches())?;
        let ending = self.follow(interpreter, wake)?;
        if is_fresh {
            interpreter.end(self.context, false, wake)?;
        }
        interpreter.files.clear();
        Ok(ending)
    }

    /// Makes the next batch smaller than the present one, which has failed.
    fn narrow(&mut self) {
        if self.task.spec.runs_in_batches() {
            let first = self.task.index.0;
            self.following.bisection().note_failure(first..first + 1 + self.claimed);
        }
    }

    fn load(&mut self, interpreter: &mut Interpreter) {
        let spec = self.task.spec;
        if interpreter.loaded.as_ref().is_some_and(|loaded| loaded.job == spec.job) {
            return;
        }
        let RuntimeContext { interpreters, client, .. } = self.context;
        let items = spec.description.lines.map(|lines| interpreters.items(client, lines));
        interpreter.loaded = Some(Loaded { job: spec.job, items, files: Vec::new() });
        interpreter.send(&wire::job(spec.job, &spec.program));
        self.is_preparing = true;
    }

    fn send_batch(
        &mut self,
        interpreter: &mut Interpreter,
        may_claim: bool,
    ) -> Result<(), RunError> {
        let description = &self.task.spec.description;
        let first = origin(description, self.task.index)?.0;
        self.give_back();
        // The calls of the new batch ask for them again.
        interpreter.files.clear();
        self.claimed = if may_claim { self.following.claim() } else { 0 };
        let mut count = (1 + self.claimed).min(self.following.bisection().limit(self.task.index.0));
        let space = if self.task.spec.runs_in_batches() { JOINT_BATCH_BYTES } else { BATCH_BYTES };
        // The items of a retry are consecutive only within one of its runs.
        let mut runs = description.retry.iter().flat_map(|retry| &retry.tasks);
        if let Some(run) = runs.find(|run| run.contains(&first)) {
            count = count.min(run.end - first);
        }
        let (offsets, text) =
            match interpreter.loaded.as_ref().and_then(|loaded| loaded.items.as_ref()) {
                Some(items) => patiently(self.context, self.cancel, || {
                    items.items(first..first + count, space, self.cancel)
                })?,
                None => (vec![0; count as usize + 1], Vec::new()),
            };
        let batch = Batch { first, offsets, text };
        let next = self.task.index.0 + 1;
        self.following.give_back(next + batch.count() - 1..next + self.claimed);
        self.claimed = batch.count() - 1;
        self.deadline_ns = monotonic_ns() + BATCH.as_micros() * 1_000;
        self.limit_from = self.context.clock.now();
        self.task.started = self.limit_from;
        interpreter.send(&batch.message(self.task.attempt, self.deadline_ns));
        Ok(())
    }

    fn follow(
        &mut self,
        interpreter: &mut Interpreter,
        wake: &OwnedFd,
    ) -> Result<Ending, RunError> {
        let mut timeout = BATCH;
        loop {
            interpreter.wait(timeout, wake)?;
            // Sample both before the read, so that the read sees every report sent before the exit
            // or the deadline.
            let exit_code = interpreter.exit_code();
            let mut is_late = monotonic_ns() > self.deadline_ns;
            let is_drained = interpreter.receive();
            self.context.inputs.remount_if_notified();
            if interpreter.is_disturbed() {
                return Err(InputError::disturbed().into());
            }
            let failed_reads = interpreter.failed_reads();
            let last_sound = interpreter.last_sound_call();
            loop {
                let report = match interpreter.next_report() {
                    Ok(Some(_)) if last_sound.is_some_and(|last| last < self.task.index) => {
                        return Err(InputError::disturbed().into());
                    }
                    next if failed_reads.spoil(matches!(next, Ok(Some(Report::Value(..))))) => {
                        return self.abort(interpreter, Cause::InputFailed, wake);
                    }
                    Ok(Some(report)) => report,
                    Ok(None) => break,
                    Err(wire::Garbled) => {
                        return self.abort(interpreter, Cause::OutputFailed, wake);
                    }
                };
                match self.on_report(interpreter, report, wake)? {
                    Step::Read => {}
                    Step::SendBatch => {
                        self.send_batch(interpreter, true)?;
                        is_late = false;
                    }
                    Step::Return(ending) => return Ok(ending),
                }
            }
            let has_reported = self.tell();
            if !is_drained {
                continue;
            }
            if is_late && self.long_call.is_none() {
                if !self.task.spec.runs_in_batches() {
                    self.give_back();
                }
                self.list(interpreter);
            }
            if let Some((saver, _)) = &mut self.saver {
                saver.attend(self.cancel, || interpreter.is_sound(self.context, &mut self.disk));
            }
            if self.cancel.is_cancelled() {
                self.await_last_checkpoint(interpreter, wake)?;
                self.finish_saving(interpreter);
                interpreter.end(self.context, false, wake)?;
                return Ok(self.judge(interpreter, End::Cancelled { exit_code: 0 }));
            }
            if self.disk.must_restart {
                interpreter.end(self.context, false, wake)?;
                return Ok(self.judge(interpreter, End::Broken(Cause::DiskFull)));
            }
            let now = self.context.clock.now();
            let imports = if self.is_preparing { START } else { Duration::ZERO };
            let limit = self
                .cancel
                .time_limit(self.task.spec.description.time_limit)
                .map(|limit| self.limit_from + limit + imports);
            interpreter.sampled_bytes = 0;
            let cause = interpreter.exceeded_limit(now, exit_code.is_some())?;
            if let Some(call) = &mut self.long_call {
                self.disk.look(interpreter.folder());
                call.peak_bytes = call.peak_bytes.max(interpreter.sampled_bytes);
            }
            let cause = cause.or(exit_code.map(|_| Cause::Signal));
            if let Some(cause) =
                cause.or(limit.filter(|deadline| *deadline <= now).map(|_| Cause::TimeLimit))
            {
                return self.abort(interpreter, cause, wake);
            }
            if has_reported && self.claimed >= MANY {
                std::thread::park_timeout(GATHERING);
            }
            let to_deadline = Duration(self.deadline_ns.saturating_sub(monotonic_ns()) / 1_000 + 1);
            timeout = if is_late { SAMPLE } else { to_deadline };
            timeout = limit.map_or(timeout, |limit| timeout.min(limit.since(now)));
        }
    }

    /// Sends SIGTERM to a call that saves checkpoints, and gives it its grace period. Whatever it returns then
    /// does not count.
    fn await_last_checkpoint(
        &mut self,
        interpreter: &mut Interpreter,
        wake: &OwnedFd,
    ) -> Result<(), RunError> {
        let Some((saver, _)) = &mut self.saver else { return Ok(()) };
        saver.expect_end();
        // The process may have exited already.
        _ = interpreter.process.as_ref().map(|process| process.signal(Signal::TERM));
        let clock = self.context.clock;
        let grace = self.task.spec.options.grace.unwrap_or(DEFAULT_GRACE);
        let mut until = clock.now() + grace;
        while interpreter.exit_code().is_none()
            && clock.now() < until
            && interpreter.next_report() == Ok(None)
        {
            until = until.min(clock.now() + self.cancel.grace(grace));
            interpreter.wait(SAMPLE, wake)?;
            interpreter.receive();
            saver.attend(self.cancel, || interpreter.is_sound(self.context, &mut self.disk));
        }
        Ok(())
    }

    /// Ends the saving of checkpoints, and adds its notices to the call's standard error. Returns true if
    /// the last save met an outage.
    fn finish_saving(&mut self, interpreter: &mut Interpreter) -> bool {
        let Some((saver, note)) = self.saver.take() else { return false };
        let failures =
            saver.finish(self.cancel, || interpreter.is_sound(self.context, &mut self.disk));
        for text in note.into_iter().chain(failures.notice()) {
            interpreter.folder().explain(&write_notice(Code::Checkpoint, &text));
        }
        failures.last_met_outage
    }

    fn on_report(
        &mut self,
        interpreter: &mut Interpreter,
        report: Report,
        wake: &OwnedFd,
    ) -> Result<Step, RunError> {
        match report {
            Report::Started => {}
            Report::Prepared => {
                if std::mem::take(&mut self.is_preparing) {
                    self.limit_from = self.context.clock.now();
                }
            }
            Report::Value(usage, pickle) => {
                if self.long_call.is_some() {
                    // Its wait for storage does not excuse a later call.
                    _ = interpreter.reads.take_wait();
                }
                interpreter.is_used = true;
                let name = RESULT_OUTPUT.to_vec();
                let content = OutputContent::Packed(pickle);
                let output =
                    Output { kind: OutputKind::File, name, mode: 0o644, is_cut: false, content };
                let mut ending = Ending { outputs: vec![output], ..Ending::exit(0) };
                if let Some(notice) = self.context.contact.notice(self.context.clock, &self.task) {
                    ending.outputs.insert(0, notices_output(&[notice]));
                    ending.has_notice = true;
                }
                return Ok(self.ended(ending, Usage { wall: usage.wall + OVERHEAD, ..usage }));
            }
            Report::Ended { usage, has_failed, is_spent } => {
                // A failed read would count against the interpreter's next call too.
                let is_spent = is_spent || interpreter.reads.failed().spoil(true);
                self.tell();
                let began = self.context.clock.now();
                if let Some(cause) = interpreter.exceeded_limit(began, has_failed)? {
                    return self.abort(interpreter, cause, wake).map(Step::Return);
                }
                interpreter.is_used = true;
                if is_spent {
                    interpreter.end(self.context, false, wake)?;
                }
                if interpreter.has_lost_stdout {
                    return self.abort(interpreter, Cause::DiskFull, wake).map(Step::Return);
                }
                // The interpreter removes the call's files and empties its streams. An error while it ends
                // would leave an upload without its task.
                let goes_on = !is_spent && !self.is_fresh;
                let private = if goes_on { Private::Scratch } else { Private::Nothing };
                let end = if has_failed {
                    self.narrow();
                    End::Failed { exit_code: 1, cause: Cause::None }
                } else {
                    End::Succeeded
                };
                let ending = self.gather(interpreter, end, private);
                let wall = usage.wall + self.context.clock.now().since(began);
                if is_spent || ending.state == TaskState::Lost {
                    self.give_back();
                    interpreter.end(self.context, false, wake)?;
                }
                interpreter.send(&wire::reply(Ok(&[])));
                return Ok(self.ended(ending, Usage { wall, ..usage }));
            }
            Report::Divide => {
                self.narrow();
                return Ok(Step::SendBatch);
            }
            Report::Paused { deadline_ns } if deadline_ns == self.deadline_ns => {
                self.long_call = None;
                return Ok(Step::SendBatch);
            }
            // The slot already gave back the rest of that earlier batch.
            Report::Paused { .. } => {}
            Report::File(pointer) => self.show(interpreter, pointer)?,
            Report::Results(job, tasks) => self.pass_results(interpreter, job, tasks)?,
            Report::Lend => {
                let lent = self.following.lend();
                interpreter
                    .send(&wire::reply(lent.as_ref().map(|()| &[][..]).map_err(String::as_str)));
            }
            Report::Reclaim => self.following.reclaim(),
        }
        Ok(Step::Read)
    }

    /// Finishes the current call and advances to the next claimed one.
    fn ended(&mut self, ending: Ending, usage: Usage) -> Step {
        let Usage { wall, cpu, peak_memory_bytes } = usage;
        let ending = Ending { cpu, peak_memory_bytes, ..ending };
        self.wall = Some(wall);
        if self.claimed == 0 {
            return Step::Return(ending);
        }
        let end = self.end_of(ending);
        self.ends.push(end);
        self.claimed -= 1;
        self.task.index = TaskIndex(self.task.index.0 + 1);
        Step::Read
    }

    fn end_of(&mut self, mut ending: Ending) -> TaskEnd {
        self.following.reclaim();
        self.disk = DiskWatch::default();
        if let Some(call) = self.long_call.take() {
            ending.peak_memory_bytes = ending.peak_memory_bytes.max(call.peak_bytes);
        }
        let now = self.context.clock.now();
        let started = self.task.started;
        // Results are read in groups, so only the agent knows each call's time.
        let wall = self.wall.take().unwrap_or(Duration(u64::MAX)).min(now.since(started));
        (self.task.started, self.limit_from) = (started + wall, now);
        let start_unix_us = self.epoch.as_micros().saturating_add(started.0);
        ending.at(self.slot, self.task.index, start_unix_us, wall)
    }

    /// Passes the collected results to `following`. Returns true if there were any.
    fn tell(&mut self) -> bool {
        let has_ends = !self.ends.is_empty();
        if has_ends {
            self.following.tell(&mut self.ends);
        }
        has_ends
    }

    fn give_back(&mut self) {
        let next = self.task.index.0 + 1;
        self.following.give_back(next..next + std::mem::take(&mut self.claimed));
    }

    fn list(&mut self, interpreter: &mut Interpreter) {
        let job = self.task.spec.job;
        let task = self.task.index;
        let attempt = self.task.attempt;
        let folder = interpreter.folder();
        let listed = self.context.running.begin(RunningTask {
            job,
            owner: self.task.spec.owner,
            task,
            attempt,
            start_unix_us: self.epoch.as_micros().saturating_add(self.task.started.0),
            has_checkpoints: folder.has_checkpoints,
            stdout: folder.stdout(),
            stderr: folder.stderr(),
            progress: progress(folder),
            secrets: folder.secrets.clone(),
            input_names: [].into(),
        });
        listed.is_at(RunningStage::Executed);
        let file = self.context.spawner.folder().join(name_of(&AttemptId { job, task, attempt }));
        // Without the file, the worker's death counts as a lost attempt.
        let _ = fs::File::create(&file);
        self.long_call = Some(LongCall { _listed: listed, file, peak_bytes: 0 });
    }

    /// Answers a request for the path of a stored file.
    fn show(&mut self, interpreter: &mut Interpreter, pointer: Pointer) -> Result<(), RunError> {
        self.answer(interpreter, |run, interpreter| {
            let is_it = |file: &ProvidedFile| file.pointer == pointer;
            // A second handle would count as another reader.
            let mut of_job = interpreter.loaded.iter().flat_map(|loaded| &loaded.files);
            if let Some(file) = of_job.find(|file| is_it(file)) {
                return Ok(file.path.clone().into_os_string().into_vec());
            }
            let earlier = interpreter.files.extract_if(.., |file| is_it(file)).next();
            let shared_since = earlier.as_ref().map(|_| run.task.index);
            let unchanged = earlier.filter(|file| !file.prepared.has_changed());
            if shared_since.is_some() && unchanged.is_none() {
                // This call may change it too. Further calls would not ask, but none starts after the deadline.
                let rest = run.deadline_ns.saturating_sub(monotonic_ns());
                std::thread::sleep(std::time::Duration::from_nanos(rest));
            }
            let file = unchanged.map_or_else(|| run.provide(interpreter, pointer), Ok)?;
            let path = file.path.clone();
            match interpreter.loaded.as_mut() {
                Some(loaded) if run.is_preparing => loaded.files.push(file),
                _ => interpreter.files.push(ProvidedFile { shared_since, ..file }),
            }
            Ok(path.into_os_string().into_vec())
        })
    }

    fn provide(
        &self,
        interpreter: &Interpreter,
        pointer: Pointer,
    ) -> Result<ProvidedFile, InputError> {
        // Two interpreters must not wait for each other's copies.
        let may_wait = || {
            self.context.interpreters.free_own_copies();
            !interpreter.holds_own_copy()
        };
        let (prepared, path) = self.context.inputs.show(pointer, &may_wait, self.cancel)?;
        // A root of its own shows no mount that is newer than the interpreter.
        let has_root = interpreter.software.is_some() || interpreter.environment.has_checkpoints;
        let path_in_root = if has_root { prepared.path_in_plain_mount() } else { None };
        Ok(ProvidedFile::new(pointer, path_in_root.unwrap_or(path), prepared))
    }

    /// Answers a request for the results of another job.
    fn pass_results(
        &mut self,
        interpreter: &mut Interpreter,
        job: JobId,
        tasks: Range<u64>,
    ) -> Result<(), RunError> {
        self.answer(interpreter, |run, _| {
            upstream::fetch(run.context, run.task.spec, job, tasks.clone(), run.cancel)
        })
    }

    /// Sends the interpreter what `fetch` returns. The time limit does not count the fetching.
    fn answer(
        &mut self,
        interpreter: &mut Interpreter,
        fetch: impl Fn(&Self, &mut Interpreter) -> Result<Vec<u8>, InputError>,
    ) -> Result<(), RunError> {
        self.tell();
        let began = self.context.clock.now();
        match patiently(self.context, self.cancel, || fetch(self, interpreter)) {
            Ok(body) => interpreter.send(&wire::reply(Ok(&body))),
            Err(InputError::Job(_, reason)) => interpreter.send(&wire::reply(Err(&reason))),
            Err(other) => return Err(other.into()),
        }
        self.limit_from += self.context.clock.now().since(began);
        Ok(())
    }

    /// Judges the current call, and adds the reasons to its standard error.
    fn judge(&mut self, interpreter: &mut Interpreter, end: End) -> Ending {
        let save_met_outage = self.finish_saving(interpreter);
        let mut disk = Disk::HadRoom;
        if let End::Failed { cause, .. } = end {
            self.context.inputs.remount_if_broken();
            let was_full = self.disk.was_full || cause == Cause::DiskFull;
            disk = interpreter.folder().examine_disk(
                &self.task,
                was_full,
                self.cache.as_ref(),
                &self.context.census,
                self.context.clock,
            );
        }
        // Among short calls, the reader may be a later one of the batch.
        let own = self.long_call.as_ref().map(|_| interpreter.reads.failed()).unwrap_or_default();
        let reads = reads_of(interpreter.failed_reads(), own);
        let read_met_outage = interpreter.reads.take_wait();
        let around = Circumstances { reads, disk, save_met_outage, read_met_outage };
        let Conclusion { ending, notes } =
            conclude(self.context, &self.task, Ok(end), around, self.cancel);
        notes.iter().for_each(|note| interpreter.folder().explain(note));
        ending
    }

    /// Judges the current call, and collects its streams and files.
    fn gather(&mut self, interpreter: &mut Interpreter, end: End, private: Private) -> Ending {
        let ending = self.judge(interpreter, end);
        if let Some(paths) = StablePaths::of_call(interpreter.folder()) {
            // The worker may be root, so no process of the call may change a path meanwhile.
            let _frozen = Frozen::below(interpreter.running.helper_pid());
            if let Err(error) = paths.correct_links(interpreter.folder()) {
                tracing::warn!(%error, "the links among a call's outputs cannot be corrected");
            }
        }
        let folder = interpreter.folder();
        let ending = gathering::gather(
            ending,
            folder,
            &Sources { private, ..Sources::default() },
            self.context,
            &self.task,
            self.cancel,
        );
        folder.forget_cuts();
        ending
    }

    /// Stops the interpreter and fails the current call. [`Cause::Signal`] stands for any exit of
    /// the process, and [`Cause::OutputFailed`] for garbage on its socket.
    fn abort(
        &mut self,
        interpreter: &mut Interpreter,
        cause: Cause,
        wake: &OwnedFd,
    ) -> Result<Ending, RunError> {
        self.tell();
        if cause == Cause::TimeLimit {
            self.await_last_checkpoint(interpreter, wake)?;
        }
        interpreter.end(self.context, cause == Cause::TimeLimit, wake)?;
        if interpreter.obstacle.is_some() {
            self.must_repeat = true;
            self.give_back();
            return Ok(Ending::exit(EXIT_KILLED));
        }
        self.narrow();
        self.must_repeat = self.task.spec.runs_in_batches()
            && self.claimed > 0
            && ![Cause::InputFailed, Cause::DiskFull].contains(&cause);
        self.give_back();
        if self.must_repeat {
            return Ok(Ending::exit(EXIT_KILLED));
        }
        let (exit_code, cause, reason) = match (
            cause,
            interpreter.exit_code().unwrap_or(EXIT_KILLED),
        ) {
            (Cause::Signal, EXIT_KILLED) => {
                let reason = "SIGKILL ended the interpreter during the call; Linux sends it when the \
                              machine has no memory left. Declare the need with options(mem=...)";
                (EXIT_KILLED, cause, reason.to_owned())
            }
            (Cause::Signal, code @ ..0) => {
                (code, cause, format!("signal {} ended the interpreter during the call", -code))
            }
            (Cause::Signal, code) => {
                let reason = format!("the interpreter exited with code {code} during the call");
                (code.max(1), Cause::None, reason)
            }
            (Cause::OutputFailed, _) => {
                (EXIT_KILLED, cause, "the call wrote to a descriptor of Remuda's".to_owned())
            }
            (cause, _) => (EXIT_KILLED, cause, interpreter.explain_limit(cause)),
        };
        if cause == Cause::InputFailed {
            return Ok(self.judge(interpreter, End::Broken(cause)));
        }
        interpreter.folder().explain(&reason);
        let failed = End::Failed { exit_code, cause };
        let mut ending = self.gather(interpreter, failed, Private::Nothing);
        // A result may be half written.
        ending.outputs.retain(|output| output.name.is_empty());
        Ok(ending)
    }
}

/// Reads the same clock as Python's `time.monotonic_ns`.
fn monotonic_ns() -> u64 {
    let now = clock_gettime(ClockId::Monotonic);
    now.tv_sec.cast_unsigned() * 1_000_000_000 + now.tv_nsec.cast_unsigned()
}
