//! Collects the streams and outputs of a task whose processes have ended.
//!
//! Small files are returned as bytes for a segment. Larger files are stored by themselves. The slot
//! waits for that, unless `uploads.rs` takes them over. See `listing.rs` for which files are outputs,
//! and `delivery.rs` for the way to storage.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

use client::logic::files::FilePlanner;
use client::{Code, write_notice};
use node::descriptors::path_of;
use node::display::format_bytes;
use proto::description::RESULT_OUTPUT;
use proto::limits::{OUTPUTS_PER_TASK, PACKED_OUTPUT_BYTES, PACKED_TASK_BYTES};
use proto::reads::PACKED_TRACE_BYTES;
use proto::segment::{
    NOTICES_MODE, NOTICES_OUTPUT, Output, OutputContent, OutputEntry, TRACE_OUTPUTS,
};
use proto::status::{Cause, OutputKind, TaskState};
use rustix::fs::{FileType, fstat};

use super::delivery::{Delivered, Delivery, OutputError};
use super::inside::open_root;
use super::listing::{Kind, Listed, Listing, Private, STREAMS, Sources, shown};
use super::output_file::{Copies, OutputFile};
use super::passed_streams::PassedStreams;
use super::stamp::Stamp;
use crate::inputs::Inputs;
use crate::logic::packing::{NOTICES_BYTES, add_reason, notices_output};
use crate::logic::patience::Patience;
use crate::runtime::cancel::Cancel;
use crate::runtime::context::RuntimeContext;
use crate::runtime::folders::folder::TaskFolder;
use crate::runtime::process::conclusion::FAILURE_PAUSE;
use crate::runtime::task::{Ending, Task};
use crate::spawn::TaskUser;

/// The maximum number of notes about one task's outputs. A final note counts the rest.
const NOTES: usize = 20;

/// The bytes available for names and contents, after the notices, the trace, and the entries for the streams and a tree.
const SPACE: usize = PACKED_TASK_BYTES
    - NOTICES_BYTES
    - PACKED_TRACE_BYTES
    - OWN_TRACE_BYTES
    - 8 * (size_of::<OutputEntry>() + NOTICES_OUTPUT.len());

/// The most bytes that are packed of the part of a trace that a task shares with no other.
const OWN_TRACE_BYTES: usize = 8 << 10;

/// The sizes up to which a cancelled attempt tries to keep its files, if not all have room.
const SMALLER_FILES: [u64; 2] = [64 << 20, PACKED_OUTPUT_BYTES as u64];

/// Adds the streams and outputs to an ending.
///
/// A successful task fails if, through its own fault, some of its data cannot be kept. The attempt
/// is lost if this machine fails. A cancelled one is left to `remains.rs`, or keeps only its streams
/// if the worker is about to stop.
pub(crate) fn gather(
    ending: Ending,
    folder: &mut TaskFolder,
    sources: &Sources,
    context: &RuntimeContext,
    task: &Task<'_>,
    cancel: &Cancel,
) -> Ending {
    if context.stores_remains(&ending, task, cancel) {
        return ending;
    }
    if matches!(ending.cause, Cause::Cancelled | Cause::DiskFull) {
        cut_stdout(folder);
    }
    let with_streams = |ending, folder: &mut TaskFolder| match streams(
        folder,
        context.delivery(task),
        &cancel.only_killing(),
    ) {
        Ok(delivered) => context.uploads.add_to(ending, task.id(), delivered),
        Err(_) => ending,
    };
    let is_stopped = ending.cause == Cause::Cancelled && !task.spec.options.is_transfer;
    if is_stopped && has_files(folder, sources, &cancel.only_killing()) {
        folder.explain("the files of this attempt are not kept: its worker has stopped");
    }
    match (ending.state, ending.cause) {
        // A task that could not start has the reason on standard error.
        (TaskState::Lost, Cause::Cancelled)
        | (TaskState::Returned, Cause::NotStarted)
        | (TaskState::Failed, Cause::InputFailed) => {
            return with_streams(ending, folder);
        }
        (TaskState::Lost | TaskState::Returned, _) => return ending,
        _ => {}
    }
    let is_done = ending.state == TaskState::Done;
    let has_filled_disk = ending.cause == Cause::DiskFull;
    let incomplete = |ending| {
        if is_done {
            Ending { state: TaskState::Failed, cause: Cause::OutputFailed, ..ending }
        } else {
            ending
        }
    };
    let mut gathering = Gathering::new(context.delivery(task), cancel, folder.user());
    // A process that is left could still write to a stream.
    if sources.private == Private::All && task.spec.description.is_of_local_run() {
        gathering.passed_streams = context.attachment.as_ref().map(|it| &it.streams);
    }
    if is_done {
        gathering.private = sources.private;
        gathering.inputs = Some(&context.inputs);
    }
    let gathered = gathering.all(folder, sources, is_done).and_then(|has_loss| {
        let mut ending = Ending { outputs: gathering.outputs, ..ending };
        if has_loss {
            ending = incomplete(ending);
        } else if is_done && !folder.remarks.is_empty() {
            ending.has_notice = true;
        }
        context.uploads.deliver(ending, gathering.delivery, folder.path(), cancel)
    });
    match gathered {
        Ok(ending) => ending,
        Err(OutputError::Cancelled) => {
            let cancelled = Ending::of(TaskState::Lost, 0, Cause::Cancelled);
            gather(cancelled, folder, sources, context, task, cancel)
        }
        Err(OutputError::Task(why)) => {
            folder.explain(&why);
            with_streams(incomplete(ending), folder)
        }
        // Collecting needs room too, and another attempt would fill the disk again.
        Err(OutputError::Machine(_)) if has_filled_disk => with_streams(ending, folder),
        Err(OutputError::Machine(why) | OutputError::Storage(_, why)) => {
            context.tell_of_lost_outputs(task.spec.job, &why);
            cancel.wait(context.clock, context.clock.now() + FAILURE_PAUSE);
            Ending::of(TaskState::Lost, 0, Cause::OutputFailed)
        }
    }
}

