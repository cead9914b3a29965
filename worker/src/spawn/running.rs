//! Follows one process through its helper.

use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use super::helpers::{Helper, Shared};
use super::room::Room;
use super::wire::{Answer, Incoming, Request, encode, send_with};
use crate::cgroup::PidsCgroup;

/// How often a stopped helper is resumed during one process (estimated). More stops are not an
/// accident, so the helper is killed.
const STOPS: u32 = 10;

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
    pub(super) fn new(
        id: u64,
        (number, helper): (u64, Arc<Helper>),
        shared: Arc<Shared>,
    ) -> Running {
        let incoming = Incoming::default();
        Running {
            id,
            number,
            helper,
            incoming,
            has_started: false,
            is_good: false,
            stops: 0,
            shared,
        }
    }

    /// Sends the request for the process, with descriptors for it.
    pub(super) fn send(&self, request: &[u8], descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
        match descriptors {
            [] => (&self.helper.stream).write_all(request),
            descriptors => send_with(&self.helper.stream, request, descriptors),
        }
    }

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

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::os::unix::net::UnixStream;
    use std::path::PathBuf;

    use parking_lot::Mutex;

    use super::super::helpers::State;
    use super::super::{HelperProgram, TemporaryFolders, passage, wire};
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
        (Running::new(7, (1, helper), shared.clone()), shared)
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
                seen: None,
            }
        };
        let refused = Answer::NotStarted { id: 7, reason: String::new(), blame: wire::Blame::Task };
        for (answer, is_used) in [(ended(true), true), (ended(false), false), (refused, true)] {
            let (mut running, shared) = running(&[answer]);
            assert!(matches!(wait(&mut running), Ok(Some(_))));
            drop(running);
            let state = shared.state.lock();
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
