//! Assigns tasks to balancer groups and builds the feeds that announce these grants.
//!
//! Part of the replicated state and of `apply`. A single group is granted a job in large parts. If
//! several groups have workers, they share the job by guided self-scheduling: parts shrink towards
//! the end of the job, and each goes to the group with the fewest tasks per slot. The balancer
//! chooses the worker for each task. See `leases.rs` for when a group counts as lost.

use std::collections::BTreeMap;
use std::ops::Range;

use imbl::OrdMap;
use proto::ids::{Epoch, JobId, LogIndex};
use serde::{Deserialize, Serialize};

use super::jobs::{Grant, Job, Share, Ungranted};
use crate::logic::replicated::machines::nodes::Nodes;

/// The maximum number of tasks in one grant, large enough to make grants rare.
///
/// A single group always gets grants of this size. It gets the next one when at most half as many
/// tasks are outstanding.
pub const GRANT_TASKS: u64 = 1 << 20;

/// The open grants that a job may have if it is granted from a set, unless twice the cluster's slots
/// are more. An estimate.
pub const OPEN_GRANTS: usize = 4_096;

impl Job {
    #[must_use]
    pub fn share(&self, group: u64) -> Share {
        self.shares.get(&group).copied().unwrap_or_default()
    }

    /// Returns true if the job is unfinished, and has ungranted tasks that wait for no other job.
    #[must_use]
    pub fn has_ungranted(&self) -> bool {
        !self.state.is_final() && self.ungranted_count() > 0
    }

    fn ungranted_count(&self) -> u64 {
        match &self.added.ungranted {
            Some(ungranted) => ungranted.ready.len(),
            None if self.is_waiting => 0,
            None => self.task_count - self.next_grant,
        }
    }

    /// Grants the next `count` tasks to a group, in at most `room` grants. Returns each grant with its
    /// number of tasks that have no outcome.
    pub(crate) fn grant(
        &mut self,
        group: u64,
        (count, room): (u64, usize),
        index: LogIndex,
    ) -> Vec<(Grant, u64)> {
        let mut made = Vec::new();
        let mut left = count;
        while made.len() < room
            && let Some(tasks) = self.take_ungranted(left)
        {
            left -= tasks.end - tasks.start;
            let added = self.unfinished_count(tasks.clone());
            let at = self.grants.partition_point(|it| it.tasks.start < tasks.start);
            let grant = Grant { tasks, group, index, move_number: Epoch(0) };
            self.grants.insert(at, grant.clone());
            made.push((grant, added));
        }
        let share = self.shares.entry(group).or_default();
        share.outstanding += made.iter().map(|it| it.1).sum::<u64>();
        share.last = count - left;
        made
    }

    fn take_ungranted(&mut self, most: u64) -> Option<Range<u64>> {
        let Some(Ungranted { ready, .. }) = &mut self.added.ungranted else {
            let tasks = self.next_grant..self.task_count.min(self.next_grant + most);
            self.next_grant = tasks.end;
            return Some(tasks).filter(|it| !it.is_empty());
        };
        let first = ready.spread(1).next()?;
        let tasks = ready.next_range(first, first + most)?;
        ready.remove(tasks.clone());
        Some(tasks)
    }

    /// Removes and returns the grants within `bounds` whose tasks have all ended. A job that is granted
    /// from a set may get one for each task.
    pub(crate) fn take_ended_grants(&mut self, bounds: &Range<u64>) -> Vec<Grant> {
        let from = self.grants.partition_point(|grant| grant.tasks.end <= bounds.start);
        let end = self.grants.partition_point(|grant| grant.tasks.start < bounds.end).max(from);
        let (ended, open): (Vec<_>, Vec<_>) = self.grants[from..end]
            .iter()
            .cloned()
            .partition(|it| self.unfinished_count(it.tasks.clone()) == 0);
        self.grants.splice(from..end, open);
        ended
    }

