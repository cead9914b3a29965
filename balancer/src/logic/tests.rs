//! Scenario tests of a balancer with scripted masters and workers.

mod explaining;
mod groups;
mod large_groups;
pub(crate) mod locality;
mod model;
mod scene;
mod stragglers;
mod takeover;

use node::logic::network::{NetworkEffect, NetworkEvent, Peer, Sender};
use proto::ids::{JobId, NodeId, RequestId};
use proto::messages::node::{FeedPull, LeaseRenew, NodeRegister, RangesLost};
use proto::messages::session::ErrorReply;
use proto::messages::task::{TaskRecall, WorkerHeartbeat, WorkerHeartbeatReply};
use proto::record::{Message, encode};
use proto::status::{ErrorCode, Order, Reason, TaskState, Verdict};
use proto::time::Duration;

use self::scene::{Scene, SentDispatch, grant, job_record, range};
use super::*;

const JOB: JobId = JobId(0x0b);

const OTHER: JobId = JobId(0x0c);

#[test]
fn it_registers_renews_and_pulls_on_each_connection() {
    let mut scene = Scene::new();
    scene.tick();
    assert!(matches!(scene.effects[..], [NetworkEffect::Open { link: MASTER_LINK, .. }]));
    scene.connect();
    assert_eq!(scene.types_to_masters(), [NodeRegister::TYPE]);
    scene.register(1, 1);
    assert_eq!(scene.types_to_masters(), [LeaseRenew::TYPE, FeedPull::TYPE]);
    scene.effects.clear();
    scene.connect();
    assert_eq!(scene.types_to_masters(), [NodeRegister::TYPE]);
}

#[test]
fn tasks_are_dispatched_in_order_one_per_slot_until_the_rate_is_known() {
    let mut scene = Scene::primary(1);
    let worker = scene.worker(1, 1);
    scene.heartbeat(&worker, 2, 0, &[]);
    scene.feed(10, &[grant(JOB, 6, 0..100)], &[job_record(100)]);
    let dispatches = scene.dispatches();
    assert_eq!(scene::tasks_of(&dispatches), [(0, 2)]);
    assert_eq!((dispatches[0].attempt >> 32, dispatches[0].number), (1, 1));
    // The tasks took 10 ms each, so a 50 ms window on two slots holds ten.
    scene.free(&worker, 20_000, &[range(JOB, 0..2, dispatches[0].attempt)]);
    assert_eq!(scene::tasks_of(&scene.dispatches()), [(2, 12)]);
    scene.settled(&worker, &[range(JOB, 0..2, dispatches[0].attempt)], Verdict::Final);
    assert_eq!(scene.explain(JOB, 0), Some(Reason::Finished));
    assert_eq!(scene.explain(JOB, 2), Some(Reason::AtWorker));
    assert_eq!(scene.explain(JOB, 12), Some(Reason::SlotsBusy));
}

#[test]
fn an_echoed_dispatch_missing_from_the_inventory_is_dispatched_again() {
    let mut scene = Scene::primary(1);
    let worker = scene.worker(1, 1);
    scene.heartbeat(&worker, 1, 0, &[]);
    scene.feed(10, &[grant(JOB, 6, 0..1)], &[job_record(1)]);
    let first = scene.dispatches().remove(0);
    // The worker sent this heartbeat before the dispatch arrived.
    scene.heartbeat(&worker, 1, 0, &[]);
    assert!(scene.to_masters::<RangesLost>().is_none());
    scene.heartbeat(&worker, 1, first.number, &[]);
    let (request, _, ranges) = scene.asked_with_ranges::<RangesLost>().expect("a question");
    assert_eq!(ranges[0].state, TaskState::Returned.to_wire());
    assert_eq!(scene.explain(JOB, 0), Some(Reason::Asked));
    scene.outcomes(request, &ranges);
    let second = scene.dispatches().remove(0);
    assert!(second.attempt > first.attempt);
}

