//! Starts each task of a follower, a job with `--after-each`, when the task with its number is done.
//!
//! A follower also waits for the other job as a whole, as `dependencies.rs` has it. When that wait
//! ends, by a release too, all its tasks become ready.

use std::ops::Range;
use std::sync::Arc;

use proto::description::{After, Options};
use proto::ids::{JobId, LogIndex};
use proto::status::ErrorCode;

use super::Cluster;
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::work::jobs::{Job, NOT_READY};
use crate::logic::replicated::work::tasks::TaskSet;

/// The most followers of one job that still wait. Each report of that job visits them.
const FOLLOWERS: usize = 64;

impl Cluster {
    /// Refuses a new job that would follow one with too many followers.
    pub(super) fn refuse_follower(&self, options: &Options) -> Option<Output> {
        let is_full = |id: &&JobId| self.followers_of(**id).count() >= FOLLOWERS;
        let full = options.after_each.iter().find(is_full)?;
        let text = format!(
            "{FOLLOWERS} jobs wait for job {full} task by task: wait for it as a whole, with --after"
        );
        Some(Output::refused(ErrorCode::TooLarge, text))
    }

    /// Adds a job to the followers of those that it still waits for.
    pub(super) fn add_follower(&mut self, id: JobId) {
        let Some(job) = self.jobs.get(&id).filter(|it| it.is_waiting) else { return };
        let followed = job.added.ungranted.iter().flat_map(|it| &it.followed);
        let originals = followed.filter_map(|it| Some(self.jobs.get(it)?.original(*it)));
        self.followers.extend(originals.map(|original| (original, id)));
    }

    fn followers_of(&self, id: JobId) -> impl Iterator<Item = JobId> {
        let original = self.jobs.get(&id).map_or(id, |job| job.original(id));
        let all = self.followers.range((original, JobId(0))..=(original, JobId(u128::MAX)));
        all.map(|(_, follower)| *follower)
    }

    /// Tells the followers of job `id` that some of these tasks may have ended.
    pub(crate) fn pass_on(
        &mut self,
        id: JobId,
        tasks: &Range<u64>,
        index: LogIndex,
        log_time_us: u64,
    ) {
        let followers: Vec<JobId> = self.followers_of(id).collect();
        let Some(own) = followers.first().and_then(|_| self.jobs.get(&id)?.numbers()) else {
            return;
        };
        let mut numbers = own.at(tasks.clone());
        let Some(first) = numbers.next() else { return };
        let bounds = first.start..numbers.last().unwrap_or(first).end;
        followers.into_iter().for_each(|it| self.unblock(it, bounds.clone(), index, log_time_us));
    }

    /// Makes ready those of a job's tasks with these numbers that no longer wait, and grants them.
    pub(crate) fn unblock(
        &mut self,
        id: JobId,
        numbers: Range<u64>,
        index: LogIndex,
        log_time_us: u64,
    ) {
        let free = self.jobs.get(&id).and_then(|job| self.unblocked(id, job, numbers));
        let Some(free) = free.filter(|it| !it.is_empty()) else { return };
        let job = Arc::make_mut(&mut self.jobs[&id]);
        if let Some(ungranted) = &mut job.added.ungranted {
            for range in free {
                ungranted.blocked.remove(range.clone());
                ungranted.ready.insert(range);
            }
        }
        if job.added.ready_us == NOT_READY && !job.is_held {
            job.added.ready_us = log_time_us;
        }
        self.grant_more(id, index);
    }

    /// Returns the blocked tasks with these numbers whose wait is over.
    fn unblocked(&self, id: JobId, job: &Job, numbers: Range<u64>) -> Option<Vec<Range<u64>>> {
        let ungranted = job.added.ungranted.as_ref()?;
        let awaited = self.dependencies.dependents.get(&id).map_or(&[][..], |it| &it.awaited);
        if awaited.is_empty() {
            return Some(ungranted.blocked.ranges(0..job.task_count).collect());
        } else if !awaited.iter().all(|it| ungranted.followed.contains(&it.job)) {
            return None;
        }
        let own = job.numbers()?;
        let blocked = ungranted.blocked.ranges(own.positions(numbers));
        let mut free: Vec<_> = blocked.flat_map(|range| own.at(range)).collect();
        for after in awaited {
            let ended = self.ended_numbers(*after, &free);
            free = ended.ranges(0..proto::limits::TASKS_PER_JOB).collect();
        }
        Some(free.into_iter().map(|range| own.positions(range)).collect())
    }

    /// Returns those of the numbers whose tasks meet a condition, in some part of the awaited job.
    fn ended_numbers(&self, after: After, numbers: &[Range<u64>]) -> TaskSet {
        let parts: Vec<&Job> = self.parts(self.first_of(after.job)).map(|it| it.1).collect();
        // A retry may still do a task that has failed.
        let counts_failures = after.is_any_end && parts.len() == 1;
        let mut ended = TaskSet::default();
        for (part, own) in parts.into_iter().filter_map(|it| Some((it, it.numbers()?))) {
            let failed =
                if counts_failures { Vec::from_iter(part.failed.values()) } else { Vec::new() };
            for set in failed.into_iter().chain([&part.done]) {
                let ranges =
                    numbers.iter().flat_map(|range| set.ranges(own.positions(range.clone())));
                ranges.flat_map(|range| own.at(range)).for_each(|range| ended.insert(range));
            }
        }
        ended
    }
}
