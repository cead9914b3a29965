//! The only module that reads a clock.
//!
//! Monotonic time is passed into every `logic/` module. The time of day is for display and
//! timestamps. Nothing here waits: an event loop polls until its next deadline.

use proto::time::{Duration, Instant};

/// A process's monotonic clock.
///
/// Copies agree with each other, but separately started clocks do not. A process therefore starts
/// one clock and gives copies to its threads.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    origin: std::time::Instant,
}

impl Clock {
    /// Starts a clock at zero.
    #[must_use]
    #[expect(clippy::disallowed_methods, reason = "this is the one source of time")]
    pub fn start() -> Clock {
        Clock { origin: std::time::Instant::now() }
    }

    /// Returns the microseconds since the start.
    ///
    /// The clock never goes back. It pauses while the machine is suspended, so a suspend does not
    /// cause missed deadlines.
    #[must_use]
    pub fn now(&self) -> Instant {
        Instant(u64::try_from(self.origin.elapsed().as_micros()).unwrap_or(u64::MAX))
    }
}

/// Returns the microseconds since 1970 (UTC), or zero if the system clock is earlier.
///
/// Use this for display and timestamps only. It can jump in either direction, so never use it for
/// ordering or deadlines.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "this is the one source of time")]
pub fn time_of_day() -> Duration {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let micros = since.map_or(0, |since| since.as_micros());
    Duration::from_micros(u64::try_from(micros).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_moves_on_and_copies_agree() {
        let clock = Clock::start();
        let copy = clock;
        let first = clock.now();
        let mut then = copy.now();
        assert!(first <= then);
        // Spin until a microsecond has passed.
        while then == first {
            then = copy.now();
        }
        assert!(clock.now() >= then);
    }

    #[test]
    fn the_time_of_day_is_after_this_was_written() {
        assert!(time_of_day() > Duration::from_secs(1_760_000_000));
    }
}
