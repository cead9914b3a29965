//! Builds the command of a task: its program, arguments and environment.
//!
//! See `spawn/` for starting the command and `inputs/` for fetching its data.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use client::find;
use node::clock::time_of_day;
use proto::description::{
    ALL_CPUS, DEFAULT_CPU_MILLI, DEFAULT_UMASK, FOR_GET_VARIABLE, IN_START_FOLDER,
    NUMBERING_VARIABLE, OBSERVE_VARIABLE, Program, Runtime as RuntimeKind, SLOT_VARIABLE,
    STDIN_INPUT, THREADS_VARIABLE, UMASK_VARIABLE, memory_variable,
};
use proto::limits::ARGUMENT_BYTES;
use proto::mirror::RawPath;
use proto::status::Cause;
use template::PlaceholderValues;

use super::observation::scope_of_command;
use super::software::Software;
use super::startup::DEFAULT_PATH;
use crate::gpus::keep_one_variable;
use crate::inputs::JobInputs;
use crate::runtime::cancel::Cancel;
use crate::runtime::context::{INHERITED, RuntimeContext};
use crate::runtime::error::RunError;
use crate::runtime::folders::folder::TaskFolder;
use crate::runtime::mirrors::mirror::Mirror;
use crate::runtime::task::Task;
use crate::spawn::processes::{OUTPUTS_VARIABLE, PID_FILE};
use crate::spawn::programs::look_up;
use crate::spawn::{Command, Spawner};

/// The maximum total size of the arguments. It equals Linux's own cap of three quarters of the
/// default stack, regardless of a process's limits. Without it, substituting a long line many times
/// could exhaust the worker's memory.
const ARGUMENTS_BYTES: usize = 6 << 20;

/// The parts of a command that differ between tasks or workers.
pub(crate) struct Invocation<'a> {
    pub(crate) task: &'a Task<'a>,
    pub(crate) places: &'a PlaceholderValues,
    pub(crate) folder: &'a TaskFolder,
    /// The data fetched for the job; `None` if the job needs none.
    pub(crate) view: Option<&'a JobInputs>,
    /// The folder that the task sees as `$REMUDA_INPUTS`.
    pub(crate) inputs: &'a Path,
    /// The filled arguments, if it is the task of a flow.
    pub(crate) step_arguments: Option<&'a [Vec<u8>]>,
    /// The task's working folder.
    pub(crate) start: &'a Path,
    /// The newest mount that the task must see.
    pub(crate) mount: &'a Path,
    pub(crate) context: &'a RuntimeContext,
    pub(crate) software: Option<&'a Software>,
    pub(crate) mirror: Option<&'a Mirror>,
    /// False if the process that starts the program looks for it in the PATH.
    pub(crate) looks_up: bool,
}

