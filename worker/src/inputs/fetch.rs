//! Fetches everything that the tasks of one job need from storage into one folder.
//!
//! No task sees the folder before it is complete. See the parent module for when a fetch starts and
//! how long the folder stays.

use std::fs::{self, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use client::{Client, ClientError, Resolved, ResultTree};
use mount::ResolvedInput;
use proto::description::{FullDescription, Input, InputSource, Program, Runtime};
use proto::ids::FileId;
use proto::limits::{DESCRIPTION_FILE_BYTES, TREE_DEPTH};
use proto::name::Pointer;
use proto::status::Cause;
use proto::tree::{Entry, Folder, Node, TreeError};

use super::dates::Dates;
use super::error::{InputError, is_link, missing, no_entry, unreadable};
use super::lines::LineReader;
use super::link_trees::LinkTrees;
use super::mounted::NamedInputs;
use super::read_only;
use super::step::StepInputs;
use super::view::{JobInputs, JobOutputsInput, Trees, shared_inputs, unnamed};
use crate::logic::job::JobSpec;
use crate::spawn::{TaskUser, restrict_to};

/// The mode of files: readable by all, writable by none.
const READABLE: u32 = 0o444;

/// The mode of programs and folders: also executable by all.
const EXECUTABLE: u32 = 0o555;

/// The maximum number of entries in a tree, including subtrees (estimated: ten large source trees).
/// A tree can refer to the same subtree many times, and each copy would be created on disk.
const ENTRIES: u64 = 4_000_000;

/// The mount's folder for inputs common to all tasks, if the job also has others.
const COMMON: &str = "common";

/// The mount's folder for the trees that per-task inputs come from.
const TREES: &str = "trees";

/// Mounts inputs, of which some may be these trees of results.
type Show<'a> = &'a dyn Fn(NamedInputs, &[Arc<ResultTree>]) -> Result<PathBuf, String>;

/// The context of one fetch.
pub(super) struct Fetch<'a> {
    pub(super) client: &'a Arc<Client>,
    /// The destination, which does not exist at the start.
    pub(super) folder: PathBuf,
    /// Reserves disk space.
    pub(super) reserve: &'a dyn Fn(u64) -> Result<(), InputError>,
    /// Returns true while a task still waits for the fetch.
    pub(super) is_wanted: &'a dyn Fn() -> bool,
    /// Mounts inputs and returns their path. `None` if inputs are materialised.
    pub(super) show: Option<Show<'a>>,
}

