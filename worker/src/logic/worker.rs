//! The worker's state machine: its events, its effects and its timers.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use client::logic::rings::read_ring;
use fastrand::Rng;
use node::logic::masters::Masters;
use node::logic::network::{Link, NetworkEffect, NetworkEvent, Peer};
use proto::ids::{ClusterId, Epoch, Incarnation, JobId, MachineId, NodeId, RequestId, TaskIndex};
use proto::messages::node::{NodeRegistered, RingReply};
use proto::messages::session::ErrorReply;
use proto::messages::task::{
    AttemptRange, TaskRecall, WorkerHeartbeatReply, WorkerRequest, WorkerStatusReply,
};
use proto::record::{Message, Record, RecordError};
use proto::segment::Output;
use proto::status::{Cause, ErrorCode, TaskState};
use proto::time::{Duration, Instant};
use proto::wire::items_of;

use super::accounting::Accounting;
use super::balancers::{Balancers, Heartbeat, Membership};
use super::capacity;
use super::capacity::{Capacity, DeviceVariables, Offer};
use super::interruptions::{Interruptions, Tenure};
use super::inventory::{Started, TaskInventory};
use super::job::JobSpec;
use super::packing::{OUTPUT_BYTES, OutputPacker};
use super::patience::Wait;
use super::results::{AttemptId, RESULT_BYTES, Results};
use super::storing::{SegmentKind, SegmentUploads};

pub(super) const MASTER_LINK: Link = Link(0);

/// Why a worker takes no tasks.
pub(super) const FULL_DISK: &str =
    "the disk of its data folder is full or read-only: it begins no tasks";

/// The maximum number of ranges that a worker holds. It keeps a heartbeat below a megabyte.
pub(super) const HELD_RANGES: usize = 20_000;

/// The maximum number of jobs whose averages are kept.
pub(super) const MEANS: usize = 20_000;

/// How long a stopping worker tries to deliver its results after its last task has ended.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The fixed parameters of a worker.
#[derive(Clone, Debug)]
pub struct WorkerParams {
    pub node: NodeId,
    /// The number of times that the worker was started with its data folder.
    pub incarnation: Incarnation,
    /// The cluster that the data folder belongs to; nil before the first contact.
    pub cluster: ClusterId,
    /// The addresses of the masters.
    pub masters: Vec<String>,
    /// The address that the worker listens on.
    pub address: String,
    /// The address that telemetry is published on, or empty.
    pub telemetry_address: String,
    /// The failure zone.
    pub zone: String,
    /// The machine that the worker runs on; nil if unknown.
    pub machine: MachineId,
    /// The number of tasks that run at a time.
    pub slot_count: u32,
    /// The thousandths of a CPU that all tasks together may use.
    pub cpu_milli: u64,
    /// The bytes of memory that all tasks together may use.
    pub memory_bytes: u64,
    /// The named resources.
    pub offer: Offer,
    /// The setting in which the worker runs.
    pub tenure: Tenure,
    /// True if the worker takes only the masters' own jobs.
    pub is_for_upkeep: bool,
    /// True if the tasks of one person cannot read those of another, or the worker's key.
    pub can_separate_people: bool,
}

/// The result of one execution of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskEnd {
    /// The slot that executed the task.
    pub slot: u32,
    pub task: TaskIndex,
    /// Done, failed or lost. Returned means that another worker may do better: with the cause
    /// `not_started` this one cannot start the program, and without a cause it does not see the
    /// folder of `--in-place`.
    pub state: TaskState,
    /// The exit code, or the negated signal number if a signal ended the task.
    pub exit_code: i32,
    /// The reason, if the state alone does not explain it.
    pub cause: Cause,
    /// True if the worker has added a notice to the standard error of a done task.
    pub has_notice: bool,
    /// The start time, in microseconds since 1970.
    pub start_unix_us: u64,
    /// The run time.
    pub wall: Duration,
    /// The CPU time used.
    pub cpu: Duration,
    /// The peak resident memory, in bytes.
    pub peak_memory_bytes: u64,
    /// The outputs: either packed, within the limits for one task, or files of their own in storage.
    pub outputs: Vec<Output>,
    /// The lowest stamp of the durable outputs; `u64::MAX` if there are none.
    pub stored_round: u64,
    /// The number for [`Event::Uploaded`], if some of those files are not durable yet.
    pub upload: Option<u64>,
}

