//! The names, the files and the planted faults of one disk.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::content::Inode;

/// The behaviour of syncs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Syncs {
    #[default]
    Work,
    /// They fail as on Linux: readers still see the bytes, but no later sync writes them.
    Fail,
    /// The next sync of a file fails like that, and so does every operation after it.
    FailAndStop,
    /// A sync of new bytes finds the disk full, as on NFS.
    FindNoSpace,
    /// An injected bug: syncs of files report success without syncing.
    Lie,
}

/// An unsynced change to a folder.
#[derive(Clone, Debug)]
pub(crate) enum Change {
    Folder(PathBuf),
    Link(PathBuf, u64),
    Unlink(PathBuf),
    Rename(PathBuf, PathBuf),
}

impl Change {
    pub(crate) fn folder(&self) -> Option<&Path> {
        match self {
            Change::Folder(path)
            | Change::Link(path, _)
            | Change::Unlink(path)
            | Change::Rename(path, _) => path.parent(),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Names {
    pub(crate) folders: BTreeSet<PathBuf>,
    pub(crate) files: BTreeMap<PathBuf, u64>,
}

impl Names {
    pub(crate) fn apply(&mut self, change: &Change) {
        match change {
            Change::Folder(path) => {
                self.folders.insert(path.clone());
            }
            Change::Link(path, inode) => {
                self.files.insert(path.clone(), *inode);
            }
            Change::Unlink(path) => {
                self.files.remove(path);
            }
            Change::Rename(from, to) => {
                if let Some(inode) = self.files.remove(from) {
                    self.files.insert(to.clone(), inode);
                }
            }
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    pub(crate) present: Names,
    pub(crate) durable: Names,
    pub(crate) unsynced: Vec<Change>,
    pub(crate) inodes: BTreeMap<u64, Inode>,
    pub(crate) next_inode: u64,
    /// The number of operations left before the power fails and all further ones fail.
    pub(crate) fuse: Option<u64>,
    /// The limit on the total length of all files. Writes beyond it fail.
    pub(crate) capacity: Option<u64>,
    /// True if `free_bytes` does not reveal the limit, as with a quota.
    pub(crate) hides_capacity: bool,
    pub(crate) syncs: Syncs,
    pub(crate) file_syncs: u64,
    pub(crate) folder_syncs: u64,
    /// An injected bug: writes of bytes that the file already has are skipped.
    pub(crate) skips_rewrites: bool,
}

impl State {
    pub(crate) fn step(&mut self) -> io::Result<()> {
        match &mut self.fuse {
            None => Ok(()),
            Some(0) => Err(io::Error::other("the power is gone")),
            Some(left) => {
                *left -= 1;
                Ok(())
            }
        }
    }

    pub(crate) fn change(&mut self, change: Change) {
        self.present.apply(&change);
        self.unsynced.push(change);
    }

    pub(crate) fn inode(&mut self, inode: u64) -> io::Result<&mut Inode> {
        self.inodes.get_mut(&inode).ok_or_else(|| error(ErrorKind::NotFound, Path::new("inode")))
    }

    pub(crate) fn named(&mut self, path: &Path) -> io::Result<&mut Inode> {
        let inode = *self.present.files.get(path).ok_or(error(ErrorKind::NotFound, path))?;
        self.inode(inode)
    }

    pub(crate) fn used(&self) -> u64 {
        let named = self.present.files.values().filter_map(|number| self.inodes.get(number));
        named.map(|inode| inode.present.length).sum()
    }

    pub(crate) fn free(&self) -> Option<u64> {
        self.capacity.map(|capacity| capacity.saturating_sub(self.used()))
    }
}

pub(crate) fn error(kind: ErrorKind, path: &Path) -> io::Error {
    io::Error::new(kind, format!("{}: {kind}", path.display()))
}
