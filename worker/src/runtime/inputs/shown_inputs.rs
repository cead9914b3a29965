//! Tells the inputs in the working folder of a flow's task from its own files, and finds those that it has changed.
//!
//! Modes do not keep a task from changing a copy, and it can replace any entry of its folder but a mount.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use proto::flow::INPUTS_FOLDER;
use proto::ids::FileId;
use rustix::fs::{FileType, lstat};

use crate::runtime::outputs::stamp::Stamp;

/// A task may rewrite a file of this size within the tick in which that was placed, and so keep its stamp.
const QUICKLY_WRITTEN_BYTES: u64 = 1 << 20;

/// The UUIDs of the inputs' files, by their paths from the working folder.
pub(crate) type Contents = BTreeMap<Vec<u8>, FileId>;

/// The entries of a working folder that the worker has put there. Other tasks have none.
#[derive(Debug, Default)]
pub(crate) struct ShownInputs {
    /// The folder that has the originals.
    originals: PathBuf,
    scratch: PathBuf,
    by_name: BTreeMap<Vec<u8>, Shown>,
}

#[derive(Debug)]
enum Shown {
    Mount,
    /// The states of the entry and of all below it, before the task.
    Entries(Vec<EntryState>),
}

#[derive(Debug)]
struct EntryState {
    path: PathBuf,
    inode: u64,
    stamp: Stamp,
    /// Set for a file.
    content: Option<FileId>,
}

impl ShownInputs {
    pub(crate) fn new(originals: PathBuf, scratch: PathBuf) -> ShownInputs {
        ShownInputs { originals, scratch, by_name: BTreeMap::new() }
    }

    pub(crate) fn add_mount(&mut self, name: &[u8]) {
        self.by_name.insert(name.to_vec(), Shown::Mount);
    }

    pub(crate) fn add_entries(&mut self, name: &[u8], contents: &Contents) -> io::Result<()> {
        let mut states = Vec::new();
        for path in paths_below(self.scratch.join(OsStr::from_bytes(name)))? {
            let found = lstat(&path)?;
            let inside = path.strip_prefix(&self.scratch).unwrap_or(&path);
            // With `link-inputs` a link stands for the file, and no task can write through it.
            let is_file = FileType::from_raw_mode(found.st_mode) == FileType::RegularFile;
            let content =
                if is_file { contents.get(inside.as_os_str().as_bytes()).copied() } else { None };
            states.push(EntryState {
                path,
                inode: found.st_ino,
                stamp: Stamp::of(&found),
                content,
            });
        }
        self.by_name.insert(name.to_vec(), Shown::Entries(states));
        Ok(())
    }

    pub(crate) fn names(&self) -> BTreeSet<Vec<u8>> {
        self.by_name.keys().cloned().collect()
    }

    /// Returns true if the input with this name no longer has its content.
    pub(crate) fn is_changed(&self, name: &[u8]) -> bool {
        self.states_of(name).iter().any(|state| !state.has_content())
    }

    /// Returns true if the task has also not written the same content again, or changed a mode.
    fn is_as_placed(&self, name: &[u8]) -> bool {
        self.states_of(name).iter().all(|state| state.has_stamp() && state.has_content())
    }

    fn states_of(&self, name: &[u8]) -> &[EntryState] {
        match self.by_name.get(name) {
            Some(Shown::Entries(states)) => states,
            Some(Shown::Mount) | None => &[],
        }
    }

    /// Returns true for the path of an input that is as the task has found it.
    pub(crate) fn is_untouched(&self, path: &Path) -> bool {
        let name = path.strip_prefix(&self.scratch).map(|name| name.as_os_str().as_bytes());
        name.is_ok_and(|name| self.by_name.contains_key(name) && self.is_as_placed(name))
    }

    /// Returns the names that a wildcard among the outputs passes over.
    pub(crate) fn hidden_names(&self) -> BTreeSet<Vec<u8>> {
        let mut names = self.names();
        names.retain(|name| name == INPUTS_FOLDER.as_bytes() || self.is_as_placed(name));
        names
    }

    /// Returns the folder with the original of a name, if that is mounted. Its files belong to the worker.
    pub(crate) fn source_of_mount(&self, name: &[u8]) -> Option<&Path> {
        matches!(self.by_name.get(name), Some(Shown::Mount)).then_some(&self.originals)
    }

    /// Returns the original of a path in the working folder, if that lies in a mount.
    pub(crate) fn original_of(&self, path: &Path) -> Option<PathBuf> {
        let inside = path.strip_prefix(&self.scratch).ok()?;
        Some(self.source_of_mount(inside.iter().next()?.as_bytes())?.join(inside))
    }
}

impl EntryState {
    /// A new entry changes the stamp of its folder.
    fn has_stamp(&self) -> bool {
        lstat(&self.path).is_ok_and(|now| now.st_ino == self.inode && Stamp::of(&now) == self.stamp)
    }

    fn has_content(&self) -> bool {
        let Some(content) = self.content else { return self.has_stamp() };
        let Ok(now) = self.path.symlink_metadata() else { return false };
        if now.len() > QUICKLY_WRITTEN_BYTES && self.has_stamp() {
            return true;
        }
        now.is_file() && client::local_id(&self.path).is_ok_and(|found| found == content)
    }
}

/// Returns a path and all below it. It follows no link.
pub(crate) fn paths_below(top: PathBuf) -> io::Result<Vec<PathBuf>> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_to_an_input_is_unchanged_until_the_task_replaces_it() {
        let originals = tempfile::tempdir().unwrap();
        let scratch = tempfile::tempdir().unwrap();
        let original = originals.path().join("notes");
        let link = scratch.path().join("notes");
        fs::write(&original, "old").unwrap();
        std::os::unix::fs::symlink(&original, &link).unwrap();
        let contents = Contents::from([(b"notes".to_vec(), client::local_id(&original).unwrap())]);
        let mut shown = ShownInputs::new(originals.path().into(), scratch.path().into());
        shown.add_entries(b"notes", &contents).unwrap();
        assert!(!shown.is_changed(b"notes"));
        assert!(shown.is_untouched(&link));

        fs::write(scratch.path().join("new"), "new").unwrap();
        fs::rename(scratch.path().join("new"), &link).unwrap();
        assert!(shown.is_changed(b"notes"));
    }
}
