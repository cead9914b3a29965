//! The on-disk structures of an EROFS image.
//!
//! They follow `Documentation/filesystems/erofs.rst` and `fs/erofs/erofs_fs.h` of Linux 6.12. All
//! numbers are little-endian, and fields not set here are 0.

/// The block size in bytes, the unit of all locations.
pub const BLOCK_BYTES: u64 = 1 << BLOCK_BITS;

const BLOCK_BITS: u8 = 12;

/// The number of blocks in a large page. Data aligned to this can be mapped with large pages.
pub(super) const BLOCKS_PER_LARGE_PAGE: u64 = super::BIG_FILE_BYTES / BLOCK_BYTES;

/// The offset of the superblock. The first KiB is reserved for boot loaders.
pub(super) const SUPERBLOCK_AT: u64 = 1_024;

/// The offset of the second device's description.
pub(super) const SLOT_AT: u64 = SUPERBLOCK_AT + SUPERBLOCK_BYTES as u64;

/// The offset of the root inode. It follows the device slot even if there is no second device.
pub(super) const ROOT_AT: u64 = SLOT_AT + SLOT_BYTES as u64;

const SUPERBLOCK_BYTES: usize = 128;
const SLOT_BYTES: usize = 128;

/// The size and alignment of an inode, which therefore never spans two blocks.
pub(super) const INODE_BYTES: u64 = 64;

/// The size of the chunk index that follows the inode of a file on the second device.
pub(super) const INDEX_BYTES: u64 = 8;

/// The unit of inode numbers: an inode's number is its offset divided by this.
const NUMBER_UNIT: u64 = 32;

const MAGIC: u32 = 0xE0F5_E1E2;

/// The feature flag for per-inode modification times.
const COMPATIBLE_MTIME: u32 = 2;

/// The feature flags for chunked files and for a second device.
const INCOMPATIBLE_CHUNKS: u32 = 4;
const INCOMPATIBLE_DEVICES: u32 = 8;

/// The flag for chunk indexes, which include the device.
const CHUNK_INDEXES: u16 = 0x20;

const _: () = assert!(ROOT_AT.is_multiple_of(INODE_BYTES));
// The superblock has 16 bits for the root's number. The root is in the first or second block.
const _: () = assert!((2 * BLOCK_BYTES) / NUMBER_UNIT <= u16::MAX as u64);

/// Returns the number of the inode at offset `at`.
pub(super) fn number(at: u64) -> u64 {
    at / NUMBER_UNIT
}

/// Copies `part` to offset `at`. Does nothing if it does not fit.
fn put(bytes: &mut [u8], at: usize, part: &[u8]) {
    if let Some(place) = bytes.get_mut(at..).and_then(|rest| rest.get_mut(..part.len())) {
        place.copy_from_slice(part);
    }
}

/// An image's superblock.
pub(super) struct Superblock {
    pub(super) root_at: u64,
    pub(super) inode_count: u64,
    pub(super) primary_blocks: u32,
    pub(super) uuid: [u8; 16],
    pub(super) has_big: bool,
}

impl Superblock {
    pub(super) fn encode(&self) -> [u8; SUPERBLOCK_BYTES] {
        let mut bytes = [0; SUPERBLOCK_BYTES];
        put(&mut bytes, 0, &MAGIC.to_le_bytes());
        put(&mut bytes, 8, &COMPATIBLE_MTIME.to_le_bytes());
        put(&mut bytes, 12, &[BLOCK_BITS]);
        // This is below 2^16, as asserted above.
        put(&mut bytes, 14, &(number(self.root_at) as u16).to_le_bytes());
        put(&mut bytes, 16, &self.inode_count.to_le_bytes());
        put(&mut bytes, 36, &self.primary_blocks.to_le_bytes());
        put(&mut bytes, 48, &self.uuid);
        if self.has_big {
            let features = INCOMPATIBLE_CHUNKS | INCOMPATIBLE_DEVICES;
            put(&mut bytes, 80, &features.to_le_bytes());
            put(&mut bytes, 86, &1_u16.to_le_bytes());
            let slot = SLOT_AT / SLOT_BYTES as u64;
            put(&mut bytes, 88, &(slot as u16).to_le_bytes());
        }
        bytes
    }
}

