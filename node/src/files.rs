//! The traits for all access to durable state, and their implementation on the real disk.
//!
//! The Raft log, the storage index and the volumes use only these traits. The simulator can
//! therefore run the production code on a disk that loses unsynced data and tears writes. All
//! methods block, so call them on a disk thread, never on an event loop.

use std::fs;
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use proto::tree::ModificationTime;
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_NOW, UTIME_OMIT, utimensat};

/// The mode for opening a file. Every mode opens it for reading and writing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Open {
    /// The file must exist.
    Existing,
    /// The file must not exist.
    New,
    /// The file is created if missing. Existing content is kept.
    Either,
}

/// A file system.
pub trait Files: Send + Sync {
    /// Creates a folder and its missing parents. The folder is durable only after
    /// [`Files::sync_dir`] on its parent.
    ///
    /// # Errors
    /// Any OS error, with the operation and path in the message.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;

    /// Returns the names of the files and folders in a folder, sorted bytewise.
    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>>;

    /// Opens a file.
    ///
    /// # Errors
    /// Any OS error, including `AlreadyExists` or `NotFound` depending on [`Open`].
    fn open(&self, path: &Path, how: Open) -> io::Result<Box<dyn File>>;

    /// Atomically renames a file, replacing any file at `to`. The rename is durable after
    /// [`Files::sync_dir`] on the folder.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file. The removal is durable after [`Files::sync_dir`] on the folder.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Makes additions, renames and removals in a folder durable.
    ///
    /// # Errors
    /// Any OS error. The state of the folder is then unknown.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;

    /// Returns the free bytes of the folder's file system, or `u64::MAX` if unknown.
    fn free_bytes(&self, _folder: &Path) -> io::Result<u64> {
        Ok(u64::MAX)
    }
}

#[expect(clippy::len_without_is_empty, reason = "a length in bytes, not a collection")]
pub trait File: Send + Sync {
    /// Reads `buffer.len()` bytes, or fewer at the end of the file.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Reads `length` bytes, or fewer at the end of the file, and appends them to `buffer`.
    ///
    /// # Errors
    /// Any OS error. `buffer` may have grown.
    fn append_at(&self, buffer: &mut Vec<u8>, length: usize, offset: u64) -> io::Result<()> {
        let begin = buffer.len();
        buffer.resize(begin + length, 0);
        let read = self.read_at(&mut buffer[begin..], offset)?;
        buffer.truncate(begin + read);
        Ok(())
    }

    /// Writes all of `bytes`. They are visible to readers at once and durable after
    /// [`File::sync_data`].
    ///
    /// # Errors
    /// Any OS error. Some bytes may have been written.
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Like [`File::write_all_at`], for bytes that are large and need no place in the page cache.
    fn write_direct_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    /// Makes all earlier writes survive a power loss (`fdatasync`).
    ///
    /// # Errors
    /// Any OS error. The caller must not retry: a second call may succeed without writing anything.
    fn sync_data(&self) -> io::Result<()>;

    /// Returns the length in bytes.
    fn len(&self) -> io::Result<u64>;

    /// Truncates the file or extends it with zeros.
    fn set_len(&self, length: u64) -> io::Result<()>;
}

/// Reads a whole file.
///
/// # Errors
/// See [`Files::open`] and [`File::read_at`].
pub fn read_all(files: &dyn Files, path: &Path) -> io::Result<Vec<u8>> {
    let file = files.open(path, Open::Existing)?;
    let length = usize::try_from(file.len()?).map_err(|_| io::ErrorKind::FileTooLarge)?;
    let mut content = vec![0; length];
    let read = file.read_at(&mut content, 0)?;
    content.truncate(read);
    Ok(content)
}

