//! Begins the jobs that are granted from a set, with the tasks that they reuse.

use std::ops::Range;

use proto::description::Options;
use proto::ids::{FileId, JobId};
use proto::messages::part::{ReuseSubmit, ReusedRange};
use proto::status::JobState;

use super::Cluster;
use crate::logic::replicated::applying::entry::Entry;
use crate::logic::replicated::work::jobs::{Job, Ungranted};

impl Cluster {
    /// Makes a new job one that is granted from a set. It ends at once if it reuses all its tasks.
    pub(super) fn grant_from_set(
        &mut self,
        id: JobId,
        options: &Options,
        reused: Option<(&ReuseSubmit, &[ReusedRange])>,
        entry: &Entry,
    ) {
        let is_done = self.with_segments(id, |job| {
            let blocked = std::iter::once(0..job.task_count).collect();
            let followed = options.after_each.clone();
            job.added.ungranted = Some(Ungranted { blocked, followed, ..Ungranted::default() });
            job.next_grant = job.task_count;
            reused.inspect(|(submit, ranges)| job.reuse(ranges, submit.oldest_us));
            job.settle(entry.log_time_us)
        });
        self.begin_merges(&[id], entry.index, entry.log_time_us);
        if is_done {
            return self.leave_feed(id, entry.index);
        }
        self.add_follower(id);
        self.unblock(id, 0..u64::MAX, entry.index, entry.log_time_us);
    }
}

impl Job {
    pub(super) fn reuse(&mut self, ranges: &[ReusedRange], oldest_us: u64) {
        for of_segment in ranges.chunk_by(|one, next| one.segment_uuid == next.segment_uuid) {
            let tasks: Vec<Range<u64>> = of_segment.iter().map(ReusedRange::tasks).collect();
            self.segments.add(FileId::from(of_segment[0].segment_uuid), tasks);
        }
        for range in ranges {
            self.done.insert(range.tasks());
            self.take_from_ungranted(&range.tasks());
            if range.is_noticed == 1 {
                self.added.noticed.insert(range.tasks());
            }
            self.state = JobState::Running;
        }
        let count: u64 = ranges.iter().map(|range| range.task_count).sum();
        *self.added.reused_count.get_or_insert(0) += count;
        let known = [self.added.oldest_us, oldest_us].into_iter().filter(|time_us| *time_us > 0);
        self.added.oldest_us = known.min().unwrap_or(0);
    }
}
