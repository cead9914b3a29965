//! Handles messages from workers: inventories, ended tasks and returned tasks.
//!
//! The balancer trusts a worker's inventory. It adopts listed tasks that it did not know about, and
//! treats dispatched tasks that are missing as lost in transit. Only the masters know if an outcome
//! is *final*.

use std::collections::{BTreeMap, BTreeSet};

use node::logic::network::{Inbound, NetworkEffect, Sender};
use node::logic::range_set::RangeSet;
use node::logic::ranges::range_of;
use proto::ids::{Epoch, JobId, NodeId};
use proto::messages::session::ErrorReply;
use proto::messages::task::{
    AttemptRange, LocalityReply, NearRange, TaskFree, TaskReturned, TaskSettled, WorkerHeartbeat,
    WorkerHeartbeatReply, WorkerResources,
};
use proto::messages::telemetry::TelemetryStatus;
use proto::record::{Message, Record, RecordError, encode};
use proto::status::{ErrorCode, Order, TaskState, Verdict};
use proto::time::Instant;
use proto::wire::{bytes_of, items_of};

use super::amounts::Amounts;
use super::balancer::{Balancer, Replan, refuse};
use super::dispatched_ranges::is_busy;
use super::locality::Locality;
use super::tasks::attempt_range;
use super::trials::RunEnd;
use super::workers::HeartbeatOrigin;
use super::{DispatchState, DispatchedRange};

/// The maximum number of kill orders in one reply (about 64 KiB). The reply to the next heartbeat
/// carries the rest.
const ORDERS: usize = 1_000;

/// The number of failures from which failed tasks count for a job's mean time. The quick failures of
/// a sick worker would make it prefetch, and fail, many more.
const MEASURED_FAILURES: u64 = 100;

impl Balancer {
    pub(super) fn on_worker_record(
        &mut self,
        now: Instant,
        sender: &Sender,
        peer: Inbound,
        record: &Record<'_>,
        effects: &mut Vec<NetworkEffect>,
    ) -> Result<(), RecordError> {
        let worker = sender.node;
        self.workers.heard(worker, now);
        self.tasks.index.changed.insert(worker);
        match record.message_type() {
            WorkerHeartbeat::TYPE => {
                let (heartbeat, [ranges]) = record.open::<WorkerHeartbeat, 1>()?;
                let ranges = items_of::<AttemptRange>(ranges).unwrap_or_default();
                self.on_heartbeat(now, sender, peer, &heartbeat, ranges, effects);
            }
            WorkerResources::TYPE => {
                let (_, [resources]) = record.open::<WorkerResources, 1>()?;
                let resources = items_of(resources).unwrap_or_default().iter().copied();
                if self.workers.set_resources(worker, Amounts::of(resources)) {
                    self.replan = self.replan.and_worker(worker);
                }
            }
            TelemetryStatus::TYPE => {
                self.workers.set_status(worker, record.open::<TelemetryStatus, 1>()?.1[0]);
            }
            TaskFree::TYPE => {
                let (free, [ranges]) = record.open::<TaskFree, 1>()?;
                self.on_free(now, worker, &free, items_of(ranges).unwrap_or_default());
            }
            TaskSettled::TYPE => {
                let (_, [ranges]) = record.open::<TaskSettled, 1>()?;
                for range in items_of::<AttemptRange>(ranges).unwrap_or_default() {
                    match Verdict::from_wire(range.state) {
                        Some(Verdict::Final) => {
                            self.kill_losers(now, worker, range, effects);
                            self.tasks.settle_final(range.job_uuid.into(), &range_of(range));
                        }
                        Some(Verdict::Again) => self.on_retry(now, worker, range),
                        Some(Verdict::Larger) => {
                            self.tasks.enlarge(range.job_uuid.into(), &range_of(range));
                            self.on_again(range);
                        }
                        Some(Verdict::LostBefore) | None => {}
                    }
                }
            }
            TaskReturned::TYPE => {
                let (_, [ranges]) = record.open::<TaskReturned, 1>()?;
                if !self.workers.recall_answered(now, worker) {
                    // The worker rejected the tasks, and its next heartbeat gives the reason. Pause
                    // it until then, or the same tasks would bounce back and forth.
                    self.workers.pause(worker);
                }
                items_of::<AttemptRange>(ranges).unwrap_or_default().iter().for_each(|range| {
                    self.on_again(range);
                });
            }
            LocalityReply::TYPE => {
                let (reply, [ranges]) = record.open::<LocalityReply, 1>()?;
                self.on_locality(&reply, items_of::<NearRange>(ranges).unwrap_or_default());
            }
            ErrorReply::TYPE => {
                let (error, _) = record.open::<ErrorReply, 2>()?;
                if ErrorCode::from_wire(error.code) == Some(ErrorCode::OldEpoch) {
                    // The worker has seen a newer epoch. Its next inventory omits the refused
                    // tasks.
                    self.step_down(now);
                }
                self.workers.pause(worker);
            }
            _ => refuse(sender, record, effects),
        }
        Ok(())
    }

