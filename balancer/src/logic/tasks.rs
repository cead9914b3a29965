//! Tracks the tasks granted to the group. Each task is waiting, dispatched or settled.
//!
//! This is soft state, rebuilt from the masters' feed and the workers' inventories. See `plan.rs`
//! for the dispatch decisions.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use proto::ids::{Epoch, JobId, LogIndex, NodeId};
use proto::messages::task::TaskRun;
use proto::status::TaskState;
use proto::time::Instant;

use super::held::{Dealt, HeldIndex, Stage};
use super::job_tasks::{GrantedJob, JobTasks, Meant};
use super::limits::{Limits, Usage};
use super::moved::{Read, Recent};
use super::near::Locality;
use super::plan::{Needs, WINDOW};
use super::ranges::Ranges;

/// The placeholder worker for tasks that no worker is known to hold.
pub(super) const NOBODY: NodeId = NodeId(0);

/// The weight of the newest report in the moving average. About the last ten reports matter.
const MEAN_WEIGHT: f64 = 0.2;

/// Mutable access to a job's dispatched runs that keeps the index by worker up to date.
pub(super) struct Dealing<'a> {
    id: JobId,
    pub(super) job: &'a mut JobTasks,
    pub(super) index: &'a mut HeldIndex,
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
    pub(super) waiting: BTreeSet<(std::cmp::Reverse<i32>, LogIndex, JobId)>,
    pub(super) index: HeldIndex,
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
    pub fn date_moved(&mut self, until: Instant) {
        let ranges = std::mem::take(&mut self.recent.new);
        if !ranges.is_empty() {
            self.recent.read.push_back(Read { until, ranges });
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
                self.end_moved_range(id, &range, is_primary);
                self.note_waiting(id);
            }
        }
        is_any
    }

    fn end_moved_range(&mut self, id: JobId, range: &Range<u64>, is_primary: bool) {
        let has_doubt = self.doubt.is_some();
        let Some(mut dealing) = self.dealing(id) else { return };
        dealing.job.moves.recent.remove(range.clone());
        if has_doubt {
            // An earlier primary of this group may also have dispatched the range.
            return;
        }
        for piece in dealing.job.waiting.take_doubtful(range) {
            if is_primary {
                dealing.put_unlisted(&piece);
            } else {
                dealing.job.waiting.open(piece);
            }
        }
    }
}
