//! Tests with several groups, in which ranges, workers and balancers move between groups.

use node::logic::network::Sender;
use proto::ids::{JobId, RequestId};
use proto::messages::node::{FeedItem, FeedPull, LeaseRenew, NodeRegister, RangesLost};
use proto::messages::task::{AttemptRange, WorkerHeartbeat};
use proto::record::encode;
use proto::status::{ErrorCode, Order, Reason, TaskState, Verdict};
use proto::time::Duration;
use proto::wire::bytes_of;

use super::scene::{Scene, ended, grant, job_record, range, tasks_of};

const JOB: JobId = JobId(0x0b);
const OTHER: JobId = JobId(0x0c);
/// An attempt from the lost group, with that group's epoch.
const OLD: u64 = 2 << 32 | 7;
/// The move number of the lost group's ranges, which is higher than every earlier epoch.
const MOVE: u64 = 4;

/// Returns the grant of a range that moved from another group.
fn moved(job: JobId, index: u64, tasks: std::ops::Range<u64>) -> FeedItem {
    FeedItem { move_number: MOVE, ..grant(job, index, tasks) }
}

impl Scene {
    /// Sends a heartbeat that lists the `foreign` ranges as dispatched under another assignment.
    fn heartbeat_with(
        &mut self,
        worker: &Sender,
        beat: WorkerHeartbeat,
        own: &[AttemptRange],
        foreign: &[AttemptRange],
    ) {
        let beat = WorkerHeartbeat { foreign_count: foreign.len() as u64, ..beat };
        self.receive_from_worker(worker, &encode(&beat, &[bytes_of(&[own, foreign].concat())]));
    }

    /// Advances time while the leader renews the lease and a worker repeats the same heartbeat.
    fn wait_beating(
        &mut self,
        ms: u64,
        worker: &Sender,
        own: &[AttemptRange],
        foreign: &[AttemptRange],
    ) {
        for _ in 0..ms / 500 {
            self.wait_renewing(Duration::from_millis(500));
            let beat = WorkerHeartbeat { dispatch_echo: 9, ..self.beat(worker, 4) };
            self.heartbeat_with(worker, beat, own, foreign);
        }
    }
}

/// Returns a primary in epoch 3 that was granted tasks and then inherited a range of the same job
/// from a lost group.
fn heir() -> (Scene, Sender) {
    let mut scene = Scene::primary(1);
    scene.lease_of(3);
    let worker = scene.worker(1, 1);
    scene.heartbeat(&worker, 4, 0, &[]);
    scene.feed(10, &[grant(JOB, 6, 0..2)], &[job_record(100)]);
    assert_eq!(tasks_of(&scene.dispatches()), [(0, 2)]);
    scene.feed_index = 20;
    scene.feed(20, &[moved(JOB, 20, 50..54)], &[job_record(100)]);
    (scene, worker)
}

impl Scene {
    /// Moves the primary to a later epoch and waits out its grace period.
    fn lease_of(&mut self, epoch: u64) {
        self.epoch = epoch;
        self.wait_renewing(Duration::from_millis(3_500));
        assert!(self.balancer.is_primary(self.now));
    }
}

#[test]
fn unfinished_moved_tasks_are_dispatched_after_the_worker_timeout() {
    let (mut scene, worker) = heir();
    assert!(scene.dispatches().is_empty(), "a worker that has it may list it");
    let place = scene.explain(JOB, 50);
    assert_eq!(place, Some(Reason::TakingOver), "{place:?}");
    // Ordinary grants are still dispatched in the meantime.
    scene.feed(21, &[grant(OTHER, 21, 0..1)], &[job_record(1)]);
    assert_eq!(tasks_of(&scene.dispatches()), [(0, 1)]);
    let own = [range(JOB, 0..2, 3 << 32 | 1), range(OTHER, 0..1, 3 << 32 | 1)];
    scene.wait_beating(2_500, &worker, &own, &[]);
    assert!(scene.to_masters::<RangesLost>().is_none() && scene.dispatches().is_empty());
    scene.wait_beating(1_000, &worker, &own, &[]);
    let (request, question, ranges) = scene.asked_with_ranges::<RangesLost>().expect("a question");
    assert_eq!(({ question.epoch }, proto::ids::NodeId::from(question.worker_uuid).0), (3, 0));
    let asked: Vec<_> = ranges.iter().map(|it| (it.first_task, it.task_count, it.state)).collect();
    assert_eq!(asked, [(50, 4, TaskState::Returned.to_wire())]);
    // All tasks but one already have an outcome.
    scene.outcomes(request, &[range(JOB, 52..53, 0)]);
    let dispatches = scene.dispatches();
    assert_eq!(tasks_of(&dispatches), [(52, 53)]);
    assert_eq!(dispatches[0].attempt >> 32, MOVE, "higher than every attempt of the lost group");
    assert_eq!(scene.explain(JOB, 50), Some(Reason::Finished));
}

