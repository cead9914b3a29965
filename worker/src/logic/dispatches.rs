//! Handles dispatches, recalls and kill orders from balancers, and returns tasks to them.

use std::collections::BTreeSet;

use node::logic::network::{Link, NetworkEffect, Peer};
use node::logic::ranges::range_of;
use node::logic::refusal::Refusal;
use proto::access::OwnerId;
use proto::description::{DEFAULT_GRACE, LAST_SAVE_TIME, Runtime};
use proto::ids::{Epoch, FileId, JobId};
use proto::limits;
use proto::messages::task::{AttemptRange, TaskReturned, WorkerRequest};
use proto::record::{Message, Record, RecordError, encode};
use proto::status::{Cause, ErrorCode, Order, TaskState};
use proto::time::{Duration, Instant};
use proto::wire::bytes_of;

use super::inventory::{Started, WaitingRange, attempt_range};
use super::job::JobSpec;
use super::packing::OUTPUT_BYTES;
use super::results::Outcome;
use super::storing::SegmentKind;
use super::worker::{Effect, STOP_TIMEOUT, Worker};

/// The exit code of a task whose program could not be started, as in shells.
pub const EXIT_NOT_STARTED: i32 = 127;

impl Worker {
    /// Handles a dispatch: queues its tasks, returns them, or refuses them with a reason.
    pub(super) fn on_dispatch(
        &mut self,
        now: Instant,
        link: Link,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
        network: &mut Vec<NetworkEffect>,
    ) -> Result<(), RecordError> {
        let (request, parts) = record.open::<WorkerRequest, 3>()?;
        let job: JobId = request.job_uuid.into();
        let end = request.first_task.checked_add(request.task_count);
        let end = end.filter(|&end| request.task_count > 0 && end <= request.job_task_count);
        let Some(end) = end.filter(|&end| end <= limits::TASKS_PER_JOB) else {
            let text = "the dispatched tasks are not tasks of the job";
            refuse(link, record, ErrorCode::Invalid, text.into(), network);
            return Ok(());
        };
        let tasks = request.first_task..end;
        let range = attempt_range(job, &tasks, request.attempt, 0);
        // Epochs are comparable only within one assignment. A sender with epoch 0 gets the epoch
        // error regardless of its assignment.
        let is_meant = request.worker_incarnation == self.setting.incarnation.0
            && request.assignment == self.membership.assignment
            && request.group == self.membership.group;
        if (is_meant || request.epoch == 0) && Epoch(request.epoch) < self.membership.epoch {
            let found = { request.epoch };
            let epoch = self.membership.epoch;
            let text = format!("epoch {found} is over: this worker has seen epoch {epoch}");
            refuse(link, record, ErrorCode::OldEpoch, text, network);
            self.send_returned(link, &[range], network);
            return Ok(());
        }
        if !is_meant {
            if request.assignment > self.membership.assignment {
                // The masters have moved this worker, and their reply is in flight or was lost.
                self.register_due = now;
            }
            self.send_returned(link, &[range], network);
            return Ok(());
        }
        self.membership.epoch = Epoch(request.epoch);
        let spec = JobSpec::of(&request, parts);
        let is_walk =
            spec.as_ref().is_ok_and(|it| matches!(it.description.runtime, Runtime::LiveSet { .. }));
        let is_refusing = if is_walk { self.is_leaving() } else { self.is_refusing() };
        if is_refusing || self.held.holds(job, &tasks, request.attempt) {
            self.send_returned(link, &[range], network);
            return Ok(());
        }
        let attempt = request.attempt;
        let assignment = request.assignment;
        match spec {
            Ok(spec) if is_walk || self.needs_no_slot(&spec, &tasks) => {
                self.start_without_slot(
                    now,
                    WaitingRange { spec, tasks, attempt, assignment },
                    effects,
                );
            }
            Ok(spec) if self.capacity.holds(&spec.description) => {
                self.held.wait(WaitingRange { spec, tasks, attempt, assignment });
            }
            Ok(_) => self.send_returned(link, &[range], network),
            Err(error) => {
                // Dispatching the tasks again would not help, so they all fail now.
                effects.push(Effect::Warn(format!("job {job} cannot be executed here: {error}")));
                let state = TaskState::Failed;
                self.held.add_ended(job, tasks.clone(), attempt, assignment);
                let freed = AttemptRange { state: state.to_wire(), ..range };
                self.freed.entry(job).or_default().ranges.push(freed);
                self.results.add(Outcome {
                    job,
                    tasks,
                    attempt: request.attempt,
                    state,
                    exit_code: EXIT_NOT_STARTED,
                    cause: Cause::NotStarted,
                    has_notice: false,
                    segment: FileId(0),
                    stored_round: u64::MAX,
                    owner: OwnerId::NONE,
                    replica_count: 0,
                    entries: Vec::new(),
                });
            }
        }
        Ok(())
    }

