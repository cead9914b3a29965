//! Starts the processes of tasks through small helper processes.
//!
//! [`Spawner`] is the worker's side and keeps one helper per running process. A helper is the
//! worker's own program, started again with [`ENTRY`] to run [`helper_main`]. The two exchange the
//! records of `wire.rs`. Helpers, and therefore tasks, may run as a separate [`TaskUser`].
//! `root.rs` puts a helper into an image.
//! `processes.rs` finds the processes that an earlier incarnation left running.
//!
//! See `docs/internals/decisions/tasks/spawn-helper.md` for the reasons.

pub(crate) mod account;
mod foreground;
mod frozen;
mod home;
pub(crate) mod host_files;
mod launch;
mod passage;
pub(crate) mod people;
mod pipes;
pub(crate) mod processes;
pub(crate) mod program_copy;
pub(crate) mod programs;
mod room;
mod root;
mod starter;
mod substitutions;
mod user;
mod wire;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::Arc;

use node::descriptors;
use parking_lot::{Mutex, MutexGuard};
use proto::time::Duration;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::net::{Shutdown, shutdown};
use rustix::process::{
    Pid, Resource, Rlimit, Signal, WaitId, WaitIdOptions, kill_process, setrlimit, waitid,
};

use crate::cgroup::{Cgroup, Cgroups, PidsCgroup, PidsCgroups};
use crate::runtime::TemporaryFolders;
pub use foreground::{FOREGROUND_ENTRY, foreground_main};
pub(crate) use frozen::Frozen;
use node::process::ProcessHandle;
pub(crate) use passage::restrict_to;
pub(crate) use pipes::{await_copying, named_pipe};
use processes::PID_FILE;
pub use processes::children;
use room::Room;
pub(crate) use root::{Root, has_mount_namespaces, resolve};
pub use starter::helper_main;
pub(crate) use user::OWNER;
pub use user::TaskUser;
pub(crate) use wire::{Answer, Blame, Command};
use wire::{Incoming, Request, encode, send_with};

/// The most idle helpers of other people that stay. People take turns at a slot, and the start of a helper
/// costs more than a short task.
const SPARE_HELPERS: usize = 16;

/// The first argument that makes the worker's program act as a helper. The program must then call
/// only [`helper_main`].
pub const ENTRY: &str = "--spawn-helper";

/// The name of the folder that holds all task folders, in a worker's data folder.
pub(crate) const TASKS: &str = "tasks";

/// The file in the data folder that names the copy of the folder in which the last tasks ran.
const COPY: &str = "copy";

/// How long an exiting helper may take to kill its processes before it is killed itself.
const TIMEOUT: Duration = Duration::from_secs(5);

/// How long a helper may take to report the exit of a process that it must kill. This is longer
/// than the helper tries to kill leftover processes.
const KILL_TIMEOUT: Duration = Duration::from_secs(15);

/// The timeout for writing a request to a helper. A stopped helper never reads it.
const WRITE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(15);

/// How often a stopped helper is resumed during one process (estimated). More stops are not an
/// accident, so the helper is killed.
const STOPS: u32 = 10;

/// The number of attempts to reap a killed helper.
const END_TRIES: usize = 400;

const END_PAUSE: std::time::Duration = std::time::Duration::from_millis(5);

/// The command that starts a helper.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HelperProgram {
    /// The executable.
    pub program: PathBuf,
    pub arguments: Vec<OsString>,
    /// The user that the helper runs as; `None` for the worker's own user.
    pub user: Option<TaskUser>,
}

impl HelperProgram {
    /// Returns the command that runs the current executable with [`ENTRY`], even if its file has
    /// been replaced.
    ///
    /// Tasks get the descriptor limit that this process was started with.
    #[must_use]
    pub fn this_one(user: Option<TaskUser>) -> HelperProgram {
        let soft_limit = descriptors::original().map(|limit| limit.to_string().into());
        let arguments = std::iter::once(ENTRY.into()).chain(soft_limit).collect();
        HelperProgram { program: "/proc/self/exe".into(), arguments, user }
    }
}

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

