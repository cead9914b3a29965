//! Reads blocks directly from the files of storage nodes on this machine.
//!
//! A separate thread does the reading, because the client's event loop must not wait for a disk.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::fs::OpenOptions;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use node::pool::Pool;
use node::waker::Waker;
use rustix::fs::OFlags;

use crate::logic::transfer::BlockFile;

/// The maximum number of blocks that are being read or wait in memory for the event loop.
const READ_AHEAD: usize = 4;

/// A file and its content, or `None` if the read failed.
type FileRead = (BlockFile, Option<Vec<u8>>);

/// A queue of block files to read. The reader thread starts with the first file.
pub(crate) struct BlockFiles {
    waker: Arc<Mutex<Waker>>,
    pool: Option<Pool<FileRead>>,
    /// At most one file per fetch, and the number of fetches is bounded.
    waiting: VecDeque<BlockFile>,
}

impl BlockFiles {
    /// Creates an empty queue. `waker` wakes the event loop when a read finishes.
    pub(crate) fn new(waker: Arc<Mutex<Waker>>) -> BlockFiles {
        BlockFiles { waker, pool: None, waiting: VecDeque::new() }
    }

    /// Queues a file for reading. Returns it as the error if the thread cannot be started.
    pub(crate) fn read(&mut self, file: BlockFile) -> Result<(), BlockFile> {
        if self.pool.is_none() {
            let waker = Arc::clone(&self.waker);
            let wake = move || waker.lock().unwrap_or_else(PoisonError::into_inner).wake();
            self.pool = Pool::start("remuda-blocks", 1, READ_AHEAD, wake).ok();
        }
        let Some(pool) = &mut self.pool else { return Err(file) };
        self.waiting.push_back(file);
        pool.fill(&mut self.waiting, |file| move || read_block(file));
        Ok(())
    }

    /// Returns the next finished read, if any.
    pub(crate) fn take(&mut self) -> Option<FileRead> {
        let pool = self.pool.as_mut()?;
        let read = pool.take()?;
        pool.fill(&mut self.waiting, |file| move || read_block(file));
        Some(read)
    }
}

fn read_block(file: BlockFile) -> FileRead {
    let path = Path::new(OsStr::from_bytes(&file.path));
    let content = read(path, file.length).inspect_err(|error| {
        tracing::debug!(path = %path.display(), %error, "a block is not read from its file");
    });
    let content = content.ok();
    (file, content)
}

/// Reads a whole file, which must be a regular file of the given length. The path comes from a node
/// and is not trusted: reading a pipe would block until it has a writer.
fn read(path: &Path, length: u64) -> io::Result<Vec<u8>> {
    let flags = (OFlags::NONBLOCK | OFlags::NOFOLLOW).bits();
    let file = OpenOptions::new().read(true).custom_flags(flags.cast_signed()).open(path)?;
    let found = file.metadata()?;
    if !found.is_file() || found.len() != length {
        return Err(io::Error::other("it is not the file of this block"));
    }
    let mut content = Vec::with_capacity(usize::try_from(length).map_err(io::Error::other)?);
    file.take(length).read_to_end(&mut content)?;
    Ok(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_regular_file_of_the_right_length_is_read() {
        let folder = tempfile::tempdir().unwrap();
        let [file, link, pipe] = ["file", "link", "pipe"].map(|name| folder.path().join(name));
        std::fs::write(&file, "block").unwrap();
        std::os::unix::fs::symlink(&file, &link).unwrap();
        let mode = rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR;
        rustix::fs::mknodat(rustix::fs::CWD, &pipe, rustix::fs::FileType::Fifo, mode, 0).unwrap();
        assert_eq!(read(&file, 5).unwrap(), b"block");
        for (path, length) in [(&file, 4), (&file, 6), (&link, 5), (&pipe, 0)] {
            assert!(read(path, length).is_err(), "{}", path.display());
        }
        assert!(read(folder.path(), 0).is_err());
    }
}
