//! The state of each granted task of one job: waiting, dispatched or finished.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use node::logic::range_set::RangeSet;
use proto::access::OwnerId;
use proto::description::{MemorySize, with_time_limit};
use proto::ids::{Epoch, JobId, LogIndex, MachineId, NodeId};
use proto::time::Duration;
use proto::time::Instant;

use super::dispatched_ranges::{DispatchState, DispatchedRange};
use super::locality::{InputLocality, Locality, Site};
use super::moved::Moves;
use super::owners::Standing;
use super::plan::{Resources, WorkerView};
use super::retry_delays::RetryDelays;
use super::stragglers::Stragglers;
use super::trials::Trials;
use super::waiting::Waiting;

/// The job data that comes with a grant.
#[derive(Clone, Copy, Debug)]
pub struct GrantedJob<'a> {
    pub job: JobId,
    pub owner: OwnerId,
    /// The job's `job_submit` record.
    pub record: &'a [u8],
    /// The number of tasks in the job.
    pub task_count: u64,
    /// The priority. Jobs with higher values are dispatched first.
    pub priority: i32,
    /// True if the job is held: none of its tasks is dispatched until it is released.
    pub is_held: bool,
    /// The needs of one task.
    pub needs: Resources,
    /// The memory of a task that has exceeded those needs, or 0.
    pub second_memory_bytes: u64,
    /// True if the tasks read inputs from storage or use registers.
    pub has_inputs: bool,
    /// True if each task has inputs of its own, which a worker can fetch while the task waits.
    pub fetches_ahead: bool,
    /// The job of which each task reads the task with its own number.
    pub source: Option<JobId>,
    /// The minimum epoch for attempts of a range that moved here from another group. 0 if the range
    /// did not move.
    pub move_number: Epoch,
    /// The job's `--at-most` limits.
    pub at_most: &'a [(String, u64)],
    /// The factor of `--duplicate-after`, or 0.
    pub duplicate_after: u32,
    /// The most tasks that share one slot, from 1.
    pub batch_size: u64,
    pub retry_delay: Option<Duration>,
    /// True if all attempts of a task write into the same folder.
    pub is_in_place: bool,
    pub is_preemptible: bool,
    pub time_limit: Option<Duration>,
    /// The data format that a worker must read.
    pub format: u32,
}

/// The state of a job that has tasks granted to this group.
#[derive(Clone, Debug)]
pub struct JobTasks {
    pub owner: OwnerId,
    /// The job's place in its owner's queue, and its part of the owner's load.
    pub(super) noted: Standing,
    /// The `job_submit` record.
    pub record: Vec<u8>,
    /// The number of tasks in the job, including those of other groups.
    pub task_count: u64,
    /// The log index of the job's first grant. Among jobs of equal priority, older ones come first.
    pub index: LogIndex,
    /// The priority. Jobs with higher values are dispatched first.
    pub priority: i32,
    /// True if the job is held: none of its tasks is dispatched until it is released.
    pub is_held: bool,
    /// The needs of one task.
    pub needs: Resources,
    /// The memory of a task that has exceeded those needs, or 0.
    pub second_memory_bytes: u64,
    /// True if the tasks read inputs from storage.
    pub(super) has_inputs: bool,
    /// See [`GrantedJob`].
    pub(super) fetches_ahead: bool,
    /// The locations of the inputs.
    pub(super) near: InputLocality,
    /// All granted tasks. Used to ignore a repeated grant.
    pub(super) granted: RangeSet,
    /// The tasks that wait for dispatch.
    pub(super) waiting: Waiting,
    /// The cancelled tasks. A dispatched one keeps its slot until its worker has stopped it.
    pub(super) cancelled: RangeSet,
    /// The ranges that moved here from another group.
    pub(super) moves: Moves,
    /// The dispatched ranges that are not settled, by first task.
    pub(super) dispatched: BTreeMap<u64, DispatchedRange>,
    /// The number of tasks in `dispatched` that occupy or wait for a slot.
    pub(super) busy_count: u64,
    /// The number of the job's last dispatch.
    pub(super) served: u64,
    /// The mean time that a task occupies its slot, in microseconds. `None` until a task has ended.
    pub(super) mean_us: Option<f64>,
    /// The job's `--at-most` limits.
    pub(super) at_most: Vec<(String, u64)>,
    /// The workers that cannot access the folder in which the tasks start.
    pub(super) refused_by: BTreeSet<NodeId>,
    /// How each worker fares with the job.
    pub(super) trials: Trials,
    pub(super) is_in_place: bool,
    pub(super) is_preemptible: bool,
    pub(super) time_limit: Option<Duration>,
    /// The tasks in place that were taken from a silent worker.
    pub(super) may_overlap: RangeSet,
    /// Set for a job with `--duplicate-after`.
    pub(super) stragglers: Option<Stragglers>,
    /// Slots, limits, loads and `mean_us` count a batch of this many tasks as one.
    pub(super) batch_size: u64,
    pub(super) delays: Option<Box<RetryDelays>>,
    /// See [`GrantedJob`].
    pub(super) format: u32,
}

