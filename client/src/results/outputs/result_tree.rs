//! Presents results as a tree that is stored nowhere, so that a worker can mount them.
//!
//! Large outputs are stored files, and the tree refers to them. Its own files, and the outputs that are
//! packed in segments, get the UUIDs that they would have in storage, and this module gives their blocks.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::digest::Digest;
use proto::flow::TimesByPath;
use proto::ids::{BlockId, FileId};
use proto::segment::OutputContent;
use proto::status::BlockKind;
use proto::tree::{Entry, Folder, ModificationTime, Node};

use super::cut::CutStreams;
use super::left_files::Audience;
use super::reader::ResultReader;
use super::selection::Selection;
use super::tree::folder_of;
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::files::modes::Modes;
use crate::logic::files::{BlockSource, FilePlanner};
use crate::logic::transfer::TransferError;

/// The bytes of packed outputs that stay in memory. The others are read from their segments again.
const HELD_BYTES: usize = 16 << 20;

/// A tree of results, with the blocks that storage lacks.
#[derive(Debug, Default)]
pub struct ResultTree {
    root: (FileId, u64),
    selected_file: Option<Entry>,
    blocks: BTreeMap<BlockId, Block>,
    held_bytes: usize,
    reader: Option<Arc<ResultReader>>,
}

#[derive(Debug)]
enum Block {
    Held(Box<[u8]>),
    /// A packed output of a task. Its segment may change, because segments are merged.
    OfTask {
        task: u64,
        length: usize,
    },
}

impl ResultTree {
    /// Builds the folder of a selection.
    pub fn of_selection(
        selection: &Selection,
        modified: ModificationTime,
    ) -> Result<ResultTree, ClientError> {
        let mut tree = ResultTree::default();
        let mut node = |content: &OutputContent| Ok(tree.node(content, None));
        let folder = folder_of(&selection.outputs, (Modes::ReadOnly, Some(modified)), &mut node)?;
        let times = &selection.times;
        let folder = if times.is_empty() { folder } else { with_times(&folder, b"", times)? };
        if selection.is_file {
            tree.selected_file = folder.entries().first().cloned();
        }
        tree.with_root(&folder)
    }

    /// Builds a folder for each task that is done, and also returns those tasks. It reads
    /// each segment once, and no large output.
    pub fn of_all(
        client: &Client,
        reader: &Arc<ResultReader>,
        modified: ModificationTime,
        cut: &mut CutStreams,
    ) -> Result<(ResultTree, Vec<u64>), ClientError> {
        let mut tree = ResultTree { reader: Some(reader.clone()), ..ResultTree::default() };
        let mut entries = Vec::new();
        let mut tasks = Vec::new();
        let modified = Some(modified);
        client.each_result(&reader.whole(), Audience::Job, cut, &mut |task, outputs| {
            let mut node = |content: &OutputContent| Ok(tree.node(content, Some(task)));
            let node = Node::Folder(folder_of(&outputs, (Modes::ReadOnly, modified), &mut node)?);
            let name = task.to_string().into_bytes();
            entries.push(Entry { name, mode: 0o555, modified, node });
            tasks.push(task);
            Ok(())
        })?;
        Ok((tree.with_root(&Folder::new(entries)?)?, tasks))
    }

    /// Returns the UUID and the length of the root's tree file.
    #[must_use]
    pub fn root(&self) -> (FileId, u64) {
        self.root
    }

    /// Returns the root's entry, if a single file was selected.
    #[must_use]
    pub fn selected_file(&self) -> Option<&Entry> {
        self.selected_file.as_ref()
    }

    /// Returns true if [`ResultTree::block`] gives this block.
    #[must_use]
    pub fn has(&self, block: BlockId) -> bool {
        self.blocks.contains_key(&block)
    }

    /// Returns a block that this tree [has](ResultTree::has).
    pub fn block(&self, client: &Client, block: BlockId) -> Result<Vec<u8>, ClientError> {
        let (outputs, length) = match (self.blocks.get(&block), &self.reader) {
            (Some(Block::Held(bytes)), _) => return Ok(bytes.to_vec()),
            (Some(&Block::OfTask { task, length }), Some(reader)) => {
                (reader.outputs(client, task)?, length)
            }
            _ => (Vec::new(), 0),
        };
        let found = outputs.into_iter().find_map(|output| match output.content {
            OutputContent::Packed(bytes) if bytes.len() == length && block_of(&bytes) == block => {
                Some(bytes)
            }
            _ => None,
        });
        found.ok_or(ClientError::Transfer(TransferError::NotFound { block }))
    }

    fn node(&mut self, content: &OutputContent, task: Option<u64>) -> Node {
        let bytes = match content {
            &OutputContent::File { file, length } => return Node::File { file, length },
            OutputContent::Packed(bytes) => bytes,
        };
        let block = block_of(bytes);
        self.blocks.entry(block).or_insert_with(|| {
            self.held_bytes += bytes.len();
            match task {
                Some(task) if self.held_bytes > HELD_BYTES => {
                    Block::OfTask { task, length: bytes.len() }
                }
                _ => Block::Held(bytes[..].into()),
            }
        });
        // A file of one block has the UUID of that block.
        Node::File { file: FileId(block.0), length: bytes.len() as u64 }
    }

    fn with_root(mut self, folder: &Folder) -> Result<ResultTree, ClientError> {
        let encoded = folder.encode()?;
        self.root = (encoded.root.file, encoded.root.bytes.len() as u64);
        for file in encoded.folders.into_iter().chain([encoded.root]) {
            let plan = FilePlanner::plan(&file.bytes)?;
            for (source, block) in (0..).map_while(|index| plan.source(index)).zip(&plan.blocks) {
                let bytes = match source {
                    BlockSource::Manifest(bytes) => bytes,
                    BlockSource::File { offset, length } => {
                        &file.bytes[offset as usize..(offset + length) as usize]
                    }
                };
                self.blocks.insert(block.block, Block::Held(bytes.into()));
            }
        }
        Ok(self)
    }
}

/// Returns a folder whose entries have their own times. `prefix` is its path with a slash, or empty.
fn with_times(folder: &Folder, prefix: &[u8], times: &TimesByPath) -> Result<Folder, ClientError> {
    let mut entries = Vec::new();
    for Entry { name, mode, modified, node } in folder.entries() {
        let path = [prefix, name].concat();
        let node = match node {
            Node::Folder(inner) => {
                Node::Folder(with_times(inner, &[&path[..], b"/"].concat(), times)?)
            }
            other => other.clone(),
        };
        let modified = times.get(&path).copied().or(*modified);
        entries.push(Entry { name: name.clone(), mode: *mode, modified, node });
    }
    Ok(Folder::new(entries)?)
}

fn block_of(content: &[u8]) -> BlockId {
    Digest::of(BlockKind::Content, content).block_id()
}
