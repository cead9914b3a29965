//! The manifest of a multi-block file: its length and the digests of its blocks.
//!
//! A file of at most one block (0 to 4 MiB) has no manifest, and its UUID is that of its only
//! block. The UUID of a larger file is that of its manifest, which is itself a block with its own
//! digest context (see [`crate::digest`]). The encoding is canonical: each file has exactly one
//! manifest, and decoding refuses any other form.

use std::fmt;
use std::ops::Range;

use crate::digest::{Digest, verify};
use crate::ids::{BlockId, FileId};
use crate::limits::{BLOCK_BYTES, BLOCKS_PER_FILE, FILE_BYTES, WHOLE_FILE_BYTES};
use crate::status::BlockKind;

/// The first eight bytes of a manifest: a format name and a version.
pub const MAGIC: [u8; 8] = *b"RmdFile\x01";

const HEAD_BYTES: usize = 24;
const DIGEST_BYTES: usize = size_of::<Digest>();
const _: () = assert!(HEAD_BYTES + BLOCKS_PER_FILE * DIGEST_BYTES <= WHOLE_FILE_BYTES);

/// Length and blocks of a file of more than one block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    length: u64,
    blocks: Vec<Digest>,
}

/// An error in creating or decoding a manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ManifestError {
    /// The bytes do not match the file's UUID.
    Digest,
    /// The bytes do not begin with the header of this version.
    Magic,
    /// The block size differs from that of this version.
    BlockSize {
        /// The block size in the manifest.
        block_bytes: u64,
    },
    /// The file is too short to need a manifest, or exceeds the size limit.
    Length {
        /// The file length in the manifest.
        length: u64,
    },
    /// The number of digests does not match the file length.
    BlockCount {
        /// The expected number of digests.
        wanted: u64,
        /// The number of digest bytes found.
        found_bytes: usize,
    },
}

impl fmt::Display for ManifestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ManifestError::Digest => f.write_str("the manifest is not that of the file"),
            ManifestError::Magic => f.write_str("not a manifest of this version"),
            ManifestError::BlockSize { block_bytes } => {
                write!(f, "blocks of {block_bytes} bytes where {BLOCK_BYTES} are expected")
            }
            ManifestError::Length { length } => write!(
                f,
                "a file of {length} bytes has no manifest: it takes more than {BLOCK_BYTES} and \
                 at most {FILE_BYTES}"
            ),
            ManifestError::BlockCount { wanted, found_bytes } => {
                write!(f, "{found_bytes} bytes of digests where {wanted} digests are expected")
            }
        }
    }
}

impl std::error::Error for ManifestError {}

impl Manifest {
    /// Creates a manifest from a file's length and the content digests of its blocks. Every block
    /// except the last has 4 MiB.
    ///
    /// # Errors
    /// [`ManifestError::Length`] and [`ManifestError::BlockCount`].
    pub fn new(length: u64, blocks: Vec<Digest>) -> Result<Manifest, ManifestError> {
        check_count(length, blocks.len() * DIGEST_BYTES)?;
        Ok(Manifest { length, blocks })
    }

    /// Returns the length of the file in bytes.
    #[must_use]
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Returns the content digests of the blocks, in order.
    #[must_use]
    pub fn blocks(&self) -> &[Digest] {
        &self.blocks
    }

    /// Returns the UUID and size of the block at `index`, or `None` if `index` is out of range.
    #[must_use]
    pub fn block(&self, index: usize) -> Option<(BlockId, usize)> {
        let digest = self.blocks.get(index)?;
        let rest = self.length - index as u64 * BLOCK_BYTES as u64;
        Some((digest.block_id(), rest.min(BLOCK_BYTES as u64) as usize))
    }

    /// Returns the indices of the blocks that hold `length` bytes starting at `offset`. The range
    /// is clamped to the end of the file.
    #[must_use]
    pub fn blocks_of(&self, offset: u64, length: u64) -> Range<usize> {
        let end = offset.saturating_add(length).min(self.length);
        if offset >= end {
            return 0..0;
        }
        let block = BLOCK_BYTES as u64;
        (offset / block) as usize..end.div_ceil(block) as usize
    }

    /// Encodes the manifest as it is stored and hashed: [`MAGIC`], the length and the block size as
    /// `u64`, then the digests.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(HEAD_BYTES + self.blocks.len() * DIGEST_BYTES);
        bytes.extend_from_slice(&MAGIC);
        bytes.extend_from_slice(&self.length.to_le_bytes());
        bytes.extend_from_slice(&(BLOCK_BYTES as u64).to_le_bytes());
        self.blocks.iter().for_each(|block| bytes.extend_from_slice(&block.0));
        bytes
    }

    /// Returns the UUID of the file that this manifest describes.
    #[must_use]
    pub fn file_id(&self) -> FileId {
        Digest::of(BlockKind::Manifest, &self.encode()).file_id()
    }

    /// Decodes a manifest without verifying it against a file UUID. See [`Manifest::open`].
    ///
    /// # Errors
    /// Any [`ManifestError`] except [`ManifestError::Digest`].
    pub fn decode(bytes: &[u8]) -> Result<Manifest, ManifestError> {
        let Some((head, digests)) = bytes.split_first_chunk::<HEAD_BYTES>() else {
            return Err(ManifestError::Magic);
        };
        let (magic, numbers) = head.split_at(MAGIC.len());
        if magic != MAGIC {
            return Err(ManifestError::Magic);
        }
        let (numbers, _) = numbers.as_chunks::<8>();
        let [length, block_bytes] = [0, 1].map(|at| u64::from_le_bytes(numbers[at]));
        if block_bytes != BLOCK_BYTES as u64 {
            return Err(ManifestError::BlockSize { block_bytes });
        }
        check_count(length, digests.len())?;
        let (digests, _) = digests.as_chunks::<DIGEST_BYTES>();
        Ok(Manifest { length, blocks: digests.iter().copied().map(Digest).collect() })
    }

    /// Verifies that `bytes` are the manifest of `file`, and only then decodes them.
    pub fn open(file: FileId, bytes: &[u8]) -> Result<Manifest, ManifestError> {
        verify(BlockKind::Manifest, BlockId(file.0), bytes).map_err(|_| ManifestError::Digest)?;
        Manifest::decode(bytes)
    }
}

