//! Cancels single tasks, and tells the balancers.
//!
//! A job keeps its cancelled tasks as a bitmap. The feed keeps only the bounds of recent requests,
//! and a grant is followed by its cancelled tasks, so scattered cancellations add no further state.

use std::ops::Range;
use std::sync::Arc;

use proto::ids::JobId;

use super::Cluster;
use crate::logic::replicated::applying::entry::Entry;
use crate::logic::replicated::work::grants::FeedEntry;
use crate::logic::replicated::work::jobs::Job;
use crate::logic::replicated::work::tasks::outside;

/// The number of requests that the feed keeps. A balancer that is further behind fetches the
/// complete feed.
const IN_FEED: usize = 4_096;

/// The most tasks of one grant in a complete feed, if the job has cancelled tasks. It bounds a page.
const PIECE_TASKS: u64 = 1 << 14;

impl Cluster {
    /// Cancels those of the ascending `ranges` that have no outcome.
    pub(crate) fn cancel_tasks(&mut self, id: JobId, ranges: &[Range<u64>], entry: &Entry) {
        let Some(job) = self.jobs.get_mut(&id) else { return };
        let ranges: Vec<_> =
            ranges.iter().flat_map(|range| job.unfinished(range.clone())).collect();
        let (Some(first), Some(last)) = (ranges.first(), ranges.last()) else { return };
        let job = Arc::make_mut(job);
        for (group, count) in job.cancel(&ranges) {
            self.grants.subtract(group, count, job.is_held);
        }
        if job.settle(entry.log_time_us) {
            return self.leave_feed(id, entry.index);
        }
        self.begin_stop(id, entry.index);
        self.drop_ended_grants(id, &(first.start..last.end));
        self.cancellations.insert(entry.index, (id, first.start..last.end));
        self.feed_index = entry.index;
        if self.cancellations.len() > IN_FEED
            && let Some(&(oldest, _)) = self.cancellations.get_min()
        {
            self.cancellations.remove(&oldest);
            self.feed_floor = self.feed_floor.max(oldest);
        }
        self.grant_more(id, entry.index);
    }

    /// Adds its cancelled tasks to a grant, and puts them in the place of a cancellation's bounds.
    pub(crate) fn with_cancellations(&self, entry: FeedEntry) -> impl Iterator<Item = FeedEntry> {
        let (job, bounds) = match entry {
            FeedEntry::Grant { job, first_task, task_count, .. }
            | FeedEntry::Cancelled { job, first_task, task_count, .. } => {
                (job, first_task..first_task + task_count)
            }
            FeedEntry::Changed { job, .. } | FeedEntry::Ended { job, .. } => (job, 0..0),
        };
        let open = self.jobs.get(&job).filter(|it| !it.state.is_final());
        let ranges = open.map(|it| it.added.cancelled.ranges(bounds)).into_iter().flatten();
        let cancelled = ranges.map(move |range| FeedEntry::Cancelled {
            index: entry.index(),
            job,
            first_task: range.start,
            task_count: range.end - range.start,
        });
        let is_kept = !matches!(entry, FeedEntry::Cancelled { .. });
        is_kept.then_some(entry).into_iter().chain(cancelled)
    }
}

impl Job {
    /// Returns the tasks of `range` that a new balancer must know. A cancelled one may still run.
    pub(super) fn unfinished_or_cancelled(
        &self,
        range: Range<u64>,
    ) -> impl Iterator<Item = Range<u64>> {
        let ended: Vec<_> = [&self.done].into_iter().chain(self.failed.values()).collect();
        let step = if self.added.cancelled.is_empty() { self.task_count } else { PIECE_TASKS };
        let starts = range.clone().step_by(step as usize);
        starts.flat_map(move |start| outside(start..range.end.min(start + step), &ended))
    }
}
