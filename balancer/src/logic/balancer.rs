//! The balancer's state machine: its event handler, its timers and its requests to the masters.

use std::collections::BTreeMap;

use fastrand::Rng;
use node::logic::masters::Masters;
use node::logic::network::{Link, NetworkEffect, NetworkEvent, Peer, Sender};
use proto::access::Reader;
use proto::ids::{Epoch, Incarnation, NodeId, RequestId};
use proto::messages::job::ExplainQuery;
use proto::messages::node::{HeardList, HeardQuery, LeaseRenew, NodeRegister, WorkersSilent};
use proto::messages::session::ErrorReply;
use proto::messages::task::AttemptRange;
use proto::record::{Message, Record, RecordError, encode, set_request_id};
use proto::status::{ErrorCode, Role};
use proto::time::{Duration, Instant};
use proto::wire::{WireUuid, bytes_of, items_of};
use serde::Serialize;

use super::feed::Feed;
use super::group_role::GroupRole;
use super::older_attempts::OlderAttempts;
use super::outcome_query::OutcomeQuery;
use super::preemptions::Preemptions;
use super::stopping::Stopping;
use super::streaks::Streaks;
use super::tasks::Tasks;
use super::worker_queue::WorkerQueue;
use super::workers::Workers;

pub const MASTER_LINK: Link = Link(0);

/// How long a registration may stay unanswered before the balancer tries another master.
const REGISTER_TIMEOUT: Duration = Duration::from_millis(1_000);

/// The maximum number of jobs in a lease renewal. Jobs with the most running tasks come first.
const RUNNING_JOBS: usize = 4_096;

/// A balancer's identity and addresses.
#[derive(Clone, Debug)]
pub struct BalancerParams {
    pub node: NodeId,
    /// The number of times that the balancer was started with its data folder.
    pub incarnation: Incarnation,
    /// The addresses of the masters.
    pub masters: Vec<String>,
    /// The address that workers connect to.
    pub address: String,
    /// The address on which telemetry is published, or empty if there is none.
    pub telemetry_address: String,
    /// The balancer's failure zone.
    pub zone: String,
    /// How long a worker may send nothing before its tasks are dispatched again.
    pub worker_timeout: Duration,
}

/// An input to the state machine.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all values are of the large variant")]
pub enum Event<'a> {
    Network(NetworkEvent<'a>),
    /// A deadline passed.
    Tick,
}

/// The state of the registration with the masters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Registering {
    /// The registration is due at this time.
    Due(Instant),
    /// The registration was sent. The balancer tries another master at this time.
    Sent(RequestId, Instant),
    /// The registration was answered on this connection.
    Done,
}

/// The state machine of a balancer.
#[derive(Debug)]
pub struct Balancer {
    pub(super) setting: BalancerParams,
    pub(super) masters: Masters,
    pub(super) registering: Registering,
    last_request: RequestId,
    pub(super) role: Option<GroupRole>,
    pub(super) feed: Feed,
    pub(super) tasks: Tasks,
    pub(super) workers: Workers,
    pub(super) queue: WorkerQueue,
    /// The epoch for which the queue was built.
    queue_epoch: Epoch,
    pub(super) streaks: Streaks,
    /// The earliest time to judge the streaks of all workers again.
    pub(super) blame_from: Instant,
    pub(super) lost: OutcomeQuery,
    /// True if the last lease reply made this balancer the primary and named an auxiliary.
    pub(super) has_auxiliary: bool,
    /// The current sequence number for attempts dispatched under `attempt_epoch`.
    pub(super) attempt_sequence: u32,
    pub(super) attempt_epoch: Epoch,
    pub(super) replan: Replan,
    /// The time at which workers get the tasks of runs again that they have handed back.
    pub(super) refusals_end: Instant,
    /// True if dispatching was allowed after the last event.
    was_dispatching: bool,
    /// True if a worker has a free slot, so tasks should be recalled from another worker. The
    /// search waits until `recall_from`.
    pub(super) wants_recall: bool,
    pub(super) recall_from: Instant,
    /// When tasks stop waiting for the locations of their inputs.
    pub(super) locality_due: Option<Instant>,
    pub(super) older: OlderAttempts,
    pub(super) preemptions: Preemptions,
    /// The unresponsive workers that keep their tasks in place, and until when.
    pub(super) awaited: BTreeMap<NodeId, Instant>,
    pub(super) stopping: Stopping,
    pub(super) counters: Counters,
}

