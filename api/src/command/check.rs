//! Turns a command into a draft of the client, and finds every mistake that needs no cluster.

use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Component, Path, PathBuf};

use client::{CheckedDraft, Draft, DraftInput, DraftProgram, Extras, InputFrom, Work};
use node::text::{is_url, tidy_path};
use proto::description::{
    self, After, Array, CONDA_INPUT, DEFAULT_CPU_MILLI, DEFAULT_UMASK, IMAGE_INPUT,
    IN_START_FOLDER, JobDescription, Options, Retry, STDIN_INPUT, THREADS_VARIABLE, UMASK_VARIABLE,
    WORKDIR_INPUT,
};
use proto::ids::JobId;

use super::builder::{Command, Identity, Program, Start, Tasks};
use super::input::{Drafted, Input};
use crate::error::{Error, Result};

/// A command that has passed all checks that need no cluster. See [`Command::check`].
#[derive(Clone, Debug)]
pub struct CheckedCommand {
    pub(crate) draft: CheckedDraft,
    pub(crate) identity: Identity,
    pub(crate) notes: Vec<String>,
    /// The variables that were added without the caller's wish.
    pub(crate) implied: Vec<&'static str>,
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
        self.mistake.clone().map_or_else(|| self.limits.check(), Err)?;
        if let Some(url) = self.outputs.iter().find(|it| is_url(it.as_bytes())) {
            return Err(Error::invalid(format!(
                "--output takes a pattern of files, not the URL {url}"
            ))
            .with_hint(
                "export them when the job is done: remuda get job:JOB s3://BUCKET/PREFIX/",
            ));
        }
        let mut notes = Vec::new();
        let (mut draft, mut extras) = (Draft::new(self.work(&mut notes)?), Extras::default());
        (extras.is_table, extras.keeps_links) = (self.has_table(), self.keeps_links);
        extras.labels.program.clone_from(&self.script_name);
        self.set_fields(&mut draft.settings, &mut extras.options);
        let implied = self.set_variables(&mut draft.settings, &mut extras.options);
        draft.tasks = self.draft_tasks()?;
        self.set_inputs(&mut draft, &mut extras.options)?;
        let mut draft = draft.check_with(extras)?;
        notes.extend_from_slice(draft.notes());
        if self.start == Start::InPlace && matches!(self.identity, Identity::OfContent) {
            draft.watch_program();
            notes.push(
                "with --in-place, --reuse compares a program that is given by its path, but no other \
                 file of this folder; --workdir . compares all"
                    .into(),
            );
        }
        Ok(CheckedCommand { draft, identity: self.identity, notes, implied })
    }

    fn has_table(&self) -> bool {
        matches!(self.tasks, Tasks::Table(_))
    }

    fn work(&self, notes: &mut Vec<String>) -> Result<Work> {
        let program = match &self.program {
            Program::Missing => return Err(Error::invalid("the job has no program")),
            Program::Noop(noop) => return Ok(Work::Noop(*noop)),
            Program::Script(script) => DraftProgram::Script(script.clone()),
            Program::Path(path) => self.find_program(path, notes)?,
        };
        let arguments = self.arguments.iter().map(|it| it.as_bytes().to_vec()).collect();
        Ok(Work::Command { program, arguments })
    }

    fn find_program(&self, program: &Path, notes: &mut Vec<String>) -> Result<DraftProgram> {
        let bytes = program.as_os_str().as_bytes();
        let is_local = bytes.contains(&b'/') && (program.is_relative() || self.uploads_program);
        let (path, is_in_start_folder) = match &self.start {
            _ if !is_local && self.uploads_program => {
                return look_up(program).map(DraftProgram::Local);
            }
            _ if !is_local => return Ok(DraftProgram::Installed(bytes.to_vec())),
            Start::Scratch => (program.to_owned(), false),
            Start::InPlace => (program.to_owned(), true),
            Start::CopyOf(folder) => {
                (folder.join(program), program.components().all(|it| it != Component::ParentDir))
            }
        };
        if self.uploads_program || !is_in_start_folder {
            return Ok(DraftProgram::Local(path));
        }
        // A job that this one waits for may still create the program in a shared folder.
        if path.exists() || self.start != Start::InPlace || self.after.is_empty() {
            notes.extend(client::check_program(&path)?);
        }
        Ok(DraftProgram::Installed([IN_START_FOLDER, &tidy_path(bytes)].concat()))
    }

    fn set_fields(&self, job: &mut JobDescription, options: &mut Options) {
        let pattern = |text: &String| match Path::new(text) == Path::new(".") {
            true => "*".to_owned(),
            false => String::from_utf8_lossy(&tidy_path(text.as_bytes())).into_owned(),
        };
        self.limits.apply(job, options);
        options.secrets = self.secrets.iter().cloned().collect();
        options.is_transfer = self.is_transfer;
        options.has_access = self.has_access;
        options.keeps_only_changed = self.keeps_only_changed;
        job.name.clone_from(&self.name);
        job.registers.clone_from(&self.registers);
        job.outputs = self.outputs.iter().map(pattern).collect();
        job.retry = self.chosen.clone().map(|tasks| Retry { job: JobId(0), tasks });
        job.max_crashes = self.max_crashes.unwrap_or(job.max_crashes);
        job.max_fails = self.max_fails;
        job.priority = self.priority.unwrap_or(job.priority);
        job.is_held = self.is_held;
        job.owner = client::owner::of_this_process();
        job.replica_count = self.replica_count;
        job.keep_scratch = self.keeps_scratch;
        job.writable_inputs = self.has_writable_inputs;
    }

    /// Sets the environment. Returns the names of the variables that it has added by itself.
    fn set_variables(&self, job: &mut JobDescription, options: &mut Options) -> Vec<&'static str> {
        for (name, value) in self.variables.iter().cloned() {
            match value.into_string() {
                Ok(value) => job.environment.push((name, value)),
                Err(value) => options.byte_variables.push((name, value.into_vec())),
            }
        }
        let mask = client::owner::umask();
        // Workers derive the thread count from any other number of CPUs, but cannot tell 1 from the
        // default.
        let threads = (self.limits.cpu_milli == Some(DEFAULT_CPU_MILLI)).then(|| "1".to_owned());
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
    fn set_inputs(&self, draft: &mut Draft, options: &mut Options) -> Result<()> {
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
        let inputs = self.inputs.iter().map(|(name, input)| (name.as_str(), input));
        (options.has_image, options.has_conda) = (self.image.is_some(), self.conda.is_some());
        let own =
            [(STDIN_INPUT, &self.stdin), (IMAGE_INPUT, &self.image), (CONDA_INPUT, &self.conda)];
        let own = own.into_iter().filter_map(|(name, input)| Some((name, input.as_ref()?)));
        for (name, input) in inputs.chain(own) {
            match input.draft(name, self.has_table())? {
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
            Start::InPlace => {
                description::Start::InPlace(current_folder()?.into_os_string().into_vec())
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
    let mut found = std::env::split_paths(&paths).map(|folder| folder.join(program));
    found.find(|path| path.is_file()).ok_or_else(|| {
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
        assert_eq!(count(|it| it.lines(["one\ntwo", "three", ""])), Some(3));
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
}
