//! Takeover: which tasks a new primary holds back, and for how long.

use node::logic::network::{NetworkEffect, Sender};
use proto::ids::JobId;
use proto::messages::node::{RangesLost, WorkersSilent};
use proto::messages::task::{AttemptRange, WorkerHeartbeat, WorkerHeartbeatReply};
use proto::record::encode;
use proto::status::{FeedKind, Reason, Verdict};
use proto::time::Duration;
use proto::wire::bytes_of;

use super::scene::{Scene, grant, in_place_job_record, job_record, range, read, tasks_of};

const JOB: JobId = JobId(0x0b);
const OTHER: JobId = JobId(0x0c);
const TASKS: u64 = 100_000;

/// Ends and settles ranges on a worker, at 1 ms per task.
fn settle(scene: &mut Scene, worker: &Sender, ranges: &[AttemptRange]) {
    let count: u64 = ranges.iter().map(|range| range.task_count).sum();
    scene.free(worker, count * 1_000, ranges);
    scene.settled(worker, ranges, Verdict::Final);
}

/// An auxiliary that has read the feed.
fn auxiliary() -> Scene {
    let mut scene = Scene::auxiliary();
    scene.feed(10, &[grant(JOB, 6, 0..TASKS)], &[job_record(TASKS)]);
    scene
}

#[test]
fn a_new_primary_announces_its_epoch_and_dispatches_once_the_workers_have_answered() {
    let mut scene = auxiliary();
    let worker = scene.worker(1, 1);
    let held = [range(JOB, 490..491, (1 << 32) | 1)];
    scene.lists(&worker, 1, &held);
    (scene.is_primary, scene.epoch, scene.feed_index, scene.worker_count) = (1, 2, 10, 1);
    scene.effects.clear();
    scene.wait_renewing(Duration::from_millis(600));
    let epochs = scene.effects.iter().filter_map(|effect| match effect {
        NetworkEffect::Send { to, record } if *to == worker.peer => {
            read::<WorkerHeartbeatReply>(record).map(|(_, reply)| reply.epoch)
        }
        _ => None,
    });
    assert_eq!(epochs.collect::<Vec<u64>>(), [2], "sent once, without a heartbeat");
    assert!(scene.dispatches().is_empty());
    scene.lists(&worker, 2, &held);
    let (request, _, ranges) = scene.asked_with_ranges::<RangesLost>().expect("a query");
    let asked: Vec<(u64, u64)> = ranges.iter().map(|it| (it.first_task, it.task_count)).collect();
    assert_eq!(asked, [(0, 490), (491, TASKS - 491)]);
    // Only one of these tasks has no outcome.
    scene.outcomes(request, &[range(JOB, 77..78, 0)]);
    let dispatches = scene.dispatches();
    assert_eq!((tasks_of(&dispatches), dispatches[0].attempt >> 32), (vec![(77, 78)], 2));
    assert_eq!(scene.explain(JOB, 100), Some(Reason::Finished));
}

impl Scene {
    /// Sends, 1 ms later, the inventory of a worker that has seen `epoch`.
    fn lists(&mut self, worker: &Sender, epoch: u64, ranges: &[AttemptRange]) {
        self.wait(Duration::from_millis(1));
        let beat = WorkerHeartbeat { epoch, ..self.beat(worker, 2) };
        self.receive_from_worker(worker, &encode(&beat, &[bytes_of(ranges)]));
    }

    /// Returns the ranges of the outstanding query, each as its first task and task count.
    fn doubted(&mut self) -> Option<Vec<(u64, u64)>> {
        let (_, _, ranges) = self.asked_with_ranges::<RangesLost>()?;
        Some(ranges.iter().map(|range| (range.first_task, range.task_count)).collect())
    }
}

#[test]
fn the_grace_period_ends_when_all_workers_have_sent_inventories() {
    let mut scene = auxiliary();
    let (one, other) = (scene.worker(1, 1), scene.worker(2, 1));
    let held = [range(JOB, 3..5, (1 << 32) | 1)];
    scene.lists(&one, 1, &held);
    scene.lists(&other, 1, &[]);
    (scene.is_primary, scene.epoch, scene.feed_index) = (1, 2, 10);
    scene.worker_count = 2;
    scene.wait_renewing(Duration::from_millis(300));
    assert!(scene.balancer.is_primary(scene.now));
    scene.lists(&one, 2, &held);
    // A worker that has not seen the new epoch may still get a dispatch from the old primary.
    scene.lists(&other, 1, &[]);
    scene.lists(&one, 2, &held);
    assert_eq!(scene.doubted(), None);
    scene.lists(&other, 2, &[]);
    assert_eq!(scene.doubted().expect("a question"), [(0, 3), (5, TASKS - 5)]);
    assert_eq!(scene.explain(JOB, 3), Some(Reason::AtWorker), "it is listed");
}

