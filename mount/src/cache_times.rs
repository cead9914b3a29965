//! The times for which the kernel may cache entries and attributes.

use std::time::Duration;

/// The time for which the kernel caches immutable entries: a year, effectively forever.
pub(crate) const UNCHANGING: Duration = Duration::from_secs(365 * 24 * 3_600);

/// The time for which the kernel caches entries that can change.
pub(crate) const CHANGING: Duration = Duration::from_secs(1);
