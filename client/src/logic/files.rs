//! Computes the UUID of a file, its blocks, and their offsets in the source.
//!
//! This module does no I/O. The caller reads the source once to compute the UUID, and again for the
//! blocks that the storage nodes lack.

use proto::digest::{BlockHasher, Digest};
use proto::ids::{BlockId, FileId};
use proto::limits::BLOCK_BYTES;
use proto::manifest::{Manifest, ManifestError};
use proto::status::BlockKind;

use super::transfer::SourceBlock;

/// A file that is ready to be stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilePlan {
    pub file: FileId,
    /// The length in bytes.
    pub length: u64,
    /// The blocks in order, followed by the manifest if there is one.
    pub blocks: Vec<SourceBlock>,
    /// The bytes of the manifest, or `None` for a single-block file.
    pub manifest: Option<Vec<u8>>,
}

/// The location of a block's bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockSource<'a> {
    File {
        /// The offset of the first byte.
        offset: u64,
        /// The number of bytes.
        length: u64,
    },
    /// In the plan: the manifest.
    Manifest(&'a [u8]),
}

impl FilePlan {
    /// Returns the plan of a file with one block, which has the file's UUID.
    pub(crate) fn of_block(block: BlockId, length: u64) -> FilePlan {
        let blocks = vec![SourceBlock { block, kind: BlockKind::Content, length }];
        FilePlan { file: FileId(block.0), length, blocks, manifest: None }
    }

    /// Returns the plan of a file with several blocks.
    pub(crate) fn of_manifest(manifest: &Manifest) -> FilePlan {
        let contents = (0..).map_while(|index| manifest.block(index));
        let kind = BlockKind::Content;
        let bytes = manifest.encode();
        let mut blocks = Vec::from_iter(contents.map(|it| SourceBlock {
            block: it.0,
            kind,
            length: it.1 as u64,
        }));
        let kind = BlockKind::Manifest;
        let digest = Digest::of(BlockKind::Manifest, &bytes);
        blocks.push(SourceBlock { block: digest.block_id(), kind, length: bytes.len() as u64 });
        FilePlan {
            file: digest.file_id(),
            length: manifest.length(),
            blocks,
            manifest: Some(bytes),
        }
    }

    /// Returns the location of a block's bytes, or `None` if `index` is past the last block.
    #[must_use]
    pub fn source(&self, index: usize) -> Option<BlockSource<'_>> {
        let block = self.blocks.get(index)?;
        match (&self.manifest, block.kind) {
            (Some(manifest), BlockKind::Manifest) => Some(BlockSource::Manifest(manifest)),
            _ => {
                let offset = index as u64 * BLOCK_BYTES as u64;
                Some(BlockSource::File { offset, length: block.length })
            }
        }
    }
}

/// An incremental builder of a [`FilePlan`] from the bytes of a file.
#[derive(Debug)]
pub struct FilePlanner {
    hasher: BlockHasher,
    in_block: usize,
    length: u64,
    digests: Vec<Digest>,
}

impl Default for FilePlanner {
    fn default() -> FilePlanner {
        FilePlanner::new()
    }
}

impl FilePlanner {
    /// Creates a planner that has seen no bytes.
    #[must_use]
    pub fn new() -> FilePlanner {
        let hasher = BlockHasher::new(BlockKind::Content);
        FilePlanner { hasher, in_block: 0, length: 0, digests: Vec::new() }
    }