/// An input to the state machine.
#[derive(Debug)]
pub enum Event<'a> {
    Network(NetworkEvent<'a>),
    /// Tasks have ended. The tasks of each slot are in index order.
    Ended {
        /// The results of the tasks.
        ends: Vec<TaskEnd>,
        /// The cancelled slots that will not start their remaining tasks.
        given_up: Vec<u32>,
    },
    /// One of [`Worker::awaited_uploads`] has ended.
    Uploaded {
        upload: u64,
        /// The lowest stamp of its files; `None` if one could not be stored.
        stamp: Option<u64>,
        /// The outputs that were not known yet at the task's end.
        outputs: Vec<Output>,
    },
    /// The state of the large outputs of ended attempts, once a second.
    Deliveries {
        /// The attempts that wait for storage.
        waits: BTreeMap<AttemptId, Wait>,
        /// The stamps of durable outputs, which rise with each round of garbage collection.
        stamps: BTreeMap<AttemptId, u64>,
    },
    /// Only this worker cannot reach storage, so others must do the tasks that wait for a segment.
    CutOff,
    /// A task is running much longer than its predecessors, so the rest of its piece was taken back
    /// from the slot.
    TakenBack {
        /// The slot, which continues the long task.
        slot: u32,
        /// The tasks that were taken back.
        tasks: Range<u64>,
    },
    /// A task has started or stopped waiting for other tasks, which may use its slot in the
    /// meantime.
    Lent {
        /// The task's slot.
        slot: u32,
        /// True while the task waits.
        is_lent: bool,
    },
    /// The worker has found out which tasks were running when earlier incarnations died.
    Crashed {
        /// The tasks, in any order.
        tasks: Vec<AttemptId>,
    },
    /// The disk became too full to start tasks or read-only, or can be used again.
    Space {
        /// True if the disk cannot be used.
        is_short: bool,
    },
    /// The worker has a scheduled stop.
    Leaves {
        /// The time of the stop.
        at: Instant,
    },
    /// A job's owner wants these running tasks back in the queue.
    Requeued {
        /// `None` for all jobs.
        job: Option<JobId>,
        tasks: Vec<Range<u64>>,
    },
    /// An admin says that the masters have drained or resumed this worker.
    Reminded,
    /// The worker has published this status, a JSON object.
    Published(String),
    /// A deadline has passed.
    Tick,
    /// The worker has got a stop signal, which may have reached its tasks too. [`Event::Stop`]
    /// follows.
    Signalled,
    /// The operator stops the worker. Unstarted tasks are returned, and running tasks are lost.
    Stop,
}

/// An action for the I/O code to perform.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// A network action.
    Network(NetworkEffect),
    /// Execute tasks in a slot, one after the other.
    Start {
        slot: u32,
        spec: Arc<JobSpec>,
        /// The tasks that were taken back.
        tasks: Range<u64>,
        attempt: u64,
        /// The environment variables that name the tasks' devices.
        devices: DeviceVariables,
    },
    /// Stop the task in a slot, report it as lost, and skip the slot's remaining tasks.
    Cancel { slot: u32 },
    /// Works like [`Effect::Cancel`], but the task's outputs are not wanted.
    Requeue { slot: u32 },
    /// Give the tasks of a slot another time limit, from their start.
    SetTimeLimit { slot: u32, limit: Duration },
    /// End the uploads and the protection of the outputs of attempts that are no longer held.
    ReleaseOutputs,
    /// Record that the data folder belongs to this cluster.
    Join { cluster: ClusterId },
    /// Start the worker again. The masters were restored, and may give the UUIDs of its jobs to other
    /// jobs, or those jobs other inputs.
    StartAgain,
    /// Log a one-sentence warning for the operator.
    Warn(String),
}

/// The moving averages over a job's tasks, which predict its next task.
#[derive(Clone, Copy, Debug)]
pub(super) struct TaskAverages {
    /// The run time in microseconds.
    pub(super) wall_us: f64,
    /// The bytes that the outputs take in a segment.
    pub(super) output_bytes: f64,
    /// The time when the job's first task ended here.
    pub(super) since: Instant,
}

