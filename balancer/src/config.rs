//! A balancer's configuration: the settings of every daemon, and the `[balancer]` table.

use node::config::NodeConfig;
use node::units::duration;
use proto::time::Duration;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

use crate::logic::WORKER_TIMEOUT;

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
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct BalancerConfig {
    /// The balancer's failure zone, such as a rack or a building. Empty if there is only one zone.
    pub zone: String,
    /// How long a worker may send nothing before its tasks start again on other workers, such as
    /// `30s`. From 1 s to 10 minutes. Use the same value on all balancers.
    #[serde(deserialize_with = "worker_timeout")]
    pub worker_timeout: String,
}

impl BalancerConfig {
    /// Returns the worker timeout.
    #[must_use]
    pub fn worker_timeout(&self) -> Duration {
        duration(&self.worker_timeout).unwrap_or(WORKER_TIMEOUT)
    }
}

impl Default for BalancerConfig {
    fn default() -> BalancerConfig {
        let worker_timeout = format!("{}s", WORKER_TIMEOUT.as_millis() / 1_000);
        BalancerConfig { zone: String::new(), worker_timeout }
    }
}

fn worker_timeout<'a, D: Deserializer<'a>>(value: D) -> Result<String, D::Error> {
    let text = String::deserialize(value)?;
    let allowed = Duration::from_secs(1)..=Duration::from_secs(600);
    match duration(&text) {
        Ok(timeout) if allowed.contains(&timeout) => Ok(text),
        _ => Err(D::Error::custom("expected a duration from 1s to 10m")),
    }
}