/// A system user with all their groups.
type Person = Arc<(TaskUser, Vec<u32>)>;

#[derive(Debug)]
struct Shared {
    program: HelperProgram,
    folder: PathBuf,
    passage: passage::Passage,
    temporary: TemporaryFolders,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    helpers: BTreeMap<u64, Arc<Helper>>,
    /// The numbers of the unused helpers.
    idle: Vec<u64>,
    /// The last number given to a helper or a request.
    last_number: u64,
}

/// Locks a mutex and ignores poisoning: a panic under the lock cannot leave the state inconsistent.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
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
        let ask = |(number, helper): (u64, Arc<Helper>)| {
            // If the write fails, dropping `running` stops the helper.
            let shared = self.shared.clone();
            let incoming = Incoming::default();
            let has_started = false;
            let is_good = false;
            let stops = 0;
            let running =
                Running { id, number, helper, incoming, has_started, is_good, stops, shared };
            let bytes = bytes
                .as_ref()
                .map_err(|_| io::Error::other("the command is larger than a helper takes"))?;
            match descriptors.as_slice() {
                [] => (&running.helper.stream).write_all(bytes)?,
                descriptors => send_with(&running.helper.stream, bytes, descriptors)?,
            }
            Ok(running)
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
        for helper in lock(&self.shared.state).helpers.values() {
            shutdown(&helper.stream, Shutdown::Both).unwrap();
        }
    }

    /// Returns the process ID of the first helper, if there is one.
    #[cfg(test)]
    pub(crate) fn helper(&self) -> Option<Pid> {
        let state = lock(&self.shared.state);
        state.helpers.values().next().map(|helper| Pid::from_child(&helper.child))
    }
}

impl Shared {
    /// Returns a new request number and an idle helper of this person and root, if there is one.
    fn take(
        &self,
        person: Option<&Person>,
        root: Option<&Root>,
    ) -> (u64, Option<(u64, Arc<Helper>)>) {
        let mut state = lock(&self.state);
        state.last_number += 1;
        let id = state.last_number;
        let fits = |it: &Arc<Helper>| {
            it.person.as_ref() == person && it.room.as_ref().map(|it| &it.entrance.root) == root
        };
        let is_theirs = |it: &u64| state.helpers.get(it).is_some_and(fits);
        if let Some(at) = state.idle.iter().rposition(is_theirs) {
            let number = state.idle.remove(at);
            return (id, state.helpers.get(&number).map(|helper| (number, helper.clone())));
        }
        // The new helper replaces one of the same person, or else the oldest if enough are spare.
        let is_own =
            |it: &u64| state.helpers.get(it).is_some_and(|it| it.person.as_ref() == person);
        let oldest = (state.idle.len() >= SPARE_HELPERS).then_some(0);
        let replaced =
            state.idle.iter().rposition(is_own).or(oldest).map(|at| state.idle.remove(at));
        let replaced = replaced.and_then(|number| state.helpers.remove(&number));
        drop(state);
        drop(replaced);
        (id, None)
    }

    /// Starts a new helper.
    fn start(
        &self,
        person: Option<Person>,
        root: Option<Root>,
        pids_cgroups: &PidsCgroups,
    ) -> io::Result<(u64, Arc<Helper>)> {
        let number = {
            let mut state = lock(&self.state);
            state.last_number += 1;
            state.last_number
        };
        let pid_file = self.folder.join(format!("{PID_FILE}-{number}"));
        let helper = Arc::new(Helper::start(self, person, root, pid_file, pids_cgroups)?);
        lock(&self.state).helpers.insert(number, helper.clone());
        Ok((number, helper))
    }

