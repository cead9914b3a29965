//! Turns a job with local program, inputs and lines into a submission.
//!
//! [`Draft::check`] finds every mistake that is detectable locally. [`Client::upload`] then stores
//! the files that the cluster lacks and builds the [`Submission`]. The caller parses the user's job
//! and submits the result.

mod draft;
mod error;
mod lines;
mod list;
mod old_outputs;
mod pairing;
pub(crate) mod placeholders;
mod program;
mod repair;
mod survey;
mod table;
mod task_list;

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use proto::description::{
    Array, FullDescription, Input, InputSource, JobDescription, Lines, NamedFile, Options, Program,
    Runtime, WORKDIR_INPUT,
};
use proto::ids::{FileId, JobId, LogIndex};
use proto::limits;
use proto::messages::job::JobSubmit;
use proto::name::Pointer;
use proto::status::RootKind;
use proto::tree::Folder;
use proto::wire::WireUuid;

pub use self::draft::{
    CheckedDraft, Draft, DraftInput, DraftProgram, Extras, InputFrom, Tasks, Work,
};
pub use self::error::{DraftError, LinesFrom};
use self::lines::LineIndex;
pub use self::program::{check_program, check_script};
pub use self::repair::Repair;
pub use self::survey::{Extent, Survey};
pub use self::task_list::{JobTasks, TaskList};

use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::files::local::{FileProgress, Stored};
use crate::files::tree::{FolderOptions, Resolved, TreeEdit, TreeProgress};
use crate::logic::jobs::{NotSendable, Submission};

/// Generates a UUID for a new job.
///
/// # Errors
/// [`ClientError::Start`] if the operating system cannot provide random numbers.
pub fn new_job_id() -> Result<JobId, ClientError> {
    Ok(JobId::from_random(node::random::bits().map_err(ClientError::Start)?))
}

impl Client {
    /// Stores the program, inputs and lines of a job, and its description if that is too long to
    /// send inline. Returns when all of it is durable. Data that is already on storage costs only a
    /// query. `progress` reports on the input files.
    ///
    /// The masters resolve names when they accept the job. This method resolves a name itself if
    /// the input is a path inside it, or if the description is stored as a file.
    pub fn upload(
        &self,
        draft: CheckedDraft,
        job: JobId,
        progress: &mut dyn FnMut(TreeProgress),
    ) -> Result<Submission, ClientError> {
        Ok(self.upload_with_notes(draft, job, progress)?.0)
    }

    /// Works like [`Client::upload`]. Also returns notes for the user about links and skipped
    /// entries of folders.
    pub fn upload_with_notes(
        &self,
        draft: CheckedDraft,
        job: JobId,
        progress: &mut dyn FnMut(TreeProgress),
    ) -> Result<(Submission, Vec<String>), ClientError> {
        self.protecting().store_draft(draft, job, progress)
    }

    fn store_draft(
        &self,
        draft: CheckedDraft,
        job: JobId,
        progress: &mut dyn FnMut(TreeProgress),
    ) -> Result<(Submission, Vec<String>), ClientError> {
        let task_count = draft.task_count();
        let CheckedDraft { draft, lines, extras, .. } = draft;
        // Read the round before storing anything. A job without files skips the request.
        let stored_round = if draft.names_files() { self.sweep_round()? } else { 0 };
        let Draft { settings, work, inputs, tasks } = draft;
        let (runtime, script) = self.runtime(work)?;
        let (lines, array) = match (tasks, lines) {
            (Tasks::EachLine(from), Some(index)) => {
                (Some(self.lines(from, index)?), Array { first: extras.first_line_index, step: 1 })
            }
            (Tasks::Array { array, .. }, _) => (None, array),
            // Unreachable: checking the draft built an index.
            (Tasks::EachLine(_), None) => return Err(ClientError::OtherAnswer),
        };
        let mut so_far = (TreeProgress::default(), Vec::new());
        let mut sources = Vec::with_capacity(inputs.len());
        for input in inputs {
            let options = extras.folder_options(&input);
            let DraftInput { name, from, entry } = input;
            let mut source = self.input(from, &options, &mut so_far, progress)?;
            if let (InputSource::Tree { tree: file, length }, Some(path)) =
                (&source, &extras.left_out)
                && name == WORKDIR_INPUT
            {
                let tree = Pointer { is_tree: true, file: *file, length: *length };
                source =
                    of_pointer(self.edit_tree(Some(tree), &[(path.clone(), TreeEdit::Remove)])?);
            }
            sources.push(Input { name, source, entry });
        }
        let inputs = sources;
        let description = JobDescription { runtime, inputs, lines, array, ..settings };
        let submission =
            self.submission_with(job, task_count, (description, &extras.options), script)?;
        let mut submission = submission.with_files_of(stored_round);
        submission.stored_round = self.renewed(submission.stored_round);
        Ok((submission, so_far.1))
    }

