//! The log on disk: checksummed records in preallocated, reusable files.
//!
//! This module appends a record durably with one sync, replays all records after a crash, and
//! distinguishes a torn tail from damage. See `record` for the content of a record.
//!
//! The folder holds files `log-N` with increasing N. A new file is filled with zeros and synced
//! before it gets its name, so that later syncs never wait for the file system to allocate space.
//! An old file is reused by renaming it.
//!
//! A record is a header followed by its content, aligned to 8 bytes. Its checksum is seeded with
//! the log's seed and N, and covers a sequence number that contains N. Stale records in a reused
//! file therefore never validate. Each record also holds the checksum of its predecessor, so a
//! missing record is detected even at the end of a file.
//!
//! Every record is synced before the next is written, so only the last record can be torn. A bad
//! record that is followed by a good one is damage: the log then refuses to open and reports the
//! position. A file that is too short is also refused, because a crash cannot truncate it. The log
//! assumes that a torn write does not corrupt an adjacent good record.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytemuck::{Pod, Zeroable};
use node::files::{File, Files, Open, is_full as is_no_space, rewrite_and_sync};
use proto::ids::LogIndex;

use crate::logic::identity::LogParams;

/// Zeros are written in pieces of this size.
const ZEROS: usize = 1 << 20;

/// The free space that must remain after a new log file is created, for snapshots and for the small
/// files that a process needs to start.
const SPACE_LEFT: u64 = 1 << 20;

/// The maximum number of old files that are kept for reuse, in addition to the current file.
const SPARE_FILES: usize = 2;

/// The alignment of records. It reduces the offsets to try when scanning for a record after damage.
const ALIGNMENT: usize = 8;

const HEAD: usize = size_of::<Head>();

const PREFIX: &str = "log-";

const UNNAMED: &str = "new-log";

#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C, packed)]
struct Head {
    /// The file number in the upper half, and the record's number within the file in the lower
    /// half.
    sequence: u64,
    /// Bytes of content.
    length: u32,
    /// The checksum of the previous record; 0 for the first record of the log.
    previous: u32,
    /// CRC32C, seeded per file, of the fields above and the content.
    check: u32,
    zero: u32,
}

/// An error in opening or writing a log.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// An I/O operation failed.
    #[error("{operation} in {}", folder.display())]
    Io {
        /// The operation that failed.
        operation: &'static str,
        folder: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The disk has no space for another file. The log is unchanged.
    #[error("no room in {}: {source}", folder.display())]
    NoSpace {
        folder: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// Durable data was lost: a record other than the last one is damaged or missing.
    #[error(
        "{} is damaged at byte {offset}: {text}. If most masters still run, move the data folder \
         aside and let this one join again. Otherwise keep the folder, and restore a backup", path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The offset of the damage in the file.
        offset: u64,
        /// A description of the problem.
        text: String,
    },
}

#[derive(Debug)]
struct FullFile {
    number: u32,
    /// The highest entry index in the file; 0 if it has no entries.
    highest: u64,
}

/// An open log. All methods block.
pub struct Log {
    files: Arc<dyn Files>,
    folder: PathBuf,
    shape: LogParams,
    older: VecDeque<FullFile>,
    current: Box<dyn File>,
    number: u32,
    offset: u64,
    count: u32,
    /// Checksum of the last record.
    previous: u32,
    /// The highest entry index in the current file.
    highest: u64,
    /// The numbers of the files after the current one that are ready for use.
    ready: VecDeque<u32>,
    buffer: Vec<u8>,
    failed: bool,
}

/// The result of scanning one file.
struct FileScan {
    /// The offset of the last record.
    last: u64,
    end: u64,
    count: u32,
    previous: u32,
    highest: u64,
}

fn padded(length: usize) -> usize {
    length.next_multiple_of(ALIGNMENT)
}

