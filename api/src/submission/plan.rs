//! The third step of a submission: builds the client's draft, and finds every mistake that needs no cluster.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use client::{
    CheckedDraft, Client, Code, Draft, DraftInput, DraftProgram, Extras, InputFrom, LinesFrom,
    Notes, ReuseBy, Work,
};
use node::text::{is_url, tidy_path};
use proto::description::{
    self, ALL_VISIBLE, Array, CONDA_INPUT, DEFAULT_CPU_MILLI, DEFAULT_UMASK, FOR_GET_VARIABLE,
    IMAGE_INPUT, IN_START_FOLDER, JobDescription, Options, Retry, STDIN_INPUT, THREADS_VARIABLE,
    UMASK_VARIABLE, WORKDIR_INPUT, input_placeholder,
};
use proto::ids::{FileId, JobId};

use super::dependencies::{Dependencies, ReadResults};
use super::file_patterns::search_path;
use super::inputs::{Drafted, PendingInput, PendingSource};
use super::read::read;
use super::resolve::{ResolvedCommand, Resolver};
use super::rows::{check_same_tasks, input_placeholders};
use crate::command::{Command, Identity, Input, Program, Start, Tasks};
use crate::error::{Error, Result};
use crate::fetch::Layout;
use crate::front_end::FrontEnd;

/// Each has the place that it will have among the inputs. A job under a given UUID must keep their order.
type PendingInputs = BTreeMap<usize, PendingInput>;