    /// Uploads and submits a job. If this process was away so long that garbage collection may have
    /// deleted some of the data, starts over. Blocks that are still stored are not sent again.
    pub fn upload_and_submit(
        &self,
        draft: &CheckedDraft,
        job: JobId,
        progress: &mut dyn FnMut(TreeProgress),
    ) -> Result<LogIndex, ClientError> {
        loop {
            let submission = self.upload(draft.clone(), job, progress)?;
            match self.submit(submission) {
                Err(error) if error.is_lapsed() => {}
                result => return result.inspect(|_| self.label(job, draft.labels())),
            }
        }
    }

    /// Returns the runtime, and the script if it is to be sent inline.
    fn runtime(&self, work: Work) -> Result<(Runtime, Vec<u8>), ClientError> {
        let (program, arguments) = match work {
            Work::Noop(noop) => return Ok((Runtime::Noop(noop), Vec::new())),
            Work::Command { program, arguments } => (program, arguments),
        };
        let (program, script) = match program {
            DraftProgram::Installed(path) => (Program::Path(path), Vec::new()),
            DraftProgram::Local(path) => {
                let stored = self.put_file_with(&path, &mut |_| {})?;
                (Program::File(stored.pointer.file), Vec::new())
            }
            DraftProgram::Script(script) => (Program::Inline, script),
        };
        Ok((Runtime::Command { program, arguments }, script))
    }

    fn lines(&self, from: LinesFrom, index: LineIndex) -> Result<Lines, ClientError> {
        let text = match from {
            LinesFrom::Memory(text) => self.put_bytes(text)?,
            LinesFrom::Local(path) if self.rehearsal.is_some() => {
                let text = std::fs::read(&path).map_err(|it| ClientError::file("read", &path, it));
                self.put_bytes(text?)?
            }
            LinesFrom::Local(path) => {
                let (text, length, begun) = self.begin_put_file(&path)?;
                begun.wait()??;
                if length != index.text_length {
                    let changed = std::io::Error::other("it was changed while it was read");
                    return Err(ClientError::file("read", &path, changed));
                }
                text
            }
        };
        let offsets = self.put_bytes(index.offsets)?;
        Ok(Lines { text, text_length: index.text_length, offsets })
    }

    fn input(
        &self,
        from: InputFrom,
        options: &FolderOptions,
        so_far: &mut (TreeProgress, Vec<String>),
        progress: &mut dyn FnMut(TreeProgress),
    ) -> Result<InputSource, ClientError> {
        match from {
            InputFrom::Local(path) => self.local_input(&path, options, so_far, progress),
            InputFrom::Name { name, path } if path.is_empty() => match self.name(&name) {
                // The masters do not know the permissions, so resolve the name of an executable
                // here.
                Ok(named) => {
                    let Some(mode) = self.mode_of(&named)?.filter(|it| it & 0o111 != 0) else {
                        return Ok(InputSource::Name(name));
                    };
                    let Pointer { file, length, .. } = named.pointer;
                    self.found_input(Resolved::File {
                        file,
                        length: Some(length),
                        mode: Some(mode),
                    })
                }
                Err(ClientError::NoName { .. } | ClientError::Name(_)) => {
                    Ok(InputSource::Name(name))
                }
                Err(error) => Err(error),
            },
            InputFrom::Name { name, path } => {
                let pointer = self.name(&name)?.pointer;
                self.found_input(self.resolve(pointer, &path)?)
            }
            InputFrom::File { file, path } => self.found_input(self.resolve_file(file, &path)?),
        }
    }

