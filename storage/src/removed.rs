//! Tracks removed volumes, so that recovery can distinguish them from lost ones.
//!
//! A removed volume leaves an empty marker file, which needs no disk space. Once there are many
//! markers, a single list of their numbers replaces them.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

use node::files::{read_all, replace};

use crate::reader::Shared;

/// The number of marker files at which the list replaces them (an estimate).
const MARKERS: usize = 64;

const MAGIC: [u8; 8] = *b"RmdGone\x01";

/// The numbers of removed volumes.
#[derive(Debug, Default)]
pub(crate) struct Removed {
    /// The first and last number of each range in the list file.
    ranges: BTreeMap<u32, u32>,
    /// The volumes that have a marker file.
    markers: Vec<u32>,
    /// True if the list file is damaged, so that lost volumes cannot be detected.
    is_damaged: bool,
}

impl Removed {
    /// Reads the list file.
    ///
    /// # Errors
    /// Fails on an I/O error. A missing file is not an error.
    pub(crate) fn read(shared: &Shared) -> io::Result<Removed> {
        match read_all(&*shared.files, &shared.removed_path()) {
            Ok(bytes) => Ok(match decode(&bytes) {
                Some(ranges) => Removed { ranges, ..Removed::default() },
                None => Removed { is_damaged: true, ..Removed::default() },
            }),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Removed::default()),
            Err(error) => Err(error),
        }
    }

    /// Returns true if the list file is damaged.
    pub(crate) fn is_damaged(&self) -> bool {
        self.is_damaged
    }

    /// Returns the first number in `from..to` that is not listed as removed.
    pub(crate) fn first_missing(&self, from: u32, to: u32) -> Option<u32> {
        let mut at = from;
        while at < to && !self.is_damaged {
            match self.ranges.range(..=at).next_back() {
                Some((_, &last)) if last >= at => at = last.checked_add(1)?,
                _ => return Some(at),
            }
        }
        None
    }

    /// Records that a volume has become an empty marker file.
    pub(crate) fn mark(&mut self, volume: u32) {
        self.markers.push(volume);
    }

    /// Replaces the marker files with the list, if there are many.
    pub(crate) fn tidy(&mut self, shared: &Shared) {
        // A damaged list cannot be replaced, because its content is unknown.
        if self.markers.len() < MARKERS || self.is_damaged {
            return;
        }
        let mut ranges = self.ranges.clone();
        for &volume in &self.markers {
            add(&mut ranges, volume);
        }
        if let Err(error) = replace(&*shared.files, &shared.removed_path(), &encode(&ranges)) {
            tracing::warn!(%error, "the list of removed volumes cannot be written");
            return;
        }
        self.ranges = ranges;
        for volume in self.markers.drain(..) {
            // A leftover marker only duplicates the list.
            let _ = shared.files.remove(&shared.volume_path(volume));
        }
    }
}

fn add(ranges: &mut BTreeMap<u32, u32>, volume: u32) {
    let mut first = volume;
    let mut last = volume;
    if let Some((&before, &end)) = ranges.range(..=volume).next_back() {
        if end >= volume {
            return;
        }
        if end + 1 == volume {
            first = before;
        }
    }
    if let Some(end) = volume.checked_add(1).and_then(|next| ranges.remove(&next)) {
        last = end;
    }
    ranges.insert(first, last);
}

fn encode(ranges: &BTreeMap<u32, u32>) -> Vec<u8> {
    let words = ranges.iter().flat_map(|(first, last)| [*first, *last]);
    let body: Vec<u8> = words.flat_map(u32::to_le_bytes).collect();
    let checksum = crc32c::crc32c(&body).to_le_bytes();
    [&MAGIC[..], &checksum[..], &body[..]].concat()
}

fn decode(bytes: &[u8]) -> Option<BTreeMap<u32, u32>> {
    let (checksum, body) = bytes.strip_prefix(&MAGIC)?.split_first_chunk::<4>()?;
    if u32::from_le_bytes(*checksum) != crc32c::crc32c(body) {
        return None;
    }
    let (words, rest) = body.as_chunks::<4>();
    let (pairs, odd) = words.as_chunks::<2>();
    let is_whole = rest.is_empty() && odd.is_empty();
    let ranges =
        pairs.iter().map(|[first, last]| (u32::from_le_bytes(*first), u32::from_le_bytes(*last)));
    is_whole.then(|| ranges.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_merged_into_ranges_and_gaps_are_found() {
        let mut ranges = BTreeMap::new();
        for volume in [3, 1, 2, 9, 7, 8, 2, u32::MAX] {
            add(&mut ranges, volume);
        }
        assert_eq!(ranges, [(1, 3), (7, 9), (u32::MAX, u32::MAX)].into());
        let decoded = decode(&encode(&ranges)).unwrap();
        assert_eq!(decoded, ranges);
        let removed = Removed { ranges, ..Removed::default() };
        assert_eq!(removed.first_missing(0, 5), Some(0));
        assert_eq!(removed.first_missing(1, 4), None);
        assert_eq!(removed.first_missing(2, 7), Some(4));
        assert_eq!(removed.first_missing(7, 10), None);
    }

    #[test]
    fn a_damaged_list_is_rejected() {
        let bytes = encode(&[(1, 3), (7, 9)].into());
        for at in 0..bytes.len() {
            let mut bytes = bytes.clone();
            bytes[at] ^= 1;
            assert_eq!(decode(&bytes), None, "byte {at}");
        }
        assert_eq!(decode(&bytes[..bytes.len() - 4]), None);
        assert_eq!(decode(b""), None);
    }
}
