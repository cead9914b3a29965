//! Starts the processes of tasks through small helper processes.
//!
//! [`Spawner`] is the worker's side and keeps one helper per running process. A helper is the
//! worker's own program, started again with [`ENTRY`] to run [`helper_main`]. The two exchange the
//! records of `wire.rs`. Helpers, and therefore tasks, may run as a separate [`TaskUser`].
//! `root.rs` puts a helper into an image, and `observer.rs` lets it see what a task reads.
//! `processes.rs` finds the processes that an earlier incarnation left running.
//!
//! See `docs/internals/decisions/tasks/spawn-helper.md` for the reasons.

pub(crate) mod account;
mod foreground;
mod frozen;
mod helpers;
mod home;
pub(crate) mod host_files;
mod launch;
mod observer;
mod passage;
pub(crate) mod people;
mod pipes;
pub(crate) mod processes;
pub(crate) mod program_copy;
pub(crate) mod programs;
mod room;
mod root;
mod running;
mod starter;
mod substitutions;
mod user;
mod wire;

use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::fd::BorrowedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use proto::mirror::RawPath;
use proto::time::Duration;

use crate::cgroup::{Cgroup, Cgroups};
use crate::runtime::TemporaryFolders;
pub use foreground::{FOREGROUND_ENTRY, foreground_main};
pub(crate) use frozen::Frozen;
pub use helpers::{ENTRY, HelperProgram};
use helpers::{Person, Shared};
pub(crate) use observer::{Scope, Seen};
pub(crate) use passage::restrict_to;
pub(crate) use pipes::{await_copying, named_pipe};
use processes::PID_FILE;
pub use processes::children;
use room::Room;
pub(crate) use root::{Covering, Root, has_mount_namespaces, resolve};
pub(crate) use running::{HelperDied, Running};
pub use starter::helper_main;
pub(crate) use user::OWNER;
pub use user::TaskUser;
pub(crate) use wire::{Answer, Blame, Command};
use wire::{Request, encode};

/// The name of the folder that holds all task folders, in a worker's data folder.
pub(crate) const TASKS: &str = "tasks";

/// The file in the data folder that names the copy of the folder in which the last tasks ran.
const COPY: &str = "copy";

/// How long a helper may take to report the exit of a process that it must kill. This is longer
/// than the helper tries to kill leftover processes.
const KILL_TIMEOUT: Duration = Duration::from_secs(15);

/// Removes the tasks' folders without killing the processes that they name, if the data folder is not
/// the copy that made them. Those processes have ended in a reboot, or belong to the original.
pub(crate) fn disown_tasks_of_other_copy(data: &Path, copy: u128) -> io::Result<()> {
    let path = data.join(COPY);
    let own = format!("{copy:032x}\n");
    let found = fs::read_to_string(&path).ok();
    if found.as_ref().is_some_and(|found| *found != own) && data.join(TASKS).exists() {
        crate::runtime::remove_folder(&data.join(TASKS))?;
    }
    if found == Some(own.clone()) { Ok(()) } else { fs::write(path, own) }
}

/// Starts processes through helpers, one helper per running process.
///
/// A helper is started on demand and reused until it dies. Clones share the helpers, and dropping
/// the last clone stops them.
#[derive(Clone, Debug)]
pub struct Spawner {
    shared: Arc<Shared>,
    cgroups: Cgroups,
    timeout: Duration,
    /// The person that processes run as, in place of the user of [`HelperProgram`].
    person: Option<Person>,
    root: Option<Root>,
}

/// Returns the names of the task folders in which a process was running when an earlier incarnation
/// died. [`Spawner::open`] removes those folders.
///
/// # Errors
/// Fails if the folder `tasks` cannot be read.
pub(crate) fn left_running(data: &Path) -> io::Result<Vec<OsString>> {
    let mut left = Vec::new();
    let entries = match fs::read_dir(data.join(TASKS)) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(left),
        Err(error) => return Err(error),
    };
    for entry in entries {
        let entry = entry?;
        // A call has no folder of its own, only an empty file with the same kind of name.
        if processes::was_running(&entry.path()) || entry.file_type()?.is_file() {
            left.push(entry.file_name());
        }
    }
    Ok(left)
}

