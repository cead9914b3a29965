//! Tracks the tasks granted to the group. Each task is waiting, dispatched or settled.
//!
//! This is soft state, rebuilt from the masters' feed and the workers' inventories. See `plan.rs`
//! for the dispatch decisions.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use proto::ids::{Epoch, JobId, LogIndex, MachineId, NodeId};
use proto::messages::task::TaskRun;
use proto::status::TaskState;
use proto::time::Instant;

use super::held::{Dealt, HeldIndex, Stage};
use super::limits::Limits;
use super::moved::{Moves, Recent};
use super::near::{Locality, Near};
use super::plan::{Needs, WINDOW};
use super::ranges::Ranges;
use super::waiting::Waiting;

/// The job data that comes with a grant.
#[derive(Clone, Copy, Debug)]
pub struct GrantedJob<'a> {
    /// The job.
    pub job: JobId,
    /// The job's `job_submit` record.
    pub record: &'a [u8],
    /// The number of tasks in the job.
    pub task_count: u64,
    /// The priority. Jobs with higher values are dispatched first.
    pub priority: i32,
    /// True if the job is held: none of its tasks is dispatched until it is released.
    pub is_held: bool,
    /// The needs of one task.
    pub needs: Needs,
    /// True if the tasks read inputs from storage or use registers.
    pub has_inputs: bool,
    /// The minimum epoch for attempts of a range that moved here from another group. 0 if the range
    /// did not move.
    pub move_number: Epoch,
    /// The job's `--at-most` limits.
    pub at_most: &'a [(String, u64)],
}

/// The state of a job that has tasks granted to this group.
#[derive(Clone, Debug)]
pub struct JobTasks {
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
    pub needs: Needs,
    /// True if the tasks read inputs from storage.
    has_inputs: bool,
    /// The locations of the inputs.
    pub(super) near: Near,
    /// All granted tasks. Used to ignore a repeated grant.
    pub(super) granted: Ranges,
    /// The tasks that wait for dispatch.
    pub(super) waiting: Waiting,
    /// The ranges that moved here from another group.
    pub(super) moves: Moves,
    /// The dispatched runs that are not settled, by first task.
    dealt: BTreeMap<u64, Dealt>,
    /// The number of tasks in `dealt` that occupy or wait for a slot.
    busy_count: u64,
    /// The number of the job's last dispatch.
    served: u64,
    /// The mean time that a task occupies its slot, in microseconds. `None` until a task has ended.
    mean_us: Option<f64>,
    /// The job's `--at-most` limits.
    pub(super) at_most: Vec<(String, u64)>,
    /// The workers that cannot access the folder in which the tasks start.
    pub(super) refused_by: BTreeSet<NodeId>,
}

/// The placeholder worker for tasks that no worker is known to hold.
pub(super) const NOBODY: NodeId = NodeId(0);

/// The weight of the newest report in the moving average. About the last ten reports matter.
const MEAN_WEIGHT: f64 = 0.2;

/// The state of one task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// The task was not granted to this group.
    Unknown,
    /// The task waits for dispatch.
    Waiting,
    /// The task is dispatched.
    Dealt(Dealt),
    /// The task has an outcome.
    Settled,
}