    fn local_input(
        &self,
        path: &Path,
        options: &FolderOptions,
        (so_far, notes): &mut (TreeProgress, Vec<String>),
        progress: &mut dyn FnMut(TreeProgress),
    ) -> Result<InputSource, ClientError> {
        let metadata = std::fs::metadata(path);
        let metadata = metadata.map_err(|error| ClientError::file("look at", path, error))?;
        let before = *so_far;
        let mut sum = |now: TreeProgress| {
            *so_far =
                TreeProgress { files: before.files + now.files, bytes: before.bytes + now.bytes };
            progress(*so_far);
        };
        if metadata.is_dir() {
            let (Stored { pointer: tree, .. }, noted) =
                self.put_tree_with(path, options, &mut sum)?;
            notes.extend(noted);
            return Ok(InputSource::Tree { tree: tree.file, length: tree.length });
        }
        let mut part = |it: FileProgress| sum(TreeProgress { files: 0, bytes: it.done });
        let Pointer { file, length, .. } = self.put_file_with(path, &mut part)?.pointer;
        sum(TreeProgress { files: 1, bytes: length });
        let is_executable = metadata.mode() & 0o111 != 0;
        Ok(InputSource::File { file, length, is_executable })
    }

    /// Converts an input that is already on storage, and stamps its blocks. All other references to
    /// it may be gone before the job is accepted.
    fn found_input(&self, found: Resolved) -> Result<InputSource, ClientError> {
        let source = self.resolved_input(found)?;
        match source {
            InputSource::File { file, length, .. } => {
                self.keep(&NamedFile { file, kind: RootKind::File, length })?;
            }
            InputSource::Tree { tree: file, length } => {
                self.keep(&NamedFile { file, kind: RootKind::Tree, length })?;
            }
            InputSource::Name(_) => {}
        }
        Ok(source)
    }

    /// Converts an input that is already on storage.
    fn resolved_input(&self, found: Resolved) -> Result<InputSource, ClientError> {
        match found {
            Resolved::File { file, length, mode } => {
                let length = match length {
                    Some(length) => length,
                    None => self.file_length(file)?,
                };
                let is_executable = mode.is_some_and(|mode| mode & 0o111 != 0);
                Ok(InputSource::File { file, length, is_executable })
            }
            Resolved::Folder(folder) => {
                let tree = self.put_folder(&folder)?;
                Ok(InputSource::Tree { tree: tree.file, length: tree.length })
            }
            Resolved::Link(target) => {
                let target = String::from_utf8_lossy(&target).into_owned();
                Err(ClientError::IsLink { target })
            }
        }
    }

    /// Stores the listing of a folder whose files are on storage. This turns a folder inside a tree
    /// into a tree of its own.
    pub fn put_folder(&self, folder: &Folder) -> Result<Pointer, ClientError> {
        let encoded = folder.encode()?;
        let mut begun = Vec::with_capacity(encoded.folders.len());
        for inner in encoded.folders {
            begun.push(self.begin_put_bytes(inner.bytes)?.1);
        }
        for inner in begun {
            inner.wait()??;
        }
        let length = encoded.root.bytes.len() as u64;
        let file = self.put_bytes(encoded.root.bytes)?;
        Ok(Pointer { is_tree: true, file, length })
    }

    /// Returns true if storage sends the first byte of a file within `longest`.
    #[must_use]
    pub fn is_at_hand(&self, file: FileId, longest: proto::time::Duration) -> bool {
        matches!(self.begin_get(file, 0..1, u64::MAX).wait_for(longest), Ok(Some(Ok(_))))
    }

    /// Returns the length of a stored file in bytes.
    pub fn file_length(&self, file: FileId) -> Result<u64, ClientError> {
        let mut pieces = self.stream(file, 0..1);
        while pieces.next_piece()?.is_some() {}
        pieces.length().ok_or(ClientError::OtherAnswer)
    }

