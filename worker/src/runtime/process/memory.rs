//! Watches the memory use of a task.

use rustix::process::Pid;
use rustix::time::{ClockId, clock_gettime};

use crate::cgroup::Cgroup;
use crate::spawn::processes::task_memory;

/// The CPU time that a look may take on average if there is no limit: 2 % of the interval.
const LOOK_US: i64 = 2_000;

/// The result of checking a task against its memory limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Excess {
    /// The task stayed within its limit.
    None,
    /// A measurement was above the limit.
    Measured,
    /// The kernel killed one of the task's processes because of the limit.
    Enforced,
}

/// Tracks the memory use of a task.
pub(crate) struct Memory<'a> {
    /// 0 for no limit.
    limit_bytes: u64,
    pub(crate) cgroup: Option<&'a Cgroup>,
    pub(crate) peak_bytes: u64,
    pub(crate) excess: Excess,
    /// The cost of the last measurement, less [`LOOK_US`] for each that was left out since.
    pub(crate) owed_us: i64,
}

impl<'a> Memory<'a> {
    pub(crate) fn new(limit_bytes: u64, cgroup: Option<&'a Cgroup>) -> Memory<'a> {
        Memory { limit_bytes, cgroup, peak_bytes: 0, excess: Excess::None, owed_us: 0 }
    }

    /// Samples the memory use: that of the task's cgroup, or else of the descendants of `helper`.
    /// The latter is slow, and is given up once `must_stop` is true.
    pub(crate) fn look(&mut self, helper: Option<Pid>, must_stop: &mut dyn FnMut() -> bool) {
        let charge = self.cgroup.map(Cgroup::charge).filter(|charge| charge.peak_bytes > 0);
        if let Some(charge) = charge {
            // The cgroup's own peak includes the page cache, which is gone before the kernel kills.
            let bytes = if charge.is_exceeded { charge.peak_bytes } else { charge.held_bytes };
            self.peak_bytes = self.peak_bytes.max(bytes);
            if charge.is_exceeded {
                self.excess = Excess::Enforced;
            }
        } else if self.limit_bytes == 0 && self.owed_us >= LOOK_US {
            self.owed_us -= LOOK_US;
        } else if let Some(helper) = helper {
            let before_us = thread_cpu_us();
            let measured = task_memory(helper, self.peak_bytes, must_stop);
            self.peak_bytes = self.peak_bytes.max(measured.unwrap_or(0));
            self.owed_us = thread_cpu_us() - before_us;
            if self.limit_bytes != 0 && self.peak_bytes > self.limit_bytes {
                self.excess = Excess::Measured;
            }
        }
    }
}

fn thread_cpu_us() -> i64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec * 1_000_000 + time.tv_nsec / 1_000
}
