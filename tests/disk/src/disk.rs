//! The faults that a test can cause on a disk, and the facts that it can read.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use fastrand::Rng;
use memchr::memmem::find;

use crate::content::{Inode, Write};
use crate::state::{State, Syncs};

/// Bytes that are unsynced, or that are in a file whose name is unsynced.
pub struct UnsyncedBytes(Vec<Vec<u8>>);

impl UnsyncedBytes {
    /// Returns true if a power loss could lose `content`, which is in some file. Zeros, and content
    /// too short to identify, count as durable.
    pub fn has(&self, content: &[u8]) -> bool {
        const TOO_SHORT: usize = 32;
        // For a long block, setting up a search costs more than the search itself.
        let mut long_enough = self.0.iter().filter(|bytes| bytes.len() >= content.len());
        content.len() >= TOO_SHORT && long_enough.any(|bytes| find(bytes, content).is_some())
    }
}

/// Counts of the data lost in a power loss.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LostData {
    /// Writes that were lost entirely.
    pub writes: u64,
    /// Writes that survived in part.
    pub torn: u64,
    /// Folder changes that were lost.
    pub names: u64,
}

/// The files of one simulated machine. Clones share the same disk.
#[derive(Clone, Debug, Default)]
pub struct FakeDisk {
    state: Arc<Mutex<State>>,
}

