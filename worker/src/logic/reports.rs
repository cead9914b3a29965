//! Talks to the masters: registration, status frames and their replies.

use std::ops::Range;

use node::logic::masters::Advice;
use node::logic::network::NetworkEffect;
use node::logic::pace::Stretch;
use node::logic::ranges::{range_of, without};
use node::logic::refusal::Refusal;
use proto::ids::Epoch;
use proto::messages::node::{NodeRegister, NodeRegistered, RingQuery};
use proto::messages::task::{AttemptRange, SegmentCopy, TaskSettled, WorkerStatusReply};
use proto::record::{Envelope, Message, Record, RecordError, encode, set_request_id};
use proto::status::{Role, TaskState, Verdict};
use proto::time::{Duration, Instant};
use proto::wire::bytes_of;

use super::balancers::Membership;
use super::inventory::attempt_range;
use super::results::Outcome;
use super::storing::{SegmentKind, UploadResult};
use super::worker::{Effect, Worker};

/// How long a status frame may go unanswered before the worker tries another master. The death of a
/// leader costs this much on top of the election. A frame that arrives twice counts once.
const FRAME_TIMEOUT: Duration = Duration::from_millis(700);

/// The minimum interval between the partly filled frames of a busy worker. Each frame is a log
/// entry, and one entry per finished process would be too much load for the masters.
pub(super) const FRAME_PAUSE: Duration = Duration::from_millis(50);

/// How long a registration may go unanswered before the worker tries another master. Also the
/// interval between registrations while the group has no balancer.
const REGISTER_TIMEOUT: Duration = Duration::from_millis(1_000);

/// The interval at which a registered worker asks for its balancers again.
const REGISTER_INTERVAL: Duration = Duration::from_secs(10);

/// The same interval if the group has only one balancer. A second may join at any time, and the
/// first may then die.
const SHORT_INTERVAL: Duration = Duration::from_secs(3);

/// The most registrations per second of all workers together, at each of these three intervals.
const URGENT_PER_S: u64 = 1_000;

const REGISTRATIONS_PER_S: u64 = 50;

const SHORT_PER_S: u64 = 300;

/// The longest pause between frames that a master can ask for.
const LONGEST_PAUSE: Duration = Duration::from_secs(15);

impl Worker {
    pub(super) fn on_registered(
        &mut self,
        now: Instant,
        registered: &NodeRegistered,
        balancers: &[u8],
        network: &mut Vec<NetworkEffect>,
    ) {
        self.is_register_pending = false;
        self.last_refusal = None;
        self.masters.set_worker_count(registered.worker_count);
        self.storing.set_worker_count(registered.worker_count);
        self.master_takes_copies = registered.worker_count > 0;
        self.balancers.expected = Stretch::of_group(registered.worker_count);
        self.is_drained = registered.is_drained == 1;
        if self.is_drained {
            self.return_waiting(network);
        }
        let is_moved = registered.index > self.membership.assignment;
        let group = registered.group;
        let assignment = registered.index;
        let epoch = Epoch(registered.epoch);
        if is_moved {
            let before = self.membership;
            self.membership = Membership { group, assignment, epoch };
            self.balancers.leave(now, before, network);
        }
        // Epochs are comparable only within one assignment.
        let is_same = assignment == self.membership.assignment;
        if is_same && epoch > self.membership.epoch {
            self.membership.epoch = epoch;
            self.balancers.flush_at_once(now);
        }
        if is_same {
            // A stale reply from a lagging master would lead back to an older group.
            let addresses = String::from_utf8_lossy(balancers);
            self.balancers.set_addresses(now, &addresses, network);
        }
        // The group may be lost. The sooner the worker finds out which group took over its tasks, the
        // fewer of them start again elsewhere.
        let may_be_lost = is_same && !is_moved && self.balancers.are_all_gone();
        let interval = if self.balancers.is_empty() || may_be_lost {
            self.masters.paced(REGISTER_TIMEOUT, URGENT_PER_S)
        } else if self.balancers.is_short() {
            self.masters.paced(SHORT_INTERVAL, SHORT_PER_S)
        } else {
            self.masters.paced(REGISTER_INTERVAL, REGISTRATIONS_PER_S)
        };
        self.register_due = now + interval;
    }

