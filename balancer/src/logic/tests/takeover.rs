//! Tests of takeovers: when the primary waits for its auxiliary, and which tasks its successor
//! holds back.

use node::logic::network::Sender;
use proto::ids::{JobId, NodeId};
use proto::messages::node::{DealMark, LeaseRenew, RunsLost};
use proto::messages::task::{TaskRun, WorkerHeartbeat};
use proto::record::encode;
use proto::status::{AuxiliaryState, FeedKind, Verdict};
use proto::time::Duration;
use proto::wire::bytes_of;

use super::super::explain::Explanation;
use super::super::marks::MARK_TASKS;
use super::scene::{Scene, grant, job_record, run, tasks_of};

const JOB: JobId = JobId(0x0b);
const OTHER: JobId = JobId(0x0c);
const TASKS: u64 = 100_000;

/// Returns a primary whose auxiliary is in sync and logged as such.
fn in_step() -> Scene {
    let mut scene = Scene::primary(1);
    scene.auxiliary = (AuxiliaryState::Absent, 1);
    scene.wait_renewing(Duration::from_millis(300));
    scene.auxiliary_connects();
    let (mark, bounds) = scene.mark().expect("everything");
    assert_eq!(({ mark.is_complete }, bounds.len()), (1, 0));
    assert!(!scene.balancer.has_auxiliary_in_step());
    scene.knows(&mark);
    assert!(scene.balancer.has_auxiliary_in_step());
    scene.wait(Duration::from_millis(0));
    let (_, renewal) = scene.to_masters::<LeaseRenew>().expect("the leader is told at once");
    assert_eq!({ renewal.auxiliary }, AuxiliaryState::InStep.to_wire());
    assert_eq!({ renewal.auxiliary_incarnation }, 1);
    scene.auxiliary = (AuxiliaryState::InStep, 1);
    scene.answer_lease();
    scene
}

/// Like `in_step`, with a worker and a granted job of `task_count` tasks.
fn in_step_with(task_count: u64) -> (Scene, Sender) {
    let mut scene = in_step();
    let worker = scene.worker(1, 1);
    scene.heartbeat(&worker, 2, 0, &[]);
    scene.feed(10, &[grant(JOB, 6, 0..task_count)], &[job_record(task_count)]);
    (scene, worker)
}

/// Ends and settles runs on a worker, at 1 ms per task.
fn settle(scene: &mut Scene, worker: &Sender, runs: &[TaskRun]) {
    let count: u64 = runs.iter().map(|run| run.task_count).sum();
    scene.free(worker, count * 1_000, runs);
    scene.settled(worker, runs, Verdict::Final);
}

#[test]
fn a_small_job_needs_no_dispatch_limit() {
    let (mut scene, worker) = in_step_with(MARK_TASKS);
    let deal = scene.deals().remove(0);
    settle(&mut scene, &worker, &[run(JOB, deal.tasks, deal.attempt)]);
    assert_eq!(tasks_of(&scene.deals()), [(2, MARK_TASKS)]);
    assert!(scene.mark().is_none());
}

#[test]
fn nothing_is_dispatched_beyond_an_unacknowledged_limit() {
    let (mut scene, worker) = in_step_with(TASKS);
    let deal = scene.deals().remove(0);
    assert_eq!(deal.tasks, 0..2);
    let (first, bounds) = scene.mark().expect("the next windows");
    assert_eq!(bounds.len(), 1);
    let (job, from, below) = bounds[0];
    assert_eq!((job, from), (JOB, 0));
    assert!(below > MARK_TASKS && below <= 3 * MARK_TASKS);
    // Tasks of 1 ms: two slots have room for a hundred.
    settle(&mut scene, &worker, &[run(JOB, deal.tasks, deal.attempt)]);
    let deal = scene.deals().remove(0);
    assert_eq!(deal.tasks, 2..MARK_TASKS);
    assert!(scene.mark().is_none(), "one at a time");
    settle(&mut scene, &worker, &[run(JOB, deal.tasks, deal.attempt)]);
    assert!(scene.deals().is_empty());
    scene.knows(&first);
    assert_eq!(tasks_of(&scene.deals()), [(MARK_TASKS, below)], "as far as it is known");
    // The limits run ahead of dispatching: the next one has already been sent.
    assert!(scene.mark().is_some());
}

