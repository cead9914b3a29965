//! Defines a job as the user specifies it, and checks it locally before anything is stored.
//!
//! The checks exclude facts that only the cluster knows, such as whether a name exists. See
//! `upload.rs` for storing.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use proto::description::{
    Array, FullDescription, IN_START_FOLDER, Input, InputSource, Invalid, JobDescription, Labels,
    Lines, Noop, Options, PROGRAM_VARIABLE, Program, REAL_INPUTS_VARIABLE, Runtime, Start,
    WORKDIR_INPUT,
};
use proto::ids::{FileId, JobId};
use proto::limits;

use super::error::{DraftError, LinesFrom, open_file};
use super::lines::LineIndex;
use super::program::{check_program, check_script};
use super::task_list::{JobTasks, TaskList};
use super::{list, old_outputs, placeholders, table};
use crate::files::named_files::program_in_place;
use crate::files::named_files::{NamedFiles, has, local_start, path_of, script_at, start_of};
use crate::files::tree::{FolderOptions, Links};
use crate::notes::{Code, Notes};
use crate::reuse::ReuseBy;

/// The maximum encoded size of the options in bytes. They are sent inline, with the name, the owner
/// and the limits.
const OPTIONS_BYTES: usize = 3_000;

const MAKEFILES: [&str; 3] = ["Makefile", "makefile", "GNUmakefile"];

const PARTS: &str = "REMUDA_PARTS";

/// A memory limit below this is probably a number of megabytes, as in Slurm.
const TINY_MEMORY_BYTES: u64 = 1 << 20;

/// A job whose program, inputs and lines may still be on this machine.
#[derive(Clone, Debug)]
pub struct Draft {
    /// The other settings: name, environment, outputs and limits. Its runtime, inputs, lines and
    /// array are ignored.
    pub settings: JobDescription,
    /// The work that the tasks execute.
    pub work: Work,
    /// The inputs of the tasks.
    pub inputs: Vec<DraftInput>,
    /// The number of tasks and their parameters.
    pub tasks: Tasks,
}

/// The work that tasks execute.
#[derive(Clone, Debug)]
pub enum Work {
    /// A program of any kind.
    Command {
        program: DraftProgram,
        /// Its arguments; `{index}` and `{line}` are replaced.
        arguments: Vec<Vec<u8>>,
    },
    /// No work, for benchmarks.
    Noop(Noop),
}

/// The location of a program.
#[derive(Clone, Debug)]
pub enum DraftProgram {
    /// On the workers: an absolute path, or a name that the workers look up.
    Installed(Vec<u8>),
    /// On this machine: an executable file, or a script.
    Local(PathBuf),
    /// A script that begins with `#!`.
    Script(Vec<u8>),
}

/// A file or folder that tasks read under `$REMUDA_INPUTS`.
#[derive(Clone, Debug)]
pub struct DraftInput {
    /// Its path under `$REMUDA_INPUTS`, with `/` as the separator.
    pub name: String,
    /// Its source.
    pub from: InputFrom,
    /// For a folder of which each task sees a different entry, the path of that entry, with
    /// `{index}` and `{line}`. Empty otherwise.
    pub entry: String,
}

/// The source of an input.
#[derive(Clone, Debug)]
pub enum InputFrom {
    /// A local file or folder.
    Local(PathBuf),
    /// The target of a name in the cluster, or an entry inside it if the path is not empty.
    Name {
        name: String,
        /// The path inside the target.
        path: Vec<u8>,
    },
    /// A stored file or tree, or an entry inside the tree.
    File {
        file: FileId,
        /// The path inside the tree.
        path: Vec<u8>,
    },
}

/// The tasks of a job.
#[derive(Clone, Debug)]
pub enum Tasks {
    /// An array of numbered tasks.
    Array {
        /// Their numbers.
        array: Array,
        /// The number of tasks.
        count: u64,
    },
    /// One task per line.
    EachLine(LinesFrom),
}

/// The parts of a job that a [`Draft`] has no field for.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Extras {
    /// The options of the description. Checking fills in the columns.
    pub options: Options,
    /// True if the lines are a CSV table.
    pub is_table: bool,
    /// True if a program has made that table, so that its first row is the header and each other a task.
    pub has_exact_rows: bool,
    /// True if every link in a local folder stays a link.
    pub keeps_links: bool,
    /// The `{index}` of the first line.
    pub first_line_index: u64,
    /// The labels. Checking fills in all but the name of a script.
    pub labels: Labels,
    /// Lines that need no reading. They take the place of those in [`Tasks::EachLine`].
    pub list: Option<Arc<TaskList>>,
    /// Further texts with placeholders, whose columns the job uses.
    pub templates: Vec<Vec<u8>>,
    /// A path inside the folder of `--workdir` that its copy leaves out.
    pub left_out: Option<Vec<u8>>,
    /// The hidden entries and keys in that folder that its copy takes.
    pub included: Vec<PathBuf>,
}

