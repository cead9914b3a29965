//! Tests groups with more workers than one plan considers.

use proto::messages::node::{HeardList, HeardQuery};
use proto::messages::telemetry::TelemetryStatus;
use proto::record::Record;
use proto::wire::bytes_of;

use super::scene::{read, wide_job_record};
use super::*;

/// Returns a primary with idle workers of one slot.
fn group(worker_count: u128) -> (Scene, Vec<Sender>) {
    let mut scene = Scene::primary(1);
    let workers: Vec<Sender> = (1..=worker_count).map(|it| scene.worker(it, 1)).collect();
    workers.iter().for_each(|worker| scene.heartbeat(worker, 1, 0, &[]));
    (scene, workers)
}

#[test]
fn a_job_reaches_every_idle_worker_and_a_wide_task_the_only_one_that_fits() {
    let (mut scene, workers) = group(300);
    scene.heartbeat(&workers[299], 8, 0, &[]);
    scene.feed(10, &[grant(OTHER, 6, 0..1)], &[wide_job_record(1, 8_000)]);
    assert!(scene.dispatches().iter().map(|it| it.worker).eq([workers[299].node]));
    scene.feed(11, &[grant(JOB, 11, 0..999)], &[job_record(999)]);
    assert_eq!(scene.dispatches().iter().map(SentDispatch::count).sum::<u64>(), 299);
}

#[test]
fn one_search_recalls_a_task_for_every_idle_slot() {
    let (mut scene, workers) = group(100);
    scene.feed(11, &[grant(OTHER, 11, 0..60)], &[job_record(60)]);
    let attempt = scene.dispatches()[0].attempt;
    scene.wait(Duration::from_millis(1));
    // Ten workers turn out to hold all tasks, under a later attempt.
    for (at, worker) in (0..).zip(&workers[..10]) {
        scene.heartbeat(worker, 1, 0, &[range(OTHER, 6 * at..6 * at + 6, attempt + 1)]);
    }
    scene.heartbeat(&workers[99], 1, 0, &[]);
    scene.wait(Duration::from_millis(20));
    assert_eq!(scene.balancer.counters().recalls, 10);
}

#[test]
fn a_large_group_gets_longer_intervals_and_timeouts_and_still_notices_a_death() {
    let (mut scene, workers) = group(750);
    let stretch_ms = |effect: &NetworkEffect| match effect {
        NetworkEffect::Send { record, .. } => {
            Some(read::<WorkerHeartbeatReply>(record)?.1.stretch_ms)
        }
        _ => None,
    };
    let asked: Vec<u32> = scene.effects.iter().filter_map(stretch_ms).collect();
    assert_eq!([asked[0], asked[249], asked[749]], [0, 0, 1_000]);
    let round = |scene: &mut Scene, workers: &[Sender]| {
        workers.iter().for_each(|worker| scene.heartbeat(worker, 1, 0, &[]));
        scene.effects.clear();
        scene.wait_renewing(Duration::from_millis(1_500));
        scene.balancer.counters().silent_workers
    };
    round(&mut scene, &workers);
    assert_eq!([(); 3].map(|()| round(&mut scene, &workers[1..])), [0, 0, 1]);
}

#[test]
fn a_client_gets_one_line_of_status_for_each_worker_that_is_heard() {
    let (mut scene, workers) = group(3);
    for (worker, status) in workers.iter().zip([&b"{1}"[..], b"{\n}", b"{3}"]) {
        scene.receive_from_worker(worker, &encode(&TelemetryStatus::default(), &[status]));
    }
    let asked = [0x11, 0x77, 0x12, 0x13].map(|it| NodeId(it).to_wire());
    let (client, query) = (scene.client(1), HeardQuery { wants_statuses: 1, ..Default::default() });
    scene.receive_from_worker(&client, &encode(&query, &[bytes_of(&asked)]));
    let Some(NetworkEffect::Send { record, .. }) = scene.effects.last() else { panic!("no reply") };
    let (_, [heard, statuses, _]) = Record::first(record).unwrap().open::<HeardList, 3>().unwrap();
    assert_eq!((heard.len(), statuses), (3 * 16, &b"{1}\n\n{3}"[..]));
}
