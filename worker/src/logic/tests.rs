//! Tests of the worker's logic against scripted masters, balancers and storage nodes.

mod explaining;
mod fixture;
mod groups;
mod loans;
mod pace;
mod segments;
mod space;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use node::logic::network::{Link, NetworkEffect, NetworkEvent, Peer, Sender};
use node::logic::ranges::range_of;
use node::logic::refusal::Refusal;
use proptest::prelude::*;
use proto::description::{JobDescription, Noop, Runtime};
use proto::ids::{ClusterId, Epoch, FileId, Incarnation, JobId, NodeId, RequestId, TaskIndex};
use proto::messages::node::{NodeRegister, NodeRegistered, RingReply};
use proto::messages::session::ErrorReply;
use proto::messages::task::{
    AttemptRange, TaskFree, TaskRecall, TaskReturned, TaskSettled, WorkerHeartbeat,
    WorkerHeartbeatReply, WorkerRequest, WorkerStatus, WorkerStatusReply,
};
use proto::record::{Message, Records, encode};
use proto::segment::{Output, Segment};
use proto::status::{Cause, ErrorCode, Order, TaskState, Verdict};
use proto::time::{Duration, Instant};
use proto::wire::{bytes_of, items_of};

use self::fixture::{
    ASSIGNMENT, AUXILIARY, Dispatch, EPOCH, Fixture, JOB, PRIMARY, dispatch, end_of, heartbeats,
};
use super::inventory::{WaitingRange, attempt_range};
use super::job::JobSpec;
use super::packing::OUTPUT_BYTES;
use super::reports::FRAME_PAUSE;
use super::results::RESULT_BYTES;
use super::worker::{HELD_RANGES, MASTER_LINK, STOP_TIMEOUT};
use super::*;

#[test]
fn a_worker_registers_joins_and_sends_both_balancers_its_inventory() {
    let mut fixture = Fixture::registered();
    assert_eq!(fixture.sent::<NodeRegister>(MASTER_LINK).len(), 1);
    assert!(fixture.effects.contains(&Effect::Join { cluster: ClusterId(9) }));
    for link in [PRIMARY, AUXILIARY] {
        let beats = heartbeats(&fixture.sent::<WorkerHeartbeat>(link));
        assert_eq!(beats.len(), 1, "at once when a balancer is there");
        assert_eq!(({ beats[0].assignment }, { beats[0].epoch }), (ASSIGNMENT, EPOCH));
        assert_eq!(({ beats[0].slot_count }, { beats[0].free_slot_count }), (2, 2));
    }
    fixture.hear(PRIMARY, &dispatch(0..5).record());
    fixture.heartbeat_reply(PRIMARY, EPOCH, 1, &[]);
    fixture.pass(Duration::from_millis(500));
    let records = fixture.sent::<WorkerHeartbeat>(PRIMARY);
    let beat = heartbeats(&records)[0];
    assert_eq!(({ beat.dispatch_echo }, { beat.free_slot_count }), (1, 0));
    let record = Records::of(&records[0]).next().unwrap().unwrap();
    let [ranges] = record.parts::<1>().unwrap();
    let held: u64 =
        items_of::<AttemptRange>(ranges).unwrap().iter().map(|range| range.task_count).sum();
    assert_eq!(held, 5);
}

#[test]
fn each_balancer_gets_its_own_round_trip_time() {
    let mut fixture = Fixture::registered();
    let reported = |fixture: &mut Fixture| {
        [PRIMARY, AUXILIARY].map(|link| {
            let beats = heartbeats(&fixture.sent::<WorkerHeartbeat>(link));
            beats.iter().map(|beat| beat.round_trip_us).collect::<Vec<_>>()
        })
    };
    assert_eq!(reported(&mut fixture), [[0], [0]], "nothing was measured yet");
    fixture.pass(Duration::from_millis(40));
    fixture.heartbeat_reply(PRIMARY, EPOCH, 0, &[]);
    fixture.pass(HEARTBEAT - Duration::from_millis(40));
    assert_eq!(reported(&mut fixture), [[40_000], [0]]);
    fixture.pass(Duration::from_millis(80));
    fixture.heartbeat_reply(PRIMARY, EPOCH, 0, &[]);
    // A new connection triggers a heartbeat immediately.
    fixture.connect(PRIMARY, "");
    assert_eq!(reported(&mut fixture), [vec![50_000], vec![]], "the way is the same");
}

