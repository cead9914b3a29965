//! Prints the output of commands: data on standard output, and everything else on standard error.
//!
//! Data is formatted by `human` or `json`. On a terminal, `progress` draws bars and `style` adds
//! colour, but all output is readable without colour. Writing never panics; a closed pipe ends the
//! command quietly.

pub(crate) mod human;
pub(crate) mod json;
mod notes;
pub(crate) mod progress;
mod stdout;
pub(crate) mod style;

pub(crate) use self::notes::{end_line, note, notes};
pub(crate) use self::stdout::{end_on_signals, print, print_bytes, wrote};
