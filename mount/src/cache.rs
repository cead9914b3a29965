//! Stores cached blocks on the local disk, as numbered files in a folder that one process owns.
//!
//! A file holds one large block or several small ones and ends with an index of them. A file
//! without the index is incomplete. Nothing is synced, so after a crash a file may hold anything,
//! and its blocks count as unverified. See `blocks.rs` for verification, the size limit and
//! eviction.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, ErrorKind, Seek, SeekFrom, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use bytemuck::{Pod, Zeroable};
use bytes::Bytes;
use proto::ids::BlockId;
use rustix::fs::{AtFlags, CWD, FlockOperation, linkat};

use crate::logic::disk::{BlockFile, BlockName, CacheLocation};

/// The subfolder for this layout version. Folders of other versions are left alone.
const LAYOUT: &str = "blocks-2";

/// The last bytes of a complete file.
const MAGIC: u32 = u32::from_le_bytes(*b"rmbk");

/// The write buffer size for small blocks, estimated so that one fetch takes a few writes.
const BUFFER_BYTES: usize = 256 << 10;

/// The index entry of a block. The entries follow all blocks of the file.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C, packed)]
struct Entry {
    block: u128,
    length: u32,
    is_manifest: u8,
}

/// The footer that follows a file's entries.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C, packed)]
struct Tail {
    entry_count: u32,
    magic: u32,
}

/// An error in opening the cache folder.
#[derive(Debug, thiserror::Error)]
pub enum CacheError {
    /// An operation on a file or folder failed.
    #[error("{operation} {}", path.display())]
    Folder {
        /// The operation that failed.
        operation: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// Another process uses the folder.
    #[error("the cache folder {} is used by another process", path.display())]
    InUse {
        /// The folder.
        path: PathBuf,
    },
}

/// The number of the next file. All folders share it, because an ending mount and its successor may
/// briefly write at the same time.
static NEXT: AtomicU64 = AtomicU64::new(0);

/// The cache folder.
#[derive(Debug)]
pub(crate) struct Cache {
    blocks: PathBuf,
}

/// A lock that keeps other processes and mounts out of the folder. It is released on drop, or when
/// the process ends for any reason.
#[derive(Debug)]
pub(crate) struct CacheLock(File);

impl Drop for CacheLock {
    fn drop(&mut self) {
        // Unlock explicitly: a child being spawned also holds the file until it calls exec.
        let _ = rustix::fs::flock(&self.0, FlockOperation::Unlock);
    }
}

impl Cache {
    /// Opens or creates a cache folder and returns its files, oldest first.
    pub(crate) fn open(folder: &Path) -> Result<(Cache, CacheLock, Vec<BlockFile>), CacheError> {
        let failed = |operation, path: &Path| {
            let path = path.to_owned();
            move |source| CacheError::Folder { operation, path, source }
        };
        let blocks = folder.join(LAYOUT);
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(&blocks);
        made.map_err(failed("make the cache folder", &blocks))?;
        let path = folder.join("lock");
        let mut options = OpenOptions::new();
        let options = options.create(true).truncate(false).write(true).mode(0o600);
        let lock = options.open(&path).map_err(failed("open", &path))?;
        match rustix::fs::flock(&lock, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(rustix::io::Errno::WOULDBLOCK) => {
                return Err(CacheError::InUse { path: folder.to_owned() });
            }
            Err(error) => return Err(failed("lock", &path)(error.into())),
        }
        let cache = Cache { blocks };
        let lock = CacheLock(lock);
        let found = cache.scan().map_err(failed("read the cache folder", &cache.blocks))?;
        Ok((cache, lock, found))
    }

    fn scan(&self) -> io::Result<Vec<BlockFile>> {
        let mut found = Vec::new();
        for file in fs::read_dir(&self.blocks)? {
            let name = file?.file_name();
            let number = name.to_str().and_then(|name| u64::from_str_radix(name, 16).ok());
            let Some(number) = number.filter(|number| self.path(*number).ends_with(&name)) else {
                continue;
            };
            match self.find(number).ok().flatten() {
                Some(file) => found.push(file),
                None => fs::remove_file(self.path(number))?,
            }
        }
        found.sort_by_key(|file| file.number);
        let next = found.last().map_or(0, |last| last.number.saturating_add(1));
        NEXT.fetch_max(next, Ordering::Relaxed);
        Ok(found)
    }