#[test]
fn an_older_epoch_is_refused_once_a_newer_one_was_seen() {
    let mut fixture = Fixture::registered();
    fixture.sent::<WorkerHeartbeat>(AUXILIARY);
    fixture.heartbeat_reply(AUXILIARY, EPOCH + 1, 0, &[]);
    // The barrier: the inventory is sent immediately, with the new epoch.
    let beats = heartbeats(&fixture.sent::<WorkerHeartbeat>(AUXILIARY));
    assert_eq!(beats.iter().map(|beat| beat.epoch).collect::<Vec<_>>(), [EPOCH + 1]);
    fixture.hear(PRIMARY, &dispatch(0..5).record());
    let refusals = fixture.sent::<ErrorReply>(PRIMARY);
    let refusal =
        Refusal::from_record(&Records::of(&refusals[0]).next().unwrap().unwrap()).unwrap();
    assert_eq!(refusal.code, ErrorCode::OldEpoch);
    assert_eq!(fixture.ranges::<TaskReturned>(PRIMARY), [(0..5, EPOCH << 32 | 1, 0)]);
    fixture.hear(AUXILIARY, &Dispatch { epoch: EPOCH + 1, ..dispatch(0..5) }.record());
    assert_eq!(fixture.started().len(), 2);
}

#[test]
fn a_dispatch_for_another_incarnation_or_assignment_is_returned() {
    let mut fixture = Fixture::registered();
    fixture.hear(PRIMARY, &Dispatch { incarnation: 6, ..dispatch(0..5) }.record());
    fixture.hear(
        PRIMARY,
        &Dispatch { assignment: ASSIGNMENT - 1, epoch: 99, ..dispatch(5..6) }.record(),
    );
    let returned: Vec<_> =
        fixture.ranges::<TaskReturned>(PRIMARY).into_iter().map(|(tasks, ..)| tasks).collect();
    assert_eq!(returned, [0..5, 5..6]);
    assert_eq!(
        fixture.worker.membership.epoch,
        Epoch(EPOCH),
        "another assignment's epoch says nothing"
    );
    assert!(fixture.started().is_empty());
    // A later assignment makes the worker register again.
    fixture.sent::<NodeRegister>(MASTER_LINK);
    fixture.hear(PRIMARY, &Dispatch { assignment: ASSIGNMENT + 1, ..dispatch(6..7) }.record());
    assert_eq!(fixture.sent::<NodeRegister>(MASTER_LINK).len(), 1);
}

#[test]
fn invalid_dispatches_are_refused_and_duplicates_are_returned() {
    let mut fixture = Fixture::registered();
    for tasks in [5..5, 999_999..1_000_001] {
        fixture.hear(PRIMARY, &dispatch(tasks).record());
        assert_eq!(fixture.sent::<ErrorReply>(PRIMARY).len(), 1);
    }
    fixture.hear(PRIMARY, &Dispatch { cpu_milli: 3_000, ..dispatch(0..1) }.record());
    assert_eq!(
        fixture.ranges::<TaskReturned>(PRIMARY).len(),
        1,
        "it needs more CPUs than there are"
    );
    fixture.hear(PRIMARY, &dispatch(0..5).record());
    fixture.hear(PRIMARY, &dispatch(4..9).record());
    assert_eq!(fixture.ranges::<TaskReturned>(PRIMARY).len(), 1);
}

#[test]
fn a_job_that_cannot_be_decoded_fails_and_is_reported() {
    let mut fixture = Fixture::registered();
    let mut record = dispatch(3..9).record();
    *record.last_mut().unwrap() ^= 0xff;
    let length = record.len();
    record[length - 8..].fill(0xff);
    fixture.hear(PRIMARY, &record);
    assert_eq!(fixture.frame(), (1, vec![(3..9, TaskState::Failed.to_wire())]));
    assert_eq!(fixture.ranges::<TaskFree>(PRIMARY).len(), 1);
    fixture.acknowledge(1, &[]);
    let settled = fixture.ranges::<TaskSettled>(PRIMARY);
    assert_eq!(settled, [(3..9, EPOCH << 32 | 1, Verdict::Final.to_wire())]);
    assert_eq!(fixture.worker.held.range_count(), 0);
}