fn check(shape: LogParams, number: u32, head: &Head, content: &[u8]) -> u32 {
    let seed = shape.seed ^ number;
    let covered = &bytemuck::bytes_of(head)[..16];
    crc32c::crc32c_append(crc32c::crc32c_append(seed, covered), content)
}

/// Returns the record at `offset` if it is valid and its number within the file is at least
/// `at_least`.
fn record_at(
    shape: LogParams,
    number: u32,
    at_least: u32,
    bytes: &[u8],
    offset: usize,
) -> Option<(Head, &[u8])> {
    let rest = bytes.get(offset..)?;
    let head: Head = bytemuck::try_pod_read_unaligned(rest.get(..HEAD)?).ok()?;
    let of = (head.sequence >> 32) as u32;
    let count = head.sequence as u32;
    let most = at_least as usize + bytes.len() / HEAD;
    if of != number || count < at_least || count as usize > most || head.zero != 0 {
        return None;
    }
    let content = rest.get(HEAD..)?.get(..head.length as usize)?;
    (check(shape, number, &head, content) == head.check).then_some((head, content))
}

/// Returns true if the file held one oversized record and was truncated to the normal size.
///
/// Version 0.1.0 truncates such a file before it renames the file for reuse, and may crash in
/// between. A snapshot covers the lost record.
fn is_cut_for_reuse(shape: LogParams, number: u32, bytes: &[u8]) -> bool {
    let head = bytes.get(..HEAD).map(bytemuck::pod_read_unaligned::<Head>);
    bytes.len() == shape.file_bytes as usize
        && head.is_some_and(|head| {
            head.sequence == u64::from(number) << 32 && HEAD + head.length as usize > bytes.len()
        })
}

fn name(number: u32) -> String {
    format!("{PREFIX}{number:010}")
}

fn number_of(name: &Path) -> Option<u32> {
    let digits = name.to_str()?.strip_prefix(PREFIX)?;
    (digits.len() == 10).then(|| digits.parse().ok())?
}

impl Log {
    /// Creates an empty log in `folder`, removing any files left by an interrupted attempt.
    ///
    /// # Errors
    /// If an I/O operation fails.
    pub fn create(files: &dyn Files, folder: &Path, shape: LogParams) -> Result<(), LogError> {
        let failed =
            |operation| move |source| LogError::Io { operation, folder: folder.to_owned(), source };
        files.create_dir_all(folder).map_err(failed("create"))?;
        for found in files.list(folder).map_err(failed("list"))? {
            files.remove(&folder.join(found)).map_err(failed("remove"))?;
        }
        make_file(files, folder, shape, 1).map_err(failed("create the first file"))
    }