    /// Reads a file's index. Returns `None` if the file is incomplete.
    fn find(&self, number: u64) -> io::Result<Option<BlockFile>> {
        let file = File::open(self.path(number))?;
        let length = file.metadata()?.len();
        let mut tail = [0; size_of::<Tail>()];
        let Some(tail_at) = length.checked_sub(tail.len() as u64) else { return Ok(None) };
        file.read_exact_at(&mut tail, tail_at)?;
        let tail: Tail = bytemuck::pod_read_unaligned(&tail);
        let entry_bytes = u64::from(tail.entry_count) * size_of::<Entry>() as u64;
        let entries_at = if tail.magic == MAGIC { tail_at.checked_sub(entry_bytes) } else { None };
        let Some(entries_at) = entries_at else { return Ok(None) };
        let mut entries = vec![0; usize::try_from(entry_bytes).map_err(io::Error::other)?];
        file.read_exact_at(&mut entries, entries_at)?;
        let entries = entries.chunks_exact(size_of::<Entry>()).map(|entry| {
            let entry: Entry = bytemuck::pod_read_unaligned(entry);
            let name =
                BlockName { block: BlockId(entry.block), is_manifest: entry.is_manifest != 0 };
            (name, u64::from(entry.length))
        });
        let blocks: Vec<(BlockName, u64)> = entries.collect();
        let is_whole = blocks.iter().map(|(_, length)| length).sum::<u64>() == entries_at;
        Ok(is_whole.then_some(BlockFile { number, blocks, length }))
    }

    fn path(&self, number: u64) -> PathBuf {
        self.blocks.join(format!("{number:016x}"))
    }

    /// Reads exactly `length` bytes of a block, starting at `offset`.
    pub(crate) fn read(
        &self,
        place: &CacheLocation,
        offset: u64,
        length: usize,
    ) -> io::Result<Vec<u8>> {
        let file = File::open(self.path(place.file))?;
        let mut content = vec![0; length];
        file.read_exact_at(&mut content, place.offset + offset)?;
        Ok(content)
    }

    /// Allocates a file number for `blocks` and computes the file's layout.
    pub(crate) fn plan(blocks: &[(BlockName, Bytes)]) -> BlockFile {
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let blocks: Vec<(BlockName, u64)> =
            blocks.iter().map(|(name, content)| (*name, content.len() as u64)).collect();
        let reported = blocks.len() * size_of::<Entry>() + size_of::<Tail>();
        let length = blocks.iter().map(|(_, length)| length).sum::<u64>() + reported as u64;
        BlockFile { number, blocks, length }
    }

    /// Allocates a file number for a file that has only these blocks. It lacks the index, so the next
    /// start removes it.
    pub(crate) fn plan_adopted(blocks: Vec<(BlockName, u64)>) -> BlockFile {
        let length = blocks.iter().map(|(_, length)| length).sum();
        BlockFile { number: NEXT.fetch_add(1, Ordering::Relaxed), blocks, length }
    }

    /// Gives the file to which `path` leads a second name in the cache.
    pub(crate) fn link(&self, file: &BlockFile, path: &Path) -> io::Result<()> {
        Ok(linkat(CWD, path, CWD, self.path(file.number), AtFlags::SYMLINK_FOLLOW)?)
    }

    /// Writes a file that [`Cache::plan`] laid out for these blocks.
    pub(crate) fn write(&self, file: &BlockFile, blocks: &[(BlockName, Bytes)]) -> io::Result<()> {
        let path = self.path(file.number);
        let mut options = OpenOptions::new();
        let out = options.write(true).create_new(true).mode(0o600).open(&path)?;
        write_blocks(&out, blocks).inspect_err(|_| {
            // Report the write error, not a failed cleanup.
            let _ = fs::remove_file(&path);
        })
    }

