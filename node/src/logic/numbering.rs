//! Translates between the positions of a job's tasks and the numbers that they have elsewhere, as
//! the tasks of a retry do in their first job.

use std::ops::Range;

/// The number of each position. Both ascend.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Numbering {
    positions: Vec<Range<u64>>,
    numbers: Vec<Range<u64>>,
}

impl Numbering {
    /// Gives the positions from 0 on these ascending numbers.
    pub fn of(numbers: impl IntoIterator<Item = Range<u64>>) -> Numbering {
        let numbers: Vec<_> = numbers.into_iter().filter(|range| !range.is_empty()).collect();
        let positions = numbers.iter().scan(0u64, |next, range| {
            let start = std::mem::replace(next, next.saturating_add(range.end - range.start));
            Some(start..*next)
        });
        Numbering { positions: positions.collect(), numbers }
    }

    /// Works like [`Numbering::of`]. Without numbers, each position is its own number.
    #[must_use]
    pub fn or_same(numbers: Option<Vec<Range<u64>>>) -> Numbering {
        numbers.map_or_else(|| Numbering::of(std::iter::once(0..u64::MAX)), Numbering::of)
    }

    /// Returns the numbers of these positions.
    pub fn numbers(&self, positions: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        translate(&self.positions, &self.numbers, positions)
    }

    /// Returns the positions that have one of these numbers.
    pub fn positions(&self, numbers: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        translate(&self.numbers, &self.positions, numbers)
    }

    /// Returns the number of one position.
    #[must_use]
    pub fn number(&self, position: u64) -> Option<u64> {
        Some(self.numbers(position..position.saturating_add(1)).next()?.start)
    }

    /// Returns the position that has this number.
    #[must_use]
    pub fn position(&self, number: u64) -> Option<u64> {
        Some(self.positions(number..number.saturating_add(1)).next()?.start)
    }
}

fn translate(
    from: &[Range<u64>],
    to: &[Range<u64>],
    wanted: Range<u64>,
) -> impl Iterator<Item = Range<u64>> {
    let first = from.partition_point(|range| range.end <= wanted.start);
    from[first..].iter().zip(&to[first..]).map_while(move |(from, to)| {
        let start = from.start.max(wanted.start);
        let end = from.end.min(wanted.end);
        (start < end).then(|| to.start + (start - from.start)..to.start + (end - from.start))
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::logic::ranges::joined;

    proptest! {
        #[test]
        fn both_directions_agree_with_a_list(
            numbers in prop::collection::btree_set(0u64..40, 0..30),
            (start, count) in (0u64..45, 0u64..20),
        ) {
            let numbering = Numbering::of(joined(numbers.iter().map(|it| *it..it + 1)));
            let pairs = || (0u64..).zip(numbers.iter().copied());
            let wanted = start..start + count;
            let found = numbering.numbers(wanted.clone()).flatten();
            prop_assert!(found.eq(pairs().filter(|it| wanted.contains(&it.0)).map(|it| it.1)));
            let found = numbering.positions(wanted.clone()).flatten();
            prop_assert!(found.eq(pairs().filter(|it| wanted.contains(&it.1)).map(|it| it.0)));
        }
    }
}
