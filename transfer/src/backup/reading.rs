//! Reads single blocks of a backup, without a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use client::BlockSource;
use client::logic::check::{BlockStore, Checkup, Replicas, check};
use client::logic::transfer::SourceBlock;
use proto::digest::verify;
use proto::ids::{BlockId, NodeId};
use proto::keepers::Keepers;
use remuda::remote::error::{Error, Result};

use super::archive::Archive;
use super::place::{Place, read_part, read_range};

/// What earlier reads have found out.
#[derive(Default)]
struct Cache {
    /// The places of the blocks in each pack, by the pack's position.
    ranges: BTreeMap<usize, Vec<Range<u64>>>,
    downloads: Downloads,
}

impl Cache {
    fn read(&mut self, archive: &Archive, block: BlockId) -> Result<Option<Vec<u8>>> {
        let located = archive.blocks.get(&block).map(|it| (it.pack as usize, it.entry as usize));
        // A damaged pack may still have it.
        let others = archive.packs.iter().enumerate().filter_map(|(position, pack)| {
            Some((position, pack.entries.iter().position(|entry| entry.block == block)?))
        });
        for (position, entry) in located.into_iter().chain(others) {
            let pack = &archive.packs[position];
            let range = &self.ranges.entry(position).or_insert_with(|| pack.ranges())[entry];
            let content = match &archive.place {
                Place::Folder(folder) => read_part(folder, &pack.name, range)?,
                Place::S3(_) => self.downloads.read(&archive.place, &pack.name, range)?,
            };
            let kind = pack.entries[entry].kind;
            if content.as_ref().is_some_and(|content| verify(kind, block, content).is_ok()) {
                return Ok(content);
            }
        }
        Ok(None)
    }
}

/// Packs from S3, which can only be decrypted as a whole. They wait in a file without a name, because the
/// files of one folder may be from more nights than memory holds.
#[derive(Default)]
struct Downloads {
    file: Option<File>,
    /// The place of each pack in that file.
    packs: BTreeMap<String, Range<u64>>,
}

impl Downloads {
    fn read(&mut self, place: &Place, name: &str, part: &Range<u64>) -> Result<Option<Vec<u8>>> {
        let file = match &self.file {
            Some(file) => file,
            None => &*self.file.insert(tempfile::tempfile()?),
        };
        if !self.packs.contains_key(name) {
            let bytes = place.get(name)?.unwrap_or_default();
            let disk = rustix::fs::fstatvfs(file).map_err(std::io::Error::from)?;
            // It leaves half of the free space to others.
            if file.metadata()?.len() > disk.f_bavail.saturating_mul(disk.f_frsize) {
                file.set_len(0)?;
                self.packs.clear();
            }
            let start = file.metadata()?.len();
            file.write_all_at(&bytes, start)?;
            self.packs.insert(name.to_owned(), start..start + bytes.len() as u64);
        }
        let pack = &self.packs[name];
        if pack.start + part.end > pack.end {
            return Ok(None);
        }
        Ok(Some(read_range(file, &(pack.start + part.start..pack.start + part.end))?))
    }
}

/// The result of a walk through an archive alone.
pub(super) struct Walk {
    /// It names the keepers that lack some blocks.
    pub(super) checkup: Checkup,
    /// The blocks that the keepers need, as far as their folders could be read.
    pub(super) blocks: BTreeSet<BlockId>,
}

impl Archive {
    /// Keeps the blocks of these keepers. The result names those that lack some.
    pub(super) fn keep_all(&mut self, keepers: &Keepers) -> Result<Checkup> {
        let walk = self.walk(keepers, &|block| self.blocks.contains_key(&block))?;
        for block in walk.blocks {
            self.keep(block, 0);
        }
        Ok(walk.checkup)
    }

    /// Finds out what can be read of these keepers.
    pub(super) fn survey(&self, keepers: &Keepers) -> Result<Walk> {
        self.walk(keepers, &|block| self.is_readable(block))
    }

    fn walk(&self, keepers: &Keepers, has: &dyn Fn(BlockId) -> bool) -> Result<Walk> {
        let mut walked =
            Walked { archive: self, has, cache: Cache::default(), blocks: BTreeSet::new() };
        let checkup = check(keepers, false, &mut walked)?;
        Ok(Walk { checkup, blocks: walked.blocks })
    }
}

/// An archive in the role of the only storage node.
struct Walked<'a> {
    archive: &'a Archive,
    has: &'a dyn Fn(BlockId) -> bool,
    cache: Cache,
    blocks: BTreeSet<BlockId>,
}

impl BlockStore for Walked<'_> {
    type Error = Error;

    fn read(&mut self, block: BlockId) -> Result<Option<Vec<u8>>> {
        self.blocks.insert(block);
        self.cache.read(self.archive, block)
    }

    fn count(&mut self, blocks: &[SourceBlock]) -> Result<Vec<Replicas>> {
        self.blocks.extend(blocks.iter().map(|source| source.block));
        let counts = blocks.iter().map(|source| u8::from((self.has)(source.block)));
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
    pub(super) fn open(place: &Place) -> Result<BlockReader> {
        let archive = Archive::open(place, false)?;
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