#[test]
fn only_unstarted_tasks_are_recalled() {
    let mut fixture = Fixture::registered();
    fixture.hear(PRIMARY, &dispatch(0..10).record());
    assert_eq!(fixture.started(), [(0, 0..1), (1, 1..2)]);
    let all = attempt_range(JOB, &(0..10), EPOCH << 32 | 1, 0);
    let recall =
        |epoch| encode(&TaskRecall { epoch, ..TaskRecall::default() }, &[bytes_of(&[all])]);
    fixture.hear(PRIMARY, &recall(EPOCH - 1));
    assert!(fixture.ranges::<TaskReturned>(PRIMARY).is_empty(), "of an older epoch");
    fixture.hear(PRIMARY, &recall(EPOCH));
    assert_eq!(fixture.ranges::<TaskReturned>(PRIMARY), [(2..10, EPOCH << 32 | 1, 0)]);
    assert_eq!(fixture.worker.held.waiting_count(), 0);
}

#[test]
fn a_kill_order_drops_waiting_tasks_and_cancels_running_ones() {
    let mut fixture = Fixture::registered();
    fixture.hear(PRIMARY, &dispatch(0..10).record());
    fixture.started();
    let order =
        |tasks: Range<u64>| attempt_range(JOB, &tasks, EPOCH << 32 | 1, Order::Kill.to_wire());
    fixture.heartbeat_reply(PRIMARY, EPOCH, 1, &[order(1..5)]);
    assert_eq!(fixture.cancelled(), [1]);
    fixture.heartbeat_reply(PRIMARY, EPOCH, 1, &[order(1..5)]);
    assert_eq!(fixture.cancelled(), [1], "asked once");
    assert_eq!(fixture.worker.held.waiting_count(), 5);
    fixture.end(1, 1, TaskState::Lost);
    assert_eq!(fixture.frame().1, [(1..2, TaskState::Lost.to_wire())]);
    assert_eq!(fixture.started(), [(1, 5..6)]);
}

#[test]
fn a_kill_order_from_an_old_epoch_is_ignored() {
    let mut fixture = Fixture::registered();
    fixture.heartbeat_reply(AUXILIARY, EPOCH + 1, 0, &[]);
    fixture.hear(AUXILIARY, &Dispatch { epoch: EPOCH + 1, ..dispatch(0..10) }.record());
    fixture.started();
    let order = attempt_range(JOB, &(0..10), EPOCH << 32 | 1, Order::Kill.to_wire());
    for epoch in [EPOCH, 0] {
        fixture.heartbeat_reply(PRIMARY, epoch, 1, &[order]);
        assert!(fixture.cancelled().is_empty(), "epoch {epoch} is over");
        assert_eq!(fixture.worker.held.waiting_count(), 8);
    }
    fixture.heartbeat_reply(AUXILIARY, EPOCH + 1, 1, &[order]);
    assert_eq!(fixture.cancelled(), [0, 1]);
    assert_eq!(fixture.worker.held.waiting_count(), 0);
}

/// Returns a worker whose two slots each have a piece of twenty short tasks.
fn two_pieces() -> Fixture {
    let mut fixture = Fixture::registered();
    fixture.hear(PRIMARY, &dispatch(0..2).record());
    fixture.end(0, 1, TaskState::Done);
    fixture.end(1, 1, TaskState::Done);
    fixture.started();
    fixture.hear(PRIMARY, &Dispatch { attempt: 9, ..dispatch(100..140) }.record());
    assert_eq!(fixture.started(), [(0, 100..120), (1, 120..140)]);
    fixture
}

#[test]
fn a_cancelled_slot_requeues_the_tasks_that_were_not_killed() {
    let mut fixture = two_pieces();
    let order = attempt_range(JOB, &(110..115), 9, Order::Kill.to_wire());
    fixture.heartbeat_reply(PRIMARY, EPOCH, 1, &[order]);
    fixture.end(0, 5, TaskState::Done);
    fixture.handle(Event::Ended { ends: Vec::new(), given_up: vec![0] });
    assert_eq!(fixture.started(), [(0, 105..110)]);
    fixture.end(0, 5, TaskState::Done);
    assert_eq!(fixture.started(), [(0, 115..120)]);
}

#[test]
fn the_parts_of_a_batch_around_a_cancelled_task_go_back_to_the_balancers() {
    let mut fixture = Fixture::registered();
    fixture.hear(PRIMARY, &Dispatch { attempt: 9, batch_size: 10, ..dispatch(0..30) }.record());
    assert_eq!(fixture.started(), [(0, 0..10), (1, 10..20)]);
    let kill = |task| [attempt_range(JOB, &(task..task + 1), 9, Order::Kill.to_wire())];

    fixture.heartbeat_reply(PRIMARY, EPOCH, 1, &kill(25));
    assert_eq!(fixture.ranges::<TaskReturned>(PRIMARY), [(20..25, 9, 0), (26..30, 9, 0)]);

    fixture.heartbeat_reply(PRIMARY, EPOCH, 1, &kill(5));
    fixture.handle(Event::Ended { ends: Vec::new(), given_up: vec![0] });
    assert_eq!(fixture.ranges::<TaskReturned>(PRIMARY), [(0..5, 9, 0), (6..10, 9, 0)]);
    assert_eq!(fixture.started(), []);
}

