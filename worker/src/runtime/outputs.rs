//! Collects the streams and outputs of a task whose processes have ended.
//!
//! Small files are returned as bytes for a segment. Larger files are stored by themselves. The slot
//! waits for that, unless `uploads.rs` takes them over. See `listing.rs` for which files are outputs.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::{Poll, Wake, Waker};
use std::thread::Thread;

use client::logic::transfer::TransferError;
use client::{Client, ClientError};
use proto::description::RESULT_OUTPUT;
use proto::limits::{OUTPUTS_PER_TASK, PACKED_OUTPUT_BYTES, PACKED_TASK_BYTES};
use proto::segment::{Output, OutputContent, OutputEntry, TREE_OUTPUT};
use proto::status::{Cause, OutputKind, TaskState};
use rustix::fs::{FileType, OFlags, fstat};

use super::cancel::Cancel;
use super::context::RuntimeContext;
use super::folder::TaskFolder;
use super::listing::{
    Kind, Listed, Listing, Private, STREAMS, Sources, open_inside, open_root, shown,
};
use super::task::Ending;
use super::uploads::{Upload, Uploads};
use crate::logic::job::JobSpec;
use crate::spawn::TaskUser;

/// The maximum number of concurrent uploads for one task. Each holds a file descriptor.
const UNDER_WAY: usize = 64;

/// The maximum number of notes about one task's outputs. A final note counts the rest.
const NOTES: usize = 20;

/// The bytes available for names and contents, after the entries for the streams and a tree.
const SPACE: usize = PACKED_TASK_BYTES - 4 * (size_of::<OutputEntry>() + TREE_OUTPUT.len());

/// The reason why an output was not collected.
#[derive(Debug)]
enum OutputError {
    /// The task is at fault. Carries a message for the user.
    Task(String),
    /// The machine or storage failed. Another attempt may succeed.
    Machine(String),
    Cancelled,
}

impl From<io::Error> for OutputError {
    fn from(error: io::Error) -> OutputError {
        match error.kind() {
            io::ErrorKind::Interrupted => OutputError::Cancelled,
            // A task that runs as the worker's user can lock the worker out of its folder.
            io::ErrorKind::PermissionDenied => {
                OutputError::Task(format!("cannot read the task's folder: {error}"))
            }
            _ => OutputError::Machine(error.to_string()),
        }
    }
}

/// Adds the streams and outputs to an ending.
///
/// A successful task fails if, through its own fault, some of its data cannot be kept. The attempt
/// is lost if this machine or storage fails. A cancelled attempt keeps only its streams.
pub(super) fn gather(
    ending: Ending,
    folder: &mut TaskFolder,
    sources: &Sources<'_>,
    (context, spec): (&RuntimeContext, &JobSpec),
    cancel: &Cancel,
) -> Ending {
    let client = &context.client.with_replicas(spec.description.output_replicas());
    if matches!(ending.cause, Cause::Cancelled | Cause::DiskFull)
        && let Err(error) = folder.cut_stdout()
    {
        tracing::warn!(%error, "cannot cut the standard output of a task that was stopped");
    }
    match (ending.state, ending.cause) {
        // A task that could not start has the reason on standard error.
        (TaskState::Lost, Cause::Cancelled) | (TaskState::Returned, Cause::NotStarted) => {
            return streams_only(ending, folder, (context, client), cancel);
        }
        (TaskState::Lost | TaskState::Returned, _) => return ending,
        _ => {}
    }
    let mut gathering = Gathering::new((context, client), cancel, folder.user());
    let is_done = ending.state == TaskState::Done;
    gathering.private = if is_done { sources.private } else { Private::Nothing };
    let gathered = gathering.all(folder, sources, is_done).and_then(|has_loss| {
        let uploads = context.uploads.as_ref();
        gathering.upload =
            uploads.and_then(|it| it.take_over(spec.job, &mut gathering.under_way, folder.path()));
        gathering.finish().map(|()| has_loss)
    });
    match gathered {
        Ok(true) if ending.state == TaskState::Done => gathering.add_to(&Ending {
            state: TaskState::Failed,
            cause: Cause::OutputFailed,
            ..ending
        }),
        // The masters count the done tasks that have a cause, so that clients look for notices.
        Ok(_) if ending.state == TaskState::Done && folder.has_notice => {
            gathering.add_to(&Ending { cause: Cause::OutputFailed, ..ending })
        }
        Ok(_) => gathering.add_to(&ending),
        Err(OutputError::Cancelled) => {
            drop(gathering);
            gather(
                Ending::of(TaskState::Lost, 0, Cause::Cancelled),
                folder,
                sources,
                (context, spec),
                cancel,
            )
        }
        Err(OutputError::Task(why)) => {
            // The task may have replaced its standard error file.
            let _ = folder.explain(&why);
            let ending = match ending.state {
                TaskState::Done => {
                    Ending { state: TaskState::Failed, cause: Cause::OutputFailed, ..ending }
                }
                _ => ending,
            };
            streams_only(ending, folder, (context, client), cancel)
        }
        Err(OutputError::Machine(why)) => {
            tracing::warn!(folder = %folder.path().display(), why,
                "cannot keep a task's outputs; the attempt is lost");
            context.tell_trouble(spec.job, &why);
            Ending::of(TaskState::Lost, 0, Cause::OutputFailed)
        }
    }
}

