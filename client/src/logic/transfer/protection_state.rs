//! The blocks of uploads in progress. See `protections.rs` for the transitions.

use std::collections::{BTreeMap, BTreeSet};

use proto::ids::BlockId;

use super::ids::{ProtectionId, PutId};

/// What some blocks have in common. The oldest group sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Group {
    pub(super) stamp: u64,
    /// That of their put. A search with a higher number would add replicas.
    pub(super) replica_count: u8,
}

/// A search that stamps some blocks again.
#[derive(Debug)]
pub(super) struct Renewal {
    pub(super) protection: ProtectionId,
    pub(super) group: Group,
    pub(super) blocks: Vec<BlockId>,
}

#[derive(Debug, Default)]
pub(super) struct Protections {
    /// The durable blocks of each protection. No group is empty.
    pub(super) blocks: BTreeMap<ProtectionId, BTreeMap<Group, BTreeSet<BlockId>>>,
    pub(super) renewals: BTreeMap<PutId, Renewal>,
    pub(super) is_renewal_due: bool,
}

impl Protections {
    /// Adds a block, unless the protection has ended.
    pub(super) fn add(&mut self, protection: ProtectionId, group: Group, block: BlockId) {
        if let Some(groups) = self.blocks.get_mut(&protection) {
            groups.entry(group).or_default().insert(block);
        }
    }

    pub(super) fn remove(&mut self, protection: ProtectionId, group: Group, block: BlockId) {
        if let Some(groups) = self.blocks.get_mut(&protection)
            && let Some(blocks) = groups.get_mut(&group)
        {
            blocks.remove(&block);
            if blocks.is_empty() {
                groups.remove(&group);
            }
        }
    }
}
