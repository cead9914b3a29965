//! Tests of a worker that is moved from one balancer group to another.

use super::*;

const LATER: u64 = ASSIGNMENT + 5;
/// The link to the new group's balancer. The old group has links 1 and 2.
const NEW: Link = Link(3);

/// Returns a reply that assigns the worker to group 2, which has a lower epoch.
fn registered(index: u64, balancers: &[u8]) -> Vec<u8> {
    let registered = NodeRegistered { index, group: 2, epoch: 1, ..NodeRegistered::default() };
    encode(&registered, &[balancers])
}

fn links(effects: &[Effect]) -> Vec<(Link, String)> {
    let of_link = |effect: &Effect| match effect {
        Effect::Network(NetworkEffect::Close { link }) => Some((*link, String::new())),
        Effect::Network(NetworkEffect::Open { link, address }) => Some((*link, address.clone())),
        _ => None,
    };
    effects.iter().filter_map(of_link).collect()
}

/// Returns a moved worker that still runs two tasks of its former group.
fn moved() -> Fixture {
    let mut fixture = Fixture::registered();
    fixture.hear(PRIMARY, &dispatch(0..2).record());
    fixture.effects.clear();
    fixture.hear(MASTER_LINK, &registered(LATER, b"b3"));
    assert_eq!(links(&fixture.effects), [(NEW, "b3".to_owned())]);
    fixture.connect(NEW, "");
    fixture
}

/// Returns the assignment, epoch, group, `refusing` and `foreign_count` of each heartbeat on a
/// link.
fn said(fixture: &mut Fixture, link: Link) -> Vec<(u64, u64, u64, u8, u64)> {
    let beats = heartbeats(&fixture.sent::<WorkerHeartbeat>(link));
    let of =
        |it: &WorkerHeartbeat| (it.assignment, it.epoch, it.group, it.refusing, it.foreign_count);
    beats.iter().map(of).collect()
}

fn new_dispatch(tasks: Range<u64>) -> Dispatch {
    Dispatch { assignment: LATER, group: 2, epoch: 1, attempt: 1 << 32 | 9, ..dispatch(tasks) }
}

#[test]
fn a_moved_worker_accepts_the_lower_epoch_of_its_new_group() {
    let mut fixture = moved();
    assert_eq!(said(&mut fixture, NEW), [(LATER, 1, 2, 0, 2)]);
    fixture.hear(NEW, &dispatch(5..6).record());
    fixture.hear(NEW, &Dispatch { group: 1, ..new_dispatch(5..6) }.record());
    assert_eq!(fixture.ranges::<TaskReturned>(NEW).len(), 2, "of the group before");
    fixture.hear(NEW, &new_dispatch(6..8).record());
    assert_eq!(fixture.worker.held.waiting_count(), 2);
    fixture.pass(HEARTBEAT);
    assert_eq!(said(&mut fixture, NEW), [(LATER, 1, 2, 0, 2)], "what it dispatched is not foreign");
}

#[test]
fn an_older_assignment_is_refused_regardless_of_its_epoch() {
    let mut fixture = moved();
    fixture.hear(MASTER_LINK, &registered(LATER - 1, b"b9"));
    let known = fixture.worker.membership;
    assert_eq!((known.assignment, known.group), (LATER, 2), "a master that lags");
    for link in [PRIMARY, NEW] {
        fixture.hear(link, &Dispatch { epoch: 99, attempt: 99 << 32, ..dispatch(5..6) }.record());
        assert_eq!(fixture.ranges::<TaskReturned>(link), [(5..6, 99 << 32, 0)]);
    }
    fixture.heartbeat_reply(NEW, 99, 0, &[]);
    assert_eq!(fixture.worker.membership.epoch, Epoch(1), "its epoch says nothing");
}

