//! The errors of mounting trees as images.

use std::io;
use std::path::PathBuf;

use proto::ids::FileId;

use crate::error::MountError;
use crate::logic::image::{CollectError, ImageError};

/// The reason why images cannot be mounted on this system.
#[derive(Debug, thiserror::Error)]
pub enum ImagesError {
    /// A folder cannot be used.
    #[error("{operation} {}", path.display())]
    Folder {
        /// The operation that failed.
        operation: &'static str,
        /// The folder.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The hidden FUSE connection cannot be mounted.
    #[error(transparent)]
    Connection(#[from] MountError),
    /// Mounting a test image failed.
    #[error(transparent)]
    Probe(ImageMountError),
}

/// The reason why a set of inputs cannot be mounted as an image.
#[derive(Debug, thiserror::Error)]
pub enum ImageMountError {
    /// [`TREES`] trees are mounted, or the images have reached their memory limit.
    #[error("as many trees are mounted as may be")]
    Full,
    /// [`Images::end`] was already called.
    #[error("trees are not mounted any more")]
    Ended,
    /// The inputs or their trees are invalid or too large.
    #[error(transparent)]
    Gathering(#[from] CollectError),
    /// A tree file cannot be read at the moment.
    #[error("the tree {tree} cannot be read; the log says why")]
    Tree { tree: FileId },
    /// The image cannot be built.
    #[error(transparent)]
    Image(#[from] ImageError),
    /// The kernel refused the mount.
    #[error("{0}")]
    Kernel(String),
    /// The mount point cannot be used.
    #[error("use {}", path.display())]
    Folder {
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}
