//! The masters, a Raft group that is the only source of truth for jobs, results, names, membership
//! and leases.
//!
//! [`logic`] makes all decisions. `logic/cluster.rs` is the replicated state, which only the
//! commands in `logic/commands.rs` change, in log order. `logic/mod.rs` adds the state that is
//! local to one process. `service.rs` is the event loop. The `consensus` crate keeps the log on
//! disk.

pub mod config;
pub mod logic;
mod service;

pub use config::Config;
pub use service::{MasterError, init, join, run};
