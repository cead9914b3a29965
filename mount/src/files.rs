//! Assembles files and trees from blocks: manifests, tree files, byte ranges and read-ahead.
//!
//! Cached data is returned on the caller's thread. Other requests go to the `resolvers` threads,
//! which may wait for the fetch threads of `blocks.rs` but never for each other.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use proto::digest::Digest;
use proto::ids::{BlockId, FileId};
use proto::limits::{BLOCK_BYTES, TREE_BYTES};
use proto::manifest::Manifest;
use proto::status::BlockKind;
use proto::tree::{Folder, MAGIC};

use crate::blocks::WantedBlock;
use crate::blocks::{Blocks, part_of};
use crate::logic::disk::BlockName;
use crate::logic::lru::Lru;
use crate::logic::read_ahead::ReadAhead;
use crate::logic::scatter::Scatter;
use crate::logic::tree::Tree;
use crate::refusal::Refusal;
use crate::remote_store::{RemoteError, RemoteStore};
use crate::thread_pool::ThreadPool;

/// The total size of the tree files cached in memory, where they take three times as much. A larger
/// tree stays cached while it is the newest.
const TREES_BYTES: u64 = 64 << 20;

/// The total size of the manifests cached in memory. 64 MiB describe 8 TiB of files.
const MANIFESTS_BYTES: u64 = 64 << 20;

/// The number of blocks read ahead of a sequential reader. It is an estimate that matches how many
/// blocks of a file the client library fetches at once.
const AHEAD_BLOCKS: u32 = 8;

/// The number of files whose read positions are tracked.
const AHEAD_FILES: usize = 1_024;

type TreeThen = Box<dyn FnOnce(Result<Arc<Tree>, Refusal>) + Send>;
type ReadThen = Box<dyn FnOnce(Result<Bytes, Refusal>) + Send>;

/// A requested part of a block.
struct Piece {
    name: BlockName,
    /// The length of the whole block.
    length: usize,
    part: Range<usize>,
}

/// The way in which a file is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pattern {
    Sequential,
    Scattered,
}

#[derive(Default)]
struct Waiting(BTreeMap<FileId, Vec<TreeThen>>);

/// The kind of a file, detected from its content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FileKind {
    /// A plain file of this length.
    File(u64),
    /// A tree file of this length.
    Tree(u64),
}

/// Reads files and trees, and caches their manifests and entries.
pub(crate) struct Files {
    blocks: Arc<Blocks>,
    origin: Arc<dyn RemoteStore>,
    manifests: Mutex<Lru<FileId, Arc<Manifest>>>,
    trees: Mutex<Lru<FileId, Arc<Tree>>>,
    waiting: Mutex<Waiting>,
    ahead: Mutex<ReadAhead<FileId>>,
    scatter: Mutex<Scatter>,
    resolvers: ThreadPool,
}

// No update under these locks can panic halfway, so ignore poisoning.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

impl Files {
    pub(crate) fn new(
        blocks: Arc<Blocks>,
        origin: Arc<dyn RemoteStore>,
        resolvers: ThreadPool,
    ) -> Files {
        Files {
            blocks,
            origin,
            manifests: Mutex::new(Lru::new(MANIFESTS_BYTES)),
            trees: Mutex::new(Lru::new(TREES_BYTES)),
            waiting: Mutex::default(),
            ahead: Mutex::new(ReadAhead::new(0, AHEAD_BLOCKS, AHEAD_FILES)),
            scatter: Mutex::default(),
            resolvers,
        }
    }

    pub(crate) fn blocks(&self) -> &Arc<Blocks> {
        &self.blocks
    }

    pub(crate) fn origin(&self) -> &Arc<dyn RemoteStore> {
        &self.origin
    }

    /// Runs `work` on a resolver thread. It may block, but not on another resolver; see
    /// [`ThreadPool::resolve`].
    pub(crate) fn resolve(&self, work: impl FnOnce() + Send + 'static) {
        self.resolvers.resolve(work);
    }

    /// Passes a tree to `then`, at once if it is cached.
    pub(crate) fn with_tree(
        self: &Arc<Files>,
        tree: FileId,
        length: Option<u64>,
        then: impl FnOnce(Result<Arc<Tree>, Refusal>) + Send + 'static,
    ) {
        if let Some(known) = self.known_tree(tree) {
            return then(Ok(known));
        }
        let mut waiting = lock(&self.waiting);
        let is_first = !waiting.0.contains_key(&tree);
        waiting.0.entry(tree).or_default().push(Box::new(then));
        drop(waiting);
        if is_first {
            let files = Arc::clone(self);
            let load = Loading { files, tree, is_answered: false };
            self.resolve(move || load.run(length));
        }
    }

