//! Tests of how outputs and accounting are stored and then reported to the masters.

use proto::ids::BlockId;
use proto::messages::file::{BlockPresence, BlockPut, BlockQuery, BlockStored};
use proto::messages::node::{RingMember, RingQuery};
use proto::messages::task::WorkerSegment;
use proto::record::set_request_id;

use super::*;
use crate::logic::patience::Wait;

/// The link to the only storage node.
const STORAGE: Link = Link(balancers::LINKS_END);

/// A block that was sent to the storage node.
struct Put {
    request: RequestId,
    block: BlockId,
    content: Vec<u8>,
}

impl Put {
    /// Returns the job, index and output length of each task in the segment.
    fn tasks(&self) -> Vec<(JobId, u64, usize)> {
        let segment = Segment::open(&self.content).unwrap();
        let of_section = segment.sections().iter().map(|section| {
            let lengths = section.entries.iter().map(|entry| {
                let outputs = section.outputs_of(TaskIndex(entry.task_index));
                let printed: usize = outputs.map(|output| output.content.unwrap().len()).sum();
                (section.job, entry.task_index, printed)
            });
            lengths.collect::<Vec<_>>()
        });
        of_section.flatten().collect()
    }
}

impl Fixture {
    /// Answers a pending ring query with a ring of one storage node, and connects that node.
    fn tell_ring(&mut self) {
        if self.sent::<RingQuery>(MASTER_LINK).is_empty() {
            return;
        }
        let member = RingMember {
            node_uuid: NodeId(1).to_wire(),
            store_uuid: NodeId(1).to_wire(),
            weight: 1,
            address_length: 2,
            ..RingMember::default()
        };
        let reply = RingReply {
            ring_version: 4,
            partition_count: 16,
            replica_count: 1,
            ..RingReply::default()
        };
        let members = [member];
        let parts: [&[u8]; 5] = [bytes_of(&members), b"s1", &[], &[], &[]];
        self.hear(MASTER_LINK, &encode(&reply, &parts));
        self.connect(STORAGE, "");
    }

    fn hear_storage(&mut self, mut record: Vec<u8>, request: RequestId) {
        set_request_id(&mut record, request);
        let record = Records::of(&record).next().unwrap().unwrap();
        let sender = Sender { node: NodeId(1), ..Fixture::sender(STORAGE) };
        self.handle(Event::Network(NetworkEvent::Record { sender, record }));
    }

    /// Answers each block query with "not present", and returns the puts that follow.
    fn puts(&mut self) -> Vec<Put> {
        self.tell_ring();
        for query in self.sent::<BlockQuery>(STORAGE) {
            let query = Records::of(&query).next().unwrap().unwrap();
            let [blocks] = query.parts::<1>().unwrap();
            let presence = BlockPresence { ring_version: 4, ..BlockPresence::default() };
            let presence = encode(&presence, &[&vec![0u8; blocks.len() / 16]]);
            self.hear_storage(presence, query.request_id());
        }
        let puts = self.sent::<BlockPut>(STORAGE);
        let put = |record: &Vec<u8>| {
            let record = Records::of(record).next().unwrap().unwrap();
            let (put, [content]) = record.open::<BlockPut, 1>().unwrap();
            let (request, block) = (record.request_id(), put.block_uuid.into());
            Put { request, block, content: content.to_vec() }
        };
        puts.iter().map(put).collect()
    }

    fn stored(&mut self, put: &Put) {
        let stored = BlockStored { block_uuid: put.block.to_wire(), ..BlockStored::default() };
        self.hear_storage(encode(&stored, &[]), put.request);
    }

    /// Acknowledges all pending puts.
    pub(super) fn serve_storage(&mut self) {
        for put in self.puts() {
            self.stored(&put);
        }
    }

