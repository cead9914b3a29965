//! Tests of a worker whose disk is full.

use super::*;

#[test]
fn a_worker_with_a_full_disk_starts_nothing_but_reports_outcomes() {
    let mut bench = Bench::registered();
    bench.hear(PRIMARY, &dispatch(0..10).record());
    assert_eq!(bench.started(), [(0, 0..1), (1, 1..2)]);
    bench.sent::<WorkerHeartbeat>(PRIMARY);
    bench.handle(Event::Room { is_short: true });
    assert!(
        bench.effects.iter().any(|it| matches!(it, Effect::Warn(text) if text.contains("full")))
    );
    let beats = heartbeats(&bench.sent::<WorkerHeartbeat>(PRIMARY));
    assert_eq!(beats.iter().map(|beat| beat.refusing).collect::<Vec<_>>(), [1], "at once");
    assert_eq!(bench.runs::<TaskReturned>(PRIMARY), [(2..10, EPOCH << 32 | 1, 0)], "for others");
    // Running tasks continue and their outcomes are reported, but no new task starts.
    bench.end(0, 1, TaskState::Done);
    let (number, told) = bench.frame();
    assert_eq!(told, [(0..1, TaskState::Done.to_wire())]);
    bench.acknowledge(number, &[]);
    bench.pass(Duration::from_secs(2));
    assert!(bench.started().is_empty());
    assert!(bench.worker.explain().contains("the disk"), "{}", bench.worker.explain());
    bench.handle(Event::Room { is_short: false });
    bench.pass(Duration::from_secs(1));
    let beats = heartbeats(&bench.sent::<WorkerHeartbeat>(PRIMARY));
    assert_eq!(beats.last().map(|beat| beat.refusing), Some(0));
}
