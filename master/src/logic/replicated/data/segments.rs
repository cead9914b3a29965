//! The segment list of one job: which results each segment holds, and which segments are being
//! merged.
//!
//! Part of the replicated state. Positions in the list never change, and results only move to
//! higher positions, because a merged segment is appended. A reader that continues after the last
//! position that it read therefore misses nothing. See `merges.rs` for when merges start and where
//! they run.

use std::collections::BTreeMap;
use std::ops::Range;

use proto::ids::FileId;
use serde::{Deserialize, Serialize};

/// The level of a segment that has reached the maximum size and is never merged again.
pub const FULL: u8 = u8::MAX;

/// The number of trailing entries that a repeated report of the same segment can extend. Only a few
/// workers have more than one segment in flight.
const RECENT: usize = 8;

/// The ranges of a job's tasks that were accepted from one segment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    /// The position in the list, counted from 1 in the order of insertion.
    pub number: u64,
    /// The segment's file in storage.
    pub file: FileId,
    /// The number of merges that its contents went through, or [`FULL`] if it is never merged
    /// again.
    pub level: u8,
    /// The merge that has reserved the segment, or 0 for none. The ranges of a reserved segment do
    /// not change.
    pub merge: u64,
    /// The tasks whose recorded results the segment holds, sorted.
    pub tasks: Vec<Range<u64>>,
}

/// The segments of one job, ordered by position.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SegmentList {
    segments: Vec<Segment>,
    last_number: u64,
    /// The number of unreserved segments per level.
    free: BTreeMap<u8, u64>,
}

impl SegmentList {
    /// Returns the number of segments.
    #[must_use]
    pub fn len(&self) -> usize {
        self.segments.len()
    }

