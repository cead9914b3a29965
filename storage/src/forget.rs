//! Deletes blocks, and raises their stamps and replica counts.

use std::collections::{BTreeMap, BTreeSet};

use proto::ids::BlockId;

use crate::disk::Disk;
use crate::logic::writes::{PutError, Touch};
use crate::reserve::Purpose;
use crate::volume::{BlockLocation, Entry};

/// The maximum number of records per write (4 MiB).
const RECORDS_PER_WRITE: usize = 65_536;

impl Disk {
    /// Durably raises stamps and replica counts, with one sync for all items. Writes nothing if no
    /// value rises.
    ///
    /// Returns a flag per item, which is false if the block is missing or could not be raised.
    #[expect(clippy::needless_pass_by_value, reason = "handed over, as what is stored")]
    pub fn touch(&mut self, items: Vec<Touch>) -> Vec<bool> {
        self.is_stalled = false;
        self.raise(&items).into_iter().map(|raised| raised == Ok(true)).collect()
    }

    /// Raises the items. Returns for each whether the block is present, or why it could not be
    /// raised.
    pub(crate) fn raise(&mut self, items: &[Touch]) -> Vec<Result<bool, PutError>> {
        let rising = self.rising(items);
        let mut failed: BTreeMap<BlockId, PutError> = BTreeMap::new();
        for part in rising.chunks(RECORDS_PER_WRITE) {
            if let Err(error) = self.write_touches(part) {
                failed.extend(part.iter().map(|touch| (touch.block, error)));
            }
        }
        let index = self.shared.index.read();
        let raised = items.iter().map(|item| match failed.get(&item.block) {
            Some(&error) => Err(error),
            None => Ok(index.contains(item.block)),
        });
        raised.collect()
    }

    /// Returns one touch for each present block whose stamp or replica count would rise.
    fn rising(&self, items: &[Touch]) -> Vec<Touch> {
        let index = self.shared.index.read();
        let mut rising: BTreeMap<BlockId, Touch> = BTreeMap::new();
        for item in items {
            let Some(Entry { stamp, replica_count, .. }) = index.get(item.block) else {
                continue;
            };
            if item.stamp > stamp || item.replica_count > replica_count {
                let touch = Touch { block: item.block, stamp, replica_count };
                let touch = rising.entry(item.block).or_insert(touch);
                touch.stamp = touch.stamp.max(item.stamp);
                touch.replica_count = touch.replica_count.max(item.replica_count);
            }
        }
        rising.into_values().collect()
    }

    fn write_touches(&mut self, touches: &[Touch]) -> Result<(), PutError> {
        self.make_space(Purpose::Stamp)?;
        let mut batch = self.batch();
        for touch in touches {
            batch.touch(touch.block, touch.stamp, touch.replica_count);
        }
        self.append(batch, Purpose::Stamp)
    }

    /// Durably deletes blocks and returns how many of them were present. Works on a full disk.
    ///
    /// The space of a block with its own file is freed at once, and space in volumes by later
    /// compaction.
    ///
    /// # Errors
    /// Fails if some blocks may not have been deleted. Those that remain are still served.
    pub fn delete(&mut self, blocks: &[BlockId]) -> Result<u64, PutError> {
        self.delete_stamped(blocks, u64::MAX)
    }

    /// Like [`Disk::delete`], but deletes only blocks with a stamp lower than `below`.
    pub fn delete_stamped(&mut self, blocks: &[BlockId], below: u64) -> Result<u64, PutError> {
        if self.has_failed {
            // A block that is missing from the index may have been part of the write whose sync
            // failed.
            return Err(PutError::Failed);
        }
        self.is_stalled = false;
        let blocks: BTreeSet<BlockId> = blocks.iter().copied().collect();
        let blocks: Vec<BlockId> = blocks.into_iter().collect();
        let mut count = 0;
        for part in blocks.chunks(RECORDS_PER_WRITE) {
            count += self.delete_part(part, below)?;
        }
        self.forget_damaged()?;
        Ok(count)
    }

    fn delete_part(&mut self, blocks: &[BlockId], below: u64) -> Result<u64, PutError> {
        let index = self.shared.index.read();
        let here = blocks.iter().filter_map(|&block| Some((block, index.get(block)?)));
        let here: Vec<(BlockId, Entry)> = here.filter(|(_, entry)| entry.stamp < below).collect();
        drop(index);
        if here.is_empty() {
            return Ok(0);
        }
        self.make_space(Purpose::Delete)?;
        let mut batch = self.batch();
        for (block, entry) in &here {
            batch.delete(*block, entry.volume);
        }
        self.append(batch, Purpose::Delete)?;
        for (block, entry) in &here {
            if let BlockLocation::OwnFile { folder } = entry.place {
                self.remove_own_file(*block, folder);
            }
        }
        Ok(here.len() as u64)
    }

    /// Writes delete records for the blocks that reads found damaged.
    pub(crate) fn forget_damaged(&mut self) -> Result<(), PutError> {
        while self.has_damaged() {
            self.make_space(Purpose::Delete)?;
            let batch = self.batch();
            self.append(batch, Purpose::Delete)?;
        }
        Ok(())
    }

    pub(crate) fn has_damaged(&self) -> bool {
        self.shared.index.read().has_forgotten()
    }

    /// Removes the file of a large block whose record has been deleted.
    pub(crate) fn remove_own_file(&mut self, block: BlockId, folder: u32) {
        self.unlinked.insert(folder);
        if let Err(error) = self.shared.files.remove(&self.shared.own_path(folder, block))
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(%block, %error, "the file of a deleted block cannot be removed");
        }
    }
}
