//! Compact collections of task indices, which keep the state small for any number of tasks.
//!
//! [`TaskSet`] is a compressed set, and [`RangeMap`] maps ranges of indices to values. Both are
//! copy-on-write, so a snapshot of the state is cheap.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use node::logic::ranges::gaps;
use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};

/// A set of task indices.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TaskSet {
    members: Arc<RoaringBitmap>,
}

/// Converts a task index for the bitmap, saturating. Valid indices are below 2^32
/// ([`proto::limits::TASKS_PER_JOB`]).
fn index(task: u64) -> u32 {
    u32::try_from(task).unwrap_or(u32::MAX)
}

/// Converts `range` for the bitmap. Returns `None` if it is empty.
fn bounds(range: &Range<u64>) -> Option<std::ops::RangeInclusive<u32>> {
    (range.start < range.end).then(|| index(range.start)..=index(range.end - 1))
}

impl TaskSet {
    /// Returns the number of members.
    #[must_use]
    pub fn len(&self) -> u64 {
        self.members.len()
    }

    /// Returns true if the set has no members.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns true if `task` is a member.
    #[must_use]
    pub fn contains(&self, task: u64) -> bool {
        u32::try_from(task).is_ok_and(|task| self.members.contains(task))
    }

    /// Returns the number of members in `range`, without visiting each.
    #[must_use]
    pub fn count(&self, range: &Range<u64>) -> u64 {
        bounds(range).map_or(0, |bounds| self.members.range_cardinality(bounds))
    }

    /// Returns up to `most` evenly spread members, beginning with the first.
    pub fn spread(&self, most: u64) -> impl DoubleEndedIterator<Item = u64> {
        let all = self.len();
        let count = most.min(self.len());
        (0..count).filter_map(move |at| self.members.select(index(at * all / count))).map(u64::from)
    }

    /// Iterates over the ranges of the members at these positions. The least member has position 0.
    pub(crate) fn at(&self, positions: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let member = |position: u64| {
            let found = u32::try_from(position).ok().and_then(|it| self.members.select(it));
            found.map_or(proto::limits::TASKS_PER_JOB, u64::from)
        };
        self.ranges(member(positions.start)..member(positions.end))
    }

    /// Returns the positions of the members in `range`.
    pub(crate) fn positions(&self, range: Range<u64>) -> Range<u64> {
        self.count(&(0..range.start))..self.count(&(0..range.end))
    }

    /// Adds all indices in `range`.
    pub fn insert(&mut self, range: Range<u64>) {
        if let Some(bounds) = bounds(&range) {
            Arc::make_mut(&mut self.members).insert_range(bounds);
        }
    }

    /// Removes all indices in `range`.
    pub(crate) fn remove(&mut self, range: Range<u64>) {
        if let Some(bounds) = bounds(&range)
            && self.count(&range) > 0
        {
            Arc::make_mut(&mut self.members).remove_range(bounds);
        }
    }

    /// Converts the set to its smallest representation. Meant for a set that no longer changes.
    pub fn compress(&mut self) {
        Arc::make_mut(&mut self.members).optimize();
    }

    /// Returns the first range of members in `from..end`, without visiting each member.
    #[must_use]
    pub fn next_range(&self, from: u64, end: u64) -> Option<Range<u64>> {
        let bounds = bounds(&(from..end))?;
        let first = u64::from(self.members.range(bounds).next()?);
        let mut known_end = first + 1;
        let mut step = 1u64;
        // Galloping search: a range of millions takes about forty lookups.
        while known_end < end {
            let probe = (known_end + step).min(end);
            if self.contains_all(known_end..probe) {
                known_end = probe;
                step = step.saturating_mul(2);
            } else if step == 1 {
                break;
            } else {
                step /= 2;
            }
        }
        Some(first..known_end)
    }

    /// Iterates in order over the ranges of members within `range`.
    pub fn ranges(&self, asked: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let mut at = asked.start;
        std::iter::from_fn(move || {
            let range = self.next_range(at, asked.end)?;
            at = range.end;
            Some(range)
        })
    }

    /// Returns true if every index in `range` is a member.
    #[must_use]
    pub fn contains_all(&self, range: Range<u64>) -> bool {
        bounds(&range).is_none_or(|bounds| self.members.contains_range(bounds))
    }
}

impl FromIterator<Range<u64>> for TaskSet {
    fn from_iter<I: IntoIterator<Item = Range<u64>>>(ranges: I) -> TaskSet {
        let mut set = TaskSet::default();
        ranges.into_iter().for_each(|range| set.insert(range));
        set
    }
}

/// A map from ranges of indices to values. Adjacent ranges with equal values are joined.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RangeMap<V> {
    /// Maps the first index of each range to its exclusive end and its value.
    ranges: Arc<BTreeMap<u64, (u64, V)>>,
}

impl<V> Default for RangeMap<V> {
    fn default() -> RangeMap<V> {
        RangeMap { ranges: Arc::default() }
    }
}

impl<V: Clone + PartialEq> RangeMap<V> {
    /// Returns the number of ranges.
    #[must_use]
    pub fn len(&self) -> usize {
        self.ranges.len()
    }

    /// Returns true if no index has a value.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Iterates in order over the ranges and their values.
    pub fn iter(&self) -> impl Iterator<Item = (Range<u64>, &V)> {
        self.ranges.iter().map(|(&first, (end, value))| (first..*end, value))
    }

