//! Finds the blocks that a file refers to: its own, and those of all files that it names.
//!
//! Callers use this to learn which blocks are still needed. A file that cannot be read is an
//! error, because the files that it names may be needed.

use std::collections::BTreeSet;
use std::sync::Arc;

use proto::description::NamedFile;
use proto::ids::{BlockId, FileId};
use proto::status::{BlockKind, RootKind};

use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::logic::references::{Visitor, visit};
use crate::logic::transfer::{SourceBlock, TransferError};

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
        self.keep_all(std::slice::from_ref(root))
    }

    pub(crate) fn keep_all(&self, roots: &[NamedFile]) -> Result<(), ClientError> {
        if self.rehearsal.is_some() {
            return Ok(());
        }
        let mut blocks = Vec::new();
        let mut visit = |block| blocks.push(block);
        let mut walker = ReferencedBlocks::new(self, &mut visit);
        roots.iter().try_for_each(|root| walker.walk(root))?;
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
    /// The files that were named and not yet visited.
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
            if next.kind != RootKind::Tree || self.trees.insert(next.file) {
                visit(self, next)?;
            }
        }
        Ok(())
    }
}

impl Visitor for ReferencedBlocks<'_> {
    type Error = ClientError;

    fn read(&mut self, block: BlockId) -> Result<Option<Arc<Vec<u8>>>, ClientError> {
        Ok(Some(Arc::new(self.client.begin_block(block, None, None).wait()??)))
    }

    fn need(&mut self, block: SourceBlock) -> Result<(), ClientError> {
        (self.visit)(block.block);
        if block.kind == BlockKind::Content {
            self.byte_count = self.byte_count.saturating_add(block.length);
        }
        Ok(())
    }

    fn defer(&mut self, file: NamedFile) {
        self.named.push(file);
    }

    fn reject(&mut self, file: FileId) -> Result<(), ClientError> {
        let why = "it is not the folder, segment or description that its reference says".into();
        Err(TransferError::NotAFile { file, why }.into())
    }
}
