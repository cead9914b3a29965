//! The leader's clock for log time.
//!
//! Each timestamp is the previous one plus the time elapsed on the leader's monotonic clock. A new
//! leader continues from the last timestamp in its log, so time without a leader is not counted.
//! Log time therefore never runs fast and never goes back.

use proto::time::Instant;

use crate::logic::ids::LogTime;

/// The clock with which a leader timestamps entries.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogClock {
    stamp: LogTime,
    at: Instant,
}

impl LogClock {
    /// Starts the clock at the last timestamp of the log.
    pub(super) fn start(last: LogTime, now: Instant) -> LogClock {
        LogClock { stamp: last, at: now }
    }

    /// Returns the timestamp that an entry proposed now would get.
    pub(super) fn read(&self, now: Instant) -> LogTime {
        LogTime(self.stamp.0.saturating_add(now.since(self.at).as_micros()))
    }

    /// Advances the clock and returns the timestamp for a new entry.
    pub(super) fn stamp(&mut self, now: Instant) -> LogTime {
        *self = LogClock { stamp: self.read(now), at: now.max(self.at) };
        self.stamp
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stamps_follow_the_clock_and_never_go_back() {
        let mut clock = LogClock::start(LogTime(100), Instant(5_000));
        assert_eq!(clock.stamp(Instant(5_010)), LogTime(110));
        assert_eq!(clock.stamp(Instant(4_000)), LogTime(110));
        assert_eq!(clock.stamp(Instant(5_020)), LogTime(120));
    }
}
