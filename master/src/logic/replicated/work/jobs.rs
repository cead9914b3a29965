//! The state of a job: its submission, its grants and the outcomes of its tasks.
//!
//! All of it is replicated and changes only in `apply`. Only a balancer knows which worker has
//! which task, as soft state.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use node::logic::ranges::without;
use proto::description::{FullDescription, MAX_LOST_ATTEMPTS, Options};
use proto::ids::{Epoch, JobId, LogIndex};
use proto::messages::job::JobSubmit;
use proto::messages::open::Closing;
use proto::messages::task::AttemptRange;
use proto::record::Record;
use proto::status::{Cause, JobState, TaskState, Verdict};
use serde::{Deserialize, Serialize};

use super::growth::Growth;
use super::submissions::Resolved;
use super::tasks::{RangeMap, TaskSet, outside};
use crate::logic::replicated::applying::commands::{Digest, ReportedRange};
use crate::logic::replicated::data::segments::SegmentList;

/// The outcome of a task that failed permanently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Failure {
    /// The exit code, or the negated signal number if a signal ended the task.
    pub exit_code: i32,
    pub cause: Cause,
}

/// The ended attempts of an unfinished task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempts {
    /// The number of attempts that failed.
    pub failed: u32,
    /// The number of attempts that crashed their worker.
    pub crashed: u32,
    /// The numbers of the lost attempts, at most [`MAX_LOST_ATTEMPTS`], and a 0 for each attempt that
    /// counts against no limit.
    pub lost: Vec<u64>,
    /// The newest attempt that was counted as failed, crashed or lost.
    pub newest: u64,
}

/// Stands for an attempt that a checkpoint has followed, or that had too little memory. No attempt has this number.
const EXCUSED: u64 = 0;

impl Attempts {
    /// Returns the number of ended attempts.
    #[must_use]
    pub fn ended(&self) -> u32 {
        let lost = u32::try_from(self.lost.len()).unwrap_or(u32::MAX);
        self.failed.saturating_add(self.crashed).saturating_add(lost)
    }
}

/// One job.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Job {
    /// The `job_submit` record that the balancers receive, with stamps cleared and names resolved.
    pub record: Arc<[u8]>,
    /// The digest of the record as submitted. It identifies a repeated submission even if a name
    /// has changed its target since.
    pub submitted: Digest,
    /// The human-readable name.
    pub name: String,
    /// The human-readable name of the submitter.
    pub owner: String,
    /// The number of tasks. It grows while the job is open.
    pub task_count: u64,
    /// The number of times that a failed task is retried.
    pub retries: u32,
    /// The number of crashes after which a task fails.
    pub max_crashes: u32,
    /// The number of failed tasks above which the job fails, or `None` for no limit.
    pub max_fails: Option<u64>,
    /// The priority. Jobs with a higher priority are dispatched first.
    pub priority: i32,
    /// True if no tasks are dispatched until the job is released.
    pub is_held: bool,
    /// The log index of the latest change to `priority` or `is_held` in the feed, or 0 if there is
    /// none.
    pub changed: LogIndex,
    /// The job whose tasks this job retries, if any.
    pub retry_of: Option<JobId>,
    /// The state, which never goes back (invariant 3).
    pub state: JobState,
    /// The log index of the submission.
    pub index: LogIndex,
    /// The log time of the submission, in microseconds.
    pub submitted_us: u64,
    /// The log time at which the state became final, or 0 until then.
    pub finished_us: u64,
    /// The tasks that are done.
    pub done: TaskSet,
    /// The tasks that failed permanently, grouped by exit code and cause.
    pub failed: BTreeMap<Failure, TaskSet>,
    /// The ended attempts of unfinished tasks.
    pub attempts: RangeMap<Attempts>,
    /// The finished and cancelled tasks, grouped by their number of earlier attempts. Tasks without
    /// any are omitted. See [`Job::earlier_attempts`].
    pub earlier: BTreeMap<u32, TaskSet>,
    /// The number of lost attempts of all tasks, including finished ones.
    pub lost_attempts: u64,
    /// The number of attempts of all tasks that crashed their worker.
    pub crashed_attempts: u64,
    /// The grants, sorted by task.
    pub grants: Vec<Grant>,
    /// Each group's share of the grants.
    pub shares: BTreeMap<u64, Share>,
    /// The first task that no group has been granted yet.
    pub next_grant: u64,
    /// The segments that hold outputs and accounting.
    pub segments: SegmentList,
    /// True while the job waits for other jobs. See `dependencies.rs`.
    #[serde(skip)]
    pub is_waiting: bool,
    /// The state that format 4 has added.
    #[serde(skip)]
    pub added: Added,
    #[serde(skip)]
    pub growth: Growth,
}

