//! Decides how long a task's read is repeated while storage is away.

use proto::time::{Duration, Instant};

/// The time after which the read fails. It outlasts the reboot of a storage node.
const PATIENCE: Duration = Duration::from_secs(600);

/// A try at absent storage takes half a minute, unless it joins a fetch that is about to fail. Many
/// quicker ones in a row have another cause, such as a full queue.
const QUICK: Duration = Duration::from_secs(1);
const QUICK_TRIES: u32 = 8;

/// The failed tries of one read, on a clock that starts with the first.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadRetries {
    last_failure: Instant,
    quick_count: u32,
}

impl ReadRetries {
    /// Records a failed try.
    pub fn allow_another(&mut self, now: Instant) -> bool {
        let is_quick = now.since(self.last_failure) < QUICK;
        self.quick_count = if is_quick { self.quick_count + 1 } else { 0 };
        self.last_failure = now;
        now < Instant(0) + PATIENCE && self.quick_count < QUICK_TRIES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_fails_after_ten_minutes_and_does_not_spin() {
        let tries = |each: Duration| {
            let mut retries = ReadRetries::default();
            (1..1_000).find(|count| !retries.allow_another(Instant(0) + each.times(*count)))
        };
        assert_eq!(tries(Duration::from_secs(30)), Some(20));
        assert_eq!(tries(Duration::from_millis(1)), Some(8));
    }
}
