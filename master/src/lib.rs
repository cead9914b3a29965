//! The masters, a Raft group that is the only source of truth for jobs, results, names, membership
//! and leases.
//!
//! [`logic`] makes all decisions. `service.rs` is the event loop. The `consensus` crate keeps the log
//! on disk.

pub mod backup_file;
pub mod config;
mod error;
pub mod founding;
pub mod logic;
mod service;
mod setup;

pub use crate::error::MasterError;
pub use crate::service::run;
pub use crate::setup::{
    RestoreKind, Restored, init, init_closed, init_local, join, restore, restore_for_reading,
};
pub use config::Config;
