//! Tests of tasks that lend their slots while they wait for other tasks.

use super::*;

#[test]
fn a_loan_returns_waiting_tasks_and_lets_the_next_dispatch_start() {
    let mut fixture = Fixture::registered();
    fixture.hear(PRIMARY, &dispatch(0..5).record());
    assert_eq!(fixture.started(), [(0, 0..1), (1, 1..2)]);
    fixture.sent::<WorkerHeartbeat>(PRIMARY);
    fixture.handle(Event::Lent { slot: 0, is_lent: true });
    assert_eq!(fixture.ranges::<TaskReturned>(PRIMARY), [(2..5, EPOCH << 32 | 1, 0)]);
    let beat = heartbeats(&fixture.sent::<WorkerHeartbeat>(PRIMARY))[0];
    assert_eq!((beat.slot_count, beat.lent_count, beat.lent_cpu_milli), (2, 1, 1_000));
    fixture.hear(PRIMARY, &dispatch(7..9).record());
    assert_eq!(fixture.started(), [(2, 7..8)]);
    // The worker runs three tasks now, so the end of one frees no slot.
    fixture.handle(Event::Lent { slot: 0, is_lent: false });
    fixture.end(2, 1, TaskState::Done);
    assert_eq!(fixture.started(), []);
    fixture.end(0, 1, TaskState::Done);
    assert_eq!(fixture.started(), [(0, 8..9)]);
}