    fn send_returned(
        &mut self,
        link: Link,
        ranges: &[AttemptRange],
        network: &mut Vec<NetworkEffect>,
    ) {
        if !ranges.is_empty() {
            let record = self.returned(ranges);
            network.push(NetworkEffect::Send { to: Peer::Link(link), record });
        }
    }

    /// Returns tasks that will not start here to all balancers.
    pub(super) fn return_to_all(
        &mut self,
        ranges: &[AttemptRange],
        network: &mut Vec<NetworkEffect>,
    ) {
        if !ranges.is_empty() {
            let record = self.returned(ranges);
            self.balancers.send_all(&record, network);
        }
    }

    /// Encodes returned ranges. The balancers may then dispatch nothing here until the next heartbeat.
    fn returned(&mut self, ranges: &[AttemptRange]) -> Vec<u8> {
        self.balancers.hurry();
        let worker_incarnation = self.setting.incarnation.0;
        encode(&TaskReturned { worker_incarnation, ..TaskReturned::default() }, &[bytes_of(ranges)])
    }

    /// Returns all waiting tasks to the balancers.
    pub(super) fn return_waiting(&mut self, network: &mut Vec<NetworkEffect>) {
        let waiting = self.held.recall_all();
        let range =
            |range: &WaitingRange| attempt_range(range.spec.job, &range.tasks, range.attempt, 0);
        let returned: Vec<AttemptRange> = waiting.iter().map(range).collect();
        self.return_to_all(&returned, network);
    }

    /// Returns the waiting tasks of these ranges to the balancer on `link`.
    pub(super) fn give_back(
        &mut self,
        link: Link,
        ranges: &[AttemptRange],
        network: &mut Vec<NetworkEffect>,
    ) {
        let mut returned = Vec::new();
        for range in ranges {
            let job = range.job_uuid.into();
            let pieces = self.held.recall(job, &range_of(range), range.attempt);
            returned.extend(pieces.iter().map(|piece| attempt_range(job, piece, range.attempt, 0)));
        }
        self.send_returned(link, &returned, network);
    }

    /// Executes the orders of a heartbeat reply. Finished tasks that await acknowledgement
    /// stay, because their outcome may be the first.
    pub(super) fn obey(
        &mut self,
        now: Instant,
        orders: &[AttemptRange],
        effects: &mut Vec<Effect>,
        network: &mut Vec<NetworkEffect>,
    ) {
        self.interruptions
            .order_wait(now, orders.iter().filter(|it| it.state == Order::Wait.to_wire()));
        let kills =
            orders.iter().filter(|range| Order::from_wire(range.state) == Some(Order::Kill));
        let is_killed = |outcome: &Outcome| {
            kills.clone().any(|range| {
                (range.job_uuid, range.attempt) == (outcome.job.to_wire(), outcome.attempt)
                    && range_of(range).contains(&outcome.tasks.start)
            })
        };
        if kills.clone().next().is_some() {
            self.end_waits(is_killed);
        }
        let mut thinned_jobs = BTreeSet::new();
        for range in kills {
            let job = range.job_uuid.into();
            let tasks = range_of(range);
            if !self.held.recall(job, &tasks, range.attempt).is_empty() {
                thinned_jobs.insert(job);
            }
            let slots = self.held.kill(job, &tasks, range.attempt);
            effects.extend(slots.into_iter().map(|slot| Effect::Cancel { slot }));
        }
        // A batch with a gap would start in two slots, and a limit has counted one.
        let may_have_gap = |range: &WaitingRange| {
            range.spec.runs_in_batches() && thinned_jobs.contains(&range.spec.job)
        };
        if !thinned_jobs.is_empty() && self.held.waiting().any(may_have_gap) {
            self.return_waiting(network);
        }
        for range in orders {
            let job = range.job_uuid.into();
            match Order::from_wire(range.state) {
                Some(Order::Requeue) => {
                    let is_selected = |started: &Started| {
                        (started.spec.job, started.attempt) == (job, range.attempt)
                            && range_of(range).contains(&started.tasks.start)
                    };
                    self.requeue(is_selected, effects, network);
                }
                Some(Order::TimeLimit) => {
                    let limit = Duration(range.first_task);
                    let slots = self.held.set_time_limit(job, limit);
                    effects
                        .extend(slots.into_iter().map(|slot| Effect::SetTimeLimit { slot, limit }));
                }
                _ => {}
            }
        }
    }

