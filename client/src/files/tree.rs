//! Stores local folders as trees, fetches them back, and resolves paths in them.
//!
//! This file reads tree files and looks up paths. See `tree/put.rs` for uploads, `tree/get.rs` for
//! downloads, and [`proto::tree`] for the format.

mod edit;
pub(crate) mod get;
mod put;
mod rows;
pub(crate) mod walk;

use std::collections::VecDeque;

use proto::ids::FileId;
use proto::limits::{TREE_BYTES, TREE_DEPTH};
use proto::name::Pointer;
use proto::tree::{Folder, MAGIC, Node, TreeError};

pub use edit::TreeEdit;
pub use rows::RowFile;
pub use walk::{FolderOptions, Links};

use crate::connection::blocking::{Client, PendingResult};
use crate::error::ClientError;

/// The maximum number of files in flight. Storage nodes sync in batches, so a smaller window costs
/// more syncs (`remuda bench files`: 17,000 files/s with 128, and 27,000 with this value).
const IN_FLIGHT: usize = 2_048;

/// The maximum number of bytes that the files in flight keep in memory.
const IN_FLIGHT_BYTES: u64 = 32 << 20;

/// The size up to which a file is read and written whole. It is an estimate of where the round trip
/// costs more than the bytes.
const SMALL_BYTES: u64 = 256 << 10;

/// The progress of storing or fetching a folder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TreeProgress {
    /// The number of finished files.
    pub files: u64,
    /// Their total size in bytes.
    pub bytes: u64,
}

/// How modification times are treated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Times {
    /// Omit them, so that folders with equal content are the same tree.
    Without,
    /// Keep them.
    Keep,
}

/// The entry at a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resolved {
    File {
        /// Its content.
        file: FileId,
        /// Its length, if known without querying storage.
        length: Option<u64>,
        /// Its permission bits, if it is in a tree.
        mode: Option<u16>,
    },
    Folder(Folder),
    /// A symbolic link with this target. Links are not followed.
    Link(Vec<u8>),
}

/// The operations in progress, oldest first, each with its context and the bytes that it keeps in
/// memory.
pub(crate) struct Window<T, A> {
    begun: VecDeque<(A, PendingResult<T>, u64)>,
    bytes: u64,
}

impl<T, A> Window<T, A> {
    pub(crate) fn new() -> Window<T, A> {
        Window { begun: VecDeque::new(), bytes: 0 }
    }

    pub(crate) fn push(&mut self, about: A, begun: PendingResult<T>, bytes: u64) {
        self.begun.push_back((about, begun, bytes));
        self.bytes += bytes;
    }

    /// Removes the oldest operation if the window is over its limits or `all` is true. The caller
    /// waits for it.
    pub(crate) fn pop(&mut self, all: bool) -> Option<(A, PendingResult<T>)> {
        let is_over = self.begun.len() > IN_FLIGHT || self.bytes > IN_FLIGHT_BYTES;
        let (about, begun, bytes) = self.begun.pop_front_if(|_| all || is_over)?;
        self.bytes -= bytes;
        Some((about, begun))
    }
}

impl Client {
    /// Fetches one tree file. Subfolders that are separate tree files appear as [`Node::Tree`].
    ///
    /// # Errors
    /// [`ClientError::Tree`] if the file is not a tree, or another [`ClientError`].
    pub fn read_tree(&self, tree: FileId) -> Result<Folder, ClientError> {
        let bytes = self.begin_get(tree, 0..u64::MAX, TREE_BYTES as u64).wait()??;
        Ok(Folder::decode(&bytes)?)
    }

    /// Resolves a path relative to a pointer. Slashes separate the parts; empty parts and a
    /// trailing slash are ignored.
    ///
    /// # Errors
    /// [`ClientError::Path`] for a path with `.` or `..`, [`ClientError::NoEntry`] if the path does
    /// not exist, and the errors of [`Client::read_tree`].
    pub fn resolve(&self, from: Pointer, path: &[u8]) -> Result<Resolved, ClientError> {
        let mut found = if from.is_tree {
            Resolved::Folder(self.read_tree(from.file)?)
        } else {
            Resolved::File { file: from.file, length: Some(from.length), mode: None }
        };
        for part in parts(path)? {
            let no_entry = || ClientError::NoEntry { path: lossy(path) };
            let Resolved::Folder(folder) = found else {
                return Err(no_entry());
            };
            let entry = folder.entry(part).ok_or_else(no_entry)?;
            found = match &entry.node {
                Node::File { file, length } => {
                    let length = Some(*length);
                    let mode = Some(entry.mode);
                    Resolved::File { file: *file, length, mode }
                }
                Node::Folder(folder) => Resolved::Folder(folder.clone()),
                Node::Tree { tree, .. } => Resolved::Folder(self.read_tree(*tree)?),
                Node::Link { target } => Resolved::Link(target.clone()),
            };
        }
        Ok(found)
    }

    /// Works like [`Client::resolve`], but detects from the file's content whether it is a tree.
    pub fn resolve_file(&self, file: FileId, path: &[u8]) -> Result<Resolved, ClientError> {
        let is_inside = parts(path)?.next().is_some();
        let begins_as_tree = || -> Result<bool, ClientError> {
            let head = self.begin_get(file, 0..MAGIC.len() as u64, MAGIC.len() as u64);
            Ok(head.wait()?? == MAGIC)
        };
        if is_inside || begins_as_tree()? {
            match self.resolve(Pointer { is_tree: true, file, length: 0 }, path) {
                // An ordinary file may start like a tree, yet be invalid or too large as one.
                Err(ClientError::Tree(_) | ClientError::TooLarge { .. }) if !is_inside => {}
                resolved => return resolved,
            }
        }
        Ok(Resolved::File { file, length: None, mode: None })
    }
}

/// Splits a path inside a tree into its parts.
fn parts(path: &[u8]) -> Result<impl Iterator<Item = &[u8]>, ClientError> {
    let parts = path.split(|byte| *byte == b'/').filter(|part| !part.is_empty());
    if parts.clone().any(|part| part == b"." || part == b"..") {
        return Err(ClientError::Path { path: lossy(path) });
    }
    Ok(parts)
}

fn lossy(path: &[u8]) -> String {
    String::from_utf8_lossy(path).into_owned()
}

/// Returns the depth of a folder inside one of depth `outer`, or an error if that is too deep.
pub(crate) fn deeper(outer: usize) -> Result<usize, TreeError> {
    if outer < TREE_DEPTH { Ok(outer + 1) } else { Err(TreeError::Depth) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_with_dot_or_dot_dot_are_refused() {
        let split = |path: &'static [u8]| parts(path).map(|it| it.collect::<Vec<_>>());
        assert_eq!(split(b"/a//b/").unwrap(), [b"a", b"b"]);
        assert!(split(b"").unwrap().is_empty());
        assert_eq!(split(b"..a/b..").unwrap().len(), 2);
        for path in [&b".."[..], b"a/..", b"a/../b", b"./a"] {
            assert!(matches!(split(path), Err(ClientError::Path { .. })));
        }
    }
}
