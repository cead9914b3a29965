//! The lock file of a local cluster's folder. The supervisor holds the lock while it runs, and
//! writes its PID into the file.

use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::path::Path;

use node::process::ProcessHandle;
use proto::time::Duration;
use rustix::fs::FlockOperation;
use rustix::process::{Pid, Signal};
use terminal::failure::{Context, Failure};

const FILE: &str = "lock";

/// How often a supervisor waits for another process that only probes the lock.
const PROBE_WAITS: u32 = 500;

/// The lock of a folder, held by this process until it exits.
#[derive(Debug)]
pub(crate) struct Lock {
    _file: File,
}

/// The process that holds a folder's lock.
#[derive(Debug)]
pub(crate) struct Holder {
    /// The process ID.
    pub(crate) pid: u32,
    process: ProcessHandle,
}

impl Lock {
    /// Takes the lock of a folder. Returns `None` if another process holds it.
    pub(crate) fn take(folder: &Path) -> Result<Option<Lock>, Failure> {
        let path = folder.join(FILE);
        let failed = || format!("lock {}", path.display());
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        let mut file = options.open(&path).context(failed)?;
        let mut waits = 0..PROBE_WAITS;
        while let Err(error) = rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
            if error != rustix::io::Errno::WOULDBLOCK {
                return Err(node::data_folder::lock_error(error)).context(failed);
            } else if is_held(folder) || waits.next().is_none() {
                return Ok(None);
            }
            std::thread::sleep(Duration::from_millis(10).to_std());
        }
        let pid = format!("{}\n", std::process::id());
        file.set_len(0).and_then(|()| file.write_all(pid.as_bytes())).context(failed)?;
        Ok(Some(Lock { _file: file }))
    }
}

/// Returns true if a process holds the lock of a cluster folder or a node's data folder.
pub(crate) fn is_held(folder: &Path) -> bool {
    let Ok(file) = File::open(folder.join(FILE)) else {
        return false;
    };
    // This lock is only a probe. It is released when the function returns.
    let taken = rustix::fs::flock(&file, FlockOperation::NonBlockingLockShared);
    taken == Err(rustix::io::Errno::WOULDBLOCK)
}

impl Holder {
    /// Finds the process that holds a folder's lock, if any.
    pub(crate) fn find(folder: &Path) -> Option<Holder> {
        let pid = read_pid(folder)?;
        let raw = Pid::from_raw(i32::try_from(pid).ok()?)?;
        let process = ProcessHandle::open(raw).ok()?;
        // Check again to rule out PID reuse before the descriptor was opened. A holder that exited
        // in between released the lock, and a new holder wrote a different PID.
        (is_held(folder) && read_pid(folder) == Some(pid)).then_some(Holder { pid, process })
    }

    /// Sends SIGTERM to the process.
    pub(crate) fn terminate(&self) -> Result<(), Failure> {
        self.process.signal(Signal::TERM).context(|| format!("ask process {} to end", self.pid))
    }

    /// Waits up to `seconds` for the process to exit. Returns true if it did.
    pub(crate) fn wait(&self, seconds: u32) -> bool {
        self.process.wait(Duration::from_secs(seconds.into()))
    }
}

fn read_pid(folder: &Path) -> Option<u32> {
    let mut text = String::new();
    File::open(folder.join(FILE)).ok()?.take(32).read_to_string(&mut text).ok()?;
    text.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_is_held_once_and_names_its_holder() {
        let folder = tempfile::tempdir().unwrap();
        assert!(!is_held(folder.path()) && Holder::find(folder.path()).is_none());
        let lock = Lock::take(folder.path()).unwrap().unwrap();
        assert!(Lock::take(folder.path()).unwrap().is_none());
        assert!(is_held(folder.path()));
        assert_eq!(Holder::find(folder.path()).unwrap().pid, std::process::id());
        // A child that another test is starting may share the open file for a moment.
        rustix::fs::flock(&lock._file, FlockOperation::Unlock).unwrap();
        assert!(!is_held(folder.path()) && Holder::find(folder.path()).is_none());
    }

    #[test]
    fn a_probe_keeps_nobody_from_the_lock() {
        let folder = tempfile::tempdir().unwrap();
        let probe = File::create(folder.path().join(FILE)).unwrap();
        rustix::fs::flock(&probe, FlockOperation::LockShared).unwrap();
        std::thread::scope(|scope| {
            let taking = scope.spawn(|| Lock::take(folder.path()).unwrap().is_some());
            std::thread::sleep(Duration::from_millis(50).to_std());
            rustix::fs::flock(&probe, FlockOperation::Unlock).unwrap();
            assert!(taking.join().unwrap());
        });
    }
}