/// Event counts since the balancer started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Counters {
    /// Tasks dispatched.
    #[serde(rename = "dealt")]
    pub dispatched: u64,
    /// Tasks dispatched to the machine that has most of their input bytes.
    #[serde(rename = "dealt_near")]
    pub dispatched_near: u64,
    /// Tasks dispatched to another machine, because the best one had no free slot.
    #[serde(rename = "dealt_far")]
    pub dispatched_far: u64,
    /// Tasks that returned to the queue for any reason.
    pub requeued: u64,
    /// Tasks whose worker became unresponsive or restarted, or whose dispatch was lost in transit.
    pub asked: u64,
    /// Workers that became unresponsive.
    pub silent_workers: u64,
    /// Ranges that the balancer ordered workers to kill.
    pub kill_orders: u64,
    /// Recalls sent.
    pub recalls: u64,
    /// Stragglers that got a second attempt.
    pub duplicated: u64,
    /// Heartbeats received.
    pub heartbeats: u64,
    /// Leases lost to a newer epoch.
    pub step_downs: u64,
    /// Epochs in which this balancer became the primary.
    pub promotions: u64,
}

impl Balancer {
    /// Creates a balancer that is not connected yet. `random` adds jitter to its retries.
    #[must_use]
    pub fn new(setting: BalancerParams, random: Rng) -> Balancer {
        let masters = Masters::new(MASTER_LINK, setting.masters.clone(), random);
        Balancer {
            workers: Workers::new(setting.worker_timeout),
            queue: WorkerQueue::default(),
            queue_epoch: Epoch(0),
            streaks: Streaks::default(),
            blame_from: Instant(0),
            setting,
            masters,
            registering: Registering::Due(Instant(0)),
            last_request: RequestId(0),
            role: None,
            feed: Feed::default(),
            tasks: Tasks::default(),
            lost: OutcomeQuery::default(),
            has_auxiliary: false,
            attempt_sequence: 0,
            attempt_epoch: Epoch(0),
            replan: Replan::Nothing,
            refusals_end: Instant(0),
            was_dispatching: false,
            wants_recall: false,
            recall_from: Instant(0),
            locality_due: None,
            older: OlderAttempts::default(),
            preemptions: Preemptions::default(),
            awaited: BTreeMap::new(),
            stopping: Stopping::default(),
            counters: Counters::default(),
        }
    }

    /// Handles one event and appends the resulting effects.
    pub fn handle(&mut self, now: Instant, event: Event<'_>, effects: &mut Vec<NetworkEffect>) {
        self.workers.excuse_lag(now);
        if let Event::Network(event) = event {
            self.on_network(now, event, effects);
        }
        self.tick(now, effects);
        let may_dispatch = self.may_dispatch(now);
        if may_dispatch && !self.was_dispatching {
            self.replan = Replan::Everyone;
        }
        if let Some(role) = self.role.as_ref().filter(|it| it.epoch != self.queue_epoch) {
            // The epoch decides which workers accept tasks.
            self.queue_epoch = role.epoch;
            self.tasks.index.changed.extend(self.workers.nodes());
        }
        self.update_queue();
        self.was_dispatching = may_dispatch;
        let orders = self.older.take_orders(now, &self.tasks);
        if may_dispatch {
            for (worker, orders) in orders.into_iter().filter(|it| self.workers.knows_group(it.0)) {
                effects.extend(
                    self.workers.get(worker).map(|it| it.notice(self.queue_epoch, &orders)),
                );
            }
            self.dispatch(now, effects);
        }
    }

