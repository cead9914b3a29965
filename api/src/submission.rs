//! Turns a command into a job, in five steps. Each takes what the one before it has returned.
//!
//! | Step | Does | Returns |
//! | --- | --- | --- |
//! | `read` | reads the script's flags, and makes the rows | `ReadCommand` |
//! | `resolve` | finds the jobs that it names | `ResolvedCommand` |
//! | `plan` | checks all, and builds the client's draft | `CheckedCommand` |
//! | `store` | imports and uploads its files | `StoredCommand` |
//! | `send` | has the masters accept it, or reuses a job | `Job` |
//!
//! `flow` takes several commands through these, and `dry_run` stops before anything is changed.

mod dependencies;
mod dry_run;
mod file_patterns;
mod flow;
mod inputs;
mod notes;
mod plan;
mod read;
mod resolve;
mod row_files;
mod rows;
mod send;
mod shell_notes;
mod store;

pub(crate) use self::dependencies::Needed;
pub use self::file_patterns::files_like;
pub(crate) use self::file_patterns::matches as matching_files;
pub use self::flow::Flow;
pub(crate) use self::inputs::{Cell, PendingSource};
pub use self::plan::CheckedCommand;
pub(crate) use self::row_files::{check_local, existing, stored, stored_cell};
pub(crate) use self::rows::name_inputs;