    /// Builds a submission from a description whose files are stored. A long script or description
    /// is stored as a file.
    pub fn submission(
        &self,
        job: JobId,
        task_count: u64,
        description: JobDescription,
        script: Vec<u8>,
    ) -> Result<Submission, ClientError> {
        self.submission_with(job, task_count, (description, &Options::default()), script)
    }

    /// Works like [`Client::submission`], for a job with options.
    pub fn submission_with(
        &self,
        job: JobId,
        task_count: u64,
        (mut description, options): (JobDescription, &Options),
        mut script: Vec<u8>,
    ) -> Result<Submission, ClientError> {
        let fit = fit(&description, options, script.len())?;
        let stored_round = if fit == Fit::AllInline { 0 } else { self.sweep_round()? };
        // Calls keep their inline program, which is short enough to fit next to any description.
        if let Runtime::Command { program: program @ Program::Inline, .. } =
            &mut description.runtime
            && fit != Fit::AllInline
        {
            *program = Program::File(self.put_bytes(std::mem::take(&mut script))?);
        }
        if fit == Fit::DescriptionIsStored {
            description = self.stored(description)?;
        }
        let submission = Submission::new(job, &description, task_count, script)?;
        let description =
            FullDescription::new(description, options).encode().map_err(|_| TOO_LONG)?;
        Ok(Submission { description, stored_round, ..submission })
    }

    /// Stores a long description as a file and returns a short one that refers to it.
    fn stored(&self, mut long: JobDescription) -> Result<JobDescription, ClientError> {
        for input in &mut long.inputs {
            if let InputSource::Name(name) = &input.source {
                let pointer = self.name(name)?.pointer;
                input.source = of_pointer(pointer);
            }
        }
        let inner = JobDescription {
            runtime: long.runtime,
            environment: std::mem::take(&mut long.environment),
            inputs: std::mem::take(&mut long.inputs),
            outputs: std::mem::take(&mut long.outputs),
            retry: long.retry.clone(),
            // The short description holds all other fields.
            ..JobDescription::new(Runtime::Noop(proto::description::Noop::default()))
        };
        // The masters need only the original job of a retry, not its tasks.
        if let Some(retry) = &mut long.retry {
            retry.tasks.clear();
        }
        let encoded = inner.encode().map_err(|_| TOO_LONG)?;
        let length = encoded.len() as u64;
        let file = self.put_bytes(encoded)?;
        Ok(JobDescription { runtime: Runtime::Stored { file, length }, ..long })
    }

    /// Returns the complete description of a job, fetching the part that is stored as a file, if
    /// any.
    ///
    /// # Errors
    /// [`ClientError`]. `Description` means that the file is not a description.
    pub fn whole_description(
        &self,
        description: JobDescription,
    ) -> Result<JobDescription, ClientError> {
        let Runtime::Stored { file, .. } = description.runtime else { return Ok(description) };
        let limit = limits::DESCRIPTION_FILE_BYTES as u64;
        let bytes = self.begin_get(file, 0..u64::MAX, limit).wait()??;
        let stored = JobDescription::decode_file(&bytes);
        let stored = stored.map_err(|source| ClientError::Description { file, source })?;
        Ok(description.with_stored(stored))
    }
}

pub(crate) const TOO_LONG: NotSendable = NotSendable { what: "the job's description" };

pub(crate) fn of_pointer(pointer: Pointer) -> InputSource {
    let Pointer { is_tree, file, length } = pointer;
    if is_tree {
        InputSource::Tree { tree: file, length }
    } else {
        InputSource::File { file, length, is_executable: false }
    }
}

/// The parts of a job that fit inline in its submission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fit {
    /// Both the script and the description.
    AllInline,
    /// Only the description. The script is stored as a file.
    ScriptIsStored,
    /// Neither.
    DescriptionIsStored,
}