    /// Requeues a range. Returns false if another attempt has taken its place.
    fn on_again(&mut self, range: &AttemptRange) -> bool {
        let is_requeued = self.tasks.again(range.job_uuid.into(), &range_of(range), range.attempt);
        if is_requeued {
            self.requeued(range.task_count);
        }
        is_requeued
    }

    /// Requeues a range whose attempt has ended, for another worker than this one.
    fn on_retry(&mut self, now: Instant, worker: NodeId, range: &AttemptRange) {
        if self.on_again(range)
            && !self.workers.is_leaving(worker)
            && let Some(job) = self.tasks.jobs.get_mut(&range.job_uuid.into())
        {
            job.trials.note_failure(worker, range_of(range));
            self.tasks.delay_retry(now, range.job_uuid.into(), &range_of(range));
        }
    }

    fn on_heartbeat(
        &mut self,
        now: Instant,
        sender: &Sender,
        peer: Inbound,
        heartbeat: &WorkerHeartbeat,
        ranges: &[AttemptRange],
        effects: &mut Vec<NetworkEffect>,
    ) {
        self.counters.heartbeats += 1;
        let worker = sender.node;
        let owner = sender.permit.map(|permit| permit.owner).unwrap_or_default();
        let origin = self.workers.take_heartbeat(now, worker, peer, owner, heartbeat);
        if !matches!(origin, HeartbeatOrigin::Refused) {
            self.awaited.remove(&worker);
        }
        if matches!(origin, HeartbeatOrigin::NewConnection | HeartbeatOrigin::Restarted) {
            self.stopping.reset_dispatch_number(worker);
        }
        match origin {
            HeartbeatOrigin::Refused => return,
            HeartbeatOrigin::Known => {}
            // No message from the previous connection can arrive after this heartbeat.
            HeartbeatOrigin::NewConnection => self.tasks.reset_dispatch_numbers(worker),
            HeartbeatOrigin::Restarted => {
                self.give_up(worker);
                self.pardon(worker);
            }
        }
        self.replan = self.replan.and_worker(worker);
        // Ignore the inventory of another group's worker, and do not send it this group's epoch.
        let knows_group = self.workers.knows_group(worker);
        let mut orders = Vec::new();
        if knows_group {
            let foreign_count = usize::try_from(heartbeat.foreign_count).unwrap_or(usize::MAX);
            let own = ranges.split_at(ranges.len().saturating_sub(foreign_count));
            self.workers.note_running(now, worker, own.0, &self.tasks);
            if self.may_dispatch(now) {
                // Before the inventory, which then records the first attempts as twins.
                self.duplicate_stragglers(now, worker, effects);
            }
            self.tasks.limits.listed(worker, |job| {
                let of_job = ranges.iter().filter(|range| range.job_uuid == job.to_wire());
                of_job
                    .filter(|range| is_busy(range))
                    .fold(0, |sum, range| range.task_count.saturating_add(sum))
            });
            self.stopping.listed(worker, heartbeat.dispatch_echo, own, &self.tasks, &self.workers);
            let listed;
            (listed, orders) = self.take_inventory(now, worker, own);
            if self.may_dispatch(now) {
                self.preemptions.prune(&self.tasks, &self.workers);
                orders.extend(self.preemptions.orders_for(worker));
                orders.extend(self.time_limits(worker));
            }
            self.tasks.index.changed.insert(worker);
            self.older.listed(now, worker, ranges, &self.tasks);
            self.miss(worker, heartbeat.dispatch_echo, &listed);
            let is_ours = self.workers.is_ours(worker) && heartbeat.slot_count > 0;
            if is_ours && let Some(role) = self.role.as_mut() {
                role.listed(now, worker, Epoch(heartbeat.epoch));
            }
        }
        let epoch = self.role.as_ref().filter(|role| knows_group && role.holds_lease(now));
        let reply = WorkerHeartbeatReply {
            epoch: epoch.map_or(0, |role| role.epoch.0),
            last_dispatch: self.workers.get(worker).map_or(0, |worker| worker.last_dispatch),
            assignment: epoch.map_or(0, |_| heartbeat.assignment),
            stretch_ms: self.workers.stretch().to_wire(),
            ..WorkerHeartbeatReply::default()
        };
        let record = encode(&reply, &[bytes_of(&orders)]);
        effects.push(NetworkEffect::Send { to: sender.peer, record });
    }

