//! Decides what a job and its retries are as a whole. Every reader goes through this file.
//!
//! A task keeps the number that it has in the first job. Its first done outcome counts. Without one,
//! a part that may still run it counts, and else the newest.

use std::ops::Range;
use std::sync::Arc;

use node::logic::numbering::Numbering;
use node::logic::range_set::RangeSet;
use node::logic::ranges::{gaps, joined, push, within};
use proto::ids::{JobId, TaskIndex};
use proto::messages::part::PartEntry;
use proto::status::{JobState, TaskState};
use proto::time::Duration;

use super::answers::{JobSummary, OutcomeRange};

/// A whole job at one moment: a first job and its retries, or one retry alone.
#[derive(Clone, Debug)]
pub struct WholeJob {
    parts: Vec<Part>,
    /// The outcomes that count, in order, each with the place of its part. Empty for a single part,
    /// whose outcomes stay with the masters.
    ranges: Arc<[(OutcomeRange, usize)]>,
}

/// One job of a whole.
#[derive(Clone, Debug)]
pub struct Part {
    /// Its own state and counts.
    pub summary: JobSummary,
    pub(crate) entry: PartEntry,
    /// The numbers of its tasks in the whole.
    pub(crate) numbering: Arc<Numbering>,
    /// Its outcomes under those numbers, if the whole has several parts.
    pub(crate) outcomes: Arc<[OutcomeRange]>,
    /// The numbers of its done tasks that another open part had done before.
    pub(crate) overtaken: Arc<[Range<u64>]>,
}

/// Consecutive tasks of a whole for which one part counts.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Portion {
    /// The place of the part in [`WholeJob::parts`].
    pub part: usize,
    /// The number of the first task in the whole.
    pub first: u64,
    /// The positions of the tasks in the part.
    pub tasks: Range<u64>,
}

/// The kinds of outcomes among which a whole chooses.
#[derive(Clone, Copy)]
enum Rank {
    Done,
    /// Done, but another open part was first.
    Overtaken,
    Open,
    Unsuccessful,
}

impl Part {
    /// Returns true if some of its tasks wait for those of another job.
    #[must_use]
    pub fn has_blocked_tasks(&self) -> bool {
        self.entry.blocked_count > 0
    }

    pub(crate) fn new(summary: JobSummary, entry: PartEntry) -> Part {
        Part {
            summary,
            entry,
            numbering: Numbering::or_same(None).into(),
            outcomes: Arc::default(),
            overtaken: Arc::default(),
        }
    }

    /// Returns the UUID of its job.
    #[must_use]
    pub fn id(&self) -> JobId {
        self.summary.job
    }

    /// Returns the number that one of its tasks has in the whole.
    #[must_use]
    pub fn number(&self, task: u64) -> u64 {
        self.numbering.number(task).unwrap_or(task)
    }

    /// Returns its own task with this number in the whole, if it has one.
    pub(crate) fn position(&self, number: u64) -> Option<u64> {
        self.numbering.position(number)
    }

    /// Returns its outcomes of one rank.
    fn ranked(&self, rank: Rank) -> Vec<OutcomeRange> {
        let pieces = |range: &OutcomeRange| {
            let overtaken = within(&self.overtaken, range.tasks.clone());
            match (rank, range.state) {
                (Rank::Done, TaskState::Done) => gaps(range.tasks.clone(), overtaken),
                (Rank::Overtaken, TaskState::Done) => overtaken.collect(),
                (Rank::Open, TaskState::Queued) => vec![range.tasks.clone()],
                (Rank::Unsuccessful, TaskState::Done | TaskState::Queued) => Vec::new(),
                (Rank::Unsuccessful, _) => vec![range.tasks.clone()],
                _ => Vec::new(),
            }
        };
        let ranges = self.outcomes.iter();
        ranges
            .flat_map(|range| {
                pieces(range).into_iter().map(|tasks| OutcomeRange { tasks, ..*range })
            })
            .collect()
    }

    /// Returns the log time of its last result that counts, or `None` if that may be yet to come.
    pub(crate) fn last_result(&self) -> Option<Duration> {
        Some(Duration(self.entry.result_us)).filter(|time| time.0 > 0).or(self.summary.finished)
    }

