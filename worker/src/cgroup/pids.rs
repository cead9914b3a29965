//! Limits the processes and threads of a task, so that a fork bomb cannot starve other tasks or the
//! worker.
//!
//! Each helper and all its descendants are in one cgroup of the `pids` controller. The only cost
//! per task is reading a counter, and a process that leaves its process group or session stays in
//! the cgroup. If cgroups are unavailable and tasks run as a separate user, that user gets one
//! limit for all tasks together.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use rustix::process::{Pid, getpriority_process, setpriority_process};

use super::files::{clear, entry, kill_but, remove, set};
use super::locate::folder_of;

/// An upper bound on the size of `pids.events`.
const EVENTS_BYTES: usize = 256;

/// The nice value of a thread while it kills the processes of a cgroup: the highest priority.
const PREFERRED: i32 = -20;

/// Limits on the number of processes and threads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProcessLimit {
    /// The limit for one task.
    pub each: u32,
    /// The limit for all tasks together, used if a limit per task is not possible.
    pub together: u64,
}

/// Creates `pids` cgroups for helpers, if the worker is allowed to. Clones share their state.
#[derive(Clone, Debug, Default)]
pub(crate) struct PidsCgroups {
    limit: Option<ProcessLimit>,
    place: Option<Arc<PidsParent>>,
}

#[derive(Debug)]
struct PidsParent {
    folder: PathBuf,
    /// The prefix of the cgroups' names, made from the worker's node ID and process ID.
    name: String,
    made_count: AtomicU64,
}

impl PidsCgroups {
    /// Sets up cgroups below this process's own if possible, and logs whether that worked. Removes
    /// cgroups left by an earlier incarnation and kills their processes.
    pub(super) fn open(of_node: &str, limit: ProcessLimit) -> PidsCgroups {
        let none = PidsCgroups { limit: Some(limit), place: None };
        match PidsParent::find(of_node, limit.each) {
            Ok(place) => {
                tracing::info!(limit = limit.each, folder = %place.folder.display(),
                    "processes of tasks are bounded by cgroups");
                PidsCgroups { place: Some(Arc::new(place)), ..none }
            }
            Err(reason) => {
                tracing::info!(reason, "no cgroups that bound the processes of tasks");
                none
            }
        }
    }

    /// Returns the limit per task, if cgroups enforce it.
    pub(crate) fn limit(&self) -> Option<u32> {
        self.place.as_ref().and(self.limit).map(|limit| limit.each)
    }

    /// Returns the limit for all tasks together, if cgroups are unavailable.
    pub(crate) fn together(&self) -> Option<u64> {
        let limit = if self.place.is_none() { self.limit } else { None };
        limit.map(|limit| limit.together)
    }

    /// Moves a helper that has no children yet into a new cgroup. Returns `None` if that is not
    /// possible.
    pub(crate) fn admit(&self, helper: Pid) -> Option<PidsCgroup> {
        let limit = self.limit()?;
        let made = self.place.as_ref().map(|place| place.make(limit, helper))?;
        let made = made.and_then(|pids| pids.admit().map(|()| pids));
        let warn = |error: &io::Error| {
            tracing::warn!(%error, "a helper gets no cgroup that bounds its processes");
        };
        made.inspect_err(warn).ok()
    }
}

impl PidsParent {
    /// Finds the parent cgroup and creates a trial cgroup in it. The error is a message for the
    /// log.
    fn find(of_node: &str, limit: u32) -> Result<PidsParent, String> {
        let (_, folder) = folder_of("pids")?;
        let at_folder = |it: io::Error| format!("{}: {it}", folder.display());
        clear(&folder, of_node).map_err(at_folder)?;
        let name = format!("{of_node}{}-helper", std::process::id());
        let place = PidsParent { folder: folder.clone(), name, made_count: AtomicU64::new(0) };
        // No process enters the trial cgroup.
        place.make(limit, rustix::process::getpid()).map_err(at_folder)?;
        Ok(place)
    }

