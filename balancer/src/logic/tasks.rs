//! Tracks the tasks granted to the group. Each task is waiting, dispatched or settled.
//!
//! This is soft state, rebuilt from the masters' feed and the workers' inventories. See `plan.rs`
//! for the dispatch decisions.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use node::logic::pace::IN_PLACE_WAIT;
use node::logic::range_set::RangeSet;
use proto::description::MemorySize;
use proto::ids::{Epoch, JobId, LogIndex, NodeId};
use proto::messages::task::AttemptRange;
use proto::status::TaskState;
use proto::time::Instant;

use super::dispatched_ranges::{DispatchState, DispatchedRange, HeldIndex};
use super::job_tasks::{GrantedJob, JobTasks, PlacementPreference};
use super::limits::{Limits, Usage};
use super::locality::Locality;
use super::makers::Makers;
use super::moved::{MovedBatch, Recent};
use super::owners::{Load, Owners, Shares, Standing};
use super::plan::{Resources, WINDOW, planned_us};

/// The placeholder worker for tasks that no worker is known to hold.
pub(super) const NO_WORKER: NodeId = NodeId(0);

/// The weight of the newest report in the moving average. About the last ten reports matter.
const MEAN_WEIGHT: f64 = 0.2;

/// Mutable access to a job's dispatched ranges that keeps the index by worker up to date.
pub(super) struct Dispatching<'a> {
    id: JobId,
    pub(super) job: &'a mut JobTasks,
    pub(super) index: &'a mut HeldIndex,
}

impl Dispatching<'_> {
    pub(super) fn put(&mut self, first: u64, dispatched: DispatchedRange) {
        self.index.add(self.id, first, &dispatched);
        if dispatched.stage == DispatchState::Busy {
            self.job.busy_count += dispatched.end - first;
        }
        self.job.dispatched.insert(first, dispatched);
    }

    /// Adds tasks that may have been dispatched but that no worker lists. The balancer then asks
    /// the masters for their outcomes.
    pub(super) fn put_unlisted(&mut self, tasks: &Range<u64>) {
        let worker = NO_WORKER;
        let stage = DispatchState::Asked(TaskState::Returned);
        let end = tasks.end;
        let locality = Locality::Any;
        self.put(
            tasks.start,
            DispatchedRange { end, attempt: 0, worker, dispatch: 0, stage, locality },
        );
    }

    fn take(&mut self, first: u64) -> Option<DispatchedRange> {
        let dispatched = self.job.dispatched.remove(&first)?;
        self.index.remove(self.id, first, &dispatched);
        if dispatched.stage == DispatchState::Busy {
            self.job.busy_count -= dispatched.end - first;
        }
        Some(dispatched)
    }

    /// Removes `piece`, which must be within one dispatched range, and keeps the rest of that run.
    fn take_piece(&mut self, piece: &Range<u64>) -> Option<DispatchedRange> {
        let (&first, _) = self.job.dispatched.range(..=piece.start).next_back()?;
        let whole = self.take(first)?;
        if first < piece.start {
            self.put(first, DispatchedRange { end: piece.start, ..whole });
        }
        if piece.end < whole.end {
            self.put(piece.end, whole);
        }
        Some(DispatchedRange { end: piece.end, ..whole })
    }

    /// Inserts a range, and merges it with the adjacent previous range if their states are equal.
    fn put_joined(&mut self, first: u64, dispatched: DispatchedRange) {
        let before = self.job.dispatched.range(..first).next_back();
        let joined = before
            .filter(|(_, before)| before.end == first && before.is_like(&dispatched))
            .map(|(&before, _)| before);
        match joined.and_then(|before| Some((before, self.take(before)?))) {
            Some((before, range)) => {
                self.put(before, DispatchedRange { end: dispatched.end, ..range })
            }
            None => self.put(first, dispatched),
        }
    }

    fn set_stage(&mut self, piece: &Range<u64>, stage: DispatchState) {
        if let Some(dispatched) = self.take_piece(piece) {
            self.put_joined(piece.start, DispatchedRange { stage, ..dispatched });
        }
    }
}

