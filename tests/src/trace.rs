//! The trace of a run: one line per event, and a running hash of all events.
//!
//! The hash is always computed, and the same seed must give the same hash. Lines are printed only
//! on request. The columns are virtual time, process, kind of event and details.

use std::fmt;
use std::io::Write as _;

use proto::time::Instant;

/// The hash of a run, and optionally its printed lines.
#[derive(Debug)]
pub(crate) struct Trace {
    hash: u64,
    events: u64,
    print: Print,
}

/// Selects whether the trace is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Print {
    /// Only the hash is kept.
    Nothing,
    /// Every line goes to the standard output.
    Lines,
}

impl Trace {
    pub(crate) fn new(print: Print) -> Trace {
        Trace { hash: 0xcbf2_9ce4_8422_2325, events: 0, print }
    }

    /// Records an event. `numbers` identifies it and goes into the hash. `text` describes it and is
    /// evaluated only for printing.
    pub(crate) fn event<T: fmt::Display>(
        &mut self,
        now: Instant,
        who: &str,
        what: &'static str,
        numbers: &[u64],
        text: impl FnOnce() -> T,
    ) {
        self.events += 1;
        self.mix(now.0);
        self.mix(digest(who.as_bytes()));
        self.mix(digest(what.as_bytes()));
        for &number in numbers {
            self.mix(number);
        }
        if self.print == Print::Lines {
            // A reader that closes the pipe early (`| head`) must not fail the run.
            let now = now.to_string();
            let text = text();
            let line = writeln!(std::io::stdout(), "{now:>11} {who:<4} {what:<9} {text}");
            drop(line);
        }
    }

    fn mix(&mut self, number: u64) {
        self.hash = (self.hash.rotate_left(5) ^ number).wrapping_mul(0x517c_c1b7_2722_0a95);
    }

    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }

    pub(crate) fn events(&self) -> u64 {
        self.events
    }
}

/// Returns a fast, non-cryptographic digest for the trace and for comparing states.
pub(crate) fn digest(bytes: &[u8]) -> u64 {
    let mut hash = bytes.len() as u64;
    let mut mix = |number: u64| {
        hash = (hash.rotate_left(5) ^ number).wrapping_mul(0x517c_c1b7_2722_0a95);
    };
    let (words, rest) = bytes.as_chunks::<8>();
    for word in words {
        mix(u64::from_le_bytes(*word));
    }
    for &byte in rest {
        mix(u64::from(byte));
    }
    hash
}
