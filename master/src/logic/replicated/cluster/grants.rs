//! Grants tasks to balancer groups, and builds the groups' feeds.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use imbl::OrdMap;
use proto::ids::{Epoch, JobId, LogIndex};

use super::Cluster;
use crate::logic::replicated::rules::Rule;
use crate::logic::replicated::work::grants::{
    FIRST_GROUP, FeedEntry, GrantKey, OPEN_GRANTS, receivers,
};

/// The number of ended jobs that the feed keeps. A balancer that is further behind must fetch the
/// complete feed.
const ENDED_IN_FEED: usize = 4096;

impl Cluster {
    /// Grants more tasks of a job to the groups that are running low on them.
    pub(crate) fn grant_more(&mut self, id: JobId, index: LogIndex) {
        if !self.jobs.get(&id).is_some_and(|job| job.has_ungranted()) {
            return;
        }
        let mut receivers = receivers(&self.nodes);
        let free = || self.grants.lightest(&receivers, false);
        let only = self.limited.choose_group(id, &self.jobs, free);
        if let Some(group) = only {
            receivers = vec![(group, 0)];
        }
        let is_one_group = self.nodes.groups.len() <= 1
            || matches!(*receivers, [(group, _)] if !self.nodes.workers().any(|it| it.group != group));
        let slots: u64 = self.nodes.groups.values().map(|it| it.slot_count).sum();
        let Some(job) = self.jobs.get_mut(&id) else { return };
        let is_of_set = job.added.ungranted.is_some();
        let most = if is_of_set { OPEN_GRANTS.max(2 * slots as usize) } else { usize::MAX };
        while let room @ 1.. = most.saturating_sub(job.grants.len())
            && let Some((group, count)) = self.grants.next_part(job, &receivers, is_one_group)
        {
            let job = Arc::make_mut(job);
            for (grant, added) in job.grant(group, (count, room), index) {
                self.grants.add(id, &grant, added, job.is_held);
            }
            self.feed_index = index;
        }
        self.grants.note_ungranted(id, job);
    }

    /// Drops the grants within `bounds` whose tasks have all ended, if the job is granted from a set.
    pub(crate) fn drop_ended_grants(&mut self, id: JobId, bounds: &Range<u64>) {
        let Some(job) = self.jobs.get_mut(&id).filter(|it| it.added.ungranted.is_some()) else {
            return;
        };
        for grant in Arc::make_mut(job).take_ended_grants(bounds) {
            self.grants.active.remove(&(grant.group, grant.index, id, grant.tasks.start));
        }
        self.grants.note_ungranted(id, job);
    }

    /// Grants more tasks of all jobs, after the slots of the groups have changed.
    pub(crate) fn grant_more_of_all(&mut self, index: LogIndex) {
        let waiting: Vec<JobId> = self.grants.unfinished.keys().copied().collect();
        waiting.into_iter().for_each(|id| self.grant_more(id, index));
    }

    /// Dissolves a group that has no live balancer or reaches no worker. Its workers and unfinished
    /// grants go to `next_group`. Does nothing if `epoch` is outdated or `next_group` does not
    /// exist.
    pub(crate) fn dissolve_group(
        &mut self,
        group: u64,
        epoch: Epoch,
        next_group: u64,
        index: LogIndex,
    ) {
        let lost = self.nodes.dissolve_group(group, epoch, next_group, index);
        let Some(move_number) = lost else { return };
        let first = (group, LogIndex(0), JobId(0), 0);
        let last = (group, LogIndex(u64::MAX), JobId(u128::MAX), u64::MAX);
        let of_group = self.grants.active.range(first..=last);
        let places: Vec<GrantKey> = of_group.map(|(place, _)| *place).collect();
        let mut jobs: Vec<JobId> = places.iter().map(|place| place.2).collect();
        jobs.sort_unstable();
        jobs.dedup();
        for place in &places {
            self.grants.active.remove(place);
        }
        self.grants.outstanding.remove(&group);
        self.grants.held.remove(&group);
        for id in jobs {
            let Some(job) = self.jobs.get_mut(&id) else { continue };
            let is_held = job.is_held;
            for (grant, count) in
                Arc::make_mut(job).hand_over(group, next_group, index, move_number)
            {
                self.grants.add(id, &grant, count, is_held);
            }
        }
        self.feed_index = index;
        self.renew_stops(index);
        self.grant_more_of_all(index);
    }

    /// Replaces a job's grants and changes in the feed with an entry that says it ended. Also
    /// clears its hold flag.
    pub(crate) fn leave_feed(&mut self, id: JobId, index: LogIndex) {
        let is_internal = self.is_internal(id);
        self.begin_stop(id, index);
        self.stops.waiting.remove(&id);
        self.stops.overlapping.remove(&id);
        if let Some(job) = self.jobs.get_mut(&id) {
            let job = Arc::make_mut(job);
            for grant in std::mem::take(&mut job.grants) {
                let place = (grant.group, grant.index, id, grant.tasks.start);
                self.grants.active.remove(&place);
            }
            let was_held = std::mem::take(&mut job.is_held);
            for (group, share) in std::mem::take(&mut job.shares) {
                self.grants.subtract(group, share.outstanding, was_held);
            }
            self.grants.unfinished.remove(&id);
            self.changed.remove(&(job.changed, id));
            if !is_internal {
                self.retention.finish(id, job.finished_us);
                self.open_jobs.remove(job);
                self.access.ranks.remove(&id);
                self.just_ended.push(id);
            }
        }
        self.limited.remove(id);
        self.resolve_dependencies(id, index);
        self.review_expiry(id);
        self.ended.insert((index, id), ());
        self.feed_index = index;
        while self.ended.len() > ENDED_IN_FEED {
            let Some(&(oldest, ())) = self.ended.get_min() else {
                break;
            };
            self.ended.remove(&oldest);
            self.feed_floor = if self.follows(Rule::RaisesFeedFloor) {
                self.feed_floor.max(oldest.0)
            } else {
                oldest.0
            };
        }
        self.close_planned_jobs(id, index);
    }