    fn make(&self, limit: u32, helper: Pid) -> io::Result<PidsCgroup> {
        // Relaxed: the numbers only have to be unique.
        let number = self.made_count.fetch_add(1, Ordering::Relaxed);
        let path = self.folder.join(format!("{}-{number}", self.name));
        fs::create_dir(&path)?;
        // The helper counts as a process too.
        let limit = limit.saturating_add(1);
        let opened = || {
            set(&path.join("pids.max"), &limit.to_string())?;
            File::open(path.join("pids.events"))
        };
        match opened() {
            Ok(events) => {
                let known = AtomicU64::new(0);
                let is_closed = AtomicBool::new(false);
                Ok(PidsCgroup { path, limit, events, known, is_closed, helper })
            }
            Err(error) => {
                let _ = fs::remove_dir(&path);
                Err(error)
            }
        }
    }
}

/// The cgroup of a helper and its descendants. Dropping it kills all processes in it.
#[derive(Debug)]
pub(crate) struct PidsCgroup {
    path: PathBuf,
    limit: u32,
    events: File,
    /// The number of process starts that the kernel had refused at the last check.
    known: AtomicU64,
    is_closed: AtomicBool,
    helper: Pid,
}

impl PidsCgroup {
    fn admit(&self) -> io::Result<()> {
        set(&self.path.join("cgroup.procs"), &self.helper.to_string())
    }

    /// Returns true if this limit prevented the start of a process or thread since the last call.
    pub(crate) fn was_reached(&self) -> bool {
        let mut text = [0; EVENTS_BYTES];
        let read = rustix::io::pread(&self.events, &mut text, 0).unwrap_or(0);
        let text = str::from_utf8(text.get(..read).unwrap_or_default()).unwrap_or_default();
        let count = entry(text, "max");
        // Relaxed: a helper runs one task at a time, and only one thread calls this.
        self.known.swap(count, Ordering::Relaxed) < count && is_own_limit(&self.path, self.limit)
    }

    /// Returns true if the cgroup ever reached its limit. The kernel never resets `pids.peak`, so
    /// the cgroup cannot show which limit stopped a later task.
    pub(crate) fn is_spent(&self) -> bool {
        self.known.load(Ordering::Relaxed) > 0
            && number(&self.path, "pids.peak").is_some_and(|peak| peak >= self.limit.into())
    }

    /// Kills all processes but the helper. Blocks new processes from now on, so that none replace
    /// the killed ones.
    pub(crate) fn kill(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        self.set_max("0");
        // Thousands of busy processes would starve this thread. If it may not raise its priority,
        // killing just takes longer.
        let usual = getpriority_process(None);
        let _ = setpriority_process(None, PREFERRED);
        kill_but(&self.path, Some(self.helper));
        let _ = usual.and_then(|usual| setpriority_process(None, usual));
    }

    /// Allows new processes again, for the next task.
    pub(crate) fn reopen(&self) {
        if self.is_closed.swap(false, Ordering::Relaxed) {
            self.set_max(&self.limit.to_string());
            // Reset the counter: starts refused while the cgroup was closed must not count against
            // the next task.
            self.was_reached();
        }
    }

    fn set_max(&self, value: &str) {
        if let Err(error) = set(&self.path.join("pids.max"), value) {
            tracing::warn!(%error, cgroup = %self.path.display(),
                "the number of processes cannot be changed");
        }
    }
}

/// Returns true if a refused process start hit this cgroup's own limit. `pids.events` also counts
/// starts refused by the limit of an ancestor, such as `TasksMax` of the whole service.
pub(super) fn is_own_limit(cgroup: &Path, limit: u32) -> bool {
    let limit = u64::from(limit);
    if let Some(peak) = number(cgroup, "pids.peak") {
        return peak >= limit;
    }
    // Kernels before 6.1 have no `pids.peak`. Assume that the limit with the least headroom was
    // hit.
    let space =
        |cgroup: &Path, max: u64| max.saturating_sub(number(cgroup, "pids.current").unwrap_or(0));
    let above = cgroup.ancestors().skip(1);
    let least = above.filter_map(|it| Some(space(it, number(it, "pids.max")?))).min();
    least.is_none_or(|least| space(cgroup, limit) <= least)
}

/// Reads a number from a cgroup file. Returns `None` for `max` or if the file is missing.
fn number(cgroup: &Path, file: &str) -> Option<u64> {
    fs::read_to_string(cgroup.join(file)).ok()?.trim().parse().ok()
}

