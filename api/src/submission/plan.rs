//! The third step of a submission: reads the rows, and finds every mistake that needs no cluster.

use std::fs::File;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, OnceLock};

use client::named_files::program_in_place;
use client::{Client, Code, InputFrom, LineIndex, Notes, ReuseBy};
use node::text::{is_url, tidy_path};
use proto::description::{
    self, ALL_VISIBLE, Array, CONDA_INPUT, DEFAULT_CPU_MILLI, DEFAULT_UMASK, FOR_GET_VARIABLE,
    FullDescription, IMAGE_INPUT, IN_START_FOLDER, JobDescription, Labels, Noop, OBSERVE_VARIABLE,
    Options, PROGRAM_VARIABLE, REAL_INPUTS_VARIABLE, Retry, Runtime, STDIN_INPUT, THREADS_VARIABLE,
    UMASK_VARIABLE, WORKDIR_INPUT,
};
use proto::ids::JobId;
use proto::limits::TASKS_PER_JOB;
use proto::sentence;
use proto::sentence::Sentence;

use super::dependencies::{Dependencies, ReadResults};
use super::inputs::{JobInput, Origin};
use super::job_plan::{JobPlan, ProgramFrom, Work};
use super::old_outputs;
use super::placeholders::{self, Offer};
use super::program::{check_program, check_work};
use super::read::read;
use super::resolve::{ResolvedCommand, Resolver};
use super::rows::check_same_tasks;
use crate::command::{Command, Identity, Input, Program, Role, Start, Tasks};
use crate::error::{Error, Result};
use crate::fetch::Layout;
use crate::front_end::FrontEnd;
use crate::remote::Import;
use crate::rows::list::PlannedLines;
use crate::rows::{list, read_table, search_path, wanted_names};

/// The maximum encoded size of the options in bytes. They are sent inline, with the name, the owner
/// and the limits.
const OPTIONS_BYTES: usize = 3_000;

/// A memory limit below this is probably a number of megabytes, as in Slurm.
const TINY_MEMORY_BYTES: u64 = 1 << 20;

/// A command that has passed all checks that need no cluster. See [`Command::check`].
#[derive(Clone, Debug)]
pub struct CheckedCommand {
    pub(crate) job: JobPlan,
    pub(crate) dependencies: Dependencies,
    pub(crate) identity: Identity,
    pub(crate) notes: Notes,
    pub(crate) front_end: FrontEnd,
    /// Keeps the temporary file of the standard input open.
    _stdin_file: Option<Arc<File>>,
    /// Keeps the finished imports on storage while the rest of the flow is uploaded.
    pub(super) protecting: Option<Arc<Client>>,
    /// The local file of its lines.
    pub(super) list: Option<PathBuf>,
}

impl CheckedCommand {
    /// Returns the number of tasks.
    #[must_use]
    pub fn task_count(&self) -> u64 {
        self.job.task_count
    }

    /// Returns warnings for people about likely mistakes in the program or the lines.
    #[must_use]
    pub fn notes(&self) -> &[String] {
        self.notes.texts()
    }

    /// Returns its tasks, and the notes on them.
    #[doc(hidden)]
    pub fn tasks(&self) -> Result<(client::JobTasks, &Notes)> {
        Ok((self.job.tasks()?, &self.notes))
    }
}

/// # Checking
impl Command {
    /// Checks the settings and the local files, as a submission does first. This blocks while it
    /// reads the lines.
    pub fn check(&self) -> Result<CheckedCommand> {
        Resolver::default().resolve(read(self)?)?.plan()
    }
}

impl ResolvedCommand {
    pub(super) fn plan(self) -> Result<CheckedCommand> {
        let command = &self.command;
        let mut checked = self.check().map_err(|error| command.own_error(error))?;
        checked.notes.reword(|text| match command.origin.as_str() {
            "" => command.front_end.spell(&text).into(),
            origin => format!("{origin}: {text}").into(),
        });
        Ok(checked)
    }

