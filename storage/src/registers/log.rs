//! Appends to the register log, and scans it after a crash.
//!
//! Each group of records is synced before the next is written. A bad record that precedes a good
//! record of a later write was therefore synced, and counts as damage. Any other bad record belongs
//! to the last write, which was never acknowledged, and the log ends before it.

use std::io;
use std::path::PathBuf;

use node::files::File;

use super::record::{
    ALIGNMENT, Batch, Entry, HEAD_BYTES, MAGIC, announced, record_at, record_bytes,
};

/// The number of bytes that recovery reads at once.
const WINDOW_BYTES: usize = 1 << 20;

/// The largest write that benefits from preallocated space, as for volumes.
const SMALL_WRITE_BYTES: usize = 128 << 10;

/// Returns the file name of a log.
pub(super) fn name_of(number: u32) -> PathBuf {
    PathBuf::from(format!("{number:08x}.log"))
}

/// Parses the number in a log's file name.
pub(super) fn number_of(name: &std::path::Path) -> Option<u32> {
    let digits = name.to_str()?.strip_suffix(".log")?;
    u32::from_str_radix(digits, 16).ok()
}

/// An open log.
pub(super) struct Log {
    pub(super) number: u32,
    /// The offset of the next record.
    pub(super) end: u64,
    file: Box<dyn File>,
    /// The offset up to which the file is allocated.
    prepared: u64,
}

/// Why an append failed.
pub(super) enum AppendError {
    /// The write failed, and none of its records is in the log.
    Write(io::Error),
    /// The sync failed. The records may or may not be durable, and a successful retry would prove
    /// nothing.
    Sync(io::Error),
}

impl Log {
    /// Returns true if another program has shortened the file. A write since then has left zeros in front.
    pub(super) fn is_cut(&self) -> io::Result<bool> {
        let mut front = [0; 16];
        self.file.read_at(&mut front, 0)?;
        Ok(self.end > 0 && (front == [0; 16] || self.file.len()? < self.end))
    }

    pub(super) fn new(number: u32, file: Box<dyn File>, end: u64) -> Log {
        Log { number, end, file, prepared: end }
    }

    /// Starts a batch of records for the end of the log.
    pub(super) fn batch(&self) -> Batch {
        Batch::new(self.number, self.end)
    }

    /// Appends records without syncing them.
    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all_at(bytes, self.end)?;
        self.end += bytes.len() as u64;
        self.prepared = self.prepared.max(self.end);
        Ok(())
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    /// Appends records and syncs them. After a small write, preallocates `prepared_bytes` of zeros,
    /// so that later syncs need not allocate space.
    pub(super) fn append(
        &mut self,
        bytes: &[u8],
        prepared_bytes: usize,
    ) -> Result<(), AppendError> {
        let end = self.end + bytes.len() as u64;
        if let Err(error) = self.file.write_all_at(bytes, self.end) {
            return Err(self.undo(error));
        }
        if end > self.prepared {
            self.prepared = end;
            // Ignore a failure here: the next write will run into it again.
            if bytes.len() <= SMALL_WRITE_BYTES
                && self.file.write_all_at(&vec![0; prepared_bytes], end).is_ok()
            {
                self.prepared = end + prepared_bytes as u64;
            }
        }
        match self.file.sync_data() {
            Ok(()) => self.end = end,
            // Some file systems allocate space only during the sync.
            Err(error) if node::files::is_full(&error) => return Err(self.undo(error)),
            Err(error) => return Err(AppendError::Sync(error)),
        }
        Ok(())
    }

    /// Cuts off the remains of a failed write, which must not precede the next write.
    fn undo(&mut self, error: io::Error) -> AppendError {
        self.prepared = self.end;
        let cut = self.file.set_len(self.end).and_then(|()| self.file.sync_data());
        cut.map_or_else(AppendError::Sync, |()| AppendError::Write(error))
    }
}

/// The findings of [`scan`], apart from the records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Scan {
    /// The offset of the next record. It is past the end of the file if the last padding is
    /// missing.
    pub(super) end: u64,
    /// The offset at which the last write began. All earlier bytes were synced.
    pub(super) last_write: u64,
    /// The bytes to truncate after `end`, excluding trailing zeros.
    pub(super) cut_bytes: u64,
    /// True if synced records are damaged.
    pub(super) is_damaged: bool,
}

