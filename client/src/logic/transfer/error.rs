//! The errors of transfers and their messages.

use std::fmt;

use proto::ids::{BlockId, FileId};
use proto::status::ErrorCode;

/// The reason why a transfer failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransferError {
    /// All candidates replied that they do not have the block.
    NotFound { block: BlockId },
    /// Within the timeout, not all nodes replied to a fetch, or too few nodes stored the block.
    Unavailable {
        block: BlockId,
        /// The last error from a node.
        why: String,
    },
    /// Enough nodes are reachable, but their disks are full.
    DiskFull { block: BlockId },
    /// The source could not be read.
    Source {
        /// The error from the reader.
        why: String,
    },
    /// The source changed after its UUID was computed, so its bytes do not match the block.
    SourceChanged { block: BlockId },
    /// A storage node refused permanently.
    Refused {
        code: ErrorCode,
        /// The error message.
        text: String,
    },
    /// The data under this UUID is not a file that this version can read.
    NotAFile {
        file: FileId,
        /// The cause.
        why: String,
    },
    /// Too many transfers are in progress.
    TooMany,
}

/// Returns the beginning of an address. A worker puts the failures of its uploads into its status, which
/// all members see, and a whole address would let them read the block.
fn hinted(block: BlockId) -> String {
    format!("{:.8}…", block.to_string())
}

impl fmt::Display for TransferError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TransferError::NotFound { block } => {
                write!(f, "no storage node has block {block}")
            }
            TransferError::Unavailable { block, why } => {
                write!(f, "block {} is unavailable at present: {why}", hinted(*block))
            }
            TransferError::DiskFull { block } => {
                write!(
                    f,
                    "the disks of the storage nodes have no room for block {}",
                    hinted(*block)
                )
            }
            TransferError::Source { why } => write!(f, "the source cannot be read: {why}"),
            TransferError::SourceChanged { block } => {
                write!(f, "the source changed while it was being stored (block {block})")
            }
            TransferError::Refused { code, text } => {
                write!(f, "a storage node refused ({code}): {text}")
            }
            TransferError::NotAFile { file, why } => {
                write!(f, "{file} cannot be read as a file: {why}")
            }
            TransferError::TooMany => {
                write!(f, "more than {TRANSFERS} transfers are under way")
            }
        }
    }
}

impl std::error::Error for TransferError {}

/// The maximum number of concurrent puts and gets. Further ones are refused.
pub(super) const TRANSFERS: usize = 65_536;