#[test]
fn tasks_after_a_long_one_move_to_another_slot_or_are_returned() {
    let mut fixture = two_pieces();
    fixture.handle(Event::TakenBack { slot: 0, tasks: 103..120 });
    assert!(fixture.started().is_empty(), "both slots have tasks");
    assert_eq!(fixture.worker.held.waiting_count(), 17);
    // Tasks that ended before the rest was taken back may be reported afterwards.
    fixture.end(0, 2, TaskState::Done);
    fixture.end(1, 20, TaskState::Done);
    assert_eq!(fixture.started(), [(1, 103..120)]);
    let recall = TaskRecall { epoch: EPOCH, ..TaskRecall::default() };
    fixture.handle(Event::TakenBack { slot: 1, tasks: 104..120 });
    fixture.hear(PRIMARY, &encode(&recall, &[bytes_of(&[attempt_range(JOB, &(110..120), 9, 0)])]));
    assert_eq!(fixture.ranges::<TaskReturned>(PRIMARY), [(110..120, 9, 0)]);
    // Tasks that are not in the slot's current piece are ignored.
    fixture.handle(Event::TakenBack { slot: 1, tasks: 200..210 });
    fixture.end(1, 1, TaskState::Done);
    assert_eq!(fixture.started(), [(1, 104..110)]);
    fixture.handle(Event::Stop);
    fixture.ranges::<TaskReturned>(PRIMARY);
    fixture.handle(Event::TakenBack { slot: 1, tasks: 105..110 });
    assert_eq!(fixture.ranges::<TaskReturned>(PRIMARY), [(105..110, 9, 0)], "it stops");
}

#[test]
fn ranges_are_split_by_outcome_and_one_frame_is_in_flight() {
    let mut fixture = Fixture::registered();
    fixture.hear(PRIMARY, &dispatch(0..2).record());
    fixture.end(0, 1, TaskState::Done);
    assert_eq!(fixture.frame(), (1, vec![(0..1, TaskState::Done.to_wire())]), "at once when idle");
    fixture.end(1, 1, TaskState::Done);
    fixture.hear(PRIMARY, &Dispatch { attempt: 9, ..dispatch(100..140) }.record());
    fixture.end(0, 20, TaskState::Done);
    fixture.end(1, 3, TaskState::Done);
    fixture.end(1, 1, TaskState::Failed);
    fixture.end(1, 16, TaskState::Done);
    assert_eq!(fixture.frame(), (0, vec![]), "nothing while one is under way");
    let freed: u64 =
        fixture.ranges::<TaskFree>(PRIMARY).iter().map(|(tasks, ..)| tasks.end - tasks.start).sum();
    assert_eq!(freed, 42, "the slots are free before the masters know");
    fixture.acknowledge(1, &[]);
    let [done, failed] = [TaskState::Done, TaskState::Failed].map(TaskState::to_wire);
    let ranges = vec![(1..2, done), (100..123, done), (123..124, failed), (124..140, done)];
    assert_eq!(fixture.frame(), (2, ranges));
}

#[test]
fn a_frame_is_resent_to_the_next_master_with_the_same_number() {
    let mut fixture = Fixture::registered();
    fixture.hear(PRIMARY, &dispatch(0..1).record());
    fixture.end(0, 1, TaskState::Done);
    let (number, ranges) = fixture.frame();
    fixture.pass(Duration::from_millis(800));
    let opened: Vec<String> = fixture
        .effects
        .iter()
        .filter_map(|effect| match effect {
            Effect::Network(NetworkEffect::Open { link: MASTER_LINK, address }) => {
                Some(address.clone())
            }
            _ => None,
        })
        .collect();
    assert_eq!(opened.len(), 2, "{opened:?}");
    assert_ne!(opened[0], opened[1]);
    fixture.connect(MASTER_LINK, "m1,m2");
    assert_eq!(fixture.frame(), (number, ranges));
    fixture.acknowledge(number + 5, &[]);
    assert!(fixture.ranges::<TaskSettled>(PRIMARY).is_empty(), "of no frame that was sent");
    fixture.acknowledge(number, &[]);
    assert_eq!(fixture.ranges::<TaskSettled>(PRIMARY).len(), 1);
    assert_eq!(fixture.worker.held.range_count(), 0);
}