    /// Returns the log time from which its tasks could start, or `None` if they never could.
    pub(crate) fn ready(&self) -> Option<Duration> {
        let ready_us = Some(self.entry.ready_us).filter(|time_us| *time_us != u64::MAX)?;
        Some(self.summary.submitted.max(Duration(ready_us)))
    }
}

impl WholeJob {
    /// The ranges that select every task.
    pub const ALL: &[Range<u64>] = std::slice::from_ref(&(0..u64::MAX));

    /// Joins parts, which are in the order of their submission. There is at least one.
    pub(crate) fn of(parts: Vec<Part>) -> WholeJob {
        let mut by_end: Vec<usize> = (0..parts.len()).collect();
        by_end.sort_by_key(|at| parts[*at].summary.finished.map_or(u64::MAX, |time| time.0));
        let newest_first: Vec<usize> = (0..parts.len()).rev().collect();
        let mut ranks = [
            (Rank::Done, &by_end),
            // The part that was first may have been read a moment earlier, and still look open.
            (Rank::Open, &newest_first),
            (Rank::Overtaken, &by_end),
            (Rank::Unsuccessful, &newest_first),
        ];
        if parts[0].entry.shrunk_index > 0 {
            // That part may be forgotten instead.
            ranks.swap(1, 2);
        }
        let mut taken = RangeSet::default();
        let mut ranges = Vec::new();
        for (rank, order) in ranks {
            for &at in order {
                for range in parts[at].ranked(rank) {
                    let free = taken.insert_new(range.tasks.clone());
                    ranges.extend(
                        free.into_iter().map(|tasks| (OutcomeRange { tasks, ..range }, at)),
                    );
                }
            }
        }
        ranges.sort_by_key(|(range, _)| range.tasks.start);
        WholeJob { parts, ranges: ranges.into() }
    }

    /// Works like [`WholeJob::of`], but decides nothing again if the outcomes are those of `self`.
    pub(crate) fn renewed(&self, parts: Vec<Part>) -> WholeJob {
        let outcomes = |part: &Part| Arc::as_ptr(&part.outcomes).addr();
        match parts.iter().map(outcomes).eq(self.parts.iter().map(outcomes)) {
            true => WholeJob { parts, ranges: Arc::clone(&self.ranges) },
            false => WholeJob::of(parts),
        }
    }

    /// Returns the whole as it would be without the retry `job` and those after it.
    #[must_use]
    pub fn before(&self, job: JobId) -> WholeJob {
        match self.position_of(job) {
            None | Some(0) => self.clone(),
            Some(1) => self.first_alone(),
            Some(end) => WholeJob::of(self.parts[..end].to_vec()),
        }
    }

    /// Returns the first job without its retries.
    #[must_use]
    pub fn first_alone(&self) -> WholeJob {
        WholeJob { parts: self.parts[..1].to_vec(), ranges: Arc::default() }
    }

    /// Returns the UUID of the whole, which is that of its first job.
    #[must_use]
    pub fn id(&self) -> JobId {
        self.parts[0].id()
    }

    /// Returns the number of tasks.
    #[must_use]
    pub fn task_count(&self) -> u64 {
        self.parts[0].summary.task_count
    }

    /// Returns the first job and its retries, the oldest first.
    #[must_use]
    pub fn parts(&self) -> &[Part] {
        &self.parts
    }

    #[must_use]
    pub fn owner(&self) -> &str {
        &self.first().summary.owner
    }

    pub(crate) fn first(&self) -> &Part {
        &self.parts[0]
    }

    /// Returns the place of a job in [`WholeJob::parts`].
    pub fn position_of(&self, job: JobId) -> Option<usize> {
        self.parts.iter().position(|part| part.id() == job)
    }

    /// Returns the last of the parts.
    #[must_use]
    pub fn newest(&self) -> &Part {
        &self.parts[self.parts.len() - 1]
    }

    /// Returns the parts that have not ended.
    pub fn open_parts(&self) -> impl Iterator<Item = &Part> {
        self.parts.iter().filter(|part| !part.summary.state.is_final())
    }

    /// Returns true if it has more than one part.
    #[must_use]
    pub fn has_retries(&self) -> bool {
        self.parts.len() > 1
    }

