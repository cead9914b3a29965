//! Reclaims disk space by moving the live records of mostly dead volumes to the last volume.
//!
//! A volume is emptied from its end. Each step appends the last live records to the last volume,
//! syncs them, and truncates the old volume where they began. As a result:
//! - each step frees at least as much space as it takes, so the reserve suffices on a full disk;
//! - a crash within a step can duplicate a block, but cannot lose one.
//!
//! An empty file remains, which shows that the volume was removed and is not missing. Files of
//! large blocks do not move. See `docs/internals/decisions/storage/compaction.md` for why this is correct.

use std::collections::BTreeSet;
use std::io::ErrorKind;

use node::files::read_all;
use proto::ids::BlockId;

use crate::disk::{Compaction, Disk};
use crate::logic::reads::Verifier;
use crate::logic::writes::PutError;
use crate::reader::Soundness;
use crate::recovery::remove_unrecorded;
use crate::reserve::Purpose;
use crate::space::Erasure;
use crate::table::decode_table;
use crate::volume::{
    Batch, BlockLocation, Bytes, Check, Draft, Entry, Extent, Record, RecordBody, scan,
};

/// The last volume is sealed early for compaction if it has reached 1/N of the volume size and
/// enough of it is dead.
const WORTH_SEALING: u64 = 64;

/// On a full disk, a volume is compacted if at least 1/N of it is dead. That writes at most 16
/// bytes per byte freed (an estimate).
const FULL_DISK_DEAD_DIVISOR: u64 = 16;

/// The records that one compaction step moves.
#[derive(Default)]
struct Moved {
    blocks: Vec<(BlockId, Entry, Vec<u8>)>,
    touches: BTreeSet<BlockId>,
    deletes: Vec<(BlockId, u32)>,
    /// The offset at which the volume is truncated.
    cut: u64,
    /// The number of records that stay in the volume.
    kept: usize,
}

/// Why a step did not succeed.
enum Stop {
    /// There is nothing to do.
    Done,
    /// The disk is full or has failed.
    Disk,
    /// This volume cannot be read.
    Volume(u32),
}

impl From<PutError> for Stop {
    fn from(_: PutError) -> Stop {
        Stop::Disk
    }
}

impl Disk {
    /// Does one bounded step of background work: writes deletes for damaged blocks, or compacts.
    /// Returns true if there may be more work.
    pub fn upkeep(&mut self) -> bool {
        self.follow_erasure();
        if !self.has_upkeep() {
            return false;
        }
        if self.has_damaged() {
            self.is_stalled = self.forget_damaged().is_err();
            return self.has_upkeep();
        }
        match self.compact() {
            Ok(()) => {}
            Err(Stop::Volume(volume)) => {
                tracing::error!(volume, "a volume cannot be compacted");
                self.space.give_up(volume);
                self.compaction = None;
            }
            Err(Stop::Done | Stop::Disk) => self.is_stalled = true,
        }
        self.has_upkeep()
    }

    /// Begins or ends the work for an admin's order.
    fn follow_erasure(&mut self) {
        let before = *self.shared.erasure.lock();
        let next = match before {
            Erasure::Ordered => {
                self.is_stalled = false;
                self.roll().map_or(Erasure::Failed, |()| Erasure::Below(self.tail.volume))
            }
            Erasure::Below(end) => match self.space.first_with_dead_bytes(end) {
                None => Erasure::Finished,
                Some(volume) if self.space.is_given_up(volume) => Erasure::Failed,
                Some(_) if self.is_stalled || self.has_failed => Erasure::Failed,
                Some(_) => before,
            },
            _ => return,
        };
        // A new order may have come meanwhile.
        let mut erasure = self.shared.erasure.lock();
        if *erasure == before {
            *erasure = next;
        }
    }

    fn victim_for_erasure(&self) -> Option<u32> {
        let Erasure::Below(end) = *self.shared.erasure.lock() else { return None };
        self.space.first_with_dead_bytes(end)
    }

    /// Registers `alarm`, which is called when a read finds a damaged block and so creates work for
    /// [`Disk::upkeep`]. Only the first registration takes effect.
    pub fn on_damage(&self, alarm: impl Fn() + Send + Sync + 'static) {
        let _ = self.shared.alarm.set(Box::new(alarm));
    }

