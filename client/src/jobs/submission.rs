//! Stores the inputs and the description of a job, and builds the request that submits it.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use proto::description::{
    FullDescription, InputSource, JobDescription, NamedFile, Options, Program, Runtime,
};
use proto::ids::{FileId, JobId};
use proto::limits;
use proto::messages::job::JobSubmit;
use proto::name::Pointer;
use proto::sentence::Sentence;
use proto::status::RootKind;
use proto::tree::Folder;
use proto::wire::WireUuid;

use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::files::local::{FileProgress, Stored};
use crate::files::tree::{FolderOptions, Resolved, TreeProgress};
use crate::logic::jobs::{NotSendable, Submission};

/// The files of an input.
#[derive(Clone, Debug)]
pub enum InputFrom {
    /// A local file or folder.
    Local(PathBuf),
    /// The target of a name in the cluster, or the entry at a path inside it.
    Name { name: String, path: Vec<u8> },
    /// A stored file or tree, or the entry at a path inside it.
    File { file: FileId, path: Vec<u8> },
}

/// Generates a UUID for a new job.
///
/// # Errors
/// [`ClientError::Start`] if the operating system cannot provide random numbers.
pub fn new_job_id() -> Result<JobId, ClientError> {
    Ok(JobId::from_random(node::random::bits().map_err(ClientError::Start)?))
}

/// What the inputs of one job add up to.
#[derive(Debug, Default)]
pub struct StoredInputs {
    pub progress: TreeProgress,
    pub notes: Vec<Sentence>,
    /// The hidden entries and keys that the working folder lacks.
    pub left_out: Vec<std::path::PathBuf>,
}

impl Client {
    /// Stores an input, or finds it and keeps it from garbage collection. `so_far` has the progress and the notes
    /// of all inputs.
    ///
    /// The masters resolve names when they accept the job. This resolves one itself if the input is a path inside it.
    pub fn put_input(
        &self,
        from: &InputFrom,
        options: &FolderOptions,
        so_far: &mut StoredInputs,
        progress: &mut dyn FnMut(TreeProgress),
    ) -> Result<InputSource, ClientError> {
        match from.clone() {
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
        StoredInputs { progress: so_far, notes, left_out }: &mut StoredInputs,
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
                self.put_tree_naming(path, options, &mut sum, left_out)?;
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

#[must_use]
pub fn of_pointer(pointer: Pointer) -> InputSource {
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

    use proto::description::Input;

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
