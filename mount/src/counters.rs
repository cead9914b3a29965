//! The statistics of a mount.

/// A mount's totals since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MountCounters {
    /// Blocks fetched from storage.
    pub fetched: u64,
    /// Bytes fetched from storage.
    pub fetched_bytes: u64,
    /// Whole blocks read from the disk cache.
    pub from_disk: u64,
    /// Blocks in the disk cache that were found damaged.
    pub damaged: u64,
    /// Blocks that storage did not deliver in time.
    pub failed: u64,
    /// The current size of the disk cache in bytes.
    pub disk_bytes: u64,
}
