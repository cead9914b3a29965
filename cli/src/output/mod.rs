//! What commands print: data on standard output, for people or as JSON, and all else on standard
//! error.
//!
//! Everything can be read without colour; where there is a terminal, `style` adds some. Writing never
//! panics: a reader that goes away ends the command quietly.

pub(crate) mod human;
pub(crate) mod json;
pub(crate) mod progress;
pub(crate) mod style;

use std::io::Write;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::failure::Failure;

static IS_LINE_OPEN: AtomicBool = AtomicBool::new(false);

/// Writes data to standard output at once.
pub(crate) fn print(text: &str) -> Result<(), Failure> {
    print_bytes(text.as_bytes())
}

/// Writes data that need not be text to standard output at once.
pub(crate) fn print_bytes(bytes: &[u8]) -> Result<(), Failure> {
    let mut stdout = std::io::stdout().lock();
    stdout
        .write_all(bytes)
        .and_then(|()| stdout.flush())
        .map_err(|error| Failure::output(&error))?;
    wrote(style::Stream::Output, bytes);
    Ok(())
}

/// Remembers whether these bytes leave a line open at the place where notes go.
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

/// Ends a line that a task's output left open, so that Remuda's words begin a line of their own.
pub(crate) fn end_line() {
    if IS_LINE_OPEN.swap(false, Ordering::Relaxed) {
        // A missing reader is no reason to stop.
        let _ = writeln!(std::io::stderr());
    }
}

/// Says something on standard error that is no failure.
pub(crate) fn note(text: &str) {
    end_line();
    // Nobody who reads it is no reason to stop.
    let label = style::Stream::Error.paint(style::note(), "note:");
    let _ = writeln!(std::io::stderr(), "{label} {text}");
}
