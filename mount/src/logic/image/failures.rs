//! Counts the failed reads of an image that reach a reader, ignoring failed read-ahead.
//!
//! The kernel reads more than a process requests, and reports no error if that fails. It then
//! retries the part that the process waits for, as one page or as the large page that it had
//! allocated. Only the result of that retry reaches the reader.

use std::ops::Range;

use super::Device;

/// The number of failed ranges remembered, estimated at many times the kernel's outstanding
/// requests.
const RANGES: usize = 1_024;

/// The failed reads of one image.
#[derive(Debug, Default)]
pub struct Failures {
    count: u64,
    /// The failed ranges that may have been read-ahead.
    ahead: Vec<(Device, Range<u64>)>,
}

impl Failures {
    /// Returns the number of failures that reached a reader.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Records a failed read of a non-empty range. `page_bytes` is the page size. If the failure reaches a
    /// reader, `blame_reader` may count it for that one alone, and then returns true.
    pub fn note(
        &mut self,
        device: Device,
        range: Range<u64>,
        page_bytes: u64,
        blame_reader: impl FnOnce() -> bool,
    ) {
        let overlaps = |before: &Range<u64>| before.start < range.end && range.start < before.end;
        let is_again = self.ahead.iter().any(|(on, before)| *on == device && overlaps(before));
        let is_page = range.end.saturating_sub(range.start) <= page_bytes;
        if is_again || is_page {
            self.count += u64::from(!blame_reader());
            return;
        }
        if self.ahead.len() >= RANGES {
            // Count the dropped ranges as a failure: a needless task attempt is better than a
            // missed error.
            self.ahead.clear();
            self.count += 1;
        }
        self.ahead.push((device, range));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: u64 = 4_096;

    #[test]
    fn failed_read_ahead_counts_once_it_is_retried() {
        let mut failures = Failures::default();
        failures.note(Device::Primary, 0..32 * PAGE, PAGE, || false);
        assert_eq!(failures.count(), 0, "nobody may want any of it");
        failures.note(Device::Primary, 40 * PAGE..41 * PAGE, PAGE, || false);
        assert_eq!(failures.count(), 1, "a page is read for somebody");
        failures.note(Device::Primary, 8 * PAGE..16 * PAGE, PAGE, || false);
        assert_eq!(failures.count(), 2, "a large page, asked for again");
        failures.note(Device::Big, 8 * PAGE..16 * PAGE, PAGE, || false);
        assert_eq!(failures.count(), 2, "another file");
    }

    #[test]
    fn overflowing_the_remembered_ranges_counts_as_a_failure() {
        let mut failures = Failures::default();
        for number in 0..=RANGES as u64 {
            let at = number * 32 * PAGE;
            failures.note(Device::Primary, at..at + 32 * PAGE, PAGE, || false);
        }
        assert_eq!((failures.count(), failures.ahead.len()), (1, 1));
    }
}
