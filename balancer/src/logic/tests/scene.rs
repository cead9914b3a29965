//! A test harness that plays the masters and workers of one balancer.

use std::collections::BTreeMap;
use std::ops::Range;

use fastrand::Rng;
use node::logic::network::{
    Identity, Link, NetworkEffect, NetworkEvent, NetworkLimits, Peer, RoutingId, Sender,
};
use node::logic::sessions::{Sessions, Source};
use proto::description::{FullDescription, JobDescription, Options, Program, Runtime, Start};
use proto::ids::{ClusterId, Incarnation, JobId, LogIndex, NodeId, RequestId, TaskIndex};
use proto::messages::job::JobSubmit;
use proto::messages::node::{
    FeedBatch, FeedItem, FeedPull, LeaseRenew, LeaseReply, NodeRegister, NodeRegistered,
    RangesUnfinished,
};
use proto::messages::session::ErrorReply;
use proto::messages::task::{
    AttemptRange, TaskFree, TaskRecall, TaskReturned, TaskSettled, WorkerHeartbeat,
    WorkerHeartbeatReply, WorkerRequest,
};
use proto::record::{Message, Records, encode, set_request_id};
use proto::status::{ErrorCode, FeedKind, Role, TaskState, Verdict};
use proto::time::{Duration, Instant};
use proto::wire::{bytes_of, items_of};

use crate::logic::balancer::{Balancer, BalancerParams, Event, MASTER_LINK};

const CLUSTER: ClusterId = ClusterId(0xc1);

const BALANCER: NodeId = NodeId(0xba);

/// A dispatch as a worker receives it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SentDispatch {
    pub(super) worker: NodeId,
    pub(super) job: JobId,
    pub(super) tasks: Range<u64>,
    pub(super) attempt: u64,
    pub(super) number: u64,
}

impl SentDispatch {
    pub(super) fn count(&self) -> u64 {
        self.tasks.end - self.tasks.start
    }
}

/// Returns the start and end of each dispatch's task range.
pub(super) fn tasks_of(dispatches: &[SentDispatch]) -> Vec<(u64, u64)> {
    dispatches.iter().map(|dispatch| (dispatch.tasks.start, dispatch.tasks.end)).collect()
}

/// Decodes a record and its request ID, if the record has type `T`.
pub(super) fn read<T: Message>(record: &[u8]) -> Option<(RequestId, T)> {
    let record = Records::of(record).next()?.ok()?;
    let message = (record.message_type() == T::TYPE).then(|| record.read::<T>().ok())??;
    Some((record.request_id(), message))
}

/// Returns the ranges of a record that has them as its only variable part.
pub(super) fn ranges_in<T: Message>(record: &[u8]) -> Vec<AttemptRange> {
    let record = Records::of(record).next().unwrap().unwrap();
    let (_, [ranges]) = record.open::<T, 1>().unwrap();
    items_of::<AttemptRange>(ranges).unwrap().to_vec()
}

pub(super) fn range(job: JobId, tasks: Range<u64>, attempt: u64) -> AttemptRange {
    AttemptRange {
        job_uuid: job.to_wire(),
        first_task: tasks.start,
        task_count: tasks.end - tasks.start,
        attempt,
        state: TaskState::Running.to_wire(),
    }
}

pub(super) fn grant(job: JobId, index: u64, tasks: Range<u64>) -> FeedItem {
    FeedItem {
        index,
        kind: FeedKind::Grant.to_wire(),
        job_uuid: job.to_wire(),
        first_task: tasks.start,
        task_count: tasks.end - tasks.start,
        ..FeedItem::default()
    }
}

pub(super) fn ended(job: JobId, index: u64) -> FeedItem {
    FeedItem {
        index,
        kind: FeedKind::JobEnded.to_wire(),
        job_uuid: job.to_wire(),
        ..FeedItem::default()
    }
}

/// Returns a job in its simplest form, without a description.
pub(super) fn job_record(task_count: u64) -> Vec<u8> {
    encode(&JobSubmit { task_count, ..JobSubmit::default() }, &[b"#!/bin/true", b"", b""])
}

/// Returns a job whose tasks need several CPUs.
pub(super) fn wide_job_record(task_count: u64, cpu_milli: u32) -> Vec<u8> {
    command_record(task_count, |job, _| job.cpu_milli = cpu_milli)
}

