//! A worker's questions about the caller's files, and their answers.

use serde::{Deserialize, Serialize};

use super::raw_path::RawPath;
use crate::ids::FileId;
use crate::tree::ModificationTime;

/// Each path is absolute, and leads through no link.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Question {
    Entry(RawPath),
    Listing(RawPath),
    Content(RawPath),
    /// All that tasks may change, for a worker that cannot see what they open.
    Copy,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    Entry(Entry),
    Listing(Listing),
    /// The file is in storage. It may be a newer one than an earlier answer has described.
    Content(Attributes, FileId),
    /// A folder comes before its entries.
    Copy(Vec<Copied>),
    /// The number of the error that the caller's own system gives.
    Failed(i32),
    /// It may not leave the caller's machine.
    Refused,
}

/// The answer to one question, and those to the questions that will probably follow.
pub type Answers = Vec<(Question, Answer)>;

/// Encoded [`Answers`] on their way through a master.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Packed {
    Inline(Vec<u8>),
    Stored(FileId),
}

/// What tasks find at a path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Entry {
    Present(Attributes),
    Absent(Creation),
    /// The worker's own entry, if it has one.
    OfWorker(Creation),
    Refused,
}

/// What becomes of an entry that a task makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Creation {
    ComesHome,
    Discarded,
    OnWorker,
    Refused,
}

/// They also tell one version of a file from another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attributes {
    pub kind: Kind,
    pub mode: u16,
    pub length: u64,
    pub modified: ModificationTime,
    pub changed: ModificationTime,
    pub device: u64,
    pub inode: u64,
    pub may_change: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    File,
    Folder,
    Link {
        target: RawPath,
        /// True if tasks would take the worker's entry for the caller's target.
        is_refused: bool,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// They are sorted by their names.
    pub entries: Vec<(RawPath, Entry)>,
    /// It holds for all other names, but for the hidden ones of the home folder.
    pub creation: Creation,
}

/// An entry of a copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Copied {
    pub path: RawPath,
    pub entry: Entry,
    pub content: Option<FileId>,
}
