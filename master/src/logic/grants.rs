//! Assigns tasks to balancer groups and builds the feeds that announce these grants.
//!
//! Part of the replicated state and of `apply`. A single group is granted a job in large parts. If
//! several groups have workers, they share the job by guided self-scheduling: parts shrink towards
//! the end of the job, and each goes to the group with the fewest tasks per slot. The balancer
//! chooses the worker for each task. See `leases.rs` for when a group counts as lost.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use imbl::OrdMap;
use proto::ids::{Epoch, JobId, LogIndex};
use serde::{Deserialize, Serialize};

use super::cluster::Cluster;
use super::jobs::Job;
use super::nodes::Nodes;

/// The maximum number of tasks in one grant, large enough to make grants rare.
///
/// A single group always gets grants of this size. It gets the next one when at most half as many
/// tasks are outstanding.
pub const GRANT_TASKS: u64 = 1 << 20;

/// The number of ended jobs that the feed keeps. A balancer that is further behind must fetch the
/// complete feed.
const ENDED_IN_FEED: usize = 4096;

/// A range of a job's tasks that is assigned to a balancer group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The tasks.
    pub tasks: Range<u64>,
    /// The group.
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
    last: u64,
}

impl Job {
    /// Returns a group's share of the job.
    #[must_use]
    pub fn share(&self, group: u64) -> Share {
        self.shares.get(&group).copied().unwrap_or_default()
    }

    /// Returns true if the job has ungranted tasks and is neither finished nor waiting for other
    /// jobs.
    #[must_use]
    pub fn has_ungranted(&self) -> bool {
        !self.state.is_final() && !self.is_waiting && self.next_grant < self.task_count
    }

    fn unfinished_count(&self, range: Range<u64>) -> u64 {
        self.unfinished(range).iter().map(|piece| piece.end - piece.start).sum()
    }

    /// Grants the next `count` tasks to a group. Returns how many of them have no outcome.
    fn grant(&mut self, group: u64, count: u64, index: LogIndex) -> u64 {
        let tasks = self.next_grant..self.task_count.min(self.next_grant + count);
        self.next_grant = tasks.end;
        let added = self.unfinished_count(tasks.clone());
        let share = self.shares.entry(group).or_default();
        share.outstanding += added;
        share.last = tasks.end - tasks.start;
        self.grants.push(Grant { tasks, group, index, move_number: Epoch(0) });
        added
    }

    /// Subtracts finished tasks from the groups' shares. Returns how many of them each group had.
    pub(super) fn leave_shares(&mut self, finished: &[Range<u64>]) -> Vec<(u64, u64)> {
        let mut counts: Vec<(u64, u64)> = Vec::new();
        for tasks in finished {
            // Grants are sorted by task and do not overlap.
            let from = self.grants.partition_point(|grant| grant.tasks.end <= tasks.start);
            let over = self.grants[from..].iter().take_while(|it| it.tasks.start < tasks.end);
            for grant in over {
                let end = grant.tasks.end.min(tasks.end);
                let count = end - grant.tasks.start.max(tasks.start);
                match counts.iter_mut().find(|(group, _)| *group == grant.group) {
                    Some((_, known)) => *known += count,
                    None => counts.push((grant.group, count)),
                }
            }
        }
        for &(group, count) in &counts {
            let share = self.shares.entry(group).or_default();
            share.outstanding = share.outstanding.saturating_sub(count);
        }
        counts
    }

    /// Moves the grants of group `from` to `heir`, and drops those without unfinished tasks.
    /// Returns each moved grant with its number of unfinished tasks.
    fn hand_over(
        &mut self,
        from: u64,
        heir: u64,
        index: LogIndex,
        move_number: Epoch,
    ) -> Vec<(Grant, u64)> {
        let mut moved = Vec::new();
        for mut grant in std::mem::take(&mut self.grants) {
            if grant.group == from {
                let count = self.unfinished_count(grant.tasks.clone());
                if count == 0 {
                    continue;
                }
                grant.group = heir;
                (grant.index, grant.move_number) = (index, move_number);
                self.shares.entry(grant.group).or_default().outstanding += count;
                moved.push((grant.clone(), count));
            }
            self.grants.push(grant);
        }
        self.shares.remove(&from);
        moved
    }

