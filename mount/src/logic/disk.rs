//! The index of the disk cache: which file holds each block, and which files to evict.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::ids::BlockId;
use proto::status::BlockKind;

use super::lru::Lru;

/// The allocation unit to which file sizes are rounded up.
const DISK_UNIT: u64 = 4_096;

/// The largest block that shares a cache file with others from the same fetch, so that a tree of
/// small files needs few cache files.
///
/// The limit is low because a file is evicted as a whole. One fetch of such blocks is half the
/// size of the largest block.
pub(crate) const SHARED_BYTES: usize = 64 << 10;

/// A block's ID and kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BlockName {
    pub block: BlockId,
    /// True for a manifest, false for file content.
    pub is_manifest: bool,
}

impl BlockName {
    #[must_use]
    pub fn content(block: BlockId) -> BlockName {
        BlockName { block, is_manifest: false }
    }

    #[must_use]
    pub fn manifest(block: BlockId) -> BlockName {
        BlockName { block, is_manifest: true }
    }

    /// Returns the block's kind as the protocol's type.
    #[must_use]
    pub fn kind(self) -> BlockKind {
        if self.is_manifest { BlockKind::Manifest } else { BlockKind::Content }
    }
}

/// A cache file. Its blocks are stored consecutively from offset 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockFile {
    /// The file's number. Later files have higher numbers.
    pub number: u64,
    /// The blocks and their lengths.
    pub blocks: Vec<(BlockName, u64)>,
    /// The length of the whole file.
    pub length: u64,
}

impl BlockFile {
    /// Returns the file's disk usage in bytes.
    #[must_use]
    pub fn disk_bytes(&self) -> u64 {
        self.length.div_ceil(DISK_UNIT) * DISK_UNIT
    }
}

/// The location of a cached block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CacheLocation {
    /// The number of the file.
    pub file: u64,
    /// The block's offset in the file.
    pub offset: u64,
    /// The block's length.
    pub length: u64,
    /// The checksum of each chunk, once this process has checked the block's digest.
    pub checksums: Option<Arc<[u32]>>,
}

/// All cache files and their blocks. Files are evicted whole, least recently used first.
#[derive(Debug)]
pub struct DiskIndex {
    files: Lru<u64, Vec<BlockName>>,
    places: BTreeMap<BlockName, CacheLocation>,
}

impl DiskIndex {
    /// Creates an empty index with room for `limit` bytes.
    #[must_use]
    pub fn new(limit: u64) -> DiskIndex {
        DiskIndex { files: Lru::new(limit), places: BTreeMap::new() }
    }

    /// Returns the disk usage of all files in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.files.bytes()
    }

    /// Returns the limit on disk usage in bytes.
    #[must_use]
    pub fn limit(&self) -> u64 {
        self.files.limit()
    }

    /// Returns a block's location without marking its file as used.
    #[must_use]
    pub fn peek(&self, name: BlockName) -> Option<CacheLocation> {
        self.places.get(&name).cloned()
    }

    /// Returns a block's location and marks its file as used.
    pub fn get(&mut self, name: BlockName) -> Option<CacheLocation> {
        let place = self.peek(name)?;
        self.files.get(&place.file);
        Some(place)
    }

    /// Keeps the checksums of a block whose digest is right. They hold for any copy of the block.
    pub fn verified(&mut self, name: BlockName, checksums: Arc<[u32]>) {
        if let Some(kept) = self.places.get_mut(&name) {
            kept.checksums = Some(checksums);
        }
    }

    /// Adds a file and returns the numbers of the files evicted for it.
    pub fn insert(&mut self, file: &BlockFile) -> Vec<u64> {
        let mut offset = 0;
        for &(name, length) in &file.blocks {
            self.places
                .insert(name, CacheLocation { file: file.number, offset, length, checksums: None });
            offset += length;
        }
        let names = file.blocks.iter().map(|(name, _)| *name).collect();
        let gone = self.files.insert(file.number, names, file.disk_bytes());
        self.remove_locations(gone)
    }

    /// Evicts files until they use at most `bytes`, and returns their numbers.
    pub fn shrink_to(&mut self, bytes: u64) -> Vec<u64> {
        let gone = self.files.shrink_to(bytes);
        self.remove_locations(gone)
    }

    /// Evicts one file. Returns its number if it was there.
    pub fn remove(&mut self, file: u64) -> Vec<u64> {
        let gone = self.files.remove(&file).map(|names| (file, names));
        self.remove_locations(Vec::from_iter(gone))
    }

    /// Removes a block that is unreadable at `place`. Returns its file's number if no block remains
    /// in the file.
    pub fn forget(&mut self, name: BlockName, place: &CacheLocation) -> Option<u64> {
        if self.peek(name)?.file == place.file {
            self.places.remove(&name);
        }
        let is_there = |name: &BlockName| self.peek(*name).is_some_and(|it| it.file == place.file);
        if self.files.peek(&place.file)?.iter().any(is_there) {
            return None;
        }
        self.files.remove(&place.file).map(|_| place.file)
    }

    fn remove_locations(&mut self, files: Vec<(u64, Vec<BlockName>)>) -> Vec<u64> {
        for (file, names) in &files {
            for name in names {
                // A later file may hold the block too.
                if self.peek(*name).is_some_and(|place| place.file == *file) {
                    self.places.remove(name);
                }
            }
        }
        files.into_iter().map(|(file, _)| file).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(number: u128) -> BlockName {
        BlockName::content(BlockId(number))
    }

    fn file(number: u64, blocks: &[u128]) -> BlockFile {
        let blocks = blocks.iter().map(|block| (name(*block), 1_000)).collect();
        BlockFile { number, blocks, length: DISK_UNIT }
    }

    #[test]
    fn evicting_a_file_keeps_blocks_that_another_file_holds() {
        let mut index = DiskIndex::new(2 * DISK_UNIT);
        assert!(index.insert(&file(1, &[1, 2])).is_empty());
        assert!(index.insert(&file(2, &[2, 3])).is_empty());
        let second = CacheLocation { file: 2, offset: 0, length: 1_000, checksums: None };
        assert_eq!(index.get(name(2)), Some(second.clone()));
        assert_eq!(index.get(name(3)), Some(CacheLocation { offset: 1_000, ..second.clone() }));
        assert_eq!(index.insert(&file(3, &[4])), [1], "2 was read since");
        assert_eq!((index.peek(name(1)), index.peek(name(2))), (None, Some(second)));
        assert_eq!((index.shrink_to(DISK_UNIT), index.bytes()), (vec![2], DISK_UNIT));
        assert_eq!(index.peek(name(2)), None);
    }

    #[test]
    fn a_file_is_removed_with_its_last_block() {
        let mut index = DiskIndex::new(2 * DISK_UNIT);
        index.insert(&file(1, &[1, 2]));
        let places = [1, 2].map(|number| index.peek(name(number)).unwrap());
        index.verified(name(2), [7].into());
        assert!(index.peek(name(2)).unwrap().checksums.is_some());
        assert_eq!(index.forget(name(1), &places[0]), None);
        assert_eq!(index.forget(name(1), &places[0]), None, "somebody else noticed it too");
        assert_eq!(index.forget(name(2), &places[1]), Some(1));
        assert_eq!((index.bytes(), index.peek(name(2))), (0, None));
    }
}