/// The value of [`Added::ready_us`] while a job has never been able to start.
pub(crate) const NOT_READY: u64 = u64::MAX;

/// The part of a job that a snapshot has in a piece of its own.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Added {
    /// The tasks that were cancelled while the job went on.
    pub cancelled: TaskSet,
    /// The done tasks about which their workers have something to say.
    pub(crate) noticed: TaskSet,
    /// The number of tasks that workers of format 4 have done since that format came into force.
    pub(crate) current_count: u64,
    /// For a retry with a stored description: its tasks, as far as its client has named them.
    pub(crate) retried: TaskSet,
    /// The done tasks that another open part of the whole job had done before.
    pub(crate) overtaken: TaskSet,
    /// For a retry: the log time at which it last did a task that no other open part had done.
    pub(crate) result_us: u64,
    /// The log time from which tasks could start. It is 0 unless the job needs others or began held.
    pub(crate) ready_us: u64,
    /// The log index at which a retry with done tasks was last forgotten.
    pub(crate) shrunk_index: u64,
    pub(crate) labels: Vec<u8>,
    /// The last reason that a worker gave for a lost attempt.
    pub(crate) trouble: String,
    /// For a job that has come by `reuse_submit`: the number of tasks that were done from the start.
    pub(crate) reused_count: Option<u64>,
    /// The log time from which the results of those tasks may be, or 0.
    pub(crate) oldest_us: u64,
    /// True if a release has let tasks start before those that they follow.
    pub(crate) has_overtaken: bool,
    /// The ungranted tasks, if the job is granted from a set and not by [`Job::next_grant`].
    pub ungranted: Option<Ungranted>,
    /// The unfinished tasks that have exceeded the first size of memory.
    pub large: TaskSet,
}

/// The tasks without a grant, of a job that reuses tasks or waits task by task.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Ungranted {
    /// Those that may be granted.
    pub ready: TaskSet,
    /// Those that wait for other jobs.
    pub blocked: TaskSet,
    /// The jobs that it waits for task by task.
    pub(crate) followed: Vec<JobId>,
}

/// The effect of a report on a job.
#[derive(Clone, Debug, Default)]
pub struct Recorded {
    /// The ranges that have no outcome yet and must be dispatched again.
    pub again: Vec<Range<u64>>,
    /// The ranges that already had an outcome. Their new reports are discarded.
    pub refused: Vec<Range<u64>>,
    /// The number of newly finished tasks per group.
    pub finished: Vec<(u64, u64)>,
}

impl Job {
    /// Creates a newly submitted job without grants.
    #[must_use]
    pub fn new(resolved: Resolved, submitted: Digest, index: LogIndex, submitted_us: u64) -> Job {
        let Resolved { record, task_count, description } = resolved;
        Job {
            record,
            submitted,
            name: description.name,
            owner: description.owner,
            task_count,
            retries: description.retries,
            max_crashes: description.max_crashes,
            max_fails: description.max_fails,
            priority: description.priority,
            is_held: description.is_held,
            changed: LogIndex(0),
            retry_of: description.retry.map(|retry| retry.job),
            state: JobState::Queued,
            index,
            submitted_us,
            finished_us: 0,
            done: TaskSet::default(),
            failed: BTreeMap::new(),
            attempts: RangeMap::default(),
            earlier: BTreeMap::new(),
            lost_attempts: 0,
            crashed_attempts: 0,
            grants: Vec::new(),
            shares: BTreeMap::new(),
            next_grant: 0,
            segments: SegmentList::default(),
            is_waiting: false,
            added: Added::default(),
            growth: Growth::default(),
        }
    }

    /// Decodes the options in the job's record.
    #[must_use]
    pub fn options(&self) -> Options {
        self.description().map(|it| it.options()).unwrap_or_default()
    }

    pub(crate) fn description(&self) -> Option<FullDescription> {
        let (_, [_, _, bytes]) = Record::first(&self.record).ok()?.open::<JobSubmit, 3>().ok()?;
        FullDescription::decode(bytes).ok()
    }

