//! Assigns tasks to slots and handles their completion.

use std::ops::Range;

use node::logic::network::NetworkEffect;
use proto::access::OwnerId;
use proto::description::Runtime;
use proto::ids::{FileId, JobId};
use proto::messages::task::{AttemptRange, TaskFree};
use proto::record::encode;
use proto::segment::{AccountingEntry, Output};
use proto::status::{Cause, TaskState};
use proto::time::{Duration, Instant};
use proto::wire::bytes_of;

use super::inventory::{Started, WaitingRange, attempt_range};
use super::job::JobSpec;
use super::packing::Written;
use super::results::{AttemptId, Outcome};
use super::worker::{Effect, Freed, MEANS, TaskAverages, TaskEnd, Worker};

/// The target duration of a piece, the batch of short tasks that a slot gets at once. It is long
/// enough to make the hand-over cheap, and short enough for a recall to still find unstarted tasks.
pub const PIECE: Duration = Duration::from_millis(5);

/// How long one task may run before the rest of its piece is taken back from the slot. This is
/// several times [`PIECE`], so the task is unlike its predecessors.
pub const STALL: Duration = Duration::from_millis(20);

/// How long a busy worker batches completions before it notifies the balancers. This is less than
/// half the prefetch window, the point at which they dispatch more.
const GATHERING: Duration = Duration::from_millis(20);

/// The maximum number of tasks in a piece.
const PIECE_TASKS: u64 = 1_024;

/// The maximum expected output of a piece in bytes, so that one slot cannot fill the worker's
/// memory between two checks.
const PIECE_BYTES: f64 = (1 << 20) as f64;

/// The weight of the newest task in a job's moving averages.
const MEAN_WEIGHT: f64 = 0.1;

/// The job of a local run never counts as older. Its user watches the output, and its segments burden
/// nobody else.
const LOCAL_RUN_AGE: Duration = Duration::from_secs(1);

/// The most questions of transfers that run without a slot.
const QUESTIONS: usize = 32;

impl Worker {
    pub(super) fn on_end(
        &mut self,
        now: Instant,
        mut end: TaskEnd,
        network: &mut Vec<NetworkEffect>,
    ) {
        let Some(started) = self.held.started(end.slot) else { return };
        if started.goes_back() && (end.state, end.cause) == (TaskState::Lost, Cause::Cancelled) {
            let job = started.spec.job;
            let attempt = started.attempt;
            let tasks = end.task.0..end.task.0 + 1;
            self.end_in_slot(now, end.slot);
            // The masters never hear of this attempt, so it counts against no limit.
            self.held.settle(job, &tasks, attempt);
            self.return_to_all(&[attempt_range(job, &tasks, attempt, 0)], network);
            // A balancer dispatches nothing here before the next heartbeat.
            return self.balancers.flush_at_once(now);
        }
        let cannot_start = (end.state, end.cause) == (TaskState::Returned, Cause::NotStarted);
        if cannot_start && started.spec.may_hand_back {
            end.outputs.clear();
        } else if cannot_start {
            end.state = TaskState::Failed;
        }
        let job = started.spec.job;
        let attempt = started.attempt;
        let task = started.tasks.start;
        // An open job states only a bound.
        let is_open = started.spec.options.first_task_count.is_some();
        let job_task_count = if is_open { task + 1 } else { started.spec.task_count };
        let description = &started.spec.description;
        debug_assert_eq!(task, end.task.0, "a slot's tasks end in order");
        // The masters' internal jobs have no accounting.
        let is_internal =
            matches!(description.runtime, Runtime::Merge { .. } | Runtime::LiveSet { .. });
        let is_call = matches!(description.runtime, Runtime::Calls(_));
        // A noop task has no process. In an allocation it acts as one, for the simulator's sake.
        let is_noop = matches!(description.runtime, Runtime::Noop(_));
        let has_process =
            !is_internal && (!is_noop || self.setting.tenure == super::Tenure::Allocation);
        let options = &started.spec.options;
        let is_warned = || self.leaves_at.is_some_and(|at| at <= now + options.warning_time());
        let is_shutdown = end.state == TaskState::Lost && (self.stop_at.is_some() || is_warned());
        let must_grow = end.cause == Cause::MemoryLimit && options.may_grow(attempt);
        let wall_us = end.wall.as_micros();
        let entry = AccountingEntry {
            task_index: task,
            attempt,
            start_unix_us: end.start_unix_us,
            wall_us,
            cpu_us: end.cpu.as_micros(),
            peak_memory_bytes: end.peak_memory_bytes,
            node_uuid: self.setting.node.to_wire(),
        };
        let output_bytes: usize = end.outputs.iter().map(Output::packed_bytes).sum();
        let outcome = Outcome {
            job,
            tasks: task..task + 1,
            attempt,
            state: end.state,
            exit_code: end.exit_code,
            cause: if is_shutdown { Cause::Shutdown } else { end.cause },
            has_notice: end.has_notice,
            segment: FileId(0),
            stored_round: end.stored_round,
            owner: started.spec.owner,
            replica_count: description.output_replicas(),
            entries: if is_internal { Vec::new() } else { vec![entry] },
        };
        // Millions of noop tasks a second take this way, so it avoids moving the larger `Written`.
        if !has_process && end.outputs.is_empty() {
            self.results.add(outcome);
        } else {
            let since = || self.means.get(&job).map_or(now, |means| means.since);
            let job_age = if description.is_of_local_run() {
                Some(now.since(since()).min(LOCAL_RUN_AGE))
            } else {
                (is_call || options.mirror.is_some() || options.step_plan.is_some())
                    .then(|| now.since(since()))
            };
            let written = Written {
                outcome,
                outputs: end.outputs,
                upload: end.upload,
                job_task_count,
                job_age,
            };
            let due = match has_process {
                true => self.interruptions.hold(now, end.wall, self.setting.tenure, written),
                false => Some(written),
            };
            if let Some(written) = due {
                self.report(written);
            }
        }
        self.ended_count += 1;
        if matches!(end.state, TaskState::Done | TaskState::Failed) {
            let newest = TaskAverages {
                wall_us: wall_us as f64,
                output_bytes: output_bytes as f64,
                since: now,
            };
            let means = self.means.entry(job).or_insert(newest);
            means.wall_us += MEAN_WEIGHT * (newest.wall_us - means.wall_us);
            means.output_bytes += MEAN_WEIGHT * (newest.output_bytes - means.output_bytes);
        }
        let freed = self.freed.entry(job).or_default();
        freed.busy_us += wall_us;
        freed.cannot_start |= cannot_start;
        let state = if must_grow { TaskState::Queued } else { end.state };
        extend_ranges(&mut freed.ranges, job, task, attempt, state);
        self.end_in_slot(now, end.slot);
    }