    /// Returns the present time limits of the jobs that a worker runs. They are repeated with each
    /// heartbeat, so no change is missed, whichever balancer has dispatched a task.
    fn time_limits(&self, worker: NodeId) -> impl Iterator<Item = AttemptRange> {
        let known = if self.workers.reads(worker, 5) { self.workers.get(worker) } else { None };
        let jobs = BTreeSet::from_iter(known.into_iter().flat_map(|known| &known.running));
        jobs.into_iter().filter_map(|id| {
            Some(AttemptRange {
                job_uuid: id.to_wire(),
                first_task: self.tasks.job(*id)?.time_limit?.as_micros(),
                state: Order::TimeLimit.to_wire(),
                ..AttemptRange::default()
            })
        })
    }

    /// Adopts the ranges that a worker lists: this group's ranges, and foreign ranges whose range has
    /// moved here. Returns the listed tasks by job and attempt, and the kill orders.
    fn take_inventory(
        &mut self,
        now: Instant,
        worker: NodeId,
        (own, foreign): (&[AttemptRange], &[AttemptRange]),
    ) -> (BTreeMap<(JobId, u64), RangeSet>, Vec<AttemptRange>) {
        let may_order = self.may_dispatch(now);
        let mut listed: BTreeMap<(JobId, u64), RangeSet> = BTreeMap::new();
        let mut orders = Vec::new();
        let mut others = Vec::new();
        let foreign = foreign.iter().map(|range| (range, false));
        for (range, is_own) in own.iter().map(|range| (range, true)).chain(foreign) {
            let job = range.job_uuid.into();
            let tasks = range_of(range);
            listed.entry((job, range.attempt)).or_default().insert(tasks.clone());
            let stage = if is_busy(range) { DispatchState::Busy } else { DispatchState::Free };
            let mut pieces = vec![tasks.clone()];
            if !is_own {
                let [here, elsewhere] = self.tasks.granted_of(job, &tasks);
                pieces = here;
                if stage == DispatchState::Busy {
                    others.extend(
                        elsewhere.iter().map(|tasks| attempt_range(job, tasks, range.attempt)),
                    );
                }
            }
            let mut superseded = Vec::new();
            for piece in pieces {
                let end = piece.end;
                let attempt = range.attempt;
                let held = DispatchedRange {
                    end,
                    attempt,
                    worker,
                    dispatch: 0,
                    stage,
                    locality: Locality::Any,
                };
                let rest = self.tasks.adopt(job, &piece, held, TaskState::from_wire(range.state));
                superseded.extend(rest.superseded);
                others.extend(rest.twins.iter().map(|tasks| attempt_range(job, tasks, attempt)));
            }
            // Do not kill ended tasks: the masters decide which outcome came first. But if the
            // job has ended or they are cancelled, the worker may drop outputs that wait for storage.
            if stage != DispatchState::Busy
                && let Some(job) = self.tasks.job(job)
            {
                superseded = job.cancelled.within(&tasks);
            }
            if may_order && orders.len() < ORDERS {
                orders.extend(superseded.iter().map(|piece| AttemptRange {
                    state: Order::Kill.to_wire(),
                    ..attempt_range(job, piece, range.attempt)
                }));
            }
        }
        let tasks = &self.tasks;
        let over = self.workers.set_foreign(worker, others, |job| tasks.job(job).is_some());
        if may_order {
            let capacity = ORDERS.saturating_sub(orders.len());
            let kill =
                |range: &AttemptRange| AttemptRange { state: Order::Kill.to_wire(), ..*range };
            orders.extend(over.iter().take(capacity).map(kill));
        }
        self.counters.kill_orders += orders.len() as u64;
        (listed, orders)
    }

