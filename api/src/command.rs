//! Describes a job, and submits it.
//!
//! `builder.rs` collects the settings, and `input.rs` those of one input. `check.rs` turns them into a
//! draft of the client, with the warnings of `notes.rs`. `flow.rs` finds the jobs that commands name,
//! carries out their `imports.rs`, and submits them. `rows.rs` makes or takes over a table, and
//! `row_files.rs` stores the files that its rows name.

mod builder;
mod check;
mod file_patterns;
mod flow;
mod imports;
mod input;
mod kept_for_get;
mod notes;
mod row_files;
mod rows;
mod shell_notes;

pub use self::builder::Command;
pub(crate) use self::builder::{Directives, Identity, Program, Start, Tasks};
pub use self::check::CheckedCommand;
pub use self::flow::Flow;
pub use self::input::Input;
pub(crate) use self::rows::name_inputs;
