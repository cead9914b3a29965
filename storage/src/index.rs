//! The in-memory index: an ordered map from block UUIDs to their locations on disk.
//!
//! The index is the result of applying the records of all volumes in order. At startup they come
//! from the tables and the last volume; later, each record is applied once it is durable. This
//! module does no I/O; see `disk.rs` for that.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use proto::ids::BlockId;

use crate::space::VolumeUsage;
use crate::volume::{Entry, HEAD_BYTES, Record, RecordBody};

// An entry and its key take 48 bytes, or about 75 in the B-tree: a 544-byte node holds at most 11
// entries and 7.6 on average, and there is one inner node per eight nodes.
const _: () = assert!(size_of::<Entry>() == 32);

/// The durable blocks. Each takes about 75 bytes of memory.
#[derive(Debug, Default)]
pub(crate) struct Index {
    entries: BTreeMap<BlockId, Entry>,
    bytes: u64,
    /// Damaged blocks that have no delete record on disk yet. Each was an entry before, which
    /// bounds this list.
    forgotten: Vec<(BlockId, Entry)>,
    /// Blocks whose last read failed with an I/O error. They count as absent but stay on disk,
    /// because a later read may succeed.
    unreadable: BTreeSet<BlockId>,
}

impl Index {
    pub(crate) fn get(&self, block: BlockId) -> Option<Entry> {
        self.entries.get(&block).copied()
    }

    /// Returns true if the block is present and not known to be unreadable.
    pub(crate) fn contains(&self, block: BlockId) -> bool {
        self.entries.contains_key(&block) && !self.unreadable.contains(&block)
    }

    /// Returns true if the last read of the block failed with an I/O error.
    pub(crate) fn is_unreadable(&self, block: BlockId) -> bool {
        self.unreadable.contains(&block)
    }

    /// Marks a block as unreadable if it is still at `entry`. Returns true if it was newly marked.
    pub(crate) fn note_unreadable(&mut self, block: BlockId, entry: &Entry) -> bool {
        let is_there = self.entries.get(&block).is_some_and(|it| it.has_same_location(entry));
        is_there && self.unreadable.insert(block)
    }

    /// Clears the unreadable mark after a successful read.
    pub(crate) fn note_readable(&mut self, block: BlockId) {
        self.unreadable.remove(&block);
    }

    /// Applies a record of `volume` and updates the live bytes in `space`.
    pub(crate) fn apply(&mut self, volume: u32, record: &Record, space: &mut VolumeUsage) {
        match record.what {
            RecordBody::Block(entry) => {
                self.bytes += u64::from(entry.length);
                space.live(volume, entry.record_bytes());
                self.unreadable.remove(&record.block);
                if let Some(old) = self.entries.insert(record.block, entry) {
                    self.left(&old, space);
                    if old.volume != volume {
                        space.superseded(old.volume, record.block);
                    }
                }
            }
            RecordBody::Touch { stamp, replica_count } => {
                let Some(entry) = self.entries.get_mut(&record.block) else {
                    return;
                };
                entry.stamp = entry.stamp.max(stamp);
                entry.replica_count = entry.replica_count.max(replica_count);
                space.live(volume, HEAD_BYTES);
                space.dead(entry.touched, HEAD_BYTES);
                entry.touched = volume;
            }
            RecordBody::Delete { about } => {
                if let Some(entry) = self.entries.get(&record.block).copied()
                    && entry.volume == about
                {
                    self.entries.remove(&record.block);
                    self.unreadable.remove(&record.block);
                    self.left(&entry, space);
                }
                space.deleted(volume, record.block, about);
            }
        }
    }

    /// Accounts the records of a removed or replaced entry as dead.
    fn left(&mut self, old: &Entry, space: &mut VolumeUsage) {
        self.bytes -= u64::from(old.length);
        space.dead(old.volume, old.record_bytes());
        space.dead(old.touched, HEAD_BYTES);
    }

    /// Removes a damaged block from memory and queues its delete record. Returns false if the block
    /// is no longer at `entry`.
    pub(crate) fn forget(&mut self, block: BlockId, entry: &Entry) -> bool {
        let is_there = self.entries.get(&block).is_some_and(|it| it.has_same_location(entry));
        if is_there {
            self.entries.remove(&block);
            self.unreadable.remove(&block);
            self.bytes -= u64::from(entry.length);
            self.forgotten.push((block, *entry));
        }
        is_there
    }

    /// Returns true if damaged blocks are waiting for their delete records.
    pub(crate) fn has_forgotten(&self) -> bool {
        !self.forgotten.is_empty()
    }

    /// Takes up to `limit` damaged blocks that are waiting for their delete records.
    pub(crate) fn take_forgotten(&mut self, limit: usize) -> Vec<(BlockId, Entry)> {
        let count = self.forgotten.len().min(limit);
        self.forgotten.drain(..count).collect()
    }

    /// Puts back damaged blocks whose delete records could not be written.
    pub(crate) fn return_forgotten(&mut self, forgotten: Vec<(BlockId, Entry)>) {
        self.forgotten.splice(..0, forgotten);
    }

    /// Returns the blocks after `after` in ascending order, or all blocks if it is `None`.
    pub(crate) fn behind(
        &self,
        after: Option<BlockId>,
    ) -> impl Iterator<Item = (BlockId, &Entry)> + use<'_> {
        let begin = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.entries.range((begin, Bound::Unbounded)).map(|(&block, entry)| (block, entry))
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the total length of all blocks.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }
}