impl Invocation<'_> {
    /// Builds the command to start.
    pub(crate) fn command(&self) -> Result<Command, RunError> {
        let runtime = &self.task.spec.description.runtime;
        let RuntimeKind::Command { program, .. } = runtime else {
            unreachable!("the description selects the runtime");
        };
        let mut environment = shared_environment(self.folder, self.context, self.software);
        self.mirror.inspect(|mirror| mirror.set_variables(&mut environment, self.folder));
        let spec = self.task.spec;
        let scope = if spec.description.is_observed() {
            Some(
                scope_of_command(spec, &self.context.spawner, environment.get(OsStr::new("PATH")))
                    .into(),
            )
        } else {
            None
        };
        environment.extend(self.variables());
        keep_one_variable(&mut environment, self.task.devices);
        if let Some(step) = self.view.and_then(|view| view.step.as_ref())
            && let Some(path) = environment.get_mut(OsStr::new("PATH"))
        {
            *path = with_scripts(path, &step.plan.search_path, self.start);
        }
        environment.remove(OsStr::new(FOR_GET_VARIABLE));
        environment.remove(OsStr::new(NUMBERING_VARIABLE));
        environment.remove(OsStr::new(UMASK_VARIABLE));
        environment.remove(OsStr::new(OBSERVE_VARIABLE));
        let included = self.view.and_then(|view| view.step.as_ref()?.plan.project.program.as_ref());
        let mut included = included.map(|path| self.start.join(path));
        let fetched = self.view.and_then(|view| view.program.as_ref());
        // A retry may have another program.
        if spec.description.retry.is_some() && !has_same_bytes(included.as_deref(), fetched) {
            included = None;
        }
        let fetched = included.as_ref().or(fetched);
        let (program, name) = match (program, fetched) {
            // The spawn helper runs the worker's build, even if its file has been replaced.
            _ if self.task.spec.options.is_transfer => {
                ("/proc/self/exe".into(), b"remuda".to_vec())
            }
            (Program::Path(path), _) if path.starts_with(IN_START_FOLDER) => {
                let path = self.start.join(OsStr::from_bytes(&path[IN_START_FOLDER.len()..]));
                (path.clone(), into_bytes(path))
            }
            (Program::Path(path), _) if !self.looks_up => {
                (OsStr::from_bytes(path).into(), path.clone())
            }
            (Program::Path(path), _) => {
                // The shell of a local run may have none.
                let folders = environment.get(OsStr::new("PATH")).map(|paths| &**paths);
                let found = look_up(path, folders.or(Some(DEFAULT_PATH.as_ref())));
                (found.ok_or_else(|| not_installed(OsStr::from_bytes(path)))?, path.clone())
            }
            (Program::Inline | Program::File(_), Some(path)) => {
                (path.clone(), into_bytes(path.clone()))
            }
            (Program::Inline | Program::File(_), None) => {
                unreachable!("a program that the job brought is prepared before")
            }
        };
        let filled = match self.step_arguments {
            Some(arguments) => Ok(arguments.to_vec()),
            None => self.places.fill_arguments(&runtime.words(), ARGUMENTS_BYTES),
        };
        let filled = filled
            .and_then(|arguments| check_lengths(&arguments).map(|()| arguments))
            .map_err(|why| RunError::Task(Cause::NotStarted, why))?;
        let stdin =
            self.task.spec.options.has_stdin.then(|| into_bytes(self.inputs.join(STDIN_INPUT)));
        let folder = into_bytes(self.start.to_owned());
        let umask = self.task.spec.description.umask();
        Ok(Command {
            name,
            arguments: filled,
            folder,
            stdin,
            umask,
            scope,
            ..command_in(self.folder, program, environment)
        })
    }

    /// Puts a command into the job's image or environment, and returns the spawner for that, if it has any.
    pub(crate) fn enclose(&self, command: &mut Command) -> Option<Spawner> {
        Some(self.software?.enclose(command, &self.variables(), &self.context.spawner, self.mount))
    }

    /// Returns the task's own variables. Remuda's override the job's.
    fn variables(&self) -> BTreeMap<OsString, OsString> {
        let jobs = &self.task.spec.description.environment;
        let jobs = jobs.iter().map(|(name, value)| (name.into(), value.into()));
        let bytes = self.task.spec.options.byte_variables.iter();
        let jobs =
            jobs.chain(bytes.map(|(name, value)| (name.into(), OsString::from_vec(value.clone()))));
        let cpu_milli = self.task.spec.description.cpu_milli;
        let threads = (![DEFAULT_CPU_MILLI, ALL_CPUS].contains(&cpu_milli))
            .then(|| cpu_milli.div_ceil(1_000));
        let own =
            threads.into_iter().map(|count| (THREADS_VARIABLE.into(), count.to_string().into()));
        let remudas: [(&str, OsString); 5] = [
            ("REMUDA_JOB", self.task.spec.job.to_string().into()),
            ("REMUDA_TASK", self.task.index.to_string().into()),
            ("REMUDA_ATTEMPT", self.task.attempt.to_string().into()),
            ("REMUDA_INDEX", self.places.index.clone().into()),
            ("REMUDA_INPUTS", self.inputs.into()),
        ];
        let parts = self.view.filter(|view| !view.results.is_empty());
        let parts = parts.map(|view| ("REMUDA_PARTS", view.parts.clone().into()));
        let remudas = remudas.into_iter().chain(parts).map(|(name, value)| (name.into(), value));
        // The longest lines fit into an argument, but not after the name of a variable.
        let fits = |line: &Vec<u8>| "REMUDA_LINE=".len() + line.len() <= ARGUMENT_BYTES;
        let line = self.places.line.clone().filter(fits);
        let line = line.map(|line| ("REMUDA_LINE".into(), OsString::from_vec(line)));
        let devices = self.task.devices.iter().map(|(name, value)| (name.into(), value.into()));
        let jobs = jobs.chain(self.folder.secrets.variables());
        let mut of_transfer = Vec::new();
        if self.task.spec.options.is_transfer {
            of_transfer.clone_from(&self.context.for_transfers);
            of_transfer
                .push(client::reads::variable_for_inspection(&self.context.observations.variables));
        }
        // Reuse in a flow compares neither the place of a row, nor its unused columns.
        let is_hidden = |name: &OsString| {
            self.step_arguments.is_some() && (name == "REMUDA_INDEX" || name == "REMUDA_LINE")
        };
        own.chain(jobs)
            .chain(of_transfer)
            .chain(devices)
            .chain(remudas)
            .chain(line)
            .chain(self.numbers())
            .chain(memory_variable(self.task.memory_bytes))
            .filter(|(name, _)| !is_hidden(name))
            .collect()
    }

    /// Returns the variables that [`NUMBERING_VARIABLE`] asks for.
    fn numbers(&self) -> Vec<(OsString, OsString)> {
        let mut variables = self.task.spec.description.environment.iter();
        let Some((_, offsets)) = variables.find(|(name, _)| name == NUMBERING_VARIABLE) else {
            return Vec::new();
        };
        let number = |offset: &str| {
            let (name, offset) = offset.split_once('=')?;
            let index: i128 = self.places.index.parse().ok()?;
            Some((name.into(), index.checked_add(offset.parse().ok()?)?.to_string().into()))
        };
        let slot = (SLOT_VARIABLE.into(), (self.task.slot + 1).to_string().into());
        offsets.split(' ').filter_map(number).chain([slot]).collect()
    }
}

