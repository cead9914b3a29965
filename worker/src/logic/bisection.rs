//! Finds the rows that make a batch fail. Only a row that fails alone has failed.

use std::ops::Range;

/// The search in the tasks of one slot, which end in order.
#[derive(Debug, Default)]
pub struct Bisection {
    /// Some unfinished task before this one is probably bad.
    suspects_end: u64,
}

impl Bisection {
    /// Returns the most tasks of the batch that begins with `first`.
    #[must_use]
    pub fn limit(&self, first: u64) -> u64 {
        match self.suspects_end.saturating_sub(first) {
            0 => u64::MAX,
            count => (count / 2).max(1),
        }
    }

    pub fn note_failure(&mut self, batch: Range<u64>) {
        // The task after a bad one runs alone, or a job that fails everywhere would search for each.
        self.suspects_end = batch.end.max(batch.start + 2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call_count(bad: &Range<u64>) -> u64 {
        let mut search = Bisection::default();
        let mut first = 0;
        let mut count = 0;
        while first < 64 {
            let end = first + search.limit(first).min(64 - first);
            let fails = first < bad.end && bad.start < end;
            count += 1;
            if fails {
                search.note_failure(first..end);
            }
            if !fails || end == first + 1 {
                first = end;
            }
        }
        count
    }

    #[test]
    fn one_bad_row_and_only_bad_rows_both_cost_few_further_calls() {
        assert!((0..64).all(|row| call_count(&(row..row + 1)) <= 10));
        assert_eq!(call_count(&(0..64)), 64 + 6);
    }
}
