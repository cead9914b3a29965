//! A set of task indices stored as ranges.
//!
//! `rangemap` does not keep the number of indices, which every planning step of a balancer reads.

use std::collections::BTreeMap;
use std::ops::Range;

use super::ranges::gaps;

/// A set of indices, stored as ranges that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeSet {
    /// A map from the start of each range to its exclusive end.
    ranges: BTreeMap<u64, u64>,
    /// The number of indices.
    count: u64,
}

impl RangeSet {
    /// Returns the number of indices in the set.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.count
    }

    #[must_use]
    pub fn range_count(&self) -> usize {
        self.ranges.len()
    }

    /// Returns true if the set is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the ranges in order.
    pub fn iter(&self) -> impl Iterator<Item = Range<u64>> + '_ {
        self.ranges.iter().map(|(&first, &end)| first..end)
    }

    #[must_use]
    pub fn first(&self) -> Option<Range<u64>> {
        self.ranges.first_key_value().map(|(&first, &end)| first..end)
    }

    /// Returns the range that contains `index`.
    #[must_use]
    pub fn containing(&self, index: u64) -> Option<Range<u64>> {
        let (&first, &end) = self.ranges.range(..=index).next_back()?;
        (index < end).then_some(first..end)
    }

    /// Returns true if `index` is in the set.
    #[must_use]
    pub fn contains(&self, index: u64) -> bool {
        self.containing(index).is_some()
    }

    /// Returns the parts of `range` that are in the set.
    #[must_use]
    pub fn within(&self, range: &Range<u64>) -> Vec<Range<u64>> {
        let mut pieces = Vec::new();
        if range.is_empty() {
            return pieces;
        }
        let before = self.ranges.range(..range.start).next_back().map(|(&first, _)| first);
        for (&first, &end) in self.ranges.range(before.unwrap_or(range.start)..range.end) {
            let piece = first.max(range.start)..end.min(range.end);
            if piece.start < piece.end {
                pieces.push(piece);
            }
        }
        pieces
    }

    /// Returns the first part of `range` that is in the set.
    #[must_use]
    pub fn first_within(&self, asked: &Range<u64>) -> Option<Range<u64>> {
        if asked.is_empty() {
            return None;
        }
        let around = self.containing(asked.start).map(|range| asked.start..range.end);
        let behind = || self.ranges.range(asked.clone()).next().map(|(&first, &end)| first..end);
        let first = around.or_else(behind)?;
        Some(first.start..first.end.min(asked.end))
    }

    /// Returns the parts of `range` that are not in the set.
    #[must_use]
    pub fn missing(&self, range: &Range<u64>) -> Vec<Range<u64>> {
        gaps(range.clone(), self.within(range))
    }

    /// Adds all of `range`.
    pub fn insert(&mut self, range: Range<u64>) {
        if range.start >= range.end {
            return;
        }
        // A worker adds millions of tasks a second, mostly in order.
        if let Some(mut last) = self.ranges.last_entry().filter(|last| *last.get() == range.start) {
            self.count += range.end - range.start;
            last.insert(range.end);
            return;
        }
        self.remove(range.clone());
        self.count += range.end - range.start;
        let mut first = range.start;
        let mut end = range.end;
        if let Some((&before, &before_end)) = self.ranges.range(..first).next_back()
            && before_end == first
        {
            first = before;
        }
        if let Some(after_end) = self.ranges.remove(&end) {
            end = after_end;
        }
        self.ranges.insert(first, end);
    }

    /// Adds all of `range`, and returns the parts that are new.
    pub fn insert_new(&mut self, range: Range<u64>) -> Vec<Range<u64>> {
        let new = self.missing(&range);
        self.insert(range);
        new
    }

    /// Removes all of `range`.
    pub fn remove(&mut self, range: Range<u64>) {
        for piece in self.within(&range) {
            let before = self.ranges.range(..=piece.start).next_back();
            let Some((&first, &end)) = before else {
                continue;
            };
            self.ranges.remove(&first);
            if first < piece.start {
                self.ranges.insert(first, piece.start);
            }
            if piece.end < end {
                self.ranges.insert(piece.end, end);
            }
            self.count -= piece.end - piece.start;
        }
    }

    /// Removes and returns at most `limit` indices from the start of the first range.
    pub fn take_first(&mut self, limit: u64) -> Option<Range<u64>> {
        let (&first, &end) = self.ranges.first_key_value()?;
        let taken = first..end.min(first.saturating_add(limit));
        self.remove(taken.clone());
        (taken.start < taken.end).then_some(taken)
    }
}

impl FromIterator<Range<u64>> for RangeSet {
    fn from_iter<T: IntoIterator<Item = Range<u64>>>(ranges: T) -> RangeSet {
        let mut set = RangeSet::default();
        ranges.into_iter().for_each(|range| set.insert(range));
        set
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn adding_a_range_returns_its_new_parts() {
        let mut seen = RangeSet::default();
        for (range, new) in [
            ((10, 20), vec![(10, 20)]),
            ((10, 20), vec![]),
            ((30, 40), vec![(30, 40)]),
            ((15, 35), vec![(20, 30)]),
            ((5, 45), vec![(5, 10), (40, 45)]),
            ((45, 46), vec![(45, 46)]),
            ((0, 5), vec![(0, 5)]),
            ((3, 3), vec![]),
        ] {
            let found = seen.insert_new(range.0..range.1);
            assert!(found.iter().map(|it| (it.start, it.end)).eq(new), "{range:?}: {found:?}");
        }
        assert_eq!(seen.ranges, BTreeMap::from([(0, 46)]));
    }

    proptest! {
        #[test]
        fn ranges_agree_with_a_plain_array(
            steps in prop::collection::vec((0u64..64, 0u64..20, any::<bool>()), 1..40),
            asked in (0u64..64, 0u64..64),
        ) {
            let mut ranges = RangeSet::default();
            let mut plain = [false; 96];
            for (first, count, is_insert) in steps {
                let range = first..first + count;
                plain[first as usize..(first + count) as usize].fill(is_insert);
                if is_insert { ranges.insert(range) } else { ranges.remove(range) }
            }
            let members: Vec<u64> = ranges.iter().flatten().collect();
            let expected: Vec<u64> = (0..96).filter(|&at| plain[at as usize]).collect();
            prop_assert_eq!(&members, &expected);
            prop_assert_eq!(ranges.count(), expected.len() as u64);
            let asked = asked.0..asked.0.max(asked.1);
            let first = ranges.within(&asked).into_iter().next();
            prop_assert_eq!(ranges.first_within(&asked), first);
            let within: Vec<u64> = ranges.within(&asked).into_iter().flatten().collect();
            let missing: Vec<u64> = ranges.missing(&asked).into_iter().flatten().collect();
            let (inside, outside): (Vec<u64>, Vec<u64>) =
                asked.partition(|&at| plain[at as usize]);
            prop_assert_eq!(within, inside);
            prop_assert_eq!(missing, outside);
        }

        #[test]
        fn take_first_returns_each_index_once(
            pieces in prop::collection::vec((0u64..200, 1u64..20), 1..10),
            limit in 1u64..7,
        ) {
            let mut ranges = RangeSet::default();
            for (first, count) in pieces {
                ranges.insert(first..first + count);
            }
            let expected: Vec<u64> = ranges.iter().flatten().collect();
            let mut taken = Vec::new();
            while let Some(range) = ranges.take_first(limit) {
                prop_assert!(range.end - range.start <= limit);
                taken.extend(range);
            }
            prop_assert_eq!(taken, expected);
            prop_assert!(ranges.is_empty());
        }
    }
}