impl Spawner {
    /// Creates a spawner whose tasks run below `tasks` in a worker's data folder.
    ///
    /// First kills the processes and removes the files that an earlier incarnation left there.
    ///
    /// # Errors
    /// Fails if a leftover process does not exit or the folder cannot be created.
    pub fn open(data: &Path, program: HelperProgram) -> io::Result<Spawner> {
        let data = &data.canonicalize()?;
        let folder = data.join(TASKS);
        fs::create_dir_all(&folder)?;
        let folder = folder.canonicalize()?;
        let user = program.user;
        let passage = passage::Passage::open(data, user)?;
        // Unmount overlays first, so that nothing is removed through them.
        mount::clean_overlays(&folder);
        let mut killed = 0;
        let mut tasks = Vec::new();
        // Kill the helpers first, because they could start more processes.
        for entry in fs::read_dir(&folder)? {
            let entry = entry?;
            let path = entry.path();
            let name = entry.file_name();
            if path.is_dir() {
                tasks.push(path);
            } else if name.as_bytes().starts_with(PID_FILE.as_bytes()) {
                killed += processes::kill_left_over(&folder, &path, user)?;
                fs::remove_file(&path)?;
            } else if crate::runtime::task_of(&name).is_some() {
                fs::remove_file(&path)?;
            }
        }
        for path in tasks {
            killed += processes::kill_left_over(&path, &path.join(PID_FILE), user)?;
            if let Err(error) = crate::runtime::remove_folder(&path) {
                // The next start tries again, and new tasks get folders of their own.
                tracing::warn!(folder = %path.display(), %error,
                    "cannot remove a task's files");
            }
        }
        if killed > 0 {
            tracing::info!(killed, "the worker ended what its predecessor left running");
        }
        let temporary = TemporaryFolders::open(data)?;
        for folder in [&folder, temporary.path()] {
            fs::set_permissions(folder, std::os::unix::fs::PermissionsExt::from_mode(0o711))?;
        }
        if let Some(text) = starter::noexec(data) {
            tracing::warn!(
                "{text}; programs that jobs bring will fail: choose another data folder"
            );
        }
        let state = Mutex::default();
        let shared = Arc::new(Shared { program, folder, passage, temporary, state });
        Ok(Spawner {
            shared,
            cgroups: Cgroups::default(),
            timeout: KILL_TIMEOUT,
            person: None,
            root: None,
        })
    }

    /// Lets the processes of a person reach the worker's folders.
    pub(crate) fn admit(&self, person: TaskUser) -> io::Result<()> {
        self.shared.passage.admit(person)
    }

    /// Returns a spawner that shares the helpers, and starts processes as this person.
    pub(crate) fn for_person(&self, person: Option<(TaskUser, Vec<u32>)>) -> Spawner {
        Spawner { person: person.map(Arc::new), ..self.clone() }
    }

    /// Returns a spawner that shares the helpers, and starts processes in this root.
    pub(crate) fn in_root(&self, root: Root) -> Spawner {
        Spawner { root: Some(root), ..self.clone() }
    }

    /// Returns a spawner whose processes also see each first path at the second one.
    pub(crate) fn with_bound(&self, bound: Vec<(PathBuf, PathBuf)>) -> Spawner {
        self.in_root(Root { bound, ..self.root.clone().unwrap_or_default() })
    }

    /// Returns a spawner whose processes see other entries at these paths.
    pub(crate) fn with_covers(&self, covers: Vec<(RawPath, Covering)>) -> Spawner {
        let mut root = self.root.clone().unwrap_or_default();
        root.folders.retain(|folder| !covers.iter().any(|(path, _)| folder.starts_with(path)));
        self.in_root(Root { covers, ..root })
    }

    /// Runs a command on the terminal of this process, without a helper and without limits.
    pub(crate) fn run_in_foreground(
        &self,
        command: &Command,
    ) -> io::Result<std::process::ExitStatus> {
        let room =
            self.root.clone().map(|it| Room::make(it, None, self.temporary())).transpose()?;
        foreground::run(command, room.as_ref().map(|it| &it.entrance), self.folder())
    }

    /// Returns true if processes run as a job's owner.
    pub(crate) fn is_personal(&self) -> bool {
        self.person.is_some()
    }

    /// Sets the cgroups for tasks with a memory limit.
    #[must_use]
    pub fn with_cgroups(self, cgroups: Cgroups) -> Spawner {
        Spawner { cgroups, ..self }
    }