impl JobTasks {
    fn new(job: &GrantedJob<'_>, index: LogIndex) -> JobTasks {
        JobTasks {
            record: job.record.to_vec(),
            task_count: job.task_count,
            index,
            priority: job.priority,
            is_held: job.is_held,
            needs: job.needs,
            has_inputs: job.has_inputs,
            near: Near::default(),
            granted: Ranges::default(),
            waiting: Waiting::default(),
            moves: Moves::default(),
            dealt: BTreeMap::new(),
            busy_count: 0,
            served: 0,
            mean_us: None,
            at_most: job.at_most.to_vec(),
            refused_by: BTreeSet::new(),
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
    pub fn is_doubtful(&self, task: u64) -> bool {
        self.waiting.is_doubtful(task)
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
    pub fn place(&self, task: u64) -> Place {
        if let Some((_, dealt)) = self.overlaps(&(task..task.saturating_add(1))).first() {
            return Place::Dealt(*dealt);
        }
        match (self.granted.contains(task), self.waiting.contains(task)) {
            (false, _) => Place::Unknown,
            (true, true) => Place::Waiting,
            (true, false) => Place::Settled,
        }
    }

    /// Returns the tasks whose input locations should be requested from a worker now.
    pub(super) fn question(&mut self, now: Instant) -> Option<Range<u64>> {
        let may_ask = self.has_inputs && !self.is_held;
        may_ask.then(|| self.near.question(now, &self.waiting, self.task_count)).flatten()
    }

    /// Takes up to `limit` dispatchable tasks, preferring those with local inputs.
    fn take_waiting(&mut self, limit: u64, from: Meant) -> Option<(Range<u64>, Locality)> {
        let (near, waiting) = (&mut self.near, &mut self.waiting);
        let Meant { machine, is_only_near } = from;
        let here = near.take_here(machine, waiting, limit).map(|it| (it, Locality::Here));
        if here.is_some() || is_only_near {
            return here;
        }
        let elsewhere = near.take_elsewhere(waiting, limit).map(|it| (it, Locality::Elsewhere));
        elsewhere.or_else(|| Some((waiting.take_first(limit)?, Locality::Any)))
    }

    fn clip(&self, range: &Range<u64>) -> Range<u64> {
        range.start.min(self.task_count)..range.end.min(self.task_count)
    }

    /// Returns the parts of dispatched runs that overlap `range`, in order.
    pub(super) fn overlaps(&self, range: &Range<u64>) -> Vec<(Range<u64>, Dealt)> {
        let before = self.dealt.range(..range.start).next_back().map(|(&first, _)| first);
        self.dealt
            .range(before.unwrap_or(range.start)..range.end.max(range.start))
            .map(|(&first, dealt)| (first.max(range.start)..dealt.end.min(range.end), *dealt))
            .filter(|(piece, _)| piece.start < piece.end)
            .collect()
    }
}

/// Mutable access to a job's dispatched runs that keeps the index by worker up to date.
pub(super) struct Dealing<'a> {
    id: JobId,
    pub(super) job: &'a mut JobTasks,
    index: &'a mut HeldIndex,
}

impl Dealing<'_> {
    pub(super) fn put(&mut self, first: u64, dealt: Dealt) {
        self.index.add(self.id, first, &dealt);
        if dealt.stage == Stage::Busy {
            self.job.busy_count += dealt.end - first;
        }
        self.job.dealt.insert(first, dealt);
    }

    /// Adds tasks that may have been dispatched but that no worker lists. The balancer then asks
    /// the masters for their outcomes.
    pub(super) fn put_unlisted(&mut self, tasks: &Range<u64>) {
        let (worker, stage) = (NOBODY, Stage::Asked(TaskState::Returned));
        let (end, locality) = (tasks.end, Locality::Any);
        self.put(tasks.start, Dealt { end, attempt: 0, worker, deal: 0, stage, locality });
    }

    fn take(&mut self, first: u64) -> Option<Dealt> {
        let dealt = self.job.dealt.remove(&first)?;
        self.index.remove(self.id, first, &dealt);
        if dealt.stage == Stage::Busy {
            self.job.busy_count -= dealt.end - first;
        }
        Some(dealt)
    }

    /// Removes `piece`, which must be within one dispatched run, and keeps the rest of that run.
    fn take_piece(&mut self, piece: &Range<u64>) -> Option<Dealt> {
        let (&first, _) = self.job.dealt.range(..=piece.start).next_back()?;
        let whole = self.take(first)?;
        if first < piece.start {
            self.put(first, Dealt { end: piece.start, ..whole });
        }
        if piece.end < whole.end {
            self.put(piece.end, whole);
        }
        Some(Dealt { end: piece.end, ..whole })
    }

    /// Inserts a run, and merges it with the adjacent previous run if their states are equal.
    fn put_joined(&mut self, first: u64, dealt: Dealt) {
        let before = self.job.dealt.range(..first).next_back();
        let joined = before
            .filter(|(_, before)| before.end == first && before.is_like(&dealt))
            .map(|(&before, _)| before);
        match joined.and_then(|before| Some((before, self.take(before)?))) {
            Some((before, run)) => self.put(before, Dealt { end: dealt.end, ..run }),
            None => self.put(first, dealt),
        }
    }

    fn set_stage(&mut self, piece: &Range<u64>, stage: Stage) {
        if let Some(dealt) = self.take_piece(piece) {
            self.put_joined(piece.start, Dealt { stage, ..dealt });
        }
    }
}

/// All jobs of the group.
#[derive(Clone, Debug, Default)]
pub struct Tasks {
    pub(super) jobs: BTreeMap<JobId, JobTasks>,
    /// The jobs with dispatchable tasks, ordered by priority and then by age.
    waiting: BTreeSet<(std::cmp::Reverse<i32>, LogIndex, JobId)>,
    index: HeldIndex,
    /// The number of dispatches so far.
    deal_count: u64,
    /// True if a dispatched task was requeued since the last call of `take_requeued`.
    is_requeued: bool,
    /// The grants that an earlier primary may have dispatched from, if any.
    pub(super) doubt: Option<LogIndex>,
    /// The ranges that moved here recently.
    pub(super) recent: Recent,
    /// The jobs with `--at-most`.
    pub(super) limits: Limits,
}

/// The locality preference of a dispatch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Meant {
    /// The machine whose local tasks are dispatched first.
    pub(super) machine: MachineId,
    /// True if only tasks that are local to `machine` may be dispatched.
    pub(super) is_only_near: bool,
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