#[test]
fn listed_tasks_of_a_moved_range_are_adopted_and_not_dispatched() {
    let (mut scene, worker) = heir();
    let moved_here = scene.worker(2, 1);
    let running = [range(JOB, 51..53, OLD)];
    let own = [range(JOB, 0..2, 3 << 32 | 1)];
    for _ in 0..7 {
        let beat = WorkerHeartbeat { assignment: 20, ..scene.beat(&moved_here, 2) };
        scene.heartbeat_with(&moved_here, beat, &[], &running);
        scene.wait_beating(500, &worker, &own, &[]);
    }
    let place = scene.balancer.tasks().job(JOB).unwrap().place(51);
    assert!(
        matches!(place, crate::logic::job_tasks::TaskStatus::Dispatched(range) if range.attempt == OLD)
    );
    let (request, _, ranges) = scene.asked_with_ranges::<RangesLost>().expect("a question");
    let asked: Vec<_> = ranges.iter().map(|it| (it.first_task, it.task_count)).collect();
    assert_eq!(asked, [(50, 1), (53, 1)]);
    scene.outcomes(request, &[]);
    assert!(scene.orders(&moved_here).is_empty() && scene.dispatches().is_empty());
    scene.settled(&moved_here, &running, Verdict::Final);
    assert_eq!(scene.explain(JOB, 51), Some(Reason::Finished));
    // A worker that was cut off lists a task that has an outcome by now, and gets a kill order.
    let late = scene.worker(3, 1);
    let beat = WorkerHeartbeat { assignment: 20, ..scene.beat(&late, 2) };
    scene.heartbeat_with(&late, beat, &[], &[range(JOB, 50..51, OLD)]);
    assert_eq!(scene.orders(&late).len(), 1);
}

#[test]
fn a_moved_range_next_to_a_granted_one_has_its_own_attempt_numbers() {
    let (mut scene, worker) = heir();
    scene.feed(22, &[grant(JOB, 22, 54..60)], &[job_record(100)]);
    let own = [range(JOB, 0..2, 3 << 32 | 1), range(JOB, 54..56, 3 << 32 | 1)];
    assert_eq!(tasks_of(&scene.dispatches()), [(54, 56)]);
    scene.wait_beating(3_500, &worker, &own, &[]);
    let (request, _, ranges) = scene.asked_with_ranges::<RangesLost>().expect("a question");
    scene.outcomes(request, &ranges);
    scene.free(&worker, 40, &own);
    let dispatches = scene.dispatches();
    let numbers: Vec<_> =
        dispatches.iter().map(|it| (it.tasks.clone(), it.attempt >> 32)).collect();
    assert_eq!(numbers, [(50..54, MOVE), (56..60, 3)]);
    // A later epoch is higher than the move number, and so are its attempts.
    scene.settled(&worker, &[range(JOB, 50..54, dispatches[0].attempt)], Verdict::Again);
    let again = scene.dispatches().remove(0);
    assert!(again.tasks.start == 50 && again.attempt > dispatches[0].attempt);
    scene.settled(&worker, &[range(JOB, 50..54, again.attempt)], Verdict::Again);
    scene.dispatches();
    scene.lease_of(5);
    let (request, _, ranges) = scene.asked_with_ranges::<RangesLost>().expect("a question");
    scene.heartbeat(&worker, 4, 9, &[]);
    scene.outcomes(request, &ranges);
    let dispatches = scene.dispatches();
    assert!(
        !dispatches.is_empty() && dispatches.iter().all(|it| it.attempt >> 32 == 5),
        "{dispatches:?}"
    );
}