    /// Opens the log in `folder` and calls `each` with the content of every record, oldest first.
    ///
    /// `each` returns the highest entry index in the record (0 for none), or a description of the
    /// problem.
    ///
    /// # Errors
    /// [`LogError::Damaged`] if durable data is missing or `each` fails. Otherwise an I/O error.
    pub fn open(
        files: Arc<dyn Files>,
        folder: &Path,
        shape: LogParams,
        each: &mut dyn FnMut(&[u8]) -> Result<LogIndex, String>,
    ) -> Result<Log, LogError> {
        let failed =
            |operation| move |source| LogError::Io { operation, folder: folder.to_owned(), source };
        let numbers = list_log_files(files.as_ref(), folder).map_err(failed("list"))?;
        let Some(&first) = numbers.first() else {
            let text = "there is no log file".to_owned();
            return Err(LogError::Damaged { path: folder.to_owned(), offset: 0, text });
        };
        if let Some(pair) = numbers.windows(2).find(|pair| pair[1] - pair[0] != 1) {
            let path = folder.join(name(pair[0] + 1));
            let text = "the file is missing".to_owned();
            return Err(LogError::Damaged { path, offset: 0, text });
        }
        let mut older = VecDeque::new();
        let mut previous = None;
        let mut ended: Option<(u32, FileScan)> = None;
        let mut ready = VecDeque::new();
        for &number in &numbers {
            let path = folder.join(name(number));
            let bytes = node::files::read_all(files.as_ref(), &path).map_err(failed("read"))?;
            if bytes.len() < shape.file_bytes as usize {
                let text = format!("the file ends there, not at {}", shape.file_bytes);
                return Err(LogError::Damaged { path, offset: bytes.len() as u64, text });
            }
            let found = read_file(shape, &path, number, previous, &bytes, each)?;
            if found.count == 0 && number != first {
                ready.push_back(number);
                continue;
            }
            if let Some((number, found)) = ended.take() {
                if let Some(&unused) = ready.front() {
                    let text = "it holds no record, but the file after it does".to_owned();
                    let path = folder.join(name(unused));
                    return Err(LogError::Damaged { path, offset: 0, text });
                }
                older.push_back(FullFile { number, highest: found.highest });
            }
            let is_given_up = number == first && is_cut_for_reuse(shape, number, &bytes);
            previous = (!is_given_up).then_some(found.previous);
            ended = Some((number, found));
        }
        let (number, found) = ended.expect("the first file always counts");
        let path = folder.join(name(number));
        let current = files.open(&path, Open::Existing).map_err(failed("open"))?;
        // A killed process may have left a record and directory entries that exist only in the page
        // cache. Everything read here counts as durable from now on, so sync it.
        rewrite_and_sync(&*current, found.last..found.end).map_err(failed("sync the last file"))?;
        files.sync_dir(folder).map_err(failed("sync the folder"))?;
        Ok(Log {
            files,
            folder: folder.to_owned(),
            shape,
            older,
            current,
            number,
            offset: found.end,
            count: found.count,
            previous: found.previous,
            highest: found.highest,
            ready,
            buffer: Vec::new(),
            failed: false,
        })
    }

    /// Appends one record durably. `highest` is the highest entry index in it, or 0 for none.
    ///
    /// This costs one write and one sync, unless the current file is full and no other is ready.
    ///
    /// # Errors
    /// [`LogError::NoSpace`], after which the same record can be retried. After any other I/O error
    /// the log must not be used again.
    ///
    /// # Panics
    /// If it is called after such an error, or with 4 GiB of content or more.
    pub fn append(&mut self, content: &[u8], highest: LogIndex) -> Result<(), LogError> {
        assert!(!self.failed, "a log is not used after an error");
        let size = padded(HEAD + content.len()) as u64;
        let is_full = self.offset > 0 && self.offset + size > u64::from(self.shape.file_bytes);
        if is_full && self.ready.is_empty() {
            self.prepare()?;
        }
        let appended = self.try_append(content, highest, is_full);
        match appended {
            Ok(true) => Ok(()),
            // The partial record is invalid, and the next append overwrites it.
            Ok(false) => Err(self.no_space(io::ErrorKind::StorageFull.into())),
            Err(source) => {
                self.failed = true;
                Err(self.error("append", source))
            }
        }
    }

    /// Writes and syncs a record. Returns false if the disk has no space for a record that is
    /// longer than a file.
    fn try_append(&mut self, content: &[u8], highest: LogIndex, is_full: bool) -> io::Result<bool> {
        let length = u32::try_from(content.len()).expect("a record below 4 GiB");
        let size = padded(HEAD + content.len()) as u64;
        if is_full {
            self.next_file()?;
        }
        let sequence = u64::from(self.number) << 32 | u64::from(self.count);
        let mut head = Head { sequence, length, previous: self.previous, check: 0, zero: 0 };
        head.check = check(self.shape, self.number, &head, content);
        self.buffer.clear();
        self.buffer.extend_from_slice(bytemuck::bytes_of(&head));
        self.buffer.extend_from_slice(content);
        self.buffer.resize(size as usize, 0);
        match self.current.write_all_at(&self.buffer, self.offset) {
            Err(error) if is_no_space(&error) => return Ok(false),
            written => written?,
        }
        self.current.sync_data()?;
        // Release the memory after a huge record.
        self.buffer.shrink_to(4 * ZEROS);
        self.offset += size;
        self.count += 1;
        self.previous = head.check;
        self.highest = self.highest.max(highest.0);
        Ok(true)
    }

