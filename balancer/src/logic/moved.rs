//! Ranges that were moved here from a lost group: their attempt numbers, and the deadline for that
//! group's workers to list them. The lost group may have dispatched any task of such a range.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use node::logic::range_set::RangeSet;
use proto::ids::{Epoch, JobId};
use proto::time::Instant;

/// The moved ranges of a job.
#[derive(Clone, Debug, Default)]
pub(super) struct Moves {
    /// The ranges by move number.
    pub(super) ranges: BTreeMap<Epoch, RangeSet>,
    /// The tasks that are still in their grace period.
    pub(super) recent: RangeSet,
}

impl Moves {
    /// Records that a range moved here under this move number.
    pub(super) fn note(&mut self, number: Epoch, range: Range<u64>) {
        self.ranges.entry(number).or_default().insert(range);
    }

    /// Returns the longest prefix of `range` that has a single move number, and that number. The
    /// number is 0 for tasks that were granted here first.
    pub(super) fn first_of(&self, range: Range<u64>) -> (Range<u64>, Epoch) {
        let mut end = range.end;
        let mut number = Epoch(0);
        for (&of, ranges) in &self.ranges {
            for piece in ranges.within(&range) {
                if piece.start > range.start {
                    end = end.min(piece.start);
                } else {
                    end = end.min(piece.end);
                    number = of;
                }
            }
        }
        (range.start..end, number)
    }
}

/// Moved ranges that were read from the feed together.
#[derive(Clone, Debug)]
pub(super) struct MovedBatch {
    /// The end of their grace period.
    pub(super) until: Instant,
    pub(super) ranges: Vec<(JobId, Range<u64>)>,
}

/// The moved ranges that are still in their grace period.
#[derive(Clone, Debug, Default)]
pub(super) struct Recent {
    pub(super) read: VecDeque<MovedBatch>,
    /// The ranges that were just read and have no deadline yet.
    pub(super) new: Vec<(JobId, Range<u64>)>,
}

impl Recent {
    pub(super) fn add(&mut self, job: JobId, range: Range<u64>) {
        self.new.push((job, range));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dispatch_ends_where_the_move_number_changes() {
        let mut moves = Moves::default();
        assert_eq!(moves.first_of(3..9), (3..9, Epoch(0)));
        moves.note(Epoch(7), 10..20);
        moves.note(Epoch(8), 20..25);
        assert_eq!(moves.first_of(0..30), (0..10, Epoch(0)));
        assert_eq!(moves.first_of(10..30), (10..20, Epoch(7)));
        assert_eq!(moves.first_of(15..18), (15..18, Epoch(7)));
        assert_eq!(moves.first_of(20..30), (20..25, Epoch(8)));
        assert_eq!(moves.first_of(25..30), (25..30, Epoch(0)));
    }
}