/// Returns a job with `--in-place`.
pub(super) fn in_place_job_record(task_count: u64) -> Vec<u8> {
    command_record(task_count, |_, options| options.start = Start::InPlace(b"/shared".to_vec()))
}

fn command_record(
    task_count: u64,
    change: impl FnOnce(&mut JobDescription, &mut Options),
) -> Vec<u8> {
    let mut job =
        JobDescription::new(Runtime::Command { program: Program::Inline, arguments: Vec::new() });
    let mut options = Options::default();
    change(&mut job, &mut options);
    let submit = JobSubmit { task_count, ..JobSubmit::default() };
    encode(&submit, &[b"#!/bin/true", b"", &FullDescription::new(job, &options).encode().unwrap()])
}

pub(super) fn setting(incarnation: u64) -> BalancerParams {
    BalancerParams {
        worker_timeout: Duration::from_secs(3),
        node: BALANCER,
        incarnation: Incarnation(incarnation),
        masters: vec!["tcp://10.0.0.1:1".into(), "tcp://10.0.0.2:1".into()],
        address: "tcp://10.0.0.9:1".into(),
        telemetry_address: String::new(),
        zone: String::new(),
    }
}

pub(super) fn master() -> Sender {
    Sender {
        peer: Peer::Link(MASTER_LINK),
        node: NodeId(0xaa),
        role: Role::Master,
        incarnation: Incarnation(1),
        permit: None,
    }
}

/// A source of handles for inbound connections, which tests cannot construct directly.
#[derive(Debug)]
pub(super) struct Acceptor {
    sessions: Sessions,
    opened: u64,
    nodes: BTreeMap<Peer, NodeId>,
}

impl Acceptor {
    pub(super) fn new() -> Acceptor {
        let sessions = Sessions::new(identity(BALANCER, Role::Balancer, 1), NetworkLimits::NODE);
        Acceptor { sessions, opened: 0, nodes: BTreeMap::new() }
    }

    /// Opens a new connection from a node.
    pub(super) fn open(&mut self, node: NodeId, role: Role, incarnation: u64) -> Sender {
        self.opened += 1;
        let now = Instant(1);
        let mut other = Sessions::new(identity(node, role, incarnation), NetworkLimits::NODE);
        // Each `Open` increments the generation.
        for _ in 0..self.opened {
            let address = "tcp://10.0.0.9:1".into();
            let _ = other.perform(now, NetworkEffect::Open { link: Link(1), address });
        }
        let mut joined = None;
        while let Some((_, frame)) = other.take_frame() {
            let id = RoutingId::of(node);
            let source = Source::Bound(id.as_bytes());
            self.sessions.receive(now, source, &frame, &mut |event| {
                if let NetworkEvent::Joined { sender, .. } = event {
                    joined = Some(sender);
                }
            });
        }
        let sender = joined.expect("a hello that is accepted");
        self.nodes.insert(sender.peer, node);
        sender
    }

    /// Returns the node at the other end of a current or past connection.
    pub(super) fn node_of(&self, peer: Peer) -> NodeId {
        self.nodes[&peer]
    }
}

fn identity(node: NodeId, role: Role, incarnation: u64) -> Identity {
    Identity {
        node,
        role,
        cluster: CLUSTER,
        incarnation: Incarnation(incarnation),
        version: "1".into(),
        address: String::new(),
    }
}

pub(super) struct Scene {
    pub(super) now: Instant,
    pub(super) balancer: Balancer,
    pub(super) effects: Vec<NetworkEffect>,
    /// The values that the leader sends in each lease reply.
    pub(super) epoch: u64,
    pub(super) is_primary: u8,
    pub(super) feed_index: u64,
    /// The group's worker count in the log, or 0 if the leader reports none.
    pub(super) worker_count: u64,
    door: Acceptor,
}

impl Scene {
    pub(super) fn new() -> Scene {
        Scene {
            now: Instant(1_000_000),
            balancer: Balancer::new(setting(1), Rng::with_seed(3)),
            effects: Vec::new(),
            epoch: 1,
            is_primary: 1,
            feed_index: 5,
            worker_count: 0,
            door: Acceptor::new(),
        }
    }

