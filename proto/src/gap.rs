//! The line that stands in a stream for its dropped middle.

use crate::limits::STREAM_BYTES;

/// The size of the head and of the tail that stay of a long stream.
pub const END_BYTES: u64 = STREAM_BYTES / 2;

const BEFORE: &str = "\n[remuda: ";
const AFTER: &str = " bytes are missing here]\n";

#[must_use]
pub fn line(missing_bytes: u64) -> String {
    format!("{BEFORE}{missing_bytes}{AFTER}")
}

/// Returns the missing bytes, if `bytes` begin with such a line.
#[must_use]
pub fn read(bytes: &[u8]) -> Option<u64> {
    let rest = bytes.strip_prefix(BEFORE.as_bytes())?;
    let (digits, rest) = rest.split_at(rest.iter().take_while(|it| it.is_ascii_digit()).count());
    rest.strip_prefix(AFTER.as_bytes())?;
    str::from_utf8(digits).ok()?.parse().ok()
}