/// The ended tasks of one job that the balancers do not know of yet.
#[derive(Debug, Default)]
pub(super) struct Freed {
    /// Their total run time in microseconds.
    pub(super) busy_us: u64,
    pub(super) ranges: Vec<AttemptRange>,
    /// True if the worker could not start one of them.
    pub(super) cannot_start: bool,
}

/// The state of a worker.
#[derive(Debug)]
pub struct Worker {
    pub(super) setting: WorkerParams,
    pub(super) masters: Masters,
    /// The time of the next registration, or the timeout of the pending one.
    pub(super) register_due: Instant,
    pub(super) is_register_pending: bool,
    /// True once the connected master has shown that it knows `segment_copy`.
    pub(super) master_takes_copies: bool,
    pub(super) membership: Membership,
    pub(super) balancers: Balancers,
    pub(super) held: TaskInventory,
    pub(super) capacity: Capacity,
    /// The averages of each job.
    pub(super) means: BTreeMap<JobId, TaskAverages>,
    pub(super) results: Results,
    /// The timeout of the frame in flight; `None` if a frame is yet to be sent.
    pub(super) frame_due: Option<Instant>,
    /// The earliest time to send a frame to a busy master.
    pub(super) frame_not_before: Option<Instant>,
    /// The time since which no task has been running or waiting.
    pub(super) idle_since: Option<Instant>,
    /// The time when the last frame was built.
    pub(super) last_frame: Option<Instant>,
    pub(super) accounting: Accounting,
    pub(super) packing: OutputPacker,
    pub(super) storing: SegmentUploads,
    /// See [`Event::Deliveries`].
    pub(super) waits: BTreeMap<AttemptId, Wait>,
    pub(super) interruptions: Interruptions,
    pub(super) freed: BTreeMap<JobId, Freed>,
    /// The deadline for reporting `freed`; `None` if it is empty.
    pub(super) free_due: Option<Instant>,
    /// The value of `refusing` that the balancers last got.
    reported_refusing: u8,
    last_request: RequestId,
    /// The text of the last refusal from a master.
    pub(super) last_refusal: Option<String>,
    /// True if the disk is too full to start tasks, or read-only.
    pub(super) is_short_of_space: bool,
    /// True if an admin has drained the worker.
    pub(super) is_drained: bool,
    /// The number of tasks that have ended here.
    pub(super) ended_count: u64,
    /// The time when a stopping worker gives up delivering its results.
    pub(super) stop_at: Option<Instant>,
    /// The time of the scheduled stop.
    pub(super) leaves_at: Option<Instant>,
}

impl Worker {
    pub(crate) fn master_addresses(&self) -> &[String] {
        self.masters.addresses()
    }

    pub(crate) fn has_master(&self) -> bool {
        self.masters.is_connected()
    }

    /// Creates an unconnected worker. `random` adds jitter to its retries.
    #[must_use]
    pub fn new(setting: WorkerParams, random: Rng) -> Worker {
        let masters = Masters::new(MASTER_LINK, setting.masters.clone(), random);
        let WorkerParams { slot_count, cpu_milli, memory_bytes, .. } = setting;
        let capacity = Capacity::new(slot_count, cpu_milli, memory_bytes, setting.offer.clone());
        Worker {
            setting,
            masters,
            register_due: Instant(0),
            is_register_pending: false,
            master_takes_copies: false,
            membership: Membership::default(),
            balancers: Balancers::default(),
            held: TaskInventory::default(),
            capacity,
            means: BTreeMap::new(),
            results: Results::default(),
            frame_due: None,
            frame_not_before: None,
            idle_since: None,
            last_frame: None,
            accounting: Accounting::default(),
            packing: OutputPacker::default(),
            storing: SegmentUploads::new(),
            waits: BTreeMap::new(),
            freed: BTreeMap::new(),
            free_due: None,
            reported_refusing: 0,
            last_request: RequestId(0),
            last_refusal: None,
            is_short_of_space: false,
            is_drained: false,
            interruptions: Interruptions::default(),
            ended_count: 0,
            stop_at: None,
            leaves_at: None,
        }
    }

