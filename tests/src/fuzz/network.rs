//! Feeds a frame to a node's sessions, to a master that leads, and to a client's decoders.

use std::sync::LazyLock;

use client::logic::{explain, live, rings};
use consensus::Config;
use node::logic::network::{Identity, NetworkLimits, RoutingId};
use node::logic::refusal::Refusal;
use node::logic::sessions::{Sessions, Source};
use proto::access::required_tier;
use proto::catalogue::PROTOCOL_VERSION;
use proto::ids::{ClusterId, Incarnation, NodeId};
use proto::messages::session::Hello;
use proto::record::{Record, Records, encode, stamp};
use proto::status::Role;
use proto::time::{Duration, Instant};

use super::damage::Image;
use crate::access::key_of;
use crate::lone_master::{LoneMaster, sender};
use crate::process::node_id;
use crate::trace::Print;
use crate::world::World;
use crate::years::{Life, Plan};

/// The folder of a master with a balancer, a worker and a job.
static MASTER: LazyLock<Image> = LazyLock::new(|| {
    let mut life =
        Life::begin(Plan { days: 1, jobs: 8, log_file_bytes: 8 << 10, is_leaking: false }, 1);
    life.round();
    Image::of(&life.files)
});

/// Passes the frame through sessions, once from a stranger and once after a `hello`.
fn receive(frame: &[u8]) {
    let identity = Identity {
        node: NodeId(1),
        role: Role::Master,
        cluster: ClusterId(1),
        incarnation: Incarnation(1),
        version: String::new(),
        address: String::new(),
    };
    let mut sessions = Sessions::new(identity, NetworkLimits::NODE);
    let hello = Hello {
        protocol_version: PROTOCOL_VERSION,
        role: Role::Client.to_wire(),
        ..Hello::default()
    };
    let mut hello = encode(&hello, &[b"", b""]);
    stamp(&mut hello, NodeId(2), 1, 0);
    for frame in [frame, &hello, frame] {
        sessions.receive(
            Instant(0),
            Source::Bound(RoutingId::of(NodeId(2)).as_bytes()),
            frame,
            &mut |_| {},
        );
    }
    sessions.check_invariants();
}

/// Returns the variable parts of a record, or none if they are malformed.
pub(super) fn parts<'a>(record: &Record<'a>) -> Vec<&'a [u8]> {
    let parts = match record.layout().parts.len() {
        1 => record.parts::<1>().map(Vec::from),
        2 => record.parts::<2>().map(Vec::from),
        3 => record.parts::<3>().map(Vec::from),
        4 => record.parts::<4>().map(Vec::from),
        _ => Ok(Vec::new()),
    };
    parts.unwrap_or_default()
}

/// Returns true if the frame consists of well-formed records.
pub(super) fn run(frame: &[u8]) -> bool {
    receive(frame);
    let mut master = None;
    for record in Records::of(frame) {
        let Ok(record) = record else { return false };
        // Any result is fine, as long as there is one.
        parts(&record);
        let _ = (
            record.to_keep(),
            Refusal::from_record(&record),
            explain::read_reply(&record, Role::Master),
        );
        let _ = (
            rings::read_ring(&record),
            rings::read_ring_status(&record),
            live::read_activities(&record),
        );
        let (role, kind) = match required_tier(record.message_type()) {
            // A master trusts other masters.
            Some(Role::Master) => continue,
            Some(Role::Balancer) => (Role::Balancer, b'b'),
            Some(role) => (role, b'w'),
            None => (Role::Client, b'p'),
        };
        let start =
            || LoneMaster::start(&MASTER.disk(), Config::default()).expect("a valid folder");
        let node = node_id(kind, 0, 0);
        master.get_or_insert_with(start).deliver(sender(node, role, key_of(node)), record);
    }
    if let Some(master) = &mut master {
        master.pass(Duration::from_secs(60));
        master.cluster().check_invariants();
    }
    master.is_some()
}

/// Returns a record of each type that simulated clusters send.
pub(super) fn seeds() -> Vec<Vec<u8>> {
    (1..=4)
        .flat_map(|seed| World::pipeline_of_seed(seed, Print::Nothing).sample_records())
        .collect()
}