    fn check(&self) -> Result<CheckedCommand> {
        let command = &self.command;
        let mut notes = command.notes.clone();
        let mut job = self.job_without_tasks(&mut notes)?;
        job.inputs.iter().try_for_each(JobInput::check_local)?;
        self.set_tasks(&mut job, &mut notes)?;
        self.check_followers()?;
        notes.append(&self.set_placeholders(&mut job)?);
        check_description(&job, &mut notes)?;
        self.read_row_files(&mut job, &mut notes)?;
        self.prepare_for_reuse(&mut job, &mut notes)?;
        // Jobs without reuse get it too, because a later one may take their results.
        let had_links = job.inputs.iter().any(|input| !input.entry.is_empty())
            || !job.options.results.is_empty();
        if had_links && command.role == Role::Job {
            job.settings.environment.push((REAL_INPUTS_VARIABLE.into(), "1".into()));
        }
        if !command.layouts.is_empty() {
            crate::fetch::check_layouts(&command.layouts, &job.tasks()?)?;
        }
        for followed in &self.followed {
            check_same_tasks(&job.tasks()?, &followed.tasks, &followed.name)?;
        }
        command.add_notes(&job, &mut notes)?;
        Ok(CheckedCommand {
            job,
            dependencies: self.dependencies.clone(),
            identity: command.identity,
            notes,
            front_end: command.front_end,
            _stdin_file: command.stdin_file.clone(),
            protecting: None,
            list: self.list.clone(),
        })
    }

    fn job_without_tasks(&self, notes: &mut Notes) -> Result<JobPlan> {
        let command = &self.command;
        if !command.included.is_empty() && !matches!(command.start, Start::CopyOf(_)) {
            return Err(Error::invalid(sentence!([include, workdir], "{include} needs {workdir}"))
                .with_hint(sentence!([input], "give tasks a single file with {input}")));
        }
        let work = self.work(notes)?;
        notes.push(Code::ScriptText, check_work(&work, &command.script_name)?);
        let mut settings = JobDescription::new(Runtime::Noop(Noop::default()));
        let mut options = Options::default();
        self.set_fields(&mut settings, &mut options)?;
        self.set_variables(&mut settings, &mut options);
        let mut inputs = self.inputs(&mut options)?;
        self.set_start(&mut inputs, &mut options)?;
        // The jobs of the same file get their UUIDs later, and none has a longer encoding than this.
        self.dependencies.write(&mut options, |_| JobId(u128::MAX));
        let mut labels = Labels::default();
        labels.program = match &work {
            Work::Command { program: ProgramFrom::Local(path), .. } => path.display().to_string(),
            _ => command.script_name.clone(),
        };
        labels.workdir = inputs.iter().find_map(JobInput::local_workdir).and_then(full_path);
        labels.program_in_place = program_in_place(&work.runtime(), &options.start);
        Ok(JobPlan {
            settings,
            work,
            inputs,
            lines: None,
            options,
            labels,
            task_count: 1,
            accepts: command.accepts,
            keeps_links: command.keeps_links,
            included: command.included.clone(),
            left_out: None,
            loaded: OnceLock::new(),
        })
    }

