//! Starts helper processes, keeps the idle ones, and stops them.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::sync::Arc;

use node::descriptors;
use node::process::ProcessHandle;
use parking_lot::Mutex;
use proto::time::Duration;
use rustix::net::{Shutdown, shutdown};
use rustix::process::{Pid, Resource, Rlimit, setrlimit};

use super::passage;
use super::processes::{self, PID_FILE};
use super::room::Room;
use super::root::Root;
use super::user::TaskUser;
use super::wire::{Request, encode};
use crate::cgroup::{PidsCgroup, PidsCgroups};
use crate::runtime::TemporaryFolders;

/// The most idle helpers of other people that stay. People take turns at a slot, and the start of a helper
/// costs more than a short task.
const SPARE_HELPERS: usize = 16;

/// How long an exiting helper may take to kill its processes before it is killed itself.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout for writing a request to a helper. A stopped helper never reads it.
const WRITE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(15);

/// The number of attempts to reap a killed helper.
const END_TRIES: usize = 400;

const END_PAUSE: std::time::Duration = std::time::Duration::from_millis(5);

/// The first argument that makes the worker's program act as a helper. The program must then call
/// only [`helper_main`](super::helper_main).
pub const ENTRY: &str = "--spawn-helper";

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

/// A system user with all their groups.
pub(super) type Person = Arc<(TaskUser, Vec<u32>)>;

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) program: HelperProgram,
    pub(super) folder: PathBuf,
    pub(super) passage: passage::Passage,
    pub(super) temporary: TemporaryFolders,
    pub(super) state: Mutex<State>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) helpers: BTreeMap<u64, Arc<Helper>>,
    /// The numbers of the unused helpers.
    pub(super) idle: Vec<u64>,
    /// The last number given to a helper or a request.
    pub(super) last_number: u64,
}

impl Shared {
    /// Returns a new request number and an idle helper of this person and root, if there is one.
    pub(super) fn take(
        &self,
        person: Option<&Person>,
        root: Option<&Root>,
    ) -> (u64, Option<(u64, Arc<Helper>)>) {
        let mut state = self.state.lock();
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
    pub(super) fn start(
        &self,
        person: Option<Person>,
        root: Option<Root>,
        pids_cgroups: &PidsCgroups,
    ) -> io::Result<(u64, Arc<Helper>)> {
        let number = {
            let mut state = self.state.lock();
            state.last_number += 1;
            state.last_number
        };
        let pid_file = self.folder.join(format!("{PID_FILE}-{number}"));
        let helper = Arc::new(Helper::start(self, person, root, pid_file, pids_cgroups)?);
        self.state.lock().helpers.insert(number, helper.clone());
        Ok((number, helper))
    }

    /// Releases a helper: keeps it for reuse if `is_good`, and otherwise stops it.
    pub(super) fn give_back(&self, number: u64, is_good: bool) {
        let mut state = self.state.lock();
        if is_good {
            state.idle.push(number);
        } else {
            // Dropping the last reference stops the helper, outside the lock.
            state.helpers.remove(&number);
        }
    }
}

/// A helper process, which is stopped on drop.
#[derive(Debug)]
pub(super) struct Helper {
    pub(super) child: Child,
    pub(super) stream: UnixStream,
    pub(super) person: Option<Person>,
    /// The PID file that identifies the helper to a later incarnation.
    pub(super) pid_file: PathBuf,
    /// Dropped after the helper has exited, which kills any processes that it left.
    pub(super) pids: Option<PidsCgroup>,
    pub(super) room: Option<Room>,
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