impl Fetch<'_> {
    /// Fetches everything that the job needs. On failure, the caller must remove the folder.
    ///
    /// `tree_count` is the number of tasks that may need [`LinkTrees`] at once.
    pub(super) fn whole(
        &self,
        spec: &JobSpec,
        user: Option<TaskUser>,
        tree_count: u64,
    ) -> Result<JobInputs, InputError> {
        let spec = match &spec.description.runtime {
            Runtime::Stored { file, length } => self.stored(spec, *file, *length)?,
            Runtime::Command { .. }
            | Runtime::Calls(_)
            | Runtime::Noop(_)
            | Runtime::Merge { .. }
            | Runtime::LiveSet { .. } => spec.clone(),
        };
        fs::create_dir_all(&self.folder)
            .and_then(|()| user.map_or(Ok(()), |user| restrict_to(&self.folder, user)))
            .map_err(|error| self.trouble(&error))?;
        let mut dates = Dates::of(&spec, self.client)?;
        let (mut results, parts) = JobOutputsInput::prepare(&spec, self, &mut dates)?;
        let (inputs, trees) = match self.show {
            Some(show) => self.shown(&spec, &mut results, show)?,
            None => (self.materialised(&spec, &mut results)?, Trees::Stored(self.client.clone())),
        };
        let program = self.program(&spec)?;
        dates.backdate(&self.folder).map_err(|error| self.trouble(&error))?;
        let shared = shared_inputs(&spec, &inputs, &results);
        let has_own_folders = spec.per_task_inputs().next().is_some()
            || results.iter().any(|input| input.shared.is_none())
            || shared.iter().any(|input| input.path != inputs.join(&input.name));
        let link_trees = Arc::new(LinkTrees::new(self.folder.clone(), shared.clone()));
        let is_command = matches!(spec.description.runtime, Runtime::Command { .. });
        if is_command && has_own_folders && !spec.description.writable_inputs {
            link_trees
                .prepare(tree_count.min(spec.task_count))
                .map_err(|error| self.trouble(&error))?;
        }
        let lines = spec.description.lines;
        let lines = lines.map(|lines| LineReader::new(self.client.clone(), lines));
        let step = StepInputs::read(self.client, &spec)?;
        let mut copied_folders = vec![inputs.clone(), self.folder.join(read_only::RESULTS)];
        copied_folders.retain(|folder| {
            folder.starts_with(&self.folder)
                && fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_some())
        });
        // What no mount protects is watched for changes.
        copied_folders.retain(|folder| !(is_command && read_only::bind(folder)));
        Ok(JobInputs {
            spec,
            inputs,
            trees,
            program,
            shared,
            link_trees,
            lines,
            results,
            parts,
            step,
            copied_folders,
            watched: Default::default(),
        })
    }

    /// Checks that the inputs exist and mounts them. Without the check, a task would get a less
    /// helpful error when it reads a missing input.
    fn shown(
        &self,
        spec: &JobSpec,
        results: &mut [JobOutputsInput],
        show: Show<'_>,
    ) -> Result<(PathBuf, Trees), InputError> {
        if !spec.description.writable_inputs {
            results.iter_mut().for_each(|input| input.show_among(COMMON));
        }
        let inputs = &Vec::from_iter(spec.data_inputs());
        let mut shown = NamedInputs::from_iter(results.iter().filter_map(|it| it.to_mount()));
        let has_own = !shown.is_empty() || spec.per_task_inputs().next().is_some();
        let within = |folder: &str, name: String| match has_own {
            true => format!("{folder}/{name}"),
            false => name,
        };
        for file in unnamed(spec) {
            let length = self.length(file, &format!("the input file {file}"))?;
            let input = ResolvedInput::File { file, length, is_executable: false };
            shown.push((within(COMMON, file.to_string()), input));
        }
        for input in inputs {
            self.advance()?;
            let whose = format!("the input {:?}", input.name);
            let seen = match &input.source {
                InputSource::File { file, length, is_executable } => {
                    let file = *file;
                    let wanted = *length;
                    let is_executable = *is_executable;
                    let found = self.length(file, &whose)?;
                    if wanted != found {
                        return Err(other_length(&whose, wanted, found));
                    }
                    ResolvedInput::File { file, length: found, is_executable }
                }
                InputSource::Tree { tree, length } => {
                    self.client
                        .read_tree(*tree)
                        .map_err(|error| missing(self.client, &whose, &error))?;
                    ResolvedInput::Tree { tree: *tree, length: *length }
                }
                InputSource::Name(pointer) => return Err(not_resolved(&whose, pointer)),
            };
            let folder = if input.entry.is_empty() { COMMON } else { TREES };
            shown.push((within(folder, input.name.clone()), seen));
        }
        let has_common = shown.iter().any(|(name, _)| Path::new(name).starts_with(COMMON));
        let trees = Vec::from_iter(results.iter().filter_map(|it| Some(it.tree.clone()?.1)));
        let at = show(shown, &trees).map_err(InputError::Trouble)?;
        results.iter_mut().for_each(|it| it.mounted_at(&at));
        let trees = Trees::Shown(at.join(TREES));
        if !has_own {
            return Ok((at, trees));
        }
        if has_common {
            return Ok((at.join(COMMON), trees));
        }
        let empty = self.folder.join(read_only::COMMON);
        fs::create_dir(&empty).map_err(|error| self.trouble(&error))?;
        set_mode(&empty, EXECUTABLE).map_err(|error| self.trouble(&error))?;
        Ok((empty, trees))
    }

    /// Returns the length of a stored file.
    fn length(&self, file: FileId, whose: &str) -> Result<u64, InputError> {
        let mut pieces = self.client.stream(file, 0..0);
        while pieces.next_piece().map_err(|error| missing(self.client, whose, &error))?.is_some() {}
        Ok(pieces.length().unwrap_or(0))
    }

    /// Writes the inputs to local files. Skips per-task inputs, which are fetched for each task.
    fn materialised(
        &self,
        spec: &JobSpec,
        results: &mut [JobOutputsInput],
    ) -> Result<PathBuf, InputError> {
        let inputs = self.folder.join(read_only::COMMON);
        fs::create_dir_all(&inputs).map_err(|error| self.trouble(&error))?;
        for file in unnamed(spec) {
            let whose = format!("the input file {file}");
            self.file(file, None, &inputs.join(file.to_string()), READABLE, &whose)?;
        }
        let common = || spec.data_inputs().filter(|input| input.entry.is_empty());
        for input in common() {
            self.input(&inputs, &input.name, &input.source)?;
        }
        if !spec.description.writable_inputs {
            for input in results {
                input.move_into(&inputs).map_err(|error| self.trouble(&error))?;
            }
        }
        // The inputs already have their modes. Set those of their parent folders.
        let names = common().map(|input| Path::new(&input.name));
        let around = names.flat_map(|name| name.ancestors().skip(1)).chain([Path::new("")]);
        for folder in around {
            set_mode(&inputs.join(folder), EXECUTABLE).map_err(|error| self.trouble(&error))?;
        }
        Ok(inputs)
    }

    fn stored(&self, spec: &JobSpec, file: FileId, length: u64) -> Result<JobSpec, InputError> {
        let whose = format!("the description {file} of the job");
        let limit = DESCRIPTION_FILE_BYTES as u64;
        let begun = self.client.begin_get(file, 0..u64::MAX, limit);
        let bytes = begun.wait().map_err(ClientError::from).and_then(|it| it);
        let bytes = bytes.map_err(|error| not_started(missing(self.client, &whose, &error)))?;
        if bytes.len() as u64 != length {
            return Err(not_started(other_length(&whose, length, bytes.len() as u64)));
        }
        with_stored(spec, &bytes)
            .map_err(|why| InputError::Job(Cause::NotStarted, format!("{whose}: {why}")))
    }

    pub(super) fn input(
        &self,
        inputs: &Path,
        name: &str,
        source: &InputSource,
    ) -> Result<(), InputError> {
        let whose = format!("the input {name:?}");
        let path = inputs.join(name);
        let around = path.parent().unwrap_or(inputs);
        fs::create_dir_all(around).map_err(|error| self.trouble(&error))?;
        match source {
            InputSource::File { file, length, is_executable } => {
                let mode = if *is_executable { EXECUTABLE } else { READABLE };
                self.file(*file, Some(*length), &path, mode, &whose)
            }
            InputSource::Tree { tree, .. } => self.tree(*tree, &path, &whose),
            InputSource::Name(pointer) => Err(not_resolved(&whose, pointer)),
        }
    }

    fn program(&self, spec: &JobSpec) -> Result<Option<PathBuf>, InputError> {
        let Runtime::Command { program, .. } = &spec.description.runtime else { return Ok(None) };
        let path = self.folder.join("program");
        match program {
            Program::Path(_) => return Ok(None),
            Program::Inline if spec.program.is_empty() => {
                let text = "the program of the job is empty".to_owned();
                return Err(InputError::Job(Cause::NotStarted, text));
            }
            Program::Inline => {
                let write = || {
                    fs::write(&path, &spec.program)?;
                    set_mode(&path, EXECUTABLE)
                };
                write().map_err(|error| self.trouble(&error))?;
            }
            Program::File(file) => {
                let whose = format!("the program {file}");
                self.file(*file, None, &path, EXECUTABLE, &whose).map_err(not_started)?;
            }
        }
        Ok(Some(path))
    }

    /// Writes a stored file to `path`.
    ///
    /// The descriptor is closed on return and is not inherited by processes started in the
    /// meantime, because a program that is open for writing cannot be executed.
    fn file(
        &self,
        file: FileId,
        wanted: Option<u64>,
        path: &Path,
        mode: u32,
        whose: &str,
    ) -> Result<(), InputError> {
        let target = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
        let target = target.map_err(|error| self.trouble(&error))?;
        let mut pieces = self.client.stream(file, 0..u64::MAX);
        let mut reserved = 0;
        let mut found = 0;
        loop {
            self.advance()?;
            let piece = pieces.next_piece().map_err(|error| missing(self.client, whose, &error))?;
            let Some(piece) = piece else { break };
            let length = pieces.length().unwrap_or(0);
            if let Some(wanted) = wanted.filter(|wanted| *wanted != length) {
                return Err(other_length(whose, wanted, length));
            }
            if reserved == 0 {
                reserved = length;
                (self.reserve)(length)?;
            }
            // A task is about to read the file, so it belongs in the page cache.
            let write_at = |bytes: &[u8], at| target.write_all_at(bytes, at);
            let written = node::files::write_sparse(&piece.content, piece.offset, write_at);
            written.map_err(|error| self.trouble(&error))?;
            found += piece.content.len() as u64;
        }
        if let Some(wanted) = wanted.filter(|wanted| *wanted != found) {
            return Err(other_length(whose, wanted, found));
        }
        target.set_len(found).map_err(|error| self.trouble(&error))?;
        target.set_permissions(Permissions::from_mode(mode)).map_err(|error| self.trouble(&error))
    }

    fn tree(&self, tree: FileId, path: &Path, whose: &str) -> Result<(), InputError> {
        let folder =
            self.client.read_tree(tree).map_err(|error| missing(self.client, whose, &error))?;
        self.made(&folder, path, whose)
    }

    /// Fetches one task's entry of a tree to `self.folder`, which may become a file.
    pub(super) fn entry(&self, input: &Input, path: &[u8]) -> Result<(), InputError> {
        let whose = format!("the input {:?}", input.name);
        let found = match &input.source {
            InputSource::Tree { tree, length } => {
                let tree = Pointer { is_tree: true, file: *tree, length: *length };
                self.client.resolve(tree, path)
            }
            InputSource::File { .. } => return Err(no_entry(&input.name, path)),
            InputSource::Name(pointer) => return Err(not_resolved(&whose, pointer)),
        };
        match found {
            Ok(Resolved::File { file, length, mode }) => {
                let is_executable = mode.is_some_and(|mode| mode & 0o100 != 0);
                let mode = if is_executable { EXECUTABLE } else { READABLE };
                self.file(file, length, &self.folder, mode, &whose)
            }
            Ok(Resolved::Folder(folder)) => self.made(&folder, &self.folder, &whose),
            Ok(Resolved::Link(_)) => Err(is_link(&input.name, path)),
            Err(ClientError::NoEntry { .. }) => Err(no_entry(&input.name, path)),
            Err(error) => Err(missing(self.client, &whose, &error)),
        }
    }

    /// Creates a folder and all its contents at `path`.
    fn made(&self, folder: &Folder, path: &Path, whose: &str) -> Result<(), InputError> {
        let mut size = Size::default();
        let folder = self.whole_tree(folder, 1, &mut size, whose)?;
        (self.reserve)(size.bytes)?;
        self.advance()?;
        let made = self.client.get_folder(&folder, path, &mut |_| {});
        made.map_err(|error| missing(self.client, whose, &error))?;
        set_mode(path, EXECUTABLE).map_err(|error| self.trouble(&error))
    }

    /// Returns `folder` with all subtrees inlined and with the modes that inputs have.
    fn whole_tree(
        &self,
        folder: &Folder,
        depth: usize,
        size: &mut Size,
        whose: &str,
    ) -> Result<Folder, InputError> {
        self.advance()?;
        let bad = |error: TreeError| unreadable(whose, &ClientError::Tree(error));
        if depth > TREE_DEPTH {
            return Err(bad(TreeError::Depth));
        }
        let mut entries = Vec::with_capacity(folder.entries().len());
        for entry in folder.entries() {
            size.entries += 1;
            if size.entries > ENTRIES {
                let text = format!("{whose} has more than {ENTRIES} files and folders");
                return Err(InputError::Job(Cause::InputFailed, text));
            }
            let node = match &entry.node {
                Node::File { file, length } => {
                    size.bytes = size.bytes.saturating_add(*length);
                    Node::File { file: *file, length: *length }
                }
                Node::Folder(inner) => {
                    Node::Folder(self.whole_tree(inner, depth + 1, size, whose)?)
                }
                Node::Tree { tree, .. } => {
                    let inner = self.client.read_tree(*tree);
                    let inner = inner.map_err(|error| missing(self.client, whose, &error))?;
                    Node::Folder(self.whole_tree(&inner, depth + 1, size, whose)?)
                }
                Node::Link { target } => Node::Link { target: target.clone() },
            };
            let mode = visible_mode(entry);
            entries.push(Entry { name: entry.name.clone(), mode, modified: entry.modified, node });
        }
        Folder::new(entries).map_err(bad)
    }

    /// Fails with `InputError::Cancelled` if no task waits for the fetch any longer.
    fn advance(&self) -> Result<(), InputError> {
        if (self.is_wanted)() { Ok(()) } else { Err(InputError::Cancelled) }
    }

    /// Wraps an error of the local disk.
    pub(super) fn trouble(&self, error: &io::Error) -> InputError {
        InputError::Trouble(format!("inputs cannot be kept in {}: {error}", self.folder.display()))
    }
}

