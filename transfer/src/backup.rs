//! The places of backups, and the stored files in them.
//!
//! `vault.rs` encrypts what goes to S3. `archive.rs` keeps blocks in packs, in a folder or a vault, and
//! `files.rs` moves them from and to a cluster. A restore has no cluster, so this process makes all
//! requests itself. See `docs/decisions/storage/backups.md` for the reasons.

mod archive;
mod files;
mod place;
mod vault;

pub use self::archive::Archive;
pub use self::files::{Copied, Tally};
pub use self::place::Place;
pub use self::vault::{Files, Vault};
