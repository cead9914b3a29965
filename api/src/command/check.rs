//! Turns a command into a draft of the client, and finds every mistake that needs no cluster.

use std::fs::File;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use client::internal::Code;
use client::{
    CheckedDraft, Draft, DraftInput, DraftProgram, Extras, InputFrom, LinesFrom, Notes, ReuseBy,
    Work,
};
use node::text::{is_url, tidy_path};
use proto::description::{
    self, After, Array, CONDA_INPUT, DEFAULT_CPU_MILLI, DEFAULT_UMASK, FOR_GET_VARIABLE,
    IMAGE_INPUT, IN_START_FOLDER, JobDescription, Options, ResultsInput, Retry, STDIN_INPUT,
    THREADS_VARIABLE, UMASK_VARIABLE, WORKDIR_INPUT, input_placeholder,
};
use proto::ids::JobId;

use super::builder::{Command, Identity, Program, Start, Tasks};
use super::input::{Braces, Drafted, Imports, Input};
use super::rows::input_placeholders;
use crate::error::{Error, Result};
use crate::flags::Numbers;
use crate::front_end::{FrontEnd, local_file};
use crate::options::Limits;

/// A command that has passed all checks that need no cluster. See [`Command::check`].
#[derive(Clone, Debug)]
pub struct CheckedCommand {
    pub(crate) draft: CheckedDraft,
    pub(crate) identity: Identity,
    pub(crate) notes: Notes,
    pub(crate) imports: Imports,
    pub(crate) front_end: FrontEnd,
    /// Keeps the temporary file of the standard input open.
    pub(crate) _stdin_file: Option<Arc<File>>,
    /// The variables that were added without the caller's wish.
    pub(crate) implied: Vec<&'static str>,
    /// The local file of its lines.
    pub(crate) list: Option<PathBuf>,
}

