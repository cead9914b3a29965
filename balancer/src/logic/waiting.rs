//! The tasks of a job that wait to be dispatched.
//!
//! A waiting task is open, delayed or in doubt. See `tasks.rs` for the transitions.

use std::ops::Range;

use node::logic::range_set::RangeSet;
use proto::description::MemorySize;

/// The waiting tasks of a job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Waiting {
    /// The tasks that may be dispatched with the first size of memory, and with the second.
    open: RangeSet,
    open_large: RangeSet,
    /// All tasks that need the second size, also those that do not wait.
    large: RangeSet,
    /// The tasks in doubt: an earlier primary may have dispatched them.
    in_doubt: RangeSet,
    /// The tasks that wait for the end of a retry delay.
    delayed: RangeSet,
}

impl Waiting {
    /// Returns the number of tasks that may be dispatched.
    pub(super) fn open_count(&self) -> u64 {
        self.open.count() + self.open_large.count()
    }

    /// Returns the number of those that have this size.
    pub(super) fn open_count_of(&self, size: MemorySize) -> u64 {
        match size {
            MemorySize::First => self.open.count(),
            MemorySize::Second => self.open_large.count(),
        }
    }

    /// Returns the batches that those make. A batch has consecutive tasks.
    pub(super) fn open_batches(&self, size: MemorySize, batch_size: u64) -> u64 {
        /// This many ranges fill the idle slots of one plan.
        const COUNTED_RANGES: usize = 4_096;
        if batch_size == 1 {
            return self.open_count_of(size);
        }
        let open = if size == MemorySize::First { &self.open } else { &self.open_large };
        open.iter()
            .take(COUNTED_RANGES)
            .map(|range| (range.end - range.start).div_ceil(batch_size))
            .sum()
    }

    /// Holds back the dispatchable tasks in `range`, and returns them.
    pub(super) fn delay(&mut self, range: &Range<u64>) -> Vec<Range<u64>> {
        let pieces = [self.open.within(range), self.open_large.within(range)].concat();
        for piece in &pieces {
            self.remove(piece);
            self.delayed.insert(piece.clone());
        }
        pieces
    }

    pub(super) fn is_delayed(&self, task: u64) -> bool {
        self.delayed.contains(task)
    }

    /// Does nothing for a task that was cancelled or settled meanwhile.
    pub(super) fn end_delay(&mut self, task: u64) {
        if self.is_delayed(task) {
            self.delayed.remove(task..task + 1);
            self.open(task..task + 1);
        }
    }

    /// Returns the size of a task's next attempt.
    pub(super) fn size_of(&self, task: u64) -> MemorySize {
        if self.large.contains(task) { MemorySize::Second } else { MemorySize::First }
    }

    /// Gives the second size to all further attempts of these tasks.
    pub(super) fn enlarge(&mut self, range: Range<u64>) {
        self.open.within(&range).into_iter().for_each(|piece| self.open_large.insert(piece));
        self.open.remove(range.clone());
        self.large.insert(range);
    }

    /// Forgets tasks that have an outcome.
    pub(super) fn settle(&mut self, range: &Range<u64>) {
        self.remove(range);
        self.large.remove(range.clone());
    }

    /// Returns the number of waiting tasks.
    pub(super) fn count(&self) -> u64 {
        self.open_count() + self.in_doubt.count() + self.delayed.count()
    }

    /// Returns the number of tasks in doubt.
    pub(super) fn in_doubt_count(&self) -> u64 {
        self.in_doubt.count()
    }

    pub(super) fn is_in_doubt(&self, task: u64) -> bool {
        self.in_doubt.contains(task)
    }

    pub(super) fn contains(&self, task: u64) -> bool {
        [&self.open, &self.open_large, &self.in_doubt, &self.delayed]
            .iter()
            .any(|set| set.contains(task))
    }

    /// Returns the waiting parts of `range`, in order.
    pub(super) fn within(&self, range: &Range<u64>) -> Vec<Range<u64>> {
        let sets = [&self.open, &self.open_large, &self.in_doubt, &self.delayed];
        let mut pieces: Vec<Range<u64>> = sets.iter().flat_map(|set| set.within(range)).collect();
        pieces.sort_by_key(|piece| piece.start);
        pieces
    }

    /// Removes `range` from all sets.
    pub(super) fn remove(&mut self, range: &Range<u64>) {
        for set in [&mut self.open, &mut self.open_large, &mut self.in_doubt, &mut self.delayed] {
            set.remove(range.clone());
        }
    }

    /// Adds `range`, which must not be waiting yet, as dispatchable.
    pub(super) fn open(&mut self, range: Range<u64>) {
        let large = self.large.within(&range);
        self.open.insert(range);
        large.into_iter().for_each(|piece| self.enlarge(piece));
    }

    /// Takes the first dispatchable tasks of the second size, at most `limit`. All other ways to take or
    /// find dispatchable tasks see only the first size.
    pub(super) fn take_large(&mut self, limit: u64) -> Option<Range<u64>> {
        self.open_large.take_first(limit)
    }

    /// Takes the first dispatchable tasks, at most `limit`.
    pub(super) fn take_first(&mut self, limit: u64) -> Option<Range<u64>> {
        self.open.take_first(limit)
    }

    /// Returns how many of these tasks may be dispatched.
    pub(super) fn open_count_in(&self, tasks: &RangeSet) -> u64 {
        tasks.iter().flat_map(|it| self.open.within(&it)).map(|it| it.end - it.start).sum()
    }

    /// Removes and returns those of the tasks that may be dispatched.
    pub(super) fn take_open(&mut self, tasks: &RangeSet) -> Vec<Range<u64>> {
        let pieces: Vec<Range<u64>> = tasks.iter().flat_map(|it| self.open.within(&it)).collect();
        pieces.iter().for_each(|piece| self.open.remove(piece.clone()));
        pieces
    }

    /// Puts the waiting tasks in `range` in doubt.
    pub(super) fn doubt_waiting(&mut self, range: &Range<u64>) {
        for piece in self.within(range) {
            self.remove(&piece);
            self.in_doubt.insert(piece);
        }
    }

    /// Removes and returns the tasks in `range` that are in doubt.
    pub(super) fn take_in_doubt(&mut self, range: &Range<u64>) -> Vec<Range<u64>> {
        let pieces = self.in_doubt.within(range);
        pieces.iter().for_each(|piece| self.in_doubt.remove(piece.clone()));
        pieces
    }

    /// Removes and returns all tasks in doubt, except those in `kept`.
    pub(super) fn take_in_doubt_but(&mut self, kept: &RangeSet) -> Vec<Range<u64>> {
        let in_doubt: Vec<Range<u64>> = self.in_doubt.iter().collect();
        let taken: Vec<Range<u64>> = in_doubt.iter().flat_map(|it| kept.missing(it)).collect();
        taken.iter().for_each(|piece| self.in_doubt.remove(piece.clone()));
        taken
    }

    /// Returns the first dispatchable part of `range`.
    pub(super) fn first_open_within(&self, range: &Range<u64>) -> Option<Range<u64>> {
        self.open.first_within(range)
    }

    /// Panics if a task is in two sets.
    pub(super) fn check_invariants(&self) {
        for range in self.in_doubt.iter().chain(self.large.iter()) {
            assert!(self.open.within(&range).is_empty(), "a task waits twice");
        }
    }
}
