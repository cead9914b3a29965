//! Watches the memory use of a task.

use rustix::process::Pid;

use crate::cgroup::Cgroup;
use crate::spawn::processes::task_memory;

/// The result of checking a task against its memory limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Excess {
    /// The task stayed within its limit.
    None,
    /// A measurement was above the limit.
    Measured,
    /// The kernel killed one of the task's processes because of the limit.
    Enforced,
}

/// Tracks the memory use of a task.
pub(super) struct Memory<'a> {
    /// 0 for no limit.
    limit_bytes: u64,
    pub(super) cgroup: Option<&'a Cgroup>,
    pub(super) peak_bytes: u64,
    pub(super) excess: Excess,
}

impl<'a> Memory<'a> {
    pub(super) fn new(limit_bytes: u64, cgroup: Option<&'a Cgroup>) -> Memory<'a> {
        Memory { limit_bytes, cgroup, peak_bytes: 0, excess: Excess::None }
    }

    /// Samples the memory use. If the task has a cgroup, only its counters are used. Otherwise
    /// the processes of the task that `leader` began are measured.
    pub(super) fn look(&mut self, leader: Option<Pid>) {
        if self.limit_bytes == 0 {
            return;
        }
        let charge = self.cgroup.map(Cgroup::charge).filter(|charge| charge.peak_bytes > 0);
        if let Some(charge) = charge {
            self.peak_bytes = self.peak_bytes.max(charge.peak_bytes);
            if charge.is_exceeded {
                self.excess = Excess::Enforced;
            }
        } else if let Some(leader) = leader {
            self.peak_bytes = self.peak_bytes.max(task_memory(leader, self.peak_bytes));
            if self.peak_bytes > self.limit_bytes {
                self.excess = Excess::Measured;
            }
        }
    }
}
