//! Finds the blocks that a file refers to: its own, and those of all files that it names.
//!
//! Callers use this to learn which blocks are still needed. A file that cannot be read is an
//! error, because the files that it names may be needed.

use std::collections::BTreeSet;

use proto::description::{JobDescription, NamedFile};
use proto::ids::{BlockId, FileId};
use proto::limits;
use proto::segment::{ENTRY_BYTES, OutputEntry, SegmentError, SegmentSection};
use proto::status::{OutputKind, RootKind};
use proto::tree::{Folder, Node};
use proto::wire::items_of;

use crate::blocking::Client;
use crate::error::ClientError;
use crate::sections::fetch_index;

/// The number of output entries that are read from a segment at once (3 MiB).
const OUTPUTS: u64 = 1 << 15;

/// The number of blocks per search, which takes a few requests to each node.
const FOUND_AT_ONCE: usize = 1 << 16;

impl Client {
    /// Stamps all blocks that a file refers to, as if they were stored now.
    ///
    /// Call this before asking the masters to refer to data that was stored earlier. All other
    /// references to it may be gone by then.
    ///
    /// # Errors
    /// [`ClientError`], for example if some of the data is gone.
    pub fn keep(&self, root: &NamedFile) -> Result<(), ClientError> {
        let mut blocks = Vec::new();
        let mut visit = |block| blocks.push(block);
        ReferencedBlocks::new(self, &mut visit).walk(root)?;
        blocks.sort_unstable();
        blocks.dedup();
        for blocks in blocks.chunks(FOUND_AT_ONCE) {
            self.begin_find(blocks).wait()??;
        }
        Ok(())
    }
}

/// A walker over the blocks that files refer to.
pub struct ReferencedBlocks<'a> {
    client: &'a Client,
    /// The trees that were already visited. Many jobs share their inputs.
    trees: BTreeSet<FileId>,
    /// The files that were named and not yet visited. Trees may be nested to any depth, so the
    /// walker must not recurse.
    named: Vec<NamedFile>,
    visit: &'a mut dyn FnMut(BlockId),
    /// The total length of the visited files.
    pub(crate) byte_count: u64,
}

impl<'a> ReferencedBlocks<'a> {
    /// Creates a walker that calls `visit` for each block, possibly more than once.
    pub fn new(client: &'a Client, visit: &'a mut dyn FnMut(BlockId)) -> ReferencedBlocks<'a> {
        ReferencedBlocks { client, trees: BTreeSet::new(), named: Vec::new(), visit, byte_count: 0 }
    }

    /// Visits the blocks of one file and of all files that it names.
    ///
    /// # Errors
    /// [`ClientError`] if a file cannot be read or is not of the expected kind.
    pub fn walk(&mut self, root: &NamedFile) -> Result<(), ClientError> {
        self.named = vec![*root];
        while let Some(next) = self.named.pop() {
            self.look_into(&next)?;
        }
        Ok(())
    }

    fn look_into(&mut self, root: &NamedFile) -> Result<(), ClientError> {
        let NamedFile { file, kind, length } = *root;
        match kind {
            RootKind::Tree => self.tree(file, length),
            RootKind::File if length > 0 => self.file(file, length),
            RootKind::File => {
                (self.visit)(BlockId(file.0));
                let length = self.client.file_length(file)?;
                self.file(file, length)
            }
            RootKind::Segment => self.segment(file),
            RootKind::Description => {
                self.file(file, length)?;
                let bytes = self.client.get_bytes(file)?;
                let stored = JobDescription::decode_file(&bytes);
                let stored = stored.map_err(|source| ClientError::Description { file, source })?;
                self.named.extend(stored.files());
                Ok(())
            }
        }
    }

    /// Visits the file's own blocks.
    fn file(&mut self, file: FileId, length: u64) -> Result<(), ClientError> {
        let head = BlockId(file.0);
        (self.visit)(head);
        self.byte_count = self.byte_count.saturating_add(length);
        if length > limits::BLOCK_BYTES as u64 {
            let manifest = self.client.manifest(file)?;
            manifest.blocks().iter().for_each(|block| (self.visit)(block.block_id()));
        }
        Ok(())
    }

    fn tree(&mut self, tree: FileId, length: u64) -> Result<(), ClientError> {
        if !self.trees.insert(tree) {
            return Ok(());
        }
        self.file(tree, length)?;
        let folder = self.client.read_tree(tree)?;
        self.folder(&folder)
    }

    fn folder(&mut self, folder: &Folder) -> Result<(), ClientError> {
        for entry in folder.entries() {
            match &entry.node {
                // Most files have a single block, which needs no request.
                Node::File { file, length } if *length <= limits::BLOCK_BYTES as u64 => {
                    self.file(*file, *length)?;
                }
                Node::File { file, length } => {
                    self.named.push(NamedFile {
                        file: *file,
                        kind: RootKind::File,
                        length: *length,
                    });
                }
                Node::Tree { tree, length } => {
                    self.named.push(NamedFile {
                        file: *tree,
                        kind: RootKind::Tree,
                        length: *length,
                    });
                }
                Node::Folder(folder) => self.folder(folder)?,
                Node::Link { .. } => {}
            }
        }
        Ok(())
    }

    /// Visits a segment and the large files that its tasks wrote. Does not read the packed
    /// contents.
    fn segment(&mut self, segment: FileId) -> Result<(), ClientError> {
        (self.visit)(BlockId(segment.0));
        let length = self.client.file_length(segment)?;
        self.file(segment, length)?;
        for section in fetch_index(self.client, segment, length)? {
            self.outputs(segment, &section)?;
        }
        Ok(())
    }

    fn outputs(&mut self, segment: FileId, section: &SegmentSection) -> Result<(), ClientError> {
        // Reject an inconsistent section before fetching any of it.
        section.bytes().ok_or(SegmentError::Index)?;
        let begin = section.offset + section.entry_count * ENTRY_BYTES as u64;
        let (mut next, count) = (0, section.output_count);
        while next < count {
            let end = count.min(next + OUTPUTS);
            let place = |at: u64| begin + at * size_of::<OutputEntry>() as u64;
            let bytes = self.client.get_range(segment, place(next)..place(end))?;
            let outputs = items_of::<OutputEntry>(&bytes).ok_or(SegmentError::Index)?;
            for output in outputs {
                let file = FileId::from(output.file_uuid);
                if !file.is_nil() {
                    let is_tree = output.kind == OutputKind::Folder.to_wire();
                    let kind = if is_tree { RootKind::Tree } else { RootKind::File };
                    let length = output.content_length;
                    self.named.push(NamedFile { file, kind, length });
                }
            }
            next = end;
        }
        Ok(())
    }
}