    /// Releases a helper: keeps it for reuse if `is_good`, and otherwise stops it.
    fn give_back(&self, number: u64, is_good: bool) {
        let mut state = lock(&self.state);
        if is_good {
            state.idle.push(number);
        } else {
            // Dropping the last reference stops the helper, outside the lock.
            state.helpers.remove(&number);
        }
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

/// The error for a dead helper. The result of its process is unknown.
#[derive(Debug)]
pub(crate) struct HelperDied;

/// A process that was requested from a helper.
///
/// Dropping this before the exit was reported kills both the process and the helper. The helper is
/// also stopped if it could not kill all leftover processes, because it would retry that after
/// every later process.
#[derive(Debug)]
pub(crate) struct Running {
    id: u64,
    number: u64,
    helper: Arc<Helper>,
    incoming: Incoming,
    has_started: bool,
    /// True if the helper can be reused.
    is_good: bool,
    /// The number of times that the helper was found stopped.
    stops: u32,
    shared: Arc<Shared>,
}

impl Running {
    /// Waits for the helper's next answer. Returns `None` on timeout, or if `wake` becomes readable
    /// first.
    pub(crate) fn wait(
        &mut self,
        timeout: Timespec,
        wake: BorrowedFd<'_>,
    ) -> Result<Option<Answer>, HelperDied> {
        loop {
            match self.incoming.next::<Answer>() {
                Ok(Some(answer)) if answer.id() == self.id => {
                    match answer {
                        // A helper that repeated this forever would starve the slot.
                        Answer::Started { .. } if self.has_started => return Err(HelperDied),
                        Answer::Started { .. } => self.has_started = true,
                        // The next helper may succeed in entering the root.
                        Answer::NotStarted { .. } => self.is_good = self.helper.room.is_none(),
                        Answer::Ended { left_no_processes, .. } => self.is_good = left_no_processes,
                    }
                    return Ok(Some(answer));
                }
                Ok(None) => {}
                // Treat a helper that violates the protocol as dead.
                Ok(Some(_)) | Err(_) => return Err(HelperDied),
            }
            let mut polled = [
                PollFd::new(&self.helper.stream, PollFlags::IN),
                PollFd::from_borrowed_fd(wake, PollFlags::IN),
            ];
            match poll(&mut polled, Some(&timeout)) {
                Ok(_) | Err(Errno::INTR) => {}
                Err(_) => return Err(HelperDied),
            }
            if polled[0].revents().is_empty() {
                return Ok(None);
            }
            let mut buffer = [0; 4096];
            match (&self.helper.stream).read(&mut buffer) {
                Ok(0) => return Err(HelperDied),
                Ok(count) => self.incoming.push(buffer.get(..count).unwrap_or_default()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return Err(HelperDied),
            }
        }
    }

    /// Returns a descriptor that becomes readable when [`Running::wait`] has an answer.
    pub(crate) fn descriptor(&self) -> BorrowedFd<'_> {
        self.helper.stream.as_fd()
    }

    /// Returns true if the process tried to exceed its limit of processes and threads.
    pub(crate) fn hit_process_limit(&self) -> bool {
        self.helper.pids.as_ref().is_some_and(PidsCgroup::was_reached)
    }

    /// Asks the helper to send SIGTERM to the process group.
    pub(crate) fn terminate(&self) {
        if let Ok(bytes) = encode(&Request::Terminate { id: self.id }) {
            // If the helper died, the next wait reports it.
            let _ = (&self.helper.stream).write_all(&bytes);
        }
    }

    /// Asks the helper to kill the process group. With a `pids` cgroup, also kills all other
    /// descendants.
    pub(crate) fn kill(&self) {
        if let Ok(bytes) = encode(&Request::Kill { id: self.id }) {
            // If the helper died, the next wait reports it.
            let _ = (&self.helper.stream).write_all(&bytes);
        }
        // Also kill processes that left the group. The helper would find them only one generation
        // at a time.
        self.helper.pids.iter().for_each(PidsCgroup::kill);
    }

    /// Resumes the helper if it was stopped. Returns false if that has happened too often.
    ///
    /// A task of the same user can stop a helper, even an idle one, and the next process would then
    /// never start.
    pub(crate) fn resume_helper(&mut self) -> bool {
        // The process ID stays valid until the last owner reaps the helper. This call reports only
        // stops, not exits.
        let helper = self.helper_pid();
        let stopped = waitid(WaitId::Pid(helper), WaitIdOptions::STOPPED | WaitIdOptions::NOHANG);
        if stopped.is_ok_and(|it| it.is_some_and(|status| status.stopped())) {
            self.stops += 1;
            // If the helper has exited in the meantime, the next wait reports it.
            let _ = kill_process(helper, Signal::CONT);
        }
        self.stops <= STOPS
    }

    pub(crate) fn helper_pid(&self) -> Pid {
        Pid::from_child(&self.helper.child)
    }

    /// Kills the helper, but not its children.
    pub(crate) fn kill_helper(&self) {
        // The process ID stays valid until the last owner reaps the helper.
        let _ = kill_process(self.helper_pid(), Signal::KILL);
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.is_good &= !self.helper.pids.as_ref().is_some_and(PidsCgroup::is_spent);
        self.is_good &= self.helper.room.as_ref().is_none_or(Room::is_clean);
        if self.is_good {
            self.helper.pids.iter().for_each(PidsCgroup::reopen);
        }
        self.shared.give_back(self.number, self.is_good);
    }
}

/// A helper process, which is stopped on drop.
#[derive(Debug)]
struct Helper {
    child: Child,
    stream: UnixStream,
    person: Option<Person>,
    /// The PID file that identifies the helper to a later incarnation.
    pid_file: PathBuf,
    /// Dropped after the helper has exited, which kills any processes that it left.
    pids: Option<PidsCgroup>,
    room: Option<Room>,
}

impl Helper {
    fn start(
        Shared { program, temporary, .. }: &Shared,
        person: Option<Person>,
        root: Option<Root>,
        pid_file: PathBuf,
        pids_cgroups: &PidsCgroups,
    ) -> io::Result<Helper> {
        let (stream, theirs) = UnixStream::pair()?;
        stream.set_write_timeout(Some(WRITE_TIMEOUT))?;
        let mut command = std::process::Command::new(&program.program);
        // Tasks can read the environment of their helper.
        command.env_remove("REMUDA_NODE_JOIN");
        let user =
            program.user.map(|it| person.as_deref().cloned().unwrap_or_else(|| (it, it.groups())));
        let room = root.map(|root| Room::make(root, user.clone(), temporary)).transpose()?;
        if let Some((user, groups)) = user {
            // A helper that enters a root becomes the user afterwards.
            if room.is_none() {
                // SAFETY: between fork and exec, the closure makes only system calls.
                unsafe { command.pre_exec(move || user.assume(&groups)) };
            }
            if let Some(most) = pids_cgroups.together() {
                // Without cgroups, processes can only be limited per user.
                let bound = move || {
                    let limit = Rlimit { current: Some(most), maximum: Some(most) };
                    Ok(setrlimit(Resource::Nproc, limit)?)
                };
                // SAFETY: between fork and exec, the closure makes one system call and allocates
                // nothing.
                unsafe { command.pre_exec(bound) };
            }
        }
        let first = processes::ticks();
        let child = command
            .arg0("remuda-spawn-helper")
            .args(&program.arguments)
            .stdin(Stdio::from(OwnedFd::from(theirs)))
            .stdout(Stdio::null())
            .spawn()?;
        let pid = Pid::from_child(&child);
        // From here on, any failure drops and stops the helper.
        let mut helper = Helper { child, stream, person, pid_file, pids: None, room };
        fs::write(&helper.pid_file, processes::pid_file(pid, first))?;
        helper.pids = pids_cgroups.admit(pid);
        if let Some(room) = &helper.room {
            let request = encode(&Request::Enter(Box::new(room.entrance.clone())));
            (&helper.stream).write_all(
                &request.map_err(|_| io::Error::other("a path for an image is not UTF-8"))?,
            )?;
        }
        Ok(helper)
    }
}

impl Drop for Helper {
    fn drop(&mut self) {
        // The helper exits when its socket is closed.
        let _ = shutdown(&self.stream, Shutdown::Both);
        if !ProcessHandle::open(Pid::from_child(&self.child)).is_ok_and(|it| it.wait(TIMEOUT)) {
            let _ = self.child.kill();
        }
        // A traced process cannot be reaped until its tracer exits, which may never happen.
        for _ in 0..END_TRIES {
            if !matches!(self.child.try_wait(), Ok(None)) {
                break;
            }
            std::thread::sleep(END_PAUSE);
        }
        // If this fails, the next start finds that the file names no running process.
        let _ = fs::remove_file(&self.pid_file);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a process whose helper sends these answers, and the spawner's shared state.
    fn running(answers: &[Answer]) -> (Running, Arc<Shared>) {
        let (stream, mut theirs) = UnixStream::pair().unwrap();
        for answer in answers {
            theirs.write_all(&encode(answer).unwrap()).unwrap();
        }
        let child = std::process::Command::new("true").spawn().unwrap();
        let helper = Arc::new(Helper {
            child,
            stream,
            person: None,
            pid_file: "/absent".into(),
            pids: None,
            room: None,
        });
        let program = HelperProgram::this_one(None);
        let folder = PathBuf::new();
        let helpers = BTreeMap::from([(1, helper.clone())]);
        let state = Mutex::new(State { helpers, ..State::default() });
        let data = tempfile::tempdir().unwrap();
        let passage = passage::Passage::open(data.path(), None).unwrap();
        let temporary = TemporaryFolders::open(data.path()).unwrap();
        let shared = Arc::new(Shared { program, folder, passage, temporary, state });
        let incoming = Incoming::default();
        let has_started = false;
        let is_good = false;
        let stops = 0;
        let id = 7;
        let number = 1;
        let of = shared.clone();
        let running =
            Running { id, number, helper, incoming, has_started, is_good, stops, shared: of };
        (running, shared)
    }

    fn wait(running: &mut Running) -> Result<Option<Answer>, HelperDied> {
        let (wake, _other) = UnixStream::pair().unwrap();
        running.wait(Timespec { tv_sec: 5, tv_nsec: 0 }, std::os::fd::AsFd::as_fd(&wake))
    }

    #[test]
    fn a_helper_is_reused_only_if_its_process_left_nothing_running() {
        let ended = |left_no_processes| {
            let exit_code = 0;
            let cpu_us = 1;
            let peak_memory_bytes = 1;
            Answer::Ended {
                id: 7,
                exit_code,
                cpu_us,
                peak_memory_bytes,
                left_no_processes,
                stdout_error: None,
                stderr_error: None,
                is_cut_short: false,
            }
        };
        let refused = Answer::NotStarted { id: 7, reason: String::new(), blame: wire::Blame::Task };
        for (answer, is_used) in [(ended(true), true), (ended(false), false), (refused, true)] {
            let (mut running, shared) = running(&[answer]);
            assert!(matches!(wait(&mut running), Ok(Some(_))));
            drop(running);
            let state = lock(&shared.state);
            assert_eq!((state.idle.len(), state.helpers.len()), (is_used.into(), is_used.into()));
        }
    }

    #[test]
    fn a_helper_that_reports_a_start_twice_counts_as_dead() {
        let started = || Answer::Started { id: 7, pid: 1 };
        let (mut running, _shared) = running(&[started(), started()]);
        assert!(matches!(wait(&mut running), Ok(Some(_))));
        assert!(wait(&mut running).is_err());
    }
}
