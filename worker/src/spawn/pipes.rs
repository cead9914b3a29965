//! Copies what a process prints from pipes into the files of its streams.
//!
//! If the process had the files themselves, `>/dev/stdout` would empty them.

use std::fs::File;
use std::io::{self, PipeReader, PipeWriter, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};

use rustix::fs::{OFlags, fcntl_setfl};
use rustix::io::ioctl_fionread;

/// The usual capacity of a pipe.
const PIECE_BYTES: usize = 64 << 10;

pub(super) struct StreamPipe {
    reader: PipeReader,
    /// It stays open, so that the reader is only ready if there are bytes.
    writer: PipeWriter,
    file: File,
    /// The number of the first error by which bytes were lost.
    pub(super) error: Option<i32>,
}

impl StreamPipe {
    pub(super) fn new(file: File) -> io::Result<StreamPipe> {
        let (reader, writer) = io::pipe()?;
        Ok(StreamPipe { reader, writer, file, error: None })
    }

    pub(super) fn reader(&self) -> BorrowedFd<'_> {
        self.reader.as_fd()
    }

    pub(super) fn writer(&self) -> BorrowedFd<'_> {
        self.writer.as_fd()
    }

    /// Copies the bytes that are in the pipe now, but no later ones: a process may print without end.
    pub(super) fn drain(&mut self) -> io::Result<()> {
        let mut left = ioctl_fionread(&self.reader)? as usize;
        if left > 0 {
            // The process can open the pipe for reading, and take the bytes first.
            fcntl_setfl(&self.reader, OFlags::NONBLOCK)?;
        }
        let mut piece = vec![0; left.min(PIECE_BYTES)];
        while left > 0
            && let Ok(count @ 1..) = self.reader.read(&mut piece)
        {
            left = left.saturating_sub(count);
            if let Err(error) = self.file.write_all(&piece[..count]) {
                self.error.get_or_insert(error.raw_os_error().unwrap_or(libc::EIO));
            }
        }
        Ok(())
    }
}
