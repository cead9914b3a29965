//! The settings of a storage node: the common `[node]` table and the `[storage]` table.

use node::config::NodeConfig;
use proto::time::Duration;
use serde::{Deserialize, Serialize};

use crate::logic::MaintenanceRates;

/// All settings of a storage node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The `[node]` table.
    pub node: NodeConfig,
    /// The `[storage]` table.
    #[serde(default)]
    pub storage: StorageConfig,
}

/// The `[storage]` table.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct StorageConfig {
    /// The node's share of the ring, relative to other nodes. A node with weight 0 owns nothing.
    pub weight: u32,
    /// The node's failure zone, such as a rack or a building. Empty if there is only one zone.
    pub zone: String,
    /// The most bytes of blocks that the node takes; 0 means the whole file system.
    pub capacity_bytes: u64,
    /// True to keep to `capacity_bytes`, although the node was above it at the upgrade to 0.5.0.
    pub confirm_capacity: bool,
    /// True to take the node's size in GiB as its weight.
    pub weight_by_size: bool,
    /// The number of threads that read and verify blocks.
    pub read_threads: usize,
    /// The rate limit, in MiB/s, for sending blocks to other nodes after a ring change or a node
    /// failure; 0 means unlimited.
    pub move_mib_per_s: u64,
    /// The interval between replica checks, in seconds.
    pub pass_period_s: u64,
    /// The period, in seconds, in which the node verifies the digest of every block once.
    pub scrub_period_s: u64,
}

impl StorageConfig {
    /// Returns the pace of background work for these settings. A period of 0 counts as one second.
    #[must_use]
    pub fn upkeep(&self) -> MaintenanceRates {
        MaintenanceRates {
            move_bytes_per_s: self.move_mib_per_s.saturating_mul(1 << 20),
            pass_period: seconds(self.pass_period_s),
            scrub_period: seconds(self.scrub_period_s),
            ..MaintenanceRates::default()
        }
    }
}

fn seconds(count: u64) -> Duration {
    Duration::from_millis(1_000).times(count.max(1))
}

impl Default for StorageConfig {
    fn default() -> StorageConfig {
        StorageConfig {
            weight: 100,
            zone: String::new(),
            capacity_bytes: 0,
            confirm_capacity: false,
            weight_by_size: false,
            read_threads: 4,
            move_mib_per_s: 200,
            pass_period_s: 600,
            scrub_period_s: 7 * 24 * 3600,
        }
    }
}