    /// Reads the list or table, or else sets the array.
    fn set_tasks(&self, job: &mut JobPlan, notes: &mut Notes) -> Result<()> {
        let command = &self.command;
        let lines = match (&command.tasks, command.step) {
            (Tasks::One, None) => return Ok(()),
            (&Tasks::Array { first, last }, None | Some(1..)) => {
                let step = command.step.unwrap_or(1);
                job.settings.array = Array { first, step };
                return self.set_count(job, ((last - first) / step).saturating_add(1));
            }
            (_, Some(_)) => return Err(Error::invalid("a step needs an array, and is at least 1")),
            (Tasks::List(list), None) => PlannedLines::Memory(list.clone()),
            (Tasks::Lines(source), None) => {
                let (lines, remarks) = list::read(source.clone())?;
                notes.push(Code::ListText, remarks);
                lines
            }
            (Tasks::Table(source), None) => {
                let description = job.description();
                let paths = job.options.path_templates(&description).map(String::from);
                let paths =
                    paths.chain(row_templates(job)).chain(command.layouts.iter().map(Layout::text));
                let wanted = wanted_names(&description.runtime.words(), paths);
                PlannedLines::Memory(read_table(source.clone(), &wanted)?.into())
            }
        };
        let count = lines.index().line_count;
        if count == 0 {
            return Err(Error::invalid("the file of lines is empty: there would be no task"));
        } else if count > LineIndex::LINES {
            return Err(Error::invalid(format!(
                "the file of lines has more than {} lines",
                LineIndex::LINES
            ))
            .with_hint("split it into several jobs"));
        }
        job.settings.array = Array { first: command.first_line_index, step: 1 };
        job.lines = Some(lines);
        self.set_count(job, count)
    }

    /// Takes the number of tasks among which the command may choose.
    fn set_count(&self, job: &mut JobPlan, count: u64) -> Result<()> {
        let all = 0..count;
        let chosen = self.command.chosen.as_deref().unwrap_or(std::slice::from_ref(&all));
        if let Some(beyond) = chosen.last().filter(|range| range.end > count) {
            let named = beyond.end - 1;
            let last = count - 1;
            if job.lines.is_none() {
                return Err(Error::invalid(format!("the positions of the array are 0 to {last}")));
            }
            return Err(Error::invalid(sentence!(
                [array],
                "{array} names line {named}, but the lines are 0 to {last}"
            ))
            .with_hint(sentence!([array], "{array} counts lines from 0, as {{index}} does")));
        } else if count > TASKS_PER_JOB {
            return Err(Error::invalid(format!(
                "a job has 1 to {TASKS_PER_JOB} tasks, not {count}"
            )));
        }
        job.task_count = chosen.iter().map(|range| range.end - range.start).sum();
        Ok(())
    }

    fn set_placeholders(&self, job: &mut JobPlan) -> Result<Notes> {
        let description = job.description();
        if self.command.role == Role::Step {
            return Ok(Notes::default());
        }
        let header = match &job.lines {
            Some(PlannedLines::Memory(list)) => list.header.as_deref(),
            _ => None,
        };
        let offer = Offer {
            header,
            has_lines: job.lines.is_some(),
            has_rows: !matches!(self.command.tasks, Tasks::One),
            row_templates: row_templates(job).collect(),
            is_prefilled: self.command.role == Role::Prefilled,
        };
        job.labels.header = header.unwrap_or_default().to_vec();
        placeholders::resolve(&description, &mut job.options, &offer)
    }

    /// Finds the files that the rows name.
    fn read_row_files(&self, job: &mut JobPlan, notes: &mut Notes) -> Result<()> {
        if job.options.row_inputs.is_empty() {
            return Ok(());
        }
        let tasks = job.tasks()?;
        let mut empty_rows = Vec::new();
        for input in &mut job.inputs {
            if let Origin::Rows(rows) = &mut input.origin {
                rows.read_cells(&self.command, &tasks, &job.options)?;
                empty_rows.push(rows.empty_rows());
            }
        }
        // One empty cell among several is an optional input.
        let without_files =
            empty_rows.into_iter().reduce(|one, other| &one & &other).unwrap_or_default();
        if let Some(first) = without_files.first() {
            let text = format!(
                "{} rows name no file at all, and run without the input {}; the first is row {}",
                without_files.len(),
                node::text::first_few(job.options.row_inputs.iter().cloned().collect()),
                first + 1
            );
            notes.push(Code::MissingEntry, [text]);
        }
        Ok(())
    }

