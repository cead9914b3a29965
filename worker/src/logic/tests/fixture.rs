//! The test fixture: a worker with scripted masters and balancers.
//!
//! See `segments.rs` for the scripted storage node.

use proto::access::OwnerId;
use proto::description::{FullDescription, Options};
use proto::ids::{LogIndex, MachineId};
use proto::segment::{AccountingEntry, OutputContent};
use proto::status::{OutputKind, ProgramKind, Role};

use super::*;
use crate::logic::results::Outcome;

pub(super) const JOB: JobId = JobId(0x70);
pub(super) const PRIMARY: Link = Link(1);
pub(super) const AUXILIARY: Link = Link(2);
pub(super) const ASSIGNMENT: u64 = 40;
pub(super) const EPOCH: u64 = 3;

/// The fields of a dispatch. `dispatch` fills in valid ones.
#[derive(Clone, Debug)]
pub(super) struct Dispatch {
    pub(super) tasks: Range<u64>,
    pub(super) attempt: u64,
    pub(super) epoch: u64,
    pub(super) assignment: u64,
    pub(super) group: u64,
    pub(super) incarnation: u64,
    pub(super) cpu_milli: u32,
    pub(super) batch_size: u32,
}

pub(super) fn dispatch(tasks: Range<u64>) -> Dispatch {
    Dispatch {
        tasks,
        attempt: EPOCH << 32 | 1,
        epoch: EPOCH,
        assignment: ASSIGNMENT,
        group: 1,
        incarnation: 7,
        cpu_milli: 1_000,
        batch_size: 0,
    }
}

impl Dispatch {
    pub(super) fn record(&self) -> Vec<u8> {
        let mut description = JobDescription::new(Runtime::Noop(Noop::default()));
        description.cpu_milli = self.cpu_milli;
        let request = WorkerRequest {
            job_uuid: JOB.to_wire(),
            first_task: self.tasks.start,
            task_count: self.tasks.end - self.tasks.start,
            job_task_count: 1_000_000,
            attempt: self.attempt,
            epoch: self.epoch,
            worker_incarnation: self.incarnation,
            assignment: self.assignment,
            group: self.group,
            program_kind: ProgramKind::Described.to_wire(),
            ..WorkerRequest::default()
        };
        let mut options = Options::default();
        options.batch_size = self.batch_size;
        let description = FullDescription::new(description, &options);
        encode(&request, &[b"", b"", &description.encode().unwrap()])
    }
}

/// A worker with two slots, and the effects that it has produced so far.
pub(super) struct Fixture {
    pub(super) worker: Worker,
    pub(super) now: Instant,
    pub(super) effects: Vec<Effect>,
}

impl Fixture {
    /// Fills the worker with unacknowledged results up to its limit.
    pub(super) fn fill_results(&mut self) {
        let count = (RESULT_BYTES / size_of::<AccountingEntry>()) as u64;
        let entry = |task_index| AccountingEntry { task_index, ..AccountingEntry::default() };
        self.worker.results.add(Outcome {
            job: JOB,
            tasks: 0..count,
            attempt: 1,
            state: TaskState::Done,
            exit_code: 0,
            cause: Cause::None,
            has_notice: false,
            segment: FileId(0),
            stored_round: u64::MAX,
            owner: OwnerId::NONE,
            replica_count: 0,
            entries: (0..count).map(entry).collect(),
        });
    }

    pub(super) fn new() -> Fixture {
        let setting = WorkerParams {
            tenure: Default::default(),
            is_for_upkeep: false,
            can_separate_people: true,
            node: NodeId(0xa),
            incarnation: Incarnation(7),
            cluster: ClusterId(0),
            masters: vec!["m1".into(), "m2".into()],
            address: "w".into(),
            telemetry_address: String::new(),
            zone: String::new(),
            machine: MachineId(0),
            slot_count: 2,
            cpu_milli: 2_000,
            memory_bytes: 1 << 30,
            offer: Default::default(),
        };
        let worker = Worker::new(setting, fastrand::Rng::with_seed(5));
        Fixture { worker, now: Instant(1_000), effects: Vec::new() }
    }

    /// Returns a worker that is registered and connected to both balancers of its group.
    pub(super) fn registered() -> Fixture {
        let mut fixture = Fixture::new();
        fixture.tick();
        fixture.connect(MASTER_LINK, "m1,m2");
        let registered = NodeRegistered {
            index: ASSIGNMENT,
            group: 1,
            epoch: EPOCH,
            ..NodeRegistered::default()
        };
        fixture.hear(MASTER_LINK, &encode(&registered, &[b"b1,b2"]));
        fixture.connect(PRIMARY, "");
        fixture.connect(AUXILIARY, "");
        fixture
    }

    pub(super) fn handle(&mut self, event: Event<'_>) {
        self.worker.handle(self.now, event, &mut self.effects);
        self.worker.check_invariants();
        let deadline = self.worker.next_deadline(self.now);
        assert!(deadline.is_none_or(|due| due > self.now), "a deadline that is over");
    }

    pub(super) fn tick(&mut self) {
        self.handle(Event::Tick);
    }

    /// Advances the time by `span`, with a tick at each deadline.
    pub(super) fn pass(&mut self, span: Duration) {
        let until = self.now + span;
        while let Some(due) = self.worker.next_deadline(self.now).filter(|&due| due <= until) {
            self.now = due;
            self.tick();
        }
        self.now = until;
        self.tick();
    }

    pub(super) fn sender(link: Link) -> Sender {
        let node = NodeId(0x100 + u128::from(link.0));
        Sender {
            peer: Peer::Link(link),
            node,
            role: Role::Master,
            incarnation: Incarnation(1),
            permit: None,
        }
    }

