//! A token bucket that limits the rate at which blocks are sent to other nodes.

use proto::time::{Duration, Instant};

/// The burst size is 1/N of a second's bytes: enough to batch small blocks, but too little to
/// affect readers (an estimate).
const BURST_SHARE: u64 = 10;

/// A rate limiter for sending blocks.
#[derive(Debug)]
pub(super) struct Throttle {
    /// The rate in bytes per second; 0 means unlimited.
    rate: u64,
    /// The time at which all bytes taken so far are paid for.
    paid: Instant,
}

impl Throttle {
    pub(super) fn new(rate: u64) -> Throttle {
        Throttle { rate, paid: Instant(0) }
    }

    /// Returns the earliest time for taking more bytes, which may be in the past.
    pub(super) fn ready_at(&self) -> Instant {
        let burst = Duration::from_secs(1).0 / BURST_SHARE;
        Instant(self.paid.0.saturating_sub(burst))
    }

    /// Takes bytes from the bucket. Any excess over the available bytes delays later sends.
    pub(super) fn take(&mut self, now: Instant, bytes: u64) {
        if self.rate == 0 {
            return;
        }
        let span = u128::from(bytes) * 1_000_000 / u128::from(self.rate);
        let span = Duration(u64::try_from(span).unwrap_or(u64::MAX));
        self.paid = self.paid.max(now) + span;
    }

    /// Returns the bytes allowed in `span`, or `u64::MAX` if the rate is unlimited.
    pub(super) fn bytes_in(&self, span: Duration) -> u64 {
        match self.rate {
            0 => u64::MAX,
            rate => (u128::from(rate) * u128::from(span.0) / 1_000_000) as u64,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throughput_matches_the_rate() {
        let mut throttle = Throttle::new(1 << 20);
        let mut now = Instant(5_000_000);
        let mut taken = 0u64;
        let end = now + Duration::from_secs(10);
        while now < end {
            throttle.take(now, 64 << 10);
            taken += 64 << 10;
            now = now.max(throttle.ready_at());
        }
        let wanted = 10 << 20;
        assert!((wanted..wanted + (256 << 10)).contains(&taken), "{taken}");
        // A long pause allows only a short burst.
        now += Duration::from_secs(100);
        let before = now;
        let mut burst = 0u64;
        while throttle.ready_at() <= now {
            throttle.take(before, 64 << 10);
            burst += 64 << 10;
        }
        assert!(burst <= 256 << 10, "{burst}");
    }

    #[test]
    fn a_rate_of_zero_does_not_throttle() {
        let mut throttle = Throttle::new(0);
        throttle.take(Instant(1), u64::MAX);
        assert_eq!(throttle.ready_at(), Instant(0));
    }
}