    /// Panics if the job's grants and shares are inconsistent.
    pub(super) fn check_grants(&self) {
        let mut end = 0;
        let mut sums: BTreeMap<u64, u64> = BTreeMap::new();
        for grant in &self.grants {
            assert!(grant.tasks.start >= end, "grants are in order, and no task is in two");
            end = grant.tasks.end;
            *sums.entry(grant.group).or_default() += self.unfinished_count(grant.tasks.clone());
        }
        assert!(end <= self.next_grant, "what is granted lies below the next grant");
        let groups = self.shares.keys().chain(sums.keys());
        for group in groups {
            let counted = sums.get(group).copied().unwrap_or(0);
            assert_eq!(self.share(*group).outstanding, counted, "what group {group} has");
        }
    }
}

/// The key of an active grant: group, log index, job and first task.
type Place = (u64, LogIndex, JobId, u64);

/// The grants of all unfinished jobs, with totals per group. Part of the replicated state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Grants {
    /// The grants of each group in log order. The values are the exclusive end of the range and the
    /// move number.
    active: OrdMap<Place, (u64, Epoch)>,
    /// The number of granted tasks without an outcome, per group. Zero counts are omitted.
    outstanding: OrdMap<u64, u64>,
    /// The part of `outstanding` that belongs to held jobs.
    held: OrdMap<u64, u64>,
    /// The jobs that have ungranted tasks and are not held.
    unfinished: OrdMap<JobId, ()>,
}

impl Grants {
    /// Returns the number of unfinished tasks that a group may dispatch. Excludes held jobs.
    #[must_use]
    pub fn outstanding(&self, group: u64) -> u64 {
        self.granted(group).saturating_sub(self.held.get(&group).copied().unwrap_or(0))
    }

    /// Returns the number of unfinished tasks granted to a group, including those of held jobs.
    fn granted(&self, group: u64) -> u64 {
        self.outstanding.get(&group).copied().unwrap_or(0)
    }

    /// Returns true if a job that is not held has ungranted tasks.
    #[must_use]
    pub fn has_ungranted(&self) -> bool {
        !self.unfinished.is_empty()
    }

    fn add(&mut self, id: JobId, grant: &Grant, count: u64, is_held: bool) {
        let place = (grant.group, grant.index, id, grant.tasks.start);
        self.active.insert(place, (grant.tasks.end, grant.move_number));
        count_in(&mut self.outstanding, grant.group, count);
        if is_held {
            count_in(&mut self.held, grant.group, count);
        }
    }

    /// Subtracts `count` tasks from a group's totals. `is_held` is true if their job was held.
    pub(super) fn subtract(&mut self, group: u64, count: u64, is_held: bool) {
        count_out(&mut self.outstanding, group, count);
        if is_held {
            count_out(&mut self.held, group, count);
        }
    }

    /// Updates the totals after a job was held or released.
    pub(super) fn note_held(&mut self, id: JobId, job: &Job) {
        let count = if job.is_held { count_in } else { count_out };
        for (&group, share) in &job.shares {
            count(&mut self.held, group, share.outstanding);
        }
        self.note_ungranted(id, job);
    }

    /// Records whether the job has tasks that wait for a grant.
    fn note_ungranted(&mut self, id: JobId, job: &Job) {
        match job.has_ungranted() && !job.is_held {
            true => self.unfinished.insert(id, ()),
            false => self.unfinished.remove(&id),
        };
    }