    /// Returns the number of tasks that failed permanently.
    #[must_use]
    pub fn failed_count(&self) -> u64 {
        self.failed.values().map(TaskSet::len).sum()
    }

    /// Returns the number of tasks that are done or failed.
    #[must_use]
    pub fn finished_count(&self) -> u64 {
        self.done.len() + self.failed_count()
    }

    /// Returns the sets of the tasks that have an outcome.
    fn outcomes(&self) -> impl Iterator<Item = &TaskSet> {
        [&self.done].into_iter().chain(self.failed.values()).chain([&self.added.cancelled])
    }

    /// Counts the tasks that [`Job::unfinished`] returns, without visiting each range.
    #[must_use]
    pub fn unfinished_count(&self, range: Range<u64>) -> u64 {
        let range = range.start..range.end.min(self.task_count);
        if self.state.is_final() || range.is_empty() {
            return 0;
        }
        range.end - range.start - self.outcomes().map(|set| set.count(&range)).sum::<u64>()
    }

    /// Returns the number of tasks that are neither done, nor failed, nor cancelled one by one.
    pub(crate) fn left_count(&self) -> u64 {
        self.task_count - self.finished_count() - self.added.cancelled.len()
    }

    /// Returns the subranges of `range` whose tasks have no outcome.
    #[must_use]
    pub fn unfinished(&self, range: Range<u64>) -> Vec<Range<u64>> {
        let range = range.start..range.end.min(self.task_count);
        if self.state.is_final() || range.start >= range.end {
            return Vec::new();
        }
        outside(range, &self.outcomes().collect::<Vec<_>>())
    }

    /// Returns the number of tasks in `range` that wait for other jobs one by one.
    pub(crate) fn blocked_count(&self, range: &Range<u64>) -> u64 {
        self.added.ungranted.as_ref().map_or(0, |it| it.blocked.count(range))
    }

    /// Returns the number of unfinished tasks that wait for no other job.
    pub(crate) fn startable_count(&self) -> u64 {
        match &self.added.ungranted {
            _ if self.state.is_final() => 0,
            Some(ungranted) => self.left_count() - ungranted.blocked.len(),
            None if self.is_waiting => 0,
            None => self.left_count(),
        }
    }

    pub(crate) fn take_from_ungranted(&mut self, tasks: &Range<u64>) {
        if let Some(Ungranted { ready, blocked, .. }) = &mut self.added.ungranted {
            ready.remove(tasks.clone());
            blocked.remove(tasks.clone());
        }
    }

    /// Cancels ranges of unfinished tasks. Returns how many of them each group had.
    pub(crate) fn cancel(&mut self, ranges: &[Range<u64>]) -> Vec<(u64, u64)> {
        for range in ranges {
            for (tasks, attempts) in self.attempts.split(range.clone()) {
                remember(&mut self.earlier, tasks, attempts.map_or(0, |it| it.ended()));
            }
            self.attempts.remove(range.clone());
            self.added.cancelled.insert(range.clone());
            self.added.large.remove(range.clone());
            self.take_from_ungranted(range);
        }
        self.leave_shares(ranges)
    }

    /// Records the result of a range.
    ///
    /// This is idempotent. The first completion that commits wins (invariant 2), and each attempt
    /// is counted once.
    pub fn record(&mut self, range: &ReportedRange) -> Recorded {
        let mut recorded = Recorded::default();
        let mut accepted = Vec::new();
        let unfinished = self.unfinished(range.tasks.clone());
        recorded.refused = without(range.tasks.clone(), &unfinished);
        let must_grow = (range.state, range.cause) == (TaskState::Failed, Cause::MemoryLimit)
            && self.options().may_grow(range.attempt);
        for piece in unfinished {
            for (tasks, attempts) in self.attempts.split(piece) {
                let attempts = attempts.unwrap_or_default();
                let count = tasks.end - tasks.start;
                let decision = match must_grow {
                    true => self.enlarge(tasks.clone(), range.attempt, attempts),
                    false => self.decide(range, count, attempts),
                };
                match decision {
                    Decision::Done(earlier) => {
                        self.attempts.remove(tasks.clone());
                        remember(&mut self.earlier, tasks.clone(), earlier);
                        self.done.insert(tasks.clone());
                        accepted.push(tasks);
                    }
                    Decision::Failed(failure, earlier) => {
                        self.attempts.remove(tasks.clone());
                        remember(&mut self.earlier, tasks.clone(), earlier);
                        self.failed.entry(failure).or_default().insert(tasks.clone());
                        accepted.push(tasks);
                    }
                    Decision::Again(Some(attempts)) => {
                        self.attempts.set(tasks.clone(), attempts);
                        recorded.again.push(tasks);
                    }
                    Decision::Again(None) => recorded.again.push(tasks),
                }
            }
        }
        recorded.finished = self.leave_shares(&accepted);
        for tasks in &accepted {
            self.take_from_ungranted(tasks);
            self.added.large.remove(tasks.clone());
        }
        if !range.segment.is_nil() && !accepted.is_empty() {
            self.segments.add(range.segment, accepted);
        }
        if self.state == JobState::Queued {
            self.state = JobState::Running;
        }
        recorded
    }

