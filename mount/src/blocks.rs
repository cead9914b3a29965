//! Serves blocks to readers from memory, the local disk cache or the storage tier, in that order.
//!
//! Concurrent readers of a missing block share one fetch. They get the block before it is written
//! to disk. Every read from the disk is checked: a whole block against its digest, and a part against
//! checksums that this process took from verified content.

mod ranges;

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::channel;

use bytes::Bytes;
use node::clock::Clock;
use parking_lot::{Mutex, MutexGuard};
use proto::digest::verify;
use proto::ids::BlockId;
use proto::time::Instant;

use crate::cache::Cache;
use crate::counters::MountCounters;
use crate::logic::disk::{BlockFile, BlockName, CacheLocation, DiskIndex, SHARED_BYTES};
use crate::logic::lru::Lru;
use crate::refusal::Refusal;
use crate::remote_store::{Lengths, RemoteError, RemoteStore};
use crate::thread_pool::{LONGEST_WAIT, ThreadPool, Timeliness};

/// The size of the memory cache, which holds blocks being read and blocks that the disk could not
/// take. 16 full blocks is an estimate.
const RECENT_BYTES: u64 = 64 << 20;

/// The memory for pieces of blocks. The kernel caches the pages that were read, so this only serves their neighbours.
const PIECES_BYTES: u64 = 16 << 20;

/// The maximum number of waiting readers. The kernel sends at most one request per reading thread,
/// plus some for read-ahead, so this only guards against a faulty kernel.
const WAITING: usize = 65_536;

/// The number of blocks that one thread fetches at once. It matches the small files in one kernel
/// read-ahead of an image.
const FETCH_BATCH: usize = 32;

/// The bytes that one checksum covers, and thus the least that a read takes from the disk. The
/// checksums of a gibibyte take 128 KiB of memory.
const CHUNK_BYTES: usize = 32 << 10;

/// The number of blocks that are remembered as fetched once.
const PASSED_BLOCKS: u64 = 65_536;

/// Adopted files take at most this part of the disk cache. Nobody may ever read them, and tasks need the disk.
const ADOPTED_PART: u64 = 8;

type Callback = Box<dyn FnOnce(Result<Bytes, Refusal>) + Send>;

/// A block to fetch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WantedBlock {
    name: BlockName,
    length: Option<u64>,
}

impl WantedBlock {
    pub(crate) fn content(block: BlockId, length: u64) -> WantedBlock {
        WantedBlock { name: BlockName::content(block), length: Some(length) }
    }
}

impl From<BlockName> for WantedBlock {
    fn from(name: BlockName) -> WantedBlock {
        WantedBlock { name, length: None }
    }
}

/// The progress of a block's fetch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum FetchState {
    /// Queued as read-ahead, which has lower priority and may be dropped.
    #[default]
    Ahead,
    /// Queued for a reader.
    Queued,
    /// Being fetched by a thread.
    Begun,
}

#[derive(Default)]
struct PendingFetch {
    /// The callbacks of the waiting readers; empty for read-ahead.
    then: Vec<Callback>,
    stage: FetchState,
    length: Option<u64>,
}

struct State {
    wanted: BTreeMap<BlockName, PendingFetch>,
    waiting_count: usize,
    /// The time at which storage last delivered a block.
    last_arrival: Instant,
    recent: Lru<BlockName, Bytes>,
    /// The pieces of scattered reads, by their block, the length that is claimed for it, and their offset.
    pieces: Lru<(BlockId, usize, usize), Bytes>,
    on_disk: DiskIndex,
    /// The blocks that were not written to disk, because they are at hand.
    passed: Lru<BlockName, ()>,
    /// The numbers of the adopted files. Some may have been evicted.
    adopted: Lru<u64, ()>,
}

impl State {
    /// Returns true if a block is cached and needs no verification.
    fn is_ready(&self, name: BlockName) -> bool {
        self.recent.contains(&name)
            || self.on_disk.peek(name).is_some_and(|it| it.checksums.is_some())
    }
}

#[derive(Debug, Default)]
struct Counters {
    fetched: AtomicU64,
    fetched_bytes: AtomicU64,
    from_disk: AtomicU64,
    damaged: AtomicU64,
    failed: AtomicU64,
    shrunk: AtomicU64,
}