    /// Returns true if the next file should be prepared now, so that switching to it causes no
    /// delay.
    #[must_use]
    pub fn wants_preparing(&self) -> bool {
        !self.failed && self.ready.is_empty() && self.offset > u64::from(self.shape.file_bytes) / 2
    }

    /// Returns true if the next file must be prepared now, even under load. The rest of the current
    /// file is the reserve for a full disk.
    #[must_use]
    pub fn needs_preparing(&self) -> bool {
        self.wants_preparing() && self.offset > u64::from(self.shape.file_bytes) / 4 * 3
    }

    /// Prepares the next file. Meant to be called when the disk is idle.
    ///
    /// # Errors
    /// [`LogError::NoSpace`] or an I/O error. The log stays usable.
    pub fn prepare(&mut self) -> Result<(), LogError> {
        if self.ready.is_empty() {
            let number = self.number + 1;
            let made = make_file(self.files.as_ref(), &self.folder, self.shape, number);
            made.map_err(|source| match is_no_space(&source) {
                true => self.no_space(source),
                false => self.error("prepare a file", source),
            })?;
            self.ready.push_back(number);
        }
        Ok(())
    }

    /// Switches to the next file, which must be ready.
    fn next_file(&mut self) -> io::Result<()> {
        let number = self.number + 1;
        self.ready.pop_front();
        let current = self.files.open(&self.folder.join(name(number)), Open::Existing)?;
        self.older.push_back(FullFile { number: self.number, highest: self.highest });
        self.current = current;
        self.number = number;
        self.offset = 0;
        self.count = 0;
        self.highest = 0;
        Ok(())
    }

    /// Discards the oldest files as long as they hold no entry above `through`. Some are kept for
    /// reuse.
    ///
    /// The file with the last record is never discarded. That is the previous file if the current
    /// one is empty because its first record did not fit on the disk.
    ///
    /// # Errors
    /// If an I/O operation fails. The log must not be used again afterwards.
    pub fn compact(&mut self, through: LogIndex) -> Result<(), LogError> {
        let kept = usize::from(self.count == 0);
        while self.older.len() > kept
            && let Some(oldest) = self.older.front().filter(|oldest| oldest.highest <= through.0)
        {
            let number = oldest.number;
            if let Err(source) = self.retire(number) {
                self.failed = true;
                return Err(self.error("compact", source));
            }
            self.older.pop_front();
        }
        Ok(())
    }

    /// Deletes an old file or renames it for reuse. Each directory change is synced before the
    /// next, so that a crash never leaves a gap in the file numbers.
    fn retire(&mut self, number: u32) -> io::Result<()> {
        let path = self.folder.join(name(number));
        if self.ready.len() >= SPARE_FILES {
            self.files.remove(&path)?;
            return self.files.sync_dir(&self.folder);
        }
        let next = self.ready.back().copied().unwrap_or(self.number) + 1;
        let spare = self.folder.join(name(next));
        self.files.rename(&path, &spare)?;
        self.files.sync_dir(&self.folder)?;
        // Truncate only after the rename. Under the old name, a truncated record would look like
        // damage.
        let file = self.files.open(&spare, Open::Existing)?;
        if file.len()? > u64::from(self.shape.file_bytes) {
            file.set_len(u64::from(self.shape.file_bytes))?;
            file.sync_data()?;
        }
        self.ready.push_back(next);
        Ok(())
    }