    /// Appends the next bytes of the file.
    pub fn update(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            if self.in_block == BLOCK_BYTES {
                self.end_block();
            }
            let (now, rest) = bytes.split_at(bytes.len().min(BLOCK_BYTES - self.in_block));
            self.hasher.update(now);
            self.in_block += now.len();
            self.length += now.len() as u64;
            bytes = rest;
        }
    }

    /// Appends a whole block with a known digest, such as a hole. Returns false if the planner is
    /// not at a block boundary; the caller must then pass the bytes.
    #[must_use]
    pub fn update_block(&mut self, digest: Digest) -> bool {
        if self.in_block == BLOCK_BYTES {
            self.end_block();
        }
        let is_taken = self.in_block == 0;
        if is_taken {
            self.digests.push(digest);
            self.length += BLOCK_BYTES as u64;
        }
        is_taken
    }

    fn end_block(&mut self) {
        self.digests.push(self.hasher.finish());
        self.hasher = BlockHasher::new(BlockKind::Content);
        self.in_block = 0;
    }

    /// Returns the plan after all bytes were appended.
    ///
    /// # Errors
    /// [`ManifestError::Length`] if the file exceeds the maximum file size.
    pub fn finish(mut self) -> Result<FilePlan, ManifestError> {
        // An empty file has one empty block.
        if self.in_block > 0 || self.digests.is_empty() {
            self.end_block();
        }
        let length = self.length;
        if let [only] = self.digests.as_slice() {
            return Ok(FilePlan::of_block(only.block_id(), length));
        }
        Ok(FilePlan::of_manifest(&Manifest::new(length, self.digests)?))
    }

    /// Returns the plan of a file in memory.
    pub fn plan(content: &[u8]) -> Result<FilePlan, ManifestError> {
        let mut planner = FilePlanner::new();
        planner.update(content);
        planner.finish()
    }
}

#[cfg(test)]
mod tests {
    use proto::manifest::name_file;

    use super::*;

    #[test]
    fn blocks_whose_digest_is_known_need_no_bytes() {
        let zeros = vec![0; BLOCK_BYTES];
        let digest = Digest::of(BlockKind::Content, &zeros);
        for behind in [&b""[..], b"behind"] {
            let whole =
                [&zeros, b"between".repeat(BLOCK_BYTES / 7 + 1).as_slice(), &zeros].concat();
            let mut planner = FilePlanner::new();
            assert!(planner.update_block(digest));
            let rest = whole.get(BLOCK_BYTES..).unwrap();
            planner.update(rest.get(..BLOCK_BYTES).unwrap());
            planner.update(rest.get(BLOCK_BYTES..).unwrap());
            assert!(!planner.update_block(digest), "in the midst of a block");
            assert_eq!(planner.finish(), FilePlanner::plan(&whole));
            let mut planner = FilePlanner::new();
            assert!(planner.update_block(digest) && planner.update_block(digest));
            planner.update(behind);
            let whole = [&zeros, zeros.as_slice(), behind].concat();
            assert_eq!(planner.finish(), FilePlanner::plan(&whole));
        }
    }

    #[test]
    fn plans_agree_with_the_uuids_of_files() {
        for length in [0, 1, BLOCK_BYTES, BLOCK_BYTES + 1, 2 * BLOCK_BYTES, 2 * BLOCK_BYTES + 77] {
            let content: Vec<u8> = (0..length).map(|at| (at / 1000) as u8).collect();
            let mut planner = FilePlanner::new();
            content.chunks(99_991).for_each(|piece| planner.update(piece));
            let plan = planner.finish().unwrap();
            let (file, manifest) = name_file(&content).unwrap();
            assert_eq!(plan.file, file, "{length} bytes");
            assert_eq!(plan.manifest, manifest.map(|it| it.encode()));
            assert_eq!(plan, FilePlanner::plan(&content).unwrap());
            for (index, block) in plan.blocks.iter().enumerate() {
                let bytes = match plan.source(index).unwrap() {
                    BlockSource::File { offset, length } => {
                        &content[offset as usize..(offset + length) as usize]
                    }
                    BlockSource::Manifest(bytes) => bytes,
                };
                assert_eq!(Digest::of(block.kind, bytes).block_id(), block.block);
                assert_eq!(bytes.len() as u64, block.length);
            }
            assert_eq!(plan.source(plan.blocks.len()), None);
        }
    }
}