    /// Returns the receiver with the fewest tasks per slot.
    ///
    /// Normally only tasks that may be dispatched count. For a held job all granted tasks count, so
    /// that held jobs do not accumulate in one group.
    fn lightest(&self, receivers: &[(u64, u64)], is_held: bool) -> u64 {
        let count = |group| if is_held { self.granted(group) } else { self.outstanding(group) };
        let load = |&&(group, slots): &&(u64, u64)| (count(group), slots.max(1));
        let lightest = receivers.iter().min_by(|one, other| {
            let ((some, of), (more, than)) = (load(one), load(other));
            (u128::from(some) * u128::from(than)).cmp(&(u128::from(more) * u128::from(of)))
        });
        lightest.map_or(FIRST_GROUP, |(group, _)| *group)
    }

    /// Returns the group and size of a job's next grant, or `None` if every group still has enough
    /// of its tasks.
    fn next_part(
        &self,
        job: &Job,
        receivers: &[(u64, u64)],
        is_one_group: bool,
    ) -> Option<(u64, u64)> {
        let left = job.task_count - job.next_grant;
        if left == 0 {
            return None;
        }
        // Grants cannot be revoked, so use the full size only if no other group has workers. A
        // group whose workers are merely unresponsive will get its slots back.
        if let [(group, slots)] = *receivers
            && (is_one_group || slots == 0)
        {
            let is_due = job.share(group).outstanding <= GRANT_TASKS / 2;
            return is_due.then_some((group, GRANT_TASKS));
        }
        let is_due = |&&(group, slots): &&(u64, u64)| {
            let share = job.share(group);
            share.outstanding <= (share.last / 2).max(slots)
        };
        let due: Vec<(u64, u64)> = receivers.iter().filter(is_due).copied().collect();
        let group = (!due.is_empty()).then(|| self.lightest(&due, job.is_held))?;
        let slots = due.iter().find(|(it, _)| *it == group).map_or(1, |(_, slots)| *slots);
        let all: u64 = receivers.iter().map(|(_, slots)| slots).sum();
        let part = left.saturating_mul(slots) / (2 * all).max(1);
        Some((group, part.max(slots).clamp(1, GRANT_TASKS)))
    }
}

/// Adds to the count of a group, without ever storing a zero.
fn count_in(counts: &mut OrdMap<u64, u64>, group: u64, count: u64) {
    if count > 0 {
        *counts.entry(group).or_insert(0) += count;
    }
}

/// Subtracts from the count of a group, and removes the count at zero.
fn count_out(counts: &mut OrdMap<u64, u64>, group: u64, count: u64) {
    if let Some(known) = counts.get_mut(&group) {
        *known = known.saturating_sub(count);
        if *known == 0 {
            counts.remove(&group);
        }
    }
}

/// The group that receives grants while no group has workers.
pub(super) const FIRST_GROUP: u64 = 1;

/// Returns the groups that can receive grants, with their slot counts. These are the groups with
/// workers, or else the first group.
fn receivers(nodes: &Nodes) -> Vec<(u64, u64)> {
    let groups = nodes.groups.iter().map(|(&number, group)| (number, group.slot_count));
    let mut receivers: Vec<(u64, u64)> = groups.filter(|(_, slots)| *slots > 0).collect();
    if receivers.is_empty() {
        let first = nodes.groups.keys().next().copied().unwrap_or(FIRST_GROUP);
        receivers.push((first, 0));
    }
    receivers
}

/// An entry in a group's feed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FeedEntry {
    /// A range of a job is granted to the group.
    Grant {
        /// The log index of the grant.
        index: LogIndex,
        /// The job.
        job: JobId,
        /// The first task.
        first_task: u64,
        /// The number of tasks.
        task_count: u64,
        /// The number from which attempts are counted, or 0 if the grant never belonged to another
        /// group.
        move_number: Epoch,
    },
    /// A job was held, released or given another priority.
    Changed {
        /// The log index of the job's latest change.
        index: LogIndex,
        /// The job.
        job: JobId,
    },
    /// A job ended.
    Ended {
        /// The log index of the entry that ended the job.
        index: LogIndex,
        /// The job.
        job: JobId,
    },
}