    /// Handles a refusal: waits if the master is busy, and otherwise tries another master.
    pub(super) fn on_refused(
        &mut self,
        now: Instant,
        record: &Record<'_>,
        network: &mut Vec<NetworkEffect>,
    ) -> Result<(), RecordError> {
        let refusal = Refusal::from_record(record)?;
        match self.masters.refused(now, &refusal, network) {
            Advice::Again(at) if refusal.refused_type == RingQuery::TYPE => {
                self.storing.ring_refused(at);
            }
            Advice::Again(at) if refusal.refused_type == NodeRegister::TYPE => {
                (self.is_register_pending, self.register_due) = (false, at);
            }
            Advice::Again(at) => {
                if self.results.under_way().is_some() {
                    (self.frame_due, self.frame_not_before) = (None, Some(at));
                }
            }
            Advice::Elsewhere => self.frame_due = None,
            Advice::Rejected => {
                self.frame_due = None;
                self.masters.fail(now, network);
            }
        }
        self.last_refusal = Some(refusal.text);
        Ok(())
    }

    /// Sends the next status frame if none is in flight, or resends the current one on a new link.
    pub(super) fn send_frame(&mut self, now: Instant, network: &mut Vec<NetworkEffect>) {
        if self.frame_not_before.is_some_and(|due| now >= due) {
            self.frame_not_before = None;
        }
        // The masters identify frames by the worker's registration.
        let may_send = self.masters.is_connected() && self.membership.assignment != 0;
        if !may_send || self.frame_due.is_some() || self.frame_not_before.is_some() {
            return;
        }
        if self.frame_pause(now).is_some() {
            return;
        }
        let is_new = self.results.under_way().is_none();
        if self.results.next_frame().is_none() && is_new {
            return;
        }
        if is_new {
            self.last_frame = Some(now);
        }
        let request = self.next_request();
        let Some(frame) = self.results.under_way() else { return };
        for record in frame.records(self.setting.incarnation, request) {
            self.masters.send(record, network);
        }
        self.frame_due = Some(now + self.masters.reply_timeout(FRAME_TIMEOUT));
    }

    /// Returns the time until which the next frame waits for more outcomes.
    ///
    /// A worker that is idle or has not reported recently reports immediately, so a lone task never
    /// waits for a timer.
    pub(super) fn frame_pause(&self, now: Instant) -> Option<Instant> {
        let until = self.last_frame? + FRAME_PAUSE;
        let is_busy = self.held.has_work();
        let has_more = is_busy && self.stop_at.is_none();
        let is_little = self.results.under_way().is_none() && !self.results.fills_a_frame();
        (now < until && has_more && is_little).then_some(until)
    }

    pub(super) fn on_acknowledged(
        &mut self,
        now: Instant,
        reply: &WorkerStatusReply,
        refused: &[AttemptRange],
        network: &mut Vec<NetworkEffect>,
    ) {
        if reply.worker_incarnation != self.setting.incarnation.0 {
            return;
        }
        let Some(frame) = self.results.acknowledge(reply.frame) else { return };
        (self.frame_due, self.frame_not_before) = (None, None);
        if reply.pause_ms > 0 && self.stop_at.is_none() {
            // Each segment costs the storage nodes and the masters too, so segments wait as well.
            let until = now + Duration::from_millis(reply.pause_ms.into()).min(LONGEST_PAUSE);
            self.frame_not_before = Some(until);
            self.packing.pause(until);
            self.accounting.pause(until);
        }
        let mut ranges = Vec::new();
        for range in refused {
            let verdict = Verdict::from_wire(range.state).unwrap_or(Verdict::Again);
            ranges.push(AttemptRange { state: verdict.to_wire(), ..*range });
        }
        for outcome in frame.outcomes {
            self.held.settle(outcome.job, &outcome.tasks, outcome.attempt);
            let holes: Vec<Range<u64>> = refused
                .iter()
                .filter(|range| {
                    (range.job_uuid, range.attempt) == (outcome.job.to_wire(), outcome.attempt)
                })
                .map(range_of)
                .collect();
            let accepted = without(outcome.tasks.clone(), &holes);
            let settled = Verdict::Final.to_wire();
            let range = |tasks| attempt_range(outcome.job, tasks, outcome.attempt, settled);
            ranges.extend(accepted.iter().map(range));
            self.account(now, outcome, &accepted);
        }
        if ranges.is_empty() {
            return;
        }
        let worker_incarnation = self.setting.incarnation.0;
        let message = TaskSettled { worker_incarnation, ..TaskSettled::default() };
        self.balancers.send_all(&encode(&message, &[bytes_of(&ranges)]), network);
    }

