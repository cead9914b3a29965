//! Prints the output of commands: data on standard output, and everything else on standard error.
//!
//! Data is formatted by `human` or `json`. On a terminal, `progress` draws bars and `style` adds
//! colour, but all output is readable without colour. Writing never panics; a closed pipe ends the
//! command quietly.

pub mod human;
pub mod json;
mod notes;
pub mod progress;
mod stdout;
pub mod style;

pub use self::notes::{all_notes, end_line, essential_note, note, notes};
pub use self::stdout::{end_on_signals, print, print_bytes, wrote};
