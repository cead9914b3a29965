//! Appends records to the last volume, and applies them to the index once they are durable.

use std::io;
use std::sync::Arc;

use node::files::{File, Open, is_full};

use crate::disk::Disk;
use crate::logic::writes::PutError;
use crate::recovery::{Tail, write_table};
use crate::reserve::Purpose;
use crate::volume::{Batch, BlockLocation};

/// The largest write buffer that is kept for reuse.
const KEPT_BUFFER_BYTES: usize = 1 << 20;

/// The largest write that benefits from preallocated space (an estimate).
const SMALL_WRITE_BYTES: usize = 128 << 10;

/// The maximum number of delete records for damaged blocks in one write.
const FORGOTTEN_PER_WRITE: usize = 4096;

impl Disk {
    /// Starts a new volume if the last one is full. Before a put, also refills the reserve.
    pub(crate) fn make_space(&mut self, purpose: Purpose) -> Result<(), PutError> {
        if self.has_failed {
            return Err(PutError::Failed);
        }
        if purpose == Purpose::Put && !self.reserve.is_whole() {
            let filled = self.reserve.fill();
            filled.map_err(|error| self.put_error(&error, "fill the reserve"))?;
        }
        if !self.is_volume_full() {
            return Ok(());
        }
        match self.roll() {
            Err(PutError::DiskFull) if purpose != Purpose::Put => {
                let is_done = self.reserve.give_up(purpose) && self.roll().is_ok();
                if self.has_failed {
                    return Err(PutError::Failed);
                }
                if !is_done {
                    tracing::warn!(
                        "the last volume grows beyond its size because the disk is full"
                    );
                }
                Ok(())
            }
            result => result,
        }
    }

    fn is_volume_full(&self) -> bool {
        self.tail.end >= self.limits.volume_bytes
            || self.tail.records.len() >= self.limits.volume_records
            || self.tail.file_count >= self.limits.volume_files
    }

    /// Starts a batch for the last volume. Pending deletes of damaged blocks come first, so that
    /// they precede any new put of the same block.
    pub(crate) fn batch(&mut self) -> Batch {
        let buffer = std::mem::take(&mut self.buffer);
        let mut batch = Batch::new(self.tail.volume, self.tail.end, buffer);
        let mut index = self.shared.index.write();
        if index.has_forgotten() {
            batch.forgotten = index.take_forgotten(FORGOTTEN_PER_WRITE);
        }
        drop(index);
        for at in 0..batch.forgotten.len() {
            if let Some((block, entry)) = batch.forgotten.get(at).copied() {
                batch.delete(block, entry.volume);
            }
        }
        batch
    }

    /// Makes the records durable, then visible to readers. On failure, none becomes visible.
    pub(crate) fn append(&mut self, batch: Batch, purpose: Purpose) -> Result<(), PutError> {
        let Batch { bytes, records, forgotten, .. } = batch;
        let mut written = Ok(());
        if !bytes.is_empty() {
            written = self.write_records(&bytes);
            if written == Err(PutError::DiskFull) && self.reserve.give_up(purpose) {
                written = self.write_records(&bytes);
            }
        }
        if written.is_ok() {
            self.shared.apply(self.tail.volume, &records, &mut self.space);
            self.tail.records.extend_from_slice(&records);
            for (block, entry) in forgotten {
                // The same write may have stored the block again under the same file name.
                let is_gone = self.shared.get(block).is_none_or(|new| new.place != entry.place);
                if let BlockLocation::OwnFile { folder } = entry.place
                    && is_gone
                {
                    self.remove_own_file(block, folder);
                }
            }
        } else {
            let mut index = self.shared.index.write();
            index.return_forgotten(forgotten);
        }
        // Do not keep an oversized buffer after one large group.
        if bytes.capacity() <= KEPT_BUFFER_BYTES {
            self.buffer = bytes;
        }
        written
    }

    /// Appends to the volume and syncs it.
    fn write_records(&mut self, buffer: &[u8]) -> Result<(), PutError> {
        if self.has_failed {
            return Err(PutError::Failed);
        }
        let start = self.tail.end;
        let end = start + buffer.len() as u64;
        if let Err(error) = self.tail.file.write_all_at(buffer, start) {
            return Err(self.truncate_failed_write(start, &error));
        }
        if end > self.tail.prepared {
            self.tail.prepared = end;
            if buffer.len() <= SMALL_WRITE_BYTES {
                // Ignore a failure here: the next write will run into it again.
                if self.tail.file.write_all_at(&vec![0; self.limits.prepared_bytes], end).is_ok() {
                    self.tail.prepared = end + self.limits.prepared_bytes as u64;
                }
            }
        }
        match self.tail.file.sync_data() {
            Ok(()) => {}
            // Some file systems allocate space only during the sync.
            Err(error) if is_full(&error) => return Err(self.truncate_failed_write(start, &error)),
            Err(error) => return Err(self.sync_failed(&error)),
        }
        self.tail.end = end;
        Ok(())
    }

    /// Truncates a failed write. Its remains must not precede the next write, nor refer to files of
    /// large blocks that are about to be removed.
    fn truncate_failed_write(&mut self, start: u64, error: &io::Error) -> PutError {
        let cut = self.tail.file.set_len(start).and_then(|()| self.tail.file.sync_data());
        if let Err(error) = cut {
            return self.sync_failed(&error);
        }
        self.tail.prepared = start;
        self.put_error(error, "write to a volume")
    }

    /// Seals the last volume and starts the next one.
    pub(crate) fn roll(&mut self) -> Result<(), PutError> {
        let volume = self.tail.volume;
        // This must come first: recovery assumes that a volume with a successor is truncated and
        // synced.
        let cut = self.tail.file.set_len(self.tail.end);
        cut.map_err(|error| self.put_error(&error, "cut a volume"))?;
        self.tail.prepared = self.tail.end;
        self.tail.file.sync_data().map_err(|error| self.sync_failed(&error))?;
        // Recovery retries lost file removals only for deletes in the last volume.
        for unlinked in std::mem::take(&mut self.unlinked) {
            let synced = self.shared.files.sync_dir(&self.shared.own_files(unlinked));
            synced.map_err(|error| self.sync_failed(&error))?;
        }
        let next = volume.checked_add(1).ok_or(PutError::DiskFull)?;
        let file = self.begin(next).map_err(|error| self.put_error(&error, "begin a volume"))?;
        let synced = self.shared.files.sync_dir(&self.shared.folder);
        synced.map_err(|error| self.sync_failed(&error))?;
        let records = std::mem::take(&mut self.tail.records);
        write_table(&self.shared, volume, self.tail.end, &records);
        self.space.seal(volume, self.tail.end);
        self.space.begin(next);
        self.tail =
            Tail { volume: next, file, end: 0, prepared: 0, records: Vec::new(), file_count: 0 };
        Ok(())
    }

    fn begin(&self, volume: u32) -> io::Result<Arc<dyn File>> {
        let file = self.shared.files.open(&self.shared.volume_path(volume), Open::Either)?;
        file.set_len(0)?;
        Ok(Arc::from(file))
    }
}