#[test]
fn listing_or_settling_all_dispatchable_tasks_does_not_stall_the_job() {
    for is_listed in [true, false] {
        let mut scene = in_step();
        scene.feed(10, &[grant(JOB, 6, 0..TASKS)], &[job_record(TASKS)]);
        assert!(scene.mark().is_none(), "a window is open");
        // The worker was unresponsive and holds tasks from before this primary knew it.
        let below = MARK_TASKS;
        let runs = [run(JOB, 0..below + 2, (1 << 32) | 1)];
        let worker = scene.worker(1, 1);
        if is_listed {
            scene.heartbeat(&worker, 2, 0, &runs);
        } else {
            scene.settled(&worker, &runs, Verdict::Final);
        }
        let (mark, bounds) = scene.mark().expect("the next mark");
        assert!(bounds[0].2 > below + 2, "{bounds:?}");
        scene.knows(&mark);
        let other = scene.worker(2, 1);
        scene.heartbeat(&other, 2, 0, &[]);
        assert_eq!(tasks_of(&scene.deals()), [(below + 2, below + 4)]);
    }
}

#[test]
fn limits_stay_ahead_so_that_dispatching_never_waits() {
    let (mut scene, worker) = in_step_with(TASKS);
    let (mut messages, mut dealt) = (0u64, 0u64);
    for _ in 0..200 {
        if let Some((mark, _)) = scene.mark() {
            messages += 1;
            scene.knows(&mark);
        }
        for deal in scene.deals() {
            dealt += deal.count();
            settle(&mut scene, &worker, &[run(JOB, deal.tasks, deal.attempt)]);
        }
    }
    assert!(dealt > 5_000, "{dealt}");
    assert!(messages * 50 < dealt, "{messages} messages for {dealt} tasks");
}

#[test]
fn an_unresponsive_auxiliary_is_awaited_until_logged_as_absent() {
    let (mut scene, worker) = in_step_with(TASKS);
    let deal = scene.deals().remove(0);
    settle(&mut scene, &worker, &[run(JOB, deal.tasks, deal.attempt)]);
    let deal = scene.deals().remove(0);
    assert_eq!(deal.tasks.end, MARK_TASKS);
    settle(&mut scene, &worker, &[run(JOB, deal.tasks, deal.attempt)]);
    scene.wait_renewing(Duration::from_millis(600));
    assert!(scene.deals().is_empty());
    // The log still has the auxiliary in sync. If promoted now, it would dispatch beyond the limit.
    scene.wait_renewing(Duration::from_millis(2_000));
    assert!(scene.deals().is_empty());
    scene.wait(Duration::from_millis(250));
    let (_, renewal) = scene.to_masters::<LeaseRenew>().expect("a renewal");
    assert_eq!({ renewal.auxiliary }, AuxiliaryState::Absent.to_wire());
    scene.auxiliary = (AuxiliaryState::Absent, 1);
    scene.answer_lease();
    scene.heartbeat(&worker, 2, 1, &[]);
    assert_eq!(tasks_of(&scene.deals()), [(MARK_TASKS, MARK_TASKS + 100)]);
    // The auxiliary responds again, receives all limits and is back in sync.
    scene.wait_renewing(Duration::from_millis(600));
    scene.auxiliary_connects();
    let (mark, bounds) = scene.mark().expect("everything");
    assert_eq!({ mark.is_complete }, 1);
    assert!(matches!(bounds[..], [(JOB, 0, below)] if below >= MARK_TASKS + 100), "{bounds:?}");
    scene.knows(&mark);
    assert!(scene.balancer.has_auxiliary_in_step());
}

