//! Rebuilds a task on a user's machine with the worker's own code, for `remuda debug`.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Arc;

use client::Client;
use node::clock::Clock;
use proto::description::Start;
use proto::ids::{Incarnation, TaskIndex};

use super::cancel::Cancel;
use super::context::RuntimeContext;
use super::error::RunError;
use super::folders::folder::{TaskFolder, WORK};
use super::inputs::copy::copy;
use super::process::invocation::Invocation;
use super::setup::Setup;
use super::stage::Stage;
use super::task::Task;
use crate::config::WorkerConfig;
use crate::inputs::Inputs;
use crate::logic::job::JobSpec;
use crate::spawn::programs::look_up;
use crate::spawn::{Command, HelperProgram, Spawner};

/// Starts a shell without the user's start files, which would change the variables.
const SHELL: &str =
    "export PS1='task$ '; command -v bash >/dev/null && exec bash --norc; exec /bin/sh";

/// The task to rebuild.
#[derive(Debug)]
pub struct Rebuilding {
    /// A job of a program. With `--checkpoint`, the task gets the files of its last one.
    pub spec: JobSpec,
    pub task: TaskIndex,
    pub masters: Vec<String>,
    /// Further variables.
    pub variables: Vec<(OsString, OsString)>,
}

/// A task that is ready to start.
pub struct RebuiltTask<'a> {
    invocation: Invocation<'a>,
    command: Command,
    /// What differs from a first attempt on a worker.
    pub notes: Vec<String>,
}

impl Rebuilding {
    /// Rebuilds the task in the private folder `data`, and passes it to `visit`. The caller must then
    /// remove that folder like a worker's.
    pub fn visit<T>(
        &self,
        client: Client,
        data: &Path,
        visit: impl FnOnce(&RebuiltTask<'_>) -> io::Result<T>,
    ) -> io::Result<T> {
        if self.spec.options.mirror.is_some() {
            let text = "the files of this task are on the machine of its `remuda run`: run its command there";
            return Err(io::Error::other(text));
        }
        let clock = Clock::start();
        let client = Arc::new(client);
        let spawner = Spawner::open(data, HelperProgram::this_one(None))?;
        let settings = WorkerConfig {
            user: rustix::process::geteuid().as_raw().to_string(),
            ..WorkerConfig::default()
        };
        let inputs = Inputs::open(data, Incarnation(1), &settings, clock, client.clone())?;
        let mut context = RuntimeContext::new(clock, spawner, client, inputs, &self.masters);
        context.inherited.clone_from(&self.variables);
        let cancel = Cancel::new(std::thread::current());
        let prepared =
            context.inputs.prepare(&self.spec, &cancel).map_err(|error| described(error.into()))?;
        let spec = prepared.view().map_or(&self.spec, |view| &view.spec);
        let memory_bytes = spec.description.memory_bytes;
        let task = Task {
            spec,
            index: self.task,
            attempt: 0,
            memory_bytes,
            may_overlap: false,
            devices: &[],
            slot: 0,
            started: clock.now(),
        };
        let mut folder =
            TaskFolder::make_at(&context.spawner, context.spawner.folder().join("task"))?;
        let mut stage = Stage::new(&spec.description.outputs);
        let setup = Setup::make(
            &context,
            &task,
            &mut folder,
            &prepared,
            &mut stage,
            &mut Arc::default(),
            &cancel,
        )
        .map_err(described)?;
        let invocation = Invocation {
            looks_up: false,
            ..setup.invocation(&context, &task, &folder, prepared.view())
        };
        let mut command = invocation.command().map_err(described)?;
        let mut notes = setup.notes.texts().to_vec();
        command.environment.push((crate::checkpoint::VARIABLE.into(), Vec::new()));
        if setup.resumed.as_ref().is_some_and(|resumed| resumed.unchanged.is_some()) {
            notes.push(
                "the files are those of the task's last checkpoint; --fresh leaves it out"
                    .to_owned(),
            );
        }
        let path = command
            .environment
            .iter()
            .find(|(name, _)| name == b"PATH")
            .map(|(_, value)| OsStr::from_bytes(value));
        if setup.software.is_none()
            && look_up(&command.program, path)
                .is_none_or(|program| !setup.start.join(program).exists())
        {
            notes.push(format!(
                "this machine lacks the program {:?}",
                OsStr::from_bytes(&command.program)
            ));
        }
        visit(&RebuiltTask { invocation, command, notes })
    }
}

impl RebuiltTask<'_> {
    /// Returns the program and its arguments.
    pub fn words(&self) -> impl Iterator<Item = &[u8]> {
        [&self.command.program].into_iter().chain(&self.command.arguments).map(Vec::as_slice)
    }