    /// Returns the outcomes that count for these tasks, each with the place of its part. There are
    /// none unless it [has retries](WholeJob::has_retries).
    pub fn outcomes(&self, tasks: Range<u64>) -> impl Iterator<Item = (OutcomeRange, usize)> {
        let rest = &self.ranges
            [self.ranges.partition_point(|(range, _)| range.tasks.end <= tasks.start)..];
        rest.iter().map_while(move |(range, part)| {
            let tasks = range.tasks.start.max(tasks.start)..range.tasks.end.min(tasks.end);
            (!tasks.is_empty()).then_some((OutcomeRange { tasks, ..*range }, *part))
        })
    }

    /// Returns the place of the part that counts for a task.
    #[must_use]
    pub fn part_of(&self, task: u64) -> usize {
        self.outcomes(task..task.saturating_add(1)).next().map_or(0, |(_, part)| part)
    }

    /// Returns the job that counts for a task, and the task's position there.
    #[must_use]
    pub fn locate(&self, task: u64) -> (JobId, TaskIndex) {
        let part = &self.parts[self.part_of(task)];
        (part.id(), TaskIndex(part.numbering.position(task).unwrap_or(task)))
    }

    /// Returns the number of a part's task in the whole, if that part counts for it.
    #[must_use]
    pub fn counted_number(&self, part: usize, task: u64) -> Option<u64> {
        self.parts.get(part)?.numbering.number(task).filter(|number| self.part_of(*number) == part)
    }

    /// Divides tasks among the parts that count for them.
    #[must_use]
    pub fn portions(&self, tasks: Range<u64>) -> Vec<Portion> {
        if !self.has_retries() {
            let first = tasks.start;
            let tasks = tasks.start..tasks.end.min(self.task_count());
            return Vec::from_iter((!tasks.is_empty()).then_some(Portion {
                part: 0,
                first,
                tasks,
            }));
        }
        let mut all: Vec<Portion> = Vec::new();
        for (OutcomeRange { tasks, .. }, part) in self.outcomes(tasks) {
            let first = tasks.start;
            let (_, TaskIndex(start)) = self.locate(tasks.start);
            let end = start + (tasks.end - first);
            match all.last_mut().filter(|last| last.part == part) {
                Some(last) => last.tasks.end = end,
                None => all.push(Portion { part, first, tasks: start..end }),
            }
        }
        all
    }

    /// Returns for each part the positions of those ascending `tasks` for which it counts.
    pub(crate) fn counted(&self, tasks: &[Range<u64>]) -> Vec<Vec<Range<u64>>> {
        let mut counted = vec![Vec::new(); self.parts.len()];
        for portion in tasks.iter().flat_map(|range| self.portions(range.clone())) {
            push(&mut counted[portion.part], portion.tasks);
        }
        counted
    }

    /// Returns which of a part's `tasks` may run again, and true if another part has done some of
    /// them or still may. A task that an unfinished part has done stays out: with masters before
    /// 0.4.0, the part that ends first counts, so its result could change.
    pub(crate) fn repeatable(&self, job: JobId, tasks: Vec<Range<u64>>) -> (Vec<Range<u64>>, bool) {
        let own = self.parts.iter().find(|part| part.id() == job && self.has_retries());
        let Some(own) = own else { return (tasks, false) };
        let mut kept = Vec::new();
        let mut is_repeated = false;
        let numbers = tasks.into_iter().flat_map(|range| own.numbering.numbers(range));
        for (range, part) in numbers.flat_map(|range| self.outcomes(range)) {
            let other = &self.parts[part].summary;
            is_repeated |= matches!(range.state, TaskState::Done | TaskState::Queued);
            if range.state != TaskState::Done || other.state.is_final() || other.job == job {
                own.numbering.positions(range.tasks).for_each(|range| push(&mut kept, range));
            }
        }
        (kept, is_repeated)
    }

    /// Returns the parts that count for any task, with their places.
    pub(crate) fn counted_parts(&self) -> impl Iterator<Item = (usize, &Part)> {
        let counted = self.counted(WholeJob::ALL);
        self.parts.iter().enumerate().filter(move |(at, _)| !counted[*at].is_empty())
    }

    fn in_state(&self, state: TaskState) -> impl Iterator<Item = &OutcomeRange> {
        self.ranges.iter().map(|(range, _)| range).filter(move |range| range.state == state)
    }

