//! A handle of a process that never signals a later process with the same ID.
//!
//! It holds a pidfd. On kernels without `pidfd_open` (before Linux 5.3), it compares the process's
//! start time in `/proc` before each use instead.

use std::io;
use std::os::fd::OwnedFd;

use proto::time::Duration;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use rustix::process::{
    Pid, PidfdFlags, Signal, WaitId, WaitIdOptions, kill_process, pidfd_open, pidfd_send_signal,
    waitid,
};

use crate::clock::Clock;

/// The interval at which `/proc` is read while waiting without a pidfd.
const PAUSE: Duration = Duration::from_millis(2);

/// One process.
#[derive(Debug)]
pub struct ProcessHandle {
    pid: Pid,
    proof: Proof,
}

#[derive(Debug)]
enum Proof {
    Descriptor(OwnedFd),
    /// The start time in clock ticks, or `None` if the process has exited and is not reaped yet.
    Start(Option<u64>),
}

impl ProcessHandle {
    /// Opens the process that has this ID now.
    ///
    /// # Errors
    /// Fails if there is no such process.
    pub fn open(pid: Pid) -> io::Result<ProcessHandle> {
        let proof = match descriptor(pid)? {
            Some(descriptor) => Proof::Descriptor(descriptor),
            None => Proof::Start(start_of(pid)?),
        };
        Ok(ProcessHandle { pid, proof })
    }

    #[must_use]
    pub fn pid(&self) -> Pid {
        self.pid
    }

    /// Sends a signal.
    ///
    /// # Errors
    /// Fails if the process has exited, or belongs to another user.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        Ok(match &self.proof {
            Proof::Descriptor(descriptor) => pidfd_send_signal(descriptor, signal),
            Proof::Start(_) if self.wait(Duration::ZERO) => Err(Errno::SRCH),
            Proof::Start(_) => kill_process(self.pid, signal),
        }?)
    }

    /// Waits until the process has exited, or the timeout has passed. Returns true if it has exited.
    pub fn wait(&self, timeout: Duration) -> bool {
        let clock = Clock::start();
        let until = clock.now() + timeout;
        loop {
            let left = until.since(clock.now());
            let has_exited = match &self.proof {
                Proof::Descriptor(descriptor) => {
                    let left = left.to_std().try_into().ok();
                    matches!(
                        poll(&mut [PollFd::new(descriptor, PollFlags::IN)], left.as_ref()),
                        Ok(1..)
                    )
                }
                Proof::Start(start)
                    if start.is_none() || start_of(self.pid).ok() != Some(*start) =>
                {
                    true
                }
                Proof::Start(_) => {
                    std::thread::sleep(left.min(PAUSE).to_std());
                    false
                }
            };
            if has_exited || left == Duration::ZERO {
                return has_exited;
            }
        }
    }
}

/// Returns a descriptor that becomes ready when a child of this process exits. The child is not
/// reaped.
///
/// # Errors
/// Fails if a descriptor or a thread cannot be created.
pub fn exit_of_child(pid: Pid) -> io::Result<OwnedFd> {
    if let Some(descriptor) = descriptor(pid)? {
        return Ok(descriptor);
    }
    let (reader, writer) = io::pipe()?;
    std::thread::Builder::new().name("exit".into()).spawn(move || {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        while matches!(waitid(WaitId::Pid(pid), options), Err(Errno::INTR)) {}
        drop(writer);
    })?;
    Ok(reader.into())
}

/// Returns a pidfd, or `None` if the kernel or a seccomp filter does not offer the call.
fn descriptor(pid: Pid) -> io::Result<Option<OwnedFd>> {
    match pidfd_open(pid, PidfdFlags::empty()) {
        Err(Errno::NOSYS | Errno::PERM) => Ok(None),
        opened => Ok(Some(opened?)),
    }
}

/// Returns the start time of a process, or `None` if it has exited and is not reaped yet.
fn start_of(pid: Pid) -> io::Result<Option<u64>> {
    let text = std::fs::read(format!("/proc/{pid}/stat"))?;
    // The second field is the program's name, which may contain anything.
    let fields = String::from_utf8_lossy(text.rsplit(|byte| *byte == b')').next().unwrap_or(&[]));
    let mut fields = fields.split_ascii_whitespace();
    let is_alive = !matches!(fields.next(), Some("Z" | "X"));
    Ok(if is_alive { fields.nth(18).and_then(|start| start.parse().ok()) } else { None })
}