    /// Subtracts finished tasks from the groups' shares. Returns how many of them each group had.
    pub(crate) fn leave_shares(&mut self, finished: &[Range<u64>]) -> Vec<(u64, u64)> {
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

    /// Moves the grants of group `from` to `next_group`, and drops those without unfinished tasks.
    /// Returns each moved grant with its number of unfinished tasks.
    pub(crate) fn hand_over(
        &mut self,
        from: u64,
        next_group: u64,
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
                grant.group = next_group;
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
    pub(crate) fn check_grants(&self) {
        let mut end = 0;
        let mut sums: BTreeMap<u64, u64> = BTreeMap::new();
        for grant in &self.grants {
            assert!(grant.tasks.start >= end, "grants are in order, and no task is in two");
            end = grant.tasks.end;
            *sums.entry(grant.group).or_default() += self.unfinished_count(grant.tasks.clone());
        }
        assert!(end <= self.next_grant, "what is granted lies below the next grant");
        if let Some(Ungranted { ready, blocked, .. }) = &self.added.ungranted {
            let count = sums.values().sum::<u64>() + ready.len() + blocked.len();
            assert_eq!(
                count,
                self.left_count(),
                "each unfinished task is granted, ready or blocked"
            );
            assert!(self.is_waiting || blocked.is_empty(), "tasks wait for nothing");
            let is_open = |it: &Grant| self.unfinished_count(it.tasks.clone()) > 0;
            assert!(self.grants.iter().all(is_open), "a grant outlives its tasks");
        }
        let groups = self.shares.keys().chain(sums.keys());
        for group in groups {
            let counted = sums.get(group).copied().unwrap_or(0);
            assert_eq!(self.share(*group).outstanding, counted, "what group {group} has");
        }
    }
}

/// The key of an active grant: group, log index, job and first task.
pub(crate) type GrantKey = (u64, LogIndex, JobId, u64);

/// The grants of all unfinished jobs, with totals per group. Part of the replicated state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Grants {
    /// The grants of each group in log order. The values are the exclusive end of the range and the
    /// move number.
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    pub(crate) active: OrdMap<GrantKey, (u64, Epoch)>,
    /// The number of granted tasks without an outcome, per group. Zero counts are omitted.
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    pub(crate) outstanding: OrdMap<u64, u64>,
    /// The part of `outstanding` that belongs to held jobs.
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    pub(crate) held: OrdMap<u64, u64>,
    /// The jobs that have ungranted tasks and are not held.
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    pub(crate) unfinished: OrdMap<JobId, ()>,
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

    pub(crate) fn add(&mut self, id: JobId, grant: &Grant, count: u64, is_held: bool) {
        let place = (grant.group, grant.index, id, grant.tasks.start);
        self.active.insert(place, (grant.tasks.end, grant.move_number));
        count_in(&mut self.outstanding, grant.group, count);
        if is_held {
            count_in(&mut self.held, grant.group, count);
        }
    }

    /// Subtracts `count` tasks from a group's totals. `is_held` is true if their job was held.
    pub(crate) fn subtract(&mut self, group: u64, count: u64, is_held: bool) {
        count_out(&mut self.outstanding, group, count);
        if is_held {
            count_out(&mut self.held, group, count);
        }
    }

    /// Updates the totals after a job was held or released.
    pub(crate) fn note_held(&mut self, id: JobId, job: &Job) {
        let count = if job.is_held { count_in } else { count_out };
        for (&group, share) in &job.shares {
            count(&mut self.held, group, share.outstanding);
        }
        self.note_ungranted(id, job);
    }

    /// Records whether the job has tasks that wait for a grant.
    pub(crate) fn note_ungranted(&mut self, id: JobId, job: &Job) {
        match job.has_ungranted() && !job.is_held {
            true => self.unfinished.insert(id, ()),
            false => self.unfinished.remove(&id),
        };
    }

    /// Returns the receiver with the fewest tasks per slot.
    ///
    /// Normally only tasks that may be dispatched count. For a held job all granted tasks count, so
    /// that held jobs do not accumulate in one group.
    pub(crate) fn lightest(&self, receivers: &[(u64, u64)], is_held: bool) -> u64 {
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
    pub(crate) fn next_part(
        &self,
        job: &Job,
        receivers: &[(u64, u64)],
        is_one_group: bool,
    ) -> Option<(u64, u64)> {
        let left = job.ungranted_count();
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
pub(crate) const FIRST_GROUP: u64 = 1;

/// Returns the groups that can receive grants, with their slot counts. These are the groups with
/// workers, or else the first group.
pub(crate) fn receivers(nodes: &Nodes) -> Vec<(u64, u64)> {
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
        job: JobId,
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
        job: JobId,
    },
    /// A range of a job's tasks was cancelled.
    Cancelled {
        /// The log index of the cancellation, or of the grant that has these tasks.
        index: LogIndex,
        job: JobId,
        first_task: u64,
        task_count: u64,
    },
    /// A job ended.
    Ended {
        /// The log index of the entry that ended the job.
        index: LogIndex,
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
            | FeedEntry::Cancelled { index, .. }
            | FeedEntry::Ended { index, .. } => *index,
        }
    }
}

#[cfg(test)]
impl Grants {
    /// Creates grants with the given number of outstanding tasks per group, without any job.
    pub(crate) fn of(outstanding: &[(u64, u64)]) -> Grants {
        Grants { outstanding: outstanding.iter().copied().collect(), ..Grants::default() }
    }
}
