//! The configuration of a master: the settings common to all daemons, and the `[master]` table.

use std::path::PathBuf;

use node::config::NodeConfig;
use proto::time::Duration;
use serde::{Deserialize, Serialize};

/// All settings of a master.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The `[node]` table. Its `masters` are the addresses through which a new master joins. The
    /// list is empty for the master that `remuda cluster init` created.
    pub node: NodeConfig,
    /// The `[master]` table.
    #[serde(default)]
    pub master: MasterConfig,
}

/// The `[master]` table.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct MasterConfig {
    /// The failure zone, such as a rack or a building. Empty if the cluster has only one.
    pub zone: String,
    /// The number of applied log bytes after which the master takes a snapshot and truncates the
    /// log.
    pub snapshot_bytes: u64,
    /// The number of seconds that a storage node may be unresponsive before the leader removes it
    /// from the ring and its blocks are copied from the other replicas. At least 2. Use the same
    /// value on all masters, because only the leader's value counts.
    pub repair_grace_s: u64,
    /// The number of seconds after which writes go on with the replicas that can be had, or 0 for
    /// never. Use the same value on all masters.
    pub fewer_replicas_after_s: u32,
    /// The file with the keys that `remuda cluster keys` has drawn. With it, masters with empty
    /// folders found the cluster or join it by themselves.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub founders: Option<PathBuf>,
}

/// The lower limit of `repair_grace_s`.
const REPAIR_GRACE_MIN_S: u64 = 2;

impl MasterConfig {
    /// Returns how long writes wait for a missing replica, or `None` if they must have all.
    #[must_use]
    pub fn fewer_replicas_after(&self) -> Option<Duration> {
        Some(self.fewer_replicas_after_s.into()).filter(|it| *it > 0).map(Duration::from_secs)
    }

    /// Returns how long a storage node may be unresponsive before it is removed from the ring.
    #[must_use]
    pub fn repair_grace(&self) -> Duration {
        Duration::from_secs(self.repair_grace_s.max(REPAIR_GRACE_MIN_S))
    }
}

impl Default for MasterConfig {
    fn default() -> MasterConfig {
        MasterConfig {
            zone: String::new(),
            snapshot_bytes: 64 << 20,
            repair_grace_s: 300,
            fewer_replicas_after_s: 10,
            founders: None,
        }
    }
}
