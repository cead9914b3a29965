//! Checks acknowledgements against the blocks that storage nodes hold durably.
//!
//! An acknowledged file survives the loss of any (replicas - 1) nodes (invariant 5). A segment is
//! durable before a completion that names it commits (invariant 7).
//!
//! A disk holds a block from the moment the block would survive a power loss until its deletion is
//! durable, regardless of the node's replies. At most one node per run loses its disk or suffers
//! bit rot, so one of two acknowledged replicas must survive. A deletion must leave the required
//! number of replicas, however the ring changes.

use std::collections::{BTreeMap, BTreeSet};

use proto::ids::{BlockId, FileId, RingVersion};

use super::violation::{Violation, check};

/// Identifies a disk by its machine's process and the number of disks that the machine lost before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DiskId {
    /// The index of the process in the world.
    pub(crate) process: usize,
    /// The number of the disk, starting at 0.
    pub(crate) number: u64,
}

/// The checker's record of all blocks of a run.
#[derive(Debug, Default)]
pub(crate) struct Blocks {
    /// The disks that hold each block durably, with the ring version under which they accepted it.
    /// The version is 0 if the replica is known only from a later report.
    holders: BTreeMap<BlockId, BTreeMap<DiskId, RingVersion>>,
    /// The replica count of each ring version that a master has shown.
    replicas: BTreeMap<RingVersion, usize>,
    /// Deletions that began but are not known to have finished. The block may still be on the disk.
    in_doubt: BTreeSet<(DiskId, BlockId)>,
    /// Disks that were lost or have bit rot.
    bad: BTreeSet<DiskId>,
    /// Files acknowledged to a client, with their blocks.
    stored: BTreeMap<FileId, Vec<BlockId>>,
    /// Files that were already acknowledged when they were last requested from a single node.
    asked: BTreeSet<FileId>,
    /// Segments that a committed entry names.
    committed: BTreeSet<FileId>,
    allows_one_replica: bool,
}

impl Blocks {
    /// Sets whether writes may go on without a replica now.
    pub(crate) fn allow_one_replica(&mut self, is_allowed: bool) {
        self.allows_one_replica = is_allowed;
    }

    /// Records a ring version and its number of nodes.
    pub(crate) fn ring(&mut self, version: RingVersion, nodes: usize) {
        const REPLICAS: usize = 2;
        self.replicas.insert(version, nodes.min(REPLICAS));
    }

    /// Records that a disk holds a block durably, accepted under ring `version`.
    pub(crate) fn durable(&mut self, disk: DiskId, block: BlockId, version: RingVersion) {
        self.holders.entry(block).or_default().entry(disk).or_insert(version);
        self.in_doubt.remove(&(disk, block));
    }

    /// Records the start of a deletion. If the process dies now, the block may or may not survive.
    pub(crate) fn begin_deletion(&mut self, disk: DiskId, block: BlockId) {
        if self.holders.get(&block).is_some_and(|holders| holders.contains_key(&disk)) {
            self.in_doubt.insert((disk, block));
        }
    }

    /// Records a durable deletion and checks that enough replicas remain.
    ///
    /// The required count is that of `version`, the node's own ring version, even if the ring has
    /// changed since. One replica on a bad disk counts, because it may have been intact when it was
    /// confirmed. Returns true if the disk was known to hold the block.
    pub(crate) fn deleted(
        &mut self,
        disk: DiskId,
        block: BlockId,
        version: RingVersion,
    ) -> Result<bool, Violation> {
        self.in_doubt.remove(&(disk, block));
        let wanted = self.replicas.range(..=version).next_back().map_or(1, |(_, &count)| count);
        let Some(holders) = self.holders.get_mut(&block) else { return Ok(false) };
        let was_there = holders.remove(&disk).is_some();
        let sure = holders.keys().filter(|&&holder| !self.in_doubt.contains(&(holder, block)));
        let (bad, good): (Vec<DiskId>, Vec<DiskId>) =
            sure.partition(|holder| self.bad.contains(holder));
        let promise = "a block is deleted only after all of its owners have it durably";
        let left = good.len() + bad.len().min(1);
        check(self.bad.contains(&disk) || left >= wanted, promise, || {
            format!(
                "block {block} was deleted on {disk:?} at ring {version}, of {wanted} replicas \
                     {good:?} and on bad disks {bad:?} are left"
            )
        })?;
        Ok(was_there)
    }