fn has_same_bytes(one: Option<&Path>, other: Option<&PathBuf>) -> bool {
    one.zip(other).is_some_and(|(one, other)| std::fs::read(one).ok() == std::fs::read(other).ok())
}

fn check_lengths(arguments: &[Vec<u8>]) -> Result<(), String> {
    if arguments.iter().map(Vec::len).sum::<usize>() > ARGUMENTS_BYTES {
        return Err("with their values, the arguments are longer than Linux takes".to_owned());
    }
    match arguments.iter().zip(1..).find(|(argument, _)| argument.len() > ARGUMENT_BYTES) {
        Some((argument, number)) => Err(format!(
            "argument {number} has {} bytes, and Linux takes {ARGUMENT_BYTES}",
            argument.len()
        )),
        None => Ok(()),
    }
}

/// Returns the variable with the time at which a task that starts now will be stopped, if there is one.
pub(crate) fn end_variable(
    context: &RuntimeContext,
    task: &Task<'_>,
    cancel: &Cancel,
) -> Option<(Vec<u8>, Vec<u8>)> {
    let of_worker = context.leaves_at.map(|end| end.since(context.clock.now()));
    let left =
        cancel.time_limit(task.spec.description.time_limit).into_iter().chain(of_worker).min()?;
    let seconds = time_of_day().as_micros().saturating_add(left.as_micros()) / 1_000_000;
    Some((b"REMUDA_END_TIME".into(), seconds.to_string().into()))
}