    /// Gives up the outputs of cancelled attempts that storage has no room for. They still wait for storage that
    /// is away, unless they keep this worker from other tasks.
    fn end_waits(&mut self, is_killed: impl Fn(&Outcome) -> bool) {
        let gives_way = |outcome: &Outcome| match self.waits.get(&outcome.first_attempt()) {
            // An attempt that has ended as cancelled never waits for room, so that is old news.
            Some(wait) if wait.is_for_room => outcome.cause != Cause::Cancelled,
            Some(_) => self.is_short_of_space,
            None => false,
        };
        self.packing.drop_uploads(|outcome| gives_way(outcome) && is_killed(outcome));
        let needs_memory = self.packing.bytes() >= OUTPUT_BYTES && self.storing.trouble().is_some();
        if self.storing.waits_for_room() || needs_memory {
            self.drop_outputs(Cause::Cancelled, is_killed);
        }
    }

    /// Stops the tasks of the selected slots, which then go back to the balancers.
    pub(super) fn requeue(
        &mut self,
        is_selected: impl Fn(&Started) -> bool,
        effects: &mut Vec<Effect>,
        network: &mut Vec<NetworkEffect>,
    ) {
        let slots = self.held.requeue(is_selected);
        if !slots.is_empty() {
            // They would take the slots that are meant for a higher priority.
            self.return_waiting(network);
        }
        effects.extend(slots.into_iter().map(|slot| Effect::Requeue { slot }));
    }

    /// Reports some tasks that wait for a segment as lost.
    pub(super) fn drop_outputs(&mut self, cause: Cause, is_selected: impl Fn(&Outcome) -> bool) {
        let dropped = self.packing.drop_outputs(cause, is_selected);
        dropped.into_iter().for_each(|outcome| self.results.add(outcome));
        self.storing.abandon(|kind| match kind {
            SegmentKind::Outputs(lane) => !self.packing.is_storing(lane),
            SegmentKind::Accounting => false,
        });
    }

    /// Begins the shutdown: returns waiting tasks and cancels running ones.
    pub(super) fn stop(
        &mut self,
        now: Instant,
        effects: &mut Vec<Effect>,
        network: &mut Vec<NetworkEffect>,
    ) {
        if self.stop_at.is_some() {
            return;
        }
        let options = self.held.slots().map(|(_, started)| &started.spec.options);
        let saving = options.filter(|options| options.autosaves);
        let times = saving.map(|options| options.grace.unwrap_or(DEFAULT_GRACE) + LAST_SAVE_TIME);
        self.stop_at = Some(now + times.max().unwrap_or(DEFAULT_GRACE) + STOP_TIMEOUT);
        self.frame_not_before = None;
        self.accounting.flush_at_once();
        self.packing.flush_at_once();
        self.return_waiting(network);
        effects.extend(self.held.slots().map(|(slot, _)| Effect::Cancel { slot }));
    }
}

fn refuse(
    link: Link,
    record: &Record<'_>,
    code: ErrorCode,
    text: String,
    network: &mut Vec<NetworkEffect>,
) {
    let refusal = Refusal::new(code, WorkerRequest::TYPE, text).to_record(record.request_id());
    network.push(NetworkEffect::Send { to: Peer::Link(link), record: refusal });
}
