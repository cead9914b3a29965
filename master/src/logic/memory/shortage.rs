//! Makes room when writes lack it: first from garbage, and then from the oldest entries for an undo.
//!
//! The masters do not know what an entry frees. So the leader works in steps. Each gives up some entries,
//! runs the rounds that delete their data, and waits for the storage nodes to report their room.

use proto::limits::STAMP_ROUNDS;
use proto::time::{Duration, Instant};

/// The first step gives up one of this many entries, and each further one twice the part of the rest.
const FIRST_PART: usize = 8;

/// The time after the last round in which a storage node compacts its volumes and reports (estimated).
const SETTLING: Duration = Duration::from_secs(2);

/// The first pause after a step that had nothing to give up. It doubles up to the period of the rounds.
const FIRST_PAUSE: Duration = Duration::from_secs(10);

/// What the leader knows of the cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Space {
    /// True if too few storage nodes have room for the replicas of a new block.
    pub(crate) lacks_room: bool,
    pub(crate) round: u64,
    /// True if all storage nodes have finished that round. It counts only while a step is at work.
    pub(crate) is_collected: bool,
    /// True if data was released, and is not deleted yet.
    pub(crate) has_garbage: bool,
    pub(crate) undo_count: usize,
    pub(crate) period: Duration,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Shortage {
    /// The last round of the newest step, or 0.
    last_round: u64,
    /// The time at which that round was found finished.
    ended: Option<Instant>,
    /// The steps of this shortage that have given up entries.
    drop_count: u32,
    /// The pause before a step that has nothing to give up.
    pause: Duration,
}

impl Shortage {
    /// Returns true if the round after `round` is due at once.
    pub(crate) fn hurries(&self, round: u64) -> bool {
        round < self.last_round
    }

    /// Returns true while a step waits for its rounds.
    pub(crate) fn is_at_work(&self) -> bool {
        self.last_round > 0 && self.ended.is_none()
    }

    /// Begins a step if one is due. Returns the number of the oldest entries to give up for it.
    pub(crate) fn step(&mut self, now: Instant, space: Space) -> usize {
        let mut rested = space.period;
        if self.last_round > 0 {
            if self.is_at_work() && (self.hurries(space.round) || !space.is_collected) {
                return 0;
            }
            rested = now.since(*self.ended.get_or_insert(now));
            if rested < SETTLING {
                return 0;
            }
        }
        if !space.lacks_room {
            self.drop_count = 0;
            self.pause = Duration::ZERO;
            return 0;
        }
        // A busy cluster always has some garbage, so that alone gets one step in a period.
        let tries_garbage = space.has_garbage && rested >= space.period;
        let mut count = 0;
        if space.undo_count > 0 && !tries_garbage {
            let part = FIRST_PART.checked_shr(self.drop_count).unwrap_or(0).max(1);
            count = space.undo_count.div_ceil(part);
            self.drop_count = self.drop_count.saturating_add(1);
        } else if rested < self.pause {
            return 0;
        } else {
            self.pause = self.pause.times(2).max(FIRST_PAUSE).min(space.period);
        }
        // A node that would delete most of its blocks waits for one more live set.
        self.last_round = space.round + STAMP_ROUNDS + 1;
        self.ended = None;
        count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_S: u64 = 3_600;

    /// Runs a cluster for an hour in which each round takes a second. It lacks room until `wanted` units are
    /// free, and each entry has one. Returns the entries that stay, and the number of rounds.
    fn run(wanted: usize, mut garbage: usize, mut undo_count: usize) -> (usize, u64) {
        let mut shortage = Shortage::default();
        let mut round = 1;
        let mut free = 0;
        for second in 0..HOUR_S {
            if shortage.hurries(round) {
                round += 1;
                if !shortage.hurries(round) {
                    free += std::mem::take(&mut garbage);
                }
            }
            let space = Space {
                lacks_room: free < wanted,
                round,
                is_collected: true,
                has_garbage: garbage > 0,
                undo_count,
                period: Duration::from_secs(HOUR_S),
            };
            let dropped = shortage.step(Instant(0) + Duration::from_secs(second), space);
            undo_count -= dropped;
            garbage += dropped;
        }
        (undo_count, round - 1)
    }

    #[test]
    fn a_shortage_takes_garbage_first_and_then_only_as_much_undo_as_it_needs() {
        for (wanted, garbage, undo_count, outcome) in [
            (0, 50, 80, (80, 0)),
            (10, 50, 80, (80, 3)),
            (10, 0, 80, (70, 3)),
            (60, 50, 80, (70, 6)),
            (20, 0, 80, (52, 6)),
            (80, 0, 80, (0, 12)),
        ] {
            assert_eq!(run(wanted, garbage, undo_count), outcome, "{wanted} {garbage}");
        }
    }

    #[test]
    fn a_cluster_that_is_full_of_needed_data_collects_ever_more_rarely() {
        assert_eq!(run(1, 0, 0), (0, 27));
    }
}