    /// Returns the blocks whose deletion from `disk` may or may not have happened.
    pub(crate) fn doubts(&self, disk: DiskId) -> Vec<BlockId> {
        let its = self.in_doubt.range((disk, BlockId(0))..=(disk, BlockId(u128::MAX)));
        its.map(|&(_, block)| block).collect()
    }

    /// Resolves an interrupted deletion once the process has restarted.
    pub(crate) fn resolved(&mut self, disk: DiskId, block: BlockId, is_there: bool) {
        self.in_doubt.remove(&(disk, block));
        if !is_there && let Some(holders) = self.holders.get_mut(&block) {
            holders.remove(&disk);
        }
    }

    /// Returns the blocks of acknowledged files and committed segments that have a replica on a
    /// good disk. These must be kept.
    pub(crate) fn kept(&self) -> BTreeSet<BlockId> {
        let segments = self.committed.iter().map(|segment| BlockId(segment.0));
        let all = self.stored.values().flatten().copied().chain(segments);
        all.filter(|block| self.is_safe(block)).collect()
    }

    pub(super) fn is_safe(&self, block: &BlockId) -> bool {
        let holders = self.holders.get(block);
        holders.is_some_and(|all| all.keys().any(|disk| !self.bad.contains(disk)))
    }

    /// Returns true if the disk was lost or has bit rot.
    pub(crate) fn is_bad(&self, disk: DiskId) -> bool {
        self.bad.contains(&disk)
    }

    /// Records that a disk was lost or has bit rot.
    pub(crate) fn spoil(&mut self, disk: DiskId) {
        self.bad.insert(disk);
    }

    /// Returns the blocks that a disk must hold after a restart. A bad disk need not hold any.
    pub(crate) fn expected(&self, disk: DiskId) -> Vec<BlockId> {
        if self.bad.contains(&disk) {
            return Vec::new();
        }
        let held = self.holders.iter().filter(|(_, holders)| holders.contains_key(&disk));
        let blocks = held.map(|(&block, _)| block);
        blocks.filter(|&block| !self.in_doubt.contains(&(disk, block))).collect()
    }

    /// Returns a lower bound on the number of replicas that the block's writer had to wait for.
    ///
    /// A node accepts a block only under a ring version at least as new as its own, so the holders'
    /// versions give a bound. A newer version with fewer nodes may have deleted replicas.
    fn wanted(&self, holders: &BTreeMap<DiskId, RingVersion>) -> usize {
        let newest = holders.values().max().copied().unwrap_or_default();
        let known = self.replicas.range(..=newest).next_back();
        let newer = self.replicas.range(newest..);
        known.into_iter().chain(newer).map(|(_, &replicas)| replicas).min().unwrap_or(1).max(1)
    }

    fn check_replicas(&self, block: BlockId, promise: &'static str) -> Result<(), Violation> {
        let none = BTreeMap::new();
        let holders = self.holders.get(&block).unwrap_or(&none);
        let wanted = if self.allows_one_replica { 1 } else { self.wanted(holders) };
        check(holders.len() >= wanted, promise, || {
            format!("block {block} is durable on {holders:?}, of {wanted} replicas")
        })
    }

    /// Records that a file was acknowledged to a client, and checks its replicas.
    pub(crate) fn acknowledged(
        &mut self,
        file: FileId,
        blocks: Vec<BlockId>,
    ) -> Result<(), Violation> {
        for &block in &blocks {
            let promise = "invariant 5: an acknowledged file is durable on every replica";
            self.check_replicas(block, promise)?;
        }
        self.stored.insert(file, blocks);
        Ok(())
    }

    /// Returns the files that were acknowledged to a client.
    pub(crate) fn stored(&self) -> impl Iterator<Item = FileId> {
        self.stored.keys().copied()
    }