    fn known_tree(&self, tree: FileId) -> Option<Arc<Tree>> {
        lock(&self.trees).get(&tree).map(|known| Arc::clone(known))
    }

    /// Loads a tree, blocking. Returns `Ok(None)` if the file is not a tree.
    pub(crate) fn load_tree(
        self: &Arc<Files>,
        tree: FileId,
        length: Option<u64>,
    ) -> Result<Option<Arc<Tree>>, Refusal> {
        if let Some(known) = self.known_tree(tree) {
            return Ok(Some(known));
        }
        let bytes = self.whole(tree, length)?;
        let folder = match Folder::decode(&bytes) {
            Ok(folder) => folder,
            Err(error) => {
                tracing::warn!(%tree, %error, "a file is not a tree");
                return Ok(None);
            }
        };
        let loaded = Arc::new(Tree::of_folder(&folder));
        lock(&self.trees).insert(tree, Arc::clone(&loaded), bytes.len() as u64);
        Ok(Some(loaded))
    }

    /// Reads all bytes of a presumed tree file, blocking.
    fn whole(self: &Arc<Files>, file: FileId, length: Option<u64>) -> Result<Vec<u8>, Refusal> {
        let length = match length {
            Some(length) => length,
            None => self.length(file)?,
        };
        if length > TREE_BYTES as u64 {
            tracing::warn!(tree = %file, length, "a tree file is longer than one may be");
            return Err(Refusal::Failed);
        }
        if length > BLOCK_BYTES as u64 {
            self.manifest(file, length)?;
        }
        let pieces = self.known_pieces(file, length, &(0..length)).ok_or(Refusal::Failed)?;
        for piece in pieces.iter().skip(1).take(AHEAD_BLOCKS as usize) {
            self.blocks.fetch_ahead([piece.wanted()]);
        }
        let mut bytes = Vec::with_capacity(usize::try_from(length).unwrap_or(0));
        for piece in pieces {
            let content = self.blocks.fetch_and_wait(piece.wanted())?;
            check_length(&piece, content.len())?;
            bytes.extend_from_slice(&content);
        }
        Ok(bytes)
    }

    /// Looks up a file's length from its UUID, blocking.
    fn length(self: &Arc<Files>, file: FileId) -> Result<u64, Refusal> {
        let block = BlockId(file.0);
        if self.blocks.is_cached_or_pending(BlockName::content(block)) {
            let content = self.blocks.fetch_and_wait(BlockName::content(block))?;
            return Ok(content.len() as u64);
        }
        if self.blocks.is_cached_or_pending(BlockName::manifest(block)) {
            let content = self.blocks.fetch_and_wait(BlockName::manifest(block))?;
            let manifest = Manifest::decode(&content).map_err(|error| not_a_file(file, &error))?;
            return Ok(manifest.length());
        }
        self.origin.length(file).map_err(|error| match error {
            RemoteError::Absent => Refusal::NoEntry,
            RemoteError::Failed(_) => {
                tracing::warn!(%file, %error, "a file cannot be looked up");
                Refusal::Unavailable
            }
        })
    }

    /// Returns the full digest of which a file's UUID is a part. Waits for its content or manifest
    /// block.
    pub(crate) fn digest(
        self: &Arc<Files>,
        file: FileId,
        length: Option<u64>,
    ) -> Result<Digest, Refusal> {
        let length = length.map_or_else(|| self.length(file), Ok)?;
        let block = BlockId(file.0);
        let name = match length {
            // The empty file is not stored.
            0 => return Ok(Digest::of(BlockKind::Content, &[])),
            length if length > BLOCK_BYTES as u64 => BlockName::manifest(block),
            _ => BlockName::content(block),
        };
        let content = self.blocks.fetch_and_wait(name).map_err(fault)?;
        Ok(Digest::of(name.kind(), &content))
    }

    /// Detects whether a file is a tree, blocking.
    pub(crate) fn recognise(self: &Arc<Files>, file: FileId) -> Result<FileKind, Refusal> {
        let length = self.length(file)?;
        if (MAGIC.len() as u64..=TREE_BYTES as u64).contains(&length) {
            if length > BLOCK_BYTES as u64 {
                self.manifest(file, length)?;
            }
            let head = self.known_pieces(file, length, &(0..MAGIC.len() as u64));
            let head = head.and_then(|mut pieces| pieces.pop_front()).ok_or(Refusal::Failed)?;
            let content = self.blocks.fetch_and_wait(head.name)?;
            // A file may start like a tree without being one.
            if content.starts_with(&MAGIC) && self.load_tree(file, Some(length))?.is_some() {
                return Ok(FileKind::Tree(length));
            }
        }
        Ok(FileKind::File(length))
    }