    /// Queues the accounting of the accepted tasks for the next segment.
    fn account(&mut self, now: Instant, outcome: Outcome, accepted: &[Range<u64>]) {
        if !matches!(outcome.state, TaskState::Done | TaskState::Failed) {
            return;
        }
        let lane = outcome.lane();
        let mut entries = outcome.entries;
        if accepted.first() != Some(&outcome.tasks) {
            let mut pieces = accepted.iter().peekable();
            entries.retain(|entry| {
                while pieces.next_if(|piece| piece.end <= entry.task_index).is_some() {}
                pieces.peek().is_some_and(|piece| piece.contains(&{ entry.task_index }))
            });
        }
        self.accounting.add(now, outcome.job, lane, entries);
    }

    /// Handles the timers for registration, unanswered frames and the master link.
    pub(super) fn tick_masters(&mut self, now: Instant, network: &mut Vec<NetworkEffect>) {
        if self.frame_due.is_some_and(|due| now >= due) {
            self.frame_due = None;
            self.masters.fail(now, network);
        }
        if self.balancers.take_unresponsive() && !self.is_register_pending {
            self.register_due = now;
        }
        if self.masters.is_connected() && now >= self.register_due {
            if self.is_register_pending {
                self.is_register_pending = false;
                self.masters.fail(now, network);
            } else {
                self.is_register_pending = true;
                self.register_due = now + self.masters.reply_timeout(REGISTER_TIMEOUT);
                let registration = self.registration();
                self.masters.send(registration, network);
            }
        }
        self.masters.tick(now, network);
    }

    /// Starts storing the segments that are due, and queues the reports for those that became
    /// durable.
    pub(super) fn store_segments(
        &mut self,
        now: Instant,
        effects: &mut Vec<Effect>,
        network: &mut Vec<NetworkEffect>,
    ) {
        self.storing.tick(now, network);
        let is_busy = self.held.has_work();
        let is_idle = !is_busy && self.held.waiting_count() == 0;
        self.idle_since = is_idle.then(|| self.idle_since.unwrap_or(now));
        loop {
            if let Some(stored) = self.storing.take_stored(now, network) {
                match stored {
                    UploadResult::Durable(SegmentKind::Accounting, stamp, _) => {
                        let segment = self.accounting.stored(stamp);
                        segment.into_iter().for_each(|segment| self.results.add_segment(segment));
                    }
                    UploadResult::Durable(SegmentKind::Outputs(lane), stamp, segment) => {
                        if self.packing.has_stored_call(lane) {
                            // Segments of calls are already rate-limited, so their report need not
                            // wait.
                            self.last_frame = None;
                            self.send_copy(&segment.content, network);
                        }
                        let outcomes = self.packing.stored(lane, stamp);
                        outcomes.into_iter().for_each(|outcome| self.results.add(outcome));
                    }
                    UploadResult::Failed(why) => effects.push(Effect::Warn(format!(
                        "outputs of tasks are not stored yet; retrying: {why}"
                    ))),
                }
            } else if let Some(segment) = self.packing.next_segment(now, self.idle_since) {
                self.storing.store(now, SegmentKind::Outputs(segment.lane), segment, network);
            } else if let Some(segment) = self.accounting.next_segment(now) {
                self.storing.store(now, SegmentKind::Accounting, segment, network);
            } else {
                break;
            }
        }
        if self.masters.is_connected()
            && let Some(query) = self.storing.ring_query(now)
        {
            let mut record = encode(&query, &[]);
            set_request_id(&mut record, self.next_request());
            self.masters.send(record, network);
        }
    }

    /// Lets the master hand a small segment to the client that waits for it.
    fn send_copy(&mut self, content: &[u8], network: &mut Vec<NetworkEffect>) {
        if self.master_takes_copies && content.len() <= SegmentCopy::BYTES {
            self.masters.send(encode(&SegmentCopy::default(), &[content]), network);
        }
    }

    fn registration(&mut self) -> Vec<u8> {
        let register = NodeRegister {
            envelope: Envelope { request_id: self.next_request().0, ..Envelope::default() },
            role: Role::Worker.to_wire(),
            incarnation: self.setting.incarnation.0,
            slot_count: self.setting.slot_count,
            cpu_milli: self.setting.cpu_milli,
            capacity_bytes: self.setting.memory_bytes,
            machine_uuid: self.setting.machine.to_wire(),
            ..NodeRegister::default()
        };
        let setting = &self.setting;
        let parts = [&setting.address, &setting.telemetry_address, &setting.zone];
        encode(&register, &parts.map(|part| part.as_bytes()))
    }
}
