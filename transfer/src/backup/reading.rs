//! Reads single blocks of a backup, without a cluster.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

use client::internal::BlockSource;
use client::logic::check::{BlockStore, Checkup, Replicas, check};
use client::logic::transfer::SourceBlock;
use proto::ids::{BlockId, NodeId};
use proto::keepers::Keepers;
use remuda::remote::error::{Error, Result};

use super::archive::Archive;
use super::state::SavedState;

/// The bytes of the packs that stay in memory. The files of one folder may be from many nights.
const CACHE_BYTES: u64 = 256 << 20;

/// The intact blocks of the packs that were read last, with their positions. The newest is last.
#[derive(Default)]
struct Cache(VecDeque<(usize, BTreeMap<BlockId, Vec<u8>>)>);

impl Cache {
    fn read(&mut self, archive: &Archive, block: BlockId) -> Result<Option<Vec<u8>>> {
        let located = archive.blocks.get(&block).map(|location| location.pack as usize);
        // A damaged pack may still have it.
        let others = (0..archive.packs.len())
            .filter(|position| archive.packs[*position].entries.iter().any(|it| it.block == block));
        for position in located.into_iter().chain(others) {
            if let Some(content) = self.pack(archive, position)?.get(&block) {
                return Ok(Some(content.clone()));
            }
        }
        Ok(None)
    }

    fn pack(&mut self, archive: &Archive, position: usize) -> Result<&BTreeMap<BlockId, Vec<u8>>> {
        let cached = self.0.iter().rposition(|(known, _)| *known == position);
        if let Some(cached) = cached.and_then(|cached| self.0.remove(cached)) {
            self.0.push_back(cached);
        } else {
            while self.0.iter().map(|(known, _)| archive.packs[*known].length).sum::<u64>()
                > CACHE_BYTES
            {
                self.0.pop_front();
            }
            let pack = &archive.packs[position];
            let bytes = archive.place.get(&pack.name)?.unwrap_or_default();
            let blocks =
                pack.intact_blocks(&bytes).map(|(entry, content)| (entry.block, content.to_vec()));
            self.0.push_back((position, blocks.collect()));
        }
        Ok(&self.0[self.0.len() - 1].1)
    }
}

impl Archive {
    /// Walks keepers through the archive alone, and keeps their blocks. The result names those that lack some.
    pub(super) fn keep_all(&mut self, keepers: &Keepers) -> Result<Checkup> {
        check(keepers, false, &mut Walked { archive: self, cache: Cache::default() })
    }
}

/// An archive in the role of the only storage node.
struct Walked<'a> {
    archive: &'a mut Archive,
    cache: Cache,
}

impl BlockStore for Walked<'_> {
    type Error = Error;

    fn read(&mut self, block: BlockId) -> Result<Option<Vec<u8>>> {
        self.cache.read(self.archive, block)
    }

    fn count(&mut self, blocks: &[SourceBlock]) -> Result<Vec<Replicas>> {
        let counts = blocks.iter().map(|source| u8::from(self.archive.keep(source.block, 0)));
        Ok(counts.map(|count| Replicas { found: count, wanted: count }).collect())
    }

    fn owner_count(&self) -> usize {
        1
    }

    fn silent_nodes(&self) -> Vec<NodeId> {
        Vec::new()
    }
}

/// Serves a client in place of the storage nodes. The client's released types are unwind safe, and so
/// must its locks be.
pub struct BlockReader(Mutex<Reading>);

struct Reading {
    archive: Archive,
    cache: Cache,
    failure: Option<Error>,
}

impl BlockReader {
    pub fn open(saved: &SavedState<'_>) -> Result<BlockReader> {
        let archive = Archive::open(&saved.place, false)?;
        Ok(BlockReader(Mutex::new(Reading { archive, cache: Cache::default(), failure: None })))
    }

    /// Returns why a block could not be read. The client would blame the storage nodes.
    pub fn take_failure(&self) -> Option<Error> {
        self.lock().failure.take()
    }

    fn lock(&self) -> MutexGuard<'_, Reading> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl BlockSource for BlockReader {
    fn read(&self, block: BlockId) -> Option<Vec<u8>> {
        let Reading { archive, cache, failure } = &mut *self.lock();
        let lack = || {
            let hint = if archive.packs.is_empty() {
                "only `remuda cluster backup --files` saves files"
            } else {
                "try another backup, with --at"
            };
            Error::Failed(format!("the backup lacks the block {block}")).hint(hint)
        };
        let read = cache.read(archive, block).and_then(|content| content.ok_or_else(lack));
        read.map_err(|error| *failure = Some(error)).ok()
    }
}
