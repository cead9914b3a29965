//! Loads settings from four layers: defaults < file < environment < flags.
//!
//! A tier's settings are a struct with two tables, each `#[serde(deny_unknown_fields)]`: `node`
//! ([`NodeConfig`]) and one named after the tier. The key `slots` of table `worker` is `[worker]
//! slots = 8` in the file and `REMUDA_WORKER_SLOTS=8` in the environment; the tier chooses the
//! flag. Invalid settings are never ignored: the error gives the origin, the key and the allowed
//! values.
//!
//! `layers` merges the values and feeds them to serde. `error`
//! words the messages, with suggestions from `nearest`. `check` lists all errors of a file.

mod check;
mod error;
mod layers;
mod load;
mod nearest;
mod node_config;
mod origin;
#[cfg(test)]
mod tests;

pub use self::check::{check, check_flat};
pub use self::error::ConfigError;
pub use self::load::{Loaded, Override, environment, load};
pub use self::nearest::nearest;
pub use self::node_config::{NodeConfig, check_address};
pub use self::origin::Origin;