/// The block cache and its fetch threads.
pub(crate) struct Blocks {
    state: Mutex<State>,
    cache: Cache,
    origin: Arc<dyn RemoteStore>,
    workers: ThreadPool,
    counters: Counters,
    clock: Clock,
}

impl Blocks {
    /// Creates a cache that keeps at most `limit` bytes on disk.
    pub(crate) fn new(
        cache: Cache,
        found: Vec<BlockFile>,
        limit: u64,
        origin: Arc<dyn RemoteStore>,
        workers: ThreadPool,
    ) -> Blocks {
        let mut on_disk = DiskIndex::new(limit);
        for file in found {
            on_disk.insert(&file).into_iter().for_each(|file| cache.remove(file));
        }
        on_disk.shrink_to(limit).into_iter().for_each(|file| cache.remove(file));
        let state = State {
            wanted: BTreeMap::new(),
            waiting_count: 0,
            last_arrival: Instant(0),
            recent: Lru::new(RECENT_BYTES),
            pieces: Lru::new(PIECES_BYTES),
            on_disk,
            passed: Lru::new(PASSED_BLOCKS),
            adopted: Lru::new(limit / ADOPTED_PART),
        };
        let counters = Counters::default();
        Blocks { state: Mutex::new(state), cache, origin, workers, counters, clock: Clock::start() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // No update can panic halfway, so ignore poisoning.
        self.state.lock()
    }

    /// Reads part of a block of `length` bytes if it is cached and verified. Waits only for the
    /// disk.
    ///
    /// Also returns `None` if the block has another length; the caller detects that when it fetches
    /// the block.
    pub(crate) fn try_read(
        &self,
        name: BlockName,
        length: usize,
        part: &Range<usize>,
    ) -> Option<Bytes> {
        let mut state = self.state();
        if let Some(content) = state.recent.get(&name) {
            return if content.len() == length { part_of(content, part) } else { None };
        }
        let place = state.on_disk.get(name)?;
        if part.start > part.end || place.length != length as u64 || part.end > length {
            return None;
        }
        drop(state);
        let chunks = part.start / CHUNK_BYTES..part.end.div_ceil(CHUNK_BYTES);
        let start = chunks.start * CHUNK_BYTES;
        let end = length.min(chunks.end * CHUNK_BYTES);
        let wanted = place.checksums.as_ref()?.get(chunks)?;
        let content = self.read_cached(name, &place, start as u64, end - start)?;
        if *checksums(&content) != *wanted {
            self.forget_damaged(name, &place);
            return None;
        }
        part_of(&content.into(), &(part.start - start..part.end - start))
    }

    /// Reads part of a block from disk. An unreadable block is removed from the index.
    fn read_cached(
        &self,
        name: BlockName,
        place: &CacheLocation,
        offset: u64,
        length: usize,
    ) -> Option<Vec<u8>> {
        let read = self.cache.read(place, offset, length).inspect_err(|error| {
            // A missing file may just have been evicted. Other errors are unexpected.
            if error.kind() != ErrorKind::NotFound {
                tracing::warn!(block = %name.block, %error, "a cached block cannot be read");
            }
            self.forget(name, place);
        });
        read.ok()
    }

    fn forget_damaged(&self, name: BlockName, place: &CacheLocation) {
        self.counters.damaged.fetch_add(1, Ordering::Relaxed);
        tracing::warn!(block = %name.block, "a cached block is damaged: fetched again");
        self.forget(name, place);
    }

    fn forget(&self, name: BlockName, place: &CacheLocation) {
        let useless = self.state().on_disk.forget(name, place);
        useless.into_iter().for_each(|file| self.cache.remove(file));
    }

    /// Returns true if a block is cached or being fetched.
    pub(crate) fn is_cached_or_pending(&self, name: BlockName) -> bool {
        let state = self.state();
        state.recent.contains(&name)
            || state.on_disk.peek(name).is_some()
            || state.wanted.contains_key(&name)
    }

    /// Passes a whole block to `then`: at once if it is in memory, otherwise later on another
    /// thread.
    pub(crate) fn fetch(
        self: &Arc<Blocks>,
        block: impl Into<WantedBlock>,
        then: impl FnOnce(Result<Bytes, Refusal>) + Send + 'static,
    ) {
        let WantedBlock { name, length } = block.into();
        let mut state = self.state();
        if let Some(content) = state.recent.get(&name).map(|content| content.clone()) {
            drop(state);
            return then(Ok(content));
        }
        if state.waiting_count >= WAITING {
            drop(state);
            tracing::warn!("more than {WAITING} readers wait: one more is refused");
            return then(Err(Refusal::Unavailable));
        }
        state.waiting_count += 1;
        let wanted = state.wanted.entry(name).or_default();
        wanted.length = wanted.length.or(length);
        wanted.then.push(Box::new(then));
        if wanted.stage == FetchState::Ahead {
            wanted.stage = FetchState::Queued;
            drop(state);
            self.queue(&[name]);
        }
    }

    /// Passes a whole block to `then` if it is cached, or when a fetch that has begun ends. Starts no
    /// fetch, and waits only for the disk.
    pub(crate) fn share(&self, name: BlockName, then: impl FnOnce(Option<&[u8]>) + Send + 'static) {
        let mut state = self.state();
        let recent = state.recent.get(&name).map(|content| content.clone());
        if recent.is_none()
            && let Some(wanted) =
                state.wanted.get_mut(&name).filter(|it| it.stage == FetchState::Begun)
        {
            wanted.then.push(Box::new(move |content| then(content.ok().as_deref())));
            state.waiting_count += 1;
            return;
        }
        let place = state.on_disk.get(name);
        drop(state);
        then(recent.or_else(|| self.read_from_disk(name, &place?).map(Bytes::from)).as_deref());
    }

    /// Starts fetching blocks that the caller is about to read, in as few requests as possible.
    pub(crate) fn fetch_together(
        self: &Arc<Blocks>,
        blocks: impl IntoIterator<Item: Into<WantedBlock>>,
    ) {
        let mut state = self.state();
        let mut lacking: Vec<BlockName> = Vec::new();
        for WantedBlock { name, length } in blocks.into_iter().map(Into::into) {
            if state.is_ready(name) {
                continue;
            }
            let wanted = state.wanted.entry(name).or_default();
            wanted.length = wanted.length.or(length);
            if wanted.stage == FetchState::Ahead {
                wanted.stage = FetchState::Queued;
                lacking.push(name);
            }
        }
        drop(state);
        self.queue(&lacking);
    }

    fn queue(self: &Arc<Blocks>, names: &[BlockName]) {
        for names in names.chunks(FETCH_BATCH) {
            let blocks = Arc::clone(self);
            let queued = names.to_vec();
            if !self.workers.submit(move |begun| blocks.bring(queued, begun)) {
                tracing::warn!(count = names.len(), "too much is fetched at once: some is refused");
                names.iter().for_each(|name| self.answer(*name, &Err(Refusal::Unavailable)));
            }
        }
    }

    /// Fetches a whole block and waits for it. Do not call this on a fetch thread.
    pub(crate) fn fetch_and_wait(
        self: &Arc<Blocks>,
        block: impl Into<WantedBlock>,
    ) -> Result<Bytes, Refusal> {
        let (sender, content) = channel();
        self.fetch(block, move |fetched| {
            // The receiver is gone only if the process is exiting.
            let _ = sender.send(fetched);
        });
        content.recv().unwrap_or(Err(Refusal::Unavailable))
    }

    /// Fetches or verifies, at low priority, blocks that will probably be read.
    pub(crate) fn fetch_ahead(
        self: &Arc<Blocks>,
        blocks: impl IntoIterator<Item: Into<WantedBlock>>,
    ) {
        let mut state = self.state();
        let mut lacking: Vec<BlockName> = Vec::new();
        for WantedBlock { name, length } in blocks.into_iter().map(Into::into) {
            if !state.is_ready(name) && !state.wanted.contains_key(&name) {
                // Readers that arrive meanwhile wait for this fetch.
                state.wanted.insert(name, PendingFetch { length, ..PendingFetch::default() });
                lacking.push(name);
            }
        }
        drop(state);
        for names in lacking.chunks(FETCH_BATCH) {
            let blocks = Arc::clone(self);
            let queued = names.to_vec();
            if !self.workers.submit_ahead(move |begun| blocks.bring(queued, begun)) {
                let mut state = self.state();
                for name in names {
                    let is_unwanted =
                        |it: &PendingFetch| it.then.is_empty() && it.stage == FetchState::Ahead;
                    if state.wanted.get(name).is_some_and(is_unwanted) {
                        state.wanted.remove(name);
                    }
                }
            }
        }
    }

    /// Passes a block or an error to all its waiting readers.
    fn answer(&self, name: BlockName, fetched: &Result<Bytes, Refusal>) {
        let mut state = self.state();
        let waiting = state.wanted.remove(&name).unwrap_or_default().then;
        state.waiting_count -= waiting.len();
        if let Ok(content) = fetched {
            let bytes = content.len() as u64;
            state.recent.insert(name, content.clone(), bytes);
        }
        drop(state);
        for then in waiting {
            then(fetched.clone());
        }
    }

    /// Fetches blocks and answers their waiting readers, even if the fetch panics.
    fn bring(&self, mut names: Vec<BlockName>, begun: Timeliness) {
        let mut state = self.state();
        let mut lengths = Lengths::new();
        names.retain(|name| match state.wanted.get_mut(name) {
            Some(wanted) if wanted.stage != FetchState::Begun => {
                wanted.stage = FetchState::Begun;
                lengths.extend(wanted.length.map(|length| (*name, length)));
                true
            }
            // Another thread is fetching the block or already has.
            _ => false,
        });
        drop(state);
        let refuse = |name: &BlockName| self.answer(*name, &Err(Refusal::Unavailable));
        if begun == Timeliness::Late && self.is_stalled() {
            for name in &names {
                tracing::warn!(block = %name.block, "a block cannot be read: others took too long");
                refuse(name);
            }
            return;
        }
        let mut left: BTreeSet<BlockName> = names.iter().copied().collect();
        let mut new = Vec::new();
        let brought = catch_unwind(AssertUnwindSafe(|| {
            self.obtain(&names, &lengths, &mut |name, content, is_new| {
                left.remove(&name);
                self.answer(name, &content);
                if is_new {
                    new.extend(content.ok().map(|content| (name, content)));
                }
            });
        }));
        if brought.is_err() {
            tracing::error!("fetching blocks panicked");
            left.iter().for_each(refuse);
        }
        // A block that comes a second time may be read in small parts, and only the disk cache gives those.
        new.retain(|(name, content)| {
            !self.origin.is_at_hand(*name, content.len()) || self.has_passed_before(*name)
        });
        let (small, large): (Vec<_>, Vec<_>) =
            new.into_iter().partition(|(_, content)| content.len() <= SHARED_BYTES);
        self.keep(&small);
        large.chunks(1).for_each(|one| self.keep(one));
    }

    /// Returns true if nothing has arrived for long. While blocks arrive, storage is only slow.
    fn is_stalled(&self) -> bool {
        self.clock.now().since(self.state().last_arrival) > LONGEST_WAIT
    }

    fn has_passed_before(&self, name: BlockName) -> bool {
        let passed = &mut self.state().passed;
        let has_passed = passed.contains(&name);
        passed.insert(name, (), 1);
        has_passed
    }

    /// Passes each verified block to `give` as it arrives. The flag is true if the block is not yet
    /// on disk.
    fn obtain(
        &self,
        names: &[BlockName],
        lengths: &Lengths,
        give: &mut dyn FnMut(BlockName, Result<Bytes, Refusal>, bool),
    ) {
        let mut lacking = Vec::new();
        for &name in names {
            let place = self.state().on_disk.get(name);
            match place.and_then(|place| self.read_from_disk(name, &place)) {
                Some(content) => give(name, Ok(content.into()), false),
                None => lacking.push(name),
            }
        }
        self.origin.blocks(&lacking, lengths, &mut |name, fetched| match fetched {
            Ok(content) => {
                self.state().last_arrival = self.clock.now();
                self.counters.fetched.fetch_add(1, Ordering::Relaxed);
                self.counters.fetched_bytes.fetch_add(content.len() as u64, Ordering::Relaxed);
                give(name, Ok(content), true);
            }
            Err(error) => give(name, Err(self.refusal(name, &error)), false),
        });
    }

    /// Reports that a block was not fetched, and returns the answer for its readers.
    fn refusal(&self, name: BlockName, error: &RemoteError) -> Refusal {
        tracing::warn!(block = %name.block, %error, "a block cannot be read");
        match error {
            // A block that a tree references must exist; callers turn `NoEntry` into a failure then.
            RemoteError::Absent => Refusal::NoEntry,
            RemoteError::Failed(_) => {
                self.counters.failed.fetch_add(1, Ordering::Relaxed);
                Refusal::Unavailable
            }
        }
    }

    fn read_from_disk(&self, name: BlockName, place: &CacheLocation) -> Option<Vec<u8>> {
        let length = usize::try_from(place.length).ok()?;
        let content = self.read_cached(name, place, 0, length)?;
        if verify(name.kind(), name.block, &content).is_err() {
            self.forget_damaged(name, place);
            return None;
        }
        if place.checksums.is_none() {
            let checksums = checksums(&content);
            self.state().on_disk.verified(name, checksums);
        }
        self.counters.from_disk.fetch_add(1, Ordering::Relaxed);
        Some(content)
    }

    /// Writes blocks to one cache file.
    fn keep(&self, blocks: &[(BlockName, Bytes)]) {
        if blocks.is_empty() {
            return;
        }
        let file = Cache::plan(blocks);
        if file.disk_bytes() > self.state().on_disk.limit() {
            return;
        }
        let sums: Vec<_> = blocks.iter().map(|(name, it)| (*name, checksums(it))).collect();
        let written = self.cache.write(&file, blocks);
        let mut state = self.state();
        if file.disk_bytes() > state.on_disk.limit() {
            // The folder was handed over meanwhile. Its new owner removes partial files.
            return;
        }
        let gone = match written {
            Ok(()) => {
                let gone = state.on_disk.insert(&file);
                sums.into_iter().for_each(|(name, it)| state.on_disk.verified(name, it));
                gone
            }
            Err(error) => {
                tracing::warn!(count = blocks.len(), %error, "blocks cannot be cached");
                if !matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) {
                    return;
                }
                // The disk is full and shared with others, so evict half of the cache.
                self.counters.shrunk.fetch_add(1, Ordering::SeqCst);
                let half = state.on_disk.bytes() / 2;
                state.on_disk.shrink_to(half)
            }
        };
        drop(state);
        gone.into_iter().for_each(|file| self.cache.remove(file));
    }