    /// Returns the manifest of a multi-block file, blocking.
    pub(crate) fn manifest(
        self: &Arc<Files>,
        file: FileId,
        length: u64,
    ) -> Result<Arc<Manifest>, Refusal> {
        let known = lock(&self.manifests).get(&file).map(|known| Arc::clone(known));
        let manifest = match known {
            Some(known) => known,
            None => {
                let content = self.blocks.fetch_and_wait(BlockName::manifest(BlockId(file.0)))?;
                let manifest = Manifest::decode(&content);
                let manifest = Arc::new(manifest.map_err(|error| not_a_file(file, &error))?);
                lock(&self.manifests).insert(file, Arc::clone(&manifest), content.len() as u64);
                manifest
            }
        };
        if manifest.length() != length {
            let found = manifest.length();
            tracing::warn!(%file, found, wanted = length, "a file has another length than is said");
            return Err(Refusal::Failed);
        }
        Ok(manifest)
    }

    /// Returns the parts of blocks that cover `range`, or `None` if no manifest of that length is
    /// cached.
    fn known_pieces(
        &self,
        file: FileId,
        length: u64,
        range: &Range<u64>,
    ) -> Option<VecDeque<Piece>> {
        let block_bytes = BLOCK_BYTES as u64;
        if length <= block_bytes {
            let name = BlockName::content(BlockId(file.0));
            let part = range.start as usize..range.end as usize;
            return Some(VecDeque::from([Piece { name, length: length as usize, part }]));
        }
        let manifest = lock(&self.manifests).get(&file).map(|known| Arc::clone(known))?;
        if manifest.length() != length {
            return None;
        }
        let blocks = manifest.blocks_of(range.start, range.end - range.start);
        let piece = |index: usize| {
            let (block, length) = manifest.block(index)?;
            let begin = index as u64 * block_bytes;
            let within = |at: u64| at.saturating_sub(begin).min(length as u64) as usize;
            let part = within(range.start)..within(range.end);
            Some(Piece { name: BlockName::content(block), length, part })
        };
        blocks.map(piece).collect()
    }

    /// Reads `range`, clamped to the file's `length`, and passes it to `then`, at once if it is
    /// cached. Data within one block is not copied. A scattered read fetches no whole block.
    pub(crate) fn read(
        self: &Arc<Files>,
        file: FileId,
        length: u64,
        range: Range<u64>,
        then: impl FnOnce(Result<Bytes, Refusal>) + Send + 'static,
    ) {
        let range = range.start.min(length)..range.end.min(length);
        if range.is_empty() {
            return then(Ok(Bytes::new()));
        }
        let is_scattered = lock(&self.scatter).read(file, length, &range);
        let pattern = if is_scattered { Pattern::Scattered } else { Pattern::Sequential };
        if let Some(pieces) = self.known_pieces(file, length, &range) {
            self.read_pieces(pattern, pieces, Bytes::new(), Box::new(then));
            return self.read_ahead(pattern, file, length, &range);
        }
        let files = Arc::clone(self);
        let reader = Reader(Some(then));
        self.resolve(move || {
            if let Err(refusal) = files.manifest(file, length) {
                return reader.answer(Err(fault(refusal)));
            }
            match files.known_pieces(file, length, &range) {
                Some(pieces) => {
                    let then = move |bytes| reader.answer(bytes);
                    files.read_pieces(pattern, pieces, Bytes::new(), Box::new(then));
                    files.read_ahead(pattern, file, length, &range);
                }
                // The manifest was evicted immediately.
                None => reader.answer(Err(Refusal::Unavailable)),
            }
        });
    }

    fn read_pieces(
        self: &Arc<Files>,
        pattern: Pattern,
        mut pieces: VecDeque<Piece>,
        mut so_far: Bytes,
        then: ReadThen,
    ) {
        while let Some(piece) = pieces.pop_front() {
            let Piece { name, length, ref part } = piece;
            let cached = self.blocks.try_read(name, length, part);
            if let Some(part) =
                cached.or_else(|| self.blocks.try_read_range(name.block, length, part))
            {
                so_far = joined(so_far, part);
                continue;
            }
            let files = Arc::clone(self);
            let go_on = move |part| match part {
                Ok(part) => files.read_pieces(pattern, pieces, joined(so_far, part), then),
                Err(refusal) => then(Err(fault(refusal))),
            };
            let is_range_enough = pattern == Pattern::Scattered
                && !self.blocks.is_cached_or_pending(name)
                && lock(&self.scatter).allow_range(name.block);
            if !is_range_enough {
                return self.fetch_block_of(piece, go_on);
            }
            let files = Arc::clone(self);
            let reader = Reader(Some(go_on));
            return self.blocks.fetch_range(
                name.block,
                length,
                part.clone(),
                move |part| match part {
                    Some(part) => reader.answer(part),
                    None => files.fetch_block_of(piece, move |part| reader.answer(part)),
                },
            );
        }
        then(Ok(so_far));
    }

