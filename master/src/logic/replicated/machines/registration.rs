//! The description with which a node registers.

use proto::ids::{Incarnation, MachineId, NodeId, StoreId};
use proto::status::Role;
use serde::{Deserialize, Serialize};

/// The data that a node sends when it registers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    pub node: NodeId,
    /// The node's tier.
    pub role: Role,
    /// The number of times that the node was started with its data folder.
    pub incarnation: Incarnation,
    /// The address at which other nodes reach it.
    pub address: String,
    /// The address of its PUB socket.
    pub telemetry_address: String,
    /// The failure zone.
    pub zone: String,
    /// The machine that the node runs on, or nil if unknown.
    pub machine: MachineId,
    /// A worker's number of slots.
    pub slot_count: u32,
    /// A worker's CPU capacity, in thousandths of a CPU.
    pub cpu_milli: u64,
    /// A worker's memory or a storage node's disk space, in bytes.
    pub capacity_bytes: u64,
    /// The ID of a storage node's data folder.
    pub store: StoreId,
    /// A storage node's weight on the ring.
    pub weight: u32,
    /// A master's Raft member ID, or 0 for other nodes.
    pub member: u64,
}

#[cfg(test)]
impl Registration {
    /// Creates the registration of a first incarnation with only a UUID and a role.
    pub(crate) fn bare(node: NodeId, role: Role) -> Registration {
        Registration {
            node,
            role,
            incarnation: Incarnation(1),
            address: String::new(),
            telemetry_address: String::new(),
            zone: String::new(),
            machine: MachineId(0),
            slot_count: 0,
            cpu_milli: 0,
            capacity_bytes: 0,
            store: StoreId(0),
            weight: 0,
            member: 0,
        }
    }
}
