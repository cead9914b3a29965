//! Represents a tree as a virtual EROFS image: metadata in memory, plus a map of each file's
//! location.
//!
//! - [`NodeCollector`] collects the nodes from a job's inputs, one tree file at a time.
//! - [`build`] writes their metadata. It uses `outline` to validate and order the nodes, `content`
//!   to place files, and `folder` and `format` to encode.
//! - [`Image`] maps offsets to files, whose content the server reads from elsewhere.
//! - [`Failures`] counts the failed reads that reached a reader.
//!
//! An image is never stored, so it has no compression, extended attributes or checksums.

mod build;
mod collector;
mod content;
mod failures;
mod folder;
mod format;
mod outline;
#[cfg(test)]
mod tests;

use std::fmt;
use std::ops::Range;

use proto::ids::FileId;

pub use build::build;
pub use collector::{CollectError, NodeCollector};
pub use content::{Content, Device, Piece};
pub use failures::Failures;
pub use format::BLOCK_BYTES;

/// The maximum number of nodes in an image, which take an estimated 300 MB to build. Larger trees
/// are served without an image.
pub const NODES: usize = 2_000_000;

/// The maximum size of an image's metadata in bytes, an estimate. It stays in memory while the
/// image is mounted.
pub const METADATA_BYTES: u64 = 256 << 20;

/// The size from which files go on the second device, aligned to this value. It is the size of a
/// large page.
pub const BIG_FILE_BYTES: u64 = 2 << 20;

/// A file, folder or link in an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The index of the parent folder, which must come earlier; 0 for the root.
    pub parent: u32,
    /// The name: 1 to 255 bytes without slash or NUL, or empty for the root.
    pub name: Vec<u8>,
    /// Permission bits, at most `0o777`.
    pub mode: u16,
    /// The modification time: seconds since 1970 (negative before) and nanoseconds.
    pub mtime: (i64, u32),
    /// The node's type and content.
    pub kind: NodeKind,
}

/// The type and content of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeKind {
    /// A folder. Its entries are the nodes that have it as their parent.
    Folder,
    File {
        file: FileId,
        /// The file's length.
        length: u64,
    },
    /// A symbolic link.
    Link {
        /// The target: 1 to 4,095 bytes without NUL.
        target: Vec<u8>,
    },
}

/// The reason why nodes cannot form an image. The tree may still be served another way.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImageError {
    /// The first node is missing or is not a folder.
    #[error("an image begins with a folder")]
    Root,
    /// A node is invalid.
    #[error("the entry {name:?} {problem}")]
    Node {
        /// The node's name, made printable.
        name: String,
        /// A description of the problem.
        problem: &'static str,
    },
    /// There are more than [`NODES`] nodes.
    #[error("{count} entries are above the {NODES} of an image")]
    TooManyNodes {
        /// The number of nodes.
        count: usize,
    },
    /// Names and links take more than [`METADATA_BYTES`].
    #[error("names and links take more than the {METADATA_BYTES} bytes of an image")]
    TooMuchMetadata,
    /// The content takes more than 2^32 blocks of [`BLOCK_BYTES`].
    #[error("the files take more than the 16 TiB of an image")]
    TooMuchContent,
}

/// An image's metadata and the layout of its content.
pub struct Image {
    metadata: Vec<u8>,
    content: Content,
}

impl Image {
    /// Returns the start of the primary file. The rest of that file is content or zeros.
    #[must_use]
    pub fn metadata(&self) -> &[u8] {
        &self.metadata
    }

    /// Returns the length of the primary file, a multiple of [`BLOCK_BYTES`].
    #[must_use]
    pub fn primary_bytes(&self) -> u64 {
        self.content.end(Device::Primary).max(self.metadata.len() as u64)
    }

    /// Returns the length of the second device, a multiple of [`BLOCK_BYTES`], or 0 if there is
    /// none.
    #[must_use]
    pub fn big_bytes(&self) -> u64 {
        self.content.end(Device::Big)
    }

    /// Returns the piece from `offset` to the end of its file, or `None` if `offset` is in metadata
    /// or padding.
    #[must_use]
    pub fn at(&self, device: Device, offset: u64) -> Option<Piece> {
        self.pieces(device, offset..u64::MAX).next().filter(|piece| piece.at == offset)
    }

    /// Returns the pieces in `range`, in order. The gaps between them are metadata or zeros.
    ///
    /// The files of a folder are adjacent, and equal content appears once.
    pub fn pieces(&self, device: Device, range: Range<u64>) -> impl Iterator<Item = Piece> {
        self.content.pieces(device, range)
    }

    /// Returns the memory usage in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.metadata.capacity() as u64 + self.content.memory_bytes()
    }
}

impl fmt::Debug for Image {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let metadata = self.metadata.len();
        f.debug_struct("Image").field("metadata", &metadata).finish_non_exhaustive()
    }
}
