//! An in-memory `node::files::Files` that loses unsynced data as a real disk does.
//!
//! Each file has a durable and a current content. Writes become durable with their file's
//! `sync_data`, names with their folder's `sync_dir`. A power loss keeps a prefix of each file's
//! unsynced writes, the last one possibly torn at any byte, and a prefix of each folder's unsynced
//! changes. See `world` for disk latency.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use fastrand::Rng;
use memchr::memmem::find;
use node::files::{File, Files, Open};

use crate::random::chance;

/// The size of a page, the unit in which content is stored and space is counted.
const PAGE: usize = 4096;

/// A file's content as pages. An absent page uses no disk space, while a `None` page does. Both
/// read as zeros, so preallocated files use no memory.
#[derive(Clone, Debug, Default)]
struct Content {
    length: u64,
    pages: BTreeMap<u64, Option<Box<[u8]>>>,
}

impl Content {
    fn read(&self, buffer: &mut [u8], offset: u64) -> usize {
        let left = usize::try_from(self.length.saturating_sub(offset)).unwrap_or(usize::MAX);
        let count = buffer.len().min(left);
        let mut done = 0;
        while done < count {
            let at = offset + done as u64;
            let within = (at % PAGE as u64) as usize;
            let step = (PAGE - within).min(count - done);
            match self.pages.get(&(at / PAGE as u64)) {
                Some(Some(page)) => {
                    buffer[done..done + step].copy_from_slice(&page[within..within + step]);
                }
                Some(None) | None => buffer[done..done + step].fill(0),
            }
            done += step;
        }
        count
    }

    fn write(&mut self, bytes: &[u8], offset: u64) {
        let mut done = 0;
        while done < bytes.len() {
            let at = offset + done as u64;
            let within = (at % PAGE as u64) as usize;
            let step = (PAGE - within).min(bytes.len() - done);
            let piece = &bytes[done..done + step];
            let page = self.pages.entry(at / PAGE as u64).or_default();
            if let Some(page) = page {
                page[within..within + step].copy_from_slice(piece);
            } else if piece.iter().any(|&byte| byte != 0) {
                let mut fresh = vec![0; PAGE];
                fresh[within..within + step].copy_from_slice(piece);
                *page = Some(fresh.into());
            }
            done += step;
        }
        self.length = self.length.max(offset + bytes.len() as u64);
    }

    fn set_length(&mut self, length: u64) {
        if length < self.length {
            let kept = length / PAGE as u64;
            let kept_pages = length.div_ceil(PAGE as u64);
            self.pages.split_off(&kept_pages);
            if let Some(Some(page)) = self.pages.get_mut(&kept) {
                page[(length % PAGE as u64) as usize..].fill(0);
            }
        }
        self.length = length;
    }
}

/// An unsynced change to a file's content.
#[derive(Clone, Debug)]
enum Write {
    Bytes { offset: u64, bytes: Vec<u8> },
    Length(u64),
}

#[derive(Clone, Debug, Default)]
struct Inode {
    present: Content,
    durable: Content,
    unsynced: Vec<Write>,
}

impl Inode {
    fn settle(&mut self, writes: impl IntoIterator<Item = Write>) {
        for write in writes {
            match write {
                Write::Bytes { offset, bytes } => self.durable.write(&bytes, offset),
                Write::Length(length) => self.durable.set_length(length),
            }
        }
    }
}

/// Bytes that are unsynced, or that are in a file whose name is unsynced.
pub(crate) struct UnsyncedBytes(Vec<Vec<u8>>);

impl UnsyncedBytes {
    /// Returns true if a power loss could lose `content`, which is in some file. Zeros, and content
    /// too short to identify, count as durable.
    pub(crate) fn has(&self, content: &[u8]) -> bool {
        const TOO_SHORT: usize = 32;
        // For a long block, setting up a search costs more than the search itself.
        let mut long_enough = self.0.iter().filter(|bytes| bytes.len() >= content.len());
        content.len() >= TOO_SHORT && long_enough.any(|bytes| find(bytes, content).is_some())
    }
}

