//! Which blocks a file refers to: its own, and those of all that it names.
//!
//! For whoever has to know what is still needed. Something that is not on storage refers to nothing;
//! something that cannot be read at present is an error, since what it names may be needed.

use std::collections::BTreeSet;

use proto::description::{JobDescription, NamedFile};
use proto::ids::{BlockId, FileId};
use proto::limits;
use proto::manifest::Manifest;
use proto::segment::{ENTRY_BYTES, OutputEntry, SegmentError, SegmentSection};
use proto::status::{BlockKind, OutputKind, RootKind};
use proto::tree::{Folder, Node};
use proto::wire::items_of;

use crate::blocking::Client;
use crate::error::ClientError;
use crate::logic::transfer::TransferError;
use crate::sections::fetch_index;

/// Outputs of a segment whose entries are read at once: 3 MiB.
const OUTPUTS: u64 = 1 << 15;

/// Blocks that are asked for with one call of the transfer: a few requests to each node.
const FOUND_AT_ONCE: usize = 1 << 16;

impl Client {
    /// Has storage keep all that a file refers to as if it were stored now. For whoever is about to
    /// have the masters refer to what was stored before: nothing may refer to it any more by then.
    ///
    /// # Errors
    /// [`ClientError`]; among them that some of it is gone.
    pub fn keep(&self, root: &NamedFile) -> Result<(), ClientError> {
        let mut blocks = Vec::new();
        let mut visit = |block| blocks.push(block);
        Referred::new(self, &mut visit).walk(root)?;
        blocks.sort_unstable();
        blocks.dedup();
        for blocks in blocks.chunks(FOUND_AT_ONCE) {
            self.begin_find(blocks).wait()??;
        }
        Ok(())
    }
}

/// Walks through what files refer to.
pub struct Referred<'a> {
    client: &'a Client,
    /// Trees that were walked through: many jobs have the same inputs.
    trees: BTreeSet<FileId>,
    visit: &'a mut dyn FnMut(BlockId),
}

impl<'a> Referred<'a> {
    /// `visit` is called for each block, for some of them several times.
    pub fn new(client: &'a Client, visit: &'a mut dyn FnMut(BlockId)) -> Referred<'a> {
        Referred { client, trees: BTreeSet::new(), visit }
    }

    /// Walks through one file. Its blocks are visited, and those of whatever it names.
    ///
    /// # Errors
    /// [`ClientError`] where something cannot be read, or is not what it is said to be.
    pub fn walk(&mut self, root: &NamedFile) -> Result<(), ClientError> {
        match self.look_into(root) {
            Err(ClientError::Transfer(TransferError::NotFound { block })) => {
                tracing::warn!(file = %root.file, %block, "something that is referred to is gone");
                Ok(())
            }
            result => result,
        }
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
                stored.files().iter().try_for_each(|named| self.walk(named))
            }
        }
    }

    /// The blocks of a file itself.
    fn file(&mut self, file: FileId, length: u64) -> Result<(), ClientError> {
        let head = BlockId(file.0);
        (self.visit)(head);
        if length > limits::BLOCK_BYTES as u64 {
            let manifest = self.client.read_block(head, BlockKind::Manifest)?;
            let manifest = Manifest::open(file, &manifest)?;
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
                // Most are of one block, about which nothing is to be asked.
                Node::File { file, length } if *length <= limits::BLOCK_BYTES as u64 => {
                    (self.visit)(BlockId(file.0));
                }
                Node::File { file, length } => {
                    self.walk(&NamedFile { file: *file, kind: RootKind::File, length: *length })?;
                }
                Node::Tree { tree, length } => {
                    self.walk(&NamedFile { file: *tree, kind: RootKind::Tree, length: *length })?;
                }
                Node::Folder(folder) => self.folder(folder)?,
                Node::Link { .. } => {}
            }
        }
        Ok(())
    }

    /// A segment, and the large files that its tasks wrote. What is packed in it is not read.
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
        // A section whose parts do not fit together is refused before any of it is asked for.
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
                    self.walk(&NamedFile { file, kind, length })?;
                }
            }
            next = end;
        }
        Ok(())
    }
}