    /// Splits `range` at each change of value, and returns each piece with its value, if any.
    #[must_use]
    pub fn split(&self, range: Range<u64>) -> Vec<(Range<u64>, Option<V>)> {
        let mut pieces = Vec::new();
        let mut at = range.start;
        let from =
            self.ranges.range(..=range.start).next_back().map_or(range.start, |(&first, _)| first);
        for (&first, (end, value)) in self.ranges.range(from..range.end.max(from)) {
            let first = first.max(range.start);
            let end = (*end).min(range.end);
            if first >= end {
                continue;
            }
            if at < first {
                pieces.push((at..first, None));
            }
            pieces.push((first..end, Some(value.clone())));
            at = end;
        }
        if at < range.end {
            pieces.push((at..range.end, None));
        }
        pieces
    }

    /// Returns the first range that overlaps `range`, clipped to `range`.
    #[must_use]
    pub fn next_range(&self, asked: Range<u64>) -> Option<(Range<u64>, &V)> {
        let before = self.ranges.range(..asked.start).next_back();
        let inside = self.ranges.range(asked.start..asked.end.max(asked.start)).next();
        let mut found = before.into_iter().chain(inside);
        found
            .find(|(_, (end, _))| *end > asked.start)
            .map(|(&first, (end, value))| (first.max(asked.start)..(*end).min(asked.end), value))
            .filter(|(range, _)| !range.is_empty())
    }

    /// Removes the values of all indices in `range`.
    pub fn remove(&mut self, range: Range<u64>) {
        if range.start >= range.end || self.ranges.is_empty() {
            return;
        }
        let ranges = Arc::make_mut(&mut self.ranges);
        if let Some((&first, &(end, ref value))) = ranges.range(..range.start).next_back()
            && end > range.start
        {
            let value = value.clone();
            if end > range.end {
                ranges.insert(range.end, (end, value.clone()));
            }
            ranges.insert(first, (range.start, value));
        }
        let inside: Vec<u64> = ranges.range(range.clone()).map(|(&first, _)| first).collect();
        for first in inside {
            if let Some((end, value)) = ranges.remove(&first)
                && end > range.end
            {
                ranges.insert(range.end, (end, value));
            }
        }
    }

    /// Sets the value of all indices in `range`.
    pub fn set(&mut self, range: Range<u64>, value: V) {
        if range.start >= range.end {
            return;
        }
        self.remove(range.clone());
        let ranges = Arc::make_mut(&mut self.ranges);
        let mut first = range.start;
        let mut end = range.end;
        if let Some((&before, (before_end, before_value))) = ranges.range(..first).next_back()
            && *before_end == first
            && *before_value == value
        {
            first = before;
        }
        if let Some((after_end, after_value)) = ranges.get(&end)
            && *after_value == value
        {
            let joined = end;
            end = *after_end;
            ranges.remove(&joined);
        }
        ranges.insert(first, (end, value));
    }
}

/// Returns the subranges of `range` that are in none of `sets`.
#[must_use]
pub fn outside(range: Range<u64>, sets: &[&TaskSet]) -> Vec<Range<u64>> {
    let mut pieces = vec![range];
    for set in sets.iter().filter(|set| !set.is_empty()) {
        let left = pieces.into_iter().flat_map(|piece| gaps(piece.clone(), set.ranges(piece)));
        pieces = left.collect();
    }
    pieces
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn range_of((first, end): (u64, u64)) -> Range<u64> {
        first..first.max(end)
    }

    proptest! {
        #[test]
        fn a_range_map_agrees_with_a_plain_array(
            steps in prop::collection::vec((0u64..64, 0u64..20, prop::option::of(0u8..3)), 1..40),
            asked in (0u64..64, 0u64..64),
        ) {
            let mut map = RangeMap::default();
            let mut plain = [None; 96];
            for (first, count, value) in steps {
                match value {
                    Some(value) => map.set(first..first + count, value),
                    None => map.remove(first..first + count),
                }
                for slot in &mut plain[first as usize..(first + count) as usize] {
                    *slot = value;
                }
            }
            let mut seen = Vec::new();
            for (range, value) in map.split(range_of(asked)) {
                seen.extend(range.map(|_| value));
            }
            let indices = asked.0 as usize..asked.0.max(asked.1) as usize;
            prop_assert_eq!(&seen[..], &plain[indices]);
            let found = map.next_range(range_of(asked)).map(|(range, value)| (range, *value));
            let first = map.split(range_of(asked)).into_iter().find(|(_, value)| value.is_some());
            prop_assert_eq!(found, first.and_then(|(range, value)| Some((range, value?))));
            let mut end_before = None;
            for (range, value) in map.iter() {
                prop_assert!(range.start < range.end);
                prop_assert!(end_before != Some((range.start, *value)), "touching ranges are one");
                end_before = Some((range.end, *value));
            }
        }

        #[test]
        fn outside_agrees_with_a_plain_array(
            inserted in prop::collection::vec((0u64..200, 0u64..50), 0..12),
            asked in (0u64..250, 0u64..250),
        ) {
            let mut sets = [TaskSet::default(), TaskSet::default()];
            let mut plain = [false; 300];
            for (at, (first, count)) in inserted.into_iter().enumerate() {
                sets[at % 2].insert(first..first + count);
                plain[first as usize..(first + count) as usize].fill(true);
            }
            let range = asked.0..asked.0.max(asked.1);
            let mut left: Vec<u64> = Vec::new();
            for piece in outside(range.clone(), &[&sets[0], &sets[1]]) {
                left.extend(piece);
            }
            let expected: Vec<u64> = range.filter(|&task| !plain[task as usize]).collect();
            prop_assert_eq!(left, expected);
        }
    }
}
