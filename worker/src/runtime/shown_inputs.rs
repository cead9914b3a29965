//! Tells the inputs in the working folder of a flow's task from its own files, and finds those that it has changed.
//!
//! Modes do not keep a task from changing a copy, and it can replace any entry of its folder but a mount.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use proto::flow::INPUTS_FOLDER;

/// The entries of a working folder that the worker has put there. Other tasks have none.
#[derive(Debug, Default)]
pub(super) struct ShownInputs {
    /// The folder that has the originals.
    originals: PathBuf,
    scratch: PathBuf,
    by_name: BTreeMap<Vec<u8>, Shown>,
}

#[derive(Debug)]
enum Shown {
    Mount,
    /// The states of the entry and of all below it, before the task.
    Entries(Vec<(PathBuf, EntryState)>),
}

/// It lacks the time of the last change, which a new mode or hard link sets too.
#[derive(Debug, PartialEq, Eq)]
struct EntryState {
    inode: u64,
    bytes: u64,
    seconds: i64,
    nanoseconds: i64,
}

impl ShownInputs {
    pub(super) fn new(originals: PathBuf, scratch: PathBuf) -> ShownInputs {
        ShownInputs { originals, scratch, by_name: BTreeMap::new() }
    }

    pub(super) fn add_mount(&mut self, name: &[u8]) {
        self.by_name.insert(name.to_vec(), Shown::Mount);
    }

    pub(super) fn add_entries(&mut self, name: &[u8]) -> io::Result<()> {
        let paths = paths_below(self.scratch.join(OsStr::from_bytes(name)))?;
        let with_state = |path: PathBuf| EntryState::of(&path).map(|state| (path, state));
        let states = paths.into_iter().map(with_state).collect::<io::Result<_>>()?;
        self.by_name.insert(name.to_vec(), Shown::Entries(states));
        Ok(())
    }

    pub(super) fn names(&self) -> BTreeSet<Vec<u8>> {
        self.by_name.keys().cloned().collect()
    }

    /// Returns true if the task has changed, replaced or removed something of the input with this name.
    pub(super) fn is_changed(&self, name: &[u8]) -> bool {
        let Some(Shown::Entries(states)) = self.by_name.get(name) else { return false };
        // A new entry changes the time of its folder.
        states.iter().any(|(path, before)| !EntryState::of(path).is_ok_and(|now| now == *before))
    }

    /// Returns true for the path of an input that is as the task has found it.
    pub(super) fn is_untouched(&self, path: &Path) -> bool {
        let name = path.strip_prefix(&self.scratch).map(|name| name.as_os_str().as_bytes());
        name.is_ok_and(|name| self.by_name.contains_key(name) && !self.is_changed(name))
    }

    /// Returns the names that a wildcard among the outputs passes over.
    pub(super) fn hidden_names(&self) -> BTreeSet<Vec<u8>> {
        let mut names = self.names();
        names.retain(|name| name == INPUTS_FOLDER.as_bytes() || !self.is_changed(name));
        names
    }

    /// Returns the folder with the original of a name, if that is mounted. Its files belong to the worker.
    pub(super) fn source_of_mount(&self, name: &[u8]) -> Option<&Path> {
        matches!(self.by_name.get(name), Some(Shown::Mount)).then_some(&self.originals)
    }

    /// Returns the original of a path in the working folder, if that lies in a mount.
    pub(super) fn original_of(&self, path: &Path) -> Option<PathBuf> {
        let inside = path.strip_prefix(&self.scratch).ok()?;
        Some(self.source_of_mount(inside.iter().next()?.as_bytes())?.join(inside))
    }
}

impl EntryState {
    fn of(path: &Path) -> io::Result<EntryState> {
        let found = path.symlink_metadata()?;
        Ok(EntryState {
            inode: found.ino(),
            bytes: found.len(),
            seconds: found.mtime(),
            nanoseconds: found.mtime_nsec(),
        })
    }
}

/// Returns a path and all below it. It follows no link.
pub(super) fn paths_below(top: PathBuf) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    let mut open = vec![top];
    while let Some(path) = open.pop() {
        if path.symlink_metadata()?.is_dir() {
            for entry in fs::read_dir(&path)? {
                open.push(entry?.path());
            }
        }
        paths.push(path);
    }
    Ok(paths)
}
