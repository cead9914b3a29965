//! Tests the longer intervals of a large cluster.

use super::*;

#[test]
fn a_worker_announces_a_stretch_before_it_rests_and_hurries_after_returning_tasks() {
    let mut fixture = Fixture::registered();
    let reply = WorkerHeartbeatReply { stretch_ms: 9_500, ..WorkerHeartbeatReply::default() };
    let beats_in = |fixture: &mut Fixture, span| {
        fixture.sent::<WorkerHeartbeat>(PRIMARY);
        fixture.hear(PRIMARY, &encode(&reply, &[b""]));
        fixture.pass(span);
        heartbeats(&fixture.sent::<WorkerHeartbeat>(PRIMARY))
    };
    assert!(beats_in(&mut fixture, HEARTBEAT).iter().map(|it| it.stretch_ms).eq([9_500]));
    assert_eq!(beats_in(&mut fixture, Duration::from_secs(20)).len(), 2);
    assert!(beats_in(&mut fixture, Duration::from_secs(1)).is_empty());
    fixture.hear(PRIMARY, &Dispatch { cpu_milli: 99_000, ..dispatch(0..1) }.record());
    assert_eq!(fixture.sent::<WorkerHeartbeat>(PRIMARY).len(), 1);
}

#[test]
fn a_worker_keeps_its_outcomes_during_the_pause_that_a_master_asks_for() {
    let mut fixture = Fixture::registered();
    fixture.hear(PRIMARY, &dispatch(0..2).record());
    fixture.end(0, 1, TaskState::Done);
    let frame = fixture.frame().0;
    let reply = WorkerStatusReply {
        worker_incarnation: 7,
        frame,
        pause_ms: 400,
        ..WorkerStatusReply::default()
    };
    fixture.hear(MASTER_LINK, &encode(&reply, &[b""]));
    fixture.end(1, 1, TaskState::Done);
    fixture.pass(Duration::from_millis(399));
    assert_eq!(fixture.frame().1, []);
    fixture.pass(Duration::from_millis(1));
    assert_eq!(fixture.frame().1, [(1..2, TaskState::Done.to_wire())]);
}

#[test]
fn the_status_follows_only_stretched_heartbeats() {
    let mut fixture = Fixture::registered();
    fixture.handle(Event::Published("{}".into()));
    let counts = [0, 1_000].map(|stretch_ms| {
        let reply = WorkerHeartbeatReply { stretch_ms, ..WorkerHeartbeatReply::default() };
        fixture.hear(PRIMARY, &encode(&reply, &[b""]));
        fixture.pass(HEARTBEAT);
        fixture.sent::<proto::messages::telemetry::TelemetryStatus>(PRIMARY).len()
    });
    assert_eq!(counts, [0, 1]);
}