    /// Takes the first task from a slot, and frees the slot if that was its last.
    fn end_in_slot(&mut self, now: Instant, slot: u32) {
        if self.held.end(slot) {
            if self.capacity.set_lent(slot, false) {
                self.balancers.flush_at_once(now);
            }
            self.capacity.release(slot);
        }
    }

    /// Queues an outcome for the masters, behind the storing of its outputs if it has any.
    pub(super) fn report(&mut self, written: Written) {
        if written.outputs.is_empty() && written.upload.is_none() {
            self.results.add(written.outcome);
        } else {
            self.packing.add(written);
        }
    }

    /// Reports a crash. The masters count it against the task exactly once, even if they already
    /// know that the attempt was lost.
    pub(super) fn on_crash(&mut self, AttemptId { job, task, attempt }: AttemptId) {
        self.results.add(Outcome {
            job,
            tasks: task.0..task.0.saturating_add(1),
            attempt,
            state: TaskState::Crashed,
            exit_code: 0,
            cause: Cause::CutOff,
            has_notice: false,
            segment: FileId(0),
            stored_round: u64::MAX,
            owner: OwnerId::NONE,
            replica_count: 0,
            entries: Vec::new(),
        });
    }

    /// Opens or closes an extra slot for a loan.
    ///
    /// When one opens, waiting tasks return to the balancers. The tasks that the lender waits for
    /// have a higher priority and must not queue behind more lenders.
    pub(super) fn on_lent(
        &mut self,
        now: Instant,
        slot: u32,
        is_lent: bool,
        network: &mut Vec<NetworkEffect>,
    ) {
        if !self.capacity.set_lent(slot, is_lent) {
            return;
        }
        if is_lent {
            self.return_waiting(network);
        }
        self.balancers.flush_at_once(now);
    }

    /// Frees a cancelled slot and requeues the tasks that it did not start.
    pub(super) fn on_given_up(&mut self, slot: u32, network: &mut Vec<NetworkEffect>) {
        let Some((started, wanted)) = self.held.give_up(slot) else { return };
        self.capacity.release(slot);
        self.wait_again(&started, wanted, network);
    }

    /// Requeues the tasks that were taken back from a slot. The slot continues its current task.
    pub(super) fn on_taken_back(
        &mut self,
        slot: u32,
        tasks: Range<u64>,
        network: &mut Vec<NetworkEffect>,
    ) {
        let Some((started, wanted)) = self.held.shorten(slot, &tasks) else { return };
        self.wait_again(&started, wanted, network);
    }

    /// Requeues the `wanted` tasks that a slot did not start. Returns them to the balancers instead
    /// if the worker is stopping or drained, its disk is full, or the slot must make room. So goes
    /// the rest of a batch: only the balancers know whether a limit allows each of its parts.
    fn wait_again(
        &mut self,
        started: &Started,
        wanted: Vec<Range<u64>>,
        network: &mut Vec<NetworkEffect>,
    ) {
        let takes_no_tasks = self.is_leaving() || self.is_short_of_space;
        if takes_no_tasks || started.goes_back() || started.spec.runs_in_batches() {
            let job = started.spec.job;
            let range = |tasks| attempt_range(job, tasks, started.attempt, 0);
            let returned: Vec<_> = wanted.iter().map(range).collect();
            self.return_to_all(&returned, network);
            return;
        }
        for tasks in wanted.into_iter().rev() {
            let spec = started.spec.clone();
            let attempt = started.attempt;
            let assignment = started.assignment;
            self.held.wait_first(WaitingRange { spec, tasks, attempt, assignment });
        }
    }

