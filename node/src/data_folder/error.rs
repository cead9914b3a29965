//! The errors of opening a data folder.

use std::io;
use std::path::PathBuf;

use proto::ids::ClusterId;
use proto::status::Role;

/// An error in opening or using a data folder.
#[derive(Debug, thiserror::Error)]
pub enum DataFolderError {
    /// Another process has the folder open.
    #[error(
        "data folder {} is in use by {}: each daemon needs one of its own",
        path.display(),
        pid.map_or("another process".into(), |pid| format!("process {pid}"))
    )]
    InUse {
        path: PathBuf,
        /// The ID of that process, if it could be read.
        pid: Option<u32>,
    },
    /// The folder belongs to a node of another tier.
    #[error(
        "data folder {} belongs to a {found}, this is a {wanted}: name another folder",
        path.display()
    )]
    OtherTier {
        path: PathBuf,
        /// The folder's tier.
        found: Role,
        /// This process's tier.
        wanted: Role,
    },
    /// The folder belongs to a node of another cluster.
    #[error(
        "data folder {} belongs to cluster {found}, this node is to be part of {wanted}: \
         name another folder or correct the cluster",
        path.display()
    )]
    OtherCluster {
        path: PathBuf,
        found: ClusterId,
        /// The requested cluster.
        wanted: ClusterId,
    },
    /// The folder has files but no identity. It belongs to another program, or its identity was
    /// lost.
    #[error(
        "{} is not empty (it has {}) and not a data folder of Remuda: name another folder",
        path.display(),
        found.display()
    )]
    Foreign {
        path: PathBuf,
        /// One of the files.
        found: PathBuf,
    },
    /// The identity file is corrupt, was edited, or comes from a later version.
    #[error(
        "{}: {text}; put it back from a backup, or move the whole folder aside, and the node joins \
         as a new one",
        path.display()
    )]
    Identity {
        /// The identity file.
        path: PathBuf,
        /// A description of the problem.
        text: String,
    },
    /// An I/O operation failed.
    #[error("open data folder {}", path.display())]
    Io {
        path: PathBuf,
        /// The error, including the operation and the file.
        source: io::Error,
    },
}

/// The name of the lock file, which holds the ID of the locking process.
pub(super) const LOCK: &str = "lock";
