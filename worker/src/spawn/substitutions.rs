//! Tells whether a process substitution, as in `tee >(gzip >a.gz)`, still works after its shell has ended.
//!
//! No shell waits for one. It is a process whose standard input is a pipe that has ended. A shell's `&`
//! makes its jobs ignore SIGINT, which tells those apart.

use std::fs::{self, File};
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};

use node::clock::Clock;
use proto::time::{Duration, Instant};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::Pid;

use super::processes;

/// A program may have started a server with such a pipe. So readers that have taken all their input must
/// also start programs, or compute: this many clock ticks, usually 1 %, in each period.
const PERIOD: Duration = Duration::from_secs(10);
const WORKING_TICKS: u64 = 10;

/// Each look reads all of `/proc`.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// The process substitutions of a task whose leader has ended.
pub(super) struct Substitutions {
    clock: Clock,
    look_due: Instant,
    worked_at: Instant,
    ticks: u64,
    processes: Vec<Pid>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Input {
    Taken,
    Unread,
}

impl Substitutions {
    /// Returns `None` if the task has none left.
    pub(super) fn find() -> Option<Substitutions> {
        let clock = Clock::start();
        let now = clock.now();
        let mut found =
            Substitutions { clock, look_due: now, worked_at: now, ticks: 0, processes: Vec::new() };
        found.still_work().then_some(found)
    }

    pub(super) fn still_work(&mut self) -> bool {
        let now = self.clock.now();
        if now < self.look_due {
            return true;
        }
        self.look_due = now + LOOK_INTERVAL;
        let left = processes::attached_descendants();
        let Some(input) = left.iter().filter_map(|process| ended_input(process.pid)).max() else {
            return false;
        };
        let ticks: u64 = left.iter().map(|process| process.cpu_ticks).sum();
        let processes = Vec::from_iter(left.iter().map(|process| process.pid));
        if input == Input::Unread
            || ticks.abs_diff(self.ticks) >= WORKING_TICKS
            || processes != self.processes
        {
            self.processes = processes;
            self.worked_at = now;
            self.ticks = ticks;
        }
        now.since(self.worked_at) < PERIOD
    }
}

/// Returns the state of a process's standard input, if the process is a substitution.
fn ended_input(pid: Pid) -> Option<Input> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"))?;
    let ignores_interrupts =
        u64::from_str_radix(ignored.trim(), 16).ok()? >> (libc::SIGINT - 1) & 1;
    let path = format!("/proc/{pid}/fd/0");
    if ignores_interrupts == 1 || !fs::metadata(&path).ok()?.file_type().is_fifo() {
        return None;
    }
    let pipe = File::options().read(true).custom_flags(libc::O_NONBLOCK).open(path).ok()?;
    let mut polled = [PollFd::new(&pipe, PollFlags::IN)];
    poll(&mut polled, Some(&Timespec::default())).ok()?;
    let found = polled[0].revents();
    if !found.contains(PollFlags::HUP) {
        return None;
    }
    Some(if found.contains(PollFlags::IN) { Input::Unread } else { Input::Taken })
}