    /// Returns a primary that has read an empty feed.
    pub(super) fn primary(epoch: u64) -> Scene {
        let scene = Scene::with_role(epoch, 1);
        assert!(scene.balancer.is_primary(scene.now));
        scene
    }

    /// Returns an auxiliary that has read an empty feed.
    pub(super) fn auxiliary() -> Scene {
        Scene::with_role(1, 0)
    }

    fn with_role(epoch: u64, is_primary: u8) -> Scene {
        let mut scene = Scene::new();
        scene.connect();
        scene.register(epoch, is_primary);
        scene.lease(epoch, is_primary, 5);
        let request = scene.pull().0;
        scene.batch(request, 5, 1, None, &[], &[]);
        scene
    }

    pub(super) fn event(&mut self, event: NetworkEvent<'_>) {
        self.balancer.handle(self.now, Event::Network(event), &mut self.effects);
        self.balancer.check_invariants();
    }

    pub(super) fn tick(&mut self) {
        self.balancer.handle(self.now, Event::Tick, &mut self.effects);
        self.balancer.check_invariants();
    }

    /// Advances time, with a tick at each deadline.
    pub(super) fn wait(&mut self, span: Duration) {
        let until = self.now + span;
        let mut ticks = 0;
        while let Some(due) = self.balancer.next_deadline().filter(|due| *due <= until) {
            self.now = self.now.max(due);
            self.tick();
            ticks += 1;
            assert!(ticks < 1_000, "it turns in place: {:?}", self.balancer.next_deadline());
        }
        self.now = until;
        self.tick();
    }

    /// Advances time while the leader answers each renewal.
    pub(super) fn wait_renewing(&mut self, span: Duration) {
        let until = self.now + span;
        while self.now < until {
            self.wait(Duration::from_millis(50));
            if self.to_masters::<LeaseRenew>().is_some() {
                self.answer_lease();
            }
        }
    }

    pub(super) fn explain(&self, job: JobId, task: u64) -> Option<proto::status::Reason> {
        let reasons = self.balancer.explain_tasks(self.now, job, Some(TaskIndex(task)));
        reasons.first().map(|it| it.reason)
    }

    // The masters.

    fn receive_from_master(&mut self, mut record: Vec<u8>, request: RequestId) {
        set_request_id(&mut record, request);
        let record = Records::of(&record).next().unwrap().unwrap();
        self.event(NetworkEvent::Record { sender: master(), record });
    }

    /// Has a master accept the link.
    pub(super) fn connect(&mut self) {
        self.tick();
        self.event(NetworkEvent::Connected {
            link: MASTER_LINK,
            sender: master(),
            cluster: CLUSTER,
            applied_index: LogIndex(5),
            revived_index: Default::default(),
            window: 64,
            masters: "tcp://10.0.0.1:1,tcp://10.0.0.2:1".into(),
            again: false,
        });
    }

    pub(super) fn register(&mut self, epoch: u64, is_primary: u8) {
        self.role((5, 1), epoch, is_primary);
    }

    /// Answers the registration with a seat's log index and group.
    pub(super) fn role(&mut self, (index, group): (u64, u64), epoch: u64, is_primary: u8) {
        let (request, register) = self.to_masters::<NodeRegister>().expect("a registration");
        assert_eq!(register.role, Role::Balancer.to_wire());
        self.effects.clear();
        let registered =
            NodeRegistered { index, group, epoch, is_primary, ..NodeRegistered::default() };
        self.receive_from_master(encode(&registered, &[b""]), request);
    }

    pub(super) fn lease(&mut self, epoch: u64, is_primary: u8, feed_index: u64) {
        (self.epoch, self.is_primary, self.feed_index) = (epoch, is_primary, feed_index);
        self.answer_lease();
    }

    /// Answers the newest renewal and discards the earlier ones.
    pub(super) fn answer_lease(&mut self) {
        let (request, _) = self.to_masters::<LeaseRenew>().expect("a renewal");
        self.forget::<LeaseRenew>();
        self.lease_reply(request, self.epoch, self.is_primary, self.feed_index);
    }

    pub(super) fn lease_reply(
        &mut self,
        request: RequestId,
        epoch: u64,
        is_primary: u8,
        feed_index: u64,
    ) {
        let reply = LeaseReply {
            epoch,
            is_primary,
            lease_ms: 900,
            feed_index,
            group_worker_count: self.worker_count,
            ..LeaseReply::default()
        };
        self.receive_from_master(encode(&reply, &[]), request);
    }

