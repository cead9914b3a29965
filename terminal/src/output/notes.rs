//! Writes notes to standard error, each on a line of its own.

use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};

use super::style;

pub(super) static IS_LINE_OPEN: AtomicBool = AtomicBool::new(false);

/// Terminates an unfinished line of task output, so that Remuda's messages start on a new line.
pub fn end_line() {
    if IS_LINE_OPEN.swap(false, Ordering::Relaxed) {
        // Ignore a closed standard error.
        let _ = writeln!(std::io::stderr());
    }
}

/// Prints a note on standard error.
pub fn note(text: &str) {
    end_line();
    // Ignore a closed standard error.
    let label = style::Stream::Error.paint(style::note(), "note:");
    let _ = writeln!(std::io::stderr(), "{label} {text}");
}

/// Prints several notes.
pub fn notes(texts: impl IntoIterator<Item: AsRef<str>>) {
    texts.into_iter().for_each(|text| note(text.as_ref()));
}
