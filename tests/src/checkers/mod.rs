//! Checkers for the guarantees that must hold in every simulated run, under any fault.
//!
//! The world passes its observations to each checker, which returns a `Violation` with the broken
//! guarantee and the evidence. `history` and `leaders` check consensus, `transfers` the bank,
//! `jobs`, `dispatches` and `order` the execution of jobs, `blocks` storage, and `linear` the registers.

pub(crate) mod blocks;
pub(crate) mod dispatches;
pub(crate) mod history;
pub(crate) mod jobs;
pub(crate) mod leaders;
pub mod linear;
pub(crate) mod order;
pub(crate) mod transfers;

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