#[test]
fn a_restarted_auxiliary_is_synchronized_again() {
    let mut scene = in_step();
    scene.feed(10, &[grant(JOB, 6, 0..TASKS)], &[job_record(TASKS)]);
    let (mark, _) = scene.mark().unwrap_or_default();
    scene.auxiliary = (AuxiliaryState::Absent, 2);
    scene.wait_renewing(Duration::from_millis(300));
    assert!(!scene.balancer.has_auxiliary_in_step());
    // An acknowledgement of a message to the previous incarnation does not count.
    scene.knows(&mark);
    assert!(!scene.balancer.has_auxiliary_in_step());
    scene.auxiliary_connects();
    let (mark, bounds) = scene.mark().expect("everything");
    assert_eq!(({ mark.is_complete }, { mark.auxiliary_incarnation }), (1, 2));
    assert!(matches!(bounds[..], [(JOB, 0, below)] if below < 3 * MARK_TASKS), "{bounds:?}");
}

#[test]
fn limit_numbers_continue_when_sync_restarts_in_the_same_epoch() {
    let mut scene = in_step();
    // The primary briefly has no auxiliary.
    scene.auxiliary = (AuxiliaryState::Unknown, 0);
    scene.wait_renewing(Duration::from_millis(300));
    assert!(!scene.balancer.has_auxiliary_in_step());
    scene.auxiliary = (AuxiliaryState::Absent, 1);
    scene.wait_renewing(Duration::from_millis(300));
    scene.auxiliary_connects();
    let (mark, _) = scene.mark().expect("everything");
    assert_eq!(({ mark.is_complete }, { mark.epoch }, { mark.mark }), (1, 1, 2));
    scene.knows(&mark);
    assert!(scene.balancer.has_auxiliary_in_step());
}

#[test]
fn a_returning_primary_waits_while_its_auxiliary_is_logged_in_sync() {
    let mut scene = in_step();
    let worker = scene.worker(1, 1);
    scene.is_primary = 0;
    scene.wait_renewing(Duration::from_millis(300));
    scene.feed(10, &[grant(JOB, 6, 0..TASKS)], &[job_record(TASKS)]);
    scene.heartbeat(&worker, 2, 0, &[]);
    scene.is_primary = 1;
    scene.wait_renewing(Duration::from_millis(300));
    assert!(scene.balancer.is_primary(scene.now));
    assert!(scene.deals().is_empty(), "a successor would rely on the marks");
    scene.wait(Duration::from_millis(250));
    let (_, renewal) = scene.to_masters::<LeaseRenew>().expect("a renewal");
    assert_eq!({ renewal.auxiliary }, AuxiliaryState::Absent.to_wire());
    // The masters are still logging the change.
    scene.auxiliary = (AuxiliaryState::Unknown, 1);
    scene.answer_lease();
    scene.wait_renewing(Duration::from_millis(600));
    assert!(scene.deals().is_empty());
    scene.auxiliary = (AuxiliaryState::Absent, 1);
    scene.wait_renewing(Duration::from_millis(300));
    assert_eq!(tasks_of(&scene.deals()), [(0, 2)]);
}

