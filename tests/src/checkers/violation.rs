//! A broken promise, and the check that reports one.

use std::fmt;

/// A broken guarantee.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Violation {
    /// The guarantee, in words.
    pub(crate) promise: &'static str,
    /// The observation that contradicts the guarantee.
    pub(crate) seen: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.promise, self.seen)
    }
}

/// Returns a violation of `promise` unless `kept` is true.
pub(crate) fn check(
    kept: bool,
    promise: &'static str,
    seen: impl FnOnce() -> String,
) -> Result<(), Violation> {
    if kept { Ok(()) } else { Err(Violation { promise, seen: seen() }) }
}