/// An unsynced change to a folder.
#[derive(Clone, Debug)]
enum Change {
    Folder(PathBuf),
    Link(PathBuf, u64),
    Unlink(PathBuf),
    Rename(PathBuf, PathBuf),
}

impl Change {
    fn folder(&self) -> Option<&Path> {
        match self {
            Change::Folder(path)
            | Change::Link(path, _)
            | Change::Unlink(path)
            | Change::Rename(path, _) => path.parent(),
        }
    }
}

#[derive(Clone, Debug, Default)]
struct Names {
    folders: BTreeSet<PathBuf>,
    files: BTreeMap<PathBuf, u64>,
}

impl Names {
    fn apply(&mut self, change: &Change) {
        match change {
            Change::Folder(path) => {
                self.folders.insert(path.clone());
            }
            Change::Link(path, inode) => {
                self.files.insert(path.clone(), *inode);
            }
            Change::Unlink(path) => {
                self.files.remove(path);
            }
            Change::Rename(from, to) => {
                if let Some(inode) = self.files.remove(from) {
                    self.files.insert(to.clone(), inode);
                }
            }
        }
    }
}

#[derive(Clone, Debug, Default)]
struct State {
    present: Names,
    durable: Names,
    unsynced: Vec<Change>,
    inodes: BTreeMap<u64, Inode>,
    next_inode: u64,
    /// The number of operations left before the power fails and all further ones fail.
    fuse: Option<u64>,
    /// The capacity in bytes. Writes beyond it fail.
    room: Option<u64>,
    /// An injected bug: syncs report success without syncing.
    lies: bool,
    /// True if the next file sync fails as on Linux: readers still see the bytes, but no later sync
    /// writes them. All further operations fail until the process dies.
    fails_sync: bool,
    /// An injected bug: writes of bytes that the file already has are skipped.
    skips_rewrites: bool,
}

impl State {
    fn step(&mut self) -> io::Result<()> {
        match &mut self.fuse {
            None => Ok(()),
            Some(0) => Err(io::Error::other("the power is gone")),
            Some(left) => {
                *left -= 1;
                Ok(())
            }
        }
    }

    fn change(&mut self, change: Change) {
        self.present.apply(&change);
        self.unsynced.push(change);
    }

    fn inode(&mut self, inode: u64) -> io::Result<&mut Inode> {
        self.inodes.get_mut(&inode).ok_or_else(|| error(ErrorKind::NotFound, Path::new("inode")))
    }

    fn used(&self) -> u64 {
        self.inodes.values().map(|inode| (inode.present.pages.len() * PAGE) as u64).sum()
    }
}

fn error(kind: ErrorKind, path: &Path) -> io::Error {
    io::Error::new(kind, format!("{}: {kind}", path.display()))
}

/// Counts of the data lost in a power loss.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LostData {
    /// Writes that were lost entirely.
    pub(crate) writes: u64,
    /// Writes that survived in part.
    pub(crate) torn: u64,
    /// Folder changes that were lost.
    pub(crate) names: u64,
}

/// The files of one simulated machine. Clones share the same disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct SimFiles {
    state: Arc<Mutex<State>>,
}

