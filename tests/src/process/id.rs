//! The identities of simulated processes.

use proto::ids::NodeId;

/// The index of a machine in the world.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProcessId(pub(crate) usize);

/// The bits of a routing ID that hold the node ID. The ID of the process's start is above them.
pub(crate) const START_SHIFT: u32 = 80;

/// Builds a node ID from the letter of the process's kind, its one-based index and its start count,
/// so that traces are readable.
pub(crate) fn node_id(kind: u8, place: usize, life: u64) -> NodeId {
    NodeId(u128::from(kind) << 64 | (place as u128 + 1) << 32 | u128::from(life))
}

/// Returns the zero-based index encoded in a node ID.
pub(crate) fn place_of(node: NodeId) -> usize {
    ((node.0 >> 32) as u32 as usize).saturating_sub(1)
}

/// Returns the name for a routing id, such as `m2.1` for the first start of the second member.
pub(crate) fn name_of(routing_id: &[u8]) -> String {
    let id = routing_id.iter().skip(1).fold(0_u128, |id, &byte| id << 8 | u128::from(byte));
    let kind = char::from((id >> 64) as u8);
    format!("{kind}{}.{}", (id >> 32) as u32, id as u32)
}
