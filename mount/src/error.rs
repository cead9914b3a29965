//! The errors of starting a mount.

use std::io;
use std::path::PathBuf;

use crate::cache::CacheError;
use crate::mounting::MountingError;

/// An error in starting a mount.
#[derive(Debug, thiserror::Error)]
pub enum MountError {
    /// Mounting failed because of the folder, the kernel or the user's privileges.
    #[error(transparent)]
    Mounting(#[from] MountingError),
    /// The cache folder cannot be used.
    #[error(transparent)]
    Cache(#[from] CacheError),
    /// The cache would be hidden by the mount.
    #[error("the cache folder {} lies inside the mount", path.display())]
    CacheInside {
        /// The folder.
        path: PathBuf,
    },
    /// The FUSE handshake with the kernel failed.
    #[error("begin to talk to the kernel")]
    Session(#[source] io::Error),
    /// A thread cannot be spawned.
    #[error("start a thread")]
    Thread(#[source] io::Error),
}
