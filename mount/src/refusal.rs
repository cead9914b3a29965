//! The errors of file system operations, each mapped to one errno.
//!
//! They have no text, because the kernel passes on only a number. Details are logged at the point
//! of failure.

use fuser::Errno;

/// The reason why an operation failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The name does not exist.
    NoEntry,
    /// The operation needs a folder, but the inode is not one.
    NotAFolder,
    /// A folder was read as a file.
    IsAFolder,
    /// The inode is not a link.
    NotALink,
    NameTooLong,
    /// The extended attribute does not exist.
    NoAttribute,
    /// The operation would modify the file system.
    ReadOnly,
    /// The inode is unknown or was forgotten.
    Unknown,
    /// Storage, the masters or this machine cannot provide the data right now. The log has details.
    Unavailable,
    /// The data, or the reference to it, is wrong. The log has details.
    Failed,
}

impl Refusal {
    pub(crate) fn errno(self) -> Errno {
        match self {
            Refusal::NoEntry => Errno::ENOENT,
            Refusal::NotAFolder => Errno::ENOTDIR,
            Refusal::IsAFolder => Errno::EISDIR,
            Refusal::NotALink => Errno::EINVAL,
            Refusal::NameTooLong => Errno::ENAMETOOLONG,
            Refusal::NoAttribute => Errno::ENODATA,
            Refusal::ReadOnly => Errno::EROFS,
            Refusal::Unknown => Errno::ESTALE,
            Refusal::Unavailable | Refusal::Failed => Errno::EIO,
        }
    }
}
