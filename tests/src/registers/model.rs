//! The ring and the injected bugs of the register simulation.

use std::collections::BTreeMap;

use client::logic::rings::RingAnswer;
use proto::ids::{NodeId, RingVersion, StoreId};
use proto::register::{part_count, part_of, replicas};
use proto::ring::{Member, Ring};

/// A bug that is injected into all clients of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegisterBug {
    /// A read skips its write-back.
    NoWriteBack,
    /// All clients use the same writer ID, so two writes can have the same tag.
    ReusedTag,
    /// A read consults only the replicas that it believes alive, and treats them as a majority.
    ListOfTheLiving,
}

pub(super) const NODES: u128 = 5;

pub(super) fn ring() -> RingAnswer {
    let member = |n| Member { node: NodeId(n), store: StoreId(n), weight: 1, zone: 0 };
    let members = (1..=NODES).map(member).collect();
    let ring = Ring::new(RingVersion(1), 1 << 8, members).expect("a ring");
    let register_versions = vec![ring.version(); part_count(&ring) as usize];
    let addresses = (1..=NODES).map(|n| (NodeId(n), format!("node:{n}"))).collect();
    RingAnswer {
        ring,
        older: Vec::new(),
        replica_count: 2,
        addresses,
        machines: BTreeMap::new(),
        register_versions,
        sweep_round: 1,
    }
}

/// Returns the nodes that hold a register.
pub(super) fn replicas_of(ring: &Ring, register: u64) -> Vec<NodeId> {
    replicas(ring, part_of(register, part_count(ring)))
}