fn check_count(length: u64, digest_bytes: usize) -> Result<(), ManifestError> {
    if length <= BLOCK_BYTES as u64 || length > FILE_BYTES {
        return Err(ManifestError::Length { length });
    }
    let wanted = length.div_ceil(BLOCK_BYTES as u64);
    if digest_bytes as u64 != wanted * DIGEST_BYTES as u64 {
        return Err(ManifestError::BlockCount { wanted, found_bytes: digest_bytes });
    }
    Ok(())
}

/// Computes the UUID of an in-memory file, and its manifest if it has more than one block.
///
/// A file is stored as its blocks and its manifest. Each block has [`BLOCK_BYTES`], except that the
/// last may be shorter. An empty file has one empty block.
///
/// # Errors
/// [`ManifestError::Length`] for a file above [`FILE_BYTES`].
pub fn name_file(content: &[u8]) -> Result<(FileId, Option<Manifest>), ManifestError> {
    if content.len() <= BLOCK_BYTES {
        return Ok((Digest::of(BlockKind::Content, content).file_id(), None));
    }
    let blocks = content.chunks(BLOCK_BYTES);
    let blocks = blocks.map(|block| Digest::of(BlockKind::Content, block)).collect();
    let manifest = Manifest::new(content.len() as u64, blocks)?;
    Ok((manifest.file_id(), Some(manifest)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> Manifest {
        let blocks = (0..3).map(|n| Digest([n; 32])).collect();
        Manifest::new(2 * BLOCK_BYTES as u64 + 5, blocks).unwrap()
    }

    #[test]
    fn a_manifest_round_trips() {
        let manifest = example();
        let bytes = manifest.encode();
        assert_eq!(Manifest::decode(&bytes), Ok(manifest.clone()));
        assert_eq!(Manifest::open(manifest.file_id(), &bytes), Ok(manifest.clone()));
        assert_eq!(Manifest::open(FileId(1), &bytes), Err(ManifestError::Digest));
        assert_eq!(manifest.file_id().to_string(), "556161b3-5640-8744-96fb-3a9bea975f83");
    }

    #[test]
    fn blocks_are_found_by_position() {
        let manifest = example();
        let block = BLOCK_BYTES as u64;
        assert_eq!(manifest.block(2), Some((Digest([2; 32]).block_id(), 5)));
        assert_eq!(manifest.block(1).map(|it| it.1), Some(BLOCK_BYTES));
        assert_eq!(manifest.block(3), None);
        assert_eq!(manifest.blocks_of(0, 1), 0..1);
        assert_eq!(manifest.blocks_of(block - 1, 2), 0..2);
        assert_eq!(manifest.blocks_of(block, u64::MAX), 1..3);
        assert_eq!(manifest.blocks_of(manifest.length(), 1), 0..0);
        assert_eq!(manifest.blocks_of(7, 0), 0..0);
    }

    #[test]
    fn a_non_canonical_manifest_is_refused() {
        let good = example().encode();
        for (at, refusal) in [
            (0, "not a manifest of this version"),
            (7, "not a manifest of this version"),
            (15, "a file of"),
            (18, "blocks of"),
        ] {
            let mut bytes = good.clone();
            bytes[at] ^= 0x40;
            let error = Manifest::decode(&bytes).unwrap_err().to_string();
            assert!(error.starts_with(refusal), "{at}: {error}");
        }
        for bytes in [&good[..good.len() - 1], &good[..good.len() - 32], &good[..23], &[]] {
            assert!(Manifest::decode(bytes).is_err());
        }
        let longer = [&good[..], &[0; 32]].concat();
        assert!(matches!(Manifest::decode(&longer), Err(ManifestError::BlockCount { .. })));
        let one = Manifest::new(BLOCK_BYTES as u64, vec![Digest::default()]);
        assert!(matches!(one, Err(ManifestError::Length { .. })));
        let length = FILE_BYTES + 1;
        assert_eq!(Manifest::new(length, vec![]), Err(ManifestError::Length { length }));
    }

    #[test]
    fn the_largest_manifest_fits_in_a_file_response() {
        let blocks = vec![Digest([9; 32]); BLOCKS_PER_FILE];
        let manifest = Manifest::new(FILE_BYTES, blocks).unwrap();
        let bytes = manifest.encode();
        assert!(bytes.len() <= WHOLE_FILE_BYTES);
        assert_eq!(Manifest::decode(&bytes), Ok(manifest));
    }

    #[test]
    fn a_file_uuid_comes_from_its_content_or_its_manifest() {
        let content = vec![1; BLOCK_BYTES + 1];
        let (one, manifest) = name_file(&content[1..]).unwrap();
        assert_eq!(manifest, None);
        assert_eq!(one.0, Digest::of(BlockKind::Content, &content[1..]).block_id().0);
        let (two, manifest) = name_file(&content).unwrap();
        let manifest = manifest.unwrap();
        assert_eq!((two, manifest.blocks().len()), (manifest.file_id(), 2));
        assert_eq!(name_file(&[]).unwrap().0.to_string(), "4c937e03-71ee-85f6-8114-59f9bf592eb1");
    }
}
