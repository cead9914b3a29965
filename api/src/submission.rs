//! Turns a command into a job, in five steps. Each takes what the one before it has returned.
//!
//! | Step | Does | Returns |
//! | --- | --- | --- |
//! | `read` | reads the script's flags, and makes the rows | `ReadCommand` |
//! | `resolve` | finds the jobs that it names | `ResolvedCommand` |
//! | `plan` | reads the rows, and checks all | `CheckedCommand` |
//! | `store` | imports and uploads its files | `StoredCommand` |
//! | `send` | has the masters accept it, or reuses a job | `Job` |
//!
//! `flow` takes several commands through these, and `dry_run` stops before anything is changed.

mod dependencies;
mod dry_run;
mod flow;
mod inputs;
mod job_plan;
mod left_out;
mod notes;
mod old_outputs;
mod placeholders;
mod plan;
mod preview;
mod program;
mod read;
mod repair;
mod resolve;
mod retry;
mod row_files;
mod rows;
mod send;
mod shell_notes;
mod store;
mod upload;

pub use self::flow::Flow;
pub(crate) use self::inputs::Cell;
pub use self::plan::CheckedCommand;
pub use self::retry::Retry;
pub(crate) use self::row_files::{check_local, existing, stored, stored_cell};