/// Encodes the second device's description: its block count, and the number of its first block when
/// counted after the primary's blocks.
pub(super) fn slot(blocks: u32, first: u32) -> [u8; SLOT_BYTES] {
    let mut bytes = [0; SLOT_BYTES];
    put(&mut bytes, 64, &blocks.to_le_bytes());
    put(&mut bytes, 68, &first.to_le_bytes());
    bytes
}

/// The type of an inode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    File,
    Folder,
    Link,
}

impl Kind {
    /// Returns the file type bits of a mode.
    fn bits(self) -> u16 {
        match self {
            Kind::File => 0o100_000,
            Kind::Folder => 0o040_000,
            Kind::Link => 0o120_000,
        }
    }

    /// Returns the file type code of a folder entry.
    pub(super) fn in_folder(self) -> u8 {
        match self {
            Kind::File => 1,
            Kind::Folder => 2,
            Kind::Link => 7,
        }
    }
}

/// The location of an inode's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DataLocation {
    /// In consecutive blocks of the primary device.
    Plain {
        /// The first block, or 0 if there is no data.
        block: u32,
    },
    /// In consecutive whole blocks, with the tail after the inode.
    Inline {
        /// The first whole block.
        block: u32,
    },
    /// In one chunk, whose location is in the index after the inode.
    Chunk {
        /// The number of blocks, never 0.
        blocks: u64,
    },
}

pub(super) struct Inode {
    pub(super) kind: Kind,
    /// Permission bits.
    pub(super) mode: u16,
    pub(super) size: u64,
    pub(super) place: DataLocation,
    pub(super) serial: u32,
    pub(super) owner: (u32, u32),
    pub(super) mtime: (i64, u32),
    pub(super) link_count: u32,
}

impl Inode {
    pub(super) fn encode(&self) -> [u8; INODE_BYTES as usize] {
        let (layout, place) = match self.place {
            DataLocation::Plain { block } => (0_u16, block),
            DataLocation::Inline { block } => (2, block),
            DataLocation::Chunk { blocks } => {
                let bits = blocks.next_power_of_two().trailing_zeros();
                (4, bits | u32::from(CHUNK_INDEXES))
            }
        };
        let mut bytes = [0; INODE_BYTES as usize];
        put(&mut bytes, 0, &(1 | layout << 1).to_le_bytes());
        put(&mut bytes, 4, &(self.kind.bits() | self.mode).to_le_bytes());
        put(&mut bytes, 8, &self.size.to_le_bytes());
        put(&mut bytes, 16, &place.to_le_bytes());
        put(&mut bytes, 20, &self.serial.to_le_bytes());
        put(&mut bytes, 24, &self.owner.0.to_le_bytes());
        put(&mut bytes, 28, &self.owner.1.to_le_bytes());
        put(&mut bytes, 32, &self.mtime.0.to_le_bytes());
        put(&mut bytes, 40, &self.mtime.1.to_le_bytes());
        put(&mut bytes, 44, &self.link_count.to_le_bytes());
        bytes
    }
}

/// Encodes the index of a file whose only chunk starts at `block` of the second device.
pub(super) fn index(block: u32) -> [u8; INDEX_BYTES as usize] {
    let mut bytes = [0; INDEX_BYTES as usize];
    put(&mut bytes, 2, &1_u16.to_le_bytes());
    put(&mut bytes, 4, &block.to_le_bytes());
    bytes
}

/// The content of a folder or link, split into whole blocks and a tail that follows the inode in
/// the same block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Split {
    pub(super) blocks: u64,
    /// The tail's length. It is 0 if the tail does not fit after the inode and gets its own block.
    pub(super) tail: u64,
}

/// Splits `size` bytes into blocks and a tail.
pub(super) fn split(size: u64) -> Split {
    let tail = size % BLOCK_BYTES;
    if INODE_BYTES + tail > BLOCK_BYTES {
        return Split { blocks: size.div_ceil(BLOCK_BYTES), tail: 0 };
    }
    Split { blocks: size / BLOCK_BYTES, tail }
}