    /// Makes the programs that a job names, but does not carry, a part of its content.
    fn prepare_for_reuse(&self, job: &mut JobPlan, notes: &mut Notes) -> Result<()> {
        match self.command.identity {
            Identity::Random | Identity::Given(_) if self.command.accepts => {
                return Err(Error::invalid(sentence!([accept, reuse], "{accept} needs {reuse}")));
            }
            Identity::Random | Identity::Given(_) => return Ok(()),
            Identity::OfTasks(_) => self.check_reuse_of_tasks(job, notes)?,
            Identity::OfContent if matches!(self.command.start, Start::InPlace(_)) => {
                // The workers give a notice if it changes before a task starts.
                let program = job.labels.program_in_place;
                job.settings
                    .environment
                    .extend(program.map(|it| (PROGRAM_VARIABLE.into(), it.to_string())));
            }
            Identity::OfContent => {}
        }
        if !matches!(self.command.program, Program::Noop(_)) {
            job.settings.environment.push((OBSERVE_VARIABLE.to_owned(), "1".to_owned()));
        }
        if self.command.front_end != FrontEnd::Http {
            job.count_named_scripts();
        }
        Ok(())
    }

    fn check_followers(&self) -> Result<()> {
        let Dependencies { after_each, results, .. } = &self.dependencies;
        let reads_other_tasks = |input: &&ReadResults| {
            after_each.contains(&input.job) && input.path.split('/').next() != Some("{task}")
        };
        let Some(input) = results.iter().find(reads_other_tasks) else { return Ok(()) };
        let text = sentence!(
            [after_each],
            "the input {:?} reads other tasks than its own of a job of {after_each}",
            input.name
        );
        Err(Error::invalid(text).with_hint("write job:JOB/{task}/PATH, or wait with --after"))
    }

    fn check_reuse_of_tasks(&self, job: &mut JobPlan, notes: &mut Notes) -> Result<()> {
        let refuse = |why: Sentence, hint: Sentence| {
            Err(Error::invalid(sentence!([reuse], "{reuse} of single tasks ") + why)
                .with_hint(hint))
        };
        if job.task_count > ReuseBy::TASKS {
            return refuse(
                format!("takes a job of at most {}", ReuseBy::TASKS).into(),
                "make several jobs of it".into(),
            );
        } else if self.command.name.as_deref().unwrap_or_default().is_empty() {
            return refuse(
                "compares with the earlier jobs of the same name".into(),
                "give the job a --name".into(),
            );
        } else if matches!(self.command.start, Start::InPlace(_)) {
            return refuse(
                sentence!([in_place], "cannot compare the files of {in_place}"),
                sentence!([workdir, input], "use {workdir} or {input}"),
            );
        } else if job.options.has_access {
            return refuse(
                sentence!([access], "cannot compare what tasks read with {access}"),
                sentence!([input], "pass that with {input}"),
            );
        }
        // The list changes with each new row, which would make all tasks differ.
        if let (Start::CopyOf(folder), Some(list)) = (&self.command.start, &self.list)
            && let (Ok(folder), Ok(real)) = (folder.canonicalize(), list.canonicalize())
            && let Ok(inside) = real.strip_prefix(folder)
        {
            job.left_out = Some(inside.as_os_str().as_bytes().to_vec());
            let text = sentence!(
                [workdir],
                "the copy of {workdir} lacks {}, so that tasks can be reused",
                list.display()
            );
            notes.push(Code::ListLeftOut, [text]);
        }
        Ok(())
    }

    fn work(&self, notes: &mut Notes) -> Result<Work> {
        let program = match &self.command.program {
            Program::Missing => {
                return Err(Error::invalid("the job has no program").with_hint(
                    "name a program and its arguments: remuda submit [FLAGS] -- PROGRAM [ARGS]",
                ));
            }
            Program::Noop(noop) => return Ok(Work::Noop(*noop)),
            Program::Script(script) => ProgramFrom::Script(script.clone()),
            Program::Path(path) => self.find_program(path, notes)?,
        };
        let arguments =
            self.command.arguments.iter().map(|word| word.as_bytes().to_vec()).collect();
        Ok(Work::Command { program, arguments })
    }