/// The files of a run's stopped tasks never come home, and those of a flow's step include its report.
fn has_files(folder: &TaskFolder, sources: &Sources, cancel: &Cancel) -> bool {
    sources.mirror.is_none()
        && sources.step.is_none()
        && Listing::after_end(folder, sources, cancel)
            .is_ok_and(|listing| !listing.listed.is_empty())
}

/// Stores the outputs of a cancelled attempt. It waits for storage that is away. If that has no room, stores the
/// smaller ones, or else the streams.
pub(crate) fn of_cancelled(
    folder: &mut TaskFolder,
    sources: &Sources,
    delivery: Delivery,
    cancel: &Cancel,
) -> Result<Delivered, OutputError> {
    let mut size_limit = None;
    for smaller in SMALLER_FILES.map(Some).into_iter().chain([None]) {
        let mut gathering = Gathering::new(delivery.another(), cancel, folder.user());
        gathering.delivery.waits_for_room = false;
        gathering.size_limit = size_limit.take();
        let error = match gathering.all(folder, sources, false).and_then(|_| gathering.finish()) {
            Ok(delivered) => return Ok(delivered),
            Err(error) => error,
        };
        cut_stdout(folder);
        let Some(why) = error.into_reason() else { break };
        match smaller {
            Some(bytes) => size_limit = Some(SizeLimit { bytes, why, is_exceeded: false }),
            None => folder.explain(&format!("files of this cancelled attempt are not kept: {why}")),
        }
    }
    streams(folder, delivery, &cancel.only_killing())
}

fn streams(
    folder: &mut TaskFolder,
    delivery: Delivery,
    cancel: &Cancel,
) -> Result<Delivered, OutputError> {
    let mut gathering = Gathering::new(delivery, cancel, folder.user());
    gathering.begin_streams(folder, false)?;
    gathering.try_once()
}

fn cut_stdout(folder: &mut TaskFolder) {
    if let Err(error) = folder.cut_stdout() {
        tracing::warn!(%error, "cannot cut the standard output of a task that was stopped");
    }
}

/// The size above which the files of a cancelled attempt are left out.
struct SizeLimit {
    bytes: u64,
    /// What went wrong without it.
    why: String,
    is_exceeded: bool,
}

struct Gathering<'a> {
    delivery: Delivery,
    cancel: &'a Cancel,
    /// The owner of the task's files, if that is not the worker's own user.
    user: Option<TaskUser>,
    outputs: Vec<Output>,
    /// Bytes that may still be packed.
    space: usize,
    /// It does not hold for streams.
    size_limit: Option<SizeLimit>,
    private: Private,
    /// See [`Sources::is_in_place`].
    is_in_place: bool,
    /// The owner of the cache that adopts private files.
    inputs: Option<&'a Inputs>,
    passed_streams: Option<&'a PassedStreams>,
}