    /// Handles one event and appends the resulting effects.
    ///
    /// A balancer gets completions first, then settled ranges, then the inventory. That way no
    /// message shows an older state than the one before it.
    pub fn handle(&mut self, now: Instant, event: Event<'_>, effects: &mut Vec<Effect>) {
        let mut network = Vec::new();
        if matches!(event, Event::Network(_)) {
            // The event may cause messages to balancers, and earlier completions must precede them.
            self.send_completions(&mut network);
        }
        match event {
            Event::Network(event) => self.on_network(now, event, effects, &mut network),
            Event::Ended { ends, given_up } => {
                ends.into_iter().for_each(|end| self.on_end(now, end, &mut network));
                given_up.iter().for_each(|&slot| self.on_given_up(slot, &mut network));
            }
            Event::Deliveries { waits, stamps } => {
                self.waits = waits;
                self.packing.renew(&stamps);
            }
            Event::Uploaded { upload, stamp, outputs } => self
                .packing
                .uploaded(upload, stamp, outputs)
                .into_iter()
                .for_each(|it| self.results.add(it)),
            Event::TakenBack { slot, tasks } => self.on_taken_back(slot, tasks, &mut network),
            Event::Lent { slot, is_lent } => self.on_lent(now, slot, is_lent, &mut network),
            Event::Crashed { tasks } => tasks.into_iter().for_each(|task| self.on_crash(task)),
            Event::Space { is_short } => self.on_space(is_short, effects, &mut network),
            Event::CutOff => self.drop_outputs(Cause::OutputFailed, |_| true),
            Event::Leaves { at } => self.leaves_at = Some(at),
            Event::Published(status) => self.balancers.status = status,
            // The reply to a registration in flight may be older than the change.
            Event::Reminded => (self.register_due, self.is_register_pending) = (now, false),
            Event::Requeued { job, tasks } => {
                let is_selected = |started: &Started| {
                    job.is_none_or(|job| job == started.spec.job)
                        && tasks.iter().any(|tasks| tasks.contains(&started.tasks.start))
                };
                self.requeue(is_selected, effects, &mut network);
            }
            Event::Tick => {}
            Event::Signalled => self.interruptions.signalled(),
            Event::Stop => self.stop(now, effects, &mut network),
        }
        while let Some(written) = self.interruptions.take_due(now) {
            self.report(written);
        }
        if self.is_drained {
            // It would hold up the drain for as long as its flow runs.
            self.requeue(|started| started.spec.options.is_planner(), effects, &mut network);
        }
        if !self.capacity.is_busy() {
            self.stop_at = self.stop_at.map(|at| at.min(now + STOP_TIMEOUT));
        }
        self.send_or_batch_completions(now, &mut network);
        self.tick_masters(now, &mut network);
        self.store_segments(now, effects, &mut network);
        // After `store_segments`, which frees memory for more outputs.
        self.start_tasks(effects);
        let next =
            if self.free_slot_count() > 0 && !self.is_full() { self.held.next() } else { None };
        if next.is_some_and(|range| self.capacity.needs_lenders_resource(&range.spec.description)) {
            // The tasks that the lender waits for must not queue behind this one.
            self.return_waiting(&mut network);
        }
        self.send_frame(now, &mut network);
        self.tick_balancers(now, &mut network);
        effects.extend(network.into_iter().map(Effect::Network));
    }

    /// Returns the time at which to call [`Worker::handle`] with [`Event::Tick`] if nothing else
    /// happens.
    #[must_use]
    pub fn next_deadline(&self, now: Instant) -> Option<Instant> {
        let has_master = self.masters.is_connected();
        let register = has_master.then_some(self.register_due);
        let pause = if self.results.is_empty() { None } else { self.frame_pause(now) };
        let frame = self.frame_not_before.or(self.frame_due).or(pause);
        let balancers =
            if self.membership.assignment != 0 { self.balancers.next_deadline() } else { None };
        let storing = self.storing.next_deadline(now, has_master);
        let segments =
            [self.accounting.next_deadline(), self.packing.next_deadline(self.idle_since), storing];
        let stop_at = self.stop_at.filter(|&stop_at| stop_at > now);
        let masters = self.masters.next_deadline();
        let outcomes = self.interruptions.next_deadline();
        let all = [masters, register, frame, balancers, stop_at, self.free_due, outcomes];
        all.into_iter().chain(segments).flatten().min()
    }