impl SimFiles {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Simulates a power loss. Each unsynced write and folder change, in order, survives with a
    /// probability of `survival` per mille. Files opened earlier must not be used again.
    pub(crate) fn lose_power(&self, rng: &mut Rng, survival: u32) -> LostData {
        let mut state = self.lock();
        let state = &mut *state;
        let mut lost = LostData::default();
        for inode in state.inodes.values_mut() {
            let mut writes = std::mem::take(&mut inode.unsynced);
            let kept = writes.iter().take_while(|_| chance(rng, survival)).count();
            let mut behind = writes.split_off(kept).into_iter();
            inode.settle(writes);
            lost.writes += behind.len() as u64;
            if let Some(Write::Bytes { offset, mut bytes }) = behind.next()
                && !bytes.is_empty()
                && chance(rng, 700)
            {
                bytes.truncate(rng.usize(0..bytes.len()));
                if !bytes.is_empty() {
                    lost.torn += 1;
                    lost.writes -= 1;
                    inode.settle([Write::Bytes { offset, bytes }]);
                }
            }
            inode.present = inode.durable.clone();
        }
        let mut stopped = BTreeSet::new();
        for change in std::mem::take(&mut state.unsynced) {
            let folder = change.folder().map(Path::to_owned);
            if stopped.contains(&folder) || !chance(rng, survival) {
                stopped.insert(folder);
                lost.names += 1;
            } else {
                state.durable.apply(&change);
            }
        }
        state.present = state.durable.clone();
        let named: BTreeSet<u64> = state.present.files.values().copied().collect();
        state.inodes.retain(|inode, _| named.contains(inode));
        state.fuse = None;
        lost
    }

    /// Allows `operations` more operations, then fails all others until [`SimFiles::lose_power`] is
    /// called.
    pub(crate) fn fail_after(&self, operations: u64) {
        self.lock().fuse = Some(operations);
    }

    /// Lets operations succeed again, once the process that [`SimFiles::fail_after`] stopped is
    /// dead.
    pub(crate) fn stop_failing(&self) {
        let mut state = self.lock();
        (state.fuse, state.fails_sync) = (None, false);
    }

    /// Makes the next file sync fail and lose the data that it should have written.
    pub(crate) fn fail_sync(&self) {
        self.lock().fails_sync = true;
    }

    /// Skips writes of unchanged bytes, as if a starting process did not rewrite its last records.
    pub(crate) fn skip_rewrites(&self) {
        self.lock().skips_rewrites = true;
    }

    /// Limits the capacity to the current usage plus `more` bytes. `None` removes the limit.
    pub(crate) fn limit_room(&self, more: Option<u64>) {
        let mut state = self.lock();
        let used = state.used();
        state.room = more.map(|more| used + more);
    }

    /// Makes file syncs report success without syncing.
    pub(crate) fn lie_about_syncs(&self) {
        self.lock().lies = true;
    }

    /// Flips one bit of a file at rest, so that every later read sees the change.
    pub(crate) fn flip_bit(&self, path: &Path, offset: u64, bit: u8) -> io::Result<()> {
        let mut state = self.lock();
        let inode = *state.present.files.get(path).ok_or(error(ErrorKind::NotFound, path))?;
        let inode = state.inode(inode)?;
        for content in [&mut inode.present, &mut inode.durable] {
            let mut byte = [0];
            if content.read(&mut byte, offset) == 1 {
                content.write(&[byte[0] ^ (1 << (bit % 8))], offset);
            }
        }
        Ok(())
    }

    /// Flips a random bit of a random file under `folder`, if there is one.
    pub(crate) fn rot(&self, rng: &mut Rng, folder: &Path) {
        let state = self.lock();
        let files = state.present.files.iter().filter(|(path, _)| path.starts_with(folder));
        let lengths = files.filter_map(|(path, inode)| {
            let length = state.inodes.get(inode)?.present.length;
            (length > 0).then(|| (path.clone(), length))
        });
        let lengths: Vec<(PathBuf, u64)> = lengths.collect();
        drop(state);
        if lengths.is_empty() {
            return;
        }
        let (path, length) = &lengths[rng.usize(0..lengths.len())];
        let (offset, bit) = (rng.u64(0..*length), rng.u8(0..8));
        self.flip_bit(path, offset, bit).expect("the file was listed");
    }