#[test]
fn a_dispatch_lost_with_its_connection_is_detected_on_the_next_one() {
    let mut scene = Scene::primary(1);
    let worker = scene.worker(1, 1);
    scene.heartbeat(&worker, 1, 0, &[]);
    scene.feed(10, &[grant(JOB, 6, 0..1)], &[job_record(1)]);
    assert_eq!(scene.dispatches().len(), 1);
    let again = scene.worker(1, 1);
    assert_ne!(worker.peer, again.peer);
    scene.heartbeat(&again, 1, 0, &[]);
    assert!(scene.to_masters::<RangesLost>().is_some(), "what was lost with a connection is asked");
}

#[test]
fn only_unfinished_tasks_of_an_unresponsive_worker_are_dispatched_again() {
    let mut scene = Scene::primary(1);
    let unresponsive = scene.worker(1, 1);
    scene.heartbeat(&unresponsive, 2, 0, &[]);
    scene.feed(10, &[grant(JOB, 6, 0..2)], &[job_record(2)]);
    let first = scene.dispatches().remove(0);
    assert_eq!(first.tasks, 0..2);
    let other = scene.worker(2, 1);
    for _ in 0..7 {
        scene.wait_renewing(Duration::from_millis(500));
        scene.heartbeat(&other, 2, 0, &[]);
    }
    let (request, question, ranges) = scene.asked_with_ranges::<RangesLost>().expect("a question");
    assert_eq!(NodeId::from(question.worker_uuid), unresponsive.node);
    assert_eq!(ranges[0].state, TaskState::Lost.to_wire());
    // Task 0 was recorded before the worker died.
    scene.outcomes(request, &[range(JOB, 1..2, first.attempt)]);
    let dispatches = scene.dispatches();
    assert_eq!(scene::tasks_of(&dispatches), [(1, 2)]);
    assert_eq!(dispatches[0].worker, other.node);
    assert!(dispatches[0].attempt > first.attempt);
    assert_eq!(scene.explain(JOB, 0), Some(Reason::Finished));
    // The worker was only cut off and still runs both tasks. One is finished, and the other was
    // dispatched elsewhere.
    scene.heartbeat(&unresponsive, 2, 0, &[range(JOB, 0..2, first.attempt)]);
    let orders = scene.orders(&unresponsive);
    let killed: Vec<_> = orders.iter().map(|it| (it.first_task, it.task_count)).collect();
    assert_eq!(killed, [(0, 1)], "the unfinished one goes on");
}

#[test]
fn a_crowd_of_silent_workers_may_return_one_by_one_but_not_later_than_the_wait() {
    let mut scene = Scene::primary(1);
    let workers: Vec<_> = (1..=6).map(|number| scene.worker(number, 1)).collect();
    workers.iter().for_each(|worker| scene.heartbeat(worker, 1, 0, &[]));
    scene.wait_renewing(Duration::from_secs(5));
    for step in 0..58 {
        workers[..5].iter().take(step).for_each(|worker| scene.heartbeat(worker, 1, 0, &[]));
        scene.wait_renewing(Duration::from_millis(500));
        let unresponsive_count = scene.balancer.counters.silent_workers;
        assert!(unresponsive_count == 0 || step >= 55, "{unresponsive_count} at step {step}");
    }
    assert_eq!(scene.balancer.counters.silent_workers, 1);
}

#[test]
fn a_worker_that_returns_during_the_outcome_query_keeps_its_tasks() {
    let mut scene = Scene::primary(1);
    let worker = scene.worker(1, 1);
    scene.heartbeat(&worker, 1, 0, &[]);
    scene.feed(10, &[grant(JOB, 6, 0..1)], &[job_record(1)]);
    let dispatch = scene.dispatches().remove(0);
    scene.wait_renewing(Duration::from_millis(3_500));
    let (request, _, ranges) = scene.asked_with_ranges::<RangesLost>().expect("a question");
    scene.heartbeat(&worker, 1, dispatch.number, &[range(JOB, 0..1, dispatch.attempt)]);
    assert!(scene.orders(&worker).is_empty(), "a healthy run is not killed");
    scene.outcomes(request, &ranges);
    assert!(scene.dispatches().is_empty(), "it is not dispatched twice");
    assert_eq!(scene.explain(JOB, 0), Some(Reason::AtWorker));
}