    /// Returns the number of the last status frame, and its task ranges with their segments.
    fn reported(&mut self) -> (u64, Vec<(Range<u64>, FileId)>) {
        let (mut number, mut ranges) = (0, Vec::new());
        for record in self.sent::<WorkerStatus>(MASTER_LINK) {
            let status: WorkerStatus =
                Records::of(&record).next().unwrap().unwrap().read().unwrap();
            let tasks = status.first_task..status.first_task + status.task_count;
            number = status.frame;
            ranges.push((tasks, status.segment_uuid.into()));
        }
        (number, ranges)
    }

    /// Returns the first busy slot and the number of its tasks.
    fn first_busy(&self) -> Option<(u32, u64)> {
        let mut slots = self.worker.held.slots();
        slots.next().map(|(slot, started)| (slot, started.tasks.end - started.tasks.start))
    }

    fn warnings(&self) -> usize {
        self.effects.iter().filter(|effect| matches!(effect, Effect::Warn(_))).count()
    }
}

#[test]
fn accounting_is_stored_on_the_ring_and_then_reported() {
    let mut fixture = Fixture::registered();
    fixture.hear(PRIMARY, &dispatch(0..1).record());
    fixture.end(0, 1, TaskState::Done);
    fixture.acknowledge(1, &[]);
    assert!(fixture.puts().is_empty());
    fixture.pass(Duration::from_secs(2));
    let puts = fixture.puts();
    assert_eq!(puts[0].tasks(), [(JOB, 0, 0)]);
    let segment = Segment::open(&puts[0].content).unwrap();
    assert_eq!({ segment.sections()[0].entries[0].node_uuid }, NodeId(0xa).to_wire());
    assert!(fixture.sent::<WorkerSegment>(MASTER_LINK).is_empty(), "not before it is durable");
    fixture.stored(&puts[0]);
    let reports = fixture.sent::<WorkerSegment>(MASTER_LINK);
    let (report, [ranges]) =
        Records::of(&reports[0]).next().unwrap().unwrap().open::<WorkerSegment, 1>().unwrap();
    assert_eq!(FileId::from(report.segment_uuid).0, puts[0].block.0);
    assert_eq!(items_of::<AttemptRange>(ranges).unwrap(), [attempt_range(JOB, &(0..1), 0, 0)]);
    fixture.acknowledge(2, &[]);
    assert!(fixture.worker.results.is_empty() && fixture.worker.accounting.is_empty());
}

#[test]
fn a_task_with_outputs_is_reported_when_durable_and_accounted_once() {
    let mut fixture = Fixture::registered();
    fixture.hear(PRIMARY, &dispatch(0..2).record());
    fixture.ranges::<TaskFree>(PRIMARY);
    fixture.end_with(0, 1, TaskState::Failed, 20);
    assert_eq!(fixture.ranges::<TaskFree>(PRIMARY).len(), 1, "the slot is free at once");
    fixture.end(1, 1, TaskState::Done);
    let (number, ranges) = fixture.reported();
    assert_eq!(ranges, [(1..2, FileId(0))], "what wrote nothing waits for nothing");
    fixture.acknowledge(number, &[]);
    let puts = fixture.puts();
    assert_eq!(puts[0].tasks(), [(JOB, 0, 20)]);
    assert_eq!(fixture.reported().1, [], "not before it is durable");
    assert_eq!(fixture.worker.held.range_count(), 1);
    fixture.stored(&puts[0]);
    let (number, ranges) = fixture.reported();
    assert_eq!(ranges, [(0..1, FileId(puts[0].block.0))]);
    fixture.acknowledge(number, &[]);
    assert_eq!(fixture.worker.held.range_count(), 0);
    fixture.pass(Duration::from_secs(3));
    let puts = fixture.puts();
    assert_eq!(puts[0].tasks(), [(JOB, 1, 0)], "the other one's accounting alone");
}