    /// Removes the outstanding pull from the sent records and returns it.
    pub(super) fn pull(&mut self) -> (RequestId, FeedPull) {
        let pull = self.to_masters::<FeedPull>().expect("a pull");
        self.forget::<FeedPull>();
        pull
    }

    /// Answers the outstanding pull.
    pub(super) fn feed(&mut self, up_to: u64, items: &[FeedItem], jobs: &[Vec<u8>]) {
        let (request, _) = self.pull();
        self.batch(request, up_to, 0, None, items, jobs);
    }

    pub(super) fn batch(
        &mut self,
        request: RequestId,
        up_to_index: u64,
        is_complete: u8,
        resume: Option<(JobId, u64)>,
        items: &[FeedItem],
        jobs: &[Vec<u8>],
    ) {
        let (next_job, next_task) = resume.unwrap_or_default();
        let batch = FeedBatch {
            group: 1,
            up_to_index,
            is_complete,
            next_job_uuid: next_job.to_wire(),
            next_task,
            ..FeedBatch::default()
        };
        self.receive_from_master(encode(&batch, &[bytes_of(items), &jobs.concat()]), request);
    }

    /// Answers an outcome query. The ranges in `again` have no outcome.
    pub(super) fn outcomes(&mut self, request: RequestId, again: &[AttemptRange]) {
        self.forget::<proto::messages::node::RangesLost>();
        self.receive_from_master(encode(&RangesUnfinished::default(), &[bytes_of(again)]), request);
    }

    pub(super) fn refuse_request(&mut self, request: RequestId, code: ErrorCode, instead: &str) {
        self.effects.clear();
        let refusal = ErrorReply { code: code.to_wire(), ..ErrorReply::default() };
        self.receive_from_master(encode(&refusal, &[b"", instead.as_bytes()]), request);
    }

    fn sent_to_masters(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.effects.iter().filter_map(|effect| match effect {
            NetworkEffect::Send { to: Peer::Link(MASTER_LINK), record } => Some(record),
            _ => None,
        })
    }

    /// Returns the types of the records sent to the masters.
    pub(super) fn types_to_masters(&self) -> Vec<u8> {
        self.sent_to_masters().map(|record| record[0]).collect()
    }

    /// Returns the newest record of type `T` sent to the masters.
    pub(super) fn to_masters<T: Message>(&self) -> Option<(RequestId, T)> {
        self.sent_to_masters().filter_map(|record| read::<T>(record)).last()
    }

    /// Removes the sent records of type `T`, and returns the newest with its ranges.
    pub(super) fn asked_with_ranges<T: Message>(
        &mut self,
    ) -> Option<(RequestId, T, Vec<AttemptRange>)> {
        let found = self.sent_to_masters().filter(|record| record[0] == T::TYPE).last()?.clone();
        self.forget::<T>();
        let (request, message) = read::<T>(&found)?;
        Some((request, message, ranges_in::<T>(&found)))
    }

    fn forget<T: Message>(&mut self) {
        self.effects.retain(|effect| match effect {
            NetworkEffect::Send { record, .. } => record[0] != T::TYPE,
            _ => true,
        });
    }

    /// Returns true if the link to the master was closed.
    pub(super) fn closed(&self) -> bool {
        self.effects.iter().any(|effect| matches!(effect, NetworkEffect::Close { .. }))
    }

    // The workers.

    /// Opens a new connection from a worker.
    pub(super) fn worker(&mut self, number: u128, incarnation: u64) -> Sender {
        self.door.open(NodeId(0x10 + number), Role::Worker, incarnation)
    }

    /// Opens a connection from a client.
    pub(super) fn client(&mut self, number: u128) -> Sender {
        self.door.open(NodeId(0xc0 + number), Role::Client, 1)
    }

    pub(super) fn receive_from_worker(&mut self, sender: &Sender, record: &[u8]) {
        let record = Records::of(record).next().unwrap().unwrap();
        self.event(NetworkEvent::Record { sender: *sender, record });
    }