#[test]
fn the_grace_period_does_not_end_early_if_a_worker_is_missing() {
    for worker_count in [0, 2] {
        let mut scene = auxiliary();
        let one = scene.worker(1, 1);
        (scene.is_primary, scene.epoch, scene.feed_index) = (1, 2, 10);
        scene.worker_count = worker_count;
        for _ in 0..5 {
            scene.wait_renewing(Duration::from_millis(500));
            scene.lists(&one, 2, &[]);
            // A worker that is reassigned to another group still counts as missing.
            scene.worker_count = worker_count.min(1);
        }
        assert_eq!(scene.doubted(), None);
        scene.wait_renewing(Duration::from_millis(1_000));
        assert_eq!(scene.doubted().expect("a question"), [(0, TASKS)]);
    }
}

#[test]
fn a_newcomer_does_not_stand_in_for_a_worker_that_is_missing() {
    let mut scene = auxiliary();
    let (one, cut_off) = (scene.worker(1, 1), scene.worker(2, 1));
    scene.lists(&one, 1, &[]);
    scene.lists(&cut_off, 1, &[]);
    (scene.is_primary, scene.epoch, scene.feed_index) = (1, 2, 10);
    scene.worker_count = 2;
    scene.wait_renewing(Duration::from_millis(300));
    scene.lists(&one, 2, &[]);
    // The masters assigned this worker to the group but have not reported it here yet.
    let newcomer = scene.worker(3, 1);
    scene.lists(&newcomer, 2, &[]);
    scene.lists(&one, 2, &[]);
    assert_eq!(scene.doubted(), None);
    scene.lists(&cut_off, 2, &[]);
    assert_eq!(scene.doubted().expect("a question"), [(0, TASKS)]);
}

#[test]
fn the_grace_period_for_its_own_dispatches_does_not_end_early() {
    for is_read_anew in [false, true] {
        let mut scene = auxiliary();
        let one = scene.worker(1, 1);
        (scene.is_primary, scene.epoch, scene.feed_index) = (1, 2, 10);
        scene.worker_count = 1;
        scene.wait_renewing(Duration::from_millis(300));
        if is_read_anew {
            let request = scene.pull().0;
            let record = [job_record(TASKS)];
            scene.batch(request, 12, 1, None, &[grant(JOB, 6, 0..TASKS)], &record);
        } else {
            for is_primary in [0, 1] {
                scene.is_primary = is_primary;
                scene.wait_renewing(Duration::from_millis(300));
            }
        }
        assert!(scene.balancer.is_primary(scene.now));
        // A recent dispatch may not have reached the worker yet.
        scene.lists(&one, 2, &[]);
        scene.lists(&one, 2, &[]);
        assert_eq!(scene.doubted(), None);
    }
}

#[test]
fn a_second_promotion_in_one_epoch_puts_tasks_in_doubt_again() {
    for is_registered in [false, true] {
        let mut scene = auxiliary();
        let worker = scene.worker(1, 1);
        scene.heartbeat(&worker, 2, 0, &[]);
        (scene.is_primary, scene.epoch, scene.feed_index) = (1, 2, 10);
        scene.wait_renewing(Duration::from_millis(300));
        scene.feed(12, &[grant(OTHER, 12, 0..10)], &[job_record(10)]);
        let dispatch = scene.dispatches().remove(0);
        scene.feed_index = 12;
        scene.is_primary = 0;
        if is_registered {
            scene.effects.clear();
            scene.connect();
            scene.register(2, 0);
            scene.effects.clear();
        } else {
            scene.wait_renewing(Duration::from_millis(300));
        }
        assert!(!scene.balancer.is_primary(scene.now));
        scene.is_primary = 1;
        scene.wait_renewing(Duration::from_millis(300));
        assert!(scene.balancer.is_primary(scene.now));
        settle(&mut scene, &worker, &[range(OTHER, dispatch.tasks, dispatch.attempt)]);
        assert!(scene.dispatches().is_empty(), "every task may have been dispatched before");
    }
}