/// The parts of a listed range that the balancer does not track for its worker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unadopted {
    /// The tasks that are finished, cancelled or dispatched elsewhere, which the worker need not run.
    pub superseded: Vec<Range<u64>>,
    /// The tasks that go on next to a younger attempt.
    pub twins: Vec<Range<u64>>,
}

/// All jobs of the group.
#[derive(Clone, Debug, Default)]
pub struct Tasks {
    pub(super) jobs: BTreeMap<JobId, JobTasks>,
    /// The queues and loads of the owners.
    pub(super) owners: Owners,
    pub(super) index: HeldIndex,
    /// The number of dispatches so far.
    dispatch_count: u64,
    /// True if a dispatched task was requeued since the last call of `take_requeued`.
    is_requeued: bool,
    /// The grants that an earlier primary may have dispatched from, if any.
    pub(super) doubt: Option<LogIndex>,
    /// The latest end of the doubt about tasks in place, which outlasts the grace periods.
    pub(super) in_place_doubt_until: Option<Instant>,
    /// The ranges that moved here recently.
    pub(super) recent: Recent,
    pub(super) makers: Makers,
    /// The jobs with `--at-most`.
    pub(super) limits: Limits,
    /// The last job of garbage collection that was granted.
    pub(super) walk: Option<JobId>,
    /// The questions of transfers, and the planners of flows. Some may have ended.
    pub(super) slotless: BTreeSet<JobId>,
    /// The times at which jobs may have a retry delay to end.
    pub(super) delay_ends: BTreeSet<(Instant, JobId)>,
}

impl Tasks {
    /// Returns all jobs with their UUIDs.
    pub fn jobs(&self) -> impl Iterator<Item = (JobId, &JobTasks)> {
        self.jobs.iter().map(|(&id, job)| (id, job))
    }

    /// Returns the job with this UUID.
    #[must_use]
    pub fn job(&self, id: JobId) -> Option<&JobTasks> {
        self.jobs.get(&id)
    }

    /// Returns the jobs with dispatchable tasks. Owners take turns, each with their jobs by priority
    /// and then by age.
    pub fn waiting(&self) -> impl Iterator<Item = (JobId, &JobTasks)> {
        self.owners.waiting().filter_map(|id| Some((id, self.jobs.get(&id)?)))
    }

    /// Returns the jobs with inputs among the first `limit` jobs with dispatchable tasks.
    pub(super) fn with_inputs(&self, limit: usize) -> Vec<JobId> {
        let first = self.waiting().take(limit);
        first.filter(|(_, job)| job.has_inputs).map(|(id, _)| id).collect()
    }

