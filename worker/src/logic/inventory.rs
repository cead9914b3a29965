//! Tracks the tasks that a worker holds: waiting, running, or finished but not acknowledged by the
//! masters.
//!
//! Every heartbeat takes its inventory from here.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use node::logic::range_set::RangeSet;
use node::logic::ranges::{range_of, without};
use proto::ids::JobId;
use proto::messages::task::AttemptRange;
use proto::status::TaskState;
use proto::time::Duration;

use super::job::JobSpec;

/// A waiting range, or the unstarted rest of one.
#[derive(Clone, Debug)]
pub struct WaitingRange {
    pub spec: Arc<JobSpec>,
    pub tasks: Range<u64>,
    /// The attempt under which the tasks were dispatched.
    pub attempt: u64,
    /// The assignment under which the tasks were dispatched.
    pub assignment: u64,
}

/// Tasks handed to a slot.
#[derive(Clone, Debug)]
pub struct Started {
    pub spec: Arc<JobSpec>,
    /// The tasks that have not ended.
    pub tasks: Range<u64>,
    pub attempt: u64,
    /// The assignment under which the tasks were dispatched.
    pub assignment: u64,
    /// The job's time limit, which may have changed since the dispatch.
    time_limit: Option<Duration>,
    is_requeued: bool,
    /// The tasks that a balancer ordered killed.
    killed: Vec<Range<u64>>,
}

impl Started {
    /// Returns true if the tasks go back to the queue, and get no outcome from this attempt.
    pub(super) fn goes_back(&self) -> bool {
        self.is_requeued && self.killed.is_empty()
    }
}

/// All tasks that the worker holds.
#[derive(Clone, Debug, Default)]
pub struct TaskInventory {
    waiting: VecDeque<WaitingRange>,
    /// The tasks of each slot.
    started: BTreeMap<u32, Started>,
    /// Finished tasks that are not settled, by job, attempt and assignment.
    ended: BTreeMap<(JobId, u64, u64), RangeSet>,
    waiting_count: u64,
    ended_range_count: usize,
}

/// Builds a `AttemptRange` for an inventory or a message.
pub(super) fn attempt_range(
    job: JobId,
    tasks: &Range<u64>,
    attempt: u64,
    state: u8,
) -> AttemptRange {
    AttemptRange {
        job_uuid: job.to_wire(),
        first_task: tasks.start,
        task_count: tasks.end - tasks.start,
        attempt,
        state,
    }
}

/// Returns the keys in `TaskInventory::ended` for an attempt of a job, under any assignment.
fn under_any(job: JobId, attempt: u64) -> RangeInclusive<(JobId, u64, u64)> {
    (job, attempt, 0)..=(job, attempt, u64::MAX)
}

impl TaskInventory {
    /// Returns the number of waiting tasks.
    #[must_use]
    pub fn waiting_count(&self) -> u64 {
        self.waiting_count
    }

    /// Returns the number of ranges in all states, which is the length of a heartbeat's inventory.
    #[must_use]
    pub fn range_count(&self) -> usize {
        self.waiting.len() + self.started.len() + self.ended_range_count
    }

    /// Returns true if any of these tasks is held under this attempt.
    #[must_use]
    pub fn holds(&self, job: JobId, tasks: &Range<u64>, attempt: u64) -> bool {
        let touches = |other: &Range<u64>| other.start < tasks.end && other.end > tasks.start;
        let waiting =
            self.waiting.iter().map(|range| (range.spec.job, range.attempt, &range.tasks));
        let started =
            self.started.values().map(|range| (range.spec.job, range.attempt, &range.tasks));
        let is_held = waiting
            .chain(started)
            .any(|(id, other, of)| (id, other) == (job, attempt) && touches(of));
        let mut ended = self.ended.range(under_any(job, attempt));
        is_held || ended.any(|(_, ranges)| ranges.first_within(tasks).is_some())
    }

    /// Returns true if any held task was dispatched under this assignment or an earlier one. A
    /// group may have inherited earlier tasks together with the worker.
    #[must_use]
    pub fn holds_up_to(&self, assignment: u64) -> bool {
        self.waiting.iter().any(|range| range.assignment <= assignment)
            || self.started.values().any(|range| range.assignment <= assignment)
            || self.ended.keys().any(|(_, _, of)| *of <= assignment)
    }