    /// Returns true if a stopping worker has delivered everything or has timed out.
    #[must_use]
    pub fn is_finished(&self, now: Instant) -> bool {
        let is_delivered = self.results.is_empty()
            && self.interruptions.next_deadline().is_none()
            && self.accounting.is_empty()
            && self.packing.is_empty()
            && !self.capacity.is_busy();
        self.stop_at.is_some_and(|stop_at| is_delivered || now >= stop_at)
    }

    /// Returns the held tasks, for `explain` and telemetry.
    #[must_use]
    pub fn held(&self) -> &TaskInventory {
        &self.held
    }

    /// Returns the uploads for which outcomes wait.
    pub fn awaited_uploads(&self) -> impl Iterator<Item = u64> {
        self.packing.awaited_uploads()
    }

    /// Returns the reason why outputs of finished tasks wait for storage, if any do.
    #[must_use]
    pub fn storage_trouble(&self) -> Option<&str> {
        self.waits.values().next().map(|wait| wait.reason.as_str()).or(self.segment_trouble())
    }

    /// The same for the small outputs alone.
    #[must_use]
    pub fn segment_trouble(&self) -> Option<&str> {
        self.storing.trouble_of(|kind| kind != SegmentKind::Accounting)
    }

    /// Returns the worker's named resources.
    #[must_use]
    pub fn resources(&self) -> &BTreeMap<String, capacity::Resource> {
        &self.setting.offer.resources
    }