/// Rewrites a range of a file with its current bytes, then syncs the file.
///
/// After a failed sync, Linux keeps the pages, marks them clean and reports the error once. The
/// next process reads them, and its sync succeeds without writing them. Recovery therefore calls
/// this on the last write of a log before it trusts that write.
pub fn rewrite_and_sync(file: &dyn File, range: Range<u64>) -> io::Result<()> {
    const PIECE_BYTES: usize = 1 << 20;
    let mut piece = Vec::new();
    for offset in range.clone().step_by(PIECE_BYTES) {
        piece.clear();
        file.append_at(&mut piece, (range.end - offset).min(PIECE_BYTES as u64) as usize, offset)?;
        file.write_all_at(&piece, offset)?;
    }
    file.sync_data()
}

/// Returns true if an operation failed for lack of disk space or quota. Existing data is then
/// intact.
#[must_use]
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Atomically replaces a file, so that after a crash it has either the old or the new content.
///
/// Writes a temporary file in the same folder, syncs it, renames it and syncs the folder.
///
/// # Errors
/// The error of the failed step. The old content remains, unless only the final folder sync failed.
pub fn replace(files: &dyn Files, path: &Path, content: &[u8]) -> io::Result<()> {
    let folder = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");
    let temporary = PathBuf::from(temporary);
    let file = files.open(&temporary, Open::Either)?;
    file.set_len(0)?;
    file.write_all_at(content, 0)?;
    file.sync_data()?;
    drop(file);
    files.rename(&temporary, path)?;
    files.sync_dir(folder)
}

/// True once this process has said that its files need not survive a power loss.
static IS_DISPOSABLE: AtomicBool = AtomicBool::new(false);

/// Makes [`RealFiles`] skip every sync in this process, whose data nobody reads after its end.
pub fn declare_disposable() {
    IS_DISPOSABLE.store(true, Ordering::Relaxed);
}

fn is_disposable() -> bool {
    IS_DISPOSABLE.load(Ordering::Relaxed)
}

/// Opens or creates a file for locks of both kinds. NFS 4 gives a shared lock only on a file that is
/// open for reading, and an exclusive one only on a file that is open for writing.
///
/// # Errors
/// Those of opening.
pub fn open_lock(path: &Path) -> io::Result<fs::File> {
    fs::File::options().read(true).append(true).create(true).open(path)
}

/// The real file system. Relative paths start at the working directory.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealFiles;

/// Adds the operation and path to an error, keeping its kind.
fn named(operation: &str, path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{operation} {}: {error}", path.display()))
}

impl Files for RealFiles {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path).map_err(|error| named("create folder", path, &error))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(path).map_err(|error| named("list", path, &error))? {
            let entry = entry.map_err(|error| named("list", path, &error))?;
            names.push(PathBuf::from(entry.file_name()));
        }
        names.sort();
        Ok(names)
    }

    fn open(&self, path: &Path, how: Open) -> io::Result<Box<dyn File>> {
        let mut options = fs::OpenOptions::new();
        options.read(true).write(true);
        match how {
            Open::Existing => {}
            Open::New => {
                options.create_new(true);
            }
            Open::Either => {
                options.create(true).truncate(false);
            }
        }
        // After an error, the kernel makes a file system read-only. Its files can still be rescued.
        let opened = options.open(path).or_else(|error| match (error.kind(), how) {
            (io::ErrorKind::ReadOnlyFilesystem, Open::Existing) => fs::File::open(path),
            _ => Err(error),
        });
        let file = opened.map_err(|error| named("open", path, &error))?;
        Ok(Box::new(RealFile { file, path: path.to_owned() }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to).map_err(|error| named("rename", from, &error))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path).map_err(|error| named("remove", path, &error))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        if is_disposable() {
            return Ok(());
        }
        fs::File::open(path)
            .and_then(|folder| folder.sync_all())
            .map_err(|error| named("sync folder", path, &error))
    }

    fn free_bytes(&self, folder: &Path) -> io::Result<u64> {
        let reported = rustix::fs::statvfs(folder)
            .map_err(|error| named("ask for the free space of", folder, &error.into()))?;
        Ok(reported.f_bavail.saturating_mul(reported.f_frsize))
    }
}

