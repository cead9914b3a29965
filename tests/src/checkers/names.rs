//! Checks that garbage collection deletes no block of a named folder, a reused result or a checkpoint
//! (invariant 16).

use std::collections::{BTreeMap, BTreeSet};

use master::logic::replicated::cluster::Cluster;
use proto::ids::{BlockId, FileId, JobId, LogIndex};
use proto::messages::checkpoint::CheckpointQuery;
use proto::name::{PREFIX, Pointer};

use super::blocks::Blocks;
use super::violation::{Violation, check};

#[derive(Debug, Default)]
pub(crate) struct Names {
    /// The blocks of each folder that a client has stored.
    pub(crate) folders: BTreeMap<FileId, Vec<BlockId>>,
    /// The blocks of each job's reused result.
    pub(crate) reusing: BTreeMap<JobId, Vec<BlockId>>,
    /// The blocks of the named folders in the newest state, and its index.
    named: (BTreeSet<BlockId>, LogIndex),
    /// The blocks that garbage collection has deleted on some node.
    pub(crate) garbage: BTreeSet<BlockId>,
}

impl Names {
    pub(crate) fn state(&mut self, cluster: &Cluster) {
        if !self.folders.is_empty() && cluster.applied > self.named.1 {
            let values = cluster.keyspace.range(PREFIX, &[]);
            let targets = values.filter_map(|(_, it)| Some(Pointer::decode(&it.bytes).ok()?.file));
            let named = targets.filter_map(|tree| self.folders.get(&tree));
            self.named = (named.flatten().copied().collect(), cluster.applied);
        }
    }

    /// Checks that reused results and checkpoints are still stored. A node that was away at the stamping may delete its
    /// own old replica, because the client did not rely on that one.
    pub(crate) fn check_reused(&self, cluster: &Cluster, stored: &Blocks) -> Result<(), Violation> {
        let is_newest = cluster.applied >= self.named.1;
        let reused = cluster.jobs.keys().filter_map(|job| self.reusing.get(job));
        let lost = reused.flatten().find(|it| is_newest && !stored.is_safe(it));
        let promise = "invariant 16: garbage collection deletes no result that a job has reused";
        check(lost.is_none(), promise, || format!("block {lost:?}"))?;
        let listed = self
            .reusing
            .keys()
            .flat_map(|job| cluster.checkpoints_of(&CheckpointQuery::of(*job, 0..u64::MAX), 0));
        let mut blocks = listed.flat_map(|it| &self.folders[&it.tree_uuid.into()]);
        let lost = blocks.find(|it| is_newest && !stored.is_safe(it));
        let promise = "invariant 16: garbage collection deletes nothing of a listed checkpoint";
        check(lost.is_none(), promise, || format!("block {lost:?}"))
    }

    pub(crate) fn collected(&mut self, block: BlockId) -> Result<(), Violation> {
        self.garbage.insert(block);
        let promise = "invariant 16: garbage collection deletes nothing that a name needs";
        check(!self.named.0.contains(&block), promise, || format!("block {block}"))
    }
}