    /// Returns true if no job has dispatchable tasks.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.owners.is_drained()
    }

    /// Returns true if no task occupies or waits for a slot.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.index.is_idle()
    }

    /// Returns true if a dispatched task was requeued since the last call. The next dispatch then
    /// needs a higher attempt number. Tasks that were never dispatched can share a number, so it
    /// grows slowly.
    pub fn take_requeued(&mut self) -> bool {
        std::mem::take(&mut self.is_requeued)
    }

    pub(super) fn dispatching(&mut self, id: JobId) -> Option<Dispatching<'_>> {
        let job = self.jobs.get_mut(&id)?;
        Some(Dispatching { id, job, index: &mut self.index })
    }

    /// Adds a granted range. Skips tasks that were granted before.
    pub fn grant(&mut self, granted: &GrantedJob<'_>, range: &Range<u64>, index: LogIndex) {
        let id = granted.job;
        if !granted.at_most.is_empty() {
            self.limits.jobs.insert(id);
        }
        let job = self.jobs.entry(id).or_insert_with(|| {
            self.owners.add_job(granted.owner);
            JobTasks::new(granted, index)
        });
        let range = job.clip(range);
        let is_moved = granted.move_number != Epoch(0);
        for piece in job.granted.missing(&range) {
            job.granted.insert(piece.clone());
            job.waiting.open(piece.clone());
            if let Some(source) = granted.source {
                job.near.add_makers(self.makers.within(source, piece.clone()));
            }
            if is_moved {
                job.waiting.doubt_waiting(&piece);
                job.moves.recent.insert(piece.clone());
                self.recent.add(id, piece);
            }
        }
        if is_moved {
            job.moves.note(granted.move_number, range.clone());
        }
        if self.doubt.is_some_and(|up_to| index <= up_to) {
            job.waiting.doubt_waiting(&range);
        }
        self.note_waiting(id);
    }

    /// Updates a job's priority and held flag.
    pub fn change(&mut self, id: JobId, priority: i32, is_held: bool) {
        let Some(job) = self.jobs.get_mut(&id) else { return };
        (job.priority, job.is_held) = (priority, is_held);
        self.note_waiting(id);
    }

    /// Forgets a finished job. Returns the ranges that workers are still busy with.
    pub fn end_job(&mut self, id: JobId) -> Vec<(NodeId, AttemptRange)> {
        let Some(job) = self.jobs.remove(&id) else {
            return Vec::new();
        };
        self.owners.update(job.owner, &job.needs, job.noted, Standing::default());
        self.owners.remove_job(job.owner);
        let mut busy = Vec::new();
        let mut counts = BTreeMap::new();
        for (&first, dispatched) in &job.dispatched {
            self.index.remove(id, first, dispatched);
            if dispatched.stage == DispatchState::Busy {
                *counts.entry(dispatched.worker).or_default() += dispatched.end - first;
                busy.push((
                    dispatched.worker,
                    attempt_range(id, &(first..dispatched.end), dispatched.attempt),
                ));
            }
        }
        self.limits.end(id, &job, counts);
        busy
    }

    /// Keeps cancelled tasks from being dispatched. Returns those that workers are busy with.
    pub fn cancel(&mut self, id: JobId, range: &Range<u64>) -> Vec<(NodeId, AttemptRange)> {
        let Some(job) = self.jobs.get_mut(&id) else { return Vec::new() };
        let range = job.clip(range);
        job.cancelled.insert(range.clone());
        job.granted.insert(range.clone());
        job.waiting.remove(&range);
        let busy = job.overlaps(&range).into_iter().filter(|it| it.1.stage == DispatchState::Busy);
        self.note_waiting(id);
        busy.map(|(piece, it)| (it.worker, attempt_range(id, &piece, it.attempt))).collect()
    }

    /// Takes up to `limit` waiting tasks of a job, with the preference `from`, and records them as
    /// dispatched.
    ///
    /// `dispatched` builds the entry from the tasks, their locality and their move number (0 if
    /// they did not move).
    pub(super) fn dispatch(
        &mut self,
        id: JobId,
        limit: u64,
        from: PlacementPreference,
        dispatched: impl FnOnce(&Range<u64>, Locality, Epoch) -> DispatchedRange,
    ) -> Option<(Range<u64>, DispatchedRange)> {
        self.dispatch_count += 1;
        let served = self.dispatch_count;
        let mut dispatching = self.dispatching(id)?;
        let (taken, locality) = dispatching.job.take_waiting(limit, from)?;
        let (range, number) = dispatching.job.moves.first_of(taken.clone());
        if range.end < taken.end {
            dispatching.job.waiting.open(range.end..taken.end);
        }
        dispatching.job.served = served;
        let entry = dispatched(&range, locality, number);
        dispatching.put(range.start, entry);
        let JobTasks { owner, needs, mean_us, .. } = *dispatching.job;
        let batch_count = dispatching.job.batches_of(range.end - range.start);
        self.owners.serve(owner, &needs, Load::of(&needs, mean_us, batch_count));
        self.note_waiting(id);
        Some((range, entry))
    }

    /// Records a range from a worker's inventory. The range either confirms a dispatch, or is new to
    /// this balancer because it restarted or is the auxiliary.
    ///
    /// A running attempt is never given up for a younger one: both go on, and the first outcome
    /// counts. If `--at-most` forbids two, the younger one gives way.
    pub fn adopt(
        &mut self,
        id: JobId,
        range: &Range<u64>,
        held: DispatchedRange,
        state: Option<TaskState>,
    ) -> Unadopted {
        let Some(mut dispatching) = self.dispatching(id) else {
            return Unadopted { superseded: vec![range.clone()], twins: Vec::new() };
        };
        let range = dispatching.job.clip(range);
        let is_running = state == Some(TaskState::Running);
        let is_limited = !dispatching.job.at_most.is_empty();
        let mut superseded = Vec::new();
        let mut twins = Vec::new();
        let mut unknown = RangeSet::default();
        unknown.insert(range.clone());
        for (piece, known) in dispatching.job.overlaps(&range) {
            unknown.remove(piece.clone());
            superseded.extend(dispatching.job.cancelled.within(&piece));
            if (known.worker, known.attempt) == (held.worker, held.attempt) {
                if known.stage != held.stage {
                    dispatching.set_stage(&piece, held.stage);
                }
                continue;
            }
            let is_older = held.attempt < known.attempt;
            let is_one_too_many = is_limited && known.stage == DispatchState::Busy;
            let replaces = match held.attempt > known.attempt {
                true => !is_one_too_many || held.stage != DispatchState::Busy,
                false => is_older && is_running && is_one_too_many,
            };
            if replaces {
                dispatching.take_piece(&piece);
                dispatching.put_joined(piece.start, DispatchedRange { end: piece.end, ..held });
            } else if is_older && is_running {
                twins.push(piece);
            } else if !matches!(known.stage, DispatchState::Asked(_)) {
                superseded.push(piece);
            }
        }
        for piece in unknown.iter() {
            let waiting = dispatching.job.waiting.within(&piece);
            let foreign = dispatching.job.granted.missing(&piece);
            for taken in waiting.iter().chain(&foreign) {
                dispatching.job.waiting.remove(taken);
                dispatching.job.granted.insert(taken.clone());
                dispatching.put_joined(taken.start, DispatchedRange { end: taken.end, ..held });
            }
            let mut settled = RangeSet::default();
            settled.insert(piece);
            waiting.into_iter().chain(foreign).for_each(|taken| settled.remove(taken));
            superseded.extend(settled.iter());
        }
        self.note_waiting(id);
        Unadopted { superseded, twins }
    }

    /// Splits a range into the parts that were granted here and the parts that were not.
    #[must_use]
    pub fn granted_of(&self, id: JobId, range: &Range<u64>) -> [Vec<Range<u64>>; 2] {
        match self.jobs.get(&id) {
            Some(job) => [job.granted.within(range), job.granted.missing(range)],
            None => [Vec::new(), vec![range.clone()]],
        }
    }

    /// Records that the tasks have freed their slots. Returns how many of them were not yet
    /// recorded as ended.
    pub fn free(&mut self, id: JobId, range: &Range<u64>, attempt: u64) -> u64 {
        let Some(mut dispatching) = self.dispatching(id) else { return 0 };
        let mut freed = 0;
        for (piece, dispatched) in dispatching.job.overlaps(range) {
            if dispatched.attempt == attempt && dispatched.stage != DispatchState::Free {
                freed += piece.end - piece.start;
                dispatching.set_stage(&piece, DispatchState::Free);
            }
        }
        self.note_waiting(id);
        freed
    }

    /// Adds a measurement to the job's mean task time. Returns true if it is the first one.
    pub fn measure(&mut self, id: JobId, mean_us: f64) -> bool {
        let Some(job) = self.jobs.get_mut(&id) else { return false };
        // Cancellations cut the job into ranges, each with a message. A worker must not prefetch
        // thousands of them, so the tasks count as longer: by a microsecond each, up to 500.
        let mean_us =
            mean_us.max(job.cancelled.iter().take(500).count() as f64) * job.batch_size as f64;
        let old = job.mean_us.replace(mean_us);
        if let Some(old) = old {
            job.mean_us = Some(old + MEAN_WEIGHT * (mean_us - old));
        }
        self.note_waiting(id);
        old.is_none()
    }

    /// Settles tasks whose outcomes the masters have recorded.
    pub fn settle_final(&mut self, id: JobId, range: &Range<u64>) {
        let Some(mut dispatching) = self.dispatching(id) else { return };
        let range = dispatching.job.clip(range);
        for (piece, _) in dispatching.job.overlaps(&range) {
            dispatching.take_piece(&piece);
        }
        dispatching.job.waiting.settle(&range);
        // Also remember tasks that have not been granted yet, so that they stay settled.
        dispatching.job.granted.insert(range);
        self.note_waiting(id);
    }

    /// Gives the second size of memory to all further attempts of these tasks.
    pub fn enlarge(&mut self, id: JobId, range: &Range<u64>) {
        if let Some(job) = self.jobs.get_mut(&id).filter(|it| it.second_memory_bytes > 0) {
            job.waiting.enlarge(job.clip(range));
        }
    }

    /// Requeues tasks of this attempt, unless they have a later attempt, a busy older one, or an
    /// outcome. Returns true if any task was requeued.
    pub fn again(&mut self, id: JobId, range: &Range<u64>, attempt: u64) -> bool {
        self.requeue(id, range, |dispatched| {
            dispatched.attempt == attempt
                || dispatched.attempt < attempt && dispatched.stage != DispatchState::Busy
        })
    }

    /// Requeues tasks of this attempt for which the masters reported no outcome. Skips tasks that a
    /// worker has listed since the query.
    pub fn unfinished(&mut self, id: JobId, range: &Range<u64>, attempt: u64) -> bool {
        let is_asked =
            |dispatched: &DispatchedRange| matches!(dispatched.stage, DispatchState::Asked(_));
        self.requeue(id, range, |dispatched| is_asked(dispatched) && dispatched.attempt == attempt)
    }

    pub(super) fn requeue(
        &mut self,
        id: JobId,
        range: &Range<u64>,
        is_meant: impl Fn(&DispatchedRange) -> bool,
    ) -> bool {
        let Some(mut dispatching) = self.dispatching(id) else { return false };
        let mut is_any = false;
        for (piece, dispatched) in dispatching.job.overlaps(range) {
            if is_meant(&dispatched) {
                dispatching.take_piece(&piece);
                if dispatching.job.size_of(dispatched.attempt) == MemorySize::Second {
                    dispatching.job.waiting.enlarge(piece.clone());
                }
                let JobTasks { cancelled, waiting, .. } = dispatching.job;
                cancelled.missing(&piece).into_iter().for_each(|wanted| waiting.open(wanted));
                is_any = true;
            }
        }
        self.is_requeued |= is_any;
        self.note_waiting(id);
        is_any
    }

    /// Records that a worker does not have these tasks of this attempt. The balancer then asks the
    /// masters for their outcomes.
    pub fn question(
        &mut self,
        worker: NodeId,
        id: JobId,
        range: &Range<u64>,
        attempt: u64,
        state: TaskState,
    ) {
        let Some(mut dispatching) = self.dispatching(id) else { return };
        for (piece, dispatched) in dispatching.job.overlaps(range) {
            let is_it = dispatched.worker == worker && dispatched.attempt == attempt;
            if is_it && !matches!(dispatched.stage, DispatchState::Asked(_)) {
                dispatching.set_stage(&piece, DispatchState::Asked(state));
            }
        }
        self.note_waiting(id);
    }

    /// Holds back all tasks granted up to `index` until [`Tasks::end_doubt`], because an earlier
    /// primary may have dispatched them.
    pub fn begin_doubt(&mut self, index: LogIndex) {
        self.doubt = Some(index);
        let ids: Vec<JobId> = self.jobs.keys().copied().collect();
        for id in ids {
            let Some(job) = self.jobs.get_mut(&id).filter(|job| job.index <= index) else {
                continue;
            };
            job.waiting.doubt_waiting(&(0..job.task_count));
            self.note_waiting(id);
        }
    }

    /// Clears the doubts of a balancer that is no longer the primary. Ranges that were moved from
    /// another group stay in doubt until their own deadline.
    pub fn drop_doubt(&mut self) {
        for (id, range, _) in self.held_by(NO_WORKER) {
            self.requeue(id, &range, |dispatched| dispatched.worker == NO_WORKER);
        }
        let had_doubt_in_place = self.in_place_doubt_until.take().is_some();
        if self.doubt.take().is_none() && !had_doubt_in_place {
            return;
        }
        let ids: Vec<JobId> = self.jobs.keys().copied().collect();
        for id in ids {
            if let Some(job) = self.jobs.get_mut(&id) {
                let trusted = job.waiting.take_in_doubt_but(&job.moves.recent);
                trusted.into_iter().for_each(|piece| job.waiting.open(piece));
            }
            self.note_waiting(id);
        }
    }

    /// Ends the grace period for tasks in doubt. The balancer asks the masters about the unlisted
    /// ones before it dispatches them again. Recently moved ranges have their own grace period.
    pub fn end_doubt(&mut self, now: Instant) {
        self.doubt = None;
        for id in Vec::from_iter(self.jobs.keys().copied()) {
            if !self.prolong_doubt_in_place(id, now) {
                self.end_doubt_of(id, false);
            }
        }
    }

    /// Ends the doubt that has outlasted the grace periods.
    pub(super) fn end_doubt_in_place(&mut self, may_overlap: bool) {
        self.in_place_doubt_until = None;
        for id in Vec::from_iter(self.jobs.keys().copied()) {
            self.end_doubt_of(id, may_overlap);
        }
    }

    /// Returns false if the job does not run in place.
    fn prolong_doubt_in_place(&mut self, id: JobId, now: Instant) -> bool {
        let is_in_place = self.job(id).is_some_and(|job| job.is_in_place);
        if is_in_place {
            self.in_place_doubt_until = Some(now + IN_PLACE_WAIT);
        }
        is_in_place
    }

    fn end_doubt_of(&mut self, id: JobId, may_overlap: bool) {
        let Some(mut dispatching) = self.dispatching(id) else { return };
        let recent = &dispatching.job.moves.recent;
        for piece in dispatching.job.waiting.take_in_doubt_but(recent) {
            dispatching.put_unlisted(&piece);
            if may_overlap {
                dispatching.job.may_overlap.insert(piece);
            }
        }
    }

    /// Returns up to `limit` ranges of one worker to ask the masters about.
    #[must_use]
    pub fn questions(&self, limit: usize) -> Option<(NodeId, Vec<AttemptRange>)> {
        let (worker, _, _) = self.index.asked().next()?;
        let of_worker = self.index.asked().take_while(|(other, _, _)| *other == worker);
        let ranges = of_worker.take(limit).filter_map(|(_, id, first)| {
            let dispatched = self.jobs.get(&id)?.dispatched.get(&first)?;
            let DispatchState::Asked(state) = dispatched.stage else { return None };
            let range = attempt_range(id, &(first..dispatched.end), dispatched.attempt);
            Some(AttemptRange { state: state.to_wire(), ..range })
        });
        Some((worker, ranges.collect()))
    }

    /// Returns true if there are ranges to ask the masters about.
    #[must_use]
    pub fn has_questions(&self) -> bool {
        self.index.asked().next().is_some()
    }

    /// Returns the ranges that a worker is known to hold, ordered by job and task.
    #[must_use]
    pub fn held_by(&self, worker: NodeId) -> Vec<(JobId, Range<u64>, DispatchedRange)> {
        let range = |(id, first): (JobId, u64)| {
            let dispatched = self.jobs.get(&id)?.dispatched.get(&first)?;
            Some((id, first..dispatched.end, *dispatched))
        };
        self.index.ranges_of(worker).filter_map(range).collect()
    }

    /// Resets a worker's dispatch sequence numbers after it reconnects. Each dispatch from the old
    /// connection is either in its next inventory or lost.
    pub fn reset_dispatch_numbers(&mut self, worker: NodeId) {
        let ranges: Vec<(JobId, u64)> = self.index.ranges_of(worker).collect();
        for (id, first) in ranges {
            if let Some(dispatched) =
                self.jobs.get_mut(&id).and_then(|job| job.dispatched.get_mut(&first))
            {
                dispatched.dispatch = 0;
            }
        }
    }

    /// Returns a worker's load: the number of busy tasks, their total needs, and their total
    /// estimated time in microseconds.
    #[must_use]
    pub fn load_of(&self, worker: NodeId) -> (u64, Resources, f64) {
        let mut load = (0u64, Resources::default(), 0.0);
        for (id, count) in self.index.busy_of(worker) {
            let Some(job) = self.jobs.get(&id) else { continue };
            let firsts = || self.index.ranges_of(worker).filter(|it| it.0 == id).map(|it| it.1);
            let count = if job.batch_size == 1 { count } else { job.busy_batches(firsts()) };
            load.0 += count;
            let large = job.large_busy_count(firsts());
            load.1 = load.1.plus(&job.needs.times(count - large));
            if large > 0 {
                load.1 = load.1.plus(&job.needs_of(MemorySize::Second).times(large));
            }
            // A task of unknown duration may fill a slot for the whole prefetch window.
            let mean_us = job.mean_us.map(|it| planned_us(it, job.fetches_ahead));
            let mean_us = mean_us.unwrap_or(WINDOW.as_micros() as f64);
            load.2 += count as f64 * mean_us.max(1.0);
        }
        load
    }

    /// Forgets all jobs before a complete feed is read.
    pub fn clear(&mut self) {
        // Dispatched tasks count as waiting again until the workers list them.
        *self = Tasks { is_requeued: true, doubt: self.doubt, ..Tasks::default() };
    }

    /// Sets the weights and ranks from an `owner_shares` record.
    pub(super) fn set_shares(&mut self, shares: Option<Shares>) {
        self.owners.shares = shares;
        self.jobs
            .keys()
            .copied()
            .collect::<Vec<_>>()
            .into_iter()
            .for_each(|id| self.note_waiting(id));
    }

    /// Returns a job's priority across owners.
    pub(super) fn rank(&self, id: JobId, job: &JobTasks) -> i32 {
        self.owners.rank(id, job.owner, job.priority)
    }

    /// Returns a job's place in its owner's queue, and its part of the owner's load.
    fn standing(&self, id: JobId, job: &JobTasks) -> Standing {
        let place = (Reverse((self.rank(id, job), job.priority)), job.index, id);
        let may_be_dispatched = job.waiting.open_count() > 0 && !job.is_held;
        let load = Load::of(&job.needs, job.mean_us, job.batches_of(job.busy_count));
        Standing { place: may_be_dispatched.then_some(place), load }
    }

    /// Updates the queue and the load of a job's owner. Call this after every change to the job.
    pub(super) fn note_waiting(&mut self, id: JobId) {
        let Some(new) = self.jobs.get(&id).map(|job| self.standing(id, job)) else { return };
        if let Some(job) = self.jobs.get_mut(&id) {
            let old = std::mem::replace(&mut job.noted, new);
            self.owners.update(job.owner, &job.needs, old, new);
        }
    }

    /// Checks the whole state and panics if an invariant is broken.
    pub fn check_invariants(&self) {
        let mut index = HeldIndex::default();
        for (&id, job) in &self.jobs {
            let mut end_before = 0;
            let mut busy = 0;
            for (&first, dispatched) in &job.dispatched {
                assert!(
                    first >= end_before && first < dispatched.end,
                    "a task is dispatched twice"
                );
                end_before = dispatched.end;
                index.add(id, first, dispatched);
                if dispatched.stage == DispatchState::Busy {
                    busy += dispatched.end - first;
                }
                let range = first..dispatched.end;
                assert!(job.waiting.within(&range).is_empty(), "dispatched and waiting");
                assert!(job.granted.missing(&range).is_empty(), "dispatched and not granted");
            }
            for range in job.waiting.within(&(0..u64::MAX)) {
                assert!(job.granted.missing(&range).is_empty(), "waits and was not granted");
            }
            job.waiting.check_invariants();
            assert_eq!(busy, job.busy_count, "the count of busy tasks");
            assert_eq!(job.noted, self.standing(id, job), "the queue and the load of the owner");
        }
        index.changed.clone_from(&self.index.changed);
        assert_eq!(index, self.index, "the index by worker");
    }
}

