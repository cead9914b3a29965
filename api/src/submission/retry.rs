//! Describes a job that runs some tasks of another job again.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use uuid::Uuid;

use super::job_plan::ProgramFrom;
use super::repair::Repair;
use crate::error::Result;
use crate::front_end::{FrontEnd, local_file};
use crate::options::Limits;
use crate::view::{Cause, TaskState};

/// The tasks that [`Job::retry`](crate::Job::retry) runs again, and the settings that it changes.
///
/// ```
/// use remuda::{Limits, Retry};
///
/// let mut retry = Retry::failed();
/// retry.limits(Limits::new().memory(8 << 30));
/// ```
#[derive(Clone, Debug)]
pub struct Retry {
    has_failed: bool,
    has_cancelled: bool,
    cause: Option<Cause>,
    exit_code: Option<i32>,
    pub(crate) id: Option<Uuid>,
    pub(crate) name: Option<String>,
    pub(crate) limits: Limits,
    pub(crate) repair: Repair,
    pub(crate) front_end: FrontEnd,
    pub(crate) spares_done_tasks: bool,
    pub(crate) is_fresh: bool,
    pub(crate) keeps_checkpoints: bool,
}

impl Retry {
    /// Selects the tasks that have failed.
    #[must_use]
    pub fn failed() -> Retry {
        Retry {
            has_failed: true,
            has_cancelled: false,
            cause: None,
            exit_code: None,
            id: None,
            name: None,
            limits: Limits::new(),
            repair: Repair::default(),
            front_end: FrontEnd::Rust,
            spares_done_tasks: false,
            is_fresh: false,
            keeps_checkpoints: false,
        }
    }

    /// Selects the tasks that were cancelled.
    #[must_use]
    pub fn cancelled() -> Retry {
        Retry { has_failed: false, ..Retry::unsuccessful() }
    }

    /// Selects the tasks that have failed or were cancelled.
    #[must_use]
    pub fn unsuccessful() -> Retry {
        Retry { has_cancelled: true, ..Retry::failed() }
    }

    /// Takes only the tasks that ended for this reason.
    pub fn cause(&mut self, cause: Cause) -> &mut Retry {
        self.cause = Some(cause);
        self
    }

    /// Takes only the tasks with this exit code, or negated signal number. Unless you also select a
    /// cause, it leaves out the tasks that a limit or a fault has ended.
    pub fn exit_code(&mut self, exit_code: i32) -> &mut Retry {
        self.exit_code = Some(exit_code);
        self
    }

    /// Starts the tasks from nothing, and not from their checkpoints.
    pub fn fresh(&mut self, is_fresh: bool) -> &mut Retry {
        self.is_fresh = is_fresh;
        self
    }

    /// Lets the tasks go on from their checkpoints, although the program, arguments or variables change.
    pub fn keep_checkpoints(&mut self, keeps: bool) -> &mut Retry {
        self.keeps_checkpoints = keeps;
        self
    }

    /// Chooses the new job's UUID. Submitting the same retry under it again is harmless.
    pub fn id(&mut self, job: Uuid) -> &mut Retry {
        self.id = Some(job);
        self
    }

    /// Names the new job. The default is the name of the old one.
    pub fn name(&mut self, name: impl Into<String>) -> &mut Retry {
        self.name = Some(name.into());
        self
    }

    /// Changes the limits that are set in `limits`.
    pub fn limits(&mut self, limits: &Limits) -> &mut Retry {
        self.limits.settings.merge(&limits.settings);
        self
    }

    /// Runs a repaired program with these arguments. A relative path with a slash is taken from this
    /// machine, as in [`Command::new`](crate::Command::new). The done tasks stay as they are.
    pub fn program(
        &mut self,
        program: impl AsRef<Path>,
        args: impl IntoIterator<Item: AsRef<OsStr>>,
    ) -> &mut Retry {
        let path = program.as_ref();
        let bytes = program.as_ref().as_os_str().as_bytes();
        match path.is_relative() && bytes.contains(&b'/') {
            true => self.command(ProgramFrom::Local(path.to_owned()), args),
            false => self.command(ProgramFrom::Installed(bytes.to_vec()), args),
        }
    }