    /// Returns true for the question of a transfer, unless too many run already, and for a planner. In a slot,
    /// that would hold up the tasks that it waits for.
    pub(super) fn needs_no_slot(&self, spec: &JobSpec, tasks: &Range<u64>) -> bool {
        let is_question = spec.description.is_question(&spec.options);
        *tasks == (0..1)
            && (spec.options.is_planner() || is_question && self.held.question_count() < QUESTIONS)
    }

    /// Starts the walk of garbage collection, a question or a planner at once. Its slot counts as lent from the
    /// start, so it takes nothing from the tasks.
    pub(super) fn start_without_slot(
        &mut self,
        now: Instant,
        range: WaitingRange,
        effects: &mut Vec<Effect>,
    ) {
        let slot = self.capacity.unused_slot();
        self.held.wait_first(range);
        let Some(Started { spec, tasks, attempt, .. }) = self.held.start(slot, 1) else { return };
        // A question names resources only to reach a worker that has them.
        let mut needs = spec.description.clone();
        needs.resources.clear();
        let devices = self.capacity.book(slot, &needs);
        self.capacity.set_lent(slot, true);
        self.balancers.flush_at_once(now);
        effects.push(Effect::Start { slot, spec, tasks, attempt, devices });
    }

    /// Fills the free slots with waiting tasks, in dispatch order.
    pub(super) fn start_tasks(&mut self, effects: &mut Vec<Effect>) {
        while !self.is_full()
            && let Some(range) = self.held.next()
            && let Some(slot) = self.capacity.slot_for(&range.spec.description)
        {
            let piece = self.means.get(&range.spec.job).map_or(1.0, |means| {
                let by_time = PIECE.as_micros() as f64 / means.wall_us.max(1.0);
                by_time.min(PIECE_BYTES / means.output_bytes.max(1.0))
            });
            // Share the waiting tasks among all free slots before giving any slot a large piece.
            let share = self.held.waiting_count().div_ceil(self.free_slot_count().into());
            let limit = match range.spec.options.batch_size {
                0 => (piece as u64).clamp(1, PIECE_TASKS).min(share),
                size => size.into(),
            };
            let Some(started) = self.held.start(slot, limit) else { break };
            let devices = self.capacity.book(slot, &started.spec.description);
            effects.push(Effect::Start {
                slot,
                spec: started.spec,
                tasks: started.tasks,
                attempt: started.attempt,
                devices,
            });
        }
    }

    /// Notifies the balancers of finished tasks. If enough work is waiting, batches the
    /// notifications, which is cheaper for both sides.
    pub(super) fn send_or_batch_completions(
        &mut self,
        now: Instant,
        network: &mut Vec<NetworkEffect>,
    ) {
        if self.freed.is_empty() {
            return;
        }
        let due = *self.free_due.get_or_insert(now + GATHERING);
        let freed: u64 =
            self.freed.values().flat_map(|it| &it.ranges).map(|range| range.task_count).sum();
        // Enough means as many tasks as have finished, on top of those about to start.
        let wanted = freed + u64::from(self.free_slot_count()) + u64::from(self.setting.slot_count);
        let is_busy = self.held.waiting_count() >= wanted;
        let may_wait =
            is_busy && now < due && self.stop_at.is_none() && self.membership.assignment != 0;
        if !may_wait {
            self.send_completions(network);
        }
    }

    /// Notifies the balancers of finished tasks immediately, so that they can dispatch more.
    pub(super) fn send_completions(&mut self, network: &mut Vec<NetworkEffect>) {
        for Freed { busy_us, ranges, cannot_start } in std::mem::take(&mut self.freed).into_values()
        {
            let free = TaskFree {
                worker_incarnation: self.setting.incarnation.0,
                busy_us,
                cannot_start: cannot_start.into(),
                ..TaskFree::default()
            };
            self.balancers.send_all(&encode(&free, &[bytes_of(&ranges)]), network);
        }
        self.free_due = None;
        if self.means.len() > MEANS {
            self.means.clear();
        }
    }
}

/// Adds a task to the last range if it continues that, and else as a new range.
fn extend_ranges(
    ranges: &mut Vec<AttemptRange>,
    job: JobId,
    task: u64,
    attempt: u64,
    state: TaskState,
) {
    let state = state.to_wire();
    match ranges.last_mut() {
        Some(last)
            if last.first_task + last.task_count == task
                && (last.attempt, last.state) == (attempt, state) =>
        {
            last.task_count += 1;
        }
        _ => ranges.push(attempt_range(job, &(task..task + 1), attempt, state)),
    }
}