#[test]
fn grace_periods_of_a_takeover_and_a_move_end_independently() {
    let (mut scene, worker) = heir();
    // The primary is replaced and returns, so all grants are in doubt for the next 3 s.
    let own = [range(JOB, 0..2, 3 << 32 | 1)];
    scene.wait_beating(1_000, &worker, &own, &[]);
    scene.epoch = 5;
    scene.wait_renewing(Duration::from_millis(300));
    scene.feed(30, &[moved(OTHER, 30, 0..1)], &[job_record(2)]);
    scene.wait_beating(1_500, &worker, &own, &[]);
    scene.feed(31, &[moved(OTHER, 31, 1..2)], &[job_record(2)]);
    scene.effects.clear();
    scene.wait_beating(2_000, &worker, &own, &[]);
    let (request, _, ranges) = scene.asked_with_ranges::<RangesLost>().expect("a question");
    assert!(ranges.iter().any(|it| JobId::from(it.job_uuid) == JOB && it.first_task == 50));
    assert!(!ranges.iter().any(|it| JobId::from(it.job_uuid) == OTHER && it.first_task == 1));
    scene.outcomes(request, &[]);
    scene.wait_beating(1_500, &worker, &own, &[]);
    let mut asked = Vec::new();
    while let Some((request, _, ranges)) = scene.asked_with_ranges::<RangesLost>() {
        asked.extend(ranges.iter().map(|it| (JobId::from(it.job_uuid), { it.first_task })));
        scene.outcomes(request, &[]);
    }
    assert!(asked.contains(&(OTHER, 1)), "{asked:?}");
}

#[test]
fn the_auxiliary_assumes_that_a_moved_range_was_dispatched() {
    let mut scene = Scene::auxiliary();
    scene.feed(10, &[moved(JOB, 7, 0..1_000)], &[job_record(1_000)]);
    scene.wait_renewing(Duration::from_millis(4_000));
    assert!(scene.to_masters::<RangesLost>().is_none(), "it is not for an auxiliary to ask");
    let worker = scene.worker(1, 1);
    scene.heartbeat(&worker, 4, 0, &[]);
    (scene.is_primary, scene.epoch, scene.feed_index) = (1, 5, 10);
    scene.wait_renewing(Duration::from_millis(300));
    assert!(scene.dispatches().is_empty());
    assert_eq!(scene.explain(JOB, 999), Some(Reason::TakingOver));
}

#[test]
fn ranges_of_other_groups_occupy_slots_and_are_left_alone() {
    let mut scene = Scene::primary(1);
    let worker = scene.worker(1, 1);
    let foreign = [range(JOB, 7..9, OLD), range(OTHER, 0..1, OLD)];
    let beat = scene.beat(&worker, 4);
    scene.heartbeat_with(&worker, beat, &[], &foreign);
    let (request, _, ranges) =
        scene.asked_with_ranges::<RangesLost>().expect("both jobs are unknown");
    scene.outcomes(request, &ranges);
    scene.feed(10, &[grant(JOB, 6, 0..5)], &[job_record(100)]);
    let beat = scene.beat(&worker, 4);
    scene.heartbeat_with(&worker, beat, &[], &foreign);
    assert!(scene.orders(&worker).is_empty(), "they are not of this group's");
    let dispatches = scene.dispatches();
    assert_eq!(tasks_of(&dispatches), [(0, 1)], "three of four slots are taken");
    assert_eq!(scene.explain(JOB, 7), None);
    // A foreign task ends and frees its slot.
    scene.free(&worker, 10, &[range(OTHER, 0..1, OLD)]);
    assert_eq!(tasks_of(&scene.dispatches()), [(1, 2)]);
    // The balancer does not query the foreign ranges when the worker becomes unresponsive.
    scene.wait_renewing(Duration::from_millis(3_500));
    let (_, _, ranges) = scene.asked_with_ranges::<RangesLost>().expect("a question");
    let asked: Vec<_> = ranges.iter().map(|it| (it.first_task, it.task_count)).collect();
    assert_eq!(asked, [(0, 1), (1, 1)]);
}

#[test]
fn ranges_of_another_group_are_killed_when_their_job_ended() {
    let mut scene = Scene::primary(1);
    let worker = scene.worker(1, 1);
    let beat = scene.beat(&worker, 4);
    scene.heartbeat_with(&worker, beat, &[], &[range(JOB, 7..9, OLD)]);
    scene.effects.retain(|_| true);
    assert!(scene.orders(&worker).is_empty());
    scene.feed(10, &[ended(JOB, 10)], &[]);
    let orders = scene.orders(&worker);
    let kill = Order::Kill.to_wire();
    assert_eq!(orders.iter().map(|it| (it.first_task, it.state)).collect::<Vec<_>>(), [(7, kill)]);
}

impl Scene {
    /// Sends a heartbeat with ranges of another group. Returns the job of each kill order.
    fn kills(&mut self, worker: &Sender, foreign: &[AttemptRange]) -> Vec<JobId> {
        let beat = self.beat(worker, 4);
        self.heartbeat_with(worker, beat, &[], foreign);
        self.orders(worker).iter().map(|order| order.job_uuid.into()).collect()
    }