    /// Returns true if [`Disk::upkeep`] has work to do.
    #[must_use]
    pub fn has_upkeep(&self) -> bool {
        let is_due = self.has_damaged()
            || self.compaction.is_some()
            || self.space.has_victim()
            || self.is_worth_sealing()
            || !self.reserve.is_whole()
            || self.victim_for_full_disk().is_some();
        is_due && !self.is_stalled && !self.has_failed
            || matches!(*self.shared.erasure.lock(), Erasure::Ordered | Erasure::Below(_))
    }

    fn is_worth_sealing(&self) -> bool {
        let end = self.tail.end;
        let dead = end.saturating_sub(self.space.live_bytes(self.tail.volume));
        let is_full = self.is_short || !self.reserve.is_whole();
        end >= self.limits.volume_bytes / WORTH_SEALING
            && dead.saturating_mul(if is_full { FULL_DISK_DEAD_DIVISOR } else { 2 }) > end
    }

    fn compact(&mut self) -> Result<(), Stop> {
        let mut work = match self.compaction.take() {
            Some(work) => work,
            None => self.begin_compaction()?,
        };
        match self.compact_part(&mut work) {
            Ok(()) => {}
            Err(Stop::Volume(volume)) => return Err(Stop::Volume(volume)),
            Err(stop) => {
                self.compaction = Some(work);
                return Err(stop);
            }
        }
        if work.records.is_empty() {
            self.finish(work.volume);
        } else {
            self.compaction = Some(work);
        }
        if !self.reserve.is_whole() {
            // If there is not enough space yet, the next step tries again.
            let _ = self.reserve.fill();
        }
        Ok(())
    }

    fn compact_part(&mut self, work: &mut Compaction) -> Result<(), Stop> {
        let moved = self.next_part(work)?;
        self.write_moved(work, &moved)?;
        self.cut(work, &moved)
    }

    /// Chooses a volume to compact and reads its list of records.
    fn begin_compaction(&mut self) -> Result<Compaction, Stop> {
        if !self.reserve.is_whole() {
            // Space may have become available.
            let _ = self.reserve.fill();
        }
        if self.space.victim().is_none() && self.is_worth_sealing() {
            match self.roll() {
                Ok(()) | Err(PutError::DiskFull) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let volume = self.space.victim().or_else(|| self.victim_for_full_disk());
        let volume = volume.or_else(|| self.victim_for_erasure()).ok_or(Stop::Done)?;
        let records = self.records_of(volume).map_err(|_| Stop::Volume(volume))?;
        // The table is about to become stale, and an empty volume with a table counts as damaged.
        match self.shared.files.remove(&self.shared.table_path(volume)) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(self.put_error(&error, "remove a table").into());
            }
            _ => {}
        }
        let synced = self.shared.files.sync_dir(&self.shared.folder);
        synced.map_err(|error| self.sync_failed(&error))?;
        Ok(Compaction { volume, records })
    }

    /// Chooses a volume to compact on a full disk. If the reserve is depleted, any dead space is
    /// worth reclaiming. If only puts lack space, [`FULL_DISK_DEAD_DIVISOR`] limits the cost.
    fn victim_for_full_disk(&self) -> Option<u32> {
        if !self.reserve.is_whole() {
            self.space.most_dead_volume(u64::MAX)
        } else if self.is_short {
            self.space.most_dead_volume(FULL_DISK_DEAD_DIVISOR)
        } else {
            None
        }
    }

    fn records_of(&self, volume: u32) -> std::io::Result<Vec<Record>> {
        let file = self.shared.volume(volume)?;
        let table = read_all(&*self.shared.files, &self.shared.table_path(volume)).ok();
        let length = file.len()?;
        match table.and_then(|table| decode_table(&table, volume, length)) {
            Some(table) if table.has_offsets => Ok(table.records),
            _ => Ok(scan(&*file, volume, Extent::Sealed, Check::Heads)?.good),
        }
    }

    /// Reads the last live records of a volume, up to the size of one step.
    fn next_part(&self, work: &Compaction) -> Result<Moved, Stop> {
        let volume = work.volume;
        let mut moved = Moved { kept: work.records.len(), ..Moved::default() };
        if self.space.live_bytes(volume) == 0 {
            // No record is live. The volume's deletes disappear together with the records that they
            // cancel.
            moved.kept = 0;
            return Ok(moved);
        }
        let mut bytes = 0;
        for record in work.records.iter().rev() {
            if bytes >= self.limits.step_bytes {
                break;
            }
            bytes += self.move_record(volume, record, &mut moved)?;
            moved.kept -= 1;
            moved.cut = record.offset;
        }
        if moved.kept == 0 {
            moved.cut = 0;
        }
        Ok(moved)
    }