#[test]
fn limits_sent_while_rereading_the_feed_carry_no_feed_index() {
    let mut scene = in_step();
    let record = [job_record(TASKS)];
    scene.feed(10, &[grant(JOB, 6, 0..TASKS)], &record);
    let worker = scene.worker(1, 1);
    for (index, job, next) in [(12, JOB, Some((JOB, 1))), (14, OTHER, Some((OTHER, TASKS)))] {
        let request = scene.pull().0;
        scene.batch(request, index, 1, next, &[grant(job, index, 0..TASKS)], &record);
    }
    // The second page has a job that cannot have been dispatched before the first page.
    scene.settled(&worker, &[run(OTHER, 0..2, 1)], Verdict::Final);
    let (mark, bounds) = scene.mark().expect("a mark");
    assert_eq!((bounds[0].0, { mark.feed_index }), (OTHER, u64::MAX));
    scene.knows(&mark);
    let request = scene.pull().0;
    scene.batch(request, 14, 1, None, &[], &[]);
    scene.settled(&worker, &[run(OTHER, 2..MARK_TASKS * 2, 1)], Verdict::Final);
    let (mark, _) = scene.mark().expect("a mark");
    assert_eq!({ mark.feed_index }, 12, "the oldest page");
}

#[test]
fn a_reply_from_before_the_timeout_does_not_release_the_auxiliary() {
    let mut scene = in_step();
    scene.wait_renewing(Duration::from_millis(100));
    let worker = scene.worker(1, 1);
    scene.heartbeat(&worker, 2, 0, &[]);
    scene.feed(10, &[grant(JOB, 6, 0..TASKS)], &[job_record(TASKS)]);
    let deal = scene.deals().remove(0);
    settle(&mut scene, &worker, &[run(JOB, deal.tasks, deal.attempt)]);
    let deal = scene.deals().remove(0);
    settle(&mut scene, &worker, &[run(JOB, deal.tasks, deal.attempt)]);
    // The last renewal before the timeout is answered late, with the state from before the in-sync
    // report.
    scene.wait_renewing(Duration::from_millis(350));
    let mut early = None;
    while early.is_none() {
        scene.wait(Duration::from_millis(1));
        early = scene.to_masters::<LeaseRenew>();
    }
    let (request, renewal) = early.expect("a renewal");
    assert_eq!({ renewal.auxiliary }, AuxiliaryState::InStep.to_wire());
    scene.wait(Duration::from_millis(150));
    let (_, renewal) = scene.to_masters::<LeaseRenew>().expect("a renewal");
    assert_eq!({ renewal.auxiliary }, AuxiliaryState::Absent.to_wire());
    scene.auxiliary = (AuxiliaryState::Absent, 1);
    scene.lease_reply(request, 1, 1, 10);
    scene.heartbeat(&worker, 2, 2, &[]);
    assert!(scene.deals().is_empty(), "the log may have it in step");
    scene.answer_lease();
    scene.heartbeat(&worker, 2, 2, &[]);
    assert_eq!(tasks_of(&scene.deals())[0].0, MARK_TASKS);
}

/// Returns an auxiliary that has read the feed.
fn auxiliary() -> (Scene, node::logic::network::Sender) {
    let mut scene = Scene::auxiliary();
    scene.feed(10, &[grant(JOB, 6, 0..TASKS)], &[job_record(TASKS)]);
    let primary = scene.primary_node();
    (scene, primary)
}

fn mark_of(mark: u64, is_complete: u8) -> DealMark {
    DealMark {
        group: 1,
        epoch: 1,
        auxiliary_incarnation: 1,
        mark,
        feed_index: 10,
        is_complete,
        ..DealMark::default()
    }
}