    /// Returns true if an admin has drained the worker.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.is_drained
    }

    /// Returns true if a slot has a task, even one that waits for other tasks.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.held.has_work()
    }

    /// Returns the number of free slots.
    #[must_use]
    pub fn free_slot_count(&self) -> u32 {
        self.capacity.free_slot_count()
    }

    /// Returns the free slots for which a CPU is left. Users see the others as busy.
    #[must_use]
    pub fn usable_slot_count(&self) -> u32 {
        self.capacity.usable_slot_count()
    }

    /// Returns true if a balancer of its group is connected.
    #[must_use]
    pub fn has_balancer(&self) -> bool {
        !self.balancers.are_all_gone()
    }

    /// Returns the number of tasks that have ended since startup, with any outcome.
    #[must_use]
    pub fn ended_count(&self) -> u64 {
        self.ended_count
    }

    /// Returns true until the masters have acknowledged all tasks from [`Event::Crashed`].
    #[must_use]
    pub fn has_unacknowledged_crashes(&self) -> bool {
        self.results.crash_count() > 0
    }

    /// Returns the bytes of unacknowledged outcomes, and of outputs and accounting that are not
    /// durable yet.
    #[must_use]
    pub fn result_bytes(&self) -> usize {
        let segments = self.storing.bytes();
        self.results.bytes() + self.accounting.bytes() + self.packing.bytes() + segments
    }

    /// Returns one sentence on why the worker does not run more tasks.
    #[must_use]
    pub fn explain(&self) -> String {
        if self.stop_at.is_some() {
            return "it is stopping".into();
        }
        if self.membership.assignment == 0 {
            let refusal = self.last_refusal.as_deref().map(|text| format!(": {text}"));
            let known = self.setting.masters.join(", ");
            let refusal = refusal.unwrap_or_default();
            return format!("it is not registered with a master ({known}){refusal}");
        }
        if self.balancers.is_empty() {
            return format!("group {} has no balancer at present", self.membership.group);
        }
        if self.is_drained {
            return "it is drained: `remuda nodes resume` ends that".into();
        }
        if self.is_short_of_space {
            return FULL_DISK.into();
        }
        if self.is_refusing() {
            let bytes = self.result_bytes();
            let tasks = self.packing.task_count();
            let trouble = self.storing.trouble().map(|text| format!(": {text}"));
            let trouble = trouble.unwrap_or_default();
            return format!(
                "{bytes} bytes of its results are not acknowledged yet, outputs of {tasks} tasks \
                 are not on storage{trouble}"
            );
        }
        match self.held.next() {
            None => "it has no more tasks".into(),
            Some(_) if self.free_slot_count() == 0 => "all slots are busy".into(),
            Some(range) => {
                format!(
                    "the next task, of job {}, waits for CPUs, memory or resources",
                    range.spec.job
                )
            }
        }
    }

    /// Checks the whole state and panics if an invariant is broken.
    pub fn check_invariants(&self) {
        self.held.check_invariants();
        self.results.check_invariants();
        self.accounting.check_invariants();
        self.packing.check_invariants();
        self.storing.check_invariants();
        self.capacity.check_invariants(self.held.slots().map(|(slot, _)| slot));
        assert_eq!(
            self.freed.is_empty(),
            self.free_due.is_none(),
            "the balancers will learn what became free"
        );
        if !self.is_refusing() && !self.capacity.is_busy() {
            assert!(self.held.next().is_none(), "tasks wait while every slot is free");
        }
    }

    fn on_network(
        &mut self,
        now: Instant,
        event: NetworkEvent<'_>,
        effects: &mut Vec<Effect>,
        network: &mut Vec<NetworkEffect>,
    ) {
        if self.storing.handle(now, &event, network) {
            return;
        }
        match event {
            NetworkEvent::Connected { link: MASTER_LINK, revived_index, .. }
                if (1..revived_index.0).contains(&self.membership.assignment) =>
            {
                // Without an assignment, it sends no frame.
                self.membership.assignment = 0;
                self.masters.fail(now, network);
                effects.push(Effect::StartAgain);
            }
            NetworkEvent::Connected { link: MASTER_LINK, masters, cluster, .. } => {
                self.masters.connected(now, &masters);
                self.storing.master_changed(now);
                self.master_takes_copies = false;
                self.is_register_pending = false;
                self.register_due = now;
                (self.frame_due, self.frame_not_before) = (None, None);
                if self.setting.cluster.is_nil() && !cluster.is_nil() {
                    self.setting.cluster = cluster;
                    effects.push(Effect::Join { cluster });
                }
            }
            NetworkEvent::Connected { link, .. } => self.balancers.connected(now, link),
            NetworkEvent::Masters { link: MASTER_LINK, masters } => self.masters.learn(&masters),
            NetworkEvent::Refused { link: MASTER_LINK, code, text } => {
                if code == ErrorCode::NotAllowed && self.last_refusal.as_ref() != Some(&text) {
                    tracing::warn!(text, "a master refuses this worker");
                }
                self.last_refusal = Some(text);
                self.masters.fail(now, network);
            }
            NetworkEvent::Refused { link, .. } => self.balancers.refused(now, link, network),
            NetworkEvent::Record { sender, record } => {
                // Unreadable records were already counted during framing. A record with malformed
                // parts is treated as lost.
                let Peer::Link(link) = sender.peer else { return };
                let _ = if link == MASTER_LINK {
                    self.on_master_record(now, &record, effects, network)
                } else if self.balancers.has(link) {
                    self.on_balancer_record(now, link, &record, effects, network)
                } else {
                    Ok(())
                };
            }
            NetworkEvent::Masters { .. }
            | NetworkEvent::Joined { .. }
            | NetworkEvent::Gone { .. }
            | NetworkEvent::Overflowing { .. } => {}
        }
    }

    fn on_master_record(
        &mut self,
        now: Instant,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
        network: &mut Vec<NetworkEffect>,
    ) -> Result<(), RecordError> {
        if record.message_type() != ErrorReply::TYPE {
            self.masters.answered(now);
        }
        match record.message_type() {
            NodeRegistered::TYPE => {
                let (registered, [balancers]) = record.open::<NodeRegistered, 1>()?;
                self.on_registered(now, &registered, balancers, network);
            }
            WorkerStatusReply::TYPE => {
                let (reply, [ranges]) = record.open::<WorkerStatusReply, 1>()?;
                self.on_acknowledged(now, &reply, items_of(ranges).unwrap_or_default(), network);
                effects.push(Effect::ReleaseOutputs);
            }
            RingReply::TYPE => self.storing.ring_answered(now, read_ring(record).ok(), network),
            ErrorReply::TYPE => self.on_refused(now, record, network)?,
            _ => {}
        }
        Ok(())
    }

    fn on_balancer_record(
        &mut self,
        now: Instant,
        link: Link,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
        network: &mut Vec<NetworkEffect>,
    ) -> Result<(), RecordError> {
        match record.message_type() {
            WorkerRequest::TYPE => self.on_dispatch(now, link, record, effects, network)?,
            WorkerHeartbeatReply::TYPE => {
                let (reply, [ranges]) = record.open::<WorkerHeartbeatReply, 1>()?;
                self.balancers.answered(now, link, &reply);
                let membership = self.balancers.former(link).unwrap_or(&mut self.membership);
                if reply.assignment != membership.assignment {
                    // The balancer belongs to another group or does not hold the lease.
                    return Ok(());
                }
                let is_news = Epoch(reply.epoch) > membership.epoch;
                membership.epoch = membership.epoch.max(Epoch(reply.epoch));
                if Epoch(reply.epoch) == membership.epoch {
                    // Ignore orders from a balancer that was replaced or holds no lease.
                    self.obey(now, items_of(ranges).unwrap_or_default(), effects, network);
                }
                if is_news {
                    // The next inventory is the barrier: after it, older epochs are refused.
                    self.balancers.flush_at_once(now);
                }
            }
            TaskRecall::TYPE => {
                let (recall, [ranges]) = record.open::<TaskRecall, 1>()?;
                let membership = self.balancers.former(link).unwrap_or(&mut self.membership);
                if Epoch(recall.epoch) >= membership.epoch {
                    self.give_back(link, items_of(ranges).unwrap_or_default(), network);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns true if the worker currently accepts no new tasks.
    pub(super) fn is_refusing(&self) -> bool {
        self.is_leaving()
            || self.is_full()
            || self.result_bytes() >= RESULT_BYTES
            || self.held.range_count() >= HELD_RANGES
    }

    /// Returns true if the worker is stopping or drained.
    pub(super) fn is_leaving(&self) -> bool {
        self.stop_at.is_some() || self.is_drained
    }

    /// Returns true if the output buffer or the disk is full, so that no task may start.
    pub(super) fn is_full(&self) -> bool {
        self.is_short_of_space || self.packing.bytes() >= OUTPUT_BYTES
    }

    fn on_space(
        &mut self,
        is_short: bool,
        effects: &mut Vec<Effect>,
        network: &mut Vec<NetworkEffect>,
    ) {
        if std::mem::replace(&mut self.is_short_of_space, is_short) && !is_short {
            let said = "there is room on the disk of the data folder again: tasks are begun";
            effects.push(Effect::Warn(said.to_owned()));
        }
        if is_short {
            // Balancers do not recall tasks that fit the worker's slots, so return them unasked.
            self.return_waiting(network);
        }
    }

    fn tick_balancers(&mut self, now: Instant, network: &mut Vec<NetworkEffect>) {
        if self.membership.assignment == 0 {
            return;
        }
        let refusing = if self.is_leaving() { 2 } else { u8::from(self.is_refusing()) };
        if refusing != self.reported_refusing {
            self.reported_refusing = refusing;
            self.balancers.flush_at_once(now);
        }
        let heartbeat = Heartbeat {
            node: self.setting.node,
            incarnation: self.setting.incarnation,
            membership: self.membership,
            slot_count: self.setting.slot_count,
            free_slot_count: self.free_slot_count(),
            cpu_milli: self.setting.cpu_milli,
            memory_bytes: self.setting.memory_bytes,
            loans: self.capacity.loans(),
            is_for_upkeep: self.setting.is_for_upkeep,
            can_separate_people: self.setting.can_separate_people,
            resources: self.capacity.amounts(),
            machine: self.setting.machine,
            refusing,
            left_us: self.leaves_at.map_or(0, |at| at.since(now).0.max(1)),
        };
        if self.balancers.next_deadline().is_some_and(|due| due <= now) {
            // The inventory shows these completions, so they must be sent first.
            self.send_completions(network);
        }
        self.balancers.tick(now, &heartbeat, &self.held, network);
    }

    pub(super) fn next_request(&mut self) -> RequestId {
        self.last_request = self.last_request.next();
        self.last_request
    }
}