#[test]
fn an_older_attempt_is_not_killed_while_the_newer_one_has_no_worker() {
    let mut scene = Scene::primary(1);
    let first = scene.worker(1, 1);
    scene.heartbeat(&first, 1, 0, &[]);
    scene.feed(10, &[grant(JOB, 6, 0..1)], &[job_record(1)]);
    let old = scene.dispatches().remove(0);
    scene.wait_renewing(Duration::from_millis(3_100));
    let (request, _, ranges) = scene.asked_with_ranges::<RangesLost>().expect("a question");
    let second = scene.worker(2, 1);
    scene.heartbeat(&second, 1, 0, &[]);
    scene.outcomes(request, &ranges);
    assert_eq!(scene.dispatches().len(), 1, "the second attempt");
    // The second worker dies too, and the first one returns with the only remaining range.
    let restarted = scene.worker(2, 2);
    scene.heartbeat(&restarted, 1, 0, &[]);
    let (request, _, ranges) = scene.asked_with_ranges::<RangesLost>().expect("a question");
    scene.heartbeat(&first, 1, old.number, &[range(JOB, 0..1, old.attempt)]);
    assert!(scene.orders(&first).is_empty());
    scene.outcomes(request, &ranges);
    scene.heartbeat(&first, 1, old.number, &[range(JOB, 0..1, old.attempt)]);
    assert!(scene.orders(&first).is_empty());
}

#[test]
fn a_query_is_resent_with_the_same_id_until_it_is_answered() {
    let mut scene = Scene::primary(1);
    let worker = scene.worker(1, 1);
    scene.heartbeat(&worker, 1, 0, &[]);
    scene.feed(10, &[grant(JOB, 6, 0..1)], &[job_record(1)]);
    scene.dispatches();
    let restarted = scene.worker(1, 2);
    scene.heartbeat(&restarted, 1, 0, &[]);
    let (request, _, ranges) = scene.asked_with_ranges::<RangesLost>().expect("a question");
    assert_eq!(ranges[0].state, TaskState::Lost.to_wire(), "its predecessor died with it");
    scene.wait_renewing(Duration::from_millis(1_100));
    let (repeated, _, _) = scene.asked_with_ranges::<RangesLost>().expect("the question again");
    assert_eq!(repeated, request);
    scene.outcomes(RequestId(request.0 + 77), &[]);
    assert_eq!(scene.explain(JOB, 0), Some(Reason::Asked), "another one's answer");
    scene.outcomes(request, &[]);
    assert_eq!(scene.explain(JOB, 0), Some(Reason::Finished));
}

#[test]
fn refused_outcomes_and_returned_tasks_get_a_later_attempt() {
    let mut scene = Scene::primary(1);
    let worker = scene.worker(1, 1);
    scene.heartbeat(&worker, 2, 0, &[]);
    scene.feed(10, &[grant(JOB, 6, 0..2)], &[job_record(2)]);
    let first = scene.dispatches().remove(0);
    scene.free(&worker, 2_000_000, &[range(JOB, 0..1, first.attempt)]);
    scene.settled(&worker, &[range(JOB, 0..1, first.attempt)], Verdict::Again);
    let second = scene.dispatches().remove(0);
    assert_eq!(second.tasks, 0..1);
    assert!(second.attempt > first.attempt);
    // A duplicate of the verdict refers to the earlier attempt.
    scene.settled(&worker, &[range(JOB, 0..1, first.attempt)], Verdict::Again);
    assert!(scene.dispatches().is_empty());
    scene.returned(&worker, &[range(JOB, 1..2, first.attempt)]);
    assert!(scene.dispatches().is_empty(), "nothing is forced on a worker that gave tasks back");
    scene.heartbeat(&worker, 2, 2, &[range(JOB, 0..1, second.attempt)]);
    let third = scene.dispatches().remove(0);
    assert_eq!(third.tasks, 1..2);
    assert!(third.attempt > first.attempt);
}

