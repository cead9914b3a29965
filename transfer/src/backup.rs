//! Makes and reads backups.
//!
//! `steps.rs` has the order of the work. `state.rs` keeps the masters' state of the newest whole backup,
//! and `dated.rs` those of the others. `archive.rs` keeps the blocks of all in packs, `files.rs` moves
//! them from and to a cluster, and `pruning.rs` deletes them. `reading.rs` needs no cluster. A `place.rs`
//! is a folder, or a `vault.rs` in S3. A restore has no cluster, so this process makes all requests itself.
//! See `docs/internals/decisions/storage/backups.md` for the reasons.

mod archive;
mod dated;
mod files;
mod place;
mod pruning;
mod reading;
mod state;
mod steps;
mod vault;

pub use self::dated::{Choice, Dated};
pub use self::files::Tally;
pub use self::place::Address;
pub use self::reading::BlockReader;
pub use self::state::{Condition, SavedState, Written};
pub use self::steps::{FileOptions, Progress, Saved, refill};
pub use crate::patience::interrupt;
