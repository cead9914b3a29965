//! Lets a worker fill the cache: with the inputs of its next tasks, and with the outputs of its last ones.

use std::path::Path;
use std::sync::Arc;

use client::logic::files::FilePlan;
use proto::ids::{BlockId, FileId};
use proto::limits::BLOCK_BYTES;
use proto::status::BlockKind;

use crate::blocks::WantedBlock;
use crate::files::Files;
use crate::images::READ_AHEAD_KIB;
use crate::logic::disk::{BlockName, SHARED_BYTES};
use crate::logic::tree::{EntryKind, Tree};

/// The most entries of a folder that are looked at.
const ENTRIES: usize = 1_000;

/// A stored file, with its length.
type File = (FileId, u64);

/// The access to the cache of a mount. Its calls may wait for storage. They are hints, so they ignore errors.
pub struct CacheAccess(pub(crate) Arc<Files>);

impl CacheAccess {
    /// Returns the file at a path of a tree, and its mode.
    #[must_use]
    pub fn file_at(&self, tree: File, path: &[u8]) -> Option<(File, u16)> {
        let (tree, number) = self.find(tree, path)?;
        Some((file_of(&tree, number)?, tree.item(number)?.mode))
    }

    /// Returns the first files that a reader of a path of a tree will make the kernel ask for.
    #[must_use]
    pub fn files_at(&self, tree: File, path: &[u8]) -> Vec<File> {
        let Some((tree, number)) = self.find(tree, path) else { return Vec::new() };
        if file_of(&tree, number).is_some_and(|it| it.1 <= SHARED_BYTES as u64) {
            // The read of a small file in an image also waits for the files behind it.
            let mut left = i64::from(READ_AHEAD_KIB) << 10;
            let files = (number..).map_while(|it| file_of(&tree, it));
            let is_reached = |file: &File| {
                let is_reached = left >= 0 && file.1 <= SHARED_BYTES as u64;
                left -= file.1.max(1).next_multiple_of(4_096) as i64;
                is_reached
            };
            return files.take_while(is_reached).collect();
        }
        let mut files = Vec::new();
        let mut open = vec![(tree, number)];
        for _ in 0..ENTRIES {
            let Some((tree, number)) = open.pop().and_then(|it| self.entered(it)) else { break };
            files.extend(file_of(&tree, number));
            let inner = tree.children(number).unwrap_or_default().take(ENTRIES).rev();
            open.extend(inner.map(|it| (Arc::clone(&tree), it)));
        }
        files
    }

    /// Returns the most bytes that the cache keeps.
    #[must_use]
    pub fn limit(&self) -> u64 {
        self.0.blocks().limit()
    }

    /// Returns the bytes that the cache takes on its disk.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.0.blocks().counters().disk_bytes
    }

    /// Returns how often the cache has shrunk for lack of disk space.
    #[must_use]
    pub fn shrunk_count(&self) -> u64 {
        self.0.blocks().shrunk_count()
    }

    /// Removes the blocks that were used longest ago, until the cache takes at most `bytes`.
    pub fn shrink_to(&self, bytes: u64) {
        self.0.blocks().shrink_to(bytes);
    }

    /// Begins to fetch the files of one block each, all together.
    pub fn fetch_small(&self, files: &[File]) {
        let small = files.iter().filter(|it| (1..=BLOCK_BYTES as u64).contains(&it.1));
        self.0.blocks().fetch_ahead(
            small.map(|(file, length)| WantedBlock::content(BlockId(file.0), *length)),
        );
    }

    /// Fetches the first `bytes` of a file of several blocks. It takes one block at a time, so that it
    /// leaves the network to running tasks, and ends when `is_wanted` says so.
    pub fn fetch_large(&self, (file, length): File, bytes: u64, is_wanted: &dyn Fn() -> bool) {
        let Ok(manifest) = self.0.manifest(file, length) else { return };
        let blocks = self.0.blocks();
        let count = bytes.div_ceil(BLOCK_BYTES as u64) as usize;
        for (block, length) in (0..count).map_while(|index| manifest.block(index)) {
            let name = BlockName::content(block);
            let is_near =
                blocks.is_cached_or_pending(name) || self.0.origin().is_at_hand(name, length);
            let wanted = WantedBlock::content(block, length as u64);
            if !is_wanted() || !is_near && blocks.fetch_and_wait(wanted).is_err() {
                return;
            }
        }
    }

    /// Makes a local file a part of the cache, without a copy. Nobody may change it afterwards.
    pub fn adopt(&self, path: &Path, plan: &FilePlan) {
        let blocks = plan.blocks.iter().filter(|it| it.kind == BlockKind::Content);
        let blocks = Vec::from_iter(blocks.map(|it| (BlockName::content(it.block), it.length)));
        if !blocks.iter().all(|it| self.0.origin().is_at_hand(it.0, it.1 as usize)) {
            self.0.blocks().adopt(path, blocks);
        }
    }

    /// Returns the entry at a path. It follows no link.
    fn find(&self, (tree, length): File, path: &[u8]) -> Option<(Arc<Tree>, u32)> {
        let root = (self.0.load_tree(tree, Some(length)).ok()??, 0);
        path.split(|it| *it == b'/').try_fold(root, |above, name| {
            let (tree, folder) = self.entered(above)?;
            tree.child(folder, name).map(|number| (tree, number))
        })
    }

    /// Replaces a folder that has a tree file of its own with the root of that tree.
    fn entered(&self, (tree, number): (Arc<Tree>, u32)) -> Option<(Arc<Tree>, u32)> {
        match tree.item(number)?.what {
            EntryKind::Tree { tree, length } => {
                Some((self.0.load_tree(tree, Some(length)).ok()??, 0))
            }
            _ => Some((tree, number)),
        }
    }
}

fn file_of(tree: &Tree, number: u32) -> Option<File> {
    match tree.item(number)?.what {
        EntryKind::File { file, length } => Some((file, length)),
        _ => None,
    }
}