#[test]
fn a_task_that_two_workers_have_failed_does_not_wait_for_a_third() {
    let mut scene = Scene::primary(1);
    let [one, other] = [1, 2].map(|it| scene.worker(it, 1));
    scene.heartbeat(&one, 2, 0, &[]);
    scene.feed(10, &[grant(JOB, 6, 0..2)], &[job_record(2)]);
    let first = scene.dispatches().remove(0).attempt;
    scene.heartbeat(&other, 2, 0, &[]);
    scene.settled(&one, &[range(JOB, 0..1, first)], Verdict::Again);
    let second = scene.dispatches().remove(0).attempt;
    // This verdict also covers task 0, which runs on the other worker by now.
    scene.settled(&one, &[range(JOB, 0..2, first)], Verdict::Again);
    assert_eq!(scene::tasks_of(&scene.dispatches()), [(1, 2)]);
    scene.settled(&other, &[range(JOB, 0..1, second)], Verdict::Again);
    let third = scene.dispatches();
    assert!(third.iter().map(|it| (it.worker, &it.tasks)).eq([(one.node, &(0..1))]), "{third:?}");
}

#[test]
fn a_retry_waits_only_a_minute_for_a_full_or_drained_worker() {
    for refusing in [1, 2] {
        let mut scene = Scene::primary(1);
        let [one, other] = [1, 2].map(|it| scene.worker(it, 1));
        [&one, &other].into_iter().for_each(|it| scene.heartbeat(it, 1, 0, &[]));
        scene.feed(10, &[grant(JOB, 6, 0..2)], &[job_record(2)]);
        let attempt = scene.dispatches()[0].attempt;
        let mut done = range(JOB, 1..2, attempt);
        done.state = TaskState::Done.to_wire();
        scene.free(&other, 10, &[done]);
        scene.settled(&other, &[done], Verdict::Final);
        let beat = encode(&WorkerHeartbeat { refusing, ..scene.beat(&other, 1) }, &[&[]]);
        scene.receive_from_worker(&other, &beat);
        scene.settled(&one, &[range(JOB, 0..1, attempt)], Verdict::Again);
        let waited_s = (1..90).find(|_| {
            scene.wait_renewing(Duration::from_secs(1));
            scene.receive_from_worker(&other, &beat);
            scene.heartbeat(&one, 1, 1, &[]);
            !scene.dispatches().is_empty()
        });
        assert!(matches!(waited_s, Some(60..=62)), "{waited_s:?}");
    }
}

#[test]
fn a_late_message_never_requeues_a_settled_task() {
    let mut scene = Scene::primary(1);
    let worker = scene.worker(1, 1);
    scene.heartbeat(&worker, 1, 0, &[]);
    scene.feed(10, &[grant(JOB, 6, 0..1)], &[job_record(1)]);
    let dispatch = scene.dispatches().remove(0);
    scene.free(&worker, 10, &[range(JOB, 0..1, dispatch.attempt)]);
    scene.settled(&worker, &[range(JOB, 0..1, dispatch.attempt)], Verdict::Final);
    scene.settled(&worker, &[range(JOB, 0..1, dispatch.attempt)], Verdict::Again);
    scene.returned(&worker, &[range(JOB, 0..1, dispatch.attempt)]);
    scene.heartbeat(&worker, 1, 1, &[]);
    assert!(scene.dispatches().is_empty());
    assert_eq!(scene.explain(JOB, 0), Some(Reason::Finished));
}

#[test]
fn tasks_of_an_ended_job_get_kill_orders_at_once_and_on_heartbeats() {
    let mut scene = Scene::primary(1);
    let worker = scene.worker(1, 1);
    scene.heartbeat(&worker, 2, 0, &[]);
    scene.feed(10, &[grant(JOB, 6, 0..2)], &[job_record(2)]);
    let dispatch = scene.dispatches().remove(0);
    scene.orders(&worker);
    scene.feed(20, &[scene::ended(JOB, 20)], &[]);
    let orders = scene.orders(&worker);
    assert_eq!((orders[0].first_task, { orders[0].task_count }), (0, 2));
    assert!(orders.iter().all(|order| order.state == Order::Kill.to_wire()));
    scene.heartbeat(&worker, 2, 1, &[range(JOB, 0..2, dispatch.attempt)]);
    assert_eq!(scene.orders(&worker).len(), 1, "the first order may have been lost");
    assert_eq!(scene.explain(JOB, 0), None);
}