    /// Fetches the whole block of a piece, and passes the piece to `then`.
    fn fetch_block_of(
        &self,
        piece: Piece,
        then: impl FnOnce(Result<Bytes, Refusal>) + Send + 'static,
    ) {
        self.blocks.fetch(piece.wanted(), move |fetched| {
            then(fetched.and_then(|content| {
                check_length(&piece, content.len())?;
                part_of(&content, &piece.part).ok_or(Refusal::Failed)
            }));
        });
    }

    fn read_ahead(
        self: &Arc<Files>,
        pattern: Pattern,
        file: FileId,
        length: u64,
        range: &Range<u64>,
    ) {
        if pattern == Pattern::Scattered || length <= BLOCK_BYTES as u64 {
            return;
        }
        let Some(manifest) = lock(&self.manifests).get(&file).map(|known| Arc::clone(known)) else {
            return;
        };
        let last = range.end.saturating_sub(1) / BLOCK_BYTES as u64;
        let count = u32::try_from(manifest.blocks().len()).unwrap_or(u32::MAX);
        let Ok(last) = u32::try_from(last) else {
            return;
        };
        let ahead = lock(&self.ahead).read(&file, last, count);
        // These blocks are large, so fetch each on its own thread.
        for (block, length) in ahead.filter_map(|index| manifest.block(index as usize)) {
            self.blocks.fetch_ahead([WantedBlock::content(block, length as u64)]);
        }
    }
}

impl Piece {
    fn wanted(&self) -> WantedBlock {
        WantedBlock::content(self.name.block, self.length as u64)
    }
}

/// The callback of a pending read. Dropping it unanswered reports `Unavailable`.
struct Reader<F: FnOnce(Result<Bytes, Refusal>)>(Option<F>);

impl<F: FnOnce(Result<Bytes, Refusal>)> Reader<F> {
    fn answer(mut self, bytes: Result<Bytes, Refusal>) {
        if let Some(then) = self.0.take() {
            then(bytes);
        }
    }
}

impl<F: FnOnce(Result<Bytes, Refusal>)> Drop for Reader<F> {
    fn drop(&mut self) {
        if let Some(then) = self.0.take() {
            then(Err(Refusal::Unavailable));
        }
    }
}

/// A tree being loaded. Its waiters are answered on completion or drop.
struct Loading {
    files: Arc<Files>,
    tree: FileId,
    is_answered: bool,
}

impl Loading {
    fn run(mut self, length: Option<u64>) {
        let loaded = self.files.load_tree(self.tree, length);
        let loaded = loaded.map_err(fault).and_then(|tree| tree.ok_or(Refusal::Failed));
        self.answer(&loaded);
    }

    fn answer(&mut self, loaded: &Result<Arc<Tree>, Refusal>) {
        // Later waiters belong to another load.
        self.is_answered = true;
        let waiting = lock(&self.files.waiting).0.remove(&self.tree).unwrap_or_default();
        for then in waiting {
            then(loaded.clone());
        }
    }
}

impl Drop for Loading {
    fn drop(&mut self) {
        if !self.is_answered {
            self.answer(&Err(Refusal::Unavailable));
        }
    }
}

/// Turns `NoEntry` into a failure, because everything that a tree or manifest references must
/// exist.
fn fault(refusal: Refusal) -> Refusal {
    if refusal == Refusal::NoEntry { Refusal::Failed } else { refusal }
}

fn not_a_file(file: FileId, error: &dyn std::error::Error) -> Refusal {
    tracing::warn!(%file, error = %error, "a manifest cannot be read");
    Refusal::Failed
}

fn check_length(piece: &Piece, found: usize) -> Result<(), Refusal> {
    if found == piece.length {
        return Ok(());
    }
    let block = piece.name.block;
    let wanted = piece.length;
    tracing::warn!(%block, found, wanted, "a block has another length than is said");
    Err(Refusal::Failed)
}

/// Concatenates two parts, without a copy if the first is empty. The copy is small because the
/// kernel reads at most 1 MiB at a time.
fn joined(before: Bytes, next: Bytes) -> Bytes {
    if before.is_empty() { next } else { [before, next].concat().into() }
}
