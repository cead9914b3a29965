//! Tests the second attempts of `--duplicate-after`, and those after silence.

use proto::description::{FullDescription, JobDescription, Noop, Options, Runtime};
use proto::messages::job::JobSubmit;

use super::*;

/// Returns three workers. The first runs task 0, and the others have ended theirs in a second each.
fn with_straggler(factor: u32) -> (Scene, [Sender; 3], u64) {
    let mut scene = Scene::primary(1);
    let workers = [1, 2, 3].map(|it| scene.worker(it, 1));
    workers.iter().for_each(|worker| scene.heartbeat(worker, 1, 0, &[]));
    let mut options = Options::default();
    options.duplicate_after = factor;
    let description =
        FullDescription::new(JobDescription::new(Runtime::Noop(Noop::default())), &options);
    let submit = JobSubmit { task_count: 3, ..JobSubmit::default() };
    let record = encode(&submit, &[b"", b"", &description.encode().unwrap()]);
    scene.feed(10, &[grant(JOB, 6, 0..3)], &[record]);
    let attempt = scene.dispatches()[0].attempt;
    for (task, worker) in (1..).zip(&workers[1..]) {
        scene.free(worker, 1_000_000, &[range(JOB, task..task + 1, attempt)]);
        scene.settled(worker, &[range(JOB, task..task + 1, attempt)], Verdict::Final);
    }
    (scene, workers, attempt)
}

/// Lets seconds pass, in which each worker lists the attempt of task 0 that it runs.
fn run_for(scene: &mut Scene, seconds: u32, workers: &[Sender; 3], attempts: [Option<u64>; 3]) {
    for _ in 0..seconds {
        for (worker, attempt) in workers.iter().zip(attempts) {
            scene.heartbeat(worker, 1, 0, attempt.map(|it| range(JOB, 0..1, it)).as_slice());
        }
        scene.wait_renewing(Duration::from_secs(1));
    }
}

#[test]
fn a_straggler_gets_one_second_attempt_and_either_winner_ends_the_other() {
    for winner in [0, 1] {
        let (mut scene, workers, first) = with_straggler(3);
        run_for(&mut scene, 4, &workers, [Some(first), None, None]);
        assert_eq!(scene.dispatches(), []);
        run_for(&mut scene, 1, &workers, [Some(first), None, None]);
        let [second] = &scene.dispatches()[..] else { panic!("one second attempt") };
        assert!(
            second.worker == workers[1].node && second.attempt > first && second.tasks == (0..1)
        );
        let attempts = [first, second.attempt];
        run_for(&mut scene, 20, &workers, [Some(first), Some(second.attempt), None]);
        assert_eq!((scene.dispatches(), scene.balancer.counters().kill_orders), (vec![], 0));
        scene.settled(&workers[winner], &[range(JOB, 0..1, attempts[winner])], Verdict::Final);
        let orders = scene.orders(&workers[1 - winner]);
        assert!(
            orders
                .iter()
                .map(|it| (it.attempt, it.state))
                .eq([(attempts[1 - winner], Order::Kill.to_wire())])
        );
    }
}

#[test]
fn without_the_option_a_straggler_runs_alone() {
    let (mut scene, workers, first) = with_straggler(0);
    run_for(&mut scene, 20, &workers, [Some(first), None, None]);
    assert_eq!(scene.dispatches(), []);
}

#[test]
fn a_second_attempt_waits_for_the_first_unless_its_worker_stays_silent() {
    for returns in [false, true] {
        let (mut scene, [first, second, _], attempt) = with_straggler(0);
        let (mut held, mut seconds) = (Vec::new(), Vec::new());
        for at in 0..50 {
            if returns && (10..45).contains(&at) {
                scene.heartbeat(&first, 1, 0, &[range(JOB, 0..1, attempt)]);
            } else if returns && at >= 45 {
                scene.heartbeat(&first, 1, 0, &[]);
            }
            scene.heartbeat(&second, 1, 0, &held);
            scene.wait_renewing(Duration::from_secs(1));
            if let Some((request, _, ranges)) =
                scene.asked_with_ranges::<proto::messages::node::RangesLost>()
            {
                scene.outcomes(request, &ranges);
            }
            held.extend(scene.dispatches().iter().map(|it| range(JOB, 0..1, it.attempt)));
            if scene.orders(&second).iter().any(|it| it.state == Order::Wait.to_wire()) {
                seconds.push(at);
            }
        }
        assert_eq!(seconds, Vec::from_iter(2..if returns { 45 } else { 32 }));
    }
}