#[test]
fn a_repeated_batch_does_not_bring_an_ended_job_back() {
    let mut scene = Scene::primary(1);
    scene.feed(10, &[grant(JOB, 6, 0..2)], &[job_record(2)]);
    scene.feed(20, &[scene::ended(JOB, 20)], &[]);
    scene.feed(10, &[grant(JOB, 6, 0..2)], &[job_record(2)]);
    assert_eq!(scene.explain(JOB, 0), None);
    // A batch that matches no pull on this connection is ignored.
    scene.batch(RequestId(9_999), 30, 0, None, &[grant(OTHER, 25, 0..2)], &[job_record(2)]);
    assert_eq!(scene.explain(OTHER, 0), None);
}

#[test]
fn the_oldest_page_of_a_complete_feed_sets_the_feed_position() {
    let mut scene = Scene::new();
    scene.connect();
    scene.register(1, 1);
    scene.lease(1, 1, 50);
    let (request, pull) = scene.pull();
    assert_eq!({ pull.after_index }, 0);
    let resume = Some((OTHER, 0));
    scene.batch(request, 50, 1, resume, &[grant(JOB, 6, 0..2)], &[job_record(2)]);
    let (request, pull) = scene.pull();
    assert_eq!(JobId::from(pull.resume_job_uuid), OTHER);
    // The second page comes from a master that lags behind the first.
    scene.batch(request, 40, 1, None, &[], &[]);
    let (request, pull) = scene.pull();
    assert_eq!({ pull.after_index }, 40);
    let worker = scene.worker(1, 1);
    scene.heartbeat(&worker, 4, 0, &[]);
    assert!(
        scene.dispatches().is_empty(),
        "what the leader knew at the lease is not known here yet"
    );
    assert_eq!(scene.explain(JOB, 0), Some(Reason::TakingOver));
    scene.batch(request, 50, 0, None, &[grant(OTHER, 45, 0..1)], &[job_record(1)]);
    assert_eq!(scene.dispatches().len(), 2, "both jobs");
}

#[test]
fn a_lost_pull_is_resent_when_the_leader_reports_new_items() {
    let mut scene = Scene::primary(1);
    scene.pull();
    scene.wait_renewing(Duration::from_millis(2_000));
    assert!(scene.to_masters::<FeedPull>().is_none(), "there is nothing to pull");
    scene.feed_index = 40;
    scene.wait_renewing(Duration::from_millis(500));
    let (_, pull) = scene.pull();
    assert_eq!({ pull.after_index }, 5);
}

#[test]
fn a_new_epoch_waits_for_inventories_before_dispatching_old_grants() {
    let mut scene = Scene::new();
    scene.connect();
    scene.register(2, 1);
    scene.lease(2, 1, 6);
    let request = scene.pull().0;
    scene.batch(request, 8, 1, None, &[grant(JOB, 6, 0..2)], &[job_record(2)]);
    let worker = scene.worker(1, 1);
    let held = range(JOB, 0..1, (1 << 32) | 4);
    scene.heartbeat(&worker, 3, 0, &[held]);
    assert!(scene.orders(&worker).is_empty());
    assert!(scene.dispatches().is_empty());
    assert_eq!(scene.explain(JOB, 1), Some(Reason::TakingOver));
    // An earlier primary cannot have dispatched tasks granted after this lease began.
    scene.feed(20, &[grant(OTHER, 9, 0..1)], &[job_record(1)]);
    assert_eq!(scene.dispatches().iter().map(|dispatch| dispatch.job).collect::<Vec<_>>(), [OTHER]);
    for _ in 0..7 {
        scene.wait_renewing(Duration::from_millis(500));
        scene.heartbeat(&worker, 3, 1, &[held, range(OTHER, 0..1, (2 << 32) | 1)]);
    }
    assert!(scene.dispatches().is_empty(), "it may have its outcome by now");
    let (request, _, ranges) = scene.asked_with_ranges::<RangesLost>().expect("a question");
    assert_eq!((ranges[0].first_task, { ranges[0].task_count }), (1, 1));
    assert_eq!(ranges[0].state, TaskState::Returned.to_wire());
    scene.outcomes(request, &ranges);
    let dispatches = scene.dispatches();
    assert_eq!(scene::tasks_of(&dispatches), [(1, 2)]);
    assert_eq!(dispatches[0].attempt >> 32, 2);
}