/// A command that has passed all checks that need no cluster. See [`Command::check`].
#[derive(Clone, Debug)]
pub struct CheckedCommand {
    /// It lacks the dependencies and the pending inputs until they have UUIDs.
    pub(crate) draft: CheckedDraft,
    pub(crate) dependencies: Dependencies,
    pub(crate) pending: PendingInputs,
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
        self.draft.task_count()
    }

    /// Returns warnings for people about likely mistakes in the program or the lines.
    #[must_use]
    pub fn notes(&self) -> &[String] {
        self.notes.texts()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn coded_notes(&self) -> &Notes {
        &self.notes
    }

    /// Returns the job in the form of package `client`.
    #[doc(hidden)]
    pub fn draft(&mut self) -> &mut CheckedDraft {
        &mut self.draft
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

/// Checks a draft as it will be with all its inputs and dependencies.
fn check_complete(
    mut draft: Draft,
    mut extras: Extras,
    pending: &PendingInputs,
    dependencies: &Dependencies,
) -> Result<CheckedDraft> {
    // The check measures the description, so it gets the longest encoding for each UUID that is yet to come.
    const LONGEST: u128 = u128::MAX;
    dependencies.write(&mut extras.options, |_| JobId(LONGEST));
    for (position, input) in pending {
        draft.inputs.insert(*position, input.stored_as(FileId(LONGEST)));
    }
    let mut checked = draft.check_with(extras)?;
    Dependencies::default().write(checked.options_mut(), |_| JobId(LONGEST));
    for position in pending.keys().rev() {
        checked.inputs_mut().remove(*position);
    }
    Ok(checked)
}

impl ResolvedCommand {
    pub(super) fn plan(self) -> Result<CheckedCommand> {
        let command = &self.command;
        let mut checked = self.check().map_err(|error| command.own_error(error))?;
        checked.notes.reword(|text| match command.origin.as_str() {
            "" => command.front_end.spell(text),
            origin => format!("{origin}: {text}"),
        });
        Ok(checked)
    }

    fn check(&self) -> Result<CheckedCommand> {
        let command = &self.command;
        let mut notes = command.notes.clone();
        let mut draft = Draft::new(self.work(&mut notes)?);
        let mut extras = Extras::default();
        extras.is_table = command.has_table();
        extras.keeps_links = command.keeps_links;
        if !command.included.is_empty() && !matches!(command.start, Start::CopyOf(_)) {
            return Err(Error::invalid("--include needs --workdir")
                .with_hint("give tasks a single file with --input"));
        }
        extras.included.clone_from(&command.included);
        extras.first_line_index = command.first_line_index;
        extras.has_exact_rows = command.has_exact_rows;
        extras.labels.program.clone_from(&command.script_name);
        self.set_fields(&mut draft.settings, &mut extras.options)?;
        self.set_variables(&mut draft.settings, &mut extras.options);
        draft.tasks = self.draft_tasks()?;
        let mut pending = self.set_inputs(&mut draft, &mut extras.options)?;
        self.set_start(&mut draft, &mut extras.options)?;
        self.set_for_single_tasks(&draft, &mut extras, &pending, &mut notes)?;

        let mut draft = check_complete(draft, extras, &pending, &self.dependencies)?;
        let mut empty_rows = Vec::new();
        let mut names = Vec::new();
        for input in pending.values_mut() {
            if let PendingSource::Rows(rows) = &mut input.source {
                rows.read_cells(command, &draft)?;
                empty_rows.push(rows.empty_rows());
                names.push(rows.name.clone());
            }
        }
        // One empty cell among several is an optional input.
        let without_files =
            empty_rows.into_iter().reduce(|one, other| &one & &other).unwrap_or_default();
        if let Some(first) = without_files.first() {
            notes.push(
                Code::MissingEntry,
                [format!(
                    "{} rows name no file at all, and run without the input {}; the first is row {}",
                    without_files.len(),
                    node::text::first_few(names),
                    first + 1
                )],
            );
        }
        notes.append(draft.notes_with_kinds());
        self.prepare_for_reuse(&mut draft, &mut notes)?;
        if !command.layouts.is_empty() {
            crate::fetch::check_layouts(&command.layouts, &draft.tasks()?)?;
        }
        for followed in &self.followed {
            check_same_tasks(&draft.tasks()?, &followed.tasks, &followed.name)?;
        }
        command.add_notes(&draft, &mut notes)?;
        Ok(CheckedCommand {
            draft,
            dependencies: self.dependencies.clone(),
            pending,
            identity: command.identity,
            notes,
            front_end: command.front_end,
            _stdin_file: command.stdin_file.clone(),
            protecting: None,
            list: self.list.clone(),
        })
    }

    /// Makes the programs that a job names, but does not carry, a part of its content.
    fn prepare_for_reuse(&self, draft: &mut CheckedDraft, notes: &mut Notes) -> Result<()> {
        match self.command.identity {
            Identity::Random | Identity::Given(_) => return Ok(()),
            Identity::OfTasks(_) if draft.task_count() > ReuseBy::TASKS => {
                let text =
                    format!("--reuse compares single tasks in a job of at most {}", ReuseBy::TASKS);
                return Err(Error::invalid(text).with_hint("make several jobs of it"));
            }
            Identity::OfContent if matches!(self.command.start, Start::InPlace(_)) => {
                draft.watch_program();
                let text = "with --in-place, --reuse compares a program that is given by its path, but no \
                            other file of this folder; --workdir . compares all";
                notes.push(Code::NotCompared, [text.to_owned()]);
            }
            Identity::OfContent | Identity::OfTasks(_) => {}
        }
        if self.command.front_end != FrontEnd::Http {
            draft.count_named_scripts();
        }
        let has_own_inputs = !draft.options().row_inputs.is_empty()
            || draft.draft().inputs.iter().any(|input| !input.entry.is_empty());
        if has_own_inputs || !self.dependencies.results.is_empty() {
            draft.mark_real_inputs();
        }
        Ok(())
    }

    /// Sets what files of rows, followers and the reuse of tasks need.
    fn set_for_single_tasks(
        &self,
        draft: &Draft,
        extras: &mut Extras,
        pending: &PendingInputs,
        notes: &mut Notes,
    ) -> Result<()> {
        let reuses_tasks = matches!(self.command.identity, Identity::OfTasks(_));
        if reuses_tasks {
            self.check_reuse_of_tasks(extras, notes)?;
        }
        let options = &mut extras.options;
        extras.list =
            if let Tasks::List(list) = &self.command.tasks { Some(list.clone()) } else { None };
        for input in pending.values() {
            if let PendingSource::Rows(rows) = &input.source {
                extras.templates.push(rows.template.clone());
                options.row_inputs.insert(rows.name.clone());
            }
        }
        let Dependencies { after_each, results, .. } = &self.dependencies;
        let reads_other_tasks = |input: &&ReadResults| {
            after_each.contains(&input.job) && input.path.split('/').next() != Some("{task}")
        };
        if let Some(input) = results.iter().find(reads_other_tasks) {
            let text = format!(
                "the input {:?} reads other tasks than its own of a job of --after-each",
                input.name
            );
            return Err(
                Error::invalid(text).with_hint("write job:JOB/{task}/PATH, or wait with --after")
            );
        }
        let mut known =
            Vec::from_iter(draft.inputs.iter().map(|input| input_placeholder(&input.name)));
        known.extend(pending.values().map(|input| input_placeholder(&input.name)));
        known.extend(results.iter().map(|input| input_placeholder(&input.name)));
        let used =
            input_placeholders(self.command.arguments.iter().map(|word| word.as_encoded_bytes()));
        // In other jobs, such a text that names no input has always been plain text.
        let is_strict = options.fills_inputs
            || reuses_tasks
            || self.command.makes_rows()
            || !after_each.is_empty()
            || !options.row_inputs.is_empty();
        if let Some(unknown) = used.iter().find(|name| is_strict && !known.contains(name)) {
            return Err(
                Error::invalid(format!("{unknown} names no input of the job")).about("inputs")
            );
        }
        options.fills_inputs |= used.iter().any(|name| known.contains(name));
        Ok(())
    }

    fn check_reuse_of_tasks(&self, extras: &mut Extras, notes: &mut Notes) -> Result<()> {
        let refuse = |why: &str, hint: &str| {
            Err(Error::invalid(format!("--reuse of single tasks {why}")).with_hint(hint))
        };
        if self.command.name.as_deref().unwrap_or_default().is_empty() {
            return refuse(
                "compares with the earlier jobs of the same name",
                "give the job a --name",
            );
        } else if matches!(self.command.start, Start::InPlace(_)) {
            return refuse("cannot compare the files of --in-place", "use --workdir or --input");
        } else if extras.options.has_access {
            return refuse(
                "cannot compare what tasks read with --access",
                "pass that with --input",
            );
        }
        // The list changes with each new row, which would make all tasks differ.
        if let (Start::CopyOf(folder), Some(list)) = (&self.command.start, &self.list)
            && let (Ok(folder), Ok(real)) = (folder.canonicalize(), list.canonicalize())
            && let Ok(inside) = real.strip_prefix(folder)
        {
            extras.left_out = Some(inside.as_os_str().as_bytes().to_vec());
            let text = format!(
                "the copy of --workdir lacks {}, so that tasks can be reused",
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
            Program::Script(script) => DraftProgram::Script(script.clone()),
            Program::Path(path) => self.find_program(path, notes)?,
        };
        let arguments =
            self.command.arguments.iter().map(|word| word.as_bytes().to_vec()).collect();
        Ok(Work::Command { program, arguments })
    }

    fn find_program(&self, program: &Path, notes: &mut Notes) -> Result<DraftProgram> {
        let bytes = program.as_os_str().as_bytes();
        let Some(path) = self.command.local_program() else {
            return match self.command.uploads_program {
                true => look_up(program).map(DraftProgram::Local),
                false => Ok(DraftProgram::Installed(bytes.to_vec())),
            };
        };
        let is_in_place = matches!(self.command.start, Start::InPlace(_));
        let is_in_copy = matches!(self.command.start, Start::CopyOf(_))
            && program.components().all(|part| part != Component::ParentDir);
        if self.command.uploads_program || !(is_in_place || is_in_copy) {
            return Ok(DraftProgram::Local(path));
        }
        // A job that this one waits for may still create the program in a shared folder.
        if path.exists() || !is_in_place || self.dependencies.after.is_empty() {
            notes.push(Code::ScriptText, client::check_program(&path)?);
        }
        Ok(DraftProgram::Installed([IN_START_FOLDER, &tidy_path(bytes)].concat()))
    }

    fn set_fields(&self, job: &mut JobDescription, options: &mut Options) -> Result<()> {
        self.command.settings.apply(job, options);
        for pattern in &mut job.outputs {
            if is_url(pattern.as_bytes()) {
                let text = format!("--output takes a pattern of files, not the URL {pattern}");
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
            if let Some(value) = value.filter(|_| is_free) {
                job.environment.push((name.to_owned(), value));
            }
        }
    }

    fn draft_tasks(&self) -> Result<client::Tasks> {
        let (first, last, step) = match (&self.command.tasks, self.command.step) {
            (Tasks::Array { first, last }, None | Some(1..)) => {
                (*first, *last, self.command.step.unwrap_or(1))
            }
            (_, Some(_)) => return Err(Error::invalid("a step needs an array, and is at least 1")),
            (Tasks::One, None) => (0, 0, 1),
            (Tasks::Lines(from) | Tasks::Table(from), None) => {
                return Ok(client::Tasks::EachLine(from.clone()));
            }
            (Tasks::List(_), None) => {
                return Ok(client::Tasks::EachLine(LinesFrom::Memory(Vec::new())));
            }
        };
        let count = ((last - first) / step).saturating_add(1);
        if self.command.chosen.iter().flatten().any(|run| run.end > count) {
            return Err(Error::invalid(format!(
                "the positions of the array are 0 to {}",
                count - 1
            )));
        }
        Ok(client::Tasks::Array { array: Array { first, step }, count })
    }

    /// Adds the inputs that are ready, and returns the others.
    fn set_inputs(&self, draft: &mut Draft, options: &mut Options) -> Result<PendingInputs> {
        if let Some(Input::Local(path)) = &self.command.stdin
            && path.is_dir()
        {
            return Err(Error::invalid(format!(
                "--stdin {} is a folder, not a file",
                path.display()
            )));
        }
        let Command { inputs, stdin, image, conda, .. } = &self.command;
        options.has_stdin = stdin.is_some();
        options.has_image = image.is_some();
        options.has_conda = conda.is_some();
        let mut pending = PendingInputs::new();
        let mut add = |name: &str, input: &Input, software| {
            let drafted = match software {
                Some(import) => {
                    Drafted::Pending(PendingInput::of_import(name, import, String::new()))
                }
                None => input.draft(name, self.command.braces_in(name))?,
            };
            match drafted {
                Drafted::Ready(input) => draft.inputs.push(input),
                Drafted::Pending(input) => {
                    _ = pending.insert(draft.inputs.len() + pending.len(), input)
                }
                Drafted::Results if options.is_software(name) => {
                    return Err(Error::invalid("the outputs of a job need a name to be an image")
                        .with_hint("remuda put job:JOB/TASK/PATH NAME"));
                }
                Drafted::Results => {}
            }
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
        Ok(pending)
    }

    /// Sets the folder in which tasks start.
    fn set_start(&self, draft: &mut Draft, options: &mut Options) -> Result<()> {
        options.start = match &self.command.start {
            Start::Scratch => description::Start::Scratch,
            Start::InPlace(folder) => {
                let folder = folder.clone().map_or_else(current_folder, Ok)?;
                description::Start::InPlace(folder.into_os_string().into_vec())
            }
            Start::CopyOf(folder) if folder.is_dir() => {
                let from = InputFrom::Local(folder.clone());
                draft.inputs.push(DraftInput {
                    name: WORKDIR_INPUT.into(),
                    from,
                    entry: String::new(),
                });
                description::Start::Workdir
            }
            Start::Mirror { tree, folder } => {
                let from = InputFrom::File { file: *tree, path: Vec::new() };
                draft.inputs.push(DraftInput {
                    name: WORKDIR_INPUT.into(),
                    from,
                    entry: String::new(),
                });
                options.mirrored = Some(folder.as_os_str().as_bytes().to_vec());
                description::Start::Workdir
            }
            Start::CopyOf(other) => {
                return Err(Error::invalid(format!(
                    "--workdir {} is not a folder",
                    other.display()
                )));
            }
        };
        Ok(())
    }
}

/// Searches `PATH` for a local program, as a shell would.
fn look_up(program: &Path) -> Result<PathBuf> {
    let paths = std::env::var_os("PATH").unwrap_or_default();
    search_path(&paths, program).ok_or_else(|| {
        Error::invalid(format!("there is no program {program:?} on this machine's PATH"))
            .with_hint("without --upload, each worker searches its own PATH")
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
