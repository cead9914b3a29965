//! What a task has read beyond its command and its inputs. Reuse compares it with the present. Since format 6.
//!
//! See `docs/internals/decisions/tasks/observation.md`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::ids::FileId;
use crate::mirror::{PYTHON_CACHE, RawPath};

/// A longer shared part of a trace is stored as a file, which all tasks that have it refer to.
pub const PACKED_TRACE_BYTES: usize = 512;

/// The first argument that makes the worker's program read a list of [`Read`]s, and print their present [`State`]s.
pub const INSPECT_ENTRY: &str = "--inspect";

/// The variable that gives that program the [`State::Variables`] of its worker, as hexadecimal digits.
pub const INSPECTED_VARIABLES: &str = "_REMUDA_VARIABLES";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trace {
    pub reads: BTreeSet<Read>,
    /// What it has made or changed outside its own folders.
    pub written: BTreeSet<RawPath>,
    /// What could not be observed, each as the words after "not compared:".
    pub gaps: BTreeSet<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Read {
    pub subject: Subject,
    pub state: State,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Subject {
    /// An absolute path on the worker.
    Path(RawPath),
    /// The names in such a folder.
    Listing(RawPath),
    /// The place at which the worker's `PATH` has a program.
    Program(RawPath),
    /// The variables that tasks inherit from the worker.
    Variables,
    /// A path from the folder of a flow, as a step sees it.
    ProjectPath { step: String, path: RawPath },
    /// The names that a step has got of such a folder.
    ProjectListing { step: String, folder: RawPath },
    /// More than a trace can hold.
    Overflow,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum State {
    Absent,
    File(FileState),
    Folder,
    /// A pipe, socket or device, or a path that the task may not look at.
    Opaque,
    Link {
        target: RawPath,
        state: Box<State>,
    },
    Names(BTreeSet<RawPath>),
    Found(RawPath),
    /// A hash of each value. It is `None` for a variable that the job sets itself.
    Variables(BTreeMap<String, Option<u64>>),
    /// It has changed while the task ran. It equals no state.
    Changing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FileState {
    pub length: u64,
    pub is_executable: bool,
    /// A large file has none.
    pub content: Option<FileId>,
    /// A file of the project has none.
    pub stamp: Option<Stamp>,
}

/// What changes whenever the content of a file does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Stamp {
    /// A hash of the machine's name.
    pub machine: u32,
    pub inode: u64,
    pub modified_ns: i64,
    pub changed_ns: i64,
    /// False if the file was so new that a further change might have left its times as they were.
    pub is_settled: bool,
}

impl Trace {
    /// Returns a file that has changed while the task ran.
    #[must_use]
    pub fn first_changing(&self) -> Option<&RawPath> {
        self.reads.iter().find_map(|read| match (&read.subject, &read.state) {
            (Subject::Path(path), State::Changing) => Some(path),
            _ => None,
        })
    }
}

impl Subject {
    /// Returns true if the folder of a flow decides its state, and no worker.
    #[must_use]
    pub fn is_of_project(&self) -> bool {
        matches!(self, Subject::ProjectPath { .. } | Subject::ProjectListing { .. })
    }
}

impl State {
    /// Returns the file to which it leads.
    #[must_use]
    pub fn file(&self) -> Option<&FileState> {
        match self {
            State::File(file) => Some(file),
            State::Link { state, .. } => state.file(),
            _ => None,
        }
    }

    pub fn file_mut(&mut self) -> Option<&mut FileState> {
        match self {
            State::File(file) => Some(file),
            State::Link { state, .. } => state.file_mut(),
            _ => None,
        }
    }
}

/// Returns true for the name of a cache or an editor's file. No result depends on one.
#[must_use]
pub fn is_litter(name: &[u8]) -> bool {
    const CACHES: [&str; 6] = [
        PYTHON_CACHE,
        ".ipynb_checkpoints",
        ".pytest_cache",
        ".mypy_cache",
        ".ruff_cache",
        ".DS_Store",
    ];
    let is_of_vim = name.starts_with(b".") && (name.ends_with(b".swp") || name.ends_with(b".swo"));
    let is_of_emacs = name.starts_with(b".#") || name.starts_with(b"#") && name.ends_with(b"#");
    CACHES.iter().any(|cache| cache.as_bytes() == name)
        || is_of_vim
        || is_of_emacs
        || name.ends_with(b"~")
}