#[test]
fn an_auxiliary_tracks_tasks_but_never_acts() {
    let mut scene = Scene::new();
    scene.connect();
    scene.register(1, 0);
    scene.lease(1, 0, 5);
    let request = scene.pull().0;
    scene.batch(request, 8, 1, None, &[grant(JOB, 6, 0..2)], &[job_record(2)]);
    let worker = scene.worker(1, 1);
    let held = [range(JOB, 0..1, 1 << 32), range(OTHER, 0..1, 1 << 32)];
    scene.heartbeat(&worker, 2, 0, &held);
    assert_eq!(scene.explain(JOB, 0), Some(Reason::AtWorker));
    assert_eq!(scene.explain(JOB, 1), Some(Reason::NoBalancer));
    assert!(scene.orders(&worker).is_empty());
    scene.is_primary = 0;
    scene.wait_renewing(Duration::from_secs(5));
    assert!(scene.dispatches().is_empty());
    assert!(scene.to_masters::<RangesLost>().is_none(), "only the primary asks");
    // After the leader promotes it, the balancer sends the queries that it held back.
    (scene.is_primary, scene.epoch) = (1, 2);
    scene.wait_renewing(Duration::from_millis(500));
    let (_, question, ranges) = scene.asked_with_ranges::<RangesLost>().expect("a question");
    assert_eq!(({ question.epoch }, ranges.len()), (2, 1));
}

#[test]
fn dispatching_stops_when_the_lease_expires_and_resumes_on_renewal() {
    let mut scene = Scene::primary(1);
    let worker = scene.worker(1, 1);
    scene.heartbeat(&worker, 1, 0, &[]);
    scene.wait(Duration::from_millis(799));
    assert!(scene.balancer.is_primary(scene.now));
    scene.wait(Duration::from_millis(1));
    assert!(!scene.balancer.is_primary(scene.now));
    scene.feed(10, &[grant(JOB, 6, 0..1)], &[job_record(1)]);
    scene.heartbeat(&worker, 1, 0, &[]);
    assert!(scene.dispatches().is_empty());
    assert_eq!(scene.explain(JOB, 0), Some(Reason::NoBalancer));
    scene.answer_lease();
    assert_eq!(scene.dispatches().len(), 1);
}

#[test]
fn a_lease_counts_from_its_request_and_unmatched_replies_are_ignored() {
    let mut scene = Scene::primary(1);
    let asked_at = scene.now;
    scene.wait(Duration::from_millis(300));
    let (request, _) = scene.to_masters::<LeaseRenew>().expect("a renewal");
    scene.lease_reply(RequestId(request.0 + 1_000), 1, 1, 5);
    scene.wait(Duration::from_millis(400));
    scene.lease_reply(request, 1, 1, 5);
    scene.now = asked_at + Duration::from_millis(250 + 799);
    assert!(scene.balancer.is_primary(scene.now));
    scene.now += Duration::from_millis(60);
    assert!(!scene.balancer.is_primary(scene.now));
}

#[test]
fn a_worker_with_a_newer_epoch_makes_the_primary_confirm_its_lease() {
    let mut scene = Scene::primary(1);
    let worker = scene.worker(1, 1);
    scene.heartbeat(&worker, 1, 0, &[]);
    scene.feed(10, &[grant(JOB, 6, 0..1)], &[job_record(1)]);
    assert_eq!(scene.dispatches().len(), 1);
    let refusal = ErrorReply { code: ErrorCode::OldEpoch.to_wire(), ..ErrorReply::default() };
    scene.receive_from_worker(&worker, &encode(&refusal, &[b"", b""]));
    assert!(!scene.balancer.is_primary(scene.now));
    assert_eq!(scene.balancer.counters().step_downs, 1);
    scene.answer_lease();
    assert!(scene.balancer.is_primary(scene.now), "the masters know better than one worker");
    // The heartbeat carries the worker's epoch. A primary with a lower epoch sends it no tasks.
    let newer = WorkerHeartbeat {
        worker_incarnation: 1,
        epoch: 9,
        slot_count: 1,
        cpu_milli: 1_000,
        group: 1,
        ..WorkerHeartbeat::default()
    };
    scene.receive_from_worker(&worker, &encode(&newer, &[b""]));
    scene.feed(20, &[grant(OTHER, 12, 0..1)], &[job_record(1)]);
    assert!(scene.dispatches().is_empty());
}

