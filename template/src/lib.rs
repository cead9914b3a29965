//! What a user's command, path or pattern means for one row. Clients and workers share it, and it does no I/O.
//!
//! A [`Slot`] is a text in braces at its place in a command. It knows how a value must be quoted there, by what
//! [`shell`] has found out, and whether an unknown name is a mistake. `run`, `submit` and flows all fill those.

pub mod command;
mod part;
pub mod pattern;
pub mod placeholders;
pub mod shell;
mod slot;
mod values;

pub use crate::part::Part;
pub use crate::slot::{Slot, Slots};
pub use crate::values::{PlaceholderValues, substitute};