    /// Sets the timeout for killing a process.
    #[cfg(test)]
    pub(crate) fn with_timeout(self, timeout: Duration) -> Spawner {
        Spawner { timeout, ..self }
    }

    /// Returns how long a helper may take to report the exit of a process that it must kill.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Returns the cgroups that enforce limits.
    pub(crate) fn cgroups(&self) -> &Cgroups {
        &self.cgroups
    }

    /// Creates a cgroup for a process with a memory limit. Returns `None` if `limit_bytes` is 0 or
    /// no cgroup can be created.
    pub(crate) fn cgroup(&self, limit_bytes: u64) -> Option<Cgroup> {
        if limit_bytes == 0 {
            return None;
        }
        self.cgroups.make(limit_bytes).unwrap_or_else(|error| {
            tracing::warn!(%error, "a task gets no cgroup: its memory is measured instead");
            None
        })
    }

    /// Returns the absolute path of the folder that holds all task folders.
    pub(crate) fn folder(&self) -> &Path {
        &self.shared.folder
    }

    /// Returns the folders that tasks get as `$TMPDIR`.
    pub(crate) fn temporary(&self) -> &TemporaryFolders {
        &self.shared.temporary
    }

    /// Returns the user that processes run as, if it differs from the worker's.
    pub(crate) fn user(&self) -> Option<TaskUser> {
        self.person.as_ref().map(|person| person.0).or(self.shared.program.user)
    }

    /// Kills the processes of a task whose helper is gone.
    pub(crate) fn kill_left_over(&self, folder: &Path) -> io::Result<usize> {
        processes::kill_left_over(folder, &folder.join(PID_FILE), self.user())
    }

    /// Starts a process.
    ///
    /// Given the `entrance` of a cgroup, the process joins that cgroup before its program starts.
    /// If it cannot join, it runs outside.
    ///
    /// # Errors
    /// Fails if no helper is idle and none can be started. That is not the command's fault.
    pub(crate) fn spawn(
        &self,
        command: Command,
        entrance: Option<BorrowedFd<'_>>,
        report_start: ReportStart,
    ) -> io::Result<Running> {
        self.spawn_with(command, entrance, None, report_start)
    }

    /// Like [`Spawner::spawn`], with an optional descriptor for standard input.
    pub(crate) fn spawn_with(
        &self,
        command: Command,
        entrance: Option<BorrowedFd<'_>>,
        stdin: Option<BorrowedFd<'_>>,
        report_start: ReportStart,
    ) -> io::Result<Running> {
        let (id, mut idle) = self.shared.take(self.person.as_ref(), self.root.as_ref());
        let has_cgroup = entrance.is_some();
        let has_stdin = stdin.is_some();
        let descriptors: Vec<BorrowedFd<'_>> = entrance.into_iter().chain(stdin).collect();
        let report_start = report_start == ReportStart::Yes;
        let bytes = encode(&Request::Spawn { id, command, has_cgroup, has_stdin, report_start });
        let ask = |helper| {
            // If the write fails, dropping `running` stops the helper.
            let running = Running::new(id, helper, self.shared.clone());
            let bytes = bytes
                .as_ref()
                .map_err(|_| io::Error::other("the command is larger than a helper takes"))?;
            running.send(bytes, &descriptors).map(|()| running)
        };
        if let Some(idle) = idle.take() {
            match ask(idle) {
                Ok(running) => return Ok(running),
                Err(error) => {
                    tracing::warn!(%error, "a spawn helper died: another one is started");
                }
            }
        }
        ask(self.shared.start(
            self.person.clone(),
            self.root.clone(),
            self.cgroups.pids_cgroups(),
        )?)
    }

    /// Closes the connections, as the exit of the worker would.
    #[cfg(test)]
    pub(crate) fn hang_up(&self) {
        for helper in self.shared.state.lock().helpers.values() {
            rustix::net::shutdown(&helper.stream, rustix::net::Shutdown::Both).unwrap();
        }
    }

    /// Returns the process ID of the first helper, if there is one.
    #[cfg(test)]
    pub(crate) fn helper(&self) -> Option<rustix::process::Pid> {
        let state = self.shared.state.lock();
        state.helpers.values().next().map(|helper| rustix::process::Pid::from_child(&helper.child))
    }
}

/// A choice of whether the helper reports the start of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReportStart {
    /// The first answer is [`Answer::Started`].
    Yes,
    /// The helper sends only the final answer.
    No,
}