#[test]
fn the_old_group_gets_reports_until_its_tasks_are_settled() {
    let mut fixture = moved();
    for link in [PRIMARY, AUXILIARY] {
        let reported = (ASSIGNMENT, EPOCH, 1, 3, 0);
        assert!(said(&mut fixture, link).contains(&reported), "it was moved");
    }
    // The old group controls only the tasks that it dispatched.
    let order = attempt_range(JOB, &(1..2), EPOCH << 32 | 1, Order::Kill.to_wire());
    fixture.heartbeat_reply(PRIMARY, EPOCH + 1, 1, &[order]);
    assert_eq!(fixture.worker.membership.epoch, Epoch(1));
    assert_eq!(fixture.cancelled(), [1]);
    fixture.hear(NEW, &new_dispatch(6..7).record());
    fixture.end(0, 1, TaskState::Done);
    fixture.end(1, 1, TaskState::Lost);
    fixture.pass(HEARTBEAT);
    for link in [PRIMARY, AUXILIARY, NEW] {
        fixture.heartbeat_reply(link, 0, 1, &[]);
    }
    assert!(links(&fixture.effects).iter().all(|(link, _)| *link == NEW), "not settled");
    let (frame, _) = fixture.frame();
    fixture.acknowledge(frame, &[]);
    let (frame, _) = fixture.frame();
    fixture.acknowledge(frame, &[]);
    assert_eq!(fixture.ranges::<TaskSettled>(PRIMARY).len(), 2);
    fixture.effects.clear();
    fixture.pass(HEARTBEAT + HEARTBEAT);
    assert_eq!(links(&fixture.effects), [(PRIMARY, String::new()), (AUXILIARY, String::new())]);
    assert!(fixture.worker.held.holds_up_to(LATER), "what the new group dispatched runs");
}

#[test]
fn unresponsive_balancers_of_an_old_group_are_dropped() {
    let mut fixture = Fixture::registered();
    fixture.hear(PRIMARY, &dispatch(0..2).record());
    // Both balancers time out, and their links are reopened.
    fixture.pass(Duration::from_millis(3_100));
    fixture.connect(AUXILIARY, "");
    fixture.effects.clear();
    fixture.hear(MASTER_LINK, &registered(LATER, b"b3"));
    assert_eq!(links(&fixture.effects), [(PRIMARY, String::new()), (PRIMARY, "b3".to_owned())]);
    fixture.connect(PRIMARY, "");
    for _ in 0..7 {
        fixture.pass(HEARTBEAT);
        fixture.heartbeat_reply(PRIMARY, 0, 0, &[]);
    }
    assert!(links(&fixture.effects).contains(&(AUXILIARY, String::new())));
    assert!(fixture.worker.held.holds_up_to(ASSIGNMENT), "what it dispatched runs on");
}

#[test]
fn the_oldest_group_is_dropped_first_if_links_run_out() {
    let mut fixture = moved();
    fixture.hear(NEW, &new_dispatch(6..7).record());
    fixture.effects.clear();
    fixture.hear(MASTER_LINK, &registered(LATER + 1, b"b4,b5"));
    let opened = [(Link(4), "b4".to_owned()), (PRIMARY, String::new()), (PRIMARY, "b5".to_owned())];
    assert_eq!(links(&fixture.effects), opened);
    // Moved back: the existing link becomes a link of the current group again.
    fixture.connect(Link(4), "");
    fixture.effects.clear();
    fixture.hear(MASTER_LINK, &registered(LATER + 2, b"b3"));
    assert!(!links(&fixture.effects).iter().any(|(link, _)| *link == NEW));
    assert_eq!(said(&mut fixture, NEW), [(LATER + 2, 1, 2, 0, 3)]);
}

#[test]
fn a_worker_without_responsive_balancers_registers_every_second() {
    let mut fixture = Fixture::registered();
    fixture.effects.clear();
    fixture.pass(Duration::from_millis(3_100));
    for _ in 0..3 {
        assert_eq!(fixture.sent::<NodeRegister>(MASTER_LINK).len(), 1);
        let same = NodeRegistered { group: 1, epoch: EPOCH, ..NodeRegistered::default() };
        let same = NodeRegistered { index: ASSIGNMENT, ..same };
        fixture.hear(MASTER_LINK, &encode(&same, &[b"b1,b2"]));
        fixture.pass(Duration::from_millis(1_000));
    }
}
