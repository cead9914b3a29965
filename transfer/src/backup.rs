//! Makes and reads backups.
//!
//! `steps.rs` has the order of the work, and `state.rs` keeps the masters' state.
//! `vault.rs` encrypts what goes to S3. `archive.rs` keeps blocks in packs, in a folder or a vault, and
//! `files.rs` moves them from and to a cluster. A restore has no cluster, so this process makes all
//! requests itself. See `docs/internals/decisions/storage/backups.md` for the reasons.

mod archive;
mod files;
mod place;
mod state;
mod steps;
mod vault;

pub use self::files::Tally;
pub use self::state::{Address, SavedState, Written};
pub use self::steps::{Progress, refill};