    /// Returns the log index of the newest entry in any feed.
    #[must_use]
    pub fn feed_index(&self) -> LogIndex {
        self.feed_index
    }

    /// Returns true if a reader that has all entries up to `after` can resume from there.
    #[must_use]
    pub fn feed_reaches(&self, after: LogIndex) -> bool {
        after >= self.feed_floor && after.0 > 0
    }

    /// Returns the entries of a group's feed after `after`, in log order. A cancellation has only
    /// the bounds of its tasks; see [`Cluster::with_cancellations`].
    #[must_use]
    pub fn feed(&self, group: u64, after: LogIndex) -> Vec<FeedEntry> {
        let from = (group, after.next(), JobId(0), 0);
        let to = (group, LogIndex(u64::MAX), JobId(u128::MAX), u64::MAX);
        let grants = self.grants.active.range(from..=to).map(|(place, &(end, move_number))| {
            let &(_, index, job, first_task) = place;
            FeedEntry::Grant { index, job, first_task, task_count: end - first_task, move_number }
        });
        let ended = self
            .ended
            .range((after.next(), JobId(0))..)
            .map(|(&(index, job), ())| FeedEntry::Ended { index, job });
        let changed = self
            .changed
            .range((after.next(), JobId(0))..)
            .map(|(&(index, job), ())| FeedEntry::Changed { index, job });
        let cancelled = self.cancellations.range(after.next()..).map(|(&index, (job, tasks))| {
            let first_task = tasks.start;
            let task_count = tasks.end - tasks.start;
            FeedEntry::Cancelled { index, job: *job, first_task, task_count }
        });
        let mut entries: Vec<_> = grants.chain(cancelled).chain(changed).chain(ended).collect();
        entries.sort_by_key(FeedEntry::index);
        entries
    }

    /// Returns about `limit` runs of a group's unfinished tasks, starting at `from`, and the
    /// position of the next page.
    #[must_use]
    pub fn complete_feed(
        &self,
        group: u64,
        from: (JobId, u64),
        limit: usize,
    ) -> (Vec<FeedEntry>, Option<(JobId, u64)>) {
        let mut entries = Vec::new();
        for (&id, job) in self.jobs.range(from.0..) {
            let start = if id == from.0 { from.1 } else { 0 };
            for grant in job.grants.iter().filter(|grant| grant.group == group) {
                let range = grant.tasks.start.max(start)..grant.tasks.end;
                for tasks in job.unfinished_or_cancelled(range) {
                    if entries.len() >= limit {
                        return (entries, Some((id, tasks.start)));
                    }
                    entries.extend(self.with_cancellations(FeedEntry::Grant {
                        index: grant.index,
                        job: id,
                        first_task: tasks.start,
                        task_count: tasks.end - tasks.start,
                        move_number: grant.move_number,
                    }));
                }
            }
        }
        (entries, None)
    }

    /// Returns the jobs that ended after `index`, or `None` if the feed no longer has all of them.
    #[must_use]
    pub fn ended_since(&self, index: LogIndex) -> Option<Vec<JobId>> {
        let behind = self.ended.range((index.next(), JobId(0))..);
        (index >= self.feed_floor).then(|| behind.map(|((_, job), ())| *job).collect())
    }

    /// Panics if the grants and their totals are inconsistent.
    pub(crate) fn check_grants(&self) {
        let grants = &self.grants;
        let mut active = 0;
        let mut waiting = 0;
        let mut sums: BTreeMap<u64, u64> = BTreeMap::new();
        let mut held: BTreeMap<u64, u64> = BTreeMap::new();
        for (id, job) in &self.jobs {
            job.check_grants();
            active += job.grants.len();
            let waits = job.has_ungranted() && !job.is_held;
            waiting += usize::from(waits);
            assert_eq!(waits, grants.unfinished.contains_key(id), "job {id} waits");
            for grant in &job.grants {
                let place = (grant.group, grant.index, *id, grant.tasks.start);
                let kept = (grant.tasks.end, grant.move_number);
                assert_eq!(grants.active.get(&place), Some(&kept), "every grant is in the feed");
                let has_group = self.nodes.groups.contains_key(&grant.group);
                let is_early = self.nodes.groups.is_empty() && grant.group == FIRST_GROUP;
                assert!(has_group || is_early, "a grant of a group that is gone");
            }
            for (&group, share) in &job.shares {
                *sums.entry(group).or_default() += share.outstanding;
                *held.entry(group).or_default() += if job.is_held { share.outstanding } else { 0 };
            }
        }
        assert_eq!(active, grants.active.len(), "no grant in the feed without its job");
        assert_eq!(waiting, grants.unfinished.len(), "no job waits for grants that is not there");
        let kept = |counts: &OrdMap<u64, u64>| -> BTreeMap<u64, u64> {
            counts.iter().map(|(&group, &count)| (group, count)).collect()
        };
        for (mut counted, kept) in [(sums, kept(&grants.outstanding)), (held, kept(&grants.held))] {
            counted.retain(|_, sum| *sum > 0);
            assert_eq!(counted, kept, "the sums of unfinished tasks, and of those that are held");
        }
    }
}
