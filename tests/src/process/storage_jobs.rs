//! The disk work of a simulated storage node, and its results.

use proto::ids::{BlockId, RingVersion};
use storage::disk_thread::{DiskDone, Job as DiskJob};
use storage::edge;
use storage::edge::Work;
use storage::logic::register_changes::JobDone;

/// A job for the node's threads.
#[derive(Debug)]
pub(crate) enum StorageJob {
    /// A job for the disk thread, accepted under this ring version.
    Disk(DiskJob, RingVersion),
    Registers(storage::logic::register_changes::Job),
    /// A read or a hash computation.
    Work(Work),
}

impl StorageJob {
    /// Returns the blocks that the job deletes.
    pub(crate) fn deleted(&self) -> Vec<BlockId> {
        match self {
            StorageJob::Disk(DiskJob::Delete { blocks, .. }, _) => blocks.clone(),
            _ => Vec::new(),
        }
    }
}

/// The results of a batch of jobs.
#[derive(Debug)]
pub(crate) struct StorageDone {
    pub(super) disk: Vec<DiskDone>,
    pub(super) registers: Vec<JobDone>,
    pub(super) works: Vec<edge::Done>,
    /// The blocks that would survive a power loss, with the ring version under which they were
    /// accepted. The version is 0 for blocks that were already present.
    pub(crate) durable: Vec<(BlockId, RingVersion)>,
    /// The blocks that were durably deleted, with the ring version under which that was decided.
    pub(crate) deleted: Vec<(BlockId, RingVersion)>,
    /// The blocks that garbage collection chose, each with false if a new stamp has saved it.
    pub(crate) collected: Vec<(BlockId, bool)>,
}
