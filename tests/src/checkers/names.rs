//! Checks that garbage collection deletes no block of a named folder or of a reused result (invariant 16).

use std::collections::{BTreeMap, BTreeSet};

use master::logic::replicated::cluster::Cluster;
use proto::ids::{BlockId, FileId, JobId, LogIndex};
use proto::name::{PREFIX, Pointer};

use super::violation::{Violation, check};

#[derive(Debug, Default)]
pub(crate) struct Names {
    /// The blocks of each folder that a client has stored.
    pub(crate) folders: BTreeMap<FileId, Vec<BlockId>>,
    /// The blocks of each job's reused result.
    pub(crate) reusing: BTreeMap<JobId, Vec<BlockId>>,
    /// The blocks that the newest state needs, and its index.
    needed: (BTreeSet<BlockId>, LogIndex),
    /// The blocks that garbage collection has deleted on some node.
    pub(crate) garbage: BTreeSet<BlockId>,
}

impl Names {
    pub(crate) fn state(&mut self, cluster: &Cluster) {
        if !self.folders.is_empty() && cluster.applied > self.needed.1 {
            let values = cluster.keyspace.range(PREFIX, &[]);
            let targets = values.filter_map(|(_, it)| Some(Pointer::decode(&it.bytes).ok()?.file));
            let named = targets.filter_map(|tree| self.folders.get(&tree));
            let reused = cluster.jobs.keys().filter_map(|job| self.reusing.get(job));
            self.needed = (named.chain(reused).flatten().copied().collect(), cluster.applied);
        }
    }

    pub(crate) fn collected(&mut self, block: BlockId) -> Result<(), Violation> {
        self.garbage.insert(block);
        let promise = "invariant 16: garbage collection deletes nothing that a name or a job needs";
        check(!self.needed.0.contains(&block), promise, || format!("block {block}"))
    }
}
