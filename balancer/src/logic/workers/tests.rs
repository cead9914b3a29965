//! Tests the table of workers.

use node::logic::network::{
    Identity, Link, NetworkEffect, NetworkEvent, NetworkLimits, RoutingId, Sender,
};
use node::logic::sessions::{Sessions, Source};
use proto::ids::ClusterId;
use proto::status::Role;

use super::super::plan::{JobView, plan};
use super::*;

const WORKER: NodeId = NodeId(5);

fn sessions(node: NodeId, role: Role) -> Sessions {
    let identity = Identity {
        node,
        role,
        cluster: ClusterId(9),
        incarnation: Incarnation(1),
        version: "1".into(),
        address: String::new(),
    };
    Sessions::new(identity, NetworkLimits::NODE)
}

/// Returns a handle of an inbound connection, which tests cannot construct directly.
pub(super) fn inbound() -> Inbound {
    let mut here = sessions(NodeId(1), Role::Balancer);
    let mut there = sessions(WORKER, Role::Worker);
    let open = NetworkEffect::Open { link: Link(1), address: "tcp://10.0.0.9:1".into() };
    let _ = there.perform(Instant(1), open);
    let mut joined = None;
    while let Some((_, frame)) = there.take_frame() {
        let id = RoutingId::of(WORKER);
        here.receive(Instant(1), Source::Bound(id.as_bytes()), &frame, &mut |event| {
            if let NetworkEvent::Joined { sender: Sender { peer, .. }, .. } = event {
                joined = Some(peer);
            }
        });
    }
    let Some(Peer::Inbound(inbound)) = joined else { panic!("a hello that is accepted") };
    inbound
}

/// Returns an idle worker with two slots and the given round-trip time.
fn away(round_trip: Duration) -> WorkerView {
    let mut workers = Workers::new(WORKER_TIMEOUT);
    workers.set_group(1, true);
    let heartbeat = WorkerHeartbeat {
        worker_incarnation: 1,
        epoch: 1,
        slot_count: 2,
        cpu_milli: 2_000,
        memory_bytes: 1 << 30,
        group: 1,
        round_trip_us: round_trip.as_micros(),
        ..WorkerHeartbeat::default()
    };
    let heard = workers.take_heartbeat(Instant(1), WORKER, inbound(), OwnerId::NONE, &heartbeat);
    assert_eq!(heard, HeartbeatOrigin::NewConnection);
    workers.view(WORKER, Epoch(1), &Tasks::default()).unwrap()
}

/// Returns how many 1 ms tasks the worker gets.
fn dispatched(worker: WorkerView) -> u64 {
    let job = JobView {
        size: Default::default(),
        owner: Default::default(),
        contest: None,
        rank: 0,
        job: JobId(7),
        priority: 0,
        needs: Resources::new(1_000, 0),
        pending_count: 1_000_000,
        near: None,
        fetches_ahead: false,
        busy_count: 0,
        served: 0,
        refused_by: Default::default(),
        mean_us: Some(1_000.0),
    };
    plan(&[worker], &[job]).iter().map(|dispatch| dispatch.task_count).sum()
}

#[test]
fn prefetch_grows_with_the_round_trip_time() {
    let ms = Duration::from_millis;
    for (way, tasks) in [(ms(0), 100), (ms(100), 300), (ms(2_000), 4_100)] {
        assert_eq!(dispatched(away(way)), tasks, "{way}");
    }
    for way in [ms(2_001), Duration(u64::MAX)] {
        assert_eq!(dispatched(away(way)), 4_100, "{way} is not believed");
    }
}

#[test]
fn a_distant_worker_is_refilled_before_it_holds_less_than_a_round_trip() {
    let holds = |round_trip, count: u64| {
        let view = away(round_trip);
        let busy_us = view.busy_us + 1_000.0 * count as f64;
        let used = Resources::new(1_000 * count, 0);
        dispatched(WorkerView { busy_count: count, busy_us, used, ..view })
    };
    // With two slots, half a window is 50 tasks and 100 ms is 200 tasks.
    assert_eq!([holds(Duration::ZERO, 40), holds(Duration::ZERO, 60)], [60, 0]);
    let way = Duration::from_millis(100);
    assert_eq!([holds(way, 240), holds(way, 260)], [60, 0]);
}