    /// Returns true if the list has no segments.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.segments.is_empty()
    }

    /// Returns the position of the segment that was added last.
    pub(crate) fn last_number(&self) -> u64 {
        self.last_number
    }

    /// Iterates over the segments in order of position.
    pub fn iter(&self) -> impl Iterator<Item = &Segment> {
        self.segments.iter()
    }

    /// Iterates over the segments after position `number`. A nonzero `merge` selects only the
    /// segments of that merge.
    pub fn behind(&self, number: u64, merge: u64) -> impl Iterator<Item = &Segment> {
        let from = self.segments.partition_point(|segment| segment.number <= number);
        let behind = self.segments.get(from..).unwrap_or_default();
        behind.iter().filter(move |segment| merge == 0 || segment.merge == merge)
    }

    /// Iterates over the segments up to position `number` that may have gained tasks since a reader
    /// saw them.
    pub fn recent(&self, number: u64) -> impl Iterator<Item = &Segment> {
        let end = self.segments.partition_point(|segment| segment.number <= number);
        self.segments[end.saturating_sub(RECENT)..end].iter().filter(|it| it.level == 0)
    }

    /// Returns the number of unreserved segments of a level.
    #[must_use]
    pub fn free_count(&self, level: u8) -> u64 {
        self.free.get(&level).copied().unwrap_or(0)
    }

    /// Iterates over the levels that have unreserved segments, with their counts.
    pub fn free_levels(&self) -> impl Iterator<Item = (u8, u64)> {
        self.free.iter().map(|(&level, &count)| (level, count))
    }

    /// Records that `file` holds the results of `tasks`.
    pub fn add(&mut self, file: FileId, tasks: Vec<Range<u64>>) {
        let mut recent = self.segments.iter_mut().rev().take(RECENT);
        let known = recent.find(|it| it.file == file && it.merge == 0 && it.level == 0);
        match known {
            Some(segment) => {
                segment.tasks.extend(tasks);
                join(&mut segment.tasks);
            }
            None => self.push(file, 0, tasks),
        }
    }

    fn push(&mut self, file: FileId, level: u8, mut tasks: Vec<Range<u64>>) {
        join(&mut tasks);
        self.last_number += 1;
        let number = self.last_number;
        self.segments.push(Segment { number, file, level, merge: 0, tasks });
        *self.free.entry(level).or_default() += 1;
    }

    /// Reserves the first unreserved segments of a level for a merge, at most `limit`, and returns
    /// how many the merge has.
    ///
    /// A file that appears several times among them is combined at its last position, so that a
    /// reader between those positions still sees all its ranges.
    pub fn begin_merge(&mut self, merge: u64, level: u8, limit: u64) -> u64 {
        // The last position and all ranges of each file.
        let mut files: BTreeMap<FileId, (u64, Vec<Range<u64>>)> = BTreeMap::new();
        let mut taken = 0;
        for segment in &mut self.segments {
            if segment.level == level && segment.merge == 0 && taken < limit {
                taken += 1;
                segment.merge = merge;
                let (last, tasks) = files.entry(segment.file).or_default();
                *last = segment.number;
                tasks.append(&mut segment.tasks);
            }
        }
        let count = files.len() as u64;
        self.segments.retain_mut(|segment| {
            if segment.merge != merge {
                return true;
            }
            let last = files.get_mut(&segment.file).filter(|(last, _)| *last == segment.number);
            let Some((_, tasks)) = last else { return false };
            segment.tasks = std::mem::take(tasks);
            join(&mut segment.tasks);
            true
        });
        self.take_free(level, taken);
        count
    }

    /// Replaces the first `count` segments of a merge with `file`, and releases the others. `file`
    /// is nil if the segments held no accepted results.
    pub fn end_merge(&mut self, merge: u64, count: u64, file: FileId, level: u8) {
        let mut left = count;
        let mut tasks = Vec::new();
        let free = &mut self.free;
        self.segments.retain_mut(|segment| {
            if segment.merge != merge {
                return true;
            }
            if left == 0 {
                segment.merge = 0;
                *free.entry(segment.level).or_default() += 1;
                return true;
            }
            left -= 1;
            tasks.append(&mut segment.tasks);
            false
        });
        if !file.is_nil() {
            self.push(file, level, tasks);
        }
    }

    /// Ends all merges without a result.
    pub(crate) fn release_all(&mut self) {
        for segment in self.segments.iter_mut().filter(|segment| segment.merge != 0) {
            segment.merge = 0;
            *self.free.entry(segment.level).or_default() += 1;
        }
    }

    fn take_free(&mut self, level: u8, count: u64) {
        let left = self.free_count(level).saturating_sub(count);
        if left == 0 {
            self.free.remove(&level);
        } else {
            self.free.insert(level, left);
        }
    }

    /// Returns the number of segments that a merge has reserved.
    #[must_use]
    pub fn count_of(&self, merge: u64) -> u64 {
        self.segments.iter().filter(|segment| segment.merge == merge).count() as u64
    }

    /// Panics if the list is inconsistent.
    pub fn check_invariants(&self) {
        let mut free: BTreeMap<u8, u64> = BTreeMap::new();
        let mut before = 0;
        for segment in &self.segments {
            assert!(segment.number > before, "positions ascend");
            before = segment.number;
            if segment.merge == 0 {
                *free.entry(segment.level).or_default() += 1;
            }
            assert!(segment.tasks.is_sorted_by(|a, b| a.end < b.start), "ranges are joined");
        }
        assert!(before <= self.last_number, "a position that was not given out");
        assert_eq!(free, self.free, "the count of free segments");
    }
}

