//! Copies what a process prints from pipes into the files of its streams.
//!
//! If the process had the files themselves, `>/dev/stdout` would empty them.
//!
//! Bytes leave a pipe only when they are in the file. So an interpreter, which lives on after a call,
//! can tell from its empty pipes that the files are complete. A mark that it has mapped into its
//! memory tells it without a system call whether they are empty.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, ErrorKind, PipeReader, PipeWriter, Read, Seek, SeekFrom, Write};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::ptr::null_mut;

use node::clock::Clock;
use proto::time::Duration;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{OFlags, fcntl_setfl};
use rustix::io::ioctl_fionread;

/// The time for which other processes of a task may go on writing after it has ended.
const LAST_WORDS: Duration = Duration::from_secs(1);

const LOOK: Timespec = Timespec { tv_sec: 0, tv_nsec: 20_000_000 };

/// The time for a helper to empty a pipe. The worker resumes or kills a stopped one sooner.
const COPYING: Duration = Duration::from_secs(30);

/// Returns the path of the pipe of a stream, for a process whose pipes have names.
pub(crate) fn named_pipe(stream: &Path) -> PathBuf {
    stream.with_extension("pipe")
}

/// Waits until the bytes that are in the named pipe of a stream now have reached its file.
pub(crate) fn await_copying(stream: &Path) -> io::Result<()> {
    let pipe = open_reader(stream)?;
    let clock = Clock::start();
    let enough = ioctl_fionread(&pipe)? + stream.metadata()?.len();
    while ioctl_fionread(&pipe)? > 0 && stream.metadata()?.len() < enough {
        if clock.now().0 > COPYING.0 {
            return Err(io::Error::other("the task's output does not reach its file"));
        }
        std::thread::sleep(std::time::Duration::from_millis(1));
    }
    Ok(())
}

fn open_reader(stream: &Path) -> io::Result<PipeReader> {
    let opened = File::options().read(true).custom_flags(libc::O_NONBLOCK).open(named_pipe(stream));
    Ok(OwnedFd::from(opened?).into())
}

/// Copies what the remaining processes of a task print, such as `tee` in `exec > >(tee log)`. Returns
/// false if one of them still has a stream open after [`LAST_WORDS`], or if `others_run` holds until then.
/// `attend` is called whenever `signals` may be readable, and returns true if it has more to do.
pub(super) fn await_last_words(
    pipes: &mut [StreamPipe; 2],
    others_run: impl Fn() -> bool,
    signals: Option<BorrowedFd<'_>>,
    mut attend: impl FnMut() -> io::Result<bool>,
) -> io::Result<bool> {
    pipes.iter_mut().for_each(|it| it.writer = None);
    let clock = Clock::start();
    let mut open = Vec::from_iter(pipes);
    while !open.is_empty() || others_run() {
        if clock.now().0 >= LAST_WORDS.0 {
            return Ok(false);
        }
        let mut polled =
            Vec::from_iter(open.iter().map(|it| PollFd::new(&it.reader, PollFlags::IN)));
        polled.extend(signals.map(|it| PollFd::from_borrowed_fd(it, PollFlags::IN)));
        let timeout = if attend()? { Timespec::default() } else { LOOK };
        match poll(&mut polled, Some(&timeout)) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        let found = Vec::from_iter(polled.iter().map(PollFd::revents));
        for (pipe, _) in open.iter_mut().zip(&found).filter(|it| it.1.contains(PollFlags::IN)) {
            pipe.drain()?;
        }
        let mut found = found.into_iter();
        open.retain(|_| found.next().is_some_and(|it| !it.contains(PollFlags::HUP)));
    }
    Ok(true)
}

pub(super) struct StreamPipe {
    reader: PipeReader,
    /// It stays open while the process runs, so that the reader is only ready if there are bytes.
    writer: Option<PipeWriter>,
    file: File,
    mark: Option<File>,
    /// The number of the first error by which bytes were lost.
    pub(super) error: Option<i32>,
}

impl StreamPipe {
    pub(super) fn to(path: &[u8], mark: Option<&[u8]>, is_named: bool) -> io::Result<StreamPipe> {
        // `splice` refuses a file that is open for appending.
        let open = |path| {
            File::options().write(true).create(true).truncate(false).open(OsStr::from_bytes(path))
        };
        let file = open(path)?;
        let mark = mark.map(open).transpose()?;
        mark.iter().try_for_each(|it| it.write_all_at(&[0], 0))?;
        let path = Path::new(OsStr::from_bytes(path));
        let (reader, writer) = match is_named {
            true => (
                open_reader(path)?,
                OwnedFd::from(File::options().write(true).open(named_pipe(path))?).into(),
            ),
            false => io::pipe()?,
        };
        Ok(StreamPipe { reader, writer: Some(writer), file, mark, error: None })
    }

    pub(super) fn reader(&self) -> BorrowedFd<'_> {
        self.reader.as_fd()
    }

    pub(super) fn writer(&self) -> BorrowedFd<'_> {
        self.writer.as_ref().expect("the process has not ended").as_fd()
    }

    /// Copies the bytes that are in the pipe now, but no later ones: a process may print without end.
    pub(super) fn drain(&mut self) -> io::Result<()> {
        let mut left = ioctl_fionread(&self.reader)? as usize;
        if left > 0
            && let Some(mark) = self.mark.as_ref()
        {
            // A disk that refuses this byte refuses the stream too, and that error counts.
            let _ = mark.write_all_at(&[1], 0);
        }
        while left > 0 {
            match self.pass_on(left) {
                Ok(0) => break,
                Ok(count) => left -= count,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // The process has opened the pipe for reading, and has taken the bytes first.
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => {
                    self.error.get_or_insert(error.raw_os_error().unwrap_or(libc::EIO));
                    break;
                }
            }
        }
        Ok(())
    }

    /// Moves up to `most` bytes. After a first error, it drops those that it cannot write.
    fn pass_on(&mut self, most: usize) -> io::Result<usize> {
        self.file.seek(SeekFrom::End(0))?;
        let from = self.reader.as_raw_fd();
        let to = self.file.as_raw_fd();
        // SAFETY: both descriptors are open, and no offsets are passed.
        let moved = unsafe {
            libc::splice(from, null_mut(), to, null_mut(), most, libc::SPLICE_F_NONBLOCK)
        };
        match usize::try_from(moved).map_err(|_| io::Error::last_os_error()) {
            // A few file systems lack `splice`.
            Err(error) if error.kind() == ErrorKind::InvalidInput || self.error.is_some() => {
                fcntl_setfl(&self.reader, OFlags::NONBLOCK)?;
                let mut piece = vec![0; most];
                let count = self.reader.read(&mut piece)?;
                self.file.write_all(&piece[..count]).map(|()| count)
            }
            moved => moved,
        }
    }
}
