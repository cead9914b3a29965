//! Reads and prints the small values of registers and keys.

use std::ffi::OsStr;
use std::io::{IsTerminal, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use terminal::failure::{Context, Failure};
use terminal::output;

/// The limit of a value's length.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Capacity {
    /// The kind of place that stores it, for error messages.
    pub(crate) place: &'static str,
    pub(crate) limit: usize,
}

/// Returns the value from `file`, from standard input if `value` is `-`, or else `value` itself.
pub(crate) fn read(
    value: Option<&OsStr>,
    file: Option<&Path>,
    capacity: Capacity,
) -> Result<Vec<u8>, Failure> {
    match (file, value.unwrap_or_default().as_bytes()) {
        (Some(path), _) => {
            let name = path.display().to_string();
            let opened = std::fs::File::open(path);
            let opened = opened.map_err(|error| Failure::usage(format!("open {name}: {error}")))?;
            limited(opened, &name, capacity)
        }
        (None, b"-") => limited(std::io::stdin().lock(), "standard input", capacity),
        (None, value) => limited(value, "the value", capacity),
    }
}

/// Reads all of `source`. Fails as soon as it exceeds the limit.
fn limited(
    source: impl Read,
    name: &str,
    Capacity { place, limit }: Capacity,
) -> Result<Vec<u8>, Failure> {
    let mut value = Vec::new();
    source.take(limit as u64 + 1).read_to_end(&mut value).context(|| format!("read {name}"))?;
    if value.len() > limit {
        let text = format!("{name} is too long: a {place} holds at most {limit} bytes");
        let hint =
            format!("store it as a file (remuda put) and write the file:UUID to the {place}");
        return Err(Failure::usage(text).hint(hint));
    }
    Ok(value)
}

/// Prints the raw value, so that it can be redirected to a file.
pub(crate) fn print(value: &[u8]) -> Result<(), Failure> {
    output::print_bytes(value)?;
    let ends_line = value.last().is_none_or(|last| *last == b'\n');
    // Start the shell prompt on a new line.
    if std::io::stdout().is_terminal() && !ends_line { output::print("\n") } else { Ok(()) }
}

/// Formats a value on one line: as text if it is UTF-8 without control characters, otherwise in
/// hexadecimal.
pub(crate) fn line(value: &[u8]) -> String {
    match std::str::from_utf8(value) {
        Ok(text) if !text.chars().any(char::is_control) => text.to_owned(),
        _ => format!("0x{}", node::text::hex(value)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_shown_as_text_if_they_are_printable() {
        assert_eq!(line(b"half done"), "half done");
        assert_eq!(line("größer".as_bytes()), "größer");
        assert_eq!(line(b"two\nlines"), "0x74776f0a6c696e6573");
        assert_eq!((line(&[0xff, 1]), line(b"")), ("0xff01".to_owned(), String::new()));
    }

    #[test]
    fn input_past_the_limit_is_refused_without_reading_it_all() {
        let capacity = Capacity { place: "register", limit: 9 };
        assert_eq!(limited(&[1; 9][..], "it", capacity).unwrap().len(), 9);
        assert!(limited(std::io::repeat(1), "it", capacity).is_err());
    }
}
