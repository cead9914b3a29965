//! A simulated machine: its process, disk and clock.

use std::collections::VecDeque;

use fake_disk::FakeDisk;
use node::logic::network::Introduction;
use proto::time::{Duration, Instant};

use crate::delivery::Delivery;
use crate::faults::Death;
use crate::process::{Folder, Job, Process, ProcessId, ProcessSpec, START_SHIFT};

/// A process's monotonic clock, with its own origin and rate.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LocalClock {
    /// The clock's value at virtual time zero, in microseconds.
    pub(crate) origin: u64,
    /// The drift relative to virtual time, in parts per million. Positive is faster.
    pub(crate) drift: i64,
}

impl LocalClock {
    /// Converts virtual time to the process's local time.
    pub(crate) fn local(self, now: Instant) -> Instant {
        let skew = i128::from(now.0) * i128::from(self.drift) / 1_000_000;
        Instant((i128::from(self.origin) + i128::from(now.0) + skew) as u64)
    }

    /// Returns the first virtual instant at which the local time is at least `local`.
    pub(crate) fn virtual_at(self, local: Instant) -> Instant {
        let span = i128::from(local.0.saturating_sub(self.origin));
        let guess = span * 1_000_000 / (1_000_000 + i128::from(self.drift));
        let mut at = Instant(u64::try_from(guess).unwrap_or(0).saturating_sub(2));
        while self.local(at) < local {
            at = Instant(at.0 + 1);
        }
        at
    }
}

/// A process's disk thread. When it becomes free, it takes all queued jobs as one batch.
#[derive(Debug, Default)]
pub(crate) struct DiskThread {
    /// The queued jobs, oldest first.
    pub(crate) jobs: Vec<Job>,
    /// True while a batch is in progress.
    pub(crate) is_busy: bool,
    /// True if the disk was full during the last batch. Its result may arrive when there is room again.
    pub(crate) was_full: bool,
}

/// A machine that runs one process.
pub(crate) struct Machine {
    /// The machine's name in the trace.
    pub(crate) name: String,
    /// The recipe for starting the process.
    pub(crate) spec: ProcessSpec,
    /// The disk, which outlives the process.
    pub(crate) files: FakeDisk,
    /// The clock of the current process.
    pub(crate) clock: LocalClock,
    /// The clock's value at virtual time zero, if a scenario sets it.
    pub(crate) origin: Option<u64>,
    /// The number of process starts. Events for an earlier start are dropped.
    pub(crate) life: u64,
    /// The process, unless the machine is down.
    pub(crate) process: Option<Process>,
    /// The number of the current pause, if the process is paused.
    pub(crate) pause: Option<u64>,
    /// The deliveries that arrived during the pause.
    pub(crate) held: VecDeque<Delivery>,
    /// The time of the wake-up scheduled in the agenda.
    pub(crate) alarm: Option<Instant>,
    /// The time of the last wake-up and the number of wake-ups at that time.
    pub(crate) wakes: (Instant, u32),
    /// The process's disk thread.
    pub(crate) disk: DiskThread,
    /// A crash to inject during the next disk batch, with the downtime.
    pub(crate) pending_crash: Option<(Death, Duration)>,
    /// The current extra latency of the disk.
    pub(crate) slow_disk: Duration,
    /// True while the disk is full.
    pub(crate) is_full: bool,
    /// The number of disks that the machine has lost.
    pub(crate) lost_disks: u64,
    /// True if a process has created its data folder on the disk.
    pub(crate) has_folder: bool,
    /// The identity in the data folder.
    pub(crate) folder: Folder,
    /// An earlier state of the disk and the folder, to which the machine will return.
    pub(crate) snapshot: Option<(FakeDisk, Folder)>,
    /// True if the machine began with a copy of another one's folder.
    pub(crate) is_clone: bool,
    /// True if a clone or a rollback gives the cluster a reason to dismiss the node.
    pub(crate) may_be_dismissed: bool,
    /// True if the machine has a copied or rolled-back folder, and was not dismissed since.
    pub(crate) must_be_dismissed: bool,
    /// The time since which the machine's member has been a voter.
    pub(crate) votes_since: Option<Instant>,
    /// True if the machine's first disk was lost.
    pub(crate) is_successor: bool,
    /// True if the machine stays down for the rest of the run.
    pub(crate) is_broken: bool,
}

impl Machine {
    pub(crate) fn new(spec: ProcessSpec) -> Machine {
        Machine {
            name: spec.name(),
            spec,
            files: FakeDisk::default(),
            clock: LocalClock::default(),
            origin: None,
            life: 0,
            process: None,
            pause: None,
            held: VecDeque::new(),
            alarm: None,
            wakes: (Instant(0), 0),
            disk: DiskThread::default(),
            pending_crash: None,
            slow_disk: Duration::ZERO,
            is_full: false,
            lost_disks: 0,
            has_folder: false,
            folder: Folder::default(),
            snapshot: None,
            is_clone: false,
            may_be_dismissed: false,
            must_be_dismissed: false,
            votes_since: None,
            is_successor: false,
            is_broken: false,
        }
    }

    /// Returns the address on which the process listens, or "" if it does not listen.
    pub(crate) fn address(&self) -> String {
        self.spec.address().replace(&self.spec.name(), &self.name)
    }

    /// Returns the introduction of the current process on this machine, which is `id`.
    pub(crate) fn introduction(&self, id: ProcessId) -> Introduction {
        let place = id.0 as u128 + 1;
        Introduction {
            name: self.name.clone(),
            start: (place << 24 | u128::from(self.life)) << START_SHIFT,
            copy: place << 24 | u128::from(self.lost_disks),
            place,
            is_temporary: false,
        }
    }

    /// Returns true if the process is running and not paused.
    pub(crate) fn is_awake(&self) -> bool {
        self.process.is_some() && self.pause.is_none()
    }

    /// Clears all state that ends with the process.
    pub(crate) fn die(&mut self) {
        self.process = None;
        self.pause = None;
        self.held.clear();
        self.alarm = None;
        self.pending_crash = None;
        self.disk = DiskThread::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_wakes_at_the_first_instant_that_reaches_its_deadline() {
        for drift in [-5_000, -1, 0, 1, 5_000] {
            let clock = LocalClock { origin: 77_000_000, drift };
            for wanted in [77_000_000, 77_000_001, 77_123_456, 9_977_123_456] {
                let at = clock.virtual_at(Instant(wanted));
                assert!(clock.local(at) >= Instant(wanted), "{drift} {wanted}");
                assert!(at.0 == 0 || clock.local(Instant(at.0 - 1)) < Instant(wanted));
            }
        }
    }
}