    /// Links a file that consists of these blocks into the cache. Each is verified at its first read.
    pub(crate) fn adopt(&self, path: &Path, blocks: Vec<(BlockName, u64)>) {
        let file = Cache::plan_adopted(blocks);
        if file.disk_bytes() > self.limit() / ADOPTED_PART || self.cache.link(&file, path).is_err()
        {
            return;
        }
        let mut state = self.state();
        let mut gone = state.on_disk.insert(&file);
        for (old, ()) in state.adopted.insert(file.number, (), file.disk_bytes()) {
            gone.extend(state.on_disk.remove(old));
        }
        drop(state);
        gone.into_iter().for_each(|file| self.cache.remove(file));
    }

    pub(crate) fn shrink_to(&self, bytes: u64) {
        let gone = self.state().on_disk.shrink_to(bytes);
        self.counters.shrunk.fetch_add(gone.len().min(1) as u64, Ordering::SeqCst);
        gone.into_iter().for_each(|file| self.cache.remove(file));
    }

    pub(crate) fn shrunk_count(&self) -> u64 {
        self.counters.shrunk.load(Ordering::SeqCst)
    }

    pub(crate) fn limit(&self) -> u64 {
        self.state().on_disk.limit()
    }

    /// Stops using the disk so that another mount can take over the folder. Remaining readers get
    /// their blocks from storage.
    pub(crate) fn detach_disk_cache(&self) {
        self.state().on_disk = DiskIndex::new(0);
    }

    /// Returns the totals since the start.
    pub(crate) fn counters(&self) -> MountCounters {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        MountCounters {
            fetched: count(&self.counters.fetched),
            fetched_bytes: count(&self.counters.fetched_bytes),
            from_disk: count(&self.counters.from_disk),
            damaged: count(&self.counters.damaged),
            failed: count(&self.counters.failed),
            disk_bytes: self.state().on_disk.bytes(),
        }
    }
}

fn checksums(content: &[u8]) -> Arc<[u32]> {
    content.chunks(CHUNK_BYTES).map(crc32c::crc32c).collect()
}

/// Returns a slice that keeps the whole block in memory, or `None` if `part` is out of bounds.
pub(crate) fn part_of(content: &Bytes, part: &Range<usize>) -> Option<Bytes> {
    (part.start <= part.end && part.end <= content.len()).then(|| content.slice(part.clone()))
}

#[cfg(test)]
mod tests;