impl Drop for PidsCgroup {
    fn drop(&mut self) {
        let _ = set(&self.path.join("pids.max"), "0");
        if let Err(error) = remove(&self.path) {
            tracing::warn!(%error, cgroup = %self.path.display(),
                "the cgroup of a helper cannot be removed");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::process::ExitStatusExt;
    use std::process::{Child, Command, Stdio};

    use super::*;

    /// A script that waits for a line of input and then runs a shell that starts processes until
    /// the kernel refuses one. That ends the inner shell; the script keeps running.
    const GREEDY: &str = "read go; sh -c 'while setsid sleep 3600 & do :; done'; exec sleep 3600";

    fn greedy() -> Child {
        let mut command = Command::new("sh");
        command.args(["-c", GREEDY]).stdin(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap()
    }

    #[test]
    fn children_of_a_helper_are_limited_and_die_with_its_cgroup() {
        let name = format!("remuda-test{}-", fastrand::u64(..));
        let pids_cgroups = PidsCgroups::open(&name, ProcessLimit { each: 20, together: 20 });
        if pids_cgroups.limit().is_none() {
            eprintln!("skipped: this process may not make cgroups that bound processes");
            return;
        }
        let mut child = greedy();
        let pids = pids_cgroups.admit(Pid::from_child(&child)).unwrap();
        assert!(!pids.was_reached());
        child.stdin.take().unwrap().write_all(b"go\n").unwrap();
        while !pids.was_reached() {
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
        let count = |path: &PathBuf| {
            fs::read_to_string(path.join("cgroup.procs")).unwrap_or_default().lines().count()
        };
        let path = pids.path.clone();
        assert!((2..=21).contains(&count(&path)), "{}", count(&path));
        drop(pids);
        assert!(!path.exists(), "nothing is left in it");
        assert_eq!(child.wait().unwrap().signal(), Some(9));
    }

    #[test]
    fn a_task_is_not_blamed_for_the_limit_of_the_whole_service() {
        let Ok(place) = PidsParent::find(&format!("remuda-test{}-", fastrand::u64(..)), 5) else {
            eprintln!("skipped: this process may not make cgroups that bound processes");
            return;
        };
        let mut child = greedy();
        let service = place.make(5, Pid::from_child(&child)).unwrap();
        // Version 2 needs the controller to be enabled for child cgroups.
        let _ = set(&service.path.join("cgroup.subtree_control"), "+pids");
        let inside = PidsParent { folder: service.path.clone(), ..place };
        let pids = inside.make(50, Pid::from_child(&child)).unwrap();
        pids.admit().unwrap();
        child.stdin.take().unwrap().write_all(b"go\n").unwrap();
        let was_refused = (0..10_000).any(|_| {
            std::thread::sleep(std::time::Duration::from_millis(5));
            fs::read_to_string(format!("/proc/{}/comm", child.id())).unwrap() == "sleep\n"
        });
        assert!(was_refused && !pids.was_reached());
        drop(pids);
        child.wait().unwrap();
    }

    #[test]
    fn killed_processes_are_not_replaced_and_the_helper_survives() {
        let name = format!("remuda-test{}-", fastrand::u64(..));
        let pids_cgroups = PidsCgroups::open(&name, ProcessLimit { each: 20, together: 20 });
        let mut child = greedy();
        let Some(pids) = pids_cgroups.admit(Pid::from_child(&child)) else {
            eprintln!("skipped: this process may not make cgroups that bound processes");
            child.kill().unwrap();
            child.wait().unwrap();
            return;
        };
        child.stdin.take().unwrap().write_all(b"go\n").unwrap();
        while !pids.was_reached() {
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
        pids.kill();
        let left_no_processes = || {
            let left = fs::read_to_string(pids.path.join("cgroup.procs")).unwrap();
            left == format!("{}\n", child.id())
        };
        while !left_no_processes() {
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
        pids.reopen();
        assert!(!pids.was_reached());
        assert_eq!(fs::read_to_string(pids.path.join("pids.max")).unwrap(), "21\n");
        drop(pids);
        assert_eq!(child.wait().unwrap().signal(), Some(9));
    }
}
