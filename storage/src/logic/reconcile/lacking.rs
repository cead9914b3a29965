//! Reports the under-replicated blocks that the replica check has found.

use proto::ids::{BlockId, NodeId};
use proto::messages::file::LackingReplica;

use super::context::ReconcileContext;
use super::{Item, Reconcile};

/// The maximum number of blocks in one reply.
const NAMED: usize = 4_096;

impl Reconcile {
    /// Returns true if the block is under-replicated and no earlier owner counts it.
    pub(super) fn counts_as_lacking(&self, item: &Item) -> bool {
        let is_unresponsive = || item.missing.iter().any(|&node| self.peers.is_unresponsive(node));
        let is_lacking = !item.is_counted_elsewhere && (item.is_lacking || is_unresponsive());
        is_lacking && !item.missing.is_empty()
    }

    /// Returns the missing replicas of the first [`NAMED`] under-replicated blocks.
    pub(in crate::logic) fn lacking(&self, context: &ReconcileContext<'_>) -> Vec<LackingReplica> {
        let lacking = self.items.iter().filter(|(_, item)| self.counts_as_lacking(item));
        let replicas = |(block, item): (&BlockId, &Item)| {
            let held = item.held;
            let owners = context.rings.owners(*block, held.replica_count).len();
            let replica = LackingReplica {
                block_uuid: block.to_wire(),
                length: held.length,
                kind: held.kind.to_wire(),
                owner_count: u8::try_from(owners).unwrap_or(u8::MAX),
                ..LackingReplica::default()
            };
            let of =
                move |owner: &NodeId| LackingReplica { owner_uuid: owner.to_wire(), ..replica };
            item.missing.iter().map(of).collect::<Vec<_>>()
        };
        lacking.take(NAMED).flat_map(replicas).collect()
    }
}