    /// Returns the bytes that a power loss could lose now.
    pub(crate) fn unsure(&self) -> UnsyncedBytes {
        let state = self.lock();
        let writes = state.inodes.values().flat_map(|inode| &inode.unsynced);
        let written = writes.filter_map(|write| match write {
            Write::Bytes { bytes, .. } => Some(bytes.clone()),
            Write::Length(_) => None,
        });
        let is_unnamed =
            |(path, number): &(&PathBuf, &u64)| state.durable.files.get(*path) != Some(*number);
        let unnamed = state.present.files.iter().filter(is_unnamed);
        let unnamed = unnamed.filter_map(|(_, number)| state.inodes.get(number)).map(|inode| {
            let mut bytes = vec![0; usize::try_from(inode.present.length).unwrap_or(usize::MAX)];
            inode.present.read(&mut bytes, 0);
            bytes
        });
        // Most of these bytes are preallocated zeros, which need no search.
        let holds_something = |bytes: &Vec<u8>| bytes.iter().any(|&byte| byte != 0);
        UnsyncedBytes(written.chain(unnamed).filter(holds_something).collect())
    }

    /// Returns the total length of the files that have a name.
    pub(crate) fn used_bytes(&self) -> u64 {
        let state = self.lock();
        let named = state.present.files.values().filter_map(|number| state.inodes.get(number));
        named.map(|inode| inode.present.length).sum()
    }

    /// Returns the paths of all current files.
    pub(crate) fn files(&self) -> Vec<PathBuf> {
        self.lock().present.files.keys().cloned().collect()
    }

    /// Returns another disk with the same content, which has room and does not fail.
    pub(crate) fn copy(&self) -> SimFiles {
        let state = State { fuse: None, room: None, fails_sync: false, ..self.lock().clone() };
        SimFiles { state: Arc::new(Mutex::new(state)) }
    }

    /// Replaces the disk with an empty one.
    pub(crate) fn wipe(&self) {
        let mut state = self.lock();
        *state = State { lies: state.lies, next_inode: state.next_inode, ..State::default() };
    }
}

