//! Measures the round-trip time to a balancer, from a heartbeat to its reply.
//!
//! A balancer answers each heartbeat immediately and a connection preserves order, so counting both
//! matches replies to heartbeats. Only one heartbeat is timed at a time, so missing replies use no
//! memory. A lost reply inflates the measurements by one heartbeat interval until the next
//! connection.

use proto::time::{Duration, Instant};

/// The cap on a measurement. A longer delay has some other cause than the network.
const LONGEST: Duration = Duration::from_secs(2);

/// The newest measurement has weight 1/`NEWEST_IN`, so the mean covers about the last two seconds
/// (estimated).
const NEWEST_IN: u64 = 4;

/// The round-trip time to one balancer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RoundTrip {
    /// The number of heartbeats sent on this connection.
    sent: u64,
    /// The number of replies received on this connection.
    answered: u64,
    /// The number and send time of the heartbeat being timed.
    timed: Option<(u64, Instant)>,
    mean: Option<Duration>,
}

impl RoundTrip {
    /// Resets the counters for a new connection, because earlier heartbeats will get no reply.
    pub(super) fn connected(&mut self) {
        *self = RoundTrip { mean: self.mean, ..RoundTrip::default() };
    }

    /// Records that a heartbeat was sent.
    pub(super) fn asked(&mut self, now: Instant) {
        self.sent += 1;
        self.timed.get_or_insert((self.sent, now));
    }

    /// Records a reply to a heartbeat.
    pub(super) fn answered(&mut self, now: Instant) {
        // Ignore surplus replies.
        self.answered = (self.answered + 1).min(self.sent);
        let answered = self.answered;
        let Some((_, asked)) = self.timed.take_if(|(number, _)| *number <= answered) else {
            return;
        };
        let newest = now.since(asked).min(LONGEST);
        self.mean = Some(match self.mean {
            Some(mean) => Duration((mean.0 * (NEWEST_IN - 1) + newest.0) / NEWEST_IN),
            None => newest,
        });
    }

    /// Returns the mean round-trip time, or `None` before the first measurement.
    pub(super) fn mean(&self) -> Option<Duration> {
        self.mean
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000;

    /// Returns the mean after `answers` heartbeats, sent every half second and each answered after
    /// `way`.
    fn measured(way: Duration, answers: u64) -> Option<Duration> {
        let pause = Duration::from_millis(500);
        let asked = (0..answers).map(|n| (Instant(0) + pause.times(n), false));
        let answered = asked.clone().map(|(at, _)| (at + way, true));
        let mut events: Vec<(Instant, bool)> = asked.chain(answered).collect();
        events.sort();
        let mut round_trip = RoundTrip::default();
        for (now, is_answer) in events {
            if is_answer { round_trip.answered(now) } else { round_trip.asked(now) }
        }
        round_trip.mean()
    }

    #[test]
    fn a_round_trip_longer_than_the_heartbeat_interval_is_measured() {
        assert_eq!(RoundTrip::default().mean(), None);
        for way in [0, 1, 100, 499, 501, 800, 1_900].map(Duration::from_millis) {
            assert_eq!(measured(way, 20), Some(way));
        }
        assert_eq!(measured(Duration::from_secs(60), 20), Some(LONGEST));
    }

    #[test]
    fn one_slow_reply_moves_the_mean_only_a_little() {
        let mut round_trip = RoundTrip::default();
        for (asked, took) in [(0, 8), (500, 88), (1_000, 8)] {
            round_trip.asked(Instant(asked * MS));
            round_trip.answered(Instant((asked + took) * MS));
        }
        assert_eq!(round_trip.mean(), Some(Duration(23 * MS)), "8, then 28, then 23");
    }

    #[test]
    fn replies_to_rapid_heartbeats_are_matched_in_order() {
        let mut round_trip = RoundTrip::default();
        for at in [0, 10, 20] {
            round_trip.asked(Instant(at * MS));
        }
        for at in [100, 110, 120] {
            round_trip.answered(Instant(at * MS));
        }
        assert_eq!(round_trip.mean(), Some(Duration(100 * MS)));
        // A surplus reply does not affect the timing of the next heartbeat.
        round_trip.answered(Instant(130 * MS));
        round_trip.asked(Instant(500 * MS));
        round_trip.answered(Instant(600 * MS));
        assert_eq!(round_trip.mean(), Some(Duration(100 * MS)));
    }

    #[test]
    fn heartbeats_of_an_earlier_connection_are_not_awaited() {
        let mut round_trip = RoundTrip::default();
        round_trip.asked(Instant(0));
        round_trip.connected();
        round_trip.asked(Instant(9_000 * MS));
        round_trip.answered(Instant(9_040 * MS));
        assert_eq!(round_trip.mean(), Some(Duration(40 * MS)));
        round_trip.connected();
        assert_eq!(round_trip.mean(), Some(Duration(40 * MS)), "the way is the same");
    }
}
