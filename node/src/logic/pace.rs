//! Stretches intervals with the size of the cluster, so that its servers get a bounded number of
//! messages per second. A small cluster keeps the base intervals.

use proto::time::Duration;

/// How long the tasks of `--in-place` stay with a worker that has become unresponsive. They may still
/// write into their folder. It outlasts a pause or a network fault of a minute.
pub const IN_PLACE_WAIT: Duration = Duration::from_secs(90);

/// The interval between the heartbeats of a worker, in a group of up to 250.
pub const HEARTBEAT: Duration = Duration::from_millis(500);

/// The heartbeats per second that a balancer asks of its whole group.
const HEARTBEATS_PER_S: u64 = 500;

/// The status frames per second that a master asks of all its workers.
pub const FRAMES_PER_S: u64 = 2_000;

/// The workers per second whose first put, with its new connection, a storage node surely answers.
/// Workers that gave up sooner would connect again, and so keep it overloaded.
pub const WRITERS_PER_S: u64 = 250;

/// The most workers that count. It bounds every interval, also if a peer sends a wrong number.
const WORKERS: u64 = 30_000;

/// Returns the interval at which each worker may act, if all together may act `per_second` times. It
/// is at least `base`.
#[must_use]
pub fn paced(base: Duration, worker_count: u64, per_second: u64) -> Duration {
    base.max(Duration(worker_count.min(WORKERS) * 1_000_000 / per_second))
}

/// The time by which the interval between heartbeats exceeds [`HEARTBEAT`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stretch(Duration);

impl Stretch {
    /// Returns the stretch for a group of this size.
    #[must_use]
    pub fn of_group(worker_count: u64) -> Stretch {
        Stretch(paced(HEARTBEAT, worker_count, HEARTBEATS_PER_S) - HEARTBEAT)
    }

    /// Reads the field `stretch_ms` of a message.
    #[must_use]
    pub fn from_wire(stretch_ms: u32) -> Stretch {
        Stretch(Duration::from_millis(stretch_ms.into())).min(Stretch::of_group(WORKERS))
    }

    #[must_use]
    pub fn to_wire(self) -> u32 {
        u32::try_from(self.0.as_millis()).unwrap_or(u32::MAX)
    }

    /// Lengthens a wait that must span one heartbeat.
    #[must_use]
    pub fn once(self, base: Duration) -> Duration {
        base + self.0
    }

    /// Lengthens a timeout, so that it also spans a heartbeat that is late by a whole interval.
    #[must_use]
    pub fn twice(self, base: Duration) -> Duration {
        base + self.0.times(2)
    }
}