impl Files for SimFiles {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut state = self.lock();
        state.step()?;
        let mut folders: Vec<&Path> = path.ancestors().collect();
        folders.reverse();
        for folder in folders {
            if folder.parent().is_some()
                && !folder.as_os_str().is_empty()
                && !state.present.folders.contains(folder)
            {
                state.change(Change::Folder(folder.to_owned()));
            }
        }
        Ok(())
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        let mut state = self.lock();
        state.step()?;
        if !state.present.folders.contains(path) {
            return Err(error(ErrorKind::NotFound, path));
        }
        let names = state.present.folders.iter().chain(state.present.files.keys());
        let mut names: Vec<PathBuf> = names
            .filter(|name| name.parent() == Some(path))
            .filter_map(|name| name.file_name().map(PathBuf::from))
            .collect();
        names.sort();
        Ok(names)
    }

    fn open(&self, path: &Path, how: Open) -> io::Result<Box<dyn File>> {
        let mut state = self.lock();
        state.step()?;
        let inode = match (state.present.files.get(path), how) {
            (Some(_), Open::New) => return Err(error(ErrorKind::AlreadyExists, path)),
            (Some(&inode), _) => inode,
            (None, Open::Existing) => return Err(error(ErrorKind::NotFound, path)),
            (None, _) => {
                if !path.parent().is_some_and(|folder| state.present.folders.contains(folder)) {
                    return Err(error(ErrorKind::NotFound, path));
                }
                let inode = state.next_inode;
                state.next_inode += 1;
                state.inodes.insert(inode, Inode::default());
                state.change(Change::Link(path.to_owned(), inode));
                inode
            }
        };
        Ok(Box::new(SimFile { files: self.clone(), inode, path: path.to_owned() }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.lock();
        state.step()?;
        if from.parent() != to.parent() {
            return Err(error(ErrorKind::Unsupported, to));
        }
        if !state.present.files.contains_key(from) {
            return Err(error(ErrorKind::NotFound, from));
        }
        state.change(Change::Rename(from.to_owned(), to.to_owned()));
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.lock();
        state.step()?;
        if !state.present.files.contains_key(path) {
            return Err(error(ErrorKind::NotFound, path));
        }
        state.change(Change::Unlink(path.to_owned()));
        Ok(())
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let mut state = self.lock();
        state.step()?;
        let state = &mut *state;
        state.unsynced.retain(|change| {
            let here = change.folder() == Some(path);
            if here {
                state.durable.apply(change);
            }
            !here
        });
        Ok(())
    }
}

#[derive(Debug)]
struct SimFile {
    files: SimFiles,
    inode: u64,
    path: PathBuf,
}

impl File for SimFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut state = self.files.lock();
        state.step()?;
        Ok(state.inode(self.inode)?.present.read(buffer, offset))
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.files.lock();
        state.step()?;
        if state.skips_rewrites {
            let mut there = vec![0; bytes.len()];
            let read = state.inode(self.inode)?.present.read(&mut there, offset);
            if there[..read] == *bytes {
                return Ok(());
            }
        }
        let mut bytes = bytes.to_vec();
        let wanted = bytes.len();
        if let Some(room) = state.room {
            // Existing pages need no more space.
            let mut left = room.saturating_sub(state.used()) / PAGE as u64;
            let pages = &state.inode(self.inode)?.present.pages;
            let mut fits = 0;
            while fits < wanted {
                let at = offset + fits as u64;
                if !pages.contains_key(&(at / PAGE as u64)) {
                    if left == 0 {
                        break;
                    }
                    left -= 1;
                }
                fits += PAGE - (at % PAGE as u64) as usize;
            }
            bytes.truncate(fits);
        }
        let written = bytes.len();
        let inode = state.inode(self.inode)?;
        inode.present.write(&bytes, offset);
        inode.unsynced.push(Write::Bytes { offset, bytes });
        if written < wanted { Err(error(ErrorKind::StorageFull, &self.path)) } else { Ok(()) }
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut state = self.files.lock();
        state.step()?;
        if state.fails_sync {
            state.fuse = Some(0);
            state.inode(self.inode)?.unsynced.retain(|write| matches!(write, Write::Length(_)));
            return Err(io::Error::other("the sync failed"));
        }
        if state.lies {
            return Ok(());
        }
        let inode = state.inode(self.inode)?;
        let writes = std::mem::take(&mut inode.unsynced);
        inode.settle(writes);
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        let mut state = self.files.lock();
        state.step()?;
        Ok(state.inode(self.inode)?.present.length)
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        let mut state = self.files.lock();
        state.step()?;
        let inode = state.inode(self.inode)?;
        inode.present.set_length(length);
        inode.unsynced.push(Write::Length(length));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use node::files::{read_all, replace};

    use super::*;

    fn folder(files: &SimFiles) -> PathBuf {
        let path = PathBuf::from("/data");
        files.create_dir_all(&path).unwrap();
        files.sync_dir(Path::new("/")).unwrap();
        path
    }

    #[test]
    fn power_loss_keeps_synced_data_and_a_prefix_of_the_rest() {
        let mut torn = 0;
        for seed in 0..200 {
            let files = SimFiles::default();
            let path = folder(&files).join("log");
            let file = files.open(&path, Open::New).unwrap();
            files.sync_dir(Path::new("/data")).unwrap();
            file.write_all_at(b"synced", 0).unwrap();
            file.sync_data().unwrap();
            file.write_all_at(b" first", 6).unwrap();
            file.write_all_at(b" second", 12).unwrap();
            let lost = files.lose_power(&mut Rng::with_seed(seed), 500);
            let content = read_all(&files, &path).unwrap();
            assert!(b"synced first second".starts_with(&content), "{content:?}");
            assert!(content.len() >= 6);
            torn += lost.torn;
        }
        assert!(torn > 20);
    }

    #[test]
    fn a_name_is_lost_unless_its_folder_is_synced() {
        let files = SimFiles::default();
        let path = folder(&files).join("log");
        let file = files.open(&path, Open::New).unwrap();
        file.write_all_at(b"x", 0).unwrap();
        file.sync_data().unwrap();
        files.lose_power(&mut Rng::with_seed(1), 0);
        assert_eq!(files.open(&path, Open::Existing).err().unwrap().kind(), ErrorKind::NotFound);
    }

    #[test]
    fn replacing_a_file_is_atomic_under_power_loss() {
        let (mut old, mut new) = (0, 0);
        for seed in 0..300 {
            let mut rng = Rng::with_seed(seed);
            let files = SimFiles::default();
            let path = folder(&files).join("state");
            replace(&files, &path, b"old").unwrap();
            files.fail_after(rng.u64(0..8));
            let done = replace(&files, &path, b"new content").is_ok();
            files.lose_power(&mut rng, 500);
            match read_all(&files, &path).unwrap().as_slice() {
                b"old" => {
                    assert!(!done);
                    old += 1;
                }
                b"new content" => new += 1,
                other => panic!("{other:?}"),
            }
        }
        assert!(old > 50 && new > 50, "{old} {new}");
    }

    #[test]
    fn a_disk_that_fakes_syncs_loses_synced_data() {
        let files = SimFiles::default();
        let path = folder(&files).join("state");
        replace(&files, &path, b"old").unwrap();
        files.lie_about_syncs();
        replace(&files, &path, b"new").unwrap();
        files.lose_power(&mut Rng::with_seed(1), 0);
        assert_eq!(read_all(&files, &path).unwrap(), b"");
    }

    #[test]
    fn data_is_durable_once_its_file_and_name_are_synced() {
        let files = SimFiles::default();
        let path = folder(&files).join("log");
        let file = files.open(&path, Open::New).unwrap();
        file.write_all_at(&[7; 100], 50).unwrap();
        assert!(files.unsure().has(&[7; 100]));
        file.sync_data().unwrap();
        assert!(files.unsure().has(&[7; 100]), "the name is not");
        files.sync_dir(Path::new("/data")).unwrap();
        assert!(!files.unsure().has(&[7; 100]));
        file.write_all_at(&[8; 100], 150).unwrap();
        assert!(!files.unsure().has(&[7; 100]) && files.unsure().has(&[8; 100]));
    }

    #[test]
    fn bit_rot_flips_one_bit_under_the_given_folder() {
        let files = SimFiles::default();
        let path = folder(&files).join("state");
        replace(&files, &path, &[0; 9]).unwrap();
        files.rot(&mut Rng::with_seed(1), Path::new("/elsewhere"));
        assert_eq!(read_all(&files, &path).unwrap(), [0; 9]);
        files.rot(&mut Rng::with_seed(1), Path::new("/data"));
        let bits: u32 = read_all(&files, &path).unwrap().iter().map(|byte| byte.count_ones()).sum();
        assert_eq!(bits, 1);
    }

    #[test]
    fn a_full_disk_refuses_writes_and_keeps_existing_data() {
        let files = SimFiles::default();
        let path = folder(&files).join("state");
        replace(&files, &path, b"old").unwrap();
        files.limit_room(Some(10));
        let error = replace(&files, &path, &[7; 9000]).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::StorageFull);
        assert_eq!(read_all(&files, &path).unwrap(), b"old");
        files.limit_room(None);
        replace(&files, &path, &[7; 9000]).unwrap();
        assert_eq!(read_all(&files, &path).unwrap(), [7; 9000]);
    }

    #[test]
    fn reads_see_a_flipped_bit() {
        let files = SimFiles::default();
        let path = folder(&files).join("state");
        replace(&files, &path, b"a").unwrap();
        files.flip_bit(&path, 0, 1).unwrap();
        assert_eq!(read_all(&files, &path).unwrap(), b"c");
    }

    #[test]
    fn shortening_and_extending_leaves_zeros() {
        let files = SimFiles::default();
        let path = folder(&files).join("log");
        let file = files.open(&path, Open::New).unwrap();
        file.write_all_at(&[1; 10_000], 0).unwrap();
        file.set_len(5_000).unwrap();
        file.set_len(10_000).unwrap();
        let content = read_all(&files, &path).unwrap();
        assert!(content[..5_000].iter().all(|&b| b == 1));
        assert!(content[5_000..].iter().all(|&b| b == 0));
        assert_eq!(content.len(), 10_000);
    }
}
