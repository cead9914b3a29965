//! Saves the files of a running task, and gives them to its next attempt.
//!
//! `restore.rs` fetches the last checkpoint before the task starts. `saver.rs` then starts the thread of
//! `server.rs`, `pace.rs` decides which saves are due, and `snapshot.rs` stores the files.
//! See `layout.rs` for the tree, and `docs/internals/decisions/tasks/checkpoints.md` for the reasons.

mod layout;
mod pace;
mod restore;
mod saver;
mod server;
mod snapshot;

pub(super) use self::layout::Surroundings;
pub(super) use self::restore::Resumed;
pub(super) use self::saver::Saver;
