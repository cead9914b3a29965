//! Tells whether a file has changed, without reading it.

use proto::time::Duration;
use rustix::fs::Stat;

/// The size of a file, and the times of its last modification and change. No program can set the latter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stamp {
    bytes: i64,
    modified_ns: i128,
    changed_ns: i128,
}

/// The kernel's clock for files ticks at least this often.
pub(crate) const FILE_CLOCK_TICK: Duration = Duration::from_millis(10);

const SECOND_NS: i128 = 1_000_000_000;

impl Stamp {
    pub(crate) fn of(file: &Stat) -> Stamp {
        Stamp {
            bytes: file.st_size,
            modified_ns: i128::from(file.st_mtime) * SECOND_NS + i128::from(file.st_mtime_nsec),
            changed_ns: i128::from(file.st_ctime) * SECOND_NS + i128::from(file.st_ctime_nsec),
        }
    }

    /// Returns for how long another change could still get the same stamp.
    pub(crate) fn rest_of_tick(&self, time_of_day: Duration) -> Duration {
        // Some file systems keep only seconds.
        let rounding_us = if self.changed_ns % SECOND_NS == 0 { 1_000_000 } else { 0 };
        let tick_us = rounding_us + 2 * i128::from(FILE_CLOCK_TICK.as_micros());
        let age_us = i128::from(time_of_day.as_micros()) - self.changed_ns / 1_000;
        Duration::from_micros((tick_us - age_us.abs()).max(0) as u64)
    }
}