impl<'a> Gathering<'a> {
    fn new(delivery: Delivery, cancel: &'a Cancel, user: Option<TaskUser>) -> Gathering<'a> {
        Gathering {
            delivery,
            cancel,
            user,
            outputs: Vec::new(),
            space: SPACE,
            size_limit: None,
            private: Private::Nothing,
            is_in_place: false,
            inputs: None,
            passed_streams: None,
        }
    }

    fn finish(self) -> Result<Delivered, OutputError> {
        Ok(self.delivery.finish(self.cancel)?.with(self.outputs))
    }

    /// Finishes the uploads without waiting for room, or for storage that is away.
    fn try_once(mut self) -> Result<Delivered, OutputError> {
        Ok(self.delivery.finish_try(self.cancel)?.with(self.outputs))
    }

    /// Collects all streams and outputs, and begins their uploads. Returns true if some data is missing.
    fn all(
        &mut self,
        folder: &mut TaskFolder,
        sources: &Sources,
        is_done: bool,
    ) -> Result<bool, OutputError> {
        self.is_in_place = sources.is_in_place;
        self.delivery.copies =
            Copies::in_folder(sources.is_in_place.then(|| folder.path().join("copies")));
        let mut patience = Patience::default();
        let (mut listing, of_dropped) = loop {
            match self.files(folder, sources, is_done) {
                Err(error) => {
                    self.delivery.wait_after(error, &mut patience, self.cancel)?;
                    self.delivery.clear();
                    self.outputs.clear();
                    self.space = SPACE;
                }
                Ok(listed) => break listed,
            }
        };
        let mut unmatched = if is_done { Vec::from_iter(listing.unmatched()) } else { Vec::new() };
        if let Some(step) = &sources.step {
            for position in std::mem::take(&mut unmatched) {
                if !step.is_skipped()
                    && !step.rules.optional_outputs.contains(&sources.given[position])
                {
                    listing.lose(format!(
                        "the task has not made its output {}",
                        sources.patterns[position]
                    ));
                }
            }
        }
        let unmatched = unmatched.into_iter().filter_map(|position| sources.given.get(position));
        let what = if sources.old.is_some() { "nothing new" } else { "nothing" };
        let mut notes = Vec::from_iter(unmatched.map(|pattern| {
            let text = format!("{what} in the working folder matches --output {pattern}");
            write_notice(Code::UnmatchedOutput, &text)
        }));
        notes.extend(of_dropped);
        if let Some(SizeLimit { bytes, why, is_exceeded: true }) = &self.size_limit {
            let size = format_bytes(*bytes);
            notes.push(format!("files above {size} of this cancelled attempt are not kept: {why}"));
        }
        let mut oddities = listing.notes;
        if let more @ 1.. = oddities.len().saturating_sub(NOTES) {
            oddities.truncate(NOTES);
            oddities.push(format!("{more} more notes about outputs are left out"));
        }
        if !folder.path().join("stdout").symlink_metadata().is_ok_and(|found| found.is_file()) {
            oddities.push("stdout is no longer a file: the task has replaced it".to_owned());
        }
        if listing.has_loss {
            // They are no notices, but say why the task fails.
            notes.extend(oddities);
        } else {
            notes.extend(oddities.iter().map(|text| write_notice(Code::OddOutput, text)));
        }
        notes.iter().for_each(|note| folder.explain(note));
        let has_all_streams = self.begin_streams(folder, is_done && !listing.has_loss)?;
        self.outputs.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(listing.has_loss || !has_all_streams)
    }

    /// Collects the outputs, without the streams. Also returns the notice on the files that are dropped.
    fn files<'b>(
        &mut self,
        folder: &TaskFolder,
        sources: &'b Sources,
        is_done: bool,
    ) -> Result<(Listing<'b>, Option<String>), OutputError>
    where
        'a: 'b,
    {
        let mut listing = Listing::after_end(folder, sources, self.cancel)?;
        let of_dropped = listing.add_leftovers(folder, sources, is_done)?;
        let listed = std::mem::take(&mut listing.listed);
        let scratch = folder.scratch();
        let names: usize = listed.iter().map(packed_bytes).sum();
        let is_tree = sources.is_tree || listed.len() > OUTPUTS_PER_TASK || names > self.space;
        self.space -= if is_tree { 0 } else { names };
        // Short streams get their room first: they are read far more often than files.
        let reserved = self.space.min(2 * PACKED_OUTPUT_BYTES);
        self.space -= reserved;
        for output in listed {
            self.add(output, &mut listing, &scratch)?;
        }
        self.space += reserved;
        if is_tree {
            self.move_into_tree();
        }
        if is_done && let Some(parts) = &sources.trace {
            let most_packed = [PACKED_TRACE_BYTES, OWN_TRACE_BYTES];
            for ((name, bytes), most) in TRACE_OUTPUTS.into_iter().zip(parts).zip(most_packed) {
                let content = if bytes.len() <= most {
                    OutputContent::Packed(bytes.clone())
                } else {
                    self.store_trace(name, bytes, folder)?
                };
                let kind = OutputKind::File;
                self.outputs.push(Output {
                    kind,
                    name: name.into(),
                    mode: NOTICES_MODE,
                    is_cut: false,
                    content,
                });
            }
        }
        Ok((listing, of_dropped))
    }

    fn store_trace(
        &mut self,
        name: &str,
        bytes: &[u8],
        folder: &TaskFolder,
    ) -> Result<OutputContent, OutputError> {
        let path = folder.path().join(name);
        // The outputs are listed again after an outage.
        _ = std::fs::remove_file(&path);
        File::create_new(&path)?.write_all(bytes)?;
        let root = open_root(folder.path())?.into();
        let place = OutputFile {
            name: name.into(),
            root,
            path: name.into(),
            is_private: true,
            is_shared: false,
        };
        let file = place.open()?;
        let plan = FilePlanner::plan(bytes)
            .map_err(|error| OutputError::of_client(name.as_bytes(), &error.into()))?;
        let content = OutputContent::File { file: plan.file, length: plan.length };
        self.delivery.add(place, plan, file, self.cancel)?;
        Ok(content)
    }

    fn add(
        &mut self,
        Listed { name, mode, kind, stamp_at_end }: Listed,
        listing: &mut Listing<'_>,
        scratch: &Path,
    ) -> Result<(), OutputError> {
        let (kind, content) = match kind {
            Kind::Link(target) => (OutputKind::Link, OutputContent::Packed(target)),
            Kind::Folder => (OutputKind::Folder, OutputContent::Packed(Vec::new())),
            Kind::File(root, path) => {
                let root = &listing.roots[root];
                let owner = if root.is_input { None } else { self.user };
                let is_private = self.private != Private::Nothing && root.path == scratch;
                let is_shared = self.is_in_place && root.path != scratch && !root.is_input;
                let root = root.open.clone();
                let place = OutputFile { name: name.clone(), root, path, is_private, is_shared };
                let file = match place.open() {
                    Ok(file) => file,
                    Err(error) => return Ok(listing.record_unreadable(&name, error)?),
                };
                if let Some(limit) = &mut self.size_limit
                    && file.metadata()?.len() > limit.bytes
                {
                    limit.is_exceeded = true;
                    return Ok(());
                }
                match self.content(file, place, owner, stamp_at_end) {
                    Err(OutputError::Task(note)) => {
                        listing.lose(note);
                        return Ok(());
                    }
                    content => (OutputKind::File, content?),
                }
            }
        };
        self.outputs.push(Output { kind, name, mode, is_cut: false, content });
        Ok(())
    }

    /// Replaces the outputs with a tree. The result of a call stays outside, because its reader
    /// expects it in the list.
    fn move_into_tree(&mut self) {
        let is_result =
            |output: &mut Output| output.name == RESULT_OUTPUT && output.kind == OutputKind::File;
        let mut all = std::mem::take(&mut self.outputs);
        self.outputs.extend(all.extract_if(.., is_result));
        self.delivery.tree = Some(all);
    }

    /// Starts to collect the streams. Returns false if the task replaced one with something else.
    ///
    /// The streams of a done task are what it has written, so the remarks on it are stored beside them.
    fn begin_streams(
        &mut self,
        folder: &mut TaskFolder,
        is_done: bool,
    ) -> Result<bool, OutputError> {
        let was_cut = folder.join_streams()?;
        let Ok(root) = open_root(folder.path()).map(Arc::new) else { return Ok(false) };
        let mut has_all = true;
        let mut unwritten = Vec::new();
        let is_private = self.private == Private::All;
        let kinds = [OutputKind::Stdout, OutputKind::Stderr];
        for ((kind, name), is_cut) in kinds.into_iter().zip(STREAMS).zip(was_cut) {
            if kind == OutputKind::Stderr && !(is_done && has_all) {
                let mut reasons = std::mem::take(&mut folder.remarks);
                // The disk may be full, or the task has replaced the file.
                reasons.retain(|reason| folder.append_to_stderr(reason).is_err());
                unwritten = reasons;
            }
            if !is_cut
                && let Some(passed) = self.passed_streams
                && let path = folder.path().join(OsStr::from_bytes(name))
                && let Some(output) = passed.pass(&path, kind, self.delivery.attempt)
            {
                folder.has_given_stream = true;
                self.outputs.push(output);
                continue;
            }
            let place = OutputFile {
                name: name.to_vec(),
                root: root.clone(),
                path: name.to_vec(),
                is_private,
                is_shared: false,
            };
            let content = match place.open() {
                Ok(file) => self.content(file, place, self.user, None),
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => Err(OutputError::Task(error.to_string())),
            };
            match content {
                Ok(OutputContent::Packed(bytes)) if bytes.is_empty() => {}
                Ok(content) => {
                    folder.has_given_stream |= matches!(content, OutputContent::File { .. });
                    self.outputs.push(Output { kind, name: Vec::new(), mode: 0, is_cut, content })
                }
                Err(OutputError::Task(_)) => has_all = false,
                Err(other) => return Err(other),
            }
        }
        if !folder.remarks.is_empty() {
            self.outputs.push(notices_output(&folder.remarks));
        }
        // A standard error that has a block of the disk mostly has room in it too.
        if let Some(reason) = unwritten.first().filter(|reason| reason.len() < NOTICES_BYTES)
            && self.outputs.iter().all(|output| output.kind != OutputKind::Stderr)
        {
            add_reason(&mut self.outputs, reason);
        }
        Ok(has_all)
    }

    /// Returns the bytes of a file if they can be packed, and otherwise starts to upload it.
    fn content(
        &mut self,
        file: File,
        mut place: OutputFile,
        owner: Option<TaskUser>,
        stamp_at_end: Option<Stamp>,
    ) -> Result<OutputContent, OutputError> {
        let name = &place.name;
        if self.cancel.is_cancelled() {
            return Err(OutputError::Cancelled);
        }
        let found = fstat(&file).map_err(io::Error::from)?;
        if FileType::from_raw_mode(found.st_mode) != FileType::RegularFile {
            return Err(OutputError::Task(format!(
                "the output {} is no longer a file",
                shown(name)
            )));
        }
        // Some systems let a task make a hard link to a file that it may not read.
        if owner.is_some_and(|user| user.uid != found.st_uid) {
            let text = format!("the output {} belongs to another user than the task", shown(name));
            return Err(OutputError::Task(text));
        }
        let check_stamp = || match stamp_at_end {
            Some(stamp) if fstat(&file).is_ok_and(|now| Stamp::of(&now) != stamp) => {
                let text = "is not kept: it has changed since this attempt ended";
                Err(OutputError::Task(format!("the output {} {text}", shown(name))))
            }
            _ => Ok(()),
        };
        check_stamp()?;
        let space = self.space.min(PACKED_OUTPUT_BYTES);
        if u64::try_from(found.st_size).is_ok_and(|length| length <= space as u64) {
            let mut bytes = Vec::with_capacity(found.st_size as usize);
            (&file).take(space as u64 + 1).read_to_end(&mut bytes)?;
            check_stamp()?;
            // The file may have grown in the meantime.
            if bytes.len() <= space {
                self.space -= bytes.len();
                return Ok(OutputContent::Packed(bytes));
            }
        }
        let path = path_of(&file);
        let plan = self
            .delivery
            .client
            .plan_of(&path)
            .map_err(|error| OutputError::of_client(name, &error))?;
        check_stamp()?;
        place.is_private &= found.st_nlink == 1;
        if place.is_private
            && let Some(cache) = self.inputs.and_then(Inputs::cache)
        {
            cache.adopt(&path, &plan);
        }
        let content = OutputContent::File { file: plan.file, length: plan.length };
        self.delivery.add(place, plan, file, self.cancel)?;
        Ok(content)
    }
}

/// Returns the size of an output in a segment, excluding the content of a file.
fn packed_bytes(listed: &Listed) -> usize {
    let target = if let Kind::Link(target) = &listed.kind { target.len() } else { 0 };
    size_of::<OutputEntry>() + listed.name.len() + target
}