/// Reads a log and passes its good records to `each`, in order.
///
/// # Errors
/// Fails if the file cannot be read.
pub(super) fn scan(
    file: &dyn File,
    number: u32,
    each: &mut dyn FnMut(Entry<'_>),
) -> io::Result<Scan> {
    let mut window = Window { file, length: file.len()?, offset: 0, bytes: Vec::new() };
    let mut last_write = 0;
    let mut end = 0;
    while let Some(length) = announced(window.at(end, HEAD_BYTES)?, number, end) {
        let Some((entry, write_offset)) =
            record_at(window.at(end, HEAD_BYTES + length)?, number, end)
        else {
            break;
        };
        each(entry);
        last_write = write_offset;
        end += record_bytes(length);
    }
    let is_damaged = has_later(&mut window, number, end)?;
    let cut_bytes = if is_damaged { 0 } else { written_behind(&mut window, end)? };
    Ok(Scan { end, last_write, cut_bytes, is_damaged })
}

/// Returns true if a good record after `from` belongs to a later write, which proves that `from`
/// was synced.
fn has_later(window: &mut Window<'_>, number: u32, from: u64) -> io::Result<bool> {
    let mut at = from + ALIGNMENT as u64;
    while at < window.length {
        let bytes = window.rest(at)?;
        let found = bytes.chunks(ALIGNMENT).position(|bytes| bytes.starts_with(&MAGIC));
        let Some(position) = found else {
            at += bytes.len().max(ALIGNMENT) as u64;
            continue;
        };
        at += (position * ALIGNMENT) as u64;
        if let Some(length) = announced(window.at(at, HEAD_BYTES)?, number, at)
            && let Some((_, write_offset)) =
                record_at(window.at(at, HEAD_BYTES + length)?, number, at)
            && write_offset > from
        {
            return Ok(true);
        }
        at += ALIGNMENT as u64;
    }
    Ok(false)
}

/// Returns the number of bytes from `from` to the last nonzero byte, which excludes preallocated
/// space.
fn written_behind(window: &mut Window<'_>, from: u64) -> io::Result<u64> {
    let mut at = from;
    let mut end = from;
    while at < window.length {
        let bytes = window.rest(at)?;
        if let Some(last) = bytes.iter().rposition(|&byte| byte != 0) {
            end = at + last as u64 + 1;
        }
        at += bytes.len().max(1) as u64;
    }
    Ok(end - from)
}

/// A buffered part of the file.
struct Window<'a> {
    file: &'a dyn File,
    /// The length of the file.
    length: u64,
    offset: u64,
    bytes: Vec<u8>,
}

impl Window<'_> {
    /// Returns `length` bytes at `offset`, or fewer at the end of the file.
    fn at(&mut self, offset: u64, length: usize) -> io::Result<&[u8]> {
        let left = usize::try_from(self.length.saturating_sub(offset)).unwrap_or(usize::MAX);
        let length = length.min(left);
        let behind = self.offset + self.bytes.len() as u64;
        if offset < self.offset || offset + length as u64 > behind {
            self.bytes.clear();
            self.file.append_at(&mut self.bytes, left.min(WINDOW_BYTES.max(length)), offset)?;
            self.offset = offset;
        }
        // The window begins at or before `offset`.
        let bytes = self.behind(offset);
        Ok(bytes.get(..length).unwrap_or(bytes))
    }

    /// Returns all buffered bytes from `offset` on, and reads more only if necessary. Empty only at
    /// the end of the file.
    fn rest(&mut self, offset: u64) -> io::Result<&[u8]> {
        self.at(offset, ALIGNMENT)?;
        Ok(self.behind(offset))
    }

    fn behind(&self, offset: u64) -> &[u8] {
        self.bytes.get((offset - self.offset) as usize..).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use proto::ids::RingVersion;
    use proto::register::Part;

    use super::*;

    /// An in-memory file that counts the bytes read.
    struct Counted(Vec<u8>, AtomicU64);

    impl File for Counted {
        fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
            let rest = self.0.get(offset as usize..).unwrap_or_default();
            let count = rest.len().min(buffer.len());
            buffer[..count].copy_from_slice(&rest[..count]);
            self.1.fetch_add(count as u64, Ordering::Relaxed);
            Ok(count)
        }

        fn write_all_at(&self, _: &[u8], _: u64) -> io::Result<()> {
            unreachable!("it is only read")
        }

        fn sync_data(&self) -> io::Result<()> {
            unreachable!("it is only read")
        }

        fn len(&self) -> io::Result<u64> {
            Ok(self.0.len() as u64)
        }

        fn set_len(&self, _: u64) -> io::Result<()> {
            unreachable!("it is only read")
        }
    }

    #[test]
    fn scanning_a_long_torn_write_reads_it_at_most_three_times() {
        let mut batch = Batch::new(0, 0);
        while batch.bytes.len() < 4 * WINDOW_BYTES {
            batch.push(&Entry::Seal { part: Part(1), version: RingVersion(1) });
        }
        let length = batch.bytes.len() as u64;
        batch.bytes[HEAD_BYTES / 2] ^= 1;
        let file = Counted(batch.bytes, AtomicU64::new(0));
        let mut count = 0;
        let found = scan(&file, 0, &mut |_| count += 1).expect("it can be read");
        assert_eq!((count, found.end, found.is_damaged), (0, 0, false));
        assert!(found.cut_bytes > length - ALIGNMENT as u64);
        let read = file.1.into_inner();
        assert!(read <= 3 * length, "{read} bytes were read of {length}");
    }
}
