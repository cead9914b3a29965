//! Tests of a worker whose disk is full.

use super::*;

#[test]
fn a_worker_with_a_full_disk_starts_nothing_but_reports_outcomes() {
    let mut fixture = Fixture::registered();
    fixture.hear(PRIMARY, &dispatch(0..10).record());
    assert_eq!(fixture.started(), [(0, 0..1), (1, 1..2)]);
    fixture.sent::<WorkerHeartbeat>(PRIMARY);
    fixture.handle(Event::Space { is_short: true });
    let beats = heartbeats(&fixture.sent::<WorkerHeartbeat>(PRIMARY));
    assert_eq!(beats.iter().map(|beat| beat.refusing).collect::<Vec<_>>(), [1], "at once");
    assert_eq!(
        fixture.ranges::<TaskReturned>(PRIMARY),
        [(2..10, EPOCH << 32 | 1, 0)],
        "for others"
    );
    // Running tasks continue and their outcomes are reported, but no new task starts.
    fixture.end(0, 1, TaskState::Done);
    let (number, reported) = fixture.frame();
    assert_eq!(reported, [(0..1, TaskState::Done.to_wire())]);
    fixture.acknowledge(number, &[]);
    fixture.pass(Duration::from_secs(2));
    assert!(fixture.started().is_empty());
    assert!(fixture.worker.explain().contains("the disk"), "{}", fixture.worker.explain());
    let reasons = fixture.worker.explain_tasks(JobId(0), None, &|_, _| None);
    assert!(reasons.iter().any(|reason| reason.text.contains("the disk")), "{reasons:?}");
    fixture.handle(Event::Space { is_short: false });
    fixture.pass(Duration::from_secs(1));
    let beats = heartbeats(&fixture.sent::<WorkerHeartbeat>(PRIMARY));
    assert_eq!(beats.last().map(|beat| beat.refusing), Some(0));
}