#[derive(Default)]
struct Size {
    entries: u64,
    bytes: u64,
}

/// Returns the mode of an entry as an input: readable by all, writable by none, and executable by
/// all if its owner may execute it.
fn visible_mode(entry: &Entry) -> u16 {
    let is_executable = match entry.node {
        Node::File { .. } => entry.mode & 0o100 != 0,
        Node::Folder(_) | Node::Tree { .. } => true,
        // The mode of a link has no effect and is always the same.
        Node::Link { .. } => return entry.mode,
    };
    // Both are at most 0o777.
    (if is_executable { EXECUTABLE } else { READABLE }) as u16
}

fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(mode))
}

/// Returns `spec` merged with the stored description in `bytes`.
fn with_stored(spec: &JobSpec, bytes: &[u8]) -> Result<JobSpec, String> {
    let stored = FullDescription::decode_file(bytes).map_err(|error| error.to_string())?;
    stored.validate().map_err(|error| error.to_string())?;
    let stored = stored.description;
    if !matches!(stored.runtime, Runtime::Command { .. } | Runtime::Calls(_)) {
        return Err("a stored description is of a program, and this one is not".to_owned());
    }
    let description = spec.description.clone().with_stored(stored);
    spec.options.validate(&description).map_err(|error| error.to_string())?;
    Ok(JobSpec { description, ..spec.clone() })
}