    /// Finds tasks that were dispatched up to sequence number `echo` but are not listed, and queues
    /// them for a query to the masters. Either the dispatch or the worker's report was lost.
    fn miss(&mut self, worker: NodeId, echo: u64, listed: &BTreeMap<(JobId, u64), RangeSet>) {
        for (job, tasks, dispatched) in self.tasks.held_by(worker) {
            if dispatched.dispatch > echo || matches!(dispatched.stage, DispatchState::Asked(_)) {
                continue;
            }
            let known = listed.get(&(job, dispatched.attempt));
            let missing = known.map_or_else(|| vec![tasks.clone()], |known| known.missing(&tasks));
            for piece in missing {
                self.counters.asked += piece.end - piece.start;
                self.tasks.question(worker, job, &piece, dispatched.attempt, TaskState::Returned);
            }
        }
    }

    /// Treats all tasks of an unresponsive or restarted worker as lost, unless the masters have
    /// their outcomes.
    pub(super) fn give_up(&mut self, worker: NodeId) {
        self.tasks.limits.listed(worker, |_| 0);
        let is_awaited = self.awaited.contains_key(&worker);
        for (job, tasks, dispatched) in self.tasks.held_by(worker) {
            if is_awaited && self.is_in_place(job) {
                continue;
            }
            if !matches!(dispatched.stage, DispatchState::Asked(_)) {
                self.counters.asked += tasks.end - tasks.start;
            }
            self.tasks.question(worker, job, &tasks, dispatched.attempt, TaskState::Lost);
        }
    }

    fn on_free(&mut self, now: Instant, worker: NodeId, free: &TaskFree, ranges: &[AttemptRange]) {
        let total = ranges.iter().fold(0u64, |sum, range| sum.saturating_add(range.task_count));
        self.replan = self.replan.and_worker(worker);
        let mut is_measure = false;
        for range in ranges {
            let id = range.job_uuid.into();
            let freed = self.tasks.free(id, &range_of(range), range.attempt);
            if freed < range.task_count {
                self.workers.foreign_ended(worker, range);
            }
            let Some(job) = self.tasks.jobs.get_mut(&id) else { continue };
            let end = match TaskState::from_wire(range.state) {
                Some(TaskState::Done) => RunEnd::Done,
                // The task needs more memory, which says nothing about its worker.
                Some(TaskState::Queued) => continue,
                Some(TaskState::Returned) if free.cannot_start == 1 => RunEnd::NotStarted,
                Some(TaskState::Returned) => {
                    job.refused_by.insert(worker);
                    continue;
                }
                _ if !job.cancelled.within(&range_of(range)).is_empty() => continue,
                _ => RunEnd::Failed,
            };
            if end == RunEnd::Done {
                self.tasks.makers.note(id, range_of(range), worker);
            }
            if end == RunEnd::Done
                && let Some(stragglers) = job.stragglers.as_mut()
            {
                stragglers.measure(free.busy_us as f64 / total as f64, freed);
            }
            is_measure |= end == RunEnd::Done || job.trials.failed_count() >= MEASURED_FAILURES;
            // An attempt that was killed, or that a stop interrupted, says nothing about its worker.
            if freed > 0 && (end == RunEnd::Done || !self.workers.is_leaving(worker)) {
                job.trials.compare(worker, end, range_of(range));
                self.record_end(now, worker, id, end, freed);
            }
        }
        // All ranges in one record belong to the same job.
        if is_measure
            && let Some(range) = ranges.first()
            && self.tasks.measure(range.job_uuid.into(), free.busy_us as f64 / total as f64)
        {
            self.replan = Replan::Everyone;
        }
    }
}