#[test]
fn a_new_primary_dispatches_above_the_limit_and_queries_the_rest_later() {
    let (mut scene, primary) = auxiliary();
    assert_eq!(scene.told(&primary, mark_of(1, 1), &[]), Some(1));
    assert_eq!(scene.told(&primary, mark_of(2, 0), &[(JOB, 0, 500)]), Some(2));
    let worker = scene.worker(1, 1);
    scene.heartbeat(&worker, 4, 0, &[run(JOB, 490..492, (1 << 32) | 1)]);
    (scene.is_primary, scene.epoch, scene.feed_index) = (1, 2, 10);
    scene.wait_renewing(Duration::from_millis(300));
    assert_eq!(tasks_of(&scene.deals()), [(500, 502)], "two slots are free");
    let place = scene.explain(JOB, 100);
    assert!(matches!(place, Explanation::Waiting(_)), "{place:?}");
    assert!(matches!(scene.explain(JOB, 490), Explanation::Dealt { .. }), "it is listed");
    let mut held = vec![run(JOB, 490..492, (1 << 32) | 1), run(JOB, 500..502, (2 << 32) | 1)];
    for _ in 0..7 {
        scene.wait_renewing(Duration::from_millis(500));
        scene.heartbeat(&worker, 4, 1, &held);
    }
    let (request, _, runs) = scene.asked_with_runs::<RunsLost>().expect("a question");
    let asked: Vec<(u64, u64)> = runs.iter().map(|it| (it.first_task, it.task_count)).collect();
    assert_eq!(asked, [(0, 490), (492, 8)]);
    // All of them but one already have an outcome.
    scene.fates(request, &[run(JOB, 77..78, 0)]);
    settle(&mut scene, &worker, &held.split_off(1));
    let deals = scene.deals();
    assert_eq!(tasks_of(&deals)[0], (77, 78));
    assert!(deals.iter().all(|deal| deal.attempt >> 32 == 2));
    assert_eq!(scene.explain(JOB, 100), Explanation::Settled);
}

impl Scene {
    /// Sends, 1 ms later, the inventory of a worker that has seen `epoch`.
    fn lists(&mut self, worker: &Sender, epoch: u64, runs: &[TaskRun]) {
        self.wait(Duration::from_millis(1));
        let beat = WorkerHeartbeat { epoch, ..self.beat(worker, 2) };
        self.worker_says(worker, &encode(&beat, &[bytes_of(runs)]));
    }

    /// Returns the runs of the outstanding query, each as its first task and task count.
    fn doubted(&mut self) -> Option<Vec<(u64, u64)>> {
        let (_, _, runs) = self.asked_with_runs::<RunsLost>()?;
        Some(runs.iter().map(|run| (run.first_task, run.task_count)).collect())
    }
}

#[test]
fn the_grace_period_ends_when_all_workers_have_sent_inventories() {
    let (mut scene, primary) = auxiliary();
    assert_eq!(scene.told(&primary, mark_of(1, 1), &[]), Some(1));
    let (one, other) = (scene.worker(1, 1), scene.worker(2, 1));
    let held = [run(JOB, 3..5, (1 << 32) | 1)];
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
    assert_eq!(scene.doubted().expect("a question"), [(0, 3), (5, MARK_TASKS - 5)]);
    assert!(matches!(scene.explain(JOB, 3), Explanation::Dealt { .. }), "it is listed");
}

#[test]
fn the_grace_period_does_not_end_early_if_a_worker_is_missing() {
    for worker_count in [0, 2] {
        let (mut scene, primary) = auxiliary();
        assert_eq!(scene.told(&primary, mark_of(1, 1), &[]), Some(1));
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
        assert_eq!(scene.doubted().expect("a question"), [(0, MARK_TASKS)]);
    }
}

#[test]
fn a_newcomer_does_not_stand_in_for_a_worker_that_is_missing() {
    let (mut scene, primary) = auxiliary();
    assert_eq!(scene.told(&primary, mark_of(1, 1), &[]), Some(1));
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
    assert_eq!(scene.doubted().expect("a question"), [(0, MARK_TASKS)]);
}

#[test]
fn the_grace_period_for_its_own_dispatches_does_not_end_early() {
    for is_read_anew in [false, true] {
        let (mut scene, primary) = auxiliary();
        assert_eq!(scene.told(&primary, mark_of(1, 1), &[]), Some(1));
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
        let (mut scene, primary) = auxiliary();
        assert_eq!(scene.told(&primary, mark_of(1, 1), &[(JOB, 0, 500)]), Some(1));
        let worker = scene.worker(1, 1);
        scene.heartbeat(&worker, 2, 0, &[]);
        (scene.is_primary, scene.epoch, scene.feed_index) = (1, 2, 10);
        scene.wait_renewing(Duration::from_millis(300));
        let deal = scene.deals().remove(0);
        assert_eq!(deal.tasks, 500..502);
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
        settle(&mut scene, &worker, &[run(JOB, deal.tasks, deal.attempt)]);
        assert_eq!(scene.deals()[0].tasks.start, 502, "it may have been dealt before");
    }
}