    /// Returns true if a slot has a task. A planner only waits for those of others.
    pub(super) fn has_work(&self) -> bool {
        self.started.values().any(|range| !range.spec.options.is_planner())
    }

    /// Returns the number of running questions of transfers.
    pub(super) fn question_count(&self) -> usize {
        let specs = self.started.values().map(|range| &range.spec);
        specs.filter(|spec| spec.description.is_question(&spec.options)).count()
    }

    /// Queues a dispatched range.
    pub fn wait(&mut self, range: WaitingRange) {
        self.waiting_count += range.tasks.end - range.tasks.start;
        self.waiting.push_back(range);
    }

    /// Requeues, at the front, a range that a slot did not start.
    pub fn wait_first(&mut self, range: WaitingRange) {
        self.waiting_count += range.tasks.end - range.tasks.start;
        self.waiting.push_front(range);
    }

    /// Returns the range whose tasks start next.
    #[must_use]
    pub fn next(&self) -> Option<&WaitingRange> {
        self.waiting.front()
    }

    /// Returns the waiting ranges in the order in which they start.
    pub fn waiting(&self) -> impl Iterator<Item = &WaitingRange> {
        self.waiting.iter()
    }

    /// Hands up to `limit` tasks from the first waiting range to a slot.
    ///
    /// # Panics
    /// Panics if the slot already has tasks.
    pub fn start(&mut self, slot: u32, limit: u64) -> Option<Started> {
        let range = self.waiting.front_mut()?;
        let end = range.tasks.end.min(range.tasks.start.saturating_add(limit.max(1)));
        let tasks = range.tasks.start..end;
        range.tasks.start = end;
        let spec = range.spec.clone();
        let attempt = range.attempt;
        let assignment = range.assignment;
        if range.tasks.is_empty() {
            self.waiting.pop_front();
        }
        self.waiting_count -= tasks.end - tasks.start;
        let started = Started {
            time_limit: spec.description.time_limit,
            spec,
            tasks,
            attempt,
            assignment,
            is_requeued: false,
            killed: Vec::new(),
        };
        let before = self.started.insert(slot, started.clone());
        assert!(before.is_none(), "slot {slot} has tasks");
        Some(started)
    }

    #[must_use]
    pub fn started(&self, slot: u32) -> Option<&Started> {
        self.started.get(&slot)
    }

    /// Returns the busy slots with their tasks.
    pub fn slots(&self) -> impl Iterator<Item = (u32, &Started)> {
        self.started.iter().map(|(&slot, started)| (slot, started))
    }

    /// Records that the first task of a slot has ended. Returns true if the slot is now free.
    pub fn end(&mut self, slot: u32) -> bool {
        let Some(started) = self.started.get_mut(&slot) else { return false };
        let task = started.tasks.start;
        started.tasks.start += 1;
        let job = started.spec.job;
        let attempt = started.attempt;
        let assignment = started.assignment;
        let is_free = started.tasks.is_empty();
        if is_free {
            self.started.remove(&slot);
        }
        self.add_ended(job, task..task + 1, attempt, assignment);
        is_free
    }

    /// Removes the unstarted `tasks` from the end of a slot's piece. Returns the piece as it was,
    /// and the removed tasks that were not killed.
    pub fn shorten(&mut self, slot: u32, tasks: &Range<u64>) -> Option<(Started, Vec<Range<u64>>)> {
        let started = self.started.get_mut(&slot)?;
        if tasks.start <= started.tasks.start || tasks.end != started.tasks.end {
            return None;
        }
        let before = started.clone();
        started.tasks.end = tasks.start;
        let wanted = without(tasks.clone(), &before.killed);
        Some((before, wanted))
    }

    /// Frees a slot without starting its remaining tasks. Returns all of them, and those that were
    /// not killed.
    pub fn give_up(&mut self, slot: u32) -> Option<(Started, Vec<Range<u64>>)> {
        let started = self.started.remove(&slot)?;
        let wanted = without(started.tasks.clone(), &started.killed);
        Some((started, wanted))
    }