    pub(super) fn heartbeat(
        &mut self,
        sender: &Sender,
        slots: u32,
        echo: u64,
        ranges: &[AttemptRange],
    ) {
        let heartbeat = WorkerHeartbeat { dispatch_echo: echo, ..self.beat(sender, slots) };
        self.receive_from_worker(sender, &encode(&heartbeat, &[bytes_of(ranges)]));
    }

    /// Returns the heartbeat of a worker in group 1 that accepts tasks and has seen no dispatch.
    pub(super) fn beat(&self, sender: &Sender, slots: u32) -> WorkerHeartbeat {
        WorkerHeartbeat {
            worker_incarnation: sender.incarnation.0,
            assignment: 7,
            epoch: self.epoch,
            slot_count: slots,
            cpu_milli: 1_000 * u64::from(slots),
            memory_bytes: 1 << 30,
            group: 1,
            ..WorkerHeartbeat::default()
        }
    }

    /// Returns the epoch, assignment and last dispatch from the last reply to a worker's heartbeat.
    pub(super) fn answer_to(&self, worker: &Sender) -> Option<(u64, u64, u64)> {
        self.effects.iter().rev().find_map(|effect| match effect {
            NetworkEffect::Send { to, record } if *to == worker.peer => {
                let (_, it) = read::<WorkerHeartbeatReply>(record)?;
                Some((it.epoch, it.assignment, it.last_dispatch))
            }
            _ => None,
        })
    }

    pub(super) fn free(&mut self, sender: &Sender, busy_us: u64, ranges: &[AttemptRange]) {
        let free = TaskFree { busy_us, ..TaskFree::default() };
        let done = |range: &AttemptRange| match TaskState::from_wire(range.state) {
            Some(TaskState::Running) => AttemptRange { state: TaskState::Done.to_wire(), ..*range },
            _ => *range,
        };
        let ranges: Vec<AttemptRange> = ranges.iter().map(done).collect();
        self.receive_from_worker(sender, &encode(&free, &[bytes_of(&ranges)]));
    }

    pub(super) fn settled(&mut self, sender: &Sender, ranges: &[AttemptRange], verdict: Verdict) {
        let judged = |range: &AttemptRange| AttemptRange { state: verdict.to_wire(), ..*range };
        let ranges: Vec<AttemptRange> = ranges.iter().map(judged).collect();
        self.receive_from_worker(sender, &encode(&TaskSettled::default(), &[bytes_of(&ranges)]));
    }

    pub(super) fn returned(&mut self, sender: &Sender, ranges: &[AttemptRange]) {
        self.receive_from_worker(sender, &encode(&TaskReturned::default(), &[bytes_of(ranges)]));
    }

    /// Returns the dispatches since the last call.
    pub(super) fn dispatches(&mut self) -> Vec<SentDispatch> {
        let turn = |record: &Vec<u8>| {
            let (_, request) = read::<WorkerRequest>(record)?;
            Some((request.job_uuid, request))
        };
        let mut dispatches = Vec::new();
        for effect in &self.effects {
            let NetworkEffect::Send { to, record } = effect else { continue };
            let Some((job, request)) = turn(record) else { continue };
            let worker = self.door.node_of(*to);
            dispatches.push(SentDispatch {
                worker,
                job: job.into(),
                tasks: request.first_task..request.first_task + request.task_count,
                attempt: request.attempt,
                number: request.dispatch,
            });
        }
        self.forget::<WorkerRequest>();
        dispatches
    }

    /// Returns the orders sent to a worker since the last call.
    pub(super) fn orders(&mut self, worker: &Sender) -> Vec<AttemptRange> {
        let mut orders = Vec::new();
        for effect in &self.effects {
            if let NetworkEffect::Send { to, record } = effect
                && *to == worker.peer
                && record[0] == WorkerHeartbeatReply::TYPE
            {
                orders.extend(ranges_in::<WorkerHeartbeatReply>(record));
            }
        }
        self.forget::<WorkerHeartbeatReply>();
        orders
    }

    /// Returns the recall sent since the last call.
    pub(super) fn recall(&mut self) -> Option<(NodeId, Vec<AttemptRange>)> {
        let found = self.effects.iter().find_map(|effect| match effect {
            NetworkEffect::Send { to, record } if record[0] == TaskRecall::TYPE => {
                Some((self.door.node_of(*to), ranges_in::<TaskRecall>(record)))
            }
            _ => None,
        });
        self.forget::<TaskRecall>();
        found
    }
}