fn fit(
    description: &JobDescription,
    options: &Options,
    script_bytes: usize,
) -> Result<Fit, NotSendable> {
    // The masters replace names with their targets, which may take more bytes.
    let mut longest = description.clone();
    for input in &mut longest.inputs {
        if let InputSource::Name(name) = &input.source {
            let unknown = Pointer { is_tree: false, file: FileId(u128::MAX), length: u64::MAX };
            let resolved = of_pointer(unknown);
            // A name may be shorter or longer than its resolved form, so count the longer one.
            if name.len() < LONGEST_POINTER_BYTES {
                input.source = resolved;
            }
        }
    }
    let length = FullDescription::new(longest, options).encode().map_err(|_| TOO_LONG)?.len();
    if length > limits::DESCRIPTION_BYTES {
        return Ok(Fit::DescriptionIsStored);
    }
    let inputs = description.inputs.len() * size_of::<WireUuid>();
    if size_of::<JobSubmit>() + script_bytes + inputs + length > limits::JOB_RECORD_BYTES {
        return Ok(Fit::ScriptIsStored);
    }
    Ok(Fit::AllInline)
}

/// The maximum size in bytes of a resolved name: an encoded UUID and length.
const LONGEST_POINTER_BYTES: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    fn command(arguments: Vec<Vec<u8>>) -> JobDescription {
        JobDescription::new(Runtime::Command { program: Program::Inline, arguments })
    }

    #[test]
    fn short_scripts_and_descriptions_are_sent_inline() {
        let short = command(Vec::new());
        assert_eq!(fit(&short, &Options::default(), 1000), Ok(Fit::AllInline));
        assert_eq!(
            fit(&short, &Options::default(), limits::JOB_RECORD_BYTES),
            Ok(Fit::ScriptIsStored)
        );
        let long = command(vec![vec![b'a'; limits::DESCRIPTION_BYTES]]);
        assert_eq!(fit(&long, &Options::default(), 10), Ok(Fit::DescriptionIsStored));
        let too_long = command(vec![vec![b'a'; limits::DESCRIPTION_FILE_BYTES]]);
        assert_eq!(fit(&too_long, &Options::default(), 10), Err(TOO_LONG));
    }

    /// `fit` agrees with the size limit of a submission to the byte.
    #[test]
    fn the_longest_inline_script_can_be_sent() {
        use crate::logic::jobs::Request;
        use proto::ids::LogIndex;

        let mut description = command(vec![b"argument".to_vec()]);
        for at in 0..20 {
            let source = InputSource::File { file: FileId(9), length: 4, is_executable: true };
            description.inputs.push(Input::whole(format!("input-{at}"), source));
        }
        let mut longest = limits::JOB_RECORD_BYTES;
        while fit(&description, &Options::default(), longest) != Ok(Fit::AllInline) {
            longest -= 1;
        }
        let sent = |length: usize| {
            let script = vec![b'#'; length];
            let submission = Submission::new(JobId(1), &description, 1, script).unwrap();
            Request::Submit(submission).encode(LogIndex(1), LogIndex(1))
        };
        assert!(sent(longest).is_ok());
        assert!(sent(longest + 1).is_err());
    }

    #[test]
    fn names_leave_room_for_their_targets() {
        let with = |name: &str, count: usize| {
            let mut description = command(Vec::new());
            for at in 0..count {
                let source = InputSource::Name(name.to_owned());
                description.inputs.push(Input::whole(format!("{at:03}"), source));
            }
            description
        };
        let count = (1..500)
            .find(|count| fit(&with("n", *count), &Options::default(), 0) != Ok(Fit::AllInline));
        let mut last = with("n", count.unwrap() - 1);
        for input in &mut last.inputs {
            let tree = FileId(u128::MAX);
            let length = limits::FILE_BYTES;
            input.source = InputSource::Tree { tree, length };
        }
        assert!(last.encode().unwrap().len() <= limits::DESCRIPTION_BYTES);
        // Long names count with their own length.
        let name = "n".repeat(limits::NAME_BYTES);
        assert_eq!(fit(&with(&name, 16), &Options::default(), 0), Ok(Fit::DescriptionIsStored));
    }
}