    /// Runs a repaired script, which begins with `#!`, with these arguments.
    pub fn script(
        &mut self,
        script: impl Into<Vec<u8>>,
        args: impl IntoIterator<Item: AsRef<OsStr>>,
    ) -> &mut Retry {
        self.command(ProgramFrom::Script(script.into()), args)
    }

    fn command(
        &mut self,
        program: ProgramFrom,
        args: impl IntoIterator<Item: AsRef<OsStr>>,
    ) -> &mut Retry {
        let arguments = args.into_iter().map(|it| it.as_ref().as_bytes().to_vec());
        self.repair.command = Some((program, arguments.collect()));
        self
    }

    /// Adds or replaces a variable.
    pub fn env(&mut self, name: impl Into<String>, value: impl AsRef<OsStr>) -> &mut Retry {
        self.repair.variables.push((name.into(), value.as_ref().as_bytes().to_vec()));
        self
    }

    /// Starts the tasks in a copy of this folder as it is now.
    pub fn workdir(&mut self, folder: impl AsRef<Path>) -> &mut Retry {
        self.repair.workdir = Some(folder.as_ref().to_owned());
        self
    }

    /// Sends a hidden entry or a key of that folder, by its path in there.
    pub fn include(&mut self, path: impl Into<PathBuf>) -> &mut Retry {
        self.repair.included.push(path.into());
        self
    }

    /// Takes a script with its arguments, or else a program with its arguments, if there is either.
    #[doc(hidden)]
    pub fn words(&mut self, script: Option<Vec<u8>>, words: &[impl AsRef<OsStr>]) -> &mut Retry {
        match (script, words) {
            (Some(script), arguments) => self.script(script, arguments),
            (None, [program, arguments @ ..]) => self.program(program.as_ref(), arguments),
            (None, []) => self,
        }
    }

    /// Says who has written the retry.
    #[doc(hidden)]
    pub fn written_by(&mut self, front_end: FrontEnd) -> &mut Retry {
        self.front_end = front_end;
        self
    }

    /// Leaves the tasks alone that an earlier retry has done, also if the job is named by its UUID.
    #[doc(hidden)]
    pub fn spare_done_tasks(&mut self) -> &mut Retry {
        self.spares_done_tasks = true;
        self
    }

    /// Finds the mistakes that need no cluster.
    pub(crate) fn check(&self) -> Result<()> {
        match (self.front_end, &self.repair.command, &self.repair.workdir) {
            (FrontEnd::Http, Some((ProgramFrom::Local(_), _)), _) => Err(local_file("command")),
            (FrontEnd::Http, _, Some(_)) => Err(local_file("workdir")),
            _ => self.limits.settings.check(),
        }
    }

    /// Returns a note if a repaired script has `#REMUDA` lines.
    pub(crate) fn note_of_directives(&self) -> Option<String> {
        let Some((ProgramFrom::Script(script), _)) = &self.repair.command else { return None };
        crate::flags::has_directives(script).then(|| {
            "a retry keeps the job's options, and reads no #REMUDA line: give it those that change".into()
        })
    }

    pub(crate) fn selects(&self, range: &client::logic::answers::OutcomeRange) -> bool {
        let has_state = match TaskState::of(range.state) {
            TaskState::Failed => self.has_failed,
            state => state == TaskState::Cancelled && self.has_cancelled,
        };
        let has_cause = match (self.cause, Cause::of(range.cause)) {
            (None, found) => {
                self.exit_code.is_none() || matches!(found, None | Some(Cause::Signal))
            }
            (wanted, found) => wanted == found,
        };
        has_state && has_cause && self.exit_code.is_none_or(|it| it == range.exit_code)
    }
}