    /// Returns the outstanding query, with each range as its first task and task count.
    fn questions(&mut self) -> Option<(RequestId, Vec<(u64, u64)>)> {
        let (request, _, ranges) = self.asked_with_ranges::<RangesLost>()?;
        assert!(ranges.iter().all(|range| range.state == TaskState::Returned.to_wire()));
        Some((request, ranges.iter().map(|range| (range.first_task, range.task_count)).collect()))
    }
}

#[test]
fn ranges_of_a_job_that_ended_before_this_balancer_knew_of_them_are_killed() {
    let mut scene = Scene::primary(1);
    let worker = scene.worker(1, 1);
    // The group that dispatched the ranges is gone, and one job has ended since.
    scene.feed(10, &[ended(JOB, 10)], &[]);
    let foreign = [range(JOB, 7..9, OLD), range(OTHER, 0..3, OLD)];
    assert_eq!(scene.kills(&worker, &foreign), []);
    let (request, asked) = scene.questions().expect("nobody else could say it");
    assert_eq!(asked, [(7, 2), (0, 3)]);
    // One task of the other job got its outcome elsewhere.
    scene.outcomes(request, &[range(OTHER, 1..3, OLD)]);
    for _ in 0..2 {
        assert_eq!(scene.kills(&worker, &foreign), [JOB, OTHER], "until it lists them no more");
    }
    let foreign = [range(OTHER, 1..3, OLD)];
    assert_eq!(scene.kills(&worker, &foreign), []);
    assert_eq!(scene.questions(), None, "it was asked once");
    // The other job ends, and the kill order is lost in transit.
    scene.feed(11, &[ended(OTHER, 11)], &[]);
    assert_eq!(scene.orders(&worker).len(), 1);
    assert_eq!(scene.kills(&worker, &foreign), [OTHER]);
    assert_eq!(scene.questions(), None);
}

#[test]
fn foreign_ranges_are_queried_again_after_the_feed_is_reread() {
    let mut scene = Scene::primary(1);
    let worker = scene.worker(1, 1);
    let foreign = [range(JOB, 7..9, OLD)];
    scene.kills(&worker, &foreign);
    let (request, _) = scene.questions().expect("a question");
    scene.outcomes(request, &foreign);
    assert_eq!(scene.kills(&worker, &foreign), []);
    assert_eq!(scene.questions(), None);
    let (request, _) = scene.pull();
    scene.batch(request, 20, 1, None, &[], &[]);
    assert_eq!(scene.kills(&worker, &foreign), []);
    let (request, _) = scene.questions().expect("the same question");
    scene.outcomes(request, &[]);
    assert_eq!(scene.kills(&worker, &foreign), [JOB]);
}

#[test]
fn an_auxiliary_queries_foreign_ranges_only_after_promotion() {
    let mut scene = Scene::auxiliary();
    let worker = scene.worker(1, 1);
    let foreign = [range(JOB, 7..9, OLD)];
    scene.kills(&worker, &foreign);
    assert_eq!(scene.questions(), None);
    (scene.is_primary, scene.epoch) = (1, 5);
    scene.wait_renewing(Duration::from_millis(300));
    let (request, _) = scene.questions().expect("a question");
    scene.outcomes(request, &[]);
    assert_eq!(scene.kills(&worker, &foreign), [JOB]);
}

#[test]
fn foreign_ranges_of_a_worker_that_moved_away_are_not_queried() {
    let mut scene = Scene::primary(1);
    let worker = scene.worker(1, 1);
    let beat = WorkerHeartbeat { refusing: 3, ..scene.beat(&worker, 2) };
    scene.heartbeat_with(&worker, beat, &[], &[range(JOB, 7..9, OLD)]);
    assert_eq!(scene.questions(), None);
}