#[test]
fn a_busy_worker_fills_its_segments_and_an_idle_one_does_not_wait() {
    let mut fixture = Fixture::registered();
    fixture.hear(PRIMARY, &dispatch(0..40).record());
    let started = fixture.now;
    fixture.end_with(0, 1, TaskState::Done, 20);
    let puts = fixture.puts();
    assert_eq!(puts[0].tasks(), [(JOB, 0, 20)], "the first one waits for nothing");
    fixture.stored(&puts[0]);
    fixture.end_with(0, 5, TaskState::Done, 20);
    fixture.pass(Duration::from_millis(999));
    assert!(fixture.puts().is_empty());
    fixture.end_with(1, 1, TaskState::Done, 20);
    fixture.pass((started + Duration::from_millis(1_000)).since(fixture.now));
    let puts = fixture.puts();
    let mut tasks: Vec<u64> = puts[0].tasks().iter().map(|(_, task, _)| *task).collect();
    assert_eq!((puts.len(), tasks.len()), (1, 6), "all that there is, in one");
    fixture.stored(&puts[0]);
    while let Some((slot, left)) = fixture.first_busy() {
        assert!(fixture.puts().is_empty());
        fixture.end_with(slot, left, TaskState::Done, 20);
    }
    // The worker is idle, and no new tasks arrive for a moment.
    assert!(fixture.puts().is_empty());
    fixture.pass(Duration::from_millis(50));
    tasks.push(0);
    let puts = fixture.puts();
    tasks.extend(puts[0].tasks().iter().map(|(_, task, _)| *task));
    tasks.sort_unstable();
    assert!(tasks.into_iter().eq(0..40));
}

#[test]
fn a_failed_upload_logs_a_warning_and_is_retried_unchanged() {
    let mut fixture = Fixture::registered();
    fixture.hear(PRIMARY, &dispatch(0..1).record());
    fixture.end_with(0, 1, TaskState::Done, 20);
    let first = fixture.puts();
    assert_eq!(first.len(), 1);
    let refusal = Refusal::new(ErrorCode::NotAllowed, BlockPut::TYPE, "not now");
    fixture.hear_storage(refusal.to_record(first[0].request), first[0].request);
    assert_eq!(fixture.warnings(), 1);
    assert!(fixture.worker.result_bytes() > 0);
    fixture.pass(Duration::from_millis(999));
    assert!(fixture.puts().is_empty());
    fixture.pass(Duration::from_millis(1));
    let again = fixture.puts().remove(0);
    assert_eq!(fixture.reported().1, []);
    assert_eq!((again.block, &again.content), (first[0].block, &first[0].content));
    fixture.stored(&again);
    let (number, ranges) = fixture.reported();
    assert_eq!(ranges, [(0..1, FileId(again.block.0))]);
    fixture.acknowledge(number, &[]);
    assert_eq!(fixture.worker.result_bytes(), 0);
}

#[test]
fn no_task_is_started_or_accepted_while_the_output_buffer_is_full() {
    const LARGE: usize = 1_000_000;
    let mut fixture = Fixture::registered();
    fixture.hear(PRIMARY, &dispatch(0..200).record());
    let mut printed = 0;
    while let Some((slot, count)) = fixture.first_busy() {
        assert!(count <= 2, "a piece is bounded by what it is expected to write");
        fixture.end_with(slot, count, TaskState::Done, LARGE);
        printed += count as usize * LARGE;
    }
    assert!((OUTPUT_BYTES..OUTPUT_BYTES + (8 << 20)).contains(&printed), "{printed}");
    assert!(fixture.worker.held.waiting_count() > 100);
    fixture.sent::<WorkerHeartbeat>(PRIMARY);
    fixture.pass(Duration::from_millis(500));
    assert_eq!(heartbeats(&fixture.sent::<WorkerHeartbeat>(PRIMARY))[0].refusing, 1);
    assert!(fixture.worker.explain().contains("not on storage"), "{}", fixture.worker.explain());
    let puts = fixture.puts();
    assert_eq!(puts.len(), 1);
    fixture.stored(&puts[0]);
    assert_eq!(fixture.worker.held.slots().count(), 2, "there is room again");
}