impl Extras {
    /// Returns the options for storing an input's local folder.
    pub(super) fn folder_options(&self, input: &DraftInput) -> FolderOptions {
        let links = match input.entry.is_empty() {
            _ if self.keeps_links => Links::Keep,
            true => Links::FollowOutside,
            false => Links::FollowAll,
        };
        let mut options = FolderOptions { links, ..FolderOptions::default() };
        if input.name == WORKDIR_INPUT {
            options.set_workdir(&self.included);
            // With one time for all files, make would keep an outdated target. Other folders stay equal after a `touch`.
            let has_makefile =
                |folder: &Path| MAKEFILES.iter().any(|name| folder.join(name).is_file());
            options.keeps_times =
                matches!(&input.from, InputFrom::Local(folder) if has_makefile(folder));
        }
        options
    }
}

/// A draft that has passed the local checks.
#[derive(Clone, Debug)]
pub struct CheckedDraft {
    pub(super) draft: Draft,
    pub(super) lines: Option<LineIndex>,
    task_count: u64,
    pub(super) extras: Extras,
    notes: Notes,
    tasks: OnceLock<JobTasks>,
    named_files: Option<NamedFiles>,
}

impl CheckedDraft {
    /// Returns the number of tasks.
    #[must_use]
    pub fn task_count(&self) -> u64 {
        self.task_count
    }

    /// Returns warnings for the user about likely mistakes in the lines or the program.
    #[must_use]
    pub fn notes(&self) -> &[String] {
        self.notes.texts()
    }

    /// Returns the same warnings with their kinds.
    #[must_use]
    pub fn notes_with_kinds(&self) -> &Notes {
        &self.notes
    }

    /// Returns the options of the description.
    #[must_use]
    pub fn options(&self) -> &Options {
        &self.extras.options
    }

    /// Returns the labels, for [`Client::label`](crate::Client::label).
    #[must_use]
    pub fn labels(&self) -> &Labels {
        &self.extras.labels
    }

    /// Returns true if every link in a local folder stays a link.
    #[must_use]
    pub fn keeps_links(&self) -> bool {
        self.extras.keeps_links
    }

    /// Returns the tasks with their lines.
    pub fn tasks(&self) -> Result<JobTasks, DraftError> {
        if let Some(tasks) = self.tasks.get() {
            return Ok(tasks.clone());
        }
        let mut list = None;
        if let (Tasks::EachLine(from), Some(index)) = (&self.draft.tasks, &self.lines) {
            let header = self.options().columns.as_ref().map(|_| self.labels().header.clone());
            let text = match from {
                LinesFrom::Memory(text) => text.clone(),
                LinesFrom::Local(path) => std::fs::read(path).map_err(DraftError::ReadLines)?,
            };
            list = Some(TaskList { header, text, offsets: index.offsets.clone() });
        }
        Ok(self
            .tasks
            .get_or_init(|| JobTasks::of(&self.draft.trial(), self.task_count, list))
            .clone())
    }

    /// Returns the start of the first line, without reading the others.
    #[must_use]
    pub fn first_line(&self) -> Option<Vec<u8>> {
        let start = match &self.draft.tasks {
            Tasks::EachLine(LinesFrom::Local(path)) => start_of(path, 4_096),
            Tasks::EachLine(LinesFrom::Memory(text)) => text.iter().take(4_096).copied().collect(),
            Tasks::Array { .. } => return None,
        };
        start.split(|it| *it == b'\n').next().map(<[u8]>::to_vec)
    }

    /// Replaces the UUID of each job that this one waits for or reads.
    pub fn rename_jobs(&mut self, new: impl Fn(JobId) -> JobId) {
        let options = &mut self.extras.options;
        options.after.iter_mut().for_each(|it| it.job = new(it.job));
        options.results.iter_mut().for_each(|it| it.job = new(it.job));
        options.after_each.iter_mut().for_each(|it| *it = new(*it));
    }

