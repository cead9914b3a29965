//! The parts of a storage node that a replica check uses.

use node::logic::peers::Peers;
use proto::ids::NodeId;
use proto::time::Instant;

use crate::logic::Effect;
use crate::logic::pending_effects::PendingEffects;
use crate::logic::rings::Rings;

/// The parts of the node's state that the replica check uses.
pub(in crate::logic) struct ReconcileContext<'a> {
    pub(in crate::logic) now: Instant,
    pub(in crate::logic) own: NodeId,
    pub(in crate::logic) rings: &'a Rings,
    /// The last garbage collection round that this node has finished.
    pub(in crate::logic) collected_round: u64,
    pub(in crate::logic) works: &'a mut PendingEffects,
    pub(in crate::logic) peers: &'a mut Peers,
    pub(in crate::logic) effects: &'a mut Vec<Effect>,
}