#[test]
fn a_lagging_master_cannot_revoke_a_newer_seat() {
    let mut scene = auxiliary();
    let worker = scene.worker(1, 1);
    scene.heartbeat(&worker, 2, 0, &[]);
    (scene.is_primary, scene.epoch, scene.feed_index) = (1, 2, 10);
    scene.wait_renewing(Duration::from_millis(300));
    scene.feed(12, &[grant(OTHER, 12, 0..10)], &[job_record(10)]);
    let dispatch = scene.dispatches().remove(0);
    scene.effects.clear();
    scene.connect();
    scene.register(1, 0);
    assert_eq!(scene.balancer.group(), Some((1, proto::ids::Epoch(2))));
    assert!(scene.balancer.is_primary(scene.now), "the lease of epoch 2 holds");
    scene.wait_renewing(Duration::from_millis(300));
    assert_eq!(scene.balancer.counters().promotions, 1);
    settle(&mut scene, &worker, &[range(OTHER, dispatch.tasks, dispatch.attempt)]);
    assert_eq!(scene.dispatches()[0].tasks.start, 2);
}

#[test]
fn a_new_primary_holds_back_earlier_grants_only() {
    let mut scene = auxiliary();
    let worker = scene.worker(1, 1);
    scene.heartbeat(&worker, 1, 0, &[]);
    (scene.is_primary, scene.epoch, scene.feed_index) = (1, 2, 10);
    scene.wait_renewing(Duration::from_millis(300));
    assert!(scene.dispatches().is_empty());
    scene.feed(12, &[grant(OTHER, 12, 0..1)], &[job_record(1)]);
    assert_eq!(
        scene.dispatches().remove(0).job,
        OTHER,
        "nobody can have dispatched what came later"
    );
}

#[test]
fn the_grace_period_begins_when_the_feed_has_been_read() {
    let mut scene = Scene::new();
    scene.connect();
    scene.register(2, 1);
    scene.lease(2, 1, 10);
    let request = scene.pull().0;
    let first = grant(OTHER, 6, 0..1);
    scene.batch(request, 10, 1, Some((JOB, 0)), &[first], &[job_record(1)]);
    // The leader dies between the pages.
    scene.pull();
    let worker = scene.worker(1, 1);
    let held = [range(JOB, 0..2, (1 << 32) | 1)];
    for _ in 0..8 {
        scene.wait_renewing(Duration::from_millis(500));
        scene.heartbeat(&worker, 4, 0, &held);
    }
    let request = scene.pull().0;
    scene.batch(request, 10, 1, None, &[grant(JOB, 7, 0..4)], &[job_record(4)]);
    assert!(scene.dispatches().is_empty(), "a predecessor dispatched of it");
    scene.wait_renewing(Duration::from_millis(500));
    scene.heartbeat(&worker, 4, 0, &held);
    assert!(scene.dispatches().is_empty());
    assert_eq!(scene.explain(JOB, 0), Some(Reason::AtWorker));
    for _ in 0..6 {
        scene.wait_renewing(Duration::from_millis(500));
        scene.heartbeat(&worker, 4, 0, &held);
    }
    let (request, _, ranges) = scene.asked_with_ranges::<RangesLost>().expect("a question");
    scene.outcomes(request, &ranges);
    assert_eq!(
        scene.dispatches().iter().map(|dispatch| dispatch.count()).sum::<u64>(),
        2,
        "two slots"
    );
}

#[test]
fn a_complete_feed_from_a_lagging_master_puts_all_tasks_in_doubt() {
    let mut scene = Scene::primary(2);
    let worker = scene.worker(1, 1);
    scene.heartbeat(&worker, 1, 0, &[]);
    scene.wait_renewing(Duration::from_millis(2_900));
    scene.heartbeat(&worker, 1, 0, &[]);
    scene.wait_renewing(Duration::from_millis(500));
    let old = grant(OTHER, 6, 0..1);
    let newer = grant(JOB, 9, 0..1);
    scene.feed(10, &[old, newer], &[job_record(1)]);
    assert_eq!(scene.dispatches().len(), 1);
    let request = scene.pull().0;
    scene.batch(request, 8, 1, None, &[old], &[job_record(1)]);
    scene.feed(10, &[newer], &[job_record(1)]);
    let other = scene.worker(2, 1);
    scene.heartbeat(&other, 4, 0, &[]);
    assert!(scene.dispatches().is_empty(), "either may have been dispatched a moment ago");
}