    /// Replaces the UUID of each stored input. `None` removes the input.
    pub fn rename_files(&mut self, new: impl Fn(FileId) -> Option<FileId>) {
        self.draft.inputs.retain_mut(|input| match &mut input.from {
            InputFrom::File { file, .. } => new(*file).map(|it| *file = it).is_some(),
            _ => true,
        });
    }

    /// Has the workers give a notice if a program of `--in-place` changes before a task starts.
    pub fn watch_program(&mut self) {
        let program = self.extras.labels.program_in_place;
        self.draft
            .settings
            .environment
            .extend(program.map(|it| (PROGRAM_VARIABLE.into(), it.to_string())));
    }

    /// Returns the text of the program, if the job carries a script.
    #[must_use]
    pub fn script(&self) -> Vec<u8> {
        self.draft.script(local_start(self.options(), self.labels()))
    }

    /// Makes the content of local scripts that the command names by absolute paths a part of the job.
    pub fn count_named_scripts(&mut self) {
        // An image has files of its own at those paths.
        if self.options().has_image && !matches!(self.options().start, Start::InPlace(_)) {
            return;
        }
        let job = self.draft.trial();
        let start = local_start(self.options(), self.labels());
        let mut named = NamedFiles::of(&job, &self.draft.script(start), start);
        for input in &self.draft.inputs {
            if let InputFrom::Local(path) = &input.from {
                named.add_carried(path);
            }
        }
        self.draft.settings.environment.extend(named.variable());
        self.named_files = Some(named);
    }

    /// Sets [`REAL_INPUTS_VARIABLE`].
    pub fn mark_real_inputs(&mut self) {
        self.draft.settings.environment.push((REAL_INPUTS_VARIABLE.into(), "1".into()));
    }

    /// Returns a note on what tasks read outside the job, for a user who gets old results.
    #[must_use]
    pub fn caveat(&self) -> Option<String> {
        self.caveat_with(&[])
    }

    /// Works like [`CheckedDraft::caveat`], for tasks that also get these local files in another way.
    #[must_use]
    pub fn caveat_with(&self, carried: &[&Path]) -> Option<String> {
        let mut named = self.named_files.clone()?;
        carried.iter().for_each(|path| named.add_carried(path));
        if let Work::Command { arguments, .. } = &self.draft.work
            && self.task_count <= ReuseBy::TASKS
        {
            let tasks = self.tasks().ok()?;
            let columns = self.options().columns.as_deref();
            let mut patterns = Vec::from_iter(arguments.iter().map(Vec::as_slice));
            patterns.retain(|it| it.contains(&b'{'));
            patterns.extend(named.reads_line.then_some(&b"{line}"[..]));
            let origins = tasks.origins.iter().cloned().flatten();
            let values = origins.map(|origin| tasks.values(origin, columns));
            named.add_example(values.flat_map(|values| {
                patterns.iter().filter_map(move |it| values.fill(it, usize::MAX))
            }));
        }
        named.caveat()
    }
}

/// The inputs and jobs that were checked may get their UUIDs only later.
impl CheckedDraft {
    pub fn inputs_mut(&mut self) -> &mut Vec<DraftInput> {
        &mut self.draft.inputs
    }

    pub fn options_mut(&mut self) -> &mut Options {
        &mut self.extras.options
    }
}

/// A placeholder for files that are not stored yet, used while a description is checked.
const ANY_FILE: FileId = FileId(u128::MAX);

pub(super) fn full_path(folder: &std::path::Path) -> Option<Vec<u8>> {
    Some(folder.canonicalize().ok()?.into_os_string().into_encoded_bytes())
}

impl Draft {
    /// Returns true if the job has a local program, inputs or lines, and so refers to stored files.
    pub(super) fn names_files(&self) -> bool {
        let is_local = |program: &DraftProgram| matches!(program, DraftProgram::Local(_));
        let has_program = matches!(&self.work, Work::Command { program, .. } if is_local(program));
        has_program || !self.inputs.is_empty() || matches!(self.tasks, Tasks::EachLine(_))
    }

    /// Returns the text of its program, if that is a script which the job carries. `start` is the local
    /// folder in which tasks start.
    fn script(&self, start: Option<&[u8]>) -> Vec<u8> {
        match &self.work {
            Work::Command { program: DraftProgram::Local(path), .. } => script_at(path),
            Work::Command { program: DraftProgram::Script(text), .. } => text.clone(),
            Work::Command { program: DraftProgram::Installed(path), .. } => {
                let inside = start.zip(path.strip_prefix(IN_START_FOLDER));
                inside.map(|it| script_at(&path_of(it.0).join(path_of(it.1)))).unwrap_or_default()
            }
            Work::Noop(_) => Vec::new(),
        }
    }