// Release 0.4.0 has these traits. The client inside is only a handle to another thread.
impl std::panic::UnwindSafe for CheckedCommand {}
impl std::panic::RefUnwindSafe for CheckedCommand {}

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
        self.with_directives().map_err(|it| self.own_error(it))?.check_complete()
    }

    /// Checks a command that has taken the flags of its script.
    pub(super) fn check_complete(mut self) -> Result<CheckedCommand> {
        self.refuse_local().map_err(|it| self.own_error(it))?;
        let mut checked = self
            .make_rows()
            .and_then(|()| self.apply_numbers())
            .and_then(|()| self.drafted())
            .map_err(|it| self.own_error(it))?;
        checked.notes.reword(|text| match self.origin.as_str() {
            "" => self.front_end.spell(text),
            origin => format!("{origin}: {text}"),
        });
        Ok(checked)
    }

    /// Returns an error as the author of this command should read it.
    pub(super) fn own_error(&self, error: Error) -> Error {
        match self.origin.as_str() {
            "" => error.spelled(self.front_end),
            origin => error.verbatim().within(origin),
        }
    }

    fn drafted(&self) -> Result<CheckedCommand> {
        self.mistake.clone().map_or_else(|| self.settings.check(), Err)?;
        self.refuse_local()?;
        if !self.named_after.is_empty() || !self.named_after_each.is_empty() {
            return Err(Error::invalid("the job waits for one that it names without a UUID")
                .with_hint("Cluster::submit finds such a job"));
        }
        let mut notes = self.notes.clone();
        let mut imports = Imports::default();
        let mut draft = Draft::new(self.work(&mut notes)?);
        let mut extras = Extras::default();
        (extras.is_table, extras.keeps_links) = (self.has_table(), self.keeps_links);
        extras.has_exact_rows = self.has_exact_rows;
        extras.labels.program.clone_from(&self.script_name);
        self.set_fields(&mut draft.settings, &mut extras.options)?;
        let implied = self.set_variables(&mut draft.settings, &mut extras.options);
        draft.tasks = self.draft_tasks()?;
        self.set_inputs(&mut draft, &mut extras.options, &mut imports)?;
        self.set_for_single_tasks(&draft, &mut extras, &imports, &mut notes)?;
        let mut draft = draft.check_with(extras)?;
        imports.of_rows.iter_mut().try_for_each(|it| it.read_cells(self, &draft))?;
        if matches!(self.identity, Identity::OfTasks(_)) && draft.task_count() > ReuseBy::TASKS {
            let text =
                format!("--reuse compares single tasks in a job of at most {}", ReuseBy::TASKS);
            return Err(Error::invalid(text).with_hint("make several jobs of it"));
        }
        if !self.layouts.is_empty() {
            crate::layout::check(&self.layouts, &draft.tasks()?)?;
        }
        notes.append(draft.notes_with_kinds());
        if matches!((&self.start, self.identity), (Start::InPlace(_), Identity::OfContent)) {
            draft.watch_program();
            let text = "with --in-place, --reuse compares a program that is given by its path, but no \
                        other file of this folder; --workdir . compares all";
            notes.push(Code::NotCompared, [text.to_owned()]);
        }
        if matches!(self.identity, Identity::OfContent | Identity::OfTasks(_))
            && self.front_end != FrontEnd::Http
        {
            draft.count_named_scripts();
        }
        self.add_notes(&draft, &mut notes)?;
        let identity = self.identity;
        let front_end = self.front_end;
        let _stdin_file = self.stdin_file.clone();
        let list = self.local_list().map(Path::to_owned);
        Ok(CheckedCommand {
            draft,
            identity,
            notes,
            imports,
            front_end,
            _stdin_file,
            implied,
            list,
        })
    }

    /// Sets what files of rows, followers and the reuse of tasks need.
    fn set_for_single_tasks(
        &self,
        draft: &Draft,
        extras: &mut Extras,
        imports: &Imports,
        notes: &mut Notes,
    ) -> Result<()> {
        let reuses_tasks = matches!(self.identity, Identity::OfTasks(_));
        if reuses_tasks {
            self.check_reuse_of_tasks(extras, notes)?;
        }
        let options = &mut extras.options;
        extras.list = if let Tasks::List(list) = &self.tasks { Some(list.clone()) } else { None };
        extras.templates = imports.of_rows.iter().map(|it| it.template.clone()).collect();
        options.row_inputs = imports.of_rows.iter().map(|it| it.name.clone()).collect();
        options.after_each.clone_from(&self.after_each);
        let is_mixed = |it: &&ResultsInput| {
            self.after_each.contains(&it.job) && it.path.split('/').next() != Some("{task}")
        };
        if let Some(input) = options.results.iter().find(is_mixed) {
            let text = format!(
                "the input {:?} reads other tasks than its own of a job of --after-each",
                input.name
            );
            return Err(
                Error::invalid(text).with_hint("write job:JOB/{task}/PATH, or wait with --after")
            );
        }
        let names =
            draft.inputs.iter().map(|it| &it.name).chain(options.results.iter().map(|it| &it.name));
        let known = Vec::from_iter(names.map(|it| input_placeholder(it)));
        let used = input_placeholders(self.arguments.iter().map(|it| it.as_encoded_bytes()));
        // In other jobs, such a text that names no input has always been plain text.
        let is_strict = options.fills_inputs
            || reuses_tasks
            || self.makes_rows()
            || !self.after_each.is_empty()
            || !options.row_inputs.is_empty();
        if let Some(unknown) = used.iter().find(|it| is_strict && !known.contains(it)) {
            return Err(
                Error::invalid(format!("{unknown} names no input of the job")).about("inputs")
            );
        }
        options.fills_inputs |= used.iter().any(|it| known.contains(it));
        Ok(())
    }

    fn check_reuse_of_tasks(&self, extras: &mut Extras, notes: &mut Notes) -> Result<()> {
        let refuse = |why: &str, hint: &str| {
            Err(Error::invalid(format!("--reuse of single tasks {why}")).with_hint(hint))
        };
        if self.name.as_deref().unwrap_or_default().is_empty() {
            return refuse(
                "compares with the earlier jobs of the same name",
                "give the job a --name",
            );
        } else if matches!(self.start, Start::InPlace(_)) {
            return refuse("cannot compare the files of --in-place", "use --workdir or --input");
        } else if extras.options.has_access {
            return refuse(
                "cannot compare what tasks read with --access",
                "pass that with --input",
            );
        }
        // The list changes with each new row, which would make all tasks differ.
        if let (Start::CopyOf(folder), Some(list)) = (&self.start, self.local_list())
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

    pub(super) fn local_list(&self) -> Option<&Path> {
        match &self.tasks {
            Tasks::Lines(LinesFrom::Local(path)) | Tasks::Table(LinesFrom::Local(path)) => {
                Some(path)
            }
            _ => self.followed_list.as_deref(),
        }
    }

    /// Fails if a command that has come over HTTP needs a file of this machine.
    pub(crate) fn refuse_local(&self) -> Result<()> {
        // The cells of an input that the rows name are checked when they are read.
        let is_local = |name: &str, it: &Input| {
            matches!(it, Input::Local(_)) && !it.is_named_by_rows(self.braces_in(name))
        };
        let is_in_registry =
            |it: &Input| matches!(it, Input::Url(url) if url.starts_with("docker://"));
        let is_stored = |it: &Input| matches!(it, Input::Stored(_));
        let all = [
            ("command", self.uploads_program || self.local_program().is_some()),
            ("inputs", self.inputs.iter().any(|it| is_local(&it.0, &it.1))),
            ("stdin", self.stdin.iter().any(|it| is_local(STDIN_INPUT, it))),
            ("image", !self.image.iter().all(|it| is_stored(it) || is_in_registry(it))),
            ("conda", !self.conda.iter().all(is_stored)),
            ("each_line", matches!(self.tasks, Tasks::Lines(LinesFrom::Local(_)))),
            ("table", matches!(self.tasks, Tasks::Table(LinesFrom::Local(_)))),
            ("each_file", !self.file_patterns.is_empty()),
            ("workdir", matches!(self.start, Start::CopyOf(_))),
            ("in_place", matches!(self.start, Start::InPlace(_))),
        ];
        let found = all.into_iter().find(|it| it.1 && self.front_end == FrontEnd::Http);
        found.map_or(Ok(()), |(option, _)| Err(local_file(option)))
    }

    pub(crate) fn has_table(&self) -> bool {
        match &self.tasks {
            Tasks::Table(_) => true,
            Tasks::List(list) => list.header.is_some(),
            // The job that it follows may have one.
            _ => self.makes_rows() || !self.named_after_each.is_empty(),
        }
    }

    /// Returns the meaning of braces in the path of an input.
    fn braces_in(&self, input: &str) -> Braces {
        match self.literal_inputs.iter().any(|it| it == input) {
            true => Braces::Text,
            false => Braces::of(self.has_table()),
        }
    }

    /// Turns the text of `--array` into an array, or a choice among the lines.
    fn apply_numbers(&mut self) -> Result<()> {
        let Some(text) = self.numbers.clone() else { return Ok(()) };
        if self.step.is_some() {
            return Err(
                Error::invalid(format!("--array {text} takes no separate step")).about("array")
            );
        }
        let numbers = Numbers::parse(&text)?;
        match numbers.at_most {
            Some(most) if self.settings.has_own_cap() => {
                self.notes.push(
                    Code::IgnoredOption,
                    [format!("--at-most replaces the %{most} of --array")],
                );
            }
            Some(most) => _ = self.limits(Limits::new().at_most(most)),
            None => {}
        }
        let first = numbers.lowest();
        if matches!(self.tasks, Tasks::Lines(_) | Tasks::Table(_) | Tasks::List(_)) {
            self.only(numbers.runs(0)?);
        } else if let Some((array, count)) = numbers.as_array() {
            self.array(first..=first + (count - 1) * array.step).step(array.step);
        } else {
            let runs = numbers.runs(first)?;
            self.array(first..=first + runs.last().map_or(0, |run| run.end - 1)).only(runs);
        }
        self.note_numbers(&text);
        Ok(())
    }

    fn work(&self, notes: &mut Notes) -> Result<Work> {
        let program = match &self.program {
            Program::Missing => {
                return Err(Error::invalid("the job has no program").with_hint(
                    "name a program and its arguments: remuda submit [FLAGS] -- PROGRAM [ARGS]",
                ));
            }
            Program::Noop(noop) => return Ok(Work::Noop(*noop)),
            Program::Script(script) => DraftProgram::Script(script.clone()),
            Program::Path(path) => self.find_program(path, notes)?,
        };
        let arguments = self.arguments.iter().map(|it| it.as_bytes().to_vec()).collect();
        Ok(Work::Command { program, arguments })
    }

    /// Returns the path of a program that is uploaded with the job, or is in the tasks' start folder.
    pub(crate) fn local_program(&self) -> Option<PathBuf> {
        let Program::Path(program) = &self.program else { return None };
        let has_slash = program.as_os_str().as_bytes().contains(&b'/');
        (has_slash && (program.is_relative() || self.uploads_program)).then(|| match &self.start {
            Start::CopyOf(folder) | Start::InPlace(Some(folder)) => folder.join(program),
            Start::Scratch | Start::InPlace(None) | Start::Mirror { .. } => program.clone(),
        })
    }

    fn find_program(&self, program: &Path, notes: &mut Notes) -> Result<DraftProgram> {
        let bytes = program.as_os_str().as_bytes();
        let Some(path) = self.local_program() else {
            return match self.uploads_program {
                true => look_up(program).map(DraftProgram::Local),
                false => Ok(DraftProgram::Installed(bytes.to_vec())),
            };
        };
        let is_in_place = matches!(self.start, Start::InPlace(_));
        let is_in_copy = matches!(self.start, Start::CopyOf(_))
            && program.components().all(|it| it != Component::ParentDir);
        if self.uploads_program || !(is_in_place || is_in_copy) {
            return Ok(DraftProgram::Local(path));
        }
        // A job that this one waits for may still create the program in a shared folder.
        if path.exists() || !is_in_place || self.after.is_empty() {
            notes.push(Code::ScriptText, client::check_program(&path)?);
        }
        Ok(DraftProgram::Installed([IN_START_FOLDER, &tidy_path(bytes)].concat()))
    }

    fn set_fields(&self, job: &mut JobDescription, options: &mut Options) -> Result<()> {
        self.settings.apply(job, options);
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
        options.is_transfer = self.is_transfer;
        if self.is_question {
            proto::released::mark_as_question(job);
        }
        job.name = self.name.clone().unwrap_or_default();
        job.retry = self.chosen.clone().map(|tasks| Retry { job: JobId(0), tasks });
        job.owner = self.owner.clone().unwrap_or_else(client::owner::of_this_process);
        Ok(())
    }

    /// Sets the environment. Returns the names of the variables that it has added by itself.
    fn set_variables(&self, job: &mut JobDescription, options: &mut Options) -> Vec<&'static str> {
        for (name, value) in self.variables.iter().cloned() {
            match value.into_string() {
                Ok(value) => job.environment.push((name, value)),
                Err(value) => options.byte_variables.push((name, value.into_vec())),
            }
        }
        let patterns = super::kept_for_get::patterns(self, &job.outputs);
        if !patterns.is_empty() {
            job.environment.push((FOR_GET_VARIABLE.to_owned(), patterns.join("\n")));
        }
        let mask = self.umask.unwrap_or_else(client::owner::umask);
        // Workers derive the thread count from any other number of CPUs, but cannot tell 1 from the
        // default.
        let threads =
            (self.settings.cpu_milli() == Some(DEFAULT_CPU_MILLI)).then(|| "1".to_owned());
        let umask = (mask != DEFAULT_UMASK).then(|| format!("{mask:03o}"));
        let mut implied = Vec::new();
        for (name, value) in [(THREADS_VARIABLE, threads), (UMASK_VARIABLE, umask)] {
            let is_free = !matches!(self.program, Program::Noop(_))
                && self.variables.iter().all(|(given, _)| given != name);
            if let Some(value) = value.filter(|_| is_free) {
                job.environment.push((name.to_owned(), value));
                implied.push(name);
            }
        }
        implied
    }

    fn draft_tasks(&self) -> Result<client::Tasks> {
        let (first, last, step) = match (&self.tasks, self.step) {
            (Tasks::Array { first, last }, None | Some(1..)) => {
                (*first, *last, self.step.unwrap_or(1))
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
        if self.chosen.iter().flatten().any(|run| run.end > count) {
            return Err(Error::invalid(format!(
                "the positions of the array are 0 to {}",
                count - 1
            )));
        }
        Ok(client::Tasks::Array { array: Array { first, step }, count })
    }

    /// Sets the inputs, the dependencies and the start folder.
    fn set_inputs(
        &self,
        draft: &mut Draft,
        options: &mut Options,
        imports: &mut Imports,
    ) -> Result<()> {
        if let Some(Input::Local(path)) = &self.stdin
            && path.is_dir()
        {
            return Err(Error::invalid(format!(
                "--stdin {} is a folder, not a file",
                path.display()
            )));
        }
        options.has_stdin = self.stdin.is_some();
        options.after.clone_from(&self.after);
        let inputs = self.inputs.iter().map(|(name, input)| (name.as_str(), input, Ok(None)));
        (options.has_image, options.has_conda) = (self.image.is_some(), self.conda.is_some());
        let stdin = self.stdin.iter().map(|it| (STDIN_INPUT, it, Ok(None)));
        let image = self.image.iter().map(|it| (IMAGE_INPUT, it, it.image_import()));
        let conda = self.conda.iter().map(|it| (CONDA_INPUT, it, it.conda_import()));
        for (name, input, software) in inputs.chain(stdin).chain(image).chain(conda) {
            let drafted = match software? {
                Some(import) => Drafted::Files(imports.add(name.into(), import, String::new())),
                None => input.draft(name, self.braces_in(name), imports)?,
            };
            match drafted {
                Drafted::Files(input) => draft.inputs.push(input),
                Drafted::Results(_) if options.is_software(name) => {
                    return Err(Error::invalid("the outputs of a job need a name to be an image")
                        .with_hint("remuda put job:JOB/TASK/PATH NAME"));
                }
                Drafted::Results(input) => {
                    let needed = After { job: input.job, is_any_end: false };
                    options
                        .after
                        .extend((!self.partly_read.contains(&input.job)).then_some(needed));
                    options.results.push(input);
                }
            }
        }
        options.after.sort();
        options.after.dedup();
        options.start = match &self.start {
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

/// Finds a program in the folders of a value of `PATH`.
pub(super) fn search(paths: &std::ffi::OsStr, program: &Path) -> Option<PathBuf> {
    std::env::split_paths(paths).map(|folder| folder.join(program)).find(|path| path.is_file())
}

/// Searches `PATH` for a local program, as a shell would.
fn look_up(program: &Path) -> Result<PathBuf> {
    let paths = std::env::var_os("PATH").unwrap_or_default();
    search(&paths, program).ok_or_else(|| {
        Error::invalid(format!("there is no program {program:?} on this machine's PATH"))
            .with_hint("without --upload, each worker searches its own PATH")
    })
}

/// Returns the current folder as the shell names it, because the target of a link such as `/home`
/// differs between machines.
fn current_folder() -> Result<PathBuf> {
    let real =
        std::env::current_dir().map_err(|it| Error::cannot("find the current folder", &it))?;
    let named = std::env::var_os("PWD").map(PathBuf::from);
    Ok(named
        .filter(|it| it.is_absolute() && it.canonicalize().is_ok_and(|it| it == real))
        .unwrap_or(real))
}

#[cfg(test)]
mod tests {
    use super::*;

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