    fn find_program(&self, program: &Path, notes: &mut Notes) -> Result<ProgramFrom> {
        let bytes = program.as_os_str().as_bytes();
        let Some(path) = self.command.local_program() else {
            return match self.command.uploads_program {
                true => look_up(program).map(ProgramFrom::Local),
                false => Ok(ProgramFrom::Installed(bytes.to_vec())),
            };
        };
        let is_in_place = matches!(self.command.start, Start::InPlace(_));
        let is_in_copy = matches!(self.command.start, Start::CopyOf(_))
            && program.components().all(|part| part != Component::ParentDir);
        if self.command.uploads_program || !(is_in_place || is_in_copy) {
            return Ok(ProgramFrom::Local(path));
        }
        // A job that this one waits for may still create the program in a shared folder.
        if path.exists() || !is_in_place || self.dependencies.after.is_empty() {
            notes.push(Code::ScriptText, check_program(&path)?);
        }
        Ok(ProgramFrom::Installed([IN_START_FOLDER, &tidy_path(bytes)].concat()))
    }

    fn set_fields(&self, job: &mut JobDescription, options: &mut Options) -> Result<()> {
        self.command.settings.apply(job, options);
        for pattern in &mut job.outputs {
            if is_url(pattern.as_bytes()) {
                let text =
                    sentence!([output], "{output} takes a pattern of files, not the URL {pattern}");
                let hint =
                    "export them when the job is done: remuda get job:JOB s3://BUCKET/PREFIX/";
                return Err(Error::invalid(text).with_hint(hint).about("outputs"));
            }
            *pattern = match Path::new(pattern) == Path::new(".") {
                true => "*".to_owned(),
                false => String::from_utf8_lossy(&tidy_path(pattern.as_bytes())).into_owned(),
            };
        }
        options.is_transfer = self.command.is_transfer;
        if self.command.is_question {
            job.mark_as_question();
        }
        job.name = self.command.name.clone().unwrap_or_default();
        job.retry = self.command.chosen.clone().map(|tasks| Retry { job: JobId(0), tasks });
        job.owner = self.command.owner.clone().unwrap_or_else(client::owner::of_this_process);
        Ok(())
    }

    /// Sets the environment.
    fn set_variables(&self, job: &mut JobDescription, options: &mut Options) {
        for (name, value) in self.command.variables.iter().cloned() {
            match value.into_string() {
                Ok(value) => job.environment.push((name, value)),
                Err(value) => options.byte_variables.push((name, value.into_vec())),
            }
        }
        let mut patterns =
            Vec::from_iter(self.command.layouts.iter().filter_map(Layout::candidate_pattern));
        // A job under a given UUID may be submitted again, with or without `--get`, and must then be equal.
        let is_fixed = matches!(self.command.identity, Identity::Given(_))
            || matches!(self.command.program, Program::Noop(_));
        if !patterns.is_empty() && !is_fixed {
            // By this, reuse knows that the job has the files for any other `--get`.
            if options.keeps_all_files(&job.outputs) {
                patterns.push(ALL_VISIBLE.to_owned());
            }
            job.environment.push((FOR_GET_VARIABLE.to_owned(), patterns.join("\n")));
        }
        let mask = self.command.umask.unwrap_or_else(client::owner::umask);
        // Workers derive the thread count from any other number of CPUs, but cannot tell 1 from the
        // default.
        let threads =
            (self.command.settings.cpu_milli() == Some(DEFAULT_CPU_MILLI)).then(|| "1".to_owned());
        let umask = (mask != DEFAULT_UMASK).then(|| format!("{mask:03o}"));
        for (name, value) in [(THREADS_VARIABLE, threads), (UMASK_VARIABLE, umask)] {
            let is_free = !matches!(self.command.program, Program::Noop(_))
                && self.command.variables.iter().all(|(given, _)| given != name);
            if is_free && let Some(value) = value {
                job.environment.push((name.to_owned(), value));
            }
        }
    }

