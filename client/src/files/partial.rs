//! Manages incomplete downloads.
//!
//! A partial download is created next to its target, named `.remuda-` plus eight letters, and
//! locked by its writer. It is renamed to the target atomically.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::fs::{FlockOperation, OFlags, flock};

use crate::error::ClientError;

const PREFIX: &str = ".remuda-";
const LETTERS: usize = 8;

/// The partial downloads of this process.
static OPEN: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

fn open_paths() -> MutexGuard<'static, Vec<PathBuf>> {
    OPEN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A file or folder that is removed unless it is finished.
#[derive(Debug)]
pub struct Partial {
    pub path: PathBuf,
    /// The handle that holds the lock. A regular file is open for writing.
    pub(crate) file: File,
}

impl Partial {
    /// Creates an empty file with these permissions minus the umask.
    pub(crate) fn file(target: &Path, mode: u32) -> Result<Partial, ClientError> {
        Partial::make(target, |path| {
            File::options().write(true).create_new(true).mode(mode).open(path)
        })
    }

    /// Creates an empty folder.
    pub fn folder(target: &Path) -> Result<Partial, ClientError> {
        Partial::make(target, |path| fs::create_dir(path).and_then(|()| File::open(path)))
    }

    fn make(
        target: &Path,
        create: impl Fn(&Path) -> io::Result<File>,
    ) -> Result<Partial, ClientError> {
        let mut random = node::random::generator().map_err(ClientError::Start)?;
        let mut open = open_paths();
        loop {
            let letters: String = (0..LETTERS).map(|_| random.lowercase()).collect();
            let path = target.with_file_name(format!("{PREFIX}{letters}"));
            let file = create(&path).map_err(|it| ClientError::file("create", target, it))?;
            // Ignore errors: if the file system has no locks, `remove_leftovers` cannot lock and
            // remove the file either.
            let _ = flock(&file, FlockOperation::LockExclusive);
            // Another download may have removed it before it was locked.
            if path.exists() {
                open.push(path.clone());
                return Ok(Partial { path, file });
            }
        }
    }

    pub(crate) fn finish(self, target: &Path) -> Result<(), ClientError> {
        let open = open_paths();
        let renamed = fs::rename(&self.path, target);
        drop(open);
        renamed.map_err(|it| ClientError::file("create", target, it))
    }
}

impl Drop for Partial {
    fn drop(&mut self) {
        open_paths().retain(|path| *path != self.path);
        // Ignore errors here, so that the original error is reported.
        let _ = remove(&self.path);
    }
}

/// Removes the partial downloads of this process and blocks their threads forever. Call it on a
/// signal, right before the process ends.
pub fn abandon_downloads() {
    let open = open_paths();
    for path in open.iter() {
        // The writer may add an entry while the folder is emptied.
        let _ = (0..100).find(|_| remove(path).is_ok() || !path.exists());
    }
    std::mem::forget(open);
}

/// Removes this user's unlocked partial downloads from a folder and returns their paths.
#[must_use]
pub fn remove_leftovers(folder: &Path) -> Vec<PathBuf> {
    let is_partial = |name: &str| {
        name.strip_prefix(PREFIX)
            .is_some_and(|it| it.len() == LETTERS && it.bytes().all(|it| it.is_ascii_lowercase()))
    };
    let remove_if_left = |path: &PathBuf| -> io::Result<bool> {
        let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
        let file = File::options().read(true).custom_flags(flags).open(path)?;
        // A user may have named a local cluster's folder like this.
        if file.metadata()?.uid() != rustix::process::geteuid().as_raw()
            || path.join("dev.toml").exists()
        {
            return Ok(false);
        }
        // NFS 4 gives only this kind of lock on a file that is open for reading.
        flock(&file, FlockOperation::NonBlockingLockShared)?;
        remove(path).map(|()| true)
    };
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let partial = entries.filter(|entry| entry.file_name().to_str().is_some_and(is_partial));
    partial.map(|entry| entry.path()).filter(|path| remove_if_left(path).unwrap_or(false)).collect()
}

fn remove(path: &Path) -> io::Result<()> {
    if fs::symlink_metadata(path)?.is_dir() {
        fs::remove_dir_all(path)
    } else {
        fs::remove_file(path)
    }
}