    /// Gives the second size of memory to tasks whose attempt has exceeded the first. That uses no retry.
    fn enlarge(&mut self, tasks: Range<u64>, attempt: u64, mut attempts: Attempts) -> Decision {
        self.added.large.insert(tasks);
        Decision::Again((attempt > attempts.newest).then(|| {
            attempts.lost.push(EXCUSED);
            Attempts { newest: attempt, ..attempts }
        }))
    }

    /// Stops counting the lost and crashed attempts of a task against their limits, because it gets on.
    pub(crate) fn excuse_attempts(&mut self, task: u64) {
        if let Some((tasks, old)) = self.attempts.next_range(task..task + 1) {
            let lost = vec![EXCUSED; old.lost.len() + old.crashed as usize];
            self.attempts.set(tasks, Attempts { lost, crashed: 0, ..*old });
        }
    }

    /// Decides the effect of a report on `count` tasks that share the same earlier attempts.
    fn decide(&mut self, range: &ReportedRange, count: u64, mut attempts: Attempts) -> Decision {
        let failure = Failure { exit_code: range.exit_code, cause: range.cause };
        let is_newer = range.attempt > attempts.newest;
        let earlier = attempts.ended();
        match range.state {
            // An attempt that was presumed lost has succeeded after all.
            TaskState::Done if attempts.lost.contains(&range.attempt) => {
                self.lost_attempts = self.lost_attempts.saturating_sub(count);
                Decision::Done(earlier - 1)
            }
            TaskState::Done => Decision::Done(earlier),
            TaskState::Failed if is_newer => {
                attempts.failed += 1;
                attempts.newest = range.attempt;
                if attempts.failed > self.retries {
                    Decision::Failed(failure, earlier)
                } else {
                    Decision::Again(Some(attempts))
                }
            }
            TaskState::Crashed => {
                let evidence = attempts.lost.iter().position(|&lost| lost == range.attempt);
                if let Some(evidence) = evidence {
                    attempts.lost.remove(evidence);
                    self.lost_attempts = self.lost_attempts.saturating_sub(count);
                } else if !is_newer {
                    return Decision::Again(None);
                }
                attempts.newest = attempts.newest.max(range.attempt);
                attempts.crashed += 1;
                self.crashed_attempts += count;
                if attempts.crashed >= self.max_crashes {
                    Decision::Failed(failure, attempts.ended() - 1)
                } else {
                    Decision::Again(Some(attempts))
                }
            }
            TaskState::Lost if is_newer => {
                attempts.lost.push(range.attempt);
                attempts.newest = range.attempt;
                self.lost_attempts += count;
                if attempts.lost.iter().filter(|it| **it != EXCUSED).count()
                    > MAX_LOST_ATTEMPTS as usize
                {
                    Decision::Failed(failure, earlier)
                } else {
                    Decision::Again(Some(attempts))
                }
            }
            _ => Decision::Again(None),
        }
    }

    /// Ends the job if every task has an outcome or too many have failed. Returns true if this call
    /// ended it.
    pub fn settle(&mut self, log_time_us: u64) -> bool {
        if self.state.is_final() {
            return false;
        }
        let failed = self.failed_count();
        let too_many = self.max_fails.is_some_and(|bound| failed > bound);
        if (self.left_count() > 0 || self.growth.closing == Closing::Open) && !too_many {
            return false;
        }
        let state = match (failed, self.added.cancelled.len()) {
            (0, 0) if self.growth.closing == Closing::Complete => JobState::Done,
            (0, _) => JobState::Cancelled,
            _ => JobState::Failed,
        };
        self.end(state, log_time_us);
        true
    }