#[test]
fn a_stopping_worker_delivers_its_outputs_before_it_exits() {
    let mut fixture = Fixture::registered();
    fixture.hear(PRIMARY, &dispatch(0..2).record());
    fixture.end_with(0, 1, TaskState::Done, 20);
    let first = fixture.puts();
    fixture.hear(PRIMARY, &Dispatch { attempt: 9, ..dispatch(2..3) }.record());
    fixture.end_with(0, 1, TaskState::Done, 20);
    fixture.handle(Event::Stop);
    fixture.end_with(1, 1, TaskState::Lost, 0);
    let (number, ranges) = fixture.reported();
    assert_eq!(ranges, [(1..2, FileId(0))]);
    fixture.acknowledge(number, &[]);
    assert!(!fixture.worker.is_finished(fixture.now));
    fixture.stored(&first[0]);
    // The second segment follows immediately, without a timer.
    let second = fixture.puts();
    assert_eq!(second[0].tasks(), [(JOB, 2, 20)]);
    fixture.stored(&second[0]);
    for number in [2, 3] {
        assert!(!fixture.worker.is_finished(fixture.now));
        fixture.acknowledge(number, &[]);
    }
    assert!(fixture.worker.is_finished(fixture.now));
}

impl Fixture {
    fn kill(&mut self, tasks: Range<u64>) {
        let order = attempt_range(JOB, &tasks, EPOCH << 32 | 1, Order::Kill.to_wire());
        self.heartbeat_reply(PRIMARY, EPOCH, 1, &[order]);
    }
}

#[test]
fn the_segment_of_a_cancelled_task_waits_until_its_worker_needs_the_memory() {
    let mut fixture = Fixture::registered();
    fixture.hear(PRIMARY, &dispatch(0..200).record());
    fixture.end_with(0, 1, TaskState::Done, 20);
    let put = fixture.puts().remove(0);
    let refusal = Refusal::new(ErrorCode::NotAllowed, BlockPut::TYPE, "not now");
    fixture.hear_storage(refusal.to_record(put.request), put.request);
    fixture.kill(0..1);
    assert_eq!(fixture.reported().1, []);
    while let Some((slot, count)) = fixture.first_busy() {
        fixture.end_with(slot, count, TaskState::Done, 1_000_000);
    }
    fixture.kill(0..1);
    assert_eq!(fixture.reported().1, [(0..1, FileId(0))]);
}

#[test]
fn a_kill_ends_only_the_wait_of_a_finished_task_for_room() {
    for (cause, is_for_room, is_short, is_kept) in [
        (Cause::None, true, false, false),
        (Cause::None, false, false, true),
        (Cause::None, false, true, false),
        (Cause::Cancelled, true, false, true),
        (Cause::Cancelled, false, false, true),
        (Cause::Cancelled, false, true, false),
    ] {
        let mut fixture = Fixture::registered();
        fixture.hear(PRIMARY, &dispatch(0..1).record());
        let state = if cause == Cause::None { TaskState::Done } else { TaskState::Lost };
        let end = TaskEnd { cause, upload: Some(1), ..end_of(0, 0, state, 20) };
        fixture.handle(Event::Ended { ends: vec![end], given_up: Vec::new() });
        fixture.handle(Event::Space { is_short });
        let attempt = AttemptId { job: JOB, task: TaskIndex(0), attempt: EPOCH << 32 | 1 };
        let waits = [(attempt, Wait { is_for_room, reason: String::new() })].into();
        fixture.handle(Event::Deliveries { waits, stamps: BTreeMap::new() });
        fixture.kill(0..1);
        let is_awaited = fixture.worker.awaited_uploads().next().is_some();
        assert_eq!(is_awaited, is_kept, "{cause:?}, for room: {is_for_room}, short: {is_short}");
    }
}
