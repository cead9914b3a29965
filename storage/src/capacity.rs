//! Decides whether `capacity_bytes` holds, and measures the space that it leaves.
//!
//! Releases before 0.5.0 ignored the setting. A node that is above it at the upgrade would refuse all
//! puts at once, so it only warns until an admin confirms the value.

use std::io;
use std::path::Path;

use crate::config::StorageConfig;

/// Its presence in the data folder says that the setting holds.
const MARK: &str = "capacity-holds";

/// A node is short of space below this part of its size, within the next two limits.
const SHORT_PART: u64 = 10;
const LEAST_SHORT_BYTES: u64 = 8 << 20;
const MOST_SHORT_BYTES: u64 = 2 << 30;

/// The limit of a node's blocks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Capacity {
    pub(crate) bytes: u64,
}

impl Capacity {
    pub(crate) fn decide(folder: &Path, config: &StorageConfig, used_bytes: u64) -> Capacity {
        let bytes = if config.capacity_bytes == 0 { u64::MAX } else { config.capacity_bytes };
        let mark = folder.join(MARK);
        if used_bytes > bytes && !config.confirm_capacity && !mark.exists() {
            tracing::warn!(
                used_bytes,
                capacity_bytes = bytes,
                "this node holds more than storage.capacity_bytes, which is ignored until you raise it, \
                 or set storage.confirm_capacity"
            );
            return Capacity { bytes: u64::MAX };
        }
        // A full disk must not stop the node. The next start tries again.
        let _: io::Result<()> = std::fs::write(mark, "");
        Capacity { bytes }
    }

    /// Limits the total and the free bytes of a file system to those that the node may use.
    pub(crate) fn limit(self, (total, free): (u64, u64), used_bytes: u64) -> (u64, u64) {
        (total.min(self.bytes), free.min(self.bytes.saturating_sub(used_bytes)))
    }
}

/// Returns true if removed data should give way now.
pub(crate) fn is_short((total, free): (u64, u64)) -> bool {
    total > 0 && free < (total / SHORT_PART).clamp(LEAST_SHORT_BYTES, MOST_SHORT_BYTES)
}

/// Returns a fault for `remuda health` once a node holds nine tenths of its limit of blocks.
pub(crate) fn block_count_fault(count: u64, limit: u64) -> Option<String> {
    (count >= limit - limit / 10).then(|| {
        format!(
            "it holds {count} blocks, and takes no more than {limit} however much space is free; \
             add storage nodes, or remove small files"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_of_blocks_is_named_before_it_is_reached() {
        assert_eq!(block_count_fault(899, 1000), None);
        let fault = block_count_fault(900, 1000).unwrap();
        assert!(fault.contains("holds 900 blocks, and takes no more than 1000"), "{fault}");
    }

    #[test]
    fn a_node_that_is_above_its_capacity_at_the_upgrade_waits_for_an_admin() {
        let folder = tempfile::tempdir().unwrap();
        let mut config = StorageConfig { capacity_bytes: 100, ..StorageConfig::default() };
        let limit = |config: &StorageConfig| Capacity::decide(folder.path(), config, 150).bytes;
        assert_eq!([limit(&config), limit(&config)], [u64::MAX; 2]);
        config.confirm_capacity = true;
        assert_eq!(limit(&config), 100);
        config.confirm_capacity = false;
        assert_eq!(limit(&config), 100, "it stays confirmed");
    }
}
