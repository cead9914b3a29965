//! Lays out the file content of an image.
//!
//! Equal content is placed once. Small files are consecutive on the primary device, and large files
//! are on the second device.

use std::collections::BTreeMap;
use std::ops::Range;

use proto::ids::FileId;

use super::format::{BLOCK_BYTES, BLOCKS_PER_LARGE_PAGE};
use super::{BIG_FILE_BYTES, ImageError};

/// One of the two files of an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Device {
    /// Metadata and small files.
    Primary,
    /// Files of at least [`BIG_FILE_BYTES`].
    Big,
}

/// A part of a file and its location in an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    /// The part's offset on the device.
    pub at: u64,
    pub file: FileId,
    /// The length of the whole file.
    pub length: u64,
    /// The part's byte range within the file.
    pub within: Range<u64>,
}

#[derive(Clone, Copy, Debug)]
struct Extent {
    file: FileId,
    length: u64,
    /// The first block.
    block: u32,
}

impl Extent {
    fn at(&self) -> u64 {
        u64::from(self.block) * BLOCK_BYTES
    }
}

/// The extents of all files, sorted by location and not overlapping.
#[derive(Debug, Default)]
pub struct Content {
    small: Vec<Extent>,
    big: Vec<Extent>,
}

impl Content {
    fn extents(&self, device: Device) -> &[Extent] {
        match device {
            Device::Primary => &self.small,
            Device::Big => &self.big,
        }
    }

    /// Returns the end of the last file, rounded up to a block, or 0 if there is none.
    #[must_use]
    pub fn end(&self, device: Device) -> u64 {
        let last = self.extents(device).last();
        last.map_or(0, |last| last.at() + last.length.next_multiple_of(BLOCK_BYTES))
    }

    /// Returns the pieces in `range`, in order.
    pub fn pieces(&self, device: Device, range: Range<u64>) -> impl Iterator<Item = Piece> {
        let extents = self.extents(device);
        let behind = extents.partition_point(|extent| extent.at() <= range.start);
        let from = extents.get(behind.saturating_sub(1)..).unwrap_or_default();
        let Range { start, end } = range;
        from.iter().take_while(move |extent| extent.at() < end).filter_map(move |extent| {
            let begin = start.saturating_sub(extent.at());
            let within = begin..extent.length.min(end - extent.at());
            let Extent { file, length, .. } = *extent;
            let is_some = within.start < within.end;
            is_some.then(|| Piece { at: extent.at() + begin, file, length, within })
        })
    }

    /// Returns the memory usage in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        ((self.small.capacity() + self.big.capacity()) * size_of::<Extent>()) as u64
    }
}

/// An allocator of space for file content.
pub(super) struct ContentAllocator {
    content: Content,
    /// The first block of each placed file. The key includes the length: if two entries disagree on
    /// a file's length, only reads of the wrong entry should fail.
    places: BTreeMap<(FileId, u64), u32>,
    /// The first free block of each device.
    small_next: u64,
    big_next: u64,
}

impl ContentAllocator {
    /// Creates an allocator that places small files from block `first` on.
    pub(super) fn new(first: u64) -> ContentAllocator {
        ContentAllocator {
            content: Content::default(),
            places: BTreeMap::new(),
            small_next: first,
            big_next: 0,
        }
    }

    /// Places a non-empty file and returns its first block.
    pub(super) fn place(&mut self, file: FileId, length: u64) -> Result<u32, ImageError> {
        if let Some(known) = self.places.get(&(file, length)) {
            return Ok(*known);
        }
        let blocks = length.div_ceil(BLOCK_BYTES);
        let (extents, begin, end) = if length < BIG_FILE_BYTES {
            let begin = self.small_next;
            self.small_next += blocks;
            (&mut self.content.small, begin, self.small_next)
        } else {
            let begin = self.big_next.next_multiple_of(BLOCKS_PER_LARGE_PAGE);
            self.big_next = begin + blocks;
            (&mut self.content.big, begin, self.big_next)
        };
        // The second device's blocks are also numbered after those of the primary.
        let all = self.small_next.next_multiple_of(BLOCKS_PER_LARGE_PAGE) + self.big_next;
        if end.max(all) > u64::from(u32::MAX) {
            return Err(ImageError::TooMuchContent);
        }
        let block = u32::try_from(begin).map_err(|_| ImageError::TooMuchContent)?;
        extents.push(Extent { file, length, block });
        self.places.insert((file, length), block);
        Ok(block)
    }

    pub(super) fn finish(mut self) -> Content {
        self.content.small.shrink_to_fit();
        self.content.big.shrink_to_fit();
        self.content
    }
}
