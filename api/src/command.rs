//! Describes a job. `builder.rs` collects the settings, and `input.rs` those of one input.
//! See `submission.rs` for what becomes of it.

mod builder;
mod input;
mod methods;

pub use self::builder::Command;
pub(crate) use self::builder::{Directives, Identity, Program, Role, Start, Tasks};
pub use self::input::Input;
pub(crate) use self::input::{Braces, check_task};
