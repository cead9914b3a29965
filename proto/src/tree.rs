//! Trees: immutable folders, each stored as a file that lists names and file UUIDs.
//!
//! The encoding is canonical, so equal folders have the same UUID: entries are sorted, each value
//! has one form, and decoding refuses any other form. Small subfolders are inlined in their
//! parent's encoding (see `docs/internals/decisions/storage/trees.md`). Symbolic links are stored as data;
//! code that follows them must stay inside the tree.
//!
//! See the `client` and `mount` crates for fetching, storing and mounting trees.

mod decode;
mod encode;
#[cfg(test)]
mod tests;

use std::fmt;

use crate::ids::FileId;
use crate::limits;

pub use encode::{EncodedTree, TreeFile};

/// The first eight bytes of a tree file: a format name and a version.
pub const MAGIC: [u8; 8] = *b"RmdTree\x01";

/// The smallest tree file of a subfolder. A subfolder with a shorter encoding is inlined in its
/// parent.
const TREE_FILE_BYTES_MIN: u64 = (MAGIC.len() + limits::INLINE_FOLDER_BYTES + 1) as u64;

/// A folder. Its entries have unique names and are sorted bytewise by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Folder {
    entries: Vec<Entry>,
    depth: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The name: 1 to 255 raw bytes without `/` or NUL, and neither `.` nor `..`.
    pub name: Vec<u8>,
    /// Permission bits, at most `0o777`. The three executable bits mark a program. Owners, setuid
    /// and similar attributes are not stored.
    pub mode: u16,
    /// The modification time, if it is stored.
    pub modified: Option<ModificationTime>,
    /// The file, folder or link.
    pub node: Node,
}

#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
pub struct ModificationTime {
    /// Seconds since 1970; negative for earlier times.
    pub seconds: i64,
    /// Nanoseconds, below 1,000,000,000.
    pub nanoseconds: u32,
}

/// The content of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Node {
    File {
        file: FileId,
        /// The length of the file in bytes.
        length: u64,
    },
    /// A folder that is inlined in its parent's encoding, or that is not encoded yet.
    Folder(Folder),
    /// A folder in a separate tree file, which must be fetched to list the folder.
    Tree {
        tree: FileId,
        /// The length of the tree file in bytes.
        length: u64,
    },
    /// A symbolic link. Its target is stored verbatim: 1 to 4,095 bytes without NUL. The target may
    /// be absolute or contain `..`, but links are never followed out of the tree.
    Link { target: Vec<u8> },
}

/// An error in creating, encoding or decoding a tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TreeError {
    /// The bytes do not begin with this version's [`MAGIC`].
    Magic,
    /// The encoding is truncated, has trailing bytes or contains an inconsistent length.
    Length {
        /// The offset of the error in bytes.
        offset: usize,
    },
    /// An entry has an invalid name.
    Name {
        /// The name, made printable.
        name: String,
    },
    /// A name is out of order or duplicated.
    Order {
        /// The name, made printable.
        name: String,
    },
    /// An entry has an invalid or non-canonical value.
    Entry {
        /// Its name, made printable.
        name: String,
        /// A description of the problem.
        problem: &'static str,
    },
    /// Folders are nested deeper than [`limits::TREE_DEPTH`].
    Depth,
    /// A tree file exceeds [`limits::TREE_BYTES`].
    TooLarge {
        /// The length of the tree file in bytes.
        length: usize,
    },
}

impl fmt::Display for TreeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TreeError::Magic => f.write_str("not a tree of this version"),
            TreeError::Length { offset } => {
                write!(f, "the tree is damaged: a length at byte {offset} does not fit")
            }
            TreeError::Name { name } => write!(
                f,
                "{name:?} is no name for an entry: it takes 1 to {} bytes without slash and NUL, \
                 and neither . nor ..",
                limits::NAME_BYTES
            ),
            TreeError::Order { name } => {
                write!(f, "the entry {name:?} is there twice or not in order")
            }
            TreeError::Entry { name, problem } => write!(f, "the entry {name:?} {problem}"),
            TreeError::Depth => {
                write!(f, "more than {} folders inside each other", limits::TREE_DEPTH)
            }
            TreeError::TooLarge { length } => {
                write!(f, "a tree of {length} bytes is above the limit of {}", limits::TREE_BYTES)
            }
        }
    }
}

impl std::error::Error for TreeError {}

impl Default for Folder {
    fn default() -> Folder {
        Folder { entries: Vec::new(), depth: 1 }
    }
}

