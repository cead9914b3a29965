//! The masters, a Raft group that is the only source of truth for jobs, results, names, membership
//! and leases.
//!
//! [`logic`] makes all decisions. `logic/cluster.rs` is the replicated state, which only the
//! commands in `logic/commands.rs` change, in log order. `logic/mod.rs` adds the state that is
//! local to one process. `service.rs` is the event loop. The `consensus` crate keeps the log on
//! disk.

pub mod backup_file;
pub mod config;
mod error;
pub mod logic;
mod service;
mod setup;

pub use crate::error::MasterError;
pub use crate::service::run;
pub use crate::setup::{init, init_closed, init_local, join, restore};
pub use config::Config;