#[derive(Debug)]
struct RealFile {
    file: fs::File,
    path: PathBuf,
}

impl File for RealFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut read = 0;
        while read < buffer.len() {
            match self.file.read_at(&mut buffer[read..], offset + read as u64) {
                Ok(0) => break,
                Ok(n) => read += n,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(named("read", &self.path, &error)),
            }
        }
        Ok(read)
    }

    fn append_at(&self, buffer: &mut Vec<u8>, length: usize, offset: u64) -> io::Result<()> {
        append_at(&self.file, buffer, length, offset)
            .map_err(|error| named("read", &self.path, &error))
    }

    fn write_direct_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        crate::direct::write_all_at(&self.file, bytes, offset)
            .map_err(|error| named("write", &self.path, &error))
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_all_at(bytes, offset).map_err(|error| named("write", &self.path, &error))
    }

    fn sync_data(&self) -> io::Result<()> {
        if is_disposable() {
            return Ok(());
        }
        self.file.sync_data().map_err(|error| named("sync", &self.path, &error))
    }

    fn len(&self) -> io::Result<u64> {
        let metadata = self.file.metadata().map_err(|error| named("stat", &self.path, &error))?;
        Ok(metadata.len())
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.file.set_len(length).map_err(|error| named("set length of", &self.path, &error))
    }
}

/// Does what [`File::append_at`] says. Reads into spare capacity, to avoid zeroing it first.
pub fn append_at(
    file: &fs::File,
    buffer: &mut Vec<u8>,
    length: usize,
    offset: u64,
) -> io::Result<()> {
    let begin = buffer.len();
    buffer.reserve_exact(length);
    while buffer.len() < begin + length {
        let at = offset + (buffer.len() - begin) as u64;
        match rustix::io::pread(file, rustix::buffer::spare_capacity(buffer), at) {
            Ok(0) => break,
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    // The spare capacity may have exceeded `length`.
    buffer.truncate(begin + length);
    Ok(())
}

/// Passes the bytes of a new file to `write_at`, leaving holes for long runs of zeros. The caller must set
/// the file's length.
pub fn write_sparse(
    bytes: &[u8],
    offset: u64,
    write_at: impl Fn(&[u8], u64) -> io::Result<()>,
) -> io::Result<()> {
    static HOLE: [u8; 64 << 10] = [0; 64 << 10];
    let write = |range: Range<usize>| write_at(&bytes[range.clone()], offset + range.start as u64);
    let mut from = 0;
    for (number, _) in bytes.chunks(HOLE.len()).enumerate().filter(|(_, it)| **it == HOLE) {
        write(from..number * HOLE.len())?;
        from = (number + 1) * HOLE.len();
    }
    write(from..bytes.len())
}

/// Returns the time of modification of a file.
#[must_use]
pub fn time_of(found: &fs::Metadata) -> ModificationTime {
    ModificationTime { seconds: found.mtime(), nanoseconds: found.mtime_nsec() as u32 }
}

/// Gives a file a time of modification, or else the present one. A link gets it itself.
pub fn set_time(path: &Path, time: Option<ModificationTime>) -> io::Result<()> {
    let last_modification = match time {
        Some(time) => Timespec { tv_sec: time.seconds, tv_nsec: time.nanoseconds.into() },
        None => Timespec { tv_sec: 0, tv_nsec: UTIME_NOW },
    };
    let last_access = Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT };
    let times = Timestamps { last_access, last_modification };
    Ok(utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}

/// Returns the way from a folder to a path, without asking the file system. It is empty for the folder itself.
#[must_use]
pub fn relative(path: &Path, folder: &Path) -> std::path::PathBuf {
    let shared = folder.iter().zip(path).take_while(|(left, right)| left == right).count();
    folder.iter().skip(shared).map(|_| "..".as_ref()).chain(path.iter().skip(shared)).collect()
}