    /// Creates a single-task job with the default settings.
    #[must_use]
    pub fn new(work: Work) -> Draft {
        Draft {
            settings: JobDescription::new(Runtime::Noop(Noop::default())),
            work,
            inputs: Vec::new(),
            tasks: Tasks::Array { array: Array::default(), count: 1 },
        }
    }

    /// Checks all settings and all local files that the job needs. Reads the lines once.
    ///
    /// # Errors
    /// [`DraftError`] for the first problem.
    pub fn check(self) -> Result<CheckedDraft, DraftError> {
        self.check_with(Extras::default())
    }

    /// Works like [`Draft::check`], for a job with extras.
    ///
    /// # Errors
    /// [`DraftError`] for the first problem.
    pub fn check_with(mut self, mut extras: Extras) -> Result<CheckedDraft, DraftError> {
        if let Tasks::Array { count, .. } = self.tasks
            && !(1..=limits::TASKS_PER_JOB).contains(&count)
        {
            return Err(DraftError::TaskCount { count });
        }
        let trial = self.trial();
        trial.check_replicas()?;
        trial.validate()?;
        extras.options.validate(&trial)?;
        let mut notes = Notes::default();
        notes.push(Code::ScriptText, check_work(&self.work, &extras.labels.program)?);
        for input in &self.inputs {
            if input.entry.contains("{line}") && !matches!(self.tasks, Tasks::EachLine(_)) {
                return Err(DraftError::NoLineForInput { name: input.name.clone() });
            }
            if let InputFrom::Local(path) = &input.from {
                check_input(path)?;
                if !input.entry.is_empty() && !path.is_dir() {
                    let what = "input";
                    let path = path.clone();
                    let found = "not a folder";
                    return Err(DraftError::OtherKind { what, path, found });
                }
            }
        }
        let mut names = vec!["index".to_owned()];
        let lines = self.read_lines(&trial, &mut extras, &mut names, &mut notes)?;
        extras.options.fills_outputs = placeholders::are_in_outputs(&trial, &names);
        notes.push(
            Code::UnfilledPlaceholder,
            placeholders::unfilled(&trial, &extras.options, &names),
        );
        let workdir = self.inputs.iter().find_map(|it| match &it.from {
            InputFrom::Local(folder) if it.name == WORKDIR_INPUT => Some(folder.as_path()),
            _ => None,
        });
        notes.push(Code::OldOutputs, old_outputs::note(&trial.outputs, &extras.options, workdir));
        extras.labels.workdir = workdir.and_then(full_path);
        if !extras.options.results.is_empty() {
            let script = self.script(local_start(&extras.options, &extras.labels));
            let mut texts = placeholders::texts(&trial, &extras.options).into_iter();
            extras.options.reads_parts = has(&script, PARTS) || texts.any(|it| has(it, PARTS));
        }
        extras.labels.program_in_place = program_in_place(&trial.runtime, &extras.options.start);
        if let Work::Command { program: DraftProgram::Local(path), .. } = &self.work {
            extras.labels.program = path.display().to_string();
        }
        if let bytes @ 1..TINY_MEMORY_BYTES = self.settings.memory_bytes {
            let text = format!(
                "the memory limit is {bytes} bytes, in which hardly any program starts; a number \
                 without a unit means bytes, and megabytes are written as {bytes}M"
            );
            notes.push(Code::TinyMemory, [text]);
        }
        let mut task_count = match (&self.tasks, &lines) {
            (Tasks::Array { count, .. }, _) => *count,
            (_, Some(lines)) if lines.line_count > 0 => lines.line_count,
            _ => return Err(DraftError::NoLines),
        };
        trial.check_startable(task_count, lines.as_ref().map(|lines| lines.longest))?;
        if let Some(chosen) = self.settings.retry.as_ref().filter(|it| it.job.is_nil()) {
            if let Some(last) =
                chosen.tasks.last().filter(|it| lines.is_some() && it.end > task_count)
            {
                let text = format!(
                    "--array names line {}, but the lines are 0 to {}",
                    last.end - 1,
                    task_count - 1
                );
                return Err(
                    Invalid::new(text, "--array counts lines from 0, as {index} does").into()
                );
            }
            task_count = chosen.tasks.iter().map(|run| run.end - run.start).sum();
        }
        let settings = FullDescription::new(
            JobDescription::new(Runtime::Noop(Noop::default())),
            &extras.options,
        );
        if !settings.encode().is_ok_and(|it| it.len() <= OPTIONS_BYTES) {
            let text = format!(
                "the job's column names, awaited jobs, folder and byte values take more than {OPTIONS_BYTES} bytes"
            );
            return Err(Invalid::new(
                text,
                "use fewer of them, or pass them in a file with --input",
            )
            .into());
        }
        let (tasks, named_files) = Default::default();
        Ok(CheckedDraft { draft: self, lines, task_count, extras, notes, tasks, named_files })
    }