#[test]
fn a_lagging_master_cannot_revoke_a_newer_seat() {
    let (mut scene, primary) = auxiliary();
    assert_eq!(scene.told(&primary, mark_of(1, 1), &[(JOB, 0, 500)]), Some(1));
    let worker = scene.worker(1, 1);
    scene.heartbeat(&worker, 2, 0, &[]);
    (scene.is_primary, scene.epoch, scene.feed_index) = (1, 2, 10);
    scene.wait_renewing(Duration::from_millis(300));
    let deal = scene.deals().remove(0);
    scene.effects.clear();
    scene.connect();
    scene.register(1, 0);
    assert_eq!(scene.balancer.group(), Some((1, proto::ids::Epoch(2))));
    assert!(scene.balancer.is_primary(scene.now), "the lease of epoch 2 holds");
    scene.wait_renewing(Duration::from_millis(300));
    assert_eq!(scene.balancer.counters().promotions, 1);
    settle(&mut scene, &worker, &[run(JOB, deal.tasks, deal.attempt)]);
    assert_eq!(scene.deals()[0].tasks.start, 502);
}

#[test]
fn a_primary_keeps_no_limits_of_ended_jobs() {
    let mut scene = in_step();
    scene.feed(10, &[grant(JOB, 6, 0..TASKS)], &[job_record(TASKS)]);
    let request = scene.pull().0;
    scene.batch(request, 12, 1, Some((OTHER, 0)), &[], &[]);
    assert_eq!(scene.balancer.tasks().early.len(), 1, "its mark, for when it is read again");
    let request = scene.pull().0;
    scene.batch(request, 12, 1, None, &[], &[]);
    assert!(scene.balancer.tasks().early.is_empty(), "it ended");
}

#[test]
fn a_grant_by_itself_holds_back_one_window() {
    let (mut scene, primary) = auxiliary();
    assert_eq!(scene.told(&primary, mark_of(1, 1), &[]), Some(1));
    let worker = scene.worker(1, 1);
    scene.heartbeat(&worker, 1, 0, &[]);
    (scene.is_primary, scene.epoch, scene.feed_index) = (1, 2, 10);
    scene.wait_renewing(Duration::from_millis(300));
    assert_eq!(tasks_of(&scene.deals()), [(MARK_TASKS, MARK_TASKS + 1)]);
}

