//! Delays a round of garbage collection until living writers have stamped their blocks again.
//!
//! Only the leader's memory has the holds. A forgotten hold can cost an upload, but no stored data:
//! `apply` still refuses a stamp that is too old.

use std::collections::BTreeMap;

use node::logic::pace::paced;
use proto::ids::NodeId;
use proto::limits::STAMP_ROUNDS;
use proto::time::{Duration, Instant};

/// The interval between the messages of a writer, and the most that all writers send in a second.
const INTERVAL: Duration = Duration::from_secs(1);
const MESSAGES_PER_S: u64 = 200;

/// A writer may be late by the age of its hold, within these bounds. A long upload then survives a
/// pause, and a short command that has exited hardly delays a sweep.
const SHORTEST_SILENCE: Duration = Duration::from_secs(2);
const LONGEST_SILENCE: Duration = Duration::from_secs(30);

/// The time between the last obstacle and the round. In it, a request that is on its way arrives
/// with a valid stamp, and a new upload announces itself.
const NOTICE: Duration = Duration::from_secs(1);

/// The same after a change of leader, which the writers must find first.
const NOTICE_OF_NEW_LEADER: Duration = Duration::from_secs(5);

/// The longest delay of a round. A writer that cannot reach storage must not keep all garbage alive.
const LONGEST_DELAY: Duration = Duration::from_secs(600);

/// The interval between two looks at all holds while a round waits.
const LOOK: Duration = Duration::from_millis(250);

/// The most holds, which is several times the most workers.
const HOLDS: usize = 65_536;

#[derive(Debug)]
struct Hold {
    stamp: u64,
    since: Instant,
    until: Instant,
}

/// A round that is due, and waits only for writers.
#[derive(Debug)]
struct DueRound {
    round: u64,
    since: Instant,
    begins_at: Instant,
    next_look: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct UploadHolds {
    holds: BTreeMap<NodeId, Hold>,
    next_expiry: Instant,
    due: Option<DueRound>,
}

impl UploadHolds {
    /// Records the lowest stamp of a writer; 0 ends its hold. Returns the time until its next message.
    pub(crate) fn hold(&mut self, now: Instant, writer: NodeId, stamp: u64) -> Duration {
        if now >= self.next_expiry {
            self.holds.retain(|_, hold| now < hold.until);
            self.next_expiry = now + INTERVAL;
        }
        let interval = paced(INTERVAL, self.holds.len() as u64, MESSAGES_PER_S);
        let since = self.holds.remove(&writer).map_or(now, |hold| hold.since);
        if stamp != 0 && self.holds.len() < HOLDS {
            let silence = now.since(since).clamp(SHORTEST_SILENCE, LONGEST_SILENCE);
            self.holds.insert(writer, Hold { stamp, since, until: now + interval + silence });
        }
        interval
    }

    /// Returns true if a round may begin. Call it whenever nothing else delays that round.
    pub(crate) fn allow(&mut self, now: Instant, round: u64) -> bool {
        let last = self.due.take_if(|due| due.round != round);
        let due = self.due.get_or_insert_with(|| {
            let notice = match last {
                // No stamp is old enough to expire.
                _ if round <= STAMP_ROUNDS => Duration::ZERO,
                Some(last) if last.round + 1 == round => NOTICE,
                _ => NOTICE_OF_NEW_LEADER,
            };
            DueRound { round, since: now, begins_at: now + notice, next_look: now }
        });
        if now < due.next_look {
            return false;
        }
        due.next_look = now + LOOK;
        let would_expire =
            |hold: &Hold| now < hold.until && hold.stamp.saturating_add(STAMP_ROUNDS) <= round;
        if now < due.since + LONGEST_DELAY && self.holds.values().any(would_expire) {
            due.begins_at = due.begins_at.max(due.next_look + NOTICE);
        }
        now >= due.begins_at
    }

    /// Returns the time at which [`UploadHolds::allow`] may have another answer.
    pub(crate) fn next_deadline(&self, now: Instant) -> Option<Instant> {
        self.due.as_ref().map(|due| due.next_look).filter(|look| now < *look)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the second in which round 3 begins, if a writer sends these stamps second by second.
    fn start_of_round(stamp_at: impl Fn(u64) -> Option<u64>) -> Option<u64> {
        let mut holds = UploadHolds::default();
        assert!(holds.allow(Instant(0), 2));
        (0..1_000).find(|second| {
            let now = Instant(0) + Duration::from_secs(*second);
            if let Some(stamp) = stamp_at(*second) {
                holds.hold(now, NodeId(1), stamp);
            }
            holds.allow(now, 3)
        })
    }

    #[test]
    fn a_round_waits_until_the_writer_has_stamped_its_blocks_or_has_finished() {
        assert_eq!(start_of_round(|_| None), Some(1));
        assert_eq!(start_of_round(|_| Some(2)), Some(1));
        assert_eq!(start_of_round(|second| Some(if second < 50 { 1 } else { 2 })), Some(51));
        assert_eq!(start_of_round(|second| Some(if second < 50 { 1 } else { 0 })), Some(51));
    }

    #[test]
    fn a_dead_or_stuck_writer_delays_a_round_only_for_a_while() {
        assert_eq!(start_of_round(|second| (second == 0).then_some(1)), Some(4));
        assert_eq!(start_of_round(|second| (second <= 100).then_some(1)), Some(132));
        assert_eq!(start_of_round(|_| Some(1)), Some(601));
    }
}
