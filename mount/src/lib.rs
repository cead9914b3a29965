//! A read-only FUSE view of the cluster's files, fetched block by block on demand.
//!
//! The mount has `files/<uuid>`, `names/<name>/…` and `jobs/<job>/inputs/NAME/…`. `trees` leads to
//! the same content, mounted as kernel file systems.
//!
//! - [`Mount`] owns a mount from start to end. `fuse_session` runs a FUSE connection, and
//!   `mounting` makes the system calls.
//! - A request passes from `fuse` to `view` (paths), `files` (trees and byte ranges) and `blocks`.
//!   Blocks come from `cache` (the local disk) or `remote_store` (the cluster).
//! - [`logic`] has the parts without I/O: inode lifetimes, the layout of a job's folder, read-ahead
//!   and eviction.
//! - [`Images`] serves trees as image files on its own connection, and `erofs` mounts them.
//! - [`Overlay`] lets a task write over its inputs.
//! - [`mirror`] shows a task of `remuda run` the files of its caller.
//! - [`Watchdog`] aborts the connections of a frozen process.
//!
//! Unlike a daemon, a mount has no single event loop. Several threads receive kernel requests,
//! answer from the caches and pass the rest to other threads. A request that waits for the cluster
//! therefore never delays a cached one. No other crate depends on `fuser`.

mod aliases;
mod blocks;
mod cache;
mod cache_access;
mod cache_times;
mod counters;
mod erofs;
mod error;
mod files;
mod fuse;
mod fuse_session;
mod images;
pub mod logic;
pub mod mirror;
mod mount;
mod mounting;
mod overlay;
mod refusal;
mod remote_store;
mod requester;
mod result_trees;
mod sharing;
mod stalls;
mod thread_pool;
mod view;
mod watchdog;

pub use crate::aliases::{Aliases, Original};
pub use crate::cache::CacheError;
pub use crate::cache_access::CacheAccess;
pub use crate::counters::MountCounters;
pub use crate::error::MountError;
pub use crate::images::{ImageMountError, Images, ImagesError, TREES, clean_trees};
pub use crate::logic::failed_reads::FailedReads;
pub use crate::logic::inputs::{InvalidInput, ResolvedInput};
pub use crate::logic::tree::FileOwner;
pub use crate::mount::{Mount, MountConfig, THREADS};
pub use crate::mounting::{MountingError, clean};
pub use crate::overlay::{Overlay, clean_overlays};
pub use crate::requester::TaskReads;
pub use crate::result_trees::ResultTrees;
pub use crate::sharing::Sharing;
pub use crate::stalls::is_any_stalled;
pub use crate::watchdog::{WATCHDOG, Watchdog, watchdog_main};