    fn count(&self, state: TaskState) -> u64 {
        self.in_state(state).map(|range| range.tasks.end - range.tasks.start).sum()
    }

    /// Returns the number of tasks that are cancelled.
    #[must_use]
    pub fn cancelled_count(&self) -> u64 {
        match &self.parts[..] {
            [Part { summary: job, .. }] if job.state.is_final() => {
                job.task_count - job.done_count - job.failed_count
            }
            [only] => only.entry.cancelled_count,
            _ => self.count(TaskState::Cancelled),
        }
    }

    /// Returns the number of tasks that have the results of earlier jobs.
    #[must_use]
    pub fn reused_count(&self) -> u64 {
        self.parts[0].entry.reused_count
    }

    /// Returns the log time after which all its results were computed, also the reused ones.
    pub(crate) fn oldest_result_us(&self) -> u64 {
        match self.parts[0].entry.oldest_us {
            0 => self.parts[0].summary.submitted.0,
            oldest_us => oldest_us,
        }
    }

    /// Returns the place of its submission in the masters' log.
    #[must_use]
    pub fn log_index(&self) -> u64 {
        self.parts[0].entry.index
    }

    /// Returns true if the job may wait for others or read them. If not, it certainly does neither.
    #[must_use]
    pub fn may_need_others(&self) -> bool {
        self.parts[0].entry.ready_us != 0
    }

    /// Returns the state and the counts of the whole.
    #[must_use]
    pub fn summary(&self) -> JobSummary {
        let first = self.parts[0].summary.clone();
        let newest = &self.newest().summary;
        if !self.has_retries() {
            return first;
        }
        let all = || self.parts.iter().map(|part| &part.summary);
        let [done_count, failed_count, open_count] =
            [TaskState::Done, TaskState::Failed, TaskState::Queued].map(|state| self.count(state));
        let has_failed = |(range, part): &(OutcomeRange, usize)| {
            range.state == TaskState::Failed
                && self.parts[*part].summary.state != JobState::Cancelled
        };
        let state = match (open_count, failed_count) {
            (1.., 0) if done_count == 0 => JobState::Queued,
            (1.., _) => JobState::Running,
            _ if done_count == first.task_count => JobState::Done,
            _ if self.ranges.iter().any(has_failed) => JobState::Failed,
            _ => JobState::Cancelled,
        };
        let exit_codes = self.in_state(TaskState::Failed).map(|range| range.exit_code);
        JobSummary {
            name: all().rfind(|part| !part.name.is_empty()).unwrap_or(newest).name.clone(),
            state,
            done_count,
            failed_count,
            running_count: all().map(|part| part.running_count).sum::<u64>().min(open_count),
            lost_attempts: all().map(|part| part.lost_attempts).sum(),
            crashed_attempts: all().map(|part| part.crashed_attempts).sum(),
            segment_count: all().map(|part| part.segment_count).sum(),
            finished: match state {
                JobState::Done => self.last_result(),
                _ => {
                    if state.is_final() {
                        all().map(end_or_now).max()
                    } else {
                        None
                    }
                }
            },
            exit_code: exit_codes.filter(|code| *code != 0).min().unwrap_or(0),
            priority: newest.priority,
            is_held: open_count > 0 && self.open_parts().all(|part| part.summary.is_held),
            ..first
        }
    }

    /// Returns the log time of the last result that counts. A needless retry may run for longer.
    fn last_result(&self) -> Option<Duration> {
        let ends = self.ranges.iter().map(|(_, at)| &self.parts[*at]);
        ends.map(|part| part.last_result().unwrap_or(end_or_now(&part.summary))).max()
    }

    /// Returns the time in which tasks could run: without the wait for other jobs, for a first
    /// release, and for retries.
    #[must_use]
    pub fn run_time(&self) -> Duration {
        let end = self.summary().finished.map_or(u64::MAX, |time| time.0);
        let span = |part: &Part| Some(part.ready()?.0..end_or_now(&part.summary).0.min(end));
        let spans = self.parts.iter().filter_map(span).filter(|span| !span.is_empty());
        Duration(joined(spans).iter().map(|span| span.end - span.start).sum())
    }
}

pub(crate) fn end_or_now(job: &JobSummary) -> Duration {
    job.finished.unwrap_or(job.submitted + job.age)
}

#[cfg(test)]
mod tests;
