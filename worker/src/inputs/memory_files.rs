//! Keeps the digests of shared inputs on tmpfs, where a write through a mapping may change no time.

use std::collections::HashMap;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use proto::ids::FileId;
use rustix::fs::statfs;

/// The command of `fcntl` that chooses a descriptor's signal. The crate libc lacks it.
const F_SETSIG: libc::c_int = 10;

/// It holds nothing for other file systems.
#[derive(Debug)]
pub(super) struct MemoryFiles {
    is_in_memory: bool,
    digests: HashMap<PathBuf, FileId>,
}

impl MemoryFiles {
    pub(super) fn for_folders(folders: &[PathBuf]) -> MemoryFiles {
        let is_tmpfs = |folder| statfs(folder).is_ok_and(|it| it.f_type == libc::TMPFS_MAGIC);
        MemoryFiles { is_in_memory: folders.iter().any(is_tmpfs), digests: HashMap::new() }
    }

    pub(super) fn add(&mut self, path: &Path) {
        if self.is_in_memory
            && let Ok(digest) = client::local_id(path)
        {
            self.digests.insert(path.to_owned(), digest);
        }
    }

    pub(super) fn paths(&self) -> impl Iterator<Item = &Path> {
        self.digests.keys().map(PathBuf::as_path)
    }

    pub(super) fn differs(&self, path: &Path) -> bool {
        self.digests.get(path).is_some_and(|old| client::local_id(path).ok() != Some(*old))
    }

    /// Reads a file only if it may be open for writing, so that a large one costs its readers nothing.
    pub(super) fn is_being_changed(&self, path: &Path) -> bool {
        self.digests.contains_key(path) && !has_no_writer(path) && self.differs(path)
    }
}

/// Linux refuses a lease for reading while any process has the file open or mapped for writing.
fn has_no_writer(path: &Path) -> bool {
    let flags = libc::O_NONBLOCK | libc::O_NOFOLLOW;
    let Ok(file) = File::options().read(true).custom_flags(flags).open(path) else { return false };
    // SAFETY: the descriptor is open, and the commands take only numbers.
    let set =
        |command, value: libc::c_int| unsafe { libc::fcntl(file.as_raw_fd(), command, value) == 0 };
    // A writer that comes meanwhile raises a signal. SIGIO would end the worker, but SIGURG is ignored.
    set(F_SETSIG, libc::SIGURG)
        && set(libc::F_SETLEASE, libc::F_RDLCK)
        && set(libc::F_SETLEASE, libc::F_UNLCK)
}