impl FeedEntry {
    /// Returns the index of the log entry that caused this feed entry.
    #[must_use]
    pub fn index(&self) -> LogIndex {
        match self {
            FeedEntry::Grant { index, .. }
            | FeedEntry::Changed { index, .. }
            | FeedEntry::Ended { index, .. } => *index,
        }
    }
}

impl Cluster {
    /// Grants more tasks of a job to the groups that are running low on them.
    pub(super) fn grant_more(&mut self, id: JobId, index: LogIndex) {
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
        let Some(job) = self.jobs.get_mut(&id) else { return };
        while let Some((group, count)) = self.grants.next_part(job, &receivers, is_one_group) {
            let job = Arc::make_mut(job);
            let added = job.grant(group, count, index);
            if let Some(grant) = job.grants.last() {
                self.grants.add(id, grant, added, job.is_held);
            }
            self.feed_index = index;
        }
        self.grants.note_ungranted(id, job);
    }

    /// Grants more tasks of all jobs, after the slots of the groups have changed.
    pub(super) fn grant_more_of_all(&mut self, index: LogIndex) {
        let waiting: Vec<JobId> = self.grants.unfinished.keys().copied().collect();
        waiting.into_iter().for_each(|id| self.grant_more(id, index));
    }

    /// Dissolves a group that has no live balancer or reaches no worker. Its workers and unfinished
    /// grants go to `heir`. Does nothing if `epoch` is outdated or `heir` does not exist.
    pub(super) fn lose_group(&mut self, group: u64, epoch: Epoch, heir: u64, index: LogIndex) {
        let lost = self.nodes.lose_group(group, epoch, heir, index);
        let Some(move_number) = lost else { return };
        let first = (group, LogIndex(0), JobId(0), 0);
        let last = (group, LogIndex(u64::MAX), JobId(u128::MAX), u64::MAX);
        let of_group = self.grants.active.range(first..=last);
        let places: Vec<Place> = of_group.map(|(place, _)| *place).collect();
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
            for (grant, count) in Arc::make_mut(job).hand_over(group, heir, index, move_number) {
                self.grants.add(id, &grant, count, is_held);
            }
        }
        self.feed_index = index;
        self.grant_more_of_all(index);
    }

    /// Replaces a job's grants and changes in the feed with an entry that says it ended. Also
    /// clears its hold flag.
    pub(super) fn leave_feed(&mut self, id: JobId, index: LogIndex) {
        let is_internal = self.is_internal(id);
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
                self.expiry.add(id, job);
            }
        }
        self.limited.remove(id);
        self.resolve_dependencies(id, index);
        self.ended.insert((index, id), ());
        self.feed_index = index;
        while self.ended.len() > ENDED_IN_FEED {
            let Some(&(oldest, ())) = self.ended.get_min() else {
                break;
            };
            self.ended.remove(&oldest);
            self.feed_floor = oldest.0;
        }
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

    /// Returns the entries of a group's feed after `after`, in log order.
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
        let mut entries: Vec<FeedEntry> = grants.chain(changed).chain(ended).collect();
        entries.sort_by_key(FeedEntry::index);
        entries
    }

    /// Returns at most `limit` runs of a group's unfinished tasks, starting at `from`, and the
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
                for tasks in job.unfinished(range) {
                    if entries.len() >= limit {
                        return (entries, Some((id, tasks.start)));
                    }
                    entries.push(FeedEntry::Grant {
                        index: grant.index,
                        job: id,
                        first_task: tasks.start,
                        task_count: tasks.end - tasks.start,
                        move_number: grant.move_number,
                    });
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
    pub(super) fn check_grants(&self) {
        let grants = &self.grants;
        let (mut active, mut waiting) = (0, 0);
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

#[cfg(test)]
impl Grants {
    /// Creates grants with the given number of outstanding tasks per group, without any job.
    pub(super) fn of(outstanding: &[(u64, u64)]) -> Grants {
        Grants { outstanding: outstanding.iter().copied().collect(), ..Grants::default() }
    }
}