#[test]
fn a_master_without_a_leader_is_retried_and_then_abandoned() {
    let mut scene = Scene::new();
    scene.connect();
    let (request, _) = scene.to_masters::<NodeRegister>().expect("a registration");
    scene.refuse_request(request, ErrorCode::NoLeader, "");
    assert!(scene.types_to_masters().is_empty(), "not at once");
    scene.wait(Duration::from_millis(100));
    let (request, _) = scene.to_masters::<NodeRegister>().expect("again");
    scene.wait(Duration::from_millis(400));
    scene.refuse_request(request, ErrorCode::NoLeader, "");
    assert!(!scene.closed(), "a leader is being elected");
    scene.wait(Duration::from_millis(100));
    let (request, _) = scene.to_masters::<NodeRegister>().expect("again");
    scene.now += Duration::from_secs(2);
    scene.refuse_request(request, ErrorCode::NoLeader, "");
    assert!(scene.closed(), "this one has been of no use for too long");
}

#[test]
fn it_follows_a_redirect_to_the_leader_but_does_not_bounce() {
    let mut scene = Scene::new();
    scene.connect();
    let (request, _) = scene.to_masters::<NodeRegister>().expect("a registration");
    scene.refuse_request(request, ErrorCode::NotLeader, "tcp://10.0.0.2:1");
    let opened = |effects: &[NetworkEffect]| {
        effects.iter().any(|effect| {
            matches!(effect, NetworkEffect::Open { address, .. } if address == "tcp://10.0.0.2:1")
        })
    };
    assert!(opened(&scene.effects));
    scene.connect();
    let (request, _) = scene.to_masters::<NodeRegister>().expect("a registration");
    scene.refuse_request(request, ErrorCode::NotLeader, "tcp://10.0.0.1:1");
    assert!(scene.closed(), "the second within a moment is waited out");
}

#[test]
fn queued_tasks_are_recalled_for_an_idle_worker() {
    let mut scene = Scene::primary(1);
    let busy = scene.worker(1, 1);
    scene.heartbeat(&busy, 1, 0, &[]);
    scene.feed(10, &[grant(JOB, 6, 0..9)], &[job_record(9)]);
    let first = scene.dispatches().remove(0);
    // Tasks of 10 ms: the rest fits the window.
    scene.free(&busy, 10_000, &[range(JOB, 0..1, first.attempt)]);
    let ahead = scene.dispatches().remove(0);
    assert_eq!(ahead.tasks, 1..6);
    scene.settled(&busy, &[range(JOB, 0..1, first.attempt)], Verdict::Final);
    let idle = scene.worker(2, 1);
    scene.heartbeat(&idle, 1, 0, &[]);
    assert_eq!(scene.dispatches().remove(0).tasks, 6..9);
    scene.free(&idle, 30_000, &[range(JOB, 6..9, first.attempt)]);
    scene.settled(&idle, &[range(JOB, 6..9, first.attempt)], Verdict::Final);
    // One worker is idle while four tasks are queued on the other, so half of them are recalled.
    scene.wait(Duration::from_millis(30));
    scene.heartbeat(&idle, 1, 1, &[]);
    let (worker, recalled) = scene.recall().expect("a recall");
    assert_eq!(worker, busy.node);
    assert_eq!((recalled[0].first_task, { recalled[0].task_count }), (4, 2));
    scene.wait(Duration::from_millis(100));
    scene.heartbeat(&idle, 1, 1, &[]);
    assert!(scene.recall().is_none(), "the answer is awaited");
    scene.returned(&busy, &recalled);
    let dispatches = scene.dispatches();
    assert_eq!((dispatches[0].worker, dispatches[0].tasks.clone()), (idle.node, 4..6));
}