#[test]
fn a_worker_that_moved_away_finishes_its_tasks_and_gets_no_more() {
    let mut scene = Scene::primary(1);
    let worker = scene.worker(1, 1);
    scene.heartbeat(&worker, 2, 0, &[]);
    scene.feed(10, &[grant(JOB, 6, 0..10)], &[job_record(10)]);
    let dispatch = scene.dispatches().remove(0);
    let held = [range(JOB, dispatch.tasks.clone(), dispatch.attempt)];
    let beat = WorkerHeartbeat { refusing: 3, dispatch_echo: 1, ..scene.beat(&worker, 2) };
    scene.heartbeat_with(&worker, beat, &held, &[]);
    assert_eq!(scene.answer_to(&worker), Some((1, 7, 1)), "it hears what it must kill");
    assert_eq!((scene.balancer.worker_count(), scene.balancer.reachable_count()), (0, 0));
    scene.free(&worker, 20, &held);
    assert!(scene.dispatches().is_empty());
    assert!(scene.to_masters::<RangesLost>().is_none());
    scene.settled(&worker, &held, Verdict::Final);
    scene.wait_renewing(Duration::from_millis(3_500));
    assert_eq!(scene.balancer.counters().silent_workers, 0, "it left");
    assert!(scene.to_masters::<RangesLost>().is_none());
}

#[test]
fn a_worker_of_another_group_is_not_counted_and_gets_no_epoch() {
    let mut scene = Scene::primary(1);
    scene.feed(10, &[grant(JOB, 6, 0..10)], &[job_record(10)]);
    let worker = scene.worker(1, 1);
    let beat = WorkerHeartbeat { group: 2, ..scene.beat(&worker, 2) };
    scene.heartbeat_with(&worker, beat, &[range(JOB, 0..1, OLD)], &[]);
    assert_eq!(scene.answer_to(&worker), Some((0, 0, 0)));
    assert_eq!((scene.balancer.worker_count(), scene.balancer.slot_count()), (0, 0));
    assert!(scene.dispatches().is_empty() && scene.orders(&worker).is_empty());
    assert_eq!(scene.explain(JOB, 0), Some(Reason::NoWorker));
}

#[test]
fn a_seat_in_another_group_resets_the_state() {
    let mut scene = Scene::primary(1);
    let worker = scene.worker(1, 1);
    scene.heartbeat(&worker, 2, 0, &[]);
    scene.feed(10, &[grant(JOB, 6, 0..10)], &[job_record(10)]);
    let dispatch = scene.dispatches().remove(0);
    // The group was lost while the balancer was stalled.
    scene.wait(Duration::from_millis(250));
    let (request, _) = scene.to_masters::<LeaseRenew>().expect("a renewal");
    scene.refuse_request(request, ErrorCode::OldEpoch, "");
    assert!(scene.to_masters::<NodeRegister>().is_some());
    scene.role((40, 2), 9, 1);
    assert_eq!(scene.balancer.group(), Some((2, proto::ids::Epoch(9))));
    assert!(!scene.balancer.is_primary(scene.now), "the lease of the group before is void");
    assert_eq!(scene.balancer.tasks().jobs().count(), 0);
    let (request, pull) = scene.pull();
    assert_eq!(({ pull.group }, { pull.after_index }), (2, 0), "from the start");
    scene.lease(9, 1, 39);
    scene.batch(request, 41, 1, None, &[], &[]);
    // The worker does not know yet that it was moved. It gets no tasks and no epoch of another
    // group.
    let held = [range(JOB, dispatch.tasks.clone(), dispatch.attempt)];
    let beat = WorkerHeartbeat { dispatch_echo: 1, ..scene.beat(&worker, 2) };
    scene.heartbeat_with(&worker, beat, &held, &[]);
    assert_eq!(scene.answer_to(&worker), Some((0, 0, 1)));
    assert!(scene.orders(&worker).is_empty() && scene.dispatches().is_empty());
    // A worker of the new group gets tasks. Dispatch numbers continue on the same connection.
    scene.feed(42, &[grant(OTHER, 42, 0..3)], &[job_record(3)]);
    let beat = WorkerHeartbeat { group: 2, assignment: 43, ..scene.beat(&worker, 2) };
    scene.heartbeat_with(&worker, beat, &[], &held);
    assert!(scene.dispatches().is_empty(), "both slots are taken");
    scene.free(&worker, 20, &held);
    let dispatches = scene.dispatches();
    assert_eq!(
        (dispatches[0].job, dispatches[0].number, dispatches[0].attempt),
        (OTHER, 2, 9 << 32 | 1)
    );
}

#[test]
fn an_older_seat_from_a_lagging_master_is_ignored() {
    let mut scene = Scene::primary(1);
    scene.connect();
    scene.role((40, 2), 9, 1);
    scene.connect();
    scene.role((5, 1), 1, 1);
    assert_eq!(scene.balancer.group(), Some((2, proto::ids::Epoch(9))));
    let (_, pull) = scene.to_masters::<FeedPull>().expect("a pull");
    assert_eq!({ pull.group }, 2);
}
