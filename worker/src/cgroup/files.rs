//! Reads and writes the control files of a cgroup.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::Path;

use node::process::ProcessHandle;
use proto::ids::NodeId;
use proto::time::Duration;
use rustix::process::{Pid, Signal};

/// The number of attempts to remove a cgroup. Each waits up to [`TIMEOUT`] for a killed process to
/// exit.
const ROUNDS: usize = 50;

const TIMEOUT: Duration = Duration::from_millis(200);

/// The delay before retrying to remove a cgroup that is empty but still busy because its last
/// process has just left (estimated).
const PAUSE: Duration = Duration::from_millis(5);

/// The number of processes killed per batch. Each needs a file descriptor.
const CHUNK: usize = 128;

/// Returns the name prefix of a node's cgroups.
pub(super) fn of_node(node: NodeId) -> String {
    let node = node.to_string();
    format!("remuda-{}-", node.get(..8).unwrap_or(&node))
}

/// Removes the cgroups that an earlier incarnation left in `folder`, and kills their processes.
pub(super) fn clear(folder: &Path, of_node: &str) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_name().as_encoded_bytes().starts_with(of_node.as_bytes()) {
            remove(&entry.path())?;
        }
    }
    Ok(())
}

pub(super) fn set(file: &Path, value: &str) -> io::Result<()> {
    // No `create`: a missing control file cannot be created.
    OpenOptions::new().write(true).open(file)?.write_all(value.as_bytes())
}

/// Returns the processes in a cgroup, except those that this process cannot see.
pub(super) fn processes(cgroup: &Path) -> Vec<Pid> {
    let text = fs::read_to_string(cgroup.join("cgroup.procs")).unwrap_or_default();
    text.lines().filter_map(|line| line.parse().ok()).filter_map(Pid::from_raw).collect()
}

/// Kills all processes in a cgroup. Returns a handle to wait for one of them, or `None` if the
/// cgroup was empty.
pub(super) fn kill_all(cgroup: &Path) -> Option<ProcessHandle> {
    // Kills all at once with version 2 since Linux 5.14. The next line kills any that remain.
    let _ = set(&cgroup.join("cgroup.kill"), "1");
    kill_but(cgroup, None)
}

/// Like `kill_all`, but spares one process.
pub(super) fn kill_but(cgroup: &Path, spared: Option<Pid>) -> Option<ProcessHandle> {
    let mut first = None;
    for pids in processes(cgroup).chunks(CHUNK) {
        let opened: Vec<_> = pids.iter().filter_map(|&pid| ProcessHandle::open(pid).ok()).collect();
        // The process IDs may have been reused since they were read, so read them again.
        let number = |pid: Pid| pid.as_raw_nonzero().get();
        let there: BTreeSet<i32> = processes(cgroup).into_iter().map(number).collect();
        for process in opened {
            if there.contains(&number(process.pid())) && Some(process.pid()) != spared {
                // The process may have exited in the meantime.
                let _ = process.signal(Signal::KILL);
                first.get_or_insert(process);
            }
        }
    }
    first
}

/// Kills the processes in a cgroup and removes it.
pub(super) fn remove(cgroup: &Path) -> io::Result<()> {
    for _ in 0..ROUNDS {
        match fs::remove_dir(cgroup) {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            removed => return removed,
        }
        match kill_all(cgroup) {
            Some(process) => drop(process.wait(TIMEOUT)),
            None => std::thread::sleep(PAUSE.to_std()),
        }
    }
    fs::remove_dir(cgroup)
}

/// Returns the value of `key` in a text of `key value` lines, or 0 if the key is missing.
pub(super) fn entry(text: &str, key: &str) -> u64 {
    let mut pairs = text.lines().filter_map(|line| line.split_once(' '));
    let value = pairs.find_map(|(name, value)| (name == key).then_some(value));
    value.and_then(|value| value.trim().parse().ok()).unwrap_or(0)
}