    /// Returns the file of `--stdin`.
    #[must_use]
    pub fn stdin(&self) -> Option<PathBuf> {
        self.command.stdin.clone().map(|path| OsString::from_vec(path).into())
    }

    /// Runs the task's command, with the standard input that it has on a worker.
    pub fn run(&self) -> io::Result<ExitStatus> {
        let stdin = self.command.stdin.clone().or(Some(b"/dev/null".into()));
        self.start(Command { stdin, ..self.command.clone() })
    }

    /// Runs a shell in place of the command.
    pub fn open_shell(&self) -> io::Result<ExitStatus> {
        let program = b"/bin/sh".to_vec();
        let arguments = vec![b"-c".into(), SHELL.into()];
        let mut shell = Command {
            name: program.clone(),
            program,
            arguments,
            stdin: None,
            ..self.command.clone()
        };
        shell
            .environment
            .extend(std::env::var_os("TERM").map(|value| (b"TERM".into(), value.into_vec())));
        self.start(shell)
    }

    fn start(&self, mut command: Command) -> io::Result<ExitStatus> {
        let enclosed = self.invocation.enclose(&mut command);
        enclosed.as_ref().unwrap_or(&self.invocation.context.spawner).run_in_foreground(&command)
    }

    /// Moves the content of the scratch folder, which has `outputs`, to the folder `to`. The folder of
    /// `--workdir` becomes `work` there.
    pub fn keep_files(&self, to: &Path) -> io::Result<()> {
        let Invocation { task, folder, start, .. } = self.invocation;
        for entry in fs::read_dir(folder.scratch())?.collect::<io::Result<Vec<_>>>()? {
            if !folder.step_inputs.is_untouched(&entry.path()) {
                fs::rename(entry.path(), to.join(entry.file_name()))?;
            }
        }
        if task.spec.options.start == Start::Workdir {
            copy(start, &to.join(WORK), None, &Cancel::new(std::thread::current()))?;
        }
        let to = std::path::absolute(to)?;
        move_links(&to, &[(&folder.scratch(), &to), (start, &to.join(WORK))])
    }
}

/// Lets the links in `path` follow folders that have moved.
fn move_links(path: &Path, moves: &[(&Path, &Path)]) -> io::Result<()> {
    if path.symlink_metadata()?.is_dir() {
        return fs::read_dir(path)?.try_for_each(|entry| move_links(&entry?.path(), moves));
    }
    let Ok(target) = fs::read_link(path) else { return Ok(()) };
    let moved = moves.iter().find_map(|(old, new)| Some(new.join(target.strip_prefix(old).ok()?)));
    moved
        .filter(|target| target.exists())
        .map_or(Ok(()), |target| fs::remove_file(path).and_then(|()| symlink(target, path)))
}

fn described(error: RunError) -> io::Error {
    match error {
        RunError::Machine(_, error) => error,
        RunError::Task(_, text) | RunError::Unfit(text) | RunError::Outage(text) => {
            io::Error::other(text)
        }
        RunError::NoFolder(path) => io::Error::other(format!(
            "this machine lacks {}, the folder of --in-place",
            path.display()
        )),
        RunError::Cancelled | RunError::CallerAway | RunError::HelperDied => {
            io::ErrorKind::Interrupted.into()
        }
    }
}
