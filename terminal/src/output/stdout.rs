//! Writes to standard output. A closed pipe ends the command without an error.

use std::io::Write;
use std::sync::LazyLock;
use std::sync::atomic::Ordering;

use super::notes::IS_LINE_OPEN;
use super::style;
use crate::failure::{Context, Failure};

/// Writes text to standard output and flushes it.
pub fn print(text: &str) -> Result<(), Failure> {
    print_bytes(text.as_bytes())
}

/// Writes bytes to standard output and flushes them.
pub fn print_bytes(bytes: &[u8]) -> Result<(), Failure> {
    let mut stdout = std::io::stdout().lock();
    stdout
        .write_all(bytes)
        .and_then(|()| stdout.flush())
        .map_err(|error| Failure::output(&error))?;
    wrote(style::Stream::Output, bytes);
    Ok(())
}

/// Records if these bytes leave an unfinished line on the stream that receives notes.
pub fn wrote(stream: style::Stream, bytes: &[u8]) {
    static IS_ONE_PLACE: LazyLock<bool> = LazyLock::new(|| {
        let place = |stream| rustix::fs::fstat(stream).map(|it| (it.st_dev, it.st_ino));
        place(rustix::stdio::stdout()) == place(rustix::stdio::stderr())
    });
    if (matches!(stream, style::Stream::Error) || *IS_ONE_PLACE)
        && let Some(last) = bytes.last()
    {
        IS_LINE_OPEN.store(*last != b'\n', Ordering::Relaxed);
    }
}

/// Lets a stop signal end this process with success, between two lines of output.
pub fn end_on_signals() -> Result<(), Failure> {
    node::stop::Stop::on_signals().context(|| "watch for signals".into())?.on_request(|| {
        let _whole_lines = std::io::stdout().lock();
        std::process::exit(0);
    });
    Ok(())
}