impl Folder {
    /// Creates a folder from entries in any order.
    ///
    /// # Errors
    /// [`TreeError`] if a name or value is invalid, a name is duplicated, or folders are nested too
    /// deeply.
    pub fn new(mut entries: Vec<Entry>) -> Result<Folder, TreeError> {
        entries.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        Folder::from_sorted(entries)
    }

    fn from_sorted(entries: Vec<Entry>) -> Result<Folder, TreeError> {
        let mut depth = 1;
        let mut before: Option<&Entry> = None;
        for entry in &entries {
            check_entry(entry)?;
            if before.is_some_and(|before| before.name >= entry.name) {
                return Err(TreeError::Order { name: printable(&entry.name) });
            }
            if let Node::Folder(folder) = &entry.node {
                depth = depth.max(folder.depth() + 1);
            }
            before = Some(entry);
        }
        if depth > limits::TREE_DEPTH {
            return Err(TreeError::Depth);
        }
        Ok(Folder { entries, depth })
    }

    /// Returns the entries, sorted by name.
    #[must_use]
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Returns the nesting depth, including this folder. Folders in separate tree files do not
    /// count.
    #[must_use]
    pub fn depth(&self) -> usize {
        self.depth
    }

    /// Returns the entry with this name.
    #[must_use]
    pub fn entry(&self, name: &[u8]) -> Option<&Entry> {
        let found = self.entries.binary_search_by(|entry| entry.name.as_slice().cmp(name));
        found.ok().and_then(|at| self.entries.get(at))
    }

    /// Returns the files and tree files that this folder and its inline subfolders refer to, in
    /// encoding order and including duplicates. Does not descend into tree files.
    #[must_use]
    pub fn references(&self) -> Vec<Reference> {
        let mut found = Vec::new();
        self.collect_references(&mut found);
        found
    }

    fn collect_references(&self, found: &mut Vec<Reference>) {
        for entry in &self.entries {
            match &entry.node {
                Node::File { file, length } => {
                    found.push(Reference { file: *file, length: *length, is_tree: false });
                }
                Node::Tree { tree, length } => {
                    found.push(Reference { file: *tree, length: *length, is_tree: true });
                }
                Node::Folder(folder) => folder.collect_references(found),
                Node::Link { .. } => {}
            }
        }
    }
}

/// A file that a tree refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reference {
    pub file: FileId,
    /// The length of the file in bytes.
    pub length: u64,
    /// True for a tree file, which refers to further files.
    pub is_tree: bool,
}

/// Checks the rules that apply to a single entry, independently of its siblings.
fn check_entry(entry: &Entry) -> Result<(), TreeError> {
    let name = &entry.name;
    let is_name = (1..=limits::NAME_BYTES).contains(&name.len())
        && !name.contains(&b'/')
        && !name.contains(&0)
        && name != b"."
        && name != b"..";
    if !is_name {
        return Err(TreeError::Name { name: printable(name) });
    }
    let problem = match &entry.node {
        _ if entry.mode > 0o777 => "has a mode above 0777",
        _ if entry.modified.is_some_and(|it| it.nanoseconds >= 1_000_000_000) => {
            "has a modification time with a second or more of nanoseconds"
        }
        Node::File { length, .. } if *length > limits::FILE_BYTES => "is longer than a file may be",
        Node::Tree { length, .. }
            if !(TREE_FILE_BYTES_MIN..=limits::TREE_BYTES as u64).contains(length) =>
        {
            "is a folder with a tree file of its own and has not the length of one"
        }
        Node::Link { target }
            if !(1..=limits::LINK_TARGET_BYTES).contains(&target.len()) || target.contains(&0) =>
        {
            "is a link whose target is empty, too long or contains NUL"
        }
        Node::File { .. } | Node::Folder(_) | Node::Tree { .. } | Node::Link { .. } => {
            return Ok(());
        }
    };
    Err(TreeError::Entry { name: printable(name), problem })
}

/// Formats a name for an error message: truncates it to the maximum name length and replaces
/// invalid UTF-8.
fn printable(name: &[u8]) -> String {
    String::from_utf8_lossy(name.get(..limits::NAME_BYTES).unwrap_or(name)).into_owned()
}

/// The encoded kinds of entries. If the highest bit is set, a modification time follows.
mod kind {
    pub(super) const FILE: u8 = 1;
    pub(super) const FOLDER: u8 = 2;
    pub(super) const TREE: u8 = 3;
    pub(super) const LINK: u8 = 4;
    pub(super) const WITH_TIME: u8 = 0x80;
}
