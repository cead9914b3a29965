//! Prints the output of commands: data on standard output, and everything else on standard error.
//!
//! Data is formatted by `human` or `json`. On a terminal, `progress` draws bars and `style` adds
//! colour, but all output is readable without colour. Writing never panics; a closed pipe ends the
//! command quietly.

pub(crate) mod human;
pub(crate) mod json;
pub(crate) mod progress;
pub(crate) mod style;

use std::io::Write;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::failure::Failure;

static IS_LINE_OPEN: AtomicBool = AtomicBool::new(false);

/// Writes text to standard output and flushes it.
pub(crate) fn print(text: &str) -> Result<(), Failure> {
    print_bytes(text.as_bytes())
}

/// Writes bytes to standard output and flushes them.
pub(crate) fn print_bytes(bytes: &[u8]) -> Result<(), Failure> {
    let mut stdout = std::io::stdout().lock();
    stdout
        .write_all(bytes)
        .and_then(|()| stdout.flush())
        .map_err(|error| Failure::output(&error))?;
    wrote(style::Stream::Output, bytes);
    Ok(())
}

/// Records if these bytes leave an unfinished line on the stream that receives notes.
pub(crate) fn wrote(stream: style::Stream, bytes: &[u8]) {
    static IS_ONE_PLACE: LazyLock<bool> = LazyLock::new(|| {
        let place = |stream| rustix::fs::fstat(stream).map(|it| (it.st_dev, it.st_ino));
        place(rustix::stdio::stdout()) == place(rustix::stdio::stderr())
    });
    if let Some(last) =
        bytes.last().filter(|_| matches!(stream, style::Stream::Error) || *IS_ONE_PLACE)
    {
        IS_LINE_OPEN.store(*last != b'\n', Ordering::Relaxed);
    }
}

/// Terminates an unfinished line of task output, so that Remuda's messages start on a new line.
pub(crate) fn end_line() {
    if IS_LINE_OPEN.swap(false, Ordering::Relaxed) {
        // Ignore a closed standard error.
        let _ = writeln!(std::io::stderr());
    }
}

/// Prints a note on standard error.
pub(crate) fn note(text: &str) {
    end_line();
    // Ignore a closed standard error.
    let label = style::Stream::Error.paint(style::note(), "note:");
    let _ = writeln!(std::io::stderr(), "{label} {text}");
}