#[test]
fn a_primary_that_resumes_after_a_stall_becomes_the_auxiliary() {
    let mut scene = Scene::primary(1);
    let worker = scene.worker(1, 1);
    scene.heartbeat(&worker, 2, 0, &[]);
    scene.feed(10, &[grant(JOB, 6, 0..TASKS)], &[job_record(TASKS)]);
    let dispatch = scene.dispatches().remove(0);
    // The primary was stalled, and its first event afterwards is a freed slot.
    scene.now += Duration::from_secs(10);
    settle(&mut scene, &worker, &[range(JOB, dispatch.tasks, dispatch.attempt)]);
    assert!(scene.dispatches().is_empty());
    (scene.is_primary, scene.epoch) = (0, 2);
    scene.wait_renewing(Duration::from_millis(300));
    assert!(!scene.balancer.is_primary(scene.now));
}

#[test]
fn a_held_job_waits_for_its_release_and_priorities_can_change() {
    let mut scene = Scene::primary(1);
    let changed = |job: JobId, index: u64, priority: i32, is_held: u8| {
        let item = proto::messages::node::FeedItem { index, ..Default::default() };
        let kind = FeedKind::JobChanged.to_wire();
        let job_uuid = job.to_wire();
        proto::messages::node::FeedItem { kind, job_uuid, priority, is_held, ..item }
    };
    let held = proto::messages::node::FeedItem { is_held: 1, ..grant(JOB, 6, 0..4) };
    scene.feed(10, &[held, grant(OTHER, 7, 0..4)], &[job_record(4)]);
    scene.feed(11, &[changed(OTHER, 11, 0, 1)], &[]);
    let worker = scene.worker(1, 1);
    scene.heartbeat(&worker, 1, 0, &[]);
    assert!(scene.dispatches().is_empty());
    scene.feed(12, &[changed(JOB, 12, 0, 0), changed(OTHER, 12, 7, 0)], &[]);
    let dispatches = scene.dispatches();
    assert_eq!((dispatches.len(), dispatches[0].job), (1, OTHER), "the higher priority");
}

#[test]
fn only_tasks_in_place_wait_for_an_unheard_worker_and_a_new_one_does_not_count_for_it() {
    let mut scene = auxiliary();
    scene.feed(12, &[grant(OTHER, 11, 0..2)], &[in_place_job_record(2)]);
    (scene.is_primary, scene.epoch, scene.feed_index, scene.worker_count) = (1, 2, 12, 1);
    scene.wait_renewing(Duration::from_millis(600));
    // It arrives before the lease that counts it.
    let new = scene.worker(2, 1);
    scene.lists(&new, 2, &[]);
    scene.worker_count = 2;
    let (request, _, ranges) = scene.asked_with_ranges::<RangesLost>().expect("a query");
    assert!(ranges.iter().all(|range| range.job_uuid == JOB.to_wire()));
    scene.outcomes(request, &[]);
    for _ in 0..20 {
        scene.wait_renewing(Duration::from_millis(500));
        scene.lists(&new, 2, &[]);
    }
    // Nor does it count after its stop.
    scene.worker_count = 1;
    for _ in 0..8 {
        scene.wait_renewing(Duration::from_secs(1));
    }
    assert_eq!(scene.doubted(), None);
    let paused = scene.worker(1, 1);
    scene.lists(&paused, 1, &[range(OTHER, 0..1, (1 << 32) | 1)]);
    scene.wait_renewing(Duration::from_millis(600));
    assert_eq!(scene.doubted(), Some(vec![(1, 1)]));
}

#[test]
fn a_silent_worker_counts_as_long_as_its_task_in_place_stays_with_it() {
    let mut scene = Scene::primary(1);
    scene.feed(12, &[grant(JOB, 11, 0..1)], &[in_place_job_record(1)]);
    let worker = scene.worker(1, 1);
    scene.lists(&worker, 1, &[]);
    assert_eq!(tasks_of(&scene.dispatches()), [(0, 1)]);
    let mut is_reported_after = |seconds| {
        for _ in 0..seconds {
            scene.wait_renewing(Duration::from_secs(1));
            scene.feed(12, &[], &[]);
        }
        scene.to_masters::<WorkersSilent>().is_some()
    };
    assert!(!is_reported_after(85));
    assert!(is_reported_after(20));
}
