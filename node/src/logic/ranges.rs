//! Subtracts ranges from a range, for example to find the unfinished tasks of a range.

use std::ops::Range;

use proto::messages::task::AttemptRange;

/// Returns the task indices of a range in a message.
#[must_use]
pub fn range_of(range: &AttemptRange) -> Range<u64> {
    range.first_task..range.first_task.saturating_add(range.task_count)
}

/// Returns the pieces of `whole` that no hole covers, in order.
///
/// `holes` must be sorted by start. They may overlap, be empty or extend beyond `whole`.
pub fn gaps(whole: Range<u64>, holes: impl IntoIterator<Item = Range<u64>>) -> Vec<Range<u64>> {
    let mut pieces = Vec::new();
    let mut at = whole.start;
    for hole in holes {
        if hole.start >= whole.end {
            break;
        }
        if hole.is_empty() {
            continue;
        }
        if at < hole.start {
            pieces.push(at..hole.start);
        }
        at = at.max(hole.end);
    }
    if at < whole.end {
        pieces.push(at..whole.end);
    }
    pieces
}

/// Returns the same pieces as [`gaps`], but accepts holes in any order.
#[must_use]
pub fn without(whole: Range<u64>, holes: &[Range<u64>]) -> Vec<Range<u64>> {
    if holes.is_sorted_by_key(|hole| hole.start) {
        return gaps(whole, holes.iter().cloned());
    }
    let mut holes = holes.to_vec();
    holes.sort_by_key(|hole| hole.start);
    gaps(whole, holes)
}

/// Appends a range to ascending ranges, and joins it with the last one if they touch or overlap.
pub fn push(ranges: &mut Vec<Range<u64>>, range: Range<u64>) {
    match ranges.last_mut().filter(|last| last.end >= range.start) {
        Some(last) => last.end = last.end.max(range.end),
        None => ranges.push(range),
    }
}

/// Returns the members of any ranges as ascending ranges that do not touch.
pub fn joined(ranges: impl IntoIterator<Item = Range<u64>>) -> Vec<Range<u64>> {
    let mut sorted: Vec<_> = ranges.into_iter().filter(|range| !range.is_empty()).collect();
    sorted.sort_by_key(|range| range.start);
    let mut joined = Vec::new();
    sorted.into_iter().for_each(|range| push(&mut joined, range));
    joined
}

/// Returns the pieces of ascending ranges that lie in `bounds`.
pub fn within(ranges: &[Range<u64>], bounds: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let rest = &ranges[ranges.partition_point(|range| range.end <= bounds.start)..];
    let clipped =
        rest.iter().map(move |range| range.start.max(bounds.start)..range.end.min(bounds.end));
    clipped.take_while(|range| !range.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn holes_are_cut_out() {
        assert_eq!(without(0..10, &[2..4, 8..20]), [0..2, 4..8]);
        assert!(without(0..10, &[0..4, 4..10]).is_empty());
        assert_eq!(without(5..10, &[0..3, 6..7, 12..13]), [5..6, 7..10]);
        assert_eq!(without(5..10, &[8..9, 6..7]), [5..6, 7..8, 9..10]);
        assert_eq!(without(5..10, &[]).first(), Some(&(5..10)), "nothing is cut");
        assert!(without(5..5, &[]).is_empty());
    }

    proptest! {
        #[test]
        fn subtraction_matches_a_naive_implementation(
            whole in (0u64..60, 0u64..40),
            holes in prop::collection::vec((0u64..100, 0u64..20), 0..12),
        ) {
            let whole = whole.0..whole.0 + whole.1;
            let holes: Vec<Range<u64>> = holes.iter().map(|&(at, count)| at..at + count).collect();
            let pieces = without(whole.clone(), &holes);
            for pair in pieces.windows(2) {
                prop_assert!(pair[0].end < pair[1].start, "pieces that touch are one");
            }
            prop_assert!(pieces.iter().all(|piece| !piece.is_empty()));
            let left: Vec<u64> = pieces.into_iter().flatten().collect();
            let is_left = |at: &u64| holes.iter().all(|hole| !hole.contains(at));
            let expected: Vec<u64> = whole.filter(is_left).collect();
            prop_assert_eq!(left, expected);
        }
    }
}
