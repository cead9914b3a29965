//! An in-memory `node::files::Files` that loses unsynced data as a real disk does.
//!
//! Each file has a durable and a current content. Writes become durable with their file's
//! `sync_data`, names with their folder's `sync_dir`. A power loss keeps a prefix of each file's
//! unsynced writes, the last one possibly torn at any byte, and a prefix of each folder's unsynced
//! changes.

mod content;
mod disk;
mod operations;
mod state;
#[cfg(test)]
mod tests;

pub use disk::{FakeDisk, LostData, UnsyncedBytes};
pub use state::Syncs;
