//! Builds an image by reading its tree files and then writing its metadata.
//!
//! Building takes several times the memory of the finished image. Small images are therefore built
//! concurrently, but large ones one at a time.

use std::sync::Arc;
use std::sync::mpsc::channel;

use parking_lot::{Mutex, MutexGuard};
use proto::ids::FileId;

use super::error::ImageMountError;
use crate::files::Files;
use crate::logic::image::{Image, NodeCollector, build};
use crate::logic::tree::{FileOwner, PRIVATE_FOLDER_MODE, Tree};
use crate::refusal::Refusal;

/// The maximum number of tree files read at once.
const TREES_AT_A_TIME: usize = 16;

/// The maximum total size of the tree files read at once, unless there is only one. It is an
/// estimate; in memory they take three times as much.
const TREES_BYTES: u64 = 16 << 20;

/// The maximum entries of an image that is built concurrently with others. Each takes an estimated
/// 4 MB, and a worker fetches the inputs of 64 jobs at once.
const SMALL_ENTRIES: usize = 20_000;

/// The maximum bytes of tree files read at once for a small image.
const SMALL_TREES_BYTES: u64 = 1 << 20;

pub(super) struct Builder {
    files: Arc<Files>,
    turn: Mutex<()>,
}

impl Builder {
    pub(super) fn new(files: Arc<Files>) -> Builder {
        Builder { files, turn: Mutex::default() }
    }

    /// Takes the lock for building a large image.
    pub(super) fn turn(&self) -> MutexGuard<'_, ()> {
        self.turn.lock()
    }

    /// Reads the missing tree files and builds the image.
    pub(super) fn build(
        &self,
        mut gathering: NodeCollector,
        owner: FileOwner,
        uuid: [u8; 16],
    ) -> Result<Image, ImageMountError> {
        let mut turn = None;
        loop {
            let missing = next(&gathering);
            if missing.is_empty() {
                break;
            }
            if missing.iter().map(bytes).sum::<u64>() > SMALL_TREES_BYTES {
                turn.get_or_insert_with(|| self.turn());
            }
            for (tree, read) in read_trees(&self.files, &missing) {
                let read = read.map_err(|_| ImageMountError::Tree { tree })?;
                if gathering.count_with(tree, &read) > SMALL_ENTRIES {
                    turn.get_or_insert_with(|| self.turn());
                }
                gathering.give(tree, &read)?;
            }
        }
        let mut nodes = gathering.finish().unwrap_or_default();
        // Any account can find the path in the table of mounts.
        if let Some(root) = nodes.first_mut()
            && owner != FileOwner::of_process()
        {
            root.mode = PRIVATE_FOLDER_MODE;
        }
        Ok(build(&nodes, (owner.uid, owner.gid), uuid)?)
    }
}

type TreeFile = (FileId, Option<u64>);

/// Returns a tree file's length. An unknown length counts as large.
fn bytes((_, length): &TreeFile) -> u64 {
    length.unwrap_or(TREES_BYTES)
}

/// Returns the next batch of tree files to read.
fn next(gathering: &NodeCollector) -> Vec<TreeFile> {
    let mut sum = 0;
    let has_space = |wanted: &TreeFile| {
        let is_first = sum == 0;
        sum += bytes(wanted).max(1);
        is_first || sum <= TREES_BYTES
    };
    gathering.missing().take(TREES_AT_A_TIME).take_while(has_space).collect()
}

type TreeRead = (FileId, Result<Arc<Tree>, Refusal>);

/// Requests tree files and waits for all of them.
fn read_trees(files: &Arc<Files>, wanted: &[TreeFile]) -> Vec<TreeRead> {
    let (sender, read) = channel();
    for (tree, length) in wanted.iter().copied() {
        let sender = sender.clone();
        files.with_tree(tree, length, move |found| {
            // The receiver lives until all callbacks have run.
            let _ = sender.send((tree, found));
        });
    }
    drop(sender);
    read.iter().collect()
}