/// Builds the wire form of a range. The caller sets its state.
pub(super) fn attempt_range(job: JobId, tasks: &Range<u64>, attempt: u64) -> AttemptRange {
    AttemptRange {
        job_uuid: job.to_wire(),
        first_task: tasks.start,
        task_count: tasks.end - tasks.start,
        attempt,
        state: 0,
    }
}

impl Tasks {
    /// Counts the tasks under each limit name.
    pub(super) fn usage(&self) -> Usage<'_> {
        let mut usage = Usage::default();
        for job in self.limits.jobs.iter().filter_map(|id| self.jobs.get(id)) {
            usage.add(job, job.counted());
        }
        for (names, busy) in self.limits.ending.values() {
            for name in names {
                *usage.0.entry(name).or_default() += busy.values().sum::<u64>();
            }
        }
        usage
    }
}

impl Tasks {
    /// Sets the end of the grace period for the moved ranges that were read since the last call.
    pub fn set_moved_deadline(&mut self, until: Instant) {
        let ranges = std::mem::take(&mut self.recent.new);
        if !ranges.is_empty() {
            self.recent.read.push_back(MovedBatch { until, ranges });
        }
    }

    /// Returns when [`Tasks::end_moved`] next has work to do.
    #[must_use]
    pub fn moved_deadline(&self) -> Option<Instant> {
        self.recent.read.front().map(|read| read.until)
    }

    /// Ends the grace periods that have expired, and returns true if there were any. A primary asks
    /// the masters about unlisted tasks before it dispatches them.
    pub fn end_moved(&mut self, now: Instant, is_primary: bool) -> bool {
        let mut is_any = false;
        while let Some(read) = self.recent.read.pop_front_if(|read| now >= read.until) {
            is_any = true;
            for (id, range) in read.ranges {
                self.end_moved_range(now, id, &range, is_primary);
                self.note_waiting(id);
            }
        }
        is_any
    }

    fn end_moved_range(&mut self, now: Instant, id: JobId, range: &Range<u64>, is_primary: bool) {
        // An earlier primary of this group may also have dispatched the range.
        let has_doubt =
            self.doubt.is_some() || (is_primary && self.prolong_doubt_in_place(id, now));
        let Some(mut dispatching) = self.dispatching(id) else { return };
        dispatching.job.moves.recent.remove(range.clone());
        if has_doubt {
            return;
        }
        for piece in dispatching.job.waiting.take_in_doubt(range) {
            if is_primary {
                dispatching.put_unlisted(&piece);
            } else {
                dispatching.job.waiting.open(piece);
            }
        }
    }
}
