//! Writes notes to standard error, each on a line of its own.

use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};

use client::{Code, Notes};

use super::style;

pub(super) static IS_LINE_OPEN: AtomicBool = AtomicBool::new(false);

/// Terminates an unfinished line of task output, so that Remuda's messages start on a new line.
pub fn end_line() {
    if IS_LINE_OPEN.swap(false, Ordering::Relaxed) {
        // Ignore a closed standard error.
        let _ = writeln!(std::io::stderr());
    }
}

/// Prints a note on standard error, unless the user has silenced it.
pub fn note(code: Code, text: &str) {
    if !code.is_silenced() {
        essential_note(&format!("[{}] {text}", code.name()));
    }
}

/// Prints a line without which a command cannot be used, such as a question. Nothing silences it.
pub fn essential_note(text: &str) {
    end_line();
    // Ignore a closed standard error.
    let label = style::Stream::Error.paint(style::note(), "note:");
    let _ = writeln!(std::io::stderr(), "{label} {text}");
}

pub fn notes(code: Code, texts: impl IntoIterator<Item: AsRef<str>>) {
    texts.into_iter().for_each(|text| note(code, text.as_ref()));
}

pub fn all_notes(notes: &Notes) {
    notes.coded().for_each(|(code, text)| note(code, text));
}