/// The state of one task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskStatus {
    /// The task was not granted to this group.
    Unknown,
    /// The task waits for dispatch.
    Waiting,
    Dispatched(DispatchedRange),
    /// The task has an outcome.
    Settled,
}

impl JobTasks {
    pub(super) fn new(job: &GrantedJob<'_>, index: LogIndex) -> JobTasks {
        JobTasks {
            owner: job.owner,
            noted: Standing::default(),
            record: job.record.to_vec(),
            task_count: job.task_count,
            index,
            priority: job.priority,
            is_held: job.is_held,
            needs: job.needs,
            second_memory_bytes: job.second_memory_bytes,
            has_inputs: job.has_inputs && job.source.is_none(),
            // A limited task that waits at a worker would keep another from running.
            fetches_ahead: job.fetches_ahead && job.at_most.is_empty(),
            near: InputLocality::default(),
            granted: RangeSet::default(),
            waiting: Waiting::default(),
            cancelled: RangeSet::default(),
            moves: Moves::default(),
            dispatched: BTreeMap::new(),
            busy_count: 0,
            served: 0,
            mean_us: None,
            at_most: job.at_most.to_vec(),
            refused_by: BTreeSet::new(),
            is_in_place: job.is_in_place,
            is_preemptible: job.is_preemptible,
            time_limit: job.time_limit,
            may_overlap: RangeSet::default(),
            format: job.format,
            trials: Trials::default(),
            batch_size: job.batch_size,
            delays: job.retry_delay.map(|first| RetryDelays::new(first).into()),
            stragglers: (job.duplicate_after > 0).then(|| Stragglers::new(job.duplicate_after)),
        }
    }

    /// Gives a time limit to the tasks that are dispatched from now on.
    pub(super) fn set_time_limit(&mut self, limit: Duration) {
        if self.time_limit != Some(limit)
            && let Some((record, full)) = with_time_limit(&self.record, limit)
        {
            self.record = record;
            self.time_limit = Some(limit);
            self.needs.time = full.options().needed_time(self.time_limit);
        }
    }

    /// Returns the number of waiting tasks.
    #[must_use]
    pub fn pending_count(&self) -> u64 {
        self.waiting.count()
    }

    /// Returns the number of waiting tasks that may be dispatched now, provided that the lease is
    /// valid and the job is not held.
    #[must_use]
    pub fn open_count(&self) -> u64 {
        self.waiting.open_count()
    }

    /// Returns true if a task is in doubt: an earlier primary may have dispatched it, and workers
    /// still have time to list it.
    #[must_use]
    pub fn is_in_doubt(&self, task: u64) -> bool {
        self.waiting.is_in_doubt(task)
    }

    /// Returns the number of tasks that occupy or wait for a slot on a worker.
    #[must_use]
    pub fn busy_count(&self) -> u64 {
        self.busy_count
    }

    /// Returns the number of the job's last dispatch. Later dispatches have higher numbers.
    #[must_use]
    pub fn served(&self) -> u64 {
        self.served
    }

    /// Returns the mean time that a task occupies its slot, in microseconds.
    #[must_use]
    pub fn mean_us(&self) -> Option<f64> {
        self.mean_us
    }

    /// Returns the state of a task.
    #[must_use]
    pub fn place(&self, task: u64) -> TaskStatus {
        if let Some((_, dispatched)) = self.overlaps(&(task..task.saturating_add(1))).first() {
            return TaskStatus::Dispatched(*dispatched);
        }
        match (self.granted.contains(task), self.waiting.contains(task)) {
            (false, _) => TaskStatus::Unknown,
            (true, true) => TaskStatus::Waiting,
            (true, false) => TaskStatus::Settled,
        }
    }

    /// Returns the needs of an attempt of this size.
    pub(super) fn needs_of(&self, size: MemorySize) -> Resources {
        match size {
            MemorySize::First => self.needs,
            MemorySize::Second => {
                Resources { memory_bytes: self.second_memory_bytes, ..self.needs }
            }
        }
    }

    pub(super) fn size_of(&self, attempt: u64) -> MemorySize {
        if self.second_memory_bytes == 0 { MemorySize::First } else { MemorySize::of(attempt) }
    }