    /// Returns the jobs with dispatchable tasks, ordered by priority and then by age.
    pub fn waiting(&self) -> impl Iterator<Item = (JobId, &JobTasks)> {
        self.waiting.iter().filter_map(|(_, _, id)| Some((*id, self.jobs.get(id)?)))
    }

    /// Returns the jobs with inputs among the first `limit` jobs with dispatchable tasks.
    pub(super) fn with_inputs(&self, limit: usize) -> Vec<JobId> {
        let first = self.waiting().take(limit);
        first.filter(|(_, job)| job.has_inputs).map(|(id, _)| id).collect()
    }

    /// Returns true if no job has dispatchable tasks.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.waiting.is_empty()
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

    pub(super) fn dealing(&mut self, id: JobId) -> Option<Dealing<'_>> {
        let job = self.jobs.get_mut(&id)?;
        Some(Dealing { id, job, index: &mut self.index })
    }

    /// Adds a granted range. Skips tasks that were granted before.
    pub fn grant(&mut self, granted: &GrantedJob<'_>, range: &Range<u64>, index: LogIndex) {
        let id = granted.job;
        if !granted.at_most.is_empty() {
            self.limits.jobs.insert(id);
        }
        let job = self.jobs.entry(id).or_insert_with(|| JobTasks::new(granted, index));
        let range = job.clip(range);
        let is_moved = granted.move_number != Epoch(0);
        for piece in job.granted.missing(&range) {
            job.granted.insert(piece.clone());
            job.waiting.open(piece.clone());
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
        self.waiting.remove(&(std::cmp::Reverse(job.priority), job.index, id));
        (job.priority, job.is_held) = (priority, is_held);
        self.note_waiting(id);
    }

    /// Forgets a finished job. Returns the runs that workers are still busy with.
    pub fn end_job(&mut self, id: JobId) -> Vec<(NodeId, TaskRun)> {
        let Some(job) = self.jobs.remove(&id) else {
            return Vec::new();
        };
        self.waiting.remove(&(std::cmp::Reverse(job.priority), job.index, id));
        let (mut busy, mut counts) = (Vec::new(), BTreeMap::new());
        for (&first, dealt) in &job.dealt {
            self.index.remove(id, first, dealt);
            if dealt.stage == Stage::Busy {
                *counts.entry(dealt.worker).or_default() += dealt.end - first;
                busy.push((dealt.worker, run_of(id, &(first..dealt.end), dealt.attempt)));
            }
        }
        self.limits.end(id, &job, counts);
        busy
    }

    /// Takes up to `limit` waiting tasks of a job, with the preference `from`, and records them as
    /// dispatched.
    ///
    /// `dealt` builds the entry from the tasks, their locality and their move number (0 if they did
    /// not move).
    pub(super) fn deal(
        &mut self,
        id: JobId,
        limit: u64,
        from: Meant,
        dealt: impl FnOnce(&Range<u64>, Locality, Epoch) -> Dealt,
    ) -> Option<(Range<u64>, Dealt)> {
        self.deal_count += 1;
        let served = self.deal_count;
        let mut dealing = self.dealing(id)?;
        let (taken, locality) = dealing.job.take_waiting(limit, from)?;
        let (range, number) = dealing.job.moves.first_of(taken.clone());
        if range.end < taken.end {
            dealing.job.waiting.open(range.end..taken.end);
        }
        dealing.job.served = served;
        let entry = dealt(&range, locality, number);
        dealing.put(range.start, entry);
        self.note_waiting(id);
        Some((range, entry))
    }

    /// Records a run from a worker's inventory. The run either confirms a dispatch, or is new to
    /// this balancer because it restarted or is the auxiliary.
    ///
    /// Returns the parts that are finished or dispatched elsewhere, which the worker need not run.
    pub fn adopt(&mut self, id: JobId, range: &Range<u64>, held: Dealt) -> Vec<Range<u64>> {
        let Some(mut dealing) = self.dealing(id) else {
            return vec![range.clone()];
        };
        let range = dealing.job.clip(range);
        let mut superseded = Vec::new();
        let mut unknown = Ranges::default();
        unknown.insert(range.clone());
        for (piece, known) in dealing.job.overlaps(&range) {
            unknown.remove(piece.clone());
            if (known.worker, known.attempt) == (held.worker, held.attempt) {
                if known.stage != held.stage {
                    dealing.set_stage(&piece, held.stage);
                }
            } else if known.attempt >= held.attempt {
                // If the recorded worker lost the tasks, let this worker keep its older attempt.
                if !matches!(known.stage, Stage::Asked(_)) {
                    superseded.push(piece);
                }
            } else {
                dealing.take_piece(&piece);
                dealing.put_joined(piece.start, Dealt { end: piece.end, ..held });
            }
        }
        for piece in unknown.iter() {
            let waiting = dealing.job.waiting.within(&piece);
            let foreign = dealing.job.granted.missing(&piece);
            for taken in waiting.iter().chain(&foreign) {
                dealing.job.waiting.remove(taken);
                dealing.job.granted.insert(taken.clone());
                dealing.put_joined(taken.start, Dealt { end: taken.end, ..held });
            }
            let mut settled = Ranges::default();
            settled.insert(piece);
            waiting.into_iter().chain(foreign).for_each(|taken| settled.remove(taken));
            superseded.extend(settled.iter());
        }
        self.note_waiting(id);
        superseded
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
        let Some(mut dealing) = self.dealing(id) else { return 0 };
        let mut freed = 0;
        for (piece, dealt) in dealing.job.overlaps(range) {
            if dealt.attempt == attempt && dealt.stage != Stage::Free {
                freed += piece.end - piece.start;
                dealing.set_stage(&piece, Stage::Free);
            }
        }
        freed
    }

    /// Adds a measurement to the job's mean task time. Returns true if it is the first one.
    pub fn measure(&mut self, id: JobId, mean_us: f64) -> bool {
        let Some(job) = self.jobs.get_mut(&id) else { return false };
        let old = job.mean_us.replace(mean_us);
        if let Some(old) = old {
            job.mean_us = Some(old + MEAN_WEIGHT * (mean_us - old));
        }
        old.is_none()
    }

    /// Settles tasks whose outcomes the masters have recorded.
    pub fn settle_final(&mut self, id: JobId, range: &Range<u64>) {
        let Some(mut dealing) = self.dealing(id) else { return };
        let range = dealing.job.clip(range);
        for (piece, _) in dealing.job.overlaps(&range) {
            dealing.take_piece(&piece);
        }
        dealing.job.waiting.remove(&range);
        // Also remember tasks that have not been granted yet, so that they stay settled.
        dealing.job.granted.insert(range);
        self.note_waiting(id);
    }

    /// Requeues tasks of this attempt, unless they have a later attempt or an outcome. Returns true
    /// if any task was requeued.
    pub fn again(&mut self, id: JobId, range: &Range<u64>, attempt: u64) -> bool {
        self.requeue(id, range, |dealt| dealt.attempt <= attempt)
    }

    /// Requeues tasks of this attempt for which the masters reported no outcome. Skips tasks that a
    /// worker has listed since the query.
    pub fn unfinished(&mut self, id: JobId, range: &Range<u64>, attempt: u64) -> bool {
        let is_asked = |dealt: &Dealt| matches!(dealt.stage, Stage::Asked(_));
        self.requeue(id, range, |dealt| is_asked(dealt) && dealt.attempt == attempt)
    }

    pub(super) fn requeue(
        &mut self,
        id: JobId,
        range: &Range<u64>,
        is_meant: impl Fn(&Dealt) -> bool,
    ) -> bool {
        let Some(mut dealing) = self.dealing(id) else { return false };
        let mut is_any = false;
        for (piece, dealt) in dealing.job.overlaps(range) {
            if is_meant(&dealt) {
                dealing.take_piece(&piece);
                dealing.job.waiting.open(piece);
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
        let Some(mut dealing) = self.dealing(id) else { return };
        for (piece, dealt) in dealing.job.overlaps(range) {
            let is_it = dealt.worker == worker && dealt.attempt == attempt;
            if is_it && !matches!(dealt.stage, Stage::Asked(_)) {
                dealing.set_stage(&piece, Stage::Asked(state));
            }
        }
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
        for (id, range, _) in self.held_by(NOBODY) {
            self.requeue(id, &range, |dealt| dealt.worker == NOBODY);
        }
        if self.doubt.take().is_none() {
            return;
        }
        let ids: Vec<JobId> = self.jobs.keys().copied().collect();
        for id in ids {
            if let Some(job) = self.jobs.get_mut(&id) {
                let trusted = job.waiting.take_doubtful_but(&job.moves.recent);
                trusted.into_iter().for_each(|piece| job.waiting.open(piece));
            }
            self.note_waiting(id);
        }
    }

    /// Ends the grace period for tasks in doubt. The balancer asks the masters about the unlisted
    /// ones before it dispatches them again. Recently moved ranges have their own grace period.
    pub fn end_doubt(&mut self) {
        self.doubt = None;
        let ids: Vec<JobId> = self.jobs.keys().copied().collect();
        for id in ids {
            let Some(mut dealing) = self.dealing(id) else { continue };
            let recent = &dealing.job.moves.recent;
            for piece in dealing.job.waiting.take_doubtful_but(recent) {
                dealing.put_unlisted(&piece);
            }
        }
    }

    /// Returns up to `limit` runs of one worker to ask the masters about.
    #[must_use]
    pub fn questions(&self, limit: usize) -> Option<(NodeId, Vec<TaskRun>)> {
        let (worker, _, _) = self.index.asked().next()?;
        let of_worker = self.index.asked().take_while(|(other, _, _)| *other == worker);
        let runs = of_worker.take(limit).filter_map(|(_, id, first)| {
            let dealt = self.jobs.get(&id)?.dealt.get(&first)?;
            let Stage::Asked(state) = dealt.stage else { return None };
            let run = run_of(id, &(first..dealt.end), dealt.attempt);
            Some(TaskRun { state: state.to_wire(), ..run })
        });
        Some((worker, runs.collect()))
    }

    /// Returns true if there are runs to ask the masters about.
    #[must_use]
    pub fn has_questions(&self) -> bool {
        self.index.asked().next().is_some()
    }

    /// Returns the runs that a worker is known to hold, ordered by job and task.
    #[must_use]
    pub fn held_by(&self, worker: NodeId) -> Vec<(JobId, Range<u64>, Dealt)> {
        let run = |(id, first): (JobId, u64)| {
            let dealt = self.jobs.get(&id)?.dealt.get(&first)?;
            Some((id, first..dealt.end, *dealt))
        };
        self.index.runs_of(worker).filter_map(run).collect()
    }

    /// Resets a worker's dispatch sequence numbers after it reconnects. Each dispatch from the old
    /// connection is either in its next inventory or lost.
    pub fn forget_deals(&mut self, worker: NodeId) {
        let runs: Vec<(JobId, u64)> = self.index.runs_of(worker).collect();
        for (id, first) in runs {
            if let Some(dealt) = self.jobs.get_mut(&id).and_then(|job| job.dealt.get_mut(&first)) {
                dealt.deal = 0;
            }
        }
    }

    /// Returns a worker's load: the number of busy tasks, their total needs, and their total
    /// estimated time in microseconds.
    #[must_use]
    pub fn load_of(&self, worker: NodeId) -> (u64, Needs, f64) {
        let mut load = (0u64, Needs::default(), 0.0);
        for (id, count) in self.index.busy_of(worker) {
            let Some(job) = self.jobs.get(&id) else { continue };
            load.0 += count;
            load.1 = load.1.plus(&job.needs.times(count));
            // A task of unknown duration may fill a slot for the whole prefetch window.
            let mean_us = job.mean_us.unwrap_or(WINDOW.as_micros() as f64);
            load.2 += count as f64 * mean_us.max(1.0);
        }
        load
    }

    /// Forgets all jobs before a complete feed is read.
    pub fn clear(&mut self) {
        // Dispatched tasks count as waiting again until the workers list them.
        *self = Tasks { is_requeued: true, doubt: self.doubt, ..Tasks::default() };
    }

    pub(super) fn note_waiting(&mut self, id: JobId) {
        let Some(job) = self.jobs.get(&id) else {
            return;
        };
        let key = (std::cmp::Reverse(job.priority), job.index, id);
        if job.waiting.open_count() == 0 || job.is_held {
            self.waiting.remove(&key);
        } else {
            self.waiting.insert(key);
        }
    }

    /// Checks the whole state and panics if an invariant is broken.
    pub fn check_invariants(&self) {
        let mut index = HeldIndex::default();
        for (&id, job) in &self.jobs {
            let mut end_before = 0;
            let mut busy = 0;
            for (&first, dealt) in &job.dealt {
                assert!(first >= end_before && first < dealt.end, "a task is dealt twice");
                end_before = dealt.end;
                index.add(id, first, dealt);
                if dealt.stage == Stage::Busy {
                    busy += dealt.end - first;
                }
                let range = first..dealt.end;
                assert!(job.waiting.within(&range).is_empty(), "dealt and waiting");
                assert!(job.granted.missing(&range).is_empty(), "dealt and not granted");
            }
            for range in job.waiting.within(&(0..u64::MAX)) {
                assert!(job.granted.missing(&range).is_empty(), "waits and was not granted");
            }
            job.waiting.check_invariants();
            assert_eq!(busy, job.busy_count, "the count of busy tasks");
            let key = (std::cmp::Reverse(job.priority), job.index, id);
            let may_be_dealt = job.waiting.open_count() > 0 && !job.is_held;
            assert_eq!(self.waiting.contains(&key), may_be_dealt, "the waiting list");
        }
        assert_eq!(index, self.index, "the index by worker");
    }
}

/// Builds the wire form of a run. The caller sets its state.
pub(super) fn run_of(job: JobId, tasks: &Range<u64>, attempt: u64) -> TaskRun {
    TaskRun {
        job_uuid: job.to_wire(),
        first_task: tasks.start,
        task_count: tasks.end - tasks.start,
        attempt,
        state: 0,
    }
}
