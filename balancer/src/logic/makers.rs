//! Remembers which worker has done each recent task, so that the next stage can run there.
//!
//! This is only a hint. It covers the group's own workers, and a new primary begins without it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use proto::ids::{JobId, NodeId};

/// The number of ranges that are remembered. They take about 8 MB.
const RANGES: usize = 65_536;

#[derive(Clone, Debug, Default)]
pub(super) struct Makers {
    /// The end and the worker of each range, by its job and its first task.
    ranges: BTreeMap<(JobId, u64), (u64, NodeId)>,
    /// The keys of `ranges`, oldest first.
    order: VecDeque<(JobId, u64)>,
}

impl Makers {
    pub(super) fn note(&mut self, job: JobId, tasks: Range<u64>, worker: NodeId) {
        let before = self.ranges.range_mut((job, 0)..(job, tasks.start)).next_back();
        if let Some((_, range)) = before.filter(|it| *it.1 == (tasks.start, worker)) {
            range.0 = tasks.end;
        } else if self.ranges.insert((job, tasks.start), (tasks.end, worker)).is_none() {
            self.order.push_back((job, tasks.start));
        }
        if self.order.len() > RANGES {
            self.order.pop_front().map(|oldest| self.ranges.remove(&oldest));
        }
    }

    /// Returns the known parts of `tasks`, each with its worker.
    pub(super) fn within(
        &self,
        job: JobId,
        tasks: Range<u64>,
    ) -> impl Iterator<Item = (NodeId, Range<u64>)> {
        let before = self.ranges.range((job, 0)..(job, tasks.start)).next_back();
        let ranges =
            before.into_iter().chain(self.ranges.range((job, tasks.start)..(job, tasks.end)));
        ranges
            .map(move |(&(_, first), &(end, worker))| {
                (worker, first.max(tasks.start)..end.min(tasks.end))
            })
            .filter(|(_, tasks)| !tasks.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_joined_found_and_forgotten_by_age() {
        let (mut makers, job, [a, b]) = (Makers::default(), JobId(1), [NodeId(1), NodeId(2)]);
        for (tasks, worker) in [(0..4, a), (4..6, a), (6..9, b), (12..20, a)] {
            makers.note(job, tasks, worker);
        }
        assert_eq!(Vec::from_iter(makers.within(job, 2..14)), [(a, 2..6), (b, 6..9), (a, 12..14)]);
        assert_eq!(makers.within(job, 9..12).chain(makers.within(JobId(2), 0..9)).count(), 0);
        (0..RANGES as u64 - 1).for_each(|it| makers.note(JobId(2), 2 * it..2 * it + 1, a));
        assert_eq!(Vec::from_iter(makers.within(job, 0..99)), [(a, 12..20)]);
    }
}
