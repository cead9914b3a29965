//! Enforces the memory and process limits of tasks with cgroups (version 1 or 2).
//!
//! A task with a memory limit gets its own cgroup below the worker's. Removing a cgroup kills all
//! processes still in it. Cgroups left by an earlier incarnation are removed at startup. If the
//! worker may not create cgroups, which is usual without root and in containers, the runtime
//! measures the memory of tasks instead.
//!
//! `pids.rs` limits the number of processes with one cgroup per helper, and `locate.rs` finds the
//! parent cgroup. See `spawn/` for how a process enters a cgroup.

mod files;
mod locate;
mod pids;

use std::fs::{self, OpenOptions};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use proto::ids::NodeId;

use self::files::{clear, entry, kill_all, of_node, remove, set};
pub use self::locate::make_room_for_cgroups;
use self::locate::{Version, folder_of};
pub use self::pids::ProcessLimit;
pub(crate) use self::pids::{PidsCgroup, PidsCgroups};

/// The trial limit that is written to find out whether limits can be set.
const PROBE_BYTES: u64 = 64 << 20;

/// An upper bound on the size of an allocation whose failure triggers an OOM kill (estimated).
const NEAR_BYTES: u64 = 256 << 10;

impl Version {
    /// Returns the files that set a memory limit, each with its value and whether it is required.
    fn settings(self, limit_bytes: u64) -> [(&'static str, String, bool); 3] {
        let limit = limit_bytes.to_string();
        match self {
            // The order matters: the limit of memory plus swap must not be below that of memory.
            // Without the last setting, a task at its limit hangs forever.
            Version::V1 => [
                ("memory.limit_in_bytes", limit.clone(), true),
                ("memory.memsw.limit_in_bytes", limit, false),
                ("memory.oom_control", "0".to_owned(), false),
            ],
            Version::V2 => [
                ("memory.max", limit, true),
                ("memory.swap.max", "0".to_owned(), false),
                ("memory.oom.group", "1".to_owned(), false),
            ],
        }
    }
}

/// Creates cgroups for tasks, if the worker is allowed to. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Cgroups {
    place: Option<Arc<CgroupParent>>,
    pids_cgroups: PidsCgroups,
}

#[derive(Debug)]
struct CgroupParent {
    version: Version,
    /// The parent of the tasks' cgroups.
    folder: PathBuf,
    /// The prefix of their names, made from the worker's node ID and process ID.
    name: String,
    made_count: AtomicU64,
}

impl Cgroups {
    /// Sets up cgroups below this process's own if possible, and logs whether that worked. Removes
    /// cgroups left by an earlier incarnation of this node and kills their processes.
    #[must_use]
    pub fn open(node: NodeId) -> Cgroups {
        match CgroupParent::find(&of_node(node)) {
            Ok(place) => {
                tracing::info!(version = ?place.version, folder = %place.folder.display(),
                    "memory limits of tasks are enforced by cgroups");
                Cgroups { place: Some(Arc::new(place)), ..Cgroups::default() }
            }
            Err(reason) => {
                tracing::info!(reason, "no cgroups for tasks: their memory is measured instead");
                Cgroups::default()
            }
        }
    }

    /// Adds a process limit. Call this before starting any helper.
    ///
    /// Each helper gets a cgroup with that limit if possible. Otherwise, if tasks run as a separate
    /// user, that user gets a limit.
    #[must_use]
    pub fn with_process_limit(self, node: NodeId, limit: ProcessLimit) -> Cgroups {
        Cgroups { pids_cgroups: PidsCgroups::open(&of_node(node), limit), ..self }
    }

    /// Returns the cgroups that limit the processes of tasks.
    pub(crate) fn pids_cgroups(&self) -> &PidsCgroups {
        &self.pids_cgroups
    }

    /// Returns a human-readable name for how memory limits are enforced.
    #[must_use]
    pub fn way(&self) -> &'static str {
        match self.place.as_ref().map(|place| place.version) {
            Some(Version::V1) => "cgroup v1",
            Some(Version::V2) => "cgroup v2",
            None => "measured",
        }
    }

    /// Returns the paths of the existing task cgroups.
    #[cfg(test)]
    pub(crate) fn made(&self) -> Vec<PathBuf> {
        let Some(place) = &self.place else { return Vec::new() };
        let entries = fs::read_dir(&place.folder).unwrap().map(|entry| entry.unwrap());
        let own = entries.filter(|it| it.file_name().to_str().unwrap().starts_with(&place.name));
        own.map(|entry| entry.path()).collect()
    }

    /// Creates a cgroup for one task. Returns `None` if cgroups are unavailable.
    ///
    /// # Errors
    /// Fails if the cgroup cannot be created although the trial at startup succeeded.
    pub(crate) fn make(&self, limit_bytes: u64) -> io::Result<Option<Cgroup>> {
        // With version 2, the task's processes leave their helper's cgroup, so this cgroup needs
        // the process limit too.
        let processes = self.pids_cgroups.limit();
        self.place.as_ref().map(|place| place.make(limit_bytes, processes)).transpose()
    }
}

impl CgroupParent {
    /// Finds the parent cgroup and creates a trial cgroup in it. The error is a message for the
    /// log.
    fn find(of_node: &str) -> Result<CgroupParent, String> {
        let (version, folder) = folder_of("memory")?;
        clear(&folder, of_node).map_err(|it| format!("{}: {it}", folder.display()))?;
        let name = format!("{of_node}{}", std::process::id());
        let place = CgroupParent { version, folder, name, made_count: AtomicU64::new(0) };
        place.make(PROBE_BYTES, None).map_err(|it| format!("{}: {it}", place.folder.display()))?;
        Ok(place)
    }