#[test]
fn a_busy_worker_batches_reports_and_an_idle_one_does_not_wait() {
    let mut fixture = Fixture::registered();
    fixture.hear(PRIMARY, &dispatch(0..3).record());
    fixture.end(0, 1, TaskState::Done);
    let (number, _) = fixture.frame();
    assert_eq!(number, 1, "nothing was reported lately");
    fixture.acknowledge(number, &[]);
    // Another task is still running and will end soon.
    fixture.end(0, 1, TaskState::Done);
    assert_eq!(fixture.frame().0, 0);
    assert_eq!(fixture.worker.next_deadline(fixture.now), Some(fixture.now + FRAME_PAUSE));
    fixture.pass(FRAME_PAUSE);
    let (number, _) = fixture.frame();
    assert_eq!(number, 2);
    fixture.acknowledge(number, &[]);
    fixture.end(1, 1, TaskState::Done);
    assert_eq!(fixture.frame().0, 3, "nothing else runs");
}

#[test]
fn a_worker_waits_for_a_busy_master_and_follows_a_redirect() {
    let mut fixture = Fixture::registered();
    fixture.hear(PRIMARY, &dispatch(0..1).record());
    fixture.end(0, 1, TaskState::Done);
    let (number, ranges) = fixture.frame();
    let mut refusal = Refusal::new(ErrorCode::Busy, WorkerStatus::TYPE, "too much at a time");
    refusal.retry_after = Duration::from_millis(300);
    fixture.effects.clear();
    fixture.hear(MASTER_LINK, &refusal.to_record(RequestId(1)));
    fixture.pass(Duration::from_millis(299));
    assert_eq!(fixture.frame().0, 0);
    fixture.pass(Duration::from_millis(1));
    assert_eq!(fixture.frame(), (number, ranges), "on the same link");
    let mut refusal = Refusal::new(ErrorCode::NotLeader, WorkerStatus::TYPE, "ask the leader");
    refusal.instead = "m2".into();
    fixture.hear(MASTER_LINK, &refusal.to_record(RequestId(1)));
    let open = NetworkEffect::Open { link: MASTER_LINK, address: "m2".into() };
    assert!(fixture.effects.contains(&Effect::Network(open)));
}

#[test]
fn verdicts_reach_the_balancer_before_the_next_inventory() {
    let mut fixture = Fixture::registered();
    fixture.hear(PRIMARY, &dispatch(0..2).record());
    fixture.end(0, 1, TaskState::Done);
    let (number, _) = fixture.frame();
    fixture.acknowledge(number, &[]);
    fixture.end(1, 1, TaskState::Done);
    fixture.hear(PRIMARY, &Dispatch { attempt: 9, ..dispatch(10..30) }.record());
    fixture.end(0, 10, TaskState::Failed);
    let (number, _) = fixture.frame();
    fixture.acknowledge(number, &[]);
    fixture.pass(FRAME_PAUSE);
    let (number, ranges) = fixture.frame();
    assert_eq!(ranges, [(10..20, TaskState::Failed.to_wire())]);
    fixture.ranges::<TaskSettled>(PRIMARY);
    fixture.effects.clear();
    fixture.worker.balancers.flush_at_once(fixture.now);
    fixture.acknowledge(number, &[attempt_range(JOB, &(12..15), 9, Verdict::Again.to_wire())]);
    let to_primary = |effect: &Effect| match effect {
        Effect::Network(NetworkEffect::Send { to: Peer::Link(PRIMARY), record }) => Some(record[0]),
        _ => None,
    };
    let order: Vec<u8> = fixture.effects.iter().filter_map(to_primary).collect();
    assert_eq!(order, [TaskSettled::TYPE, WorkerHeartbeat::TYPE]);
    let [settled, again] = [Verdict::Final, Verdict::Again].map(Verdict::to_wire);
    let ranges = fixture.ranges::<TaskSettled>(PRIMARY);
    assert_eq!(ranges, [(12..15, 9, again), (10..12, 9, settled), (15..20, 9, settled)]);
    // Tasks that will be dispatched again get their accounting from the next attempt.
    let mut entries = Vec::new();
    fixture.now += Duration::from_secs(2);
    if let Some(segment) = fixture.worker.accounting.next_segment(fixture.now) {
        let segment = Segment::open(&segment.content).unwrap();
        entries.extend(segment.sections().iter().flat_map(|section| section.entries.to_vec()));
    }
    let tasks: Vec<u64> = entries.iter().map(|entry| entry.task_index).collect();
    assert_eq!(tasks, [0, 1, 10, 11, 15, 16, 17, 18, 19]);
}

