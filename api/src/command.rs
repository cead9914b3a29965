//! Describes a job.
//!
//! `builder.rs` collects the settings, `input.rs` those of one input, and `check.rs` turns them into a
//! draft of the client.

mod builder;
mod check;
mod input;

pub use self::builder::Command;
pub(crate) use self::builder::Identity;
pub use self::check::CheckedCommand;
pub use self::input::Input;