    /// Reads the list or table and replaces it with its normalized form. Adds its placeholders to
    /// `names`.
    fn read_lines(
        &mut self,
        trial: &JobDescription,
        extras: &mut Extras,
        names: &mut Vec<String>,
        notes: &mut Notes,
    ) -> Result<Option<LineIndex>, DraftError> {
        let Tasks::EachLine(from) = &mut self.tasks else { return Ok(None) };
        let given = std::mem::replace(from, LinesFrom::Memory(Vec::new()));
        names.push("line".to_owned());
        let mut texts = placeholders::texts(trial, &extras.options);
        texts.extend(extras.templates.iter().map(Vec::as_slice));
        let (list, columns) = match extras.list.take() {
            Some(given) => table::take(&given, &texts)?,
            None if extras.is_table => {
                let table = table::read(given, &texts, extras.has_exact_rows)?;
                (table.list, Some((table.names, table.columns)))
            }
            None => (list::read(given)?, None),
        };
        if let Some((header, used)) = columns {
            names.extend(header.iter().filter(|it| !it.is_empty()).cloned());
            names.extend(used.iter().map(|(_, spelling)| spelling.clone()));
            (extras.labels.header, extras.options.columns) = (header, Some(used));
        }
        *from = list.from;
        notes.push(Code::ListText, list.notes);
        Ok(Some(list.index))
    }

    /// Builds the final description, with placeholders for the UUIDs of files that are not stored
    /// yet.
    fn trial(&self) -> JobDescription {
        let runtime = match &self.work {
            Work::Noop(noop) => Runtime::Noop(*noop),
            Work::Command { program, arguments } => {
                let program = match program {
                    DraftProgram::Installed(path) => Program::Path(path.clone()),
                    DraftProgram::Local(_) => Program::File(ANY_FILE),
                    DraftProgram::Script(_) => Program::Inline,
                };
                Runtime::Command { program, arguments: arguments.clone() }
            }
        };
        let input = |input: &DraftInput| {
            let source = match &input.from {
                InputFrom::Name { name, path } if path.is_empty() => {
                    InputSource::Name(name.clone())
                }
                _ if !input.entry.is_empty() => InputSource::Tree { tree: ANY_FILE, length: 0 },
                _ => InputSource::File { file: ANY_FILE, length: 0, is_executable: false },
            };
            Input { name: input.name.clone(), source, entry: input.entry.clone() }
        };
        let (lines, array) = match &self.tasks {
            Tasks::Array { array, .. } => (None, *array),
            Tasks::EachLine(_) => {
                let lines = Lines { text: ANY_FILE, text_length: 0, offsets: ANY_FILE };
                (Some(lines), Array::default())
            }
        };
        let inputs = self.inputs.iter().map(input).collect();
        JobDescription { runtime, inputs, lines, array, ..self.settings.clone() }
    }
}

pub(super) fn check_work(work: &Work, script_name: &str) -> Result<Vec<String>, DraftError> {
    match work {
        Work::Command { program: DraftProgram::Local(path), .. } => check_program(path),
        Work::Command { program: DraftProgram::Script(script), .. } => {
            let name = if script_name.is_empty() { "SCRIPT" } else { script_name };
            let notes = check_script(script, name)?;
            if script.starts_with(b"#!") { Ok(notes) } else { Err(DraftError::NoInterpreter) }
        }
        Work::Command { .. } | Work::Noop(_) => Ok(Vec::new()),
    }
}