    /// Deletes a file, ignoring one that is already gone.
    pub(crate) fn remove(&self, number: u64) {
        match fs::remove_file(self.path(number)) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                tracing::warn!(number, %error, "a file of cached blocks cannot be removed");
            }
            _ => {}
        }
    }
}

fn write_blocks(file: &File, blocks: &[(BlockName, Bytes)]) -> io::Result<()> {
    let mut out = BufWriter::with_capacity(BUFFER_BYTES, file);
    if let [(_, only)] = blocks {
        // The mount's own pages already hold a large block, so it needs no place in the page cache.
        node::direct::write_all_at(file, only, 0)?;
        out.seek(SeekFrom::End(0))?;
    } else {
        blocks.iter().try_for_each(|(_, content)| out.write_all(content))?;
    }
    for (name, content) in blocks {
        let length = u32::try_from(content.len()).map_err(io::Error::other)?;
        let is_manifest = u8::from(name.is_manifest);
        out.write_all(bytemuck::bytes_of(&Entry { block: name.block.0, length, is_manifest }))?;
    }
    let entry_count = u32::try_from(blocks.len()).map_err(io::Error::other)?;
    out.write_all(bytemuck::bytes_of(&Tail { entry_count, magic: MAGIC }))?;
    out.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(number: u128, content: &[u8]) -> (BlockName, Bytes) {
        (BlockName::content(BlockId(number)), Bytes::copy_from_slice(content))
    }

    /// Writes blocks into one file.
    fn write(cache: &Cache, blocks: &[(BlockName, Bytes)]) -> BlockFile {
        let file = Cache::plan(blocks);
        cache.write(&file, blocks).unwrap();
        file
    }

    #[test]
    fn complete_files_survive_a_restart_and_partial_ones_are_removed() {
        let place = tempfile::tempdir().unwrap();
        let (cache, lock, found) = Cache::open(place.path()).unwrap();
        assert!(found.is_empty());
        let manifest = (BlockName::manifest(BlockId(1)), Bytes::from_static(b"manifest"));
        let several = write(&cache, &[block(1, b"one"), manifest, block(2, b"")]);
        let single = write(&cache, &[block(3, b"three")]);
        assert!(matches!(Cache::open(place.path()), Err(CacheError::InUse { .. })));
        drop((cache, lock));

        let folder = place.path().join(LAYOUT);
        let whole = fs::read(folder.join(format!("{:016x}", single.number))).unwrap();
        assert_eq!(whole.len() as u64, single.length);
        let begun = |number: u64| folder.join(format!("{:016x}", u64::MAX - number));
        for length in 0..whole.len() {
            fs::write(begun(length as u64), &whole[..length]).unwrap();
        }
        fs::write(begun(99), [&b"more"[..], &whole].concat()).unwrap();
        fs::write(folder.join("somebody's"), "own").unwrap();
        let (cache, _lock, found) = Cache::open(place.path()).unwrap();
        assert_eq!(found, [several.clone(), single]);
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 3);

        let second = CacheLocation { file: several.number, offset: 3, length: 8, checksums: None };
        assert_eq!(cache.read(&second, 4, 4).unwrap(), b"fest");
        cache.remove(several.number);
        cache.remove(several.number);
        assert!(cache.read(&second, 4, 4).is_err());
    }

    #[test]
    fn large_blocks_round_trip() {
        let place = tempfile::tempdir().unwrap();
        let (cache, _lock, _) = Cache::open(place.path()).unwrap();
        for length in [(1 << 20) - 1, 1 << 20, (4 << 20) - 77] {
            let content: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            let file = write(&cache, &[block(1, &content)]);
            let whole = CacheLocation {
                file: file.number,
                offset: 0,
                length: length as u64,
                checksums: None,
            };
            assert!(cache.read(&whole, 0, length).unwrap() == content, "{length} bytes");
        }
    }
}