#[test]
fn at_the_result_limit_a_worker_refuses_tasks_and_reports_it() {
    let mut fixture = Fixture::registered();
    fixture.sent::<WorkerHeartbeat>(PRIMARY);
    fixture.fill_results();
    fixture.tick();
    assert_eq!(heartbeats(&fixture.sent::<WorkerHeartbeat>(PRIMARY))[0].refusing, 1);
    fixture.hear(PRIMARY, &dispatch(0..5).record());
    assert_eq!(fixture.ranges::<TaskReturned>(PRIMARY), [(0..5, EPOCH << 32 | 1, 0)]);
    // Accounting that is not stored counts like outcomes that are not acknowledged.
    fixture.acknowledge(1, &[]);
    fixture.hear(PRIMARY, &dispatch(0..5).record());
    assert_eq!(fixture.ranges::<TaskReturned>(PRIMARY).len(), 1);
    assert!(fixture.worker.explain().contains("not acknowledged"));
}

#[test]
fn a_worker_holds_no_more_ranges_than_a_heartbeat_lists() {
    let mut fixture = Fixture::registered();
    let description = JobDescription::new(Runtime::Noop(Noop::default()));
    let spec = Arc::new(JobSpec {
        may_hand_back: false,
        may_overlap: false,
        separates_people: false,
        owner: Default::default(),
        options: Default::default(),
        job: JobId(5),
        task_count: 1,
        program: Vec::new(),
        input_files: Vec::new(),
        description,
    });
    for range in 0..HELD_RANGES as u64 + 1 {
        let range = WaitingRange {
            spec: spec.clone(),
            tasks: 2 * range..2 * range + 1,
            attempt: 1,
            assignment: 1,
        };
        fixture.worker.held.wait(range);
    }
    fixture.tick();
    assert_eq!(fixture.started().len(), 2);
    fixture.hear(PRIMARY, &dispatch(0..5).record());
    assert_eq!(fixture.ranges::<TaskReturned>(PRIMARY).len(), 1);
    fixture.end(0, 1, TaskState::Done);
    fixture.acknowledge(1, &[]);
    fixture.end(1, 1, TaskState::Done);
    fixture.pass(FRAME_PAUSE);
    fixture.acknowledge(2, &[]);
    fixture.hear(PRIMARY, &dispatch(0..5).record());
    assert!(fixture.ranges::<TaskReturned>(PRIMARY).is_empty());
}

#[test]
fn a_stopping_worker_returns_waiting_tasks_and_exits_after_delivery() {
    let mut fixture = Fixture::registered();
    fixture.hear(PRIMARY, &dispatch(0..10).record());
    fixture.sent::<WorkerHeartbeat>(PRIMARY);
    fixture.handle(Event::Stop);
    assert_eq!(fixture.ranges::<TaskReturned>(PRIMARY), [(2..10, EPOCH << 32 | 1, 0)]);
    assert_eq!(fixture.cancelled(), [0, 1]);
    assert_eq!(heartbeats(&fixture.sent::<WorkerHeartbeat>(PRIMARY))[0].refusing, 2);
    fixture.end(0, 1, TaskState::Lost);
    fixture.end(1, 1, TaskState::Lost);
    fixture.hear(PRIMARY, &Dispatch { attempt: 9, ..dispatch(20..21) }.record());
    assert_eq!(fixture.ranges::<TaskReturned>(PRIMARY), [(20..21, 9, 0)]);
    assert!(!fixture.worker.is_finished(fixture.now));
    fixture
        .acknowledge(1, &[attempt_range(JOB, &(0..1), EPOCH << 32 | 1, Verdict::Again.to_wire())]);
    fixture.acknowledge(2, &[]);
    assert!(fixture.worker.is_finished(fixture.now));
    let mut fixture = Fixture::registered();
    fixture.hear(PRIMARY, &dispatch(0..1).record());
    fixture.handle(Event::Stop);
    assert!(!fixture.worker.is_finished(fixture.now));
    assert!(
        fixture.worker.is_finished(fixture.now + proto::description::DEFAULT_GRACE + STOP_TIMEOUT),
        "not without end"
    );
}