    fn inputs(&self, options: &mut Options) -> Result<Vec<JobInput>> {
        if let Some(Input::Local(path)) = &self.command.stdin
            && path.is_dir()
        {
            return Err(Error::invalid(sentence!(
                [stdin],
                "{stdin} {} is a folder, not a file",
                path.display()
            )));
        }
        let Command { inputs, stdin, image, conda, .. } = &self.command;
        options.has_stdin = stdin.is_some();
        options.has_image = image.is_some();
        options.has_conda = conda.is_some();
        let mut planned = Vec::new();
        let mut add = |name: &str, input: &Input, software: Option<Import>| {
            let found = match software {
                Some(import) => Some(JobInput::whole(name, Origin::Import(import.into()))),
                None => input.plan(name, self.command.braces_in(name))?,
            };
            if found.is_none() && options.is_software(name) {
                return Err(Error::invalid("the outputs of a job need a name to be an image")
                    .with_hint("remuda put job:JOB/TASK/PATH NAME"));
            } else if let Some(JobInput { name, origin: Origin::Rows(_), .. }) = &found {
                options.row_inputs.insert(name.clone());
            }
            planned.extend(found);
            Ok(())
        };
        for (name, input) in inputs {
            add(name, input, None)?;
        }
        if let Some(stdin) = stdin {
            add(STDIN_INPUT, stdin, None)?;
        }
        if let Some(image) = image {
            add(IMAGE_INPUT, image, image.image_import()?)?;
        }
        if let Some(conda) = conda {
            add(CONDA_INPUT, conda, conda.conda_import()?)?;
        }
        Ok(planned)
    }

    /// Sets the folder in which tasks start.
    fn set_start(&self, inputs: &mut Vec<JobInput>, options: &mut Options) -> Result<()> {
        options.start = match &self.command.start {
            Start::Scratch => description::Start::Scratch,
            Start::InPlace(folder) => {
                let folder = folder.clone().map_or_else(current_folder, Ok)?;
                description::Start::InPlace(folder.into_os_string().into_vec())
            }
            Start::CopyOf(folder) if folder.is_dir() => {
                let from = InputFrom::Local(folder.clone());
                inputs.push(JobInput::whole(WORKDIR_INPUT, Origin::Files(from)));
                description::Start::Workdir
            }
            Start::Mirror(plan) => {
                options.mirror = Some(plan.clone());
                description::Start::Scratch
            }
            Start::CopyOf(other) => {
                return Err(Error::invalid(sentence!(
                    [workdir],
                    "{workdir} {} is not a folder",
                    other.display()
                )));
            }
        };
        Ok(())
    }
}

/// Returns the paths of the inputs that the rows name.
fn row_templates(job: &JobPlan) -> impl Iterator<Item = String> {
    job.inputs.iter().filter_map(|input| match &input.origin {
        Origin::Rows(rows) => Some(String::from_utf8_lossy(&rows.template).into_owned()),
        _ => None,
    })
}

/// Fails if no master would accept the job, or no worker could start its tasks.
fn check_description(job: &JobPlan, notes: &mut Notes) -> Result<()> {
    let description = job.description();
    description.check_replicas()?;
    description.validate()?;
    job.options.validate(&description)?;
    let index = job.lines.as_ref().map(PlannedLines::index);
    description.check_startable(
        index.map_or(job.task_count, |it| it.line_count),
        index.map(|it| it.longest),
    )?;
    let only_options =
        FullDescription::new(JobDescription::new(Runtime::Noop(Noop::default())), &job.options);
    if !only_options.encode().is_ok_and(|bytes| bytes.len() <= OPTIONS_BYTES) {
        let text = format!(
            "the job's column names, awaited jobs, folder and byte values take more than {OPTIONS_BYTES} bytes"
        );
        return Err(Error::invalid(text).with_hint(sentence!(
            [input],
            "use fewer of them, or pass them in a file with {input}"
        )));
    }
    let workdir = job.inputs.iter().find_map(JobInput::local_workdir);
    notes.push(Code::OldOutputs, old_outputs::note(&description.outputs, &job.options, workdir));
    if let bytes @ 1..TINY_MEMORY_BYTES = description.memory_bytes {
        let text = format!(
            "the memory limit is {bytes} bytes, in which hardly any program starts; a number \
             without a unit means bytes, and megabytes are written as {bytes}M"
        );
        notes.push(Code::TinyMemory, [text]);
    }
    Ok(())
}