/// Adds the streams if they can be stored.
pub(super) fn streams_only(
    ending: Ending,
    folder: &mut TaskFolder,
    storage: (&RuntimeContext, &Client),
    cancel: &Cancel,
) -> Ending {
    let cancel = cancel.only_killing();
    let mut gathering = Gathering::new(storage, &cancel, folder.user());
    match gathering.begin_streams(folder).and_then(|_| gathering.finish()) {
        Ok(()) => gathering.add_to(&ending),
        Err(_) => ending,
    }
}

struct Gathering<'a> {
    context: &'a RuntimeContext,
    client: &'a Client,
    cancel: &'a Cancel,
    /// The owner of the task's files, if that is not the worker's own user.
    user: Option<TaskUser>,
    outputs: Vec<Output>,
    /// The lowest stamp of the stored files.
    stored_round: u64,
    /// Bytes that may still be packed.
    space: usize,
    private: Private,
    under_way: VecDeque<Upload>,
    /// The number under which the last uploads go on without the slot.
    upload: Option<u64>,
}

impl<'a> Gathering<'a> {
    fn new(
        (context, client): (&'a RuntimeContext, &'a Client),
        cancel: &'a Cancel,
        user: Option<TaskUser>,
    ) -> Gathering<'a> {
        Gathering {
            context,
            client,
            cancel,
            user,
            outputs: Vec::new(),
            stored_round: u64::MAX,
            space: SPACE,
            private: Private::Nothing,
            under_way: VecDeque::new(),
            upload: None,
        }
    }

    fn add_to(self, ending: &Ending) -> Ending {
        let Gathering { outputs, stored_round, upload, .. } = self;
        Ending { outputs, stored_round, upload, ..*ending }
    }

    /// Collects all streams and outputs, and begins their uploads. Returns true if some data is missing.
    fn all(
        &mut self,
        folder: &mut TaskFolder,
        sources: &Sources<'_>,
        is_done: bool,
    ) -> Result<bool, OutputError> {
        let mut listing = Listing::of(folder, sources, self.cancel)?;
        let (listed, scratch) = (std::mem::take(&mut listing.listed), folder.scratch());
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
            self.store_as_tree()?;
        }

        let unmatched =
            listing.unmatched().filter_map(|at| sources.given.get(at)).filter(|_| is_done);
        let what = if sources.old.is_some() { "nothing new" } else { "nothing" };
        let mut notes: Vec<String> = unmatched
            .map(|pattern| format!("{what} in the working folder matches --output {pattern}"))
            .collect();
        let more = listing.notes.len().saturating_sub(NOTES);
        notes.extend(listing.notes.into_iter().take(NOTES));
        notes.extend((more > 0).then(|| format!("{more} more notes about outputs are left out")));
        if !std::fs::symlink_metadata(folder.path().join("stdout")).is_ok_and(|it| it.is_file()) {
            notes.push("stdout is no longer a file: the task has replaced it".to_owned());
        }
        for note in notes {
            if let Err(error) = folder.explain(&note) {
                tracing::debug!(note, %error, "a task's standard error cannot be written");
            }
        }
        let has_all_streams = self.begin_streams(folder)?;
        self.outputs.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(listing.has_loss || !has_all_streams)
    }

    fn add(
        &mut self,
        Listed { name, mode, kind }: Listed,
        listing: &mut Listing<'_>,
        scratch: &Path,
    ) -> Result<(), OutputError> {
        let (kind, content) = match kind {
            Kind::Link(target) => (OutputKind::Link, OutputContent::Packed(target)),
            Kind::Folder => (OutputKind::Folder, OutputContent::Packed(Vec::new())),
            Kind::File(root, path) => {
                let root = &listing.roots[root];
                let owner = self.user.filter(|_| !root.is_input);
                let file = match open_inside(root.open.as_fd(), &path, OFlags::empty()) {
                    Ok(file) => file,
                    Err(error) => return Ok(listing.record_unreadable(&name, error)?),
                };
                let is_private = self.private != Private::Nothing && root.path == scratch;
                match self.content(file.into(), &name, owner, is_private) {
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
    fn store_as_tree(&mut self) -> Result<(), OutputError> {
        self.finish()?;
        let failed = |error| not_stored(b"the folder of outputs", &error);
        self.stored_round = self.stored_round.min(self.client.sweep_round().map_err(failed)?);
        let is_result = |it: &mut Output| it.name == RESULT_OUTPUT && it.kind == OutputKind::File;
        let mut all = std::mem::take(&mut self.outputs);
        self.outputs.extend(all.extract_if(.., is_result));
        let tree = self.client.put_outputs(&all).map_err(failed)?;
        let content = OutputContent::File { file: tree.file, length: tree.length };
        let (kind, name) = (OutputKind::Folder, TREE_OUTPUT.to_vec());
        self.outputs.push(Output { kind, name, mode: 0o755, is_cut: false, content });
        Ok(())
    }

    /// Starts to collect the streams. Returns false if the task replaced one with something else.
    fn begin_streams(&mut self, folder: &mut TaskFolder) -> Result<bool, OutputError> {
        let was_cut = folder.join_streams()?;
        let Ok(root) = open_root(folder.path()) else { return Ok(false) };
        let (mut has_all, is_private) = (true, self.private == Private::All);
        let kinds = [OutputKind::Stdout, OutputKind::Stderr];
        for ((kind, name), is_cut) in kinds.into_iter().zip(STREAMS).zip(was_cut) {
            let content = match open_inside(root.as_fd(), name, OFlags::empty()) {
                Ok(file) => self.content(file.into(), name, self.user, is_private),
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
        Ok(has_all)
    }

    /// Returns the bytes of a file if they can be packed, and otherwise starts to upload it.
    fn content(
        &mut self,
        file: File,
        name: &[u8],
        owner: Option<TaskUser>,
        is_private: bool,
    ) -> Result<OutputContent, OutputError> {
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
        let space = self.space.min(PACKED_OUTPUT_BYTES);
        if u64::try_from(found.st_size).is_ok_and(|length| length <= space as u64) {
            let mut bytes = Vec::with_capacity(found.st_size as usize);
            (&file).take(space as u64 + 1).read_to_end(&mut bytes)?;
            // The file may have grown in the meantime.
            if bytes.len() <= space {
                self.space -= bytes.len();
                return Ok(OutputContent::Packed(bytes));
            }
        }
        if self.under_way.len() >= UNDER_WAY {
            self.finish_first()?;
        }
        // Refer to the open file, because its path may lead elsewhere by now.
        let path = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
        let plan = self.client.plan_of(&path).map_err(|error| not_stored(name, &error))?;
        let is_private = is_private && found.st_nlink == 1;
        if is_private && let Some(cache) = self.context.inputs.cache() {
            cache.adopt(&path, &plan);
        }
        let (stored, length, name) = (plan.file, plan.length, name.to_vec());
        let begun = self.client.begin_put_planned(plan, &path);
        self.under_way.push_back(Upload { name, length, begun, _file: file, is_private });
        Ok(OutputContent::File { file: stored, length })
    }

    /// Waits until all uploads are durable.
    fn finish(&mut self) -> Result<(), OutputError> {
        while !self.under_way.is_empty() {
            self.finish_first()?;
        }
        Ok(())
    }

    fn finish_first(&mut self) -> Result<(), OutputError> {
        let Some(mut upload) = self.under_way.pop_front() else { return Ok(()) };
        // Both the client and a cancellation wake a parked thread.
        let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
        loop {
            if let Poll::Ready(stamp) = upload.poll(&waker) {
                // The file is already in the list of outputs, so a note about its loss would not be
                // enough.
                self.stored_round = self.stored_round.min(stamp.map_err(OutputError::Machine)?);
                self.context.uploads.iter().for_each(Uploads::note_success);
                return Ok(());
            }
            if self.cancel.is_cancelled() {
                return Err(OutputError::Cancelled);
            }
            std::thread::park();
        }
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Returns the size of an output in a segment, excluding the content of a file.
fn packed_bytes(listed: &Listed) -> usize {
    let target = if let Kind::Link(target) = &listed.kind { target.len() } else { 0 };
    size_of::<OutputEntry>() + listed.name.len() + target
}

fn not_stored(name: &[u8], error: &ClientError) -> OutputError {
    let text = format!("cannot store {}: {error}", shown(name));
    match error {
        ClientError::TooLong(_)
        | ClientError::Tree(_)
        | ClientError::Transfer(
            TransferError::Source { .. } | TransferError::SourceChanged { .. },
        ) => OutputError::Task(text),
        _ => OutputError::Machine(text),
    }
}