    /// Checks a read that failed with no fault active. It may fail only if a bad disk had the only
    /// replica.
    pub(crate) fn unreadable(&self, file: FileId, why: &str) -> Result<(), Violation> {
        let is_kept = match self.stored.get(&file) {
            Some(blocks) => blocks.iter().all(|block| self.is_safe(block)),
            // A segment is a file of one block, which has the same UUID as the file.
            None => self.committed.contains(&file) && self.is_safe(&BlockId(file.0)),
        };
        let promise = "invariant 5: an acknowledged file survives the loss of (replicas - 1) nodes";
        check(!is_kept, promise, || format!("file {file}: {why}"))
    }

    /// Records that a client requests a file from a single storage node.
    pub(crate) fn asked(&mut self, file: FileId) {
        if self.stored.contains_key(&file) {
            self.asked.insert(file);
        }
    }

    /// Checks a "no such file" reply. It is valid for files acknowledged only after the request.
    pub(crate) fn not_found(&self, file: FileId) -> Result<(), Violation> {
        let why = "a storage node says that there is no such file";
        if self.asked.contains(&file) { self.unreadable(file, why) } else { Ok(()) }
    }

    /// Checks that a segment in a committed entry is durable. Returns true for a new segment.
    pub(crate) fn committed(&mut self, segment: FileId) -> Result<bool, Violation> {
        if !self.committed.insert(segment) {
            return Ok(false);
        }
        let promise = "invariant 7: a completion is committed after its outputs are durable";
        self.check_replicas(BlockId(segment.0), promise)?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: FileId = FileId(7);
    const BLOCK: BlockId = BlockId(7);

    fn disk(process: usize) -> DiskId {
        DiskId { process, number: 0 }
    }

    fn blocks(holders: &[usize]) -> Blocks {
        let mut blocks = Blocks::default();
        blocks.ring(RingVersion(1), 1);
        blocks.ring(RingVersion(2), 2);
        for &holder in holders {
            blocks.durable(disk(holder), BLOCK, RingVersion(2));
        }
        blocks
    }

    #[test]
    fn detects_a_file_or_segment_with_too_few_replicas() {
        for (holders, is_fine) in [(&[][..], false), (&[1], false), (&[1, 2], true)] {
            assert_eq!(blocks(holders).acknowledged(FILE, vec![BLOCK]).is_ok(), is_fine);
            assert_eq!(blocks(holders).committed(FILE).is_ok(), is_fine);
        }
        let mut young = Blocks::default();
        young.ring(RingVersion(1), 1);
        young.durable(disk(0), BLOCK, RingVersion(1));
        assert_eq!(young.acknowledged(FILE, vec![BLOCK]), Ok(()));
    }

    #[test]
    fn detects_a_deletion_that_leaves_too_few_replicas() {
        for (left, bad, is_fine) in [(&[2, 3][..], None, true), (&[2, 3], Some(3), true)] {
            let mut blocks = blocks(&[&[1], left].concat());
            bad.into_iter().for_each(|bad| blocks.spoil(disk(bad)));
            assert_eq!(blocks.deleted(disk(1), BLOCK, RingVersion(2)).is_ok(), is_fine);
            assert_eq!(blocks.expected(disk(1)), vec![]);
            assert!(blocks.deleted(disk(2), BLOCK, RingVersion(2)).is_err());
        }
    }

    #[test]
    fn an_interrupted_deletion_may_or_may_not_have_happened() {
        for is_there in [true, false] {
            let mut blocks = blocks(&[1, 2, 3]);
            blocks.begin_deletion(disk(1), BLOCK);
            assert_eq!((blocks.expected(disk(1)), blocks.doubts(disk(1))), (vec![], vec![BLOCK]));
            blocks.resolved(disk(1), BLOCK, is_there);
            let expected = if is_there { vec![BLOCK] } else { vec![] };
            assert_eq!((blocks.expected(disk(1)), blocks.doubts(disk(1))), (expected, vec![]));
        }
    }

    #[test]
    fn detects_a_lost_file_unless_all_its_disks_are_bad() {
        let mut both = blocks(&[1, 2]);
        both.acknowledged(FILE, vec![BLOCK]).unwrap();
        both.spoil(disk(1));
        assert!(both.unreadable(FILE, "").is_err());
        assert_eq!((both.expected(disk(1)), both.expected(disk(2))), (vec![], vec![BLOCK]));
        both.spoil(disk(2));
        assert!(both.unreadable(FILE, "").is_ok());
    }
}