pub(super) fn full_path(folder: &Path) -> Option<Vec<u8>> {
    Some(folder.canonicalize().ok()?.into_os_string().into_encoded_bytes())
}

/// Searches `PATH` for a local program, as a shell would.
fn look_up(program: &Path) -> Result<PathBuf> {
    let paths = std::env::var_os("PATH").unwrap_or_default();
    search_path(&paths, program).ok_or_else(|| {
        Error::invalid(format!("there is no program {program:?} on this machine's PATH"))
            .with_hint(sentence!([upload], "without {upload}, each worker searches its own PATH"))
    })
}

/// Returns the current folder as the shell names it, because the target of a link such as `/home`
/// differs between machines.
fn current_folder() -> Result<PathBuf> {
    let real = std::env::current_dir()
        .map_err(|error| Error::cannot("find the current folder", &error))?;
    let named = std::env::var_os("PWD").map(PathBuf::from);
    Ok(named
        .filter(|path| path.is_absolute() && path.canonicalize().is_ok_and(|target| target == real))
        .unwrap_or(real))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::options::Limits;

    #[test]
    fn tasks_are_counted_or_refused() {
        let count = |change: fn(&mut Command) -> &mut Command| {
            change(&mut Command::new("true")).check().ok().map(|it| it.task_count())
        };
        assert_eq!(count(|it| it.array(0..100)), Some(100));
        assert_eq!(count(|it| it.array(10..=20).step(5)), Some(3));
        assert_eq!(count(|it| it.array(..9).only([0..2, 7..9])), Some(4));
        assert_eq!(count(|it| it.lines(["1", "2"])), Some(2));
        assert_eq!(count(|it| it.numbers("5,1-3")), Some(4));
        assert_eq!(count(|it| it.numbers("0,2").lines(["a", "b", "c"])), Some(2));
        assert_eq!(count(|it| it.lines(["one\ntwo", "three", ""])), Some(3));
        assert_eq!(count(|it| it.lines(["one", "\x1a"])), Some(2));
        let wrong: [fn(&mut Command) -> &mut Command; 10] = [
            |it| it.array(5..5),
            |it| it.array(5..),
            |it| it.array(..=u64::MAX),
            |it| it.array(..9).step(0),
            |it| it.array(..9).only([0..2, 7..10]),
            |it| it.lines([""; 0]),
            |it| it.lines(["a\0b"]),
            |it| it.cpus(f64::NAN),
            |it| it.cpus(-1.0),
            |it| it.memory(0),
        ];
        assert_eq!(wrong.map(count), [None; 10]);
    }

    #[test]
    fn local_programs_and_inputs_are_checked() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, content: &[u8], mode| {
            let path = folder.path().join(name);
            std::fs::write(&path, content).unwrap();
            std::fs::set_permissions(&path, PermissionsExt::from_mode(mode)).unwrap();
            path
        };
        let is_program = |path: &Path| Command::new(path).upload_program(true).check().is_ok();
        assert!(is_program(&write("script", b"#!/bin/sh\n", 0o755)));
        assert!(is_program(&write("binary", b"\x7fELF\x02", 0o700)));
        let data = write("data", b"#!/bin/sh\n", 0o644);
        let absent = folder.path().join("absent");
        for wrong in [
            &data,
            &write("other", b"echo\n", 0o755),
            &write("empty", b"", 0o755),
            &absent,
            folder.path(),
        ] {
            assert!(!is_program(wrong), "{wrong:?}");
        }
        assert!(Command::script("echo").check().is_err());

        let are_inputs = |inputs: &[(&str, &Path)]| {
            let mut command = Command::new("true");
            inputs
                .iter()
                .fold(&mut command, |it, (name, path)| it.input(*name, path))
                .check()
                .is_ok()
        };
        assert!(are_inputs(&[
            ("a", &data),
            ("b/c", folder.path()),
            ("d", &folder.path().join("{index}"))
        ]));
        let wrong: [&[(&str, &Path)]; 7] = [
            &[("a", &absent)],
            &[("a", Path::new("/dev/null"))],
            &[("../a", &data)],
            &[("a", &data), ("a", &data)],
            &[("a", &data), ("a/b", &data)],
            &[("a", &data.join("{index}"))],
            &[("a", &folder.path().join("{line}"))],
        ];
        assert_eq!(wrong.map(are_inputs), [false; 7]);
    }

    #[test]
    fn a_job_has_the_new_filling_only_if_that_differs() {
        let table: &[(&[&str], Option<bool>)] = &[
            (&["echo", "{f}", "{index}", "{line}"], Some(false)),
            (&["sh", "-c", "echo {index} | awk '{print}'"], Some(false)),
            (&["sh", "-c", "{f}"], Some(false)),
            (&["sh", "-c", "echo {f}"], Some(true)),
            (&["echo", "{f/.}"], Some(true)),
            (&["echo", r"\{g}"], Some(true)),
            (&["find", "{f}", "-exec", "rm", "{}", ";"], Some(false)),
            (&["echo", "{g}"], None),
            (&["echo", "{}"], None),
            (&["echo", "{input:f}"], None),
            (&["sh", "-c", "echo ${f}"], None),
            (&["python3", "-c", "f = 1; print(f'{f}')"], None),
        ];
        for (words, quotes_values) in table {
            let checked = Command::of_words(None, words).table_in("f\na\n").check();
            assert_eq!(
                checked.ok().map(|it| it.job.options.quotes_values),
                *quotes_values,
                "{words:?}"
            );
        }
    }

    #[test]
    fn a_script_over_http_names_nothing_of_this_machine() {
        let check = |flags: &str| {
            let mut command = Command::script(format!("#!/bin/sh\n#REMUDA {flags}\n"));
            command.written_by(FrontEnd::Http, None).directives(true).check()
        };
        assert!(
            check("--cpus 2 --env A=b --input name:a --input s3://a/b --image docker://a").is_ok()
        );
        for flags in [
            "--input /etc/hostname",
            "--input /absent/..",
            "--each-file /etc/*",
            "--stdin /etc/hostname",
            "--stdin -",
            "--each-line /etc/hostname",
            "--table /etc/hostname",
            "--env PATH",
            "--image /etc",
            "--conda /etc/hostname",
            "--workdir /etc",
            "--in-place",
        ] {
            let error = check(flags).unwrap_err().to_string();
            assert!(error.contains("your machine"), "{flags}: {error}");
        }
    }

    #[test]
    fn a_resource_that_a_script_names_twice_is_refused_unless_it_is_replaced() {
        let mut command = Command::script("#!/bin/sh\n#REMUDA --resource gpu=1 --resource gpu=2\n");
        assert_eq!(command.directives(true).check().unwrap_err().option(), Some("resources"));
        let plan =
            command.limits(Limits::new().resource("gpu", 3)).check().unwrap().plan().unwrap();
        assert_eq!(plan.resources["gpu"], 3);
    }

    #[test]
    fn messages_name_an_option_as_their_reader_does() {
        let error = |reader| {
            let mut command = Command::new("true");
            let error = command.written_by(reader, None).output("s3://a/b").check().unwrap_err();
            assert_eq!(error.option(), Some("outputs"));
            error.to_string()
        };
        assert!(error(FrontEnd::Flags).starts_with("--output takes"));
        assert!(error(FrontEnd::Rust).starts_with("`output` takes"));
        assert!(error(FrontEnd::Python).starts_with("`outputs` takes"));
    }
}
