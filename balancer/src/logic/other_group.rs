//! Tracks foreign tasks, which another group dispatched before their worker moved to this group.
//!
//! Such a task occupies a slot, and normally the other group stops it. But that group may be gone,
//! and the job may have ended before this balancer learned of it. The balancer therefore asks the
//! masters once about each range of an unknown job. It kills the tasks that have an outcome or whose
//! job has ended.

use std::collections::BTreeMap;
use std::ops::Range;

use node::logic::range_set::RangeSet;
use node::logic::ranges::{range_of, without};
use proto::ids::JobId;
use proto::messages::task::AttemptRange;
use proto::status::TaskState;

use super::tasks::attempt_range;

/// Tasks by job and attempt.
type Attempts = BTreeMap<(JobId, u64), RangeSet>;

fn key(range: &AttemptRange) -> (JobId, u64) {
    (range.job_uuid.into(), range.attempt)
}

/// The ranges on one worker that belong to another group.
#[derive(Clone, Debug, Default)]
pub(super) struct OtherGroupTasks {
    /// The ranges in the worker's last inventory.
    ranges: Vec<AttemptRange>,
    /// The parts of `ranges` that the masters have not answered for yet.
    unasked: Vec<AttemptRange>,
    /// The tasks that had no outcome according to the masters. Either their group still exists, or
    /// their range moves here and the feed reports the end of the job.
    open: Attempts,
    /// The tasks that have an outcome or whose job has ended.
    over: Attempts,
}

impl OtherGroupTasks {
    /// Returns the number of foreign tasks.
    pub(super) fn task_count(&self) -> u64 {
        self.ranges.iter().fold(0, |sum, range| sum.saturating_add(range.task_count))
    }

    /// Returns a copy with only the masters' answers. The worker lists the ranges again.
    pub(super) fn judged(&self) -> OtherGroupTasks {
        OtherGroupTasks {
            open: self.open.clone(),
            over: self.over.clone(),
            ..OtherGroupTasks::default()
        }
    }

    /// Replaces the ranges with those that the worker lists. Returns the ranges that it must kill.
    pub(super) fn list(
        &mut self,
        ranges: Vec<AttemptRange>,
        is_known: impl Fn(JobId) -> bool,
    ) -> Vec<AttemptRange> {
        self.open = of_these(&self.open, &ranges);
        self.over = of_these(&self.over, &ranges);
        let unknown = ranges.iter().filter(|range| !is_known(range.job_uuid.into()));
        self.unasked = unknown.flat_map(|range| self.unanswered_parts(range)).collect();
        self.ranges = ranges;
        self.ranges.iter().flat_map(|range| pieces(range, &within(&self.over, range))).collect()
    }

    /// Returns the parts of a range that the masters have not answered for.
    fn unanswered_parts(&self, range: &AttemptRange) -> Vec<AttemptRange> {
        let judged = [within(&self.open, range), within(&self.over, range)].concat();
        pieces(range, &without(range_of(range), &judged))
    }

    /// Returns at most `limit` ranges to ask the masters about.
    pub(super) fn questions(&self, limit: usize) -> Vec<AttemptRange> {
        let returned = TaskState::Returned.to_wire();
        let asked = self.unasked.iter().take(limit);
        asked.map(|range| AttemptRange { state: returned, ..*range }).collect()
    }

    /// Returns true if there are ranges to ask the masters about.
    pub(super) fn has_questions(&self) -> bool {
        !self.unasked.is_empty()
    }

    /// Drops the pending queries, because the worker is unresponsive.
    pub(super) fn drop_questions(&mut self) {
        self.unasked.clear();
    }

    /// Records the masters' answer for a range.
    pub(super) fn judge(&mut self, range: &AttemptRange, is_over: bool) {
        let judged = if is_over { &mut self.over } else { &mut self.open };
        judged.entry(key(range)).or_default().insert(range_of(range));
        cut(&mut self.unasked, range);
    }

    /// Forgets which tasks had no outcome, so that they are queried again. This is needed when the
    /// feed is reread, because a complete feed omits ended jobs.
    pub(super) fn doubt(&mut self) {
        self.open.clear();
    }

    /// Records that a job has ended. Returns the ranges that the worker must kill, now and whenever
    /// it lists them again.
    pub(super) fn end_job(&mut self, job: JobId) -> Vec<AttemptRange> {
        let of_job = |range: &&AttemptRange| JobId::from(range.job_uuid) == job;
        let ranges: Vec<AttemptRange> = self.ranges.iter().filter(of_job).copied().collect();
        ranges.iter().for_each(|range| self.judge(range, true));
        ranges
    }

    /// Removes tasks that have ended on the worker.
    pub(super) fn ended(&mut self, range: &AttemptRange) {
        cut(&mut self.ranges, range);
        cut(&mut self.unasked, range);
    }
}

/// Returns the parts of `range` that are in `judged`.
fn within(judged: &Attempts, range: &AttemptRange) -> Vec<Range<u64>> {
    judged.get(&key(range)).map_or_else(Vec::new, |ranges| ranges.within(&range_of(range)))
}

/// Returns the entries of `judged` that overlap `ranges`.
fn of_these(judged: &Attempts, ranges: &[AttemptRange]) -> Attempts {
    let mut kept = Attempts::new();
    for range in ranges {
        for piece in within(judged, range) {
            kept.entry(key(range)).or_default().insert(piece);
        }
    }
    kept
}

/// Converts ranges within `range` to ranges of the same attempt.
fn pieces(range: &AttemptRange, parts: &[Range<u64>]) -> Vec<AttemptRange> {
    let (job, attempt) = key(range);
    parts.iter().map(|tasks| attempt_range(job, tasks, attempt)).collect()
}

/// Removes the tasks of `range` from the ranges of the same attempt.
fn cut(ranges: &mut Vec<AttemptRange>, range: &AttemptRange) {
    let rest = |known: AttemptRange| match key(&known) == key(range) {
        false => vec![known],
        true => pieces(&known, &without(range_of(&known), &[range_of(range)])),
    };
    *ranges = std::mem::take(ranges).into_iter().flat_map(rest).collect();
}
