//! A balancer's configuration: the settings of every daemon, and the `[balancer]` table.

use node::config::NodeConfig;
use serde::{Deserialize, Serialize};

/// All settings of a balancer.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The `[node]` table.
    pub node: NodeConfig,
    /// The `[balancer]` table.
    #[serde(default)]
    pub balancer: BalancerConfig,
}

/// The `[balancer]` table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct BalancerConfig {
    /// The balancer's failure zone, such as a rack or a building. Empty if there is only one zone.
    pub zone: String,
}