    /// Puts the job into a final state and keeps only the data that queries still need. The caller
    /// must remove its grants from the feed and clear its hold flag.
    pub fn end(&mut self, state: JobState, log_time_us: u64) {
        self.state = state;
        self.finished_us = log_time_us;
        if self.growth.closing == Closing::Open {
            self.growth.closing = Closing::CutShort;
        }
        for (tasks, attempts) in std::mem::take(&mut self.attempts).iter() {
            remember(&mut self.earlier, tasks, attempts.ended());
        }
        (self.added.ungranted, self.added.large) = Default::default();
        self.done.compress();
        self.added.cancelled.compress();
        self.added.noticed.compress();
        self.failed.values_mut().for_each(TaskSet::compress);
        self.earlier.values_mut().for_each(TaskSet::compress);
    }

    /// Returns the longest prefix of `range` whose tasks have the same number of earlier attempts,
    /// and that number.
    ///
    /// For a finished task, this counts the attempts before the one that produced the outcome. For
    /// any other task, it counts all ended attempts.
    #[must_use]
    pub fn earlier_attempts(&self, asked: Range<u64>) -> (Range<u64>, u32) {
        let finished = self.earlier.iter().filter_map(|(&count, tasks)| {
            tasks.next_range(asked.start, asked.end).map(|range| (range, count))
        });
        let unfinished = self.attempts.next_range(asked.clone());
        let unfinished = unfinished.map(|(range, attempts)| (range, attempts.ended()));
        match finished.chain(unfinished).min_by_key(|(range, _)| range.start) {
            Some((range, count)) if range.start == asked.start => (range, count),
            Some((range, _)) => (asked.start..range.start, 0),
            None => (asked, 0),
        }
    }

    /// Panics if the job's state is inconsistent.
    pub fn check_invariants(&self) {
        let sets: Vec<&TaskSet> = self.outcomes().collect();
        for (at, set) in sets.iter().enumerate() {
            for other in &sets[at + 1..] {
                for range in set.ranges(0..self.task_count) {
                    let free = outside(range.clone(), &[other]);
                    assert_eq!(free, vec![range], "a task has two outcomes");
                }
            }
        }
        assert!(self.finished_count() <= self.task_count, "more outcomes than tasks");
        self.segments.check_invariants();
        assert!(self.next_grant <= self.task_count, "more granted than there are tasks");
        for (range, _) in self.attempts.iter() {
            let unfinished = self.unfinished(range.clone());
            assert_eq!(unfinished, vec![range], "attempts are kept for unfinished tasks only");
        }
    }
}

/// The effect of a report on a range of tasks.
enum Decision {
    /// The tasks are done, after this many earlier attempts.
    Done(u32),
    /// The tasks failed permanently, after this many earlier attempts.
    Failed(Failure, u32),
    /// The tasks must be dispatched again. Contains their attempts if those changed.
    Again(Option<Attempts>),
}

/// Records how many attempts of `tasks` preceded the final one.
fn remember(earlier: &mut BTreeMap<u32, TaskSet>, tasks: Range<u64>, count: u32) {
    if count > 0 {
        earlier.entry(count).or_default().insert(tasks);
    }
}

/// Builds the wire form of a range with a verdict.
#[must_use]
pub fn verdict_range(
    job: JobId,
    tasks: &Range<u64>,
    attempt: u64,
    verdict: Verdict,
) -> AttemptRange {
    AttemptRange {
        job_uuid: job.to_wire(),
        first_task: tasks.start,
        task_count: tasks.end - tasks.start,
        attempt,
        state: verdict.to_wire(),
    }
}

/// A range of a job's tasks that is assigned to a balancer group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub tasks: Range<u64>,
    pub group: u64,
    /// The log index of the entry that created the grant or moved it to this group.
    pub index: LogIndex,
    /// The number from which attempts are counted, or 0 if the grant never belonged to another
    /// group.
    pub move_number: Epoch,
}

/// One group's share of a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    /// The number of granted tasks that have no outcome yet.
    pub outstanding: u64,
    /// The number of tasks in the group's latest grant.
    pub(crate) last: u64,
}

#[cfg(test)]
mod tests;
