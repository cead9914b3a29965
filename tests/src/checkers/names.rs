//! Checks that garbage collection deletes no block of a named folder (invariant 16).

use std::collections::{BTreeMap, BTreeSet};

use master::logic::replicated::cluster::Cluster;
use proto::ids::{BlockId, FileId, LogIndex};
use proto::name::{PREFIX, Pointer};

use super::violation::{Violation, check};

#[derive(Debug, Default)]
pub(crate) struct Names {
    /// The blocks of each folder that a client has stored.
    pub(crate) folders: BTreeMap<FileId, Vec<BlockId>>,
    /// The targets of the names in the newest state, and its index.
    named: (Vec<FileId>, LogIndex),
    /// The blocks that garbage collection has deleted on some node.
    pub(crate) garbage: BTreeSet<BlockId>,
}

impl Names {
    pub(crate) fn state(&mut self, cluster: &Cluster) {
        if !self.folders.is_empty() && cluster.applied > self.named.1 {
            let values = cluster.keyspace.range(PREFIX, &[]);
            let targets = values.filter_map(|(_, it)| Some(Pointer::decode(&it.bytes).ok()?.file));
            self.named = (targets.collect(), cluster.applied);
        }
    }

    pub(crate) fn collected(&mut self, block: BlockId) -> Result<(), Violation> {
        self.garbage.insert(block);
        let mut named = self.named.0.iter().filter_map(|tree| self.folders.get(tree));
        let promise = "invariant 16: garbage collection deletes nothing that a name needs";
        check(!named.any(|blocks| blocks.contains(&block)), promise, || format!("block {block}"))
    }
}