fn check_input(path: &Path) -> Result<(), DraftError> {
    let unreadable =
        |source| DraftError::Unreadable { what: "input", path: path.to_owned(), source };
    if std::fs::metadata(path).map_err(unreadable)?.is_dir() {
        return std::fs::read_dir(path).map(|_| ()).map_err(unreadable);
    }
    open_file("input", path).map(|_| ())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn work(program: DraftProgram) -> Work {
        Work::Command { program, arguments: Vec::new() }
    }

    fn installed() -> Draft {
        Draft::new(work(DraftProgram::Installed(b"true".to_vec())))
    }

    #[track_caller]
    fn refused(draft: Draft, says: &str) {
        let error = draft.check().unwrap_err();
        let mut text = error.to_string();
        if let Some(source) = std::error::Error::source(&error) {
            text.push_str(&source.to_string());
        }
        assert!(text.contains(says), "{text}");
    }

    fn write(folder: &Path, name: &str, content: &[u8], mode: u32) -> PathBuf {
        let path = folder.join(name);
        std::fs::write(&path, content).unwrap();
        std::fs::set_permissions(&path, PermissionsExt::from_mode(mode)).unwrap();
        path
    }

    #[test]
    fn local_programs_are_checked() {
        let folder = tempfile::tempdir().unwrap();
        let local = |name, content: &[u8], mode| {
            let path = write(folder.path(), name, content, mode);
            Draft::new(work(DraftProgram::Local(path)))
        };
        assert!(local("script", b"#!/bin/sh\n", 0o755).check().is_ok());
        assert!(local("binary", b"\x7fELF\x02", 0o700).check().is_ok());
        refused(local("text", b"#!/bin/sh\n", 0o644), "is not executable");
        refused(local("other", b"echo hello\n", 0o755), "nor begins with #!");
        refused(local("empty", b"", 0o755), "nor begins with #!");
        let absent = folder.path().join("absent");
        refused(Draft::new(work(DraftProgram::Local(absent))), "No such file");
        let itself = folder.path().to_owned();
        refused(Draft::new(work(DraftProgram::Local(itself))), "is a folder");
        let script = |text: &[u8]| Draft::new(work(DraftProgram::Script(text.to_vec())));
        assert!(script(b"#!/bin/sh\necho").check().is_ok());
        refused(script(b"echo"), "does not begin with #!");
    }

    #[test]
    fn inputs_and_their_paths_are_checked() {
        let folder = tempfile::tempdir().unwrap();
        let path = write(folder.path(), "data", b"1", 0o644);
        let with = |inputs: &[(&str, &Path)]| {
            let input = |(name, path): &(&str, &Path)| DraftInput {
                name: (*name).to_owned(),
                from: InputFrom::Local((*path).to_owned()),
                entry: String::new(),
            };
            Draft { inputs: inputs.iter().map(input).collect(), ..installed() }
        };
        assert!(with(&[("a", &path), ("b/c", folder.path())]).check().is_ok());
        refused(with(&[("a", &folder.path().join("absent"))]), "No such file");
        refused(with(&[("a", Path::new("/dev/null"))]), "is not an ordinary file");
        refused(with(&[("../a", &path)]), "must be a path inside the inputs");
        refused(with(&[("a", &path), ("a", &path)]), "two inputs are named \"a\"");
        refused(with(&[("a", &path), ("a/b", &path)]), "would lie inside the input");
        let entry = |path: &Path, entry: &str| {
            let mut draft = with(&[("a", path)]);
            draft.inputs[0].entry = entry.to_owned();
            draft
        };
        assert!(entry(folder.path(), "{index}").check().is_ok());
        refused(entry(&path, "{index}"), "is not a folder");
        refused(entry(folder.path(), "{line}"), "the tasks have no lines");
        refused(entry(folder.path(), "../{index}"), "must be a path inside the folder");
    }

    #[test]
    fn a_job_has_tasks() {
        let array =
            |count| Draft { tasks: Tasks::Array { array: Array::default(), count }, ..installed() };
        assert_eq!(array(7).check().unwrap().task_count(), 7);
        refused(array(0), "a job has 1 to 4294967296 tasks, not 0");
        refused(array(limits::TASKS_PER_JOB + 1), "not 4294967297");
        let lines = |text: &[u8]| Draft {
            tasks: Tasks::EachLine(LinesFrom::Memory(text.to_vec())),
            ..installed()
        };
        assert_eq!(lines(b"a\nb").check().unwrap().task_count(), 2);
        refused(lines(b""), "there would be no task");
        let folder = tempfile::tempdir().unwrap();
        let path = write(folder.path(), "lines", b"a\nb\nc\n", 0o644);
        let local =
            |path: PathBuf| Draft { tasks: Tasks::EachLine(LinesFrom::Local(path)), ..installed() };
        assert_eq!(local(path).check().unwrap().task_count(), 3);
        refused(local(folder.path().join("absent")), "No such file");
    }
}