    /// Returns when to call [`Balancer::handle`] with [`Event::Tick`] if no other event arrives.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        let silence = self.workers.next_deadline();
        let grace = self.role.as_ref().and_then(GroupRole::grace_deadline);
        let moved = self.tasks.moved_deadline();
        let mut deadlines = vec![self.masters.next_deadline(), silence, grace, moved];
        deadlines.push(self.tasks.delay_ends.first().map(|(end, _)| *end));
        if self.was_dispatching {
            deadlines.push(self.wants_recall.then_some(self.recall_from));
            deadlines.push(self.locality_due);
        }
        if self.masters.is_connected() {
            match self.registering {
                Registering::Due(at) | Registering::Sent(_, at) => deadlines.push(Some(at)),
                Registering::Done => {
                    deadlines.push(self.role.as_ref().map(GroupRole::renew_deadline));
                    deadlines.push(self.feed.next_deadline());
                    if self.was_dispatching {
                        let more = self.tasks.has_questions() || self.workers.has_questions();
                        deadlines.push(self.lost.next_deadline(more));
                    }
                }
            }
        }
        deadlines.into_iter().flatten().min()
    }

    /// Returns true while this balancer holds the group's lease.
    #[must_use]
    pub fn is_primary(&self, now: Instant) -> bool {
        self.role.as_ref().is_some_and(|role| role.holds_lease(now))
    }

    /// Returns the balancer's group and the newest known epoch, or `None` before registration.
    #[must_use]
    pub fn group(&self) -> Option<(u64, Epoch)> {
        self.role.as_ref().map(|role| (role.group, role.epoch))
    }

    /// Returns the jobs and tasks of the group.
    #[must_use]
    pub fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    /// Returns the number of known workers in the group.
    #[must_use]
    pub fn worker_count(&self) -> usize {
        self.workers.count()
    }

    /// Returns the number of workers that sent a message within the worker timeout.
    #[must_use]
    pub fn reachable_count(&self) -> usize {
        self.workers.reachable_count()
    }

    /// Returns the total number of slots of the reachable workers.
    #[must_use]
    pub fn slot_count(&self) -> u32 {
        self.workers.slot_count()
    }

    /// Returns the event counts since the start.
    #[must_use]
    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// Returns the known addresses of the masters.
    #[must_use]
    pub fn masters(&self) -> &[String] {
        self.masters.addresses()
    }

    /// True if this balancer is the primary and its group has an auxiliary.
    #[must_use]
    pub fn has_auxiliary(&self) -> bool {
        self.has_auxiliary
    }

    /// Checks the whole state and panics if an invariant is broken.
    pub fn check_invariants(&self) {
        self.tasks.check_invariants();
        assert!(
            !self.was_dispatching || self.role.is_some(),
            "a balancer without a group dispatches"
        );
        assert!(
            !self.was_dispatching || self.replan == Replan::Nothing,
            "what changed was not planned for"
        );
    }

    /// Returns true if this balancer may dispatch, recall and kill tasks and query outcomes. It
    /// must hold the lease and know every grant that an earlier primary had.
    pub(super) fn may_dispatch(&self, now: Instant) -> bool {
        let holder = self.role.as_ref().filter(|role| role.holds_lease(now));
        holder.is_some_and(|role| self.feed.reaches(role.known_from()))
    }

    fn next_request(&mut self) -> RequestId {
        self.last_request = self.last_request.next();
        self.last_request
    }

    fn on_network(
        &mut self,
        now: Instant,
        event: NetworkEvent<'_>,
        effects: &mut Vec<NetworkEffect>,
    ) {
        match event {
            NetworkEvent::Connected { link: MASTER_LINK, masters, .. } => {
                self.masters.connected(now, &masters);
                self.registering = Registering::Due(now);
                self.feed.disconnected();
                self.lost.disconnected();
                if let Some(role) = &mut self.role {
                    role.disconnected();
                }
            }
            NetworkEvent::Masters { link: MASTER_LINK, masters } => self.masters.learn(&masters),
            NetworkEvent::Refused { link: MASTER_LINK, code, text } => {
                if code == ErrorCode::NotAllowed {
                    tracing::warn!(text, "a master refuses this balancer");
                }
                self.masters.fail(now, effects);
            }
            NetworkEvent::Record { sender, record } => {
                // Treat a malformed record as lost in transit.
                let _ = self.on_record(now, &sender, &record, effects);
            }
            NetworkEvent::Joined { sender, format, .. } if sender.role == Role::Worker => {
                self.workers.joined(sender.node, format);
            }
            NetworkEvent::Gone { sender } => self.workers.disconnected(sender.node, sender.peer),
            NetworkEvent::Overflowing { peer } => self.workers.overflowing(peer),
            NetworkEvent::Connected { .. }
            | NetworkEvent::Masters { .. }
            | NetworkEvent::Refused { .. }
            | NetworkEvent::Joined { .. } => {}
        }
    }

    fn on_record(
        &mut self,
        now: Instant,
        sender: &Sender,
        record: &Record<'_>,
        effects: &mut Vec<NetworkEffect>,
    ) -> Result<(), RecordError> {
        match sender.peer {
            Peer::Link(MASTER_LINK) => self.on_master_record(now, record, effects),
            Peer::Link(_) => Ok(()),
            Peer::Inbound(peer) if sender.role == Role::Worker => {
                self.on_worker_record(now, sender, peer, record, effects)
            }
            Peer::Inbound(_) if record.message_type() == ExplainQuery::TYPE => {
                let reply = self.explain_reply(now, Reader::of(sender.permit), record)?;
                effects.push(NetworkEffect::Send { to: sender.peer, record: reply });
                Ok(())
            }
            Peer::Inbound(_) if record.message_type() == HeardQuery::TYPE => {
                let (query, [asked]) = record.open::<HeardQuery, 1>()?;
                let mut heard = items_of::<WireUuid>(asked).unwrap_or_default().to_vec();
                heard.retain(|worker| self.workers.is_heard(now, (*worker).into()));
                let wanted = if query.wants_statuses == 1 { HeardQuery::STATUSES } else { 0 };
                let workers =
                    heard.iter().take(wanted).filter_map(|it| self.workers.get((*it).into()));
                let statuses = workers.map(|it| &it.status[..]).collect::<Vec<_>>().join(&b'\n');
                let mut mixing = heard.clone();
                mixing
                    .retain(|it| self.workers.get((*it).into()).is_some_and(|it| it.mixes_people));
                let separates_people = self.workers.separates_people.into();
                let list = HeardList { separates_people, ..HeardList::default() };
                let mut reply = encode(&list, &[bytes_of(&heard), &statuses, bytes_of(&mixing)]);
                set_request_id(&mut reply, record.request_id());
                effects.push(NetworkEffect::Send { to: sender.peer, record: reply });
                Ok(())
            }
            Peer::Inbound(_) => {
                refuse(sender, record, effects);
                Ok(())
            }
        }
    }

    /// Does the work that is due: links, registration, lease, feed, queries and worker timeouts.
    pub(super) fn tick(&mut self, now: Instant, effects: &mut Vec<NetworkEffect>) {
        for worker in self.workers.expire_unresponsive(now) {
            self.counters.silent_workers += u64::from(self.workers.is_ours(worker));
            self.older.silent(now, worker, &self.tasks);
            self.on_unresponsive(now, worker);
            self.queue.update(worker, None);
        }
        self.give_up_tasks_in_place(now);
        let feed = &self.feed;
        let is_known = |role: &GroupRole| feed.reaches(role.known_from().max(role.held_back()));
        let known = self.workers.recently_seen(now);
        if self.role.as_mut().is_some_and(|role| role.end_grace(now, is_known(role), known)) {
            self.tasks.end_doubt(now);
            self.replan = Replan::Everyone;
        }
        // A worker answers a new epoch with its task list at once, not with its next heartbeat.
        if let Some(epoch) = self.role.as_mut().and_then(GroupRole::take_announcement) {
            let ours = self.workers.nodes().into_iter().filter(|&node| self.workers.is_ours(node));
            effects
                .extend(ours.filter_map(|node| Some(self.workers.get(node)?.notice(epoch, &[]))));
        }
        let is_primary = self.role.as_ref().is_some_and(GroupRole::is_primary);
        if self.tasks.end_moved(now, is_primary) {
            self.replan = Replan::Everyone;
        }
        if self.tasks.end_delays(now) {
            self.replan = Replan::Everyone;
        }
        self.end_refusals(now);
        self.end_doubt_in_place(now);
        let is_unanswered = match self.registering {
            Registering::Sent(_, until) => now >= until,
            Registering::Due(_) => false,
            Registering::Done => self.role.as_ref().is_some_and(|role| role.is_unanswered(now)),
        };
        if self.masters.is_connected() && is_unanswered {
            self.masters.fail(now, effects);
        }
        self.masters.tick(now, effects);
        if !self.masters.is_connected() {
            return;
        }
        match self.registering {
            Registering::Due(at) if now >= at => self.register(now, effects),
            Registering::Due(_) | Registering::Sent(..) => {}
            Registering::Done => self.ask(now, effects),
        }
    }

    pub(super) fn register(&mut self, now: Instant, effects: &mut Vec<NetworkEffect>) {
        let request = self.next_request();
        self.registering = Registering::Sent(request, now + REGISTER_TIMEOUT);
        let register = NodeRegister {
            role: Role::Balancer.to_wire(),
            incarnation: self.setting.incarnation.0,
            ..NodeRegister::default()
        };
        let address = &self.setting.address;
        let telemetry = &self.setting.telemetry_address;
        let parts = [address.as_bytes(), telemetry.as_bytes(), self.setting.zone.as_bytes()];
        self.send_master(encode(&register, &parts), request, effects);
    }

    /// Sends the requests that are due to the masters: lease renewal, feed pull and outcome query.
    fn ask(&mut self, now: Instant, effects: &mut Vec<NetworkEffect>) {
        let request = self.next_request();
        let may_dispatch = self.may_dispatch(now);
        let Some(role) = &mut self.role else { return };
        if role.renew(now, request) {
            let renewal = self.renewal(now);
            self.send_master(renewal, request, effects);
            if may_dispatch {
                self.report_gone_workers(now, effects);
            }
        }
        let Some(role) = &self.role else { return };
        let group = role.group;
        let epoch = role.epoch;
        let request = self.next_request();
        let incarnation = self.setting.incarnation;
        if let Some(pull) = self.feed.pull(now, group, incarnation, request) {
            self.masters.send(pull, effects);
        }
        let request = self.next_request();
        let tasks = &self.tasks;
        let workers = &self.workers;
        let next = |limit| tasks.questions(limit).or_else(|| workers.questions(limit));
        if may_dispatch && let Some(question) = self.lost.ask(now, group, epoch, request, next) {
            self.masters.send(question, effects);
        }
    }

    /// Reports workers that are gone to the masters.
    fn report_gone_workers(&mut self, now: Instant, effects: &mut Vec<NetworkEffect>) {
        let mut gone = self.workers.take_gone(now);
        gone.retain(|worker| !self.may_have_tasks_in_place(worker.worker_uuid.into()));
        if gone.is_empty() {
            return;
        }
        let Some(role) = self.role.as_ref() else { return };
        let group = role.group;
        let epoch = role.epoch.0;
        let unresponsive = WorkersSilent { group, epoch, ..WorkersSilent::default() };
        self.masters.send(encode(&unresponsive, &[bytes_of(&gone)]), effects);
    }

    fn renewal(&mut self, now: Instant) -> Vec<u8> {
        if let Some(role) = self.role.as_ref()
            && self.may_dispatch(now)
            && let Some(counted) = role.last_count
        {
            // A group that has taken over workers must know how many.
            let index = self.feed.after().min(role.counted_index);
            let knows_all = self.workers.recently_seen(now).count() as u64 >= counted.count;
            self.stopping.advance(now, index, knows_all);
        }
        let stopping = self.stopping.report(now, &self.workers);
        let running =
            self.workers.running_counts(&self.tasks).into_iter().filter_map(|(id, count)| {
                // Tasks may have ended since the heartbeats.
                let job = self.tasks.job(id)?;
                let task_count = count.min(job.busy_count());
                (task_count > 0).then(|| AttemptRange {
                    first_task: job.large_busy_count(job.dispatched.keys().copied()),
                    job_uuid: id.to_wire(),
                    task_count,
                    ..AttemptRange::default()
                })
            });
        let mut running: Vec<AttemptRange> = running.collect();
        let dispatched_count =
            self.tasks.jobs().map(|(_, job)| job.busy_count()).fold(0, u64::saturating_add);
        running.sort_by_key(|range| std::cmp::Reverse(range.task_count));
        running.truncate(RUNNING_JOBS);
        let count = |workers: usize| u32::try_from(workers).unwrap_or(u32::MAX);
        let renew = LeaseRenew {
            group: self.role.as_ref().map_or(0, |role| role.group),
            incarnation: self.setting.incarnation.0,
            epoch: self.role.as_ref().map_or(0, GroupRole::asked_epoch),
            worker_count: count(self.workers.count()),
            reachable_count: count(self.workers.reachable_count()),
            slot_count: self.workers.slot_count(),
            dispatched_count,
            ..self.stopping.coverage(now)
        };
        encode(&renew, &[bytes_of(&running), bytes_of(&stopping)])
    }

    fn send_master(
        &self,
        mut record: Vec<u8>,
        request: RequestId,
        effects: &mut Vec<NetworkEffect>,
    ) {
        set_request_id(&mut record, request);
        self.masters.send(record, effects);
    }
}

/// Sends an error reply for a record that balancers do not handle.
pub(super) fn refuse(sender: &Sender, record: &Record<'_>, effects: &mut Vec<NetworkEffect>) {
    if record.message_type() == ErrorReply::TYPE {
        return;
    }
    let refusal = ErrorReply {
        code: ErrorCode::UnknownType.to_wire(),
        refused_type: record.message_type(),
        ..ErrorReply::default()
    };
    let text = "this is a balancer: ask one of the masters that its hello_reply names";
    let mut reply = encode(&refusal, &[text.as_bytes(), b""]);
    set_request_id(&mut reply, record.request_id());
    effects.push(NetworkEffect::Send { to: sender.peer, record: reply });
}

/// The workers whose share may have changed since the last plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Replan {
    /// No worker.
    Nothing,
    /// One worker.
    Worker(NodeId),
    /// Possibly all workers.
    Everyone,
}

impl Replan {
    pub(super) fn and_worker(self, worker: NodeId) -> Replan {
        match self {
            Replan::Nothing => Replan::Worker(worker),
            Replan::Worker(other) if other == worker => self,
            _ => Replan::Everyone,
        }
    }
}