    /// Adds a record to `moved` if it is live. Returns the bytes added.
    fn move_record(&self, volume: u32, record: &Record, moved: &mut Moved) -> Result<usize, Stop> {
        let block = record.block;
        match record.what {
            RecordBody::Block(here) => {
                let Some(entry) = self.shared.get(block).filter(|it| it.has_same_location(&here))
                else {
                    return Ok(0);
                };
                let mut content = Vec::new();
                if matches!(entry.place, BlockLocation::Inline { .. }) {
                    match self.shared.read_entry(block, &entry, Verifier::Here, &mut content) {
                        Ok(Soundness::Sound) => {}
                        Ok(Soundness::Damaged) => {
                            self.shared.forget_if_damaged(block, &entry);
                            return Ok(0);
                        }
                        Err(error) => {
                            tracing::error!(%block, %error, "a block cannot be read");
                            return Err(Stop::Volume(volume));
                        }
                    }
                }
                let bytes = entry.record_bytes() as usize;
                // The moved record includes the stamp and replica count of the touch.
                moved.touches.remove(&block);
                moved.blocks.push((block, entry, content));
                Ok(bytes)
            }
            RecordBody::Touch { .. } => {
                let is_live = self.shared.get(block).is_some_and(|it| it.touched == volume);
                Ok(if is_live && moved.touches.insert(block) { 64 } else { 0 })
            }
            RecordBody::Delete { about } => {
                if !self.space.has(about) {
                    return Ok(0);
                }
                moved.deletes.push((block, about));
                Ok(64)
            }
        }
    }

    /// Appends and syncs the moved records. Blocks come first, so that a torn write cannot delete a
    /// block's old record before the new one exists.
    fn write_moved(&mut self, work: &Compaction, moved: &Moved) -> Result<(), PutError> {
        if moved.blocks.is_empty() && moved.touches.is_empty() && moved.deletes.is_empty() {
            return Ok(());
        }
        self.make_space(Purpose::Compact)?;
        let mut batch = self.batch();
        for (block, entry, content) in &moved.blocks {
            batch.block(&Draft {
                block: *block,
                kind: entry.kind,
                length: entry.length,
                stamp: entry.stamp,
                replica_count: entry.replica_count,
                bytes: match entry.place {
                    BlockLocation::Inline { .. } => Bytes::Inline(content),
                    BlockLocation::OwnFile { folder } => Bytes::OwnFile(folder),
                },
            });
        }
        self.add_moved(&mut batch, moved);
        self.append(batch, Purpose::Compact)?;
        for &(_, about) in &moved.deletes {
            self.space.delete_moved(work.volume, about);
        }
        Ok(())
    }

    fn add_moved(&self, batch: &mut Batch, moved: &Moved) {
        for &block in &moved.touches {
            if let Some(entry) = self.shared.get(block) {
                batch.touch(block, entry.stamp, entry.replica_count);
            }
        }
        for &(block, about) in &moved.deletes {
            batch.delete(block, about);
        }
    }

    fn cut(&mut self, work: &mut Compaction, moved: &Moved) -> Result<(), Stop> {
        let file = self.shared.volume(work.volume).map_err(|_| Stop::Volume(work.volume))?;
        let cut = file.set_len(moved.cut);
        cut.map_err(|error| self.put_error(&error, "cut a volume"))?;
        file.sync_data().map_err(|error| self.sync_failed(&error))?;
        for record in work.records.drain(moved.kept..) {
            if matches!(record.what, RecordBody::Block(_)) {
                self.space.is_cut(work.volume, record.block);
            }
        }
        self.space.cut(work.volume, moved.cut);
        Ok(())
    }

    /// Removes a volume that has been emptied.
    fn finish(&mut self, volume: u32) {
        tracing::debug!(volume, "a volume was compacted and removed");
        self.space.remove(volume);
        self.shared.close(volume);
        if let Err(error) = remove_unrecorded(&self.shared, volume) {
            tracing::warn!(%error, volume, "the files of a removed volume cannot be looked through");
        }
        self.removed.mark(volume);
        self.removed.tidy(&self.shared);
    }
}
