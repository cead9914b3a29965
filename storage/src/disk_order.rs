//! Lists blocks in their order on the disk.
//!
//! The listing comes from the index, and not from the volumes, so that no damage can hide a block from it.

use std::collections::BTreeMap;

use proto::ids::BlockId;

use crate::logic::reads::{BlockMetadata, DiskCursor, DiskListing, DiskPlace};
use crate::reader::Reader;
use crate::volume::{BlockLocation, Entry};

/// The number of entries that are looked at while the writer waits for the index.
const ENTRIES_PER_LOCK: usize = 4096;

fn place_of(block: BlockId, entry: &Entry) -> DiskPlace {
    let volume = entry.volume;
    match entry.place {
        BlockLocation::Inline { offset } => {
            DiskPlace { volume, has_own_file: false, position: offset, block }
        }
        BlockLocation::OwnFile { folder } => {
            DiskPlace { volume, has_own_file: true, position: folder, block }
        }
    }
}

impl Reader {
    /// Lists up to `limit` blocks from `cursor` on. Does no I/O, but looks at the whole index.
    #[must_use]
    pub fn list_on_disk(&self, cursor: DiskCursor, limit: usize) -> DiskListing {
        let after = match cursor {
            DiskCursor::Start => None,
            DiskCursor::After(place) => Some(place),
            DiskCursor::Near(block) => {
                let index = self.shared.index.read();
                index.behind(Some(block)).next().map(|(block, entry)| place_of(block, entry))
            }
        };
        let mut first: BTreeMap<DiskPlace, BlockMetadata> = BTreeMap::new();
        // Once `first` is full, this place and all later ones are left to the next listing.
        let mut end = None;
        let mut last_seen = None;
        loop {
            let index = self.shared.index.read();
            let mut count = 0;
            for (block, entry) in index.behind(last_seen).take(ENTRIES_PER_LOCK) {
                last_seen = Some(block);
                count += 1;
                let place = place_of(block, entry);
                if Some(place) > after && end.is_none_or(|end| place < end) {
                    first.insert(place, BlockMetadata::new(block, entry));
                    if first.len() > limit {
                        end = first.pop_last().map(|(place, _)| place);
                    }
                }
            }
            if count < ENTRIES_PER_LOCK {
                let last = end.and(first.keys().next_back().copied());
                let held = first.into_values().collect();
                let total = index.len() as u64;
                return DiskListing { held, next: last.map(DiskCursor::After), total };
            }
        }
    }
}