    /// Adds finished tasks, which stay listed until they are settled. Consecutive tasks form one
    /// run regardless of their outcomes, to keep heartbeats small.
    pub fn add_ended(&mut self, job: JobId, tasks: Range<u64>, attempt: u64, assignment: u64) {
        let ranges = self.ended.entry((job, attempt, assignment)).or_default();
        debug_assert!(ranges.first_within(&tasks).is_none(), "ended runs overlap");
        self.ended_range_count -= ranges.range_count();
        ranges.insert(tasks);
        self.ended_range_count += ranges.range_count();
    }

    /// Removes finished tasks whose outcome the masters have acknowledged.
    pub fn settle(&mut self, job: JobId, tasks: &Range<u64>, attempt: u64) {
        let mut emptied = Vec::new();
        for (&key, ranges) in self.ended.range_mut(under_any(job, attempt)) {
            self.ended_range_count -= ranges.range_count();
            ranges.remove(tasks.clone());
            self.ended_range_count += ranges.range_count();
            if ranges.is_empty() {
                emptied.push(key);
            }
        }
        emptied.iter().for_each(|key| drop(self.ended.remove(key)));
    }

    /// Removes those of `tasks` that are still waiting, and returns their ranges.
    pub fn recall(&mut self, job: JobId, tasks: &Range<u64>, attempt: u64) -> Vec<Range<u64>> {
        let mut taken = Vec::new();
        let mut left = tasks.end - tasks.start;
        // Thousands of cancellations come in ascending order, so the next one is near the back.
        for at in (0..self.waiting.len()).rev() {
            let range = &self.waiting[at];
            let inside = range.tasks.start.max(tasks.start)..range.tasks.end.min(tasks.end);
            if left == 0 {
                break;
            } else if (range.spec.job, range.attempt) == (job, attempt)
                && !inside.is_empty()
                && let Some(range) = self.waiting.remove(at)
            {
                for rest in
                    without(range.tasks.clone(), std::slice::from_ref(&inside)).into_iter().rev()
                {
                    self.waiting.insert(at, WaitingRange { tasks: rest, ..range.clone() });
                }
                self.waiting_count -= inside.end - inside.start;
                left = left.saturating_sub(inside.end - inside.start);
                taken.push(inside);
            }
        }
        taken.reverse();
        taken
    }

    /// Removes and returns all waiting ranges.
    pub fn recall_all(&mut self) -> Vec<WaitingRange> {
        self.waiting_count = 0;
        self.waiting.drain(..).collect()
    }

    /// Marks these tasks as killed. Returns the slots that have any of them.
    pub fn kill(&mut self, job: JobId, tasks: &Range<u64>, attempt: u64) -> Vec<u32> {
        let mut slots = Vec::new();
        for (&slot, started) in &mut self.started {
            let is_it = started.spec.job == job && started.attempt == attempt;
            let inside = started.tasks.start.max(tasks.start)..started.tasks.end.min(tasks.end);
            if is_it && inside.start < inside.end && !started.killed.contains(&inside) {
                started.killed.push(inside);
                slots.push(slot);
            }
        }
        slots
    }

    /// Marks the selected slots to return their tasks. Returns those that were not marked before.
    pub(super) fn requeue(&mut self, is_selected: impl Fn(&Started) -> bool) -> Vec<u32> {
        let mut slots = Vec::new();
        for (&slot, started) in &mut self.started {
            let is_stopping = started.is_requeued || !started.killed.is_empty();
            if !is_stopping && started.spec.options.may_requeue() && is_selected(started) {
                started.is_requeued = true;
                slots.push(slot);
            }
        }
        slots
    }

    /// Sets the time limit of a job's running tasks. Returns the slots for which it is new.
    pub(super) fn set_time_limit(&mut self, job: JobId, limit: Duration) -> Vec<u32> {
        let mut slots = Vec::new();
        for (&slot, started) in self.started.iter_mut().filter(|(_, it)| it.spec.job == job) {
            if started.time_limit.replace(limit) != Some(limit) {
                slots.push(slot);
            }
        }
        slots
    }