/// Returns the `PATH` for the task of a flow that starts in `start`.
fn with_scripts(path: &OsStr, folders: &[RawPath], start: &Path) -> OsString {
    let added = folders.iter().map(|folder| start.join(folder));
    // That fails only if the worker's folder has a colon in its path.
    std::env::join_paths(added.chain(std::env::split_paths(path)))
        .unwrap_or_else(|_| path.to_owned())
}

fn not_installed(name: &OsStr) -> RunError {
    RunError::Unfit(format!(
        "there is no program {name:?} in the PATH of this worker; a program of your own is uploaded \
         with the job where it is given with a slash: ./{}",
        name.display()
    ))
}

/// Returns the variables of every process that runs tasks. A job may override those that are not
/// Remuda's.
pub(crate) fn shared_environment(
    folder: &TaskFolder,
    context: &RuntimeContext,
    software: Option<&Software>,
) -> BTreeMap<OsString, OsString> {
    if software.is_none()
        && let Some(attachment) = context.attachment.as_ref()
    {
        let mut variables = attachment.variables.clone();
        variables.insert("REMUDA_PROGRESS".into(), progress(folder).into());
        return variables;
    }
    let mut variables: BTreeMap<&str, OsString> = context.account.iter().cloned().collect();
    variables.extend([("PATH", "/usr/local/bin:/usr/bin:/bin".into()), ("LANG", "C.UTF-8".into())]);
    variables
        .extend(INHERITED.into_iter().filter_map(|name| Some((name, std::env::var_os(name)?))));
    variables.entry("PATH").and_modify(|path| {
        // Put the folder of `remuda` last in the `PATH`. A copy comes first, because the task cannot run the original.
        let own = context.program_copy.clone();
        let folders =
            own.into_iter().chain(std::env::split_paths(path)).chain(context.programs.clone());
        *path = std::env::join_paths(folders).unwrap_or_else(|_| path.clone());
    });
    if folder.user().is_some() {
        variables.insert("HOME", context.home().unwrap_or_else(|| folder.scratch()).into());
    }
    let places = [
        ("TMPDIR", folder.short_temporary().into()),
        (OUTPUTS_VARIABLE, folder.outputs().into()),
        ("REMUDA_PROGRESS", progress(folder).into()),
    ];
    let cluster = Some(context.cluster()).filter(|address| !address.is_empty());
    let cluster = cluster.map(|addresses| (find::VARIABLE, addresses.into()));
    let named = |(name, value): (&str, OsString)| (name.into(), value);
    let mut all =
        context.inherited.iter().cloned().chain(variables.into_iter().map(named)).collect();
    software.inspect(|software| software.startup.set_variables(&mut all, folder.scratch()));
    let socket = folder
        .has_checkpoints
        .then(|| (crate::checkpoint::VARIABLE, folder.checkpoint_socket().into()));
    all.extend(places.into_iter().chain(cluster).chain(socket).map(named));
    all
}

/// Returns a command that runs `program` without arguments in a task's folder.
pub(crate) fn command_in(
    folder: &TaskFolder,
    program: PathBuf,
    environment: BTreeMap<OsString, OsString>,
) -> Command {
    let environment = environment.into_iter();
    Command {
        name: into_bytes(program.clone()),
        program: into_bytes(program),
        arguments: Vec::new(),
        environment: environment.map(|(name, value)| (name.into_vec(), value.into_vec())).collect(),
        folder: into_bytes(folder.scratch()),
        stdin: None,
        umask: DEFAULT_UMASK,
        stdout: into_bytes(folder.stdout()),
        stderr: into_bytes(folder.stderr()),
        print_mark: None,
        has_named_pipes: folder.has_checkpoints,
        pid_file: into_bytes(folder.path().join(PID_FILE)),
        scope: None,
    }
}

/// Returns the path of a task's progress file. It has a folder of its own because it is replaced by
/// renaming.
pub(crate) fn progress(folder: &TaskFolder) -> PathBuf {
    folder.reported().join("progress")
}

fn into_bytes(path: PathBuf) -> Vec<u8> {
    path.into_os_string().into_vec()
}
