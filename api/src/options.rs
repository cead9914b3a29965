//! The plain options of a job: those that name no local file and no other job.
//!
//! Each has one entry in `declarations.rs`. All front ends read that table.
//!
//! - `kind.rs` parses and shows the values.
//! - `settings.rs` holds the options that are set, and stores them in a description.
//! - `arguments.rs` makes flags of them, `methods.rs` methods, `json.rs` fields, and `python.rs` keywords.

mod arguments;
mod declarations;
mod json;
mod kind;
#[cfg(test)]
mod python;
mod settings;

pub(crate) use self::declarations::{DECLARATIONS, FILES, ORDER, TASKS, all_methods};
pub use self::json::checked;
pub use self::settings::{Limits, Settings};