    /// Counts the busy tasks of the second size in the dispatched ranges that begin with these tasks.
    pub(super) fn large_busy_count(&self, firsts: impl Iterator<Item = u64>) -> u64 {
        if self.second_memory_bytes == 0 {
            return 0;
        }
        self.busy_batches(
            firsts
                .filter(|first| self.size_of(self.dispatched[first].attempt) == MemorySize::Second),
        )
    }

    /// Counts the busy batches in the dispatched ranges that begin with these tasks.
    pub(super) fn busy_batches(&self, firsts: impl Iterator<Item = u64>) -> u64 {
        let ranges = firsts.filter_map(|first| self.dispatched.get_key_value(&first));
        let busy = ranges.filter(|(_, range)| range.stage == DispatchState::Busy);
        busy.map(|(first, range)| self.batches_of(range.end - first)).sum()
    }

    pub(super) fn batches_of(&self, task_count: u64) -> u64 {
        task_count.div_ceil(self.batch_size)
    }

    /// Returns true if the worker has room for an attempt of this size now.
    pub(super) fn can_start_on(&self, worker: &WorkerView, size: MemorySize) -> bool {
        let needs = self.needs_of(size);
        worker.capacity.holds(&needs)
            && worker.serves(self.owner)
            && !self.refused_by.contains(&worker.worker)
            && worker.startable_count(&needs) > 0
    }

    /// Returns the tasks whose input locations should be requested from a worker now.
    pub(super) fn question(&mut self, now: Instant) -> Option<Range<u64>> {
        let may_ask = self.has_inputs && !self.is_held;
        may_ask.then(|| self.near.question(now, &self.waiting, self.task_count)).flatten()
    }

    /// Takes up to `limit` dispatchable tasks, preferring those with local inputs.
    pub(super) fn take_waiting(
        &mut self,
        limit: u64,
        from: PlacementPreference,
    ) -> Option<(Range<u64>, Locality)> {
        if from.size == MemorySize::Second {
            return Some((self.waiting.take_large(limit)?, Locality::Any));
        }
        let failed = from.shunned.and_then(|worker| self.trials.failed_on.get(&worker));
        let hidden = failed.map(|tasks| self.waiting.take_open(tasks)).unwrap_or_default();
        let taken = self.take_nearest(limit, from);
        hidden.into_iter().for_each(|tasks| self.waiting.open(tasks));
        let (tasks, _) = taken.as_ref()?;
        self.trials.forget_failure(tasks);
        taken
    }

    fn take_nearest(
        &mut self,
        limit: u64,
        from: PlacementPreference,
    ) -> Option<(Range<u64>, Locality)> {
        let near = &mut self.near;
        let waiting = &mut self.waiting;
        let PlacementPreference { machine, worker, is_only_near, .. } = from;
        let site = Site::of(near.is_by_worker(), worker, machine);
        let here = near.take_here(site, waiting, limit).map(|it| (it, Locality::Here));
        if here.is_some() || is_only_near {
            return here;
        }
        let elsewhere = near.take_elsewhere(waiting, limit).map(|it| (it, Locality::Elsewhere));
        elsewhere.or_else(|| Some((waiting.take_first(limit)?, Locality::Any)))
    }

    pub(super) fn clip(&self, range: &Range<u64>) -> Range<u64> {
        range.start.min(self.task_count)..range.end.min(self.task_count)
    }

    /// Returns the parts of dispatched ranges that overlap `range`, in order.
    pub(super) fn overlaps(&self, range: &Range<u64>) -> Vec<(Range<u64>, DispatchedRange)> {
        let before = self.dispatched.range(..range.start).next_back().map(|(&first, _)| first);
        self.dispatched
            .range(before.unwrap_or(range.start)..range.end.max(range.start))
            .map(|(&first, dispatched)| {
                (first.max(range.start)..dispatched.end.min(range.end), *dispatched)
            })
            .filter(|(piece, _)| piece.start < piece.end)
            .collect()
    }
}

/// The locality preference of a dispatch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PlacementPreference {
    /// The worker and the machine whose local tasks are dispatched first.
    pub(super) worker: NodeId,
    pub(super) machine: MachineId,
    /// True if only tasks that are local to them may be dispatched.
    pub(super) is_only_near: bool,
    /// The worker, if it must not get the tasks that last failed on it.
    pub(super) shunned: Option<NodeId>,
    pub(super) size: MemorySize,
}

impl JobTasks {
    pub(super) fn counted(&self) -> u64 {
        let busy = if self.batch_size == 1 {
            self.busy_count
        } else {
            self.busy_batches(self.dispatched.keys().copied())
        };
        busy + self.waiting.in_doubt_count()
    }
}
