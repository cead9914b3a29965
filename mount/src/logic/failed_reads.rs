//! Counts the reads that failed through no fault of their reader.

use std::iter::Sum;
use std::ops::{Add, Sub};

/// The failed reads of some inputs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FailedReads {
    /// The reads that may succeed in another attempt.
    pub retryable: u64,
    /// The reads of data that storage lacks, or that does not match its reference.
    pub lasting: u64,
}

impl FailedReads {
    pub const RETRYABLE: FailedReads = FailedReads { retryable: 1, lasting: 0 };
    pub const LASTING: FailedReads = FailedReads { retryable: 0, lasting: 1 };

    /// Returns true if an attempt that ran during these reads must not count. A success may have
    /// ignored the error. After a failure, another attempt helps only if the data can be had.
    #[must_use]
    pub fn spoil(self, is_success: bool) -> bool {
        self.retryable > 0 || is_success && self.lasting > 0
    }
}

impl Add for FailedReads {
    type Output = FailedReads;

    fn add(self, other: FailedReads) -> FailedReads {
        FailedReads {
            retryable: self.retryable + other.retryable,
            lasting: self.lasting + other.lasting,
        }
    }
}

impl Sub for FailedReads {
    type Output = FailedReads;

    /// A count that has fallen belongs to a new mount, so it shows a failure too.
    fn sub(self, before: FailedReads) -> FailedReads {
        FailedReads {
            retryable: self.retryable.abs_diff(before.retryable),
            lasting: self.lasting.abs_diff(before.lasting),
        }
    }
}

impl Sum for FailedReads {
    fn sum<I: Iterator<Item = FailedReads>>(all: I) -> FailedReads {
        all.fold(FailedReads::default(), Add::add)
    }
}