impl FakeDisk {
    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Simulates a power loss. Each unsynced write and folder change, in order, survives with a
    /// probability of `survival` per mille. Files opened earlier must not be used again.
    pub fn lose_power(&self, rng: &mut Rng, survival: u32) -> LostData {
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
        }
        lost.names = restart(state, || chance(rng, survival));
        lost
    }

    /// Simulates a power loss on a disk that reorders writes. Each unsynced write survives
    /// independently of the others, and may be torn at any multiple of 64 bytes.
    pub fn lose_power_out_of_order(&self, rng: &mut Rng) -> LostData {
        let mut state = self.lock();
        let mut lost = LostData::default();
        for inode in state.inodes.values_mut() {
            for mut write in std::mem::take(&mut inode.unsynced) {
                if rng.bool() {
                    lost.writes += 1;
                    continue;
                }
                if let Write::Bytes { bytes, .. } = &mut write
                    && bytes.len() > 64
                    && rng.bool()
                {
                    lost.torn += 1;
                    bytes.truncate(rng.usize(0..bytes.len() / 64) * 64);
                }
                inode.settle([write]);
            }
        }
        lost.names = restart(&mut state, || chance(rng, 600));
        lost
    }

    /// Discards all that is not synced.
    pub fn crash(&self) {
        let mut state = self.lock();
        state.inodes.values_mut().for_each(|inode| inode.unsynced.clear());
        restart(&mut state, || false);
    }

    /// Allows `operations` more operations, then fails all others until [`FakeDisk::lose_power`] is
    /// called.
    pub fn fail_after(&self, operations: u64) {
        self.lock().fuse = Some(operations);
    }

    /// Lets operations succeed again, once the process that [`FakeDisk::fail_after`] stopped is
    /// dead.
    pub fn stop_failing(&self) {
        let mut state = self.lock();
        state.fuse = None;
        if state.syncs != Syncs::Lie {
            state.syncs = Syncs::Work;
        }
    }

    pub fn set_syncs(&self, syncs: Syncs) {
        self.lock().syncs = syncs;
    }

    /// Makes all reads of a file fail.
    pub fn fail_reads(&self, path: &Path) {
        self.lock().named(path).expect("a file").is_unreadable = true;
    }

    /// Skips writes of unchanged bytes, as if a starting process did not rewrite its last records.
    pub fn skip_rewrites(&self) {
        self.lock().skips_rewrites = true;
    }

    /// Leaves `more` bytes free. `None` removes the limit.
    pub fn leave_free(&self, more: Option<u64>) {
        let mut state = self.lock();
        state.capacity = more.map(|more| state.used() + more);
        state.hides_capacity = false;
    }

    /// Like [`FakeDisk::leave_free`], but only a failed write reveals the limit.
    pub fn set_quota(&self, more: Option<u64>) {
        self.leave_free(more);
        self.lock().hides_capacity = true;
    }

    /// Replaces a file's content at rest.
    pub fn change(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
        let mut state = self.lock();
        let inode = state.named(path).expect("a file");
        let mut bytes = inode.present.bytes();
        change(&mut bytes);
        *inode = Inode::default();
        inode.present.write(&bytes, 0);
        inode.durable = inode.present.clone();
    }

    /// Flips one bit of a file at rest, so that every later read sees the change.
    pub fn flip_bit(&self, path: &Path, offset: u64, bit: u8) {
        let mut state = self.lock();
        let inode = state.named(path).expect("a file");
        for content in [&mut inode.present, &mut inode.durable] {
            let mut byte = [0];
            if content.read(&mut byte, offset) == 1 {
                content.write(&[byte[0] ^ (1 << (bit % 8))], offset);
            }
        }
    }

    /// Flips a random bit of a random file under `folder`, if there is one.
    pub fn rot(&self, rng: &mut Rng, folder: &Path) {
        let mut paths = self.paths();
        paths.retain(|path| path.starts_with(folder) && self.length(path) > 0);
        if !paths.is_empty() {
            let path = &paths[rng.usize(0..paths.len())];
            self.flip_bit(path, rng.u64(0..self.length(path)), rng.u8(0..8));
        }
    }

    /// Returns the bytes that a power loss could lose now.
    pub fn unsure(&self) -> UnsyncedBytes {
        let state = self.lock();
        let writes = state.inodes.values().flat_map(|inode| &inode.unsynced);
        let written = writes.filter_map(|write| match write {
            Write::Bytes { bytes, .. } => Some(bytes.clone()),
            Write::Length(_) => None,
        });
        let is_unnamed =
            |(path, number): &(&PathBuf, &u64)| state.durable.files.get(*path) != Some(*number);
        let unnamed = state.present.files.iter().filter(is_unnamed);
        let unnamed = unnamed.filter_map(|(_, number)| state.inodes.get(number));
        let unnamed = unnamed.map(|inode| inode.present.bytes());
        // Most of these bytes are preallocated zeros, which need no search.
        let holds_something = |bytes: &Vec<u8>| bytes.iter().any(|&byte| byte != 0);
        UnsyncedBytes(written.chain(unnamed).filter(holds_something).collect())
    }

    /// Returns the total length of the files that have a name.
    pub fn used_bytes(&self) -> u64 {
        self.lock().used()
    }

    pub fn length(&self, path: &Path) -> u64 {
        self.lock().named(path).expect("a file").present.length
    }

    /// Returns the number of successful syncs of files.
    pub fn file_syncs(&self) -> u64 {
        self.lock().file_syncs
    }

    /// Returns the number of successful syncs of files and folders.
    pub fn syncs(&self) -> u64 {
        let state = self.lock();
        state.file_syncs + state.folder_syncs
    }

    /// Returns the paths of all current files.
    pub fn paths(&self) -> Vec<PathBuf> {
        self.lock().present.files.keys().cloned().collect()
    }

    /// Returns another disk with the same content, which has space and does not fail.
    pub fn copy(&self) -> FakeDisk {
        let state = State { capacity: None, ..self.lock().clone() };
        let copy = FakeDisk { state: Arc::new(Mutex::new(state)) };
        copy.stop_failing();
        copy
    }

    /// Replaces the disk with an empty one.
    pub fn wipe(&self) {
        let mut state = self.lock();
        let syncs = if state.syncs == Syncs::Lie { Syncs::Lie } else { Syncs::Work };
        *state = State { syncs, next_inode: state.next_inode, ..State::default() };
    }
}

/// Returns true with a probability of `per_mille` in a thousand.
fn chance(rng: &mut Rng, per_mille: u32) -> bool {
    rng.u32(0..1000) < per_mille
}

/// Keeps each folder's unsynced changes until `survives` says no, and returns to the durable state.
/// Returns the number of lost changes.
fn restart(state: &mut State, mut survives: impl FnMut() -> bool) -> u64 {
    let mut lost = 0;
    let mut stopped = BTreeSet::new();
    for change in std::mem::take(&mut state.unsynced) {
        let folder = change.folder().map(Path::to_owned);
        if stopped.contains(&folder) || !survives() {
            stopped.insert(folder);
            lost += 1;
        } else {
            state.durable.apply(&change);
        }
    }
    state.present = state.durable.clone();
    let named: BTreeSet<u64> = state.present.files.values().copied().collect();
    state.inodes.retain(|inode, _| named.contains(inode));
    state.inodes.values_mut().for_each(|inode| inode.present = inode.durable.clone());
    state.fuse = None;
    lost
}