#[test]
fn tasks_that_fit_no_idle_worker_are_not_recalled() {
    let mut scene = Scene::primary(1);
    let large = scene.worker(1, 1);
    scene.heartbeat(&large, 2, 0, &[]);
    scene.feed(10, &[grant(JOB, 6, 0..9)], &[scene::wide_job_record(9, 2_000)]);
    let first = scene.dispatches().remove(0);
    assert_eq!(first.tasks, 0..1, "it takes the whole machine");
    scene.free(&large, 10_000, &[range(JOB, 0..1, first.attempt)]);
    assert_eq!(scene.dispatches().len(), 1);
    let small = scene.worker(2, 1);
    scene.heartbeat(&small, 1, 0, &[]);
    scene.wait(Duration::from_millis(30));
    scene.heartbeat(&small, 1, 0, &[]);
    assert!(scene.recall().is_none());
}

#[test]
fn a_small_job_finishes_while_a_huge_one_runs() {
    let mut scene = Scene::primary(1);
    let worker = scene.worker(1, 1);
    scene.heartbeat(&worker, 1, 0, &[]);
    scene.feed(10, &[grant(JOB, 6, 0..1_000_000)], &[job_record(1_000_000)]);
    let mut dispatch = scene.dispatches().remove(0);
    scene.feed(20, &[grant(OTHER, 12, 0..3)], &[job_record(3)]);
    let mut small = 0;
    for _ in 0..8 {
        scene.free(
            &worker,
            1_000,
            &[range(dispatch.job, dispatch.tasks.clone(), dispatch.attempt)],
        );
        scene.settled(
            &worker,
            &[range(dispatch.job, dispatch.tasks.clone(), dispatch.attempt)],
            Verdict::Final,
        );
        let dispatches = scene.dispatches();
        small += dispatches
            .iter()
            .filter(|dispatch| dispatch.job == OTHER)
            .map(SentDispatch::count)
            .sum::<u64>();
        if let Some(next) = dispatches.into_iter().next() {
            dispatch = next;
        }
    }
    assert_eq!(small, 3);
}

#[test]
fn a_message_for_another_role_is_refused() {
    let mut scene = Scene::primary(1);
    let client = scene.client(7);
    let pull = encode(&FeedPull::default(), &[]);
    scene.receive_from_worker(&client, &pull);
    let refused = scene.effects.iter().find_map(|effect| match effect {
        NetworkEffect::Send { to, record } if *to == client.peer => {
            scene::read::<ErrorReply>(record)
        }
        _ => None,
    });
    let (_, refused) = refused.expect("a refusal");
    assert_eq!({ refused.code }, ErrorCode::UnknownType.to_wire());
}

#[test]
fn a_closed_connection_gets_no_dispatches() {
    let mut scene = Scene::primary(1);
    let worker = scene.worker(1, 1);
    scene.heartbeat(&worker, 1, 0, &[]);
    scene.event(NetworkEvent::Gone { sender: worker });
    scene.feed(10, &[grant(JOB, 6, 0..1)], &[job_record(1)]);
    assert!(scene.dispatches().is_empty());
    let again = scene.worker(1, 1);
    scene.heartbeat(&again, 1, 0, &[]);
    assert_eq!(scene.dispatches().len(), 1);
}

#[test]
fn heartbeats_are_answered_with_the_epoch_and_the_last_dispatch() {
    let mut scene = Scene::primary(1);
    let worker = scene.worker(1, 1);
    scene.feed(10, &[grant(JOB, 6, 0..1)], &[job_record(1)]);
    scene.heartbeat(&worker, 1, 0, &[]);
    let dispatch = scene.dispatches().remove(0);
    scene.heartbeat(&worker, 1, 0, &[range(JOB, 0..1, dispatch.attempt)]);
    let reply = scene.effects.iter().rev().find_map(|effect| match effect {
        NetworkEffect::Send { to: Peer::Inbound(_), record } => {
            scene::read::<WorkerHeartbeatReply>(record)
        }
        _ => None,
    });
    let (_, reply) = reply.expect("an answer");
    assert_eq!(({ reply.epoch }, { reply.last_dispatch }), (1, dispatch.number));
    assert!(scene.effects.iter().all(|effect| match effect {
        NetworkEffect::Send { record, .. } => scene::read::<TaskRecall>(record).is_none(),
        _ => true,
    }));
}