/// Sorts ranges and joins those that touch.
fn join(ranges: &mut Vec<Range<u64>>) {
    ranges.sort_by_key(|range| range.start);
    let mut joined: Vec<Range<u64>> = Vec::new();
    for range in ranges.drain(..) {
        match joined.last_mut() {
            Some(last) if last.end >= range.start => last.end = last.end.max(range.end),
            _ => joined.push(range),
        }
    }
    *ranges = joined;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(first: u64, end: u64) -> Vec<Range<u64>> {
        std::iter::once(first..end).collect()
    }

    fn list(count: u64) -> SegmentList {
        let mut list = SegmentList::default();
        for number in 0..count {
            list.add(FileId(u128::from(number) + 1), one(number * 10, number * 10 + 10));
        }
        list.check_invariants();
        list
    }

    fn numbers(list: &SegmentList) -> Vec<u64> {
        list.iter().map(|segment| segment.number).collect()
    }

    #[test]
    fn a_merge_replaces_its_segments_with_one_at_the_end() {
        let mut list = list(6);
        assert_eq!(list.begin_merge(9, 0, 4), 4);
        assert_eq!((list.free_count(0), list.count_of(9)), (2, 4));
        assert_eq!(list.behind(1, 9).map(|it| it.number).collect::<Vec<_>>(), [2, 3, 4]);
        list.end_merge(9, 4, FileId(77), 1);
        list.check_invariants();
        assert_eq!(numbers(&list), [5, 6, 7]);
        let merged = list.behind(6, 0).next().unwrap();
        assert_eq!((merged.file, merged.level, &merged.tasks), (FileId(77), 1, &one(0, 40)));
        assert_eq!(list.free_levels().collect::<Vec<_>>(), [(0, 2), (1, 1)]);
    }

    #[test]
    fn segments_that_did_not_fit_into_a_merge_are_released() {
        let mut list = list(5);
        list.begin_merge(9, 0, 5);
        list.end_merge(9, 2, FileId(77), FULL);
        list.check_invariants();
        assert_eq!(numbers(&list), [3, 4, 5, 6]);
        assert_eq!(list.free_levels().collect::<Vec<_>>(), [(0, 3), (FULL, 1)]);
    }

    #[test]
    fn a_segment_that_is_being_merged_keeps_its_ranges() {
        let mut list = list(2);
        list.begin_merge(9, 0, 2);
        list.add(FileId(1), one(90, 95));
        assert_eq!(numbers(&list), [1, 2, 3]);
        list.end_merge(9, 2, FileId(77), 1);
        let rest: Vec<_> = list.iter().map(|it| (it.file, it.tasks.clone())).collect();
        assert_eq!(rest, [(FileId(1), one(90, 95)), (FileId(77), one(0, 20))]);
        list.check_invariants();
    }

    #[test]
    fn a_segment_that_is_listed_twice_is_merged_once() {
        let mut list = list(20);
        // The first entry of this file is too far back to be extended.
        list.add(FileId(1), one(500, 501));
        assert_eq!((list.len(), list.begin_merge(9, 0, 100)), (21, 20));
        list.check_invariants();
        // The file keeps its last position, so a reader that is past the first one still sees all
        // ranges.
        assert!(numbers(&list).into_iter().eq(2..=21));
        let last = list.behind(20, 9).next().unwrap();
        assert_eq!((last.file, &last.tasks), (FileId(1), &vec![0..10, 500..501]));
        list.end_merge(9, 20, FileId(0), 1);
        assert!(list.is_empty(), "what nobody accepted is not listed");
        list.check_invariants();
    }

    #[test]
    fn a_reader_in_the_middle_of_the_list_misses_nothing_when_a_merge_begins() {
        for page in 0..=23 {
            let mut list = list(20);
            for (file, first) in [(1, 500), (5, 600), (1, 700)] {
                list.add(FileId(file), one(first, first + 1));
            }
            let mut all: Vec<Range<u64>> = list.iter().flat_map(|it| it.tasks.clone()).collect();
            let first_page = list.iter().filter(|it| it.number <= page);
            let mut read: Vec<Range<u64>> = first_page.flat_map(|it| it.tasks.clone()).collect();
            list.begin_merge(9, 0, 100);
            list.check_invariants();
            read.extend(list.behind(page, 0).flat_map(|it| it.tasks.clone()));
            join(&mut all);
            join(&mut read);
            assert_eq!(read, all, "a first page that ends with {page}");
        }
    }
}