#[test]
fn an_auxiliary_out_of_sync_assumes_that_all_grants_were_dispatched() {
    for is_told in [false, true] {
        let (mut scene, primary) = auxiliary();
        if is_told {
            // The auxiliary knows limits, but the log says that more may have been dispatched
            // since.
            scene.told(&primary, mark_of(1, 1), &[]);
            scene.is_all_dealt = 1;
        }
        let worker = scene.worker(1, 1);
        scene.heartbeat(&worker, 1, 0, &[]);
        (scene.is_primary, scene.epoch, scene.feed_index) = (1, 2, 10);
        scene.wait_renewing(Duration::from_millis(300));
        assert!(scene.deals().is_empty());
        scene.feed(12, &[grant(OTHER, 12, 0..1)], &[job_record(1)]);
        assert_eq!(scene.deals().remove(0).job, OTHER, "nobody can have dealt what came later");
    }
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
    let held = [run(JOB, 0..2, (1 << 32) | 1)];
    for _ in 0..8 {
        scene.wait_renewing(Duration::from_millis(500));
        scene.heartbeat(&worker, 4, 0, &held);
    }
    let request = scene.pull().0;
    scene.batch(request, 10, 1, None, &[grant(JOB, 7, 0..4)], &[job_record(4)]);
    assert!(scene.deals().is_empty(), "a predecessor dealt of it");
    scene.wait_renewing(Duration::from_millis(500));
    scene.heartbeat(&worker, 4, 0, &held);
    assert!(scene.deals().is_empty());
    assert!(matches!(scene.explain(JOB, 0), Explanation::Dealt { .. }));
    for _ in 0..6 {
        scene.wait_renewing(Duration::from_millis(500));
        scene.heartbeat(&worker, 4, 0, &held);
    }
    let (request, _, runs) = scene.asked_with_runs::<RunsLost>().expect("a question");
    scene.fates(request, &runs);
    assert_eq!(scene.deals().iter().map(|deal| deal.count()).sum::<u64>(), 2, "two slots");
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
    assert_eq!(scene.deals().len(), 1);
    let request = scene.pull().0;
    scene.batch(request, 8, 1, None, &[old], &[job_record(1)]);
    scene.feed(10, &[newer], &[job_record(1)]);
    let other = scene.worker(2, 1);
    scene.heartbeat(&other, 4, 0, &[]);
    assert!(scene.deals().is_empty(), "either may have been dealt a moment ago");
}

#[test]
fn limits_after_a_gap_or_from_an_older_epoch_are_not_acknowledged() {
    let (mut scene, primary) = auxiliary();
    assert_eq!(scene.told(&primary, mark_of(2, 0), &[(JOB, 0, 500)]), None, "it came back empty");
    assert_eq!(scene.told(&primary, mark_of(3, 1), &[(JOB, 0, 600)]), Some(3));
    assert_eq!(scene.told(&primary, mark_of(3, 1), &[(JOB, 0, 600)]), Some(3), "sent twice");
    assert_eq!(scene.told(&primary, mark_of(5, 0), &[(JOB, 0, 700)]), None);
    assert_eq!(scene.told(&primary, mark_of(1, 1), &[]), None, "it is not taken, so not known");
    let other = DealMark { auxiliary_incarnation: 9, ..mark_of(4, 0) };
    assert_eq!(scene.told(&primary, other, &[]), None, "it means a predecessor");
    let newer = DealMark { epoch: 4, ..mark_of(1, 1) };
    assert_eq!(scene.told(&primary, newer, &[]), Some(1));
    assert_eq!(scene.told(&primary, mark_of(4, 0), &[]), None, "the primary before");
}

#[test]
fn a_primary_that_resumes_after_a_stall_becomes_the_auxiliary() {
    let (mut scene, worker) = in_step_with(TASKS);
    let deal = scene.deals().remove(0);
    scene.mark();
    // The primary was stalled, and its first event afterwards is a freed slot.
    scene.now += Duration::from_secs(10);
    settle(&mut scene, &worker, &[run(JOB, deal.tasks, deal.attempt)]);
    assert!(scene.deals().is_empty());
    (scene.is_primary, scene.epoch, scene.auxiliary) = (0, 2, (AuxiliaryState::Absent, 1));
    scene.wait_renewing(Duration::from_millis(300));
    assert!(!scene.balancer.is_primary(scene.now));
    let primary = scene.primary_node();
    let mark = DealMark { epoch: 2, ..mark_of(1, 1) };
    assert_eq!(scene.told(&primary, mark, &[(JOB, 0, 1_000)]), Some(1));
    assert!(scene.mark().is_none(), "it tells nobody any more");
    assert_eq!(NodeId(0xbb), primary.node);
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
    assert!(scene.deals().is_empty());
    scene.feed(12, &[changed(JOB, 12, 0, 0), changed(OTHER, 12, 7, 0)], &[]);
    let deals = scene.deals();
    assert_eq!((deals.len(), deals[0].job), (1, OTHER), "the higher priority");
}