    /// Returns all held ranges. Finished tasks are listed as *done* regardless of their outcome,
    /// which goes to the masters.
    #[must_use]
    pub fn inventory(&self) -> Vec<AttemptRange> {
        self.listed().map(|(_, range)| range).collect()
    }

    /// Returns the inventory for the balancers of an assignment, and the number of ranges from other
    /// assignments. Those ranges come last.
    #[must_use]
    pub fn inventory_for(&self, assignment: u64) -> (Vec<AttemptRange>, u64) {
        let mut ranges = Vec::with_capacity(self.range_count());
        let mut foreign = Vec::new();
        for (of, range) in self.listed() {
            if of == assignment { ranges.push(range) } else { foreign.push(range) }
        }
        let foreign_count = foreign.len() as u64;
        ranges.append(&mut foreign);
        (ranges, foreign_count)
    }

    /// Returns all held ranges, each with the assignment under which it was dispatched.
    fn listed(&self) -> impl Iterator<Item = (u64, AttemptRange)> {
        let [queued, running, done] =
            [TaskState::Queued, TaskState::Running, TaskState::Done].map(TaskState::to_wire);
        let waiting = self.waiting.iter().map(move |held| {
            (held.assignment, attempt_range(held.spec.job, &held.tasks, held.attempt, queued))
        });
        let started = self.started.values().map(move |held| {
            (held.assignment, attempt_range(held.spec.job, &held.tasks, held.attempt, running))
        });
        let ended = self.ended.iter().flat_map(move |(&(job, attempt, assignment), ranges)| {
            ranges.iter().map(move |tasks| (assignment, attempt_range(job, &tasks, attempt, done)))
        });
        waiting.chain(started).chain(ended)
    }

    /// Checks the whole state and panics if an invariant is broken.
    pub fn check_invariants(&self) {
        let waiting: u64 =
            self.waiting.iter().map(|range| range.tasks.end - range.tasks.start).sum();
        assert_eq!(waiting, self.waiting_count, "the count of waiting tasks");
        assert!(self.waiting.iter().all(|range| !range.tasks.is_empty()), "an empty run waits");
        assert!(self.started.values().all(|range| !range.tasks.is_empty()), "a slot without tasks");
        let ended: usize = self.ended.values().map(RangeSet::range_count).sum();
        assert_eq!(ended, self.ended_range_count, "the count of ended runs");
        let mut held: Vec<(JobId, u64, u64, u64)> = self
            .inventory()
            .iter()
            .map(|range| {
                (range.job_uuid.into(), range.attempt, range.first_task, range_of(range).end)
            })
            .collect();
        held.sort_unstable();
        for pair in held.windows(2) {
            let ((job, attempt, _, end), (next_job, next_attempt, first, _)) = (pair[0], pair[1]);
            let is_same = (job, attempt) == (next_job, next_attempt);
            assert!(!is_same || first >= end, "task {first} of {job} is held twice");
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn unsettled_tasks_match_a_plain_array_model(
            steps in prop::collection::vec((0u64..60, 1u64..20, any::<bool>()), 1..40),
        ) {
            let mut held = TaskInventory::default();
            let mut plain = [false; 80];
            for (first, count, is_settled) in steps {
                let tasks = first..first + count;
                if is_settled {
                    held.settle(JobId(1), &tasks, 1);
                    plain[first as usize..tasks.end as usize].fill(false);
                } else {
                    for task in tasks.filter(|&task| !plain[task as usize]) {
                        held.add_ended(JobId(1), task..task + 1, 1, 1);
                    }
                    plain[first as usize..(first + count) as usize].fill(true);
                }
                held.check_invariants();
            }
            let listed: Vec<u64> = held.inventory().iter().flat_map(range_of).collect();
            let mut listed_in_order = listed.clone();
            listed_in_order.sort_unstable();
            let expected: Vec<u64> = (0..80).filter(|&task| plain[task as usize]).collect();
            prop_assert_eq!(listed_in_order, expected);
        }
    }
}