    /// Returns the number of files in use.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn file_count(&self) -> usize {
        self.older.len() + 1
    }

    fn no_space(&self, source: io::Error) -> LogError {
        LogError::NoSpace { folder: self.folder.clone(), source }
    }

    fn error(&self, operation: &'static str, source: io::Error) -> LogError {
        LogError::Io { operation, folder: self.folder.clone(), source }
    }
}

/// Returns the sorted numbers of the log files in `folder`. Removes an incomplete new file.
fn list_log_files(files: &dyn Files, folder: &Path) -> io::Result<Vec<u32>> {
    let mut numbers = Vec::new();
    for found in files.list(folder)? {
        if found.as_os_str() == UNNAMED {
            files.remove(&folder.join(found))?;
        } else if let Some(number) = number_of(&found) {
            numbers.push(number);
        }
    }
    numbers.sort_unstable();
    Ok(numbers)
}

/// Durably creates a zero-filled log file. If the file does not fit on the disk, no space stays
/// allocated.
fn make_file(files: &dyn Files, folder: &Path, shape: LogParams, number: u32) -> io::Result<()> {
    let free = files.free_bytes(folder)?;
    let needed = u64::from(shape.file_bytes) + SPACE_LEFT;
    if free < needed {
        let text = format!("{free} bytes are free, {needed} are needed for a file of the log");
        return Err(io::Error::new(io::ErrorKind::StorageFull, text));
    }
    let unnamed = folder.join(UNNAMED);
    let made = fill_file(files, &unnamed, shape);
    if made.is_err() {
        // The partial file only wastes space. If removal fails, the next start removes it.
        let _ = files.remove(&unnamed);
    }
    made?;
    files.rename(&unnamed, &folder.join(name(number)))?;
    files.sync_dir(folder)
}

fn fill_file(files: &dyn Files, unnamed: &Path, shape: LogParams) -> io::Result<()> {
    let file = files.open(unnamed, Open::Either)?;
    file.set_len(0)?;
    let zeros = vec![0; ZEROS.min(shape.file_bytes as usize)];
    let mut written = 0;
    while written < shape.file_bytes as usize {
        let piece = zeros.len().min(shape.file_bytes as usize - written);
        file.write_all_at(&zeros[..piece], written as u64)?;
        written += piece;
    }
    file.sync_data()
}

/// Reads the records of one file up to the first invalid one, and checks that no valid record
/// follows. `previous` is the checksum that the first record must refer to, if known.
fn read_file(
    shape: LogParams,
    path: &Path,
    number: u32,
    mut previous: Option<u32>,
    bytes: &[u8],
    each: &mut dyn FnMut(&[u8]) -> Result<LogIndex, String>,
) -> Result<FileScan, LogError> {
    let damaged = |offset: usize, text: String| LogError::Damaged {
        path: path.to_owned(),
        offset: offset as u64,
        text,
    };
    let mut last = 0;
    let mut offset = 0;
    let mut count = 0;
    let mut highest = 0;
    while let Some((head, content)) = record_at(shape, number, count, bytes, offset) {
        if head.sequence as u32 != count {
            return Err(damaged(offset, "records before this one are missing".to_owned()));
        }
        if previous.is_some_and(|previous| previous != { head.previous }) {
            return Err(damaged(offset, "the record before this one is missing".to_owned()));
        }
        previous = Some(head.check);
        let entry = each(content).map_err(|text| damaged(offset, text))?;
        highest = entry.0.max(highest);
        last = offset as u64;
        offset += padded(HEAD + content.len());
        count += 1;
    }
    let mut later = offset + ALIGNMENT;
    while later + HEAD <= bytes.len() {
        if record_at(shape, number, count, bytes, later).is_some() {
            let text = format!("a good record follows at byte {later}");
            return Err(damaged(offset, text));
        }
        later += ALIGNMENT;
    }
    Ok(FileScan { last, end: offset as u64, count, previous: previous.unwrap_or(0), highest })
}