    pub(super) fn connect(&mut self, link: Link, masters: &str) {
        let sender = match link.0 {
            number if number >= balancers::LINKS_END => {
                Sender { node: NodeId(1), ..Fixture::sender(link) }
            }
            _ => Fixture::sender(link),
        };
        self.handle(Event::Network(NetworkEvent::Connected {
            link,
            sender,
            cluster: ClusterId(9),
            applied_index: LogIndex(1),
            revived_index: Default::default(),
            window: 64,
            masters: masters.into(),
            again: false,
        }));
    }

    pub(super) fn hear(&mut self, link: Link, record: &[u8]) {
        let record = Records::of(record).next().unwrap().unwrap();
        let sender = Fixture::sender(link);
        self.handle(Event::Network(NetworkEvent::Record { sender, record }));
    }

    pub(super) fn end(&mut self, slot: u32, count: u64, state: TaskState) {
        self.end_with(slot, count, state, 0);
    }

    /// Ends `count` tasks of a slot, each with `printed` bytes of output.
    pub(super) fn end_with(&mut self, slot: u32, count: u64, state: TaskState, printed: usize) {
        let first = self.worker.held.started(slot).unwrap().tasks.start;
        let end = |task| end_of(slot, task, state, printed);
        let ends = (first..first + count).map(end).collect();
        self.handle(Event::Ended { ends, given_up: Vec::new() });
    }

    /// Takes the records of type `T` that were sent over a link since the last call.
    pub(super) fn sent<T: Message>(&mut self, link: Link) -> Vec<Vec<u8>> {
        let mut sent = Vec::new();
        self.effects.retain(|effect| match effect {
            Effect::Network(NetworkEffect::Send { to: Peer::Link(to), record })
                if *to == link && record.first() == Some(&T::TYPE) =>
            {
                sent.push(record.clone());
                false
            }
            _ => true,
        });
        sent
    }

    /// Like `sent`, but returns the ranges in those records.
    pub(super) fn ranges<T: Message>(&mut self, link: Link) -> Vec<(Range<u64>, u64, u8)> {
        let records = self.sent::<T>(link);
        let parts = records.iter().flat_map(|record| {
            let record = Records::of(record).next().unwrap().unwrap();
            let [ranges] = record.parts::<1>().unwrap();
            items_of::<AttemptRange>(ranges).unwrap().to_vec()
        });
        parts.map(|range| (range_of(&range), range.attempt, range.state)).collect()
    }

    /// Returns the number of the last status frame sent, and its task ranges with their states.
    pub(super) fn frame(&mut self) -> (u64, Vec<(Range<u64>, u8)>) {
        let records = self.sent::<WorkerStatus>(MASTER_LINK);
        let mut number = 0;
        let mut ranges = Vec::new();
        for record in &records {
            let record = Records::of(record).next().unwrap().unwrap();
            let status: WorkerStatus = record.read().unwrap();
            if status.frame_position == 0 {
                ranges.clear();
            }
            number = status.frame;
            ranges.push((status.first_task..status.first_task + status.task_count, status.state));
        }
        (number, ranges)
    }

    pub(super) fn acknowledge(&mut self, frame: u64, refused: &[AttemptRange]) {
        let reply =
            WorkerStatusReply { worker_incarnation: 7, frame, ..WorkerStatusReply::default() };
        self.hear(MASTER_LINK, &encode(&reply, &[bytes_of(refused)]));
    }

    pub(super) fn heartbeat_reply(
        &mut self,
        link: Link,
        epoch: u64,
        last_dispatch: u64,
        orders: &[AttemptRange],
    ) {
        let reply = WorkerHeartbeatReply {
            epoch,
            last_dispatch,
            assignment: ASSIGNMENT,
            ..WorkerHeartbeatReply::default()
        };
        self.hear(link, &encode(&reply, &[bytes_of(orders)]));
    }

    pub(super) fn started(&mut self) -> Vec<(u32, Range<u64>)> {
        let mut started = Vec::new();
        self.effects.retain(|effect| match effect {
            Effect::Start { slot, tasks, .. } => {
                started.push((*slot, tasks.clone()));
                false
            }
            _ => true,
        });
        started
    }

    pub(super) fn cancelled(&self) -> Vec<u32> {
        let slot = |effect: &Effect| match effect {
            Effect::Cancel { slot } | Effect::Requeue { slot } => Some(*slot),
            _ => None,
        };
        self.effects.iter().filter_map(slot).collect()
    }
}

pub(super) fn heartbeats(records: &[Vec<u8>]) -> Vec<WorkerHeartbeat> {
    records.iter().map(|it| Records::of(it).next().unwrap().unwrap().read().unwrap()).collect()
}

pub(super) fn end_of(slot: u32, task: u64, state: TaskState, printed: usize) -> TaskEnd {
    let content = OutputContent::Packed(vec![b'x'; printed]);
    let kind = OutputKind::Stdout;
    let output = Output { kind, name: Vec::new(), mode: 0, is_cut: false, content };
    TaskEnd {
        slot,
        task: TaskIndex(task),
        state,
        exit_code: i32::from(state == TaskState::Failed),
        cause: Cause::None,
        has_notice: false,
        start_unix_us: 1,
        wall: Duration(10),
        cpu: Duration(3),
        peak_memory_bytes: 0,
        outputs: if printed == 0 { Vec::new() } else { vec![output] },
        stored_round: u64::MAX,
        upload: None,
    }
}