/// One step of a random scenario.
#[derive(Clone, Debug)]
enum Step {
    Dispatch { first: u64, count: u64, is_old: bool },
    End { slot: u32, count: u64, state: TaskState, printed: usize },
    Store,
    GiveUp { slot: u32 },
    TakeBack { slot: u32 },
    Acknowledge { refused: Range<u64> },
    Recall { tasks: Range<u64> },
    Kill { tasks: Range<u64> },
    Pass(u64),
    Reconnect(u32),
    Stop,
}

fn step() -> impl Strategy<Value = Step> {
    let range = (0u64..300, 1u64..60).prop_map(|(first, count)| first..first + count);
    let state = prop::sample::select(vec![TaskState::Done, TaskState::Failed, TaskState::Lost]);
    prop_oneof![
        5 => (0u64..300, 1u64..40, prop::bool::weighted(0.1))
            .prop_map(|(first, count, is_old)| Step::Dispatch { first, count, is_old }),
        10 => (0u32..2, 1u64..20, state, prop::sample::select(vec![0, 0, 20, 400_000]))
            .prop_map(|(slot, count, state, printed)| Step::End { slot, count, state, printed }),
        4 => Just(Step::Store),
        1 => (0u32..2).prop_map(|slot| Step::GiveUp { slot }),
        2 => (0u32..2).prop_map(|slot| Step::TakeBack { slot }),
        5 => range.clone().prop_map(|refused| Step::Acknowledge { refused }),
        1 => range.clone().prop_map(|tasks| Step::Recall { tasks }),
        1 => range.prop_map(|tasks| Step::Kill { tasks }),
        2 => (0u64..2_900_000).prop_map(Step::Pass),
        1 => (0u32..3).prop_map(Step::Reconnect),
        1 => prop::bool::weighted(0.05)
            .prop_map(|stop| if stop { Step::Stop } else { Step::Pass(1) }),
    ]
}

/// The scripted cluster's view of every dispatched task, by task and attempt.
#[derive(Default)]
struct Known {
    dispatched: BTreeSet<(u64, u64)>,
    gone: BTreeSet<(u64, u64)>,
    busy: BTreeMap<u32, (Range<u64>, u64)>,
}