    fn make(&self, limit_bytes: u64, processes: Option<u32>) -> io::Result<Cgroup> {
        // Relaxed: the numbers only have to be unique.
        let number = self.made_count.fetch_add(1, Ordering::Relaxed);
        let path = self.folder.join(format!("{}-{number}", self.name));
        fs::create_dir(&path)?;
        let opened = || {
            for (file, value, is_needed) in self.version.settings(limit_bytes) {
                // Not every system accounts for swap, and older kernels lack some of the files.
                match set(&path.join(file), &value) {
                    Err(error) if is_needed => return Err(error),
                    _ => {}
                }
            }
            if let (Version::V2, Some(processes)) = (self.version, processes) {
                // This fails if the `pids` controller is not enabled here. The task then has no
                // process limit.
                let _ = set(&path.join("pids.max"), &processes.to_string());
            }
            OpenOptions::new().write(true).open(path.join("cgroup.procs"))
        };
        match opened() {
            Ok(entrance) => Ok(Cgroup {
                version: self.version,
                limit_bytes,
                processes,
                path,
                entrance: entrance.into(),
            }),
            Err(error) => {
                let _ = fs::remove_dir(&path);
                Err(error)
            }
        }
    }
}

/// The cgroup of one task. Dropping it kills all processes in it.
#[derive(Debug)]
pub(crate) struct Cgroup {
    /// The process limit, if any.
    processes: Option<u32>,
    version: Version,
    limit_bytes: u64,
    path: PathBuf,
    entrance: OwnedFd,
}

/// The kernel's memory counters for a cgroup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemoryCounters {
    /// The peak memory use, including the page cache. Old kernels with version 2 only give the
    /// current use. 0 until a process has entered the cgroup.
    pub(crate) peak_bytes: u64,
    /// The memory in use now, without the cache of files.
    pub(crate) held_bytes: u64,
    /// True if the kernel killed a process because of this limit, and not because the machine ran
    /// out of memory.
    pub(crate) is_exceeded: bool,
}

impl Cgroup {
    /// Returns the open `cgroup.procs`. A process joins the cgroup by writing `0` to it, even if
    /// its user could not have opened the file.
    pub(crate) fn entrance(&self) -> BorrowedFd<'_> {
        self.entrance.as_fd()
    }

    pub(crate) fn charge(&self) -> MemoryCounters {
        let read = |file: &str| fs::read_to_string(self.path.join(file)).unwrap_or_default();
        let number = |file: &str| read(file).trim().parse::<u64>().unwrap_or(0);
        let counters = read("memory.stat");
        let held = |own: &str| entry(&counters, own) + entry(&counters, "shmem");
        match self.version {
            Version::V1 => {
                let peak_bytes = number("memory.max_usage_in_bytes");
                // The failure counters stay 0 on new kernels. A refused allocation is at most a few
                // pages, so a task killed for its limit must have peaked close to the limit.
                let near = (self.limit_bytes / 16).max(NEAR_BYTES);
                let is_at_limit = peak_bytes.saturating_add(near) >= self.limit_bytes;
                let kills = entry(&read("memory.oom_control"), "oom_kill");
                MemoryCounters {
                    peak_bytes,
                    held_bytes: held("rss"),
                    is_exceeded: kills > 0 && is_at_limit,
                }
            }
            Version::V2 => {
                let events = read("memory.events");
                MemoryCounters {
                    peak_bytes: number("memory.peak").max(number("memory.current")),
                    held_bytes: held("anon"),
                    is_exceeded: entry(&events, "oom_kill") > 0 && entry(&events, "oom") > 0,
                }
            }
        }
    }

    /// Returns true if the process limit of this cgroup prevented the start of a process.
    pub(crate) fn hit_process_limit(&self) -> bool {
        let events = || fs::read_to_string(self.path.join("pids.events")).unwrap_or_default();
        self.version == Version::V2
            && entry(&events(), "max") > 0
            && self.processes.is_some_and(|limit| pids::is_own_limit(&self.path, limit))
    }

    /// Kills every process in the cgroup.
    pub(crate) fn kill(&self) {
        if self.version == Version::V2 {
            // Prevents new processes from replacing the killed ones.
            let _ = set(&self.path.join("pids.max"), "0");
        }
        kill_all(&self.path);
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        if let Err(error) = remove(&self.path) {
            tracing::warn!(%error, cgroup = %self.path.display(),
                "the cgroup of a task cannot be removed");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leftover_cgroups_are_removed_and_their_processes_killed() {
        let node = NodeId::from_random(fastrand::u128(..));
        let cgroups = Cgroups::open(node);
        let Some(left) = cgroups.make(PROBE_BYTES).unwrap() else {
            eprintln!("skipped: this process may not make cgroups with a memory limit");
            return;
        };
        // Simulate the death of the worker.
        let left = std::mem::ManuallyDrop::new(left);
        let mut child = std::process::Command::new("sleep").arg("3600").spawn().unwrap();
        set(&left.path.join("cgroup.procs"), &child.id().to_string()).unwrap();
        assert_eq!(cgroups.made(), std::slice::from_ref(&left.path));
        let other = Cgroups::open(NodeId::from_random(fastrand::u128(..)));
        assert!(left.path.exists() && other.made().is_empty());
        assert!(Cgroups::open(node).made().is_empty());
        let status = child.wait().unwrap();
        assert_eq!(std::os::unix::process::ExitStatusExt::signal(&status), Some(9));
    }

    #[test]
    fn counters_are_read_by_their_whole_name() {
        let events = "low 0\nmax 71\noom 3\noom_kill 2\noom_group_kill 1\n";
        assert_eq!((entry(events, "oom"), entry(events, "oom_kill")), (3, 2));
        assert_eq!((entry(events, "oo"), entry("oom\noom x\n", "oom")), (0, 0));
    }
}