fn not_resolved(whose: &str, pointer: &str) -> InputError {
    let text = format!(
        "{whose} is still the name {pointer:?}: masters resolve names when a job is submitted, so \
         this job came by an older one; submit it again"
    );
    InputError::Job(Cause::InputFailed, text)
}

fn other_length(whose: &str, wanted: u64, found: u64) -> InputError {
    let text = format!("{whose} has {found} bytes, and the job was submitted with {wanted}");
    InputError::Job(Cause::InputFailed, text)
}

/// Changes the cause to `Cause::NotStarted`: a missing program is not a bad input.
fn not_started(missing: InputError) -> InputError {
    match missing {
        InputError::Job(_, text) => InputError::Job(Cause::NotStarted, text),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use proto::description::{DESCRIPTION_VERSION, Input, JobDescription, Retry};
    use proto::ids::{BlockId, JobId};
    use proto::tree::ModificationTime;

    use super::*;
    use client::logic::transfer::TransferError;

    fn spec() -> JobSpec {
        let runtime = Runtime::Stored { file: FileId(9), length: 1 };
        let mut description = JobDescription::new(runtime);
        description.memory_bytes = 7;
        JobSpec {
            may_hand_back: false,
            may_overlap: false,
            separates_people: false,
            owner: Default::default(),
            options: Default::default(),
            job: JobId(1),
            task_count: 1,
            program: b"#!".to_vec(),
            input_files: Vec::new(),
            description,
        }
    }

    #[test]
    fn a_stored_description_overrides_only_its_own_fields() {
        let runtime = Runtime::Command { program: Program::Inline, arguments: vec![b"1".to_vec()] };
        let mut stored = JobDescription::new(runtime);
        stored.outputs = vec!["*.txt".to_owned()];
        stored.environment = vec![("A".to_owned(), "B".to_owned())];
        stored.memory_bytes = 8;
        stored.retry = Some(Retry { job: JobId(3), tasks: vec![4..6, 8..9] });
        let merged = with_stored(&spec(), &stored.encode().unwrap()).unwrap();
        assert_eq!(merged.description.runtime, stored.runtime);
        assert_eq!(merged.description.outputs, stored.outputs);
        assert_eq!(merged.description.environment, stored.environment);
        assert_eq!(merged.description.retry, stored.retry);
        assert_eq!((merged.description.memory_bytes, merged.program), (7, b"#!".to_vec()));
    }

    #[test]
    fn an_invalid_stored_description_is_rejected() {
        let mut climbing = JobDescription::new(Runtime::Command {
            program: Program::Inline,
            arguments: Vec::new(),
        });
        climbing.outputs = vec!["../x".to_owned()];
        for (bytes, why) in [
            ([DESCRIPTION_VERSION].to_vec(), "cannot be read"),
            (spec().description.encode().unwrap(), "this one is not"),
            (climbing.encode().unwrap(), "../x"),
        ] {
            let error = with_stored(&spec(), &bytes).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }

    #[test]
    fn named_input_files_are_not_listed_as_unnamed() {
        let mut spec = spec();
        let input = |name: &str, source| Input::whole(name, source);
        spec.description.inputs = vec![
            input("a", InputSource::File { file: FileId(1), length: 1, is_executable: false }),
            input("b", InputSource::Tree { tree: FileId(2), length: 1 }),
        ];
        spec.input_files = [3, 1, 2, 0, 3].map(FileId).to_vec();
        assert!(unnamed(&spec).into_iter().eq([FileId(3)]));
    }

    #[test]
    fn only_permanent_errors_are_the_jobs_fault() {
        let block = BlockId(3);
        let not_found = ClientError::Transfer(TransferError::NotFound { block });
        let why = "nobody answers".to_owned();
        let unavailable = ClientError::Transfer(TransferError::Unavailable { block, why });
        assert!(matches!(unreadable("it", &unavailable), InputError::Outage(_)));
        let deep = ClientError::At { path: "a/b".into(), source: Box::new(not_found) };
        let InputError::Job(Cause::InputFailed, text) = unreadable("the input \"x\"", &deep) else {
            panic!("what nobody has may come");
        };
        assert!(text.starts_with("the input \"x\" cannot be fetched: a/b: no storage node"));
    }

    #[test]
    fn inputs_are_read_only() {
        let file = Node::File { file: FileId(1), length: 1 };
        let modified = Some(ModificationTime { seconds: 1, nanoseconds: 2 });
        for (node, mode, shown) in [
            (file.clone(), 0o640, 0o444),
            (file.clone(), 0o755, 0o555),
            (file, 0o010, 0o444),
            (Node::Folder(Folder::default()), 0o700, 0o555),
            (Node::Link { target: b"x".to_vec() }, 0o777, 0o777),
        ] {
            let entry = Entry { name: b"x".to_vec(), mode, modified, node };
            assert_eq!(visible_mode(&entry), shown);
        }
    }
}