fn live(steps: Vec<Step>) {
    let mut fixture = Fixture::registered();
    let mut known = Known::default();
    let mut attempt = EPOCH << 32;
    for step in steps {
        match step {
            Step::Dispatch { first, count, is_old } => {
                attempt += 1;
                let epoch = if is_old { EPOCH - 1 } else { EPOCH };
                let dispatched = Dispatch { attempt, epoch, ..dispatch(first..first + count) };
                known.dispatched.extend((first..first + count).map(|task| (task, attempt)));
                fixture.hear(PRIMARY, &dispatched.record());
            }
            Step::End { slot, count, state, printed } => {
                let Some((tasks, _)) = known.busy.get_mut(&slot) else { continue };
                let count = count.min(tasks.end - tasks.start);
                tasks.start += count;
                if tasks.is_empty() {
                    known.busy.remove(&slot);
                }
                fixture.end_with(slot, count, state, printed);
            }
            Step::Store => fixture.serve_storage(),
            Step::GiveUp { slot } => {
                if known.busy.remove(&slot).is_some() {
                    fixture.handle(Event::Ended { ends: Vec::new(), given_up: vec![slot] });
                }
            }
            Step::TakeBack { slot } => {
                let Some((tasks, _)) = known.busy.get_mut(&slot) else { continue };
                let rest = tasks.start + 1..tasks.end;
                if !rest.is_empty() {
                    tasks.end = rest.start;
                    fixture.handle(Event::TakenBack { slot, tasks: rest });
                }
            }
            Step::Acknowledge { refused } => {
                let Some(frame) = fixture.worker.results.under_way() else { continue };
                let number = frame.number;
                let refused: Vec<AttemptRange> = frame
                    .outcomes
                    .iter()
                    .map(|outcome| {
                        let tasks = outcome.tasks.start.max(refused.start)
                            ..outcome.tasks.end.min(refused.end);
                        (tasks, outcome.attempt)
                    })
                    .filter(|(tasks, _)| !tasks.is_empty())
                    .map(|(tasks, attempt)| attempt_range(JOB, &tasks, attempt, 1))
                    .collect();
                let ended = frame
                    .outcomes
                    .iter()
                    .flat_map(|outcome| outcome.tasks.clone().map(|task| (task, outcome.attempt)));
                known.gone.extend(ended);
                fixture.acknowledge(number, &refused);
            }
            Step::Recall { tasks } => {
                let range = attempt_range(JOB, &tasks, attempt, 0);
                let recall = TaskRecall { epoch: EPOCH, ..TaskRecall::default() };
                fixture.hear(PRIMARY, &encode(&recall, &[bytes_of(&[range])]));
            }
            Step::Kill { tasks } => {
                let range = attempt_range(JOB, &tasks, attempt, Order::Kill.to_wire());
                let waiting = fixture.worker.held.inventory();
                let waiting =
                    waiting.iter().filter(|held| held.state == 0 && { held.attempt } == attempt);
                let killed = waiting.flat_map(range_of).filter(|task| tasks.contains(task));
                known.gone.extend(killed.map(|task| (task, attempt)));
                fixture.heartbeat_reply(PRIMARY, EPOCH, 0, &[range]);
                // Killed tasks that a slot gives up later are gone too.
                let busy = known.busy.values().filter(|(_, of)| *of == attempt);
                let killed =
                    busy.flat_map(|(of, _)| of.clone()).filter(|task| tasks.contains(task));
                known.gone.extend(killed.map(|task| (task, attempt)));
            }
            Step::Pass(micros) => {
                fixture.pass(Duration(micros));
                fixture.heartbeat_reply(PRIMARY, EPOCH, 0, &[]);
                fixture.heartbeat_reply(AUXILIARY, EPOCH, 0, &[]);
            }
            Step::Reconnect(link) => fixture.connect(Link(link), "m1,m2"),
            Step::Stop => fixture.handle(Event::Stop),
        }
        for effect in &fixture.effects {
            if let Effect::Start { slot, tasks, attempt, .. } = effect {
                let before = known.busy.insert(*slot, (tasks.clone(), *attempt));
                assert!(before.is_none(), "slot {slot} is booked twice");
            }
        }
        for (tasks, attempt, _) in fixture.ranges::<TaskReturned>(PRIMARY) {
            known.gone.extend(tasks.map(|task| (task, attempt)));
        }
        fixture.effects.clear();
        let held: BTreeSet<(u64, u64)> = fixture
            .worker
            .held
            .inventory()
            .iter()
            .flat_map(|range| range_of(range).map(|task| (task, range.attempt)))
            .collect();
        for task in known.dispatched.difference(&known.gone) {
            assert!(
                held.contains(task),
                "{task:?} was dispatched and nobody was told that it is gone"
            );
        }
    }
}

proptest! {
    #[test]
    fn no_slot_is_booked_twice_and_no_task_vanishes(steps in prop::collection::vec(step(), 1..80)) {
        live(steps);
    }
}

#[test]
fn completions_are_batched_only_while_enough_tasks_wait() {
    let freed = |fixture: &mut Fixture| -> u64 {
        let ranges = fixture.ranges::<TaskFree>(PRIMARY);
        ranges.into_iter().map(|(tasks, ..)| tasks.end - tasks.start).sum()
    };
    let mut fixture = Fixture::registered();
    fixture.hear(PRIMARY, &dispatch(0..20).record());
    fixture.hear(PRIMARY, &Dispatch { attempt: EPOCH << 32 | 2, ..dispatch(20..1_020) }.record());
    fixture.end(0, 1, TaskState::Done);
    assert_eq!(freed(&mut fixture), 0, "hundreds wait");
    fixture.end(1, 1, TaskState::Done);
    fixture.pass(Duration::from_millis(19));
    assert_eq!(freed(&mut fixture), 0);
    fixture.pass(Duration::from_millis(1));
    assert_eq!(freed(&mut fixture), 2, "what is gathered does not wait for more");
    // An incoming message flushes the earlier completions first.
    fixture.end(0, 1, TaskState::Done);
    fixture
        .hear(PRIMARY, &Dispatch { attempt: EPOCH << 32 | 3, ..dispatch(2_000..2_001) }.record());
    assert_eq!(freed(&mut fixture), 1);
    // Once as many tasks have finished as are waiting, the worker needs more.
    let mut rounds = 0;
    while fixture.worker.held().waiting_count() > 0 {
        fixture.end(rounds % 2, 1, TaskState::Done);
        rounds += 1;
    }
    assert!(freed(&mut fixture) > 0);
    let mut fixture = Fixture::registered();
    fixture.hear(PRIMARY, &dispatch(0..2).record());
    fixture.end(0, 1, TaskState::Done);
    assert_eq!(freed(&mut fixture), 1, "nothing waits");
}
