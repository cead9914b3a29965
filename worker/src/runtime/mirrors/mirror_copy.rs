//! The copies of a mirror, on a worker that cannot mount an overlay.
//!
//! A copy serves one task after another. Between them, only what a task has changed is copied again.
//! Tasks own these folders, so the worker follows no link in them.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use client::{Client, ClientError};
use node::clock::Clock;
use node::descriptors::path_of;
use node::files::{set_time, time_of};
use parking_lot::{Mutex, MutexGuard};
use proto::ids::FileId;
use proto::mirror::ADDED_FOLDER_MODE;
use proto::time::{Duration, Instant};
use proto::tree::{Folder, Node};
use rustix::fs::{AtFlags, FileType, OFlags, flistxattr, fremovexattr, statat};
use rustix::process::{getegid, geteuid};

use crate::runtime::cancel::Cancel;
use crate::runtime::error::RunError;
use crate::runtime::folders::removal::{clear_except, remove_folder};
use crate::runtime::inputs::copy::{OWN_FOLDER, give};
use crate::runtime::outputs::inside::{open_inside, open_root};
use crate::runtime::outputs::stamp::Stamp;
use crate::spawn::TaskUser;

/// How long an unused copy stays (estimated: longer than the gap between two jobs of a run).
const KEPT: Duration = Duration::from_secs(60);

/// What a task has done to its mirror, as paths from the root. A folder stands for all that it holds.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub(crate) written: Vec<PathBuf>,
    pub(crate) deleted: Vec<PathBuf>,
    /// The other folders whose time, owner or attributes may have changed.
    pub(crate) touched: Vec<PathBuf>,
}

/// The input that is copied, and the user who gets the copy.
#[derive(Debug)]
pub(crate) struct Original {
    pub(crate) path: PathBuf,
    pub(crate) tree: FileId,
    pub(crate) user: Option<TaskUser>,
}

#[derive(Debug, Default)]
pub(crate) struct MirrorCopy {
    /// The entries of each folder, as they were before the task.
    folders: BTreeMap<PathBuf, BTreeMap<OsString, EntryState>>,
    /// The stored modes. An input shows others, with which the result of a private file would be public.
    modes: BTreeMap<PathBuf, u32>,
}

#[derive(Debug, PartialEq, Eq)]
enum EntryState {
    Folder { mode: u32, stamp: Stamp },
    Other { mode: u32, inode: u64, stamp: Stamp },
}

/// The copies that no task has now.
#[derive(Debug)]
pub(crate) struct SpareCopies {
    client: Arc<Client>,
    clock: Clock,
    /// The folder of all tasks, which the worker clears at its start.
    folder: PathBuf,
    spares: Mutex<Vec<Spare>>,
}

#[derive(Debug)]
struct Spare {
    copy: MirrorCopy,
    original: Original,
    path: PathBuf,
    kept_until: Instant,
}

impl SpareCopies {
    pub(crate) fn new(clock: Clock, client: Arc<Client>, folder: &Path) -> SpareCopies {
        SpareCopies { clock, client, folder: folder.to_owned(), spares: Mutex::default() }
    }

    /// Puts a spare copy or a new one in the place of the empty folder `root`.
    pub(crate) fn provide(
        &self,
        original: &Original,
        root: &Path,
        cancel: &Cancel,
    ) -> Result<MirrorCopy, RunError> {
        let fits = |spare: &mut Spare| {
            spare.original.tree == original.tree && spare.original.user == original.user
        };
        let spare = self.lock().extract_if(.., fits).next();
        if let Some(spare) = spare {
            fs::rename(spare.path, root)?;
            return Ok(spare.copy);
        }
        // Each new copy takes the room of an old one, so there are never more than slots.
        let other = self.lock().pop();
        other.map(|spare| remove_folder(&spare.path)).transpose()?;
        let mut copy = MirrorCopy::default();
        let client = &self.client;
        let read = client
            .read_tree(original.tree)
            .and_then(|tree| copy.read_modes(&tree, Path::new(""), client));
        read.map_err(|error| RunError::Outage(node::log::chain(&error)))?;
        fs::set_permissions(root, Permissions::from_mode(OWN_FOLDER))?;
        copy.fill(&open_root(root)?, Path::new(""), original, cancel)
            .map_err(RunError::of_copying)?;
        give(root, original.user)?;
        Ok(copy)
    }

    pub(crate) fn keep(&self, copy: MirrorCopy, original: Original, root: &Path) -> io::Result<()> {
        let path = self.folder.join(format!("spare-{:x}", node::random::bits()?));
        fs::rename(root, &path)?;
        self.lock().push(Spare { copy, original, path, kept_until: self.clock.now() + KEPT });
        Ok(())
    }

    /// Removes the copies that have long been unused. It does not wait for the disk.
    pub(crate) fn remove_idle(&self, now: Instant) {
        for spare in self.lock().extract_if(.., |spare| spare.kept_until <= now) {
            // What stays is removed at the worker's next start.
            _ = std::thread::Builder::new().spawn(move || remove_folder(&spare.path));
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Spare>> {
        self.spares.lock()
    }
}

impl MirrorCopy {
    /// Adds the changes in an open folder, whose path from the root is `path`.
    pub(crate) fn compare(
        &self,
        folder: &OwnedFd,
        path: &Path,
        changes: &mut Changes,
    ) -> io::Result<()> {
        let old = &self.folders[path];
        let mut names = BTreeSet::new();
        for entry in fs::read_dir(path_of(folder))? {
            let name = entry?.file_name();
            let state = EntryState::of(folder, &name)?;
            let has_changed = old.get(&name) != Some(&state);
            if let Some(mode) = state.folder_mode()
                && old.get(&name).and_then(EntryState::folder_mode) == Some(mode)
            {
                changes.touched.extend(has_changed.then(|| path.join(&name)));
                self.compare(&open_folder(folder, &name)?, &path.join(&name), changes)?;
            } else if has_changed {
                changes.written.push(path.join(&name));
            }
            names.insert(name);
        }
        changes
            .deleted
            .extend(old.keys().filter(|name| !names.contains(*name)).map(|name| path.join(name)));
        Ok(())
    }

    pub(crate) fn undo(
        &mut self,
        changes: &Changes,
        original: &Original,
        root: &Path,
        cancel: &Cancel,
    ) -> io::Result<()> {
        let root = open_root(root)?;
        let mut by_folder = BTreeMap::<&Path, BTreeSet<&OsStr>>::from_iter(
            changes.touched.iter().map(|path| (path.as_path(), BTreeSet::new())),
        );
        for path in changes.written.iter().chain(&changes.deleted) {
            by_folder.entry(path.parent().unwrap_or(path)).or_default().extend(path.file_name());
        }
        for (path, names) in by_folder {
            let folder = open_folder(&root, path.as_os_str())?;
            // A default access list would shape the copies.
            remove_attributes(&folder)?;
            clear_except(&folder, &|name| !names.contains(OsStr::from_bytes(name)))?;
            for name in names {
                if self.folders[path].contains_key(name) {
                    self.copy_entry(&folder, path, name, original, cancel)?;
                }
            }
            if let Some((above, name)) = path.parent().zip(path.file_name()) {
                self.finish(folder.into(), path, &original.path.join(path).metadata()?, original)?;
                self.record(&open_folder(&root, above.as_os_str())?, above, name)?;
            }
        }
        Ok(())
    }

    fn read_modes(
        &mut self,
        folder: &Folder,
        path: &Path,
        client: &Client,
    ) -> Result<(), ClientError> {
        for entry in folder.entries() {
            let path = path.join(OsStr::from_bytes(&entry.name));
            match &entry.node {
                Node::Folder(inner) => self.read_modes(inner, &path, client)?,
                Node::Tree { tree, .. } => {
                    self.read_modes(&client.read_tree(*tree)?, &path, client)?
                }
                Node::File { .. } | Node::Link { .. } => {}
            }
            self.modes.insert(path, u32::from(entry.mode) & 0o777);
        }
        Ok(())
    }

    fn fill(
        &mut self,
        folder: &OwnedFd,
        path: &Path,
        original: &Original,
        cancel: &Cancel,
    ) -> io::Result<()> {
        self.folders.insert(path.to_owned(), BTreeMap::new());
        fs::read_dir(original.path.join(path))?.try_for_each(|entry| {
            self.copy_entry(folder, path, &entry?.file_name(), original, cancel)
        })
    }

    fn copy_entry(
        &mut self,
        folder: &OwnedFd,
        path: &Path,
        name: &OsStr,
        original: &Original,
        cancel: &Cancel,
    ) -> io::Result<()> {
        if cancel.is_cancelled() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        let from = original.path.join(path).join(name);
        let to = path_of(folder).join(name);
        let found = from.symlink_metadata()?;
        if found.is_symlink() {
            symlink(fs::read_link(from)?, &to)?;
            set_time(&to, Some(time_of(&found)))?;
        } else if found.is_dir() {
            fs::create_dir(to)?;
            let inner = open_folder(folder, name)?;
            self.fill(&inner, &path.join(name), original, cancel)?;
            self.finish(inner.into(), &path.join(name), &found, original)?;
        } else {
            let mut copy = File::create_new(to)?;
            io::copy(&mut File::open(from)?, &mut copy)?;
            self.finish(copy, &path.join(name), &found, original)?;
        }
        self.record(folder, path, name)
    }

    /// Gives a copy its mode, time and owner. `found` describes what it is a copy of.
    fn finish(
        &self,
        copy: File,
        path: &Path,
        found: &Metadata,
        original: &Original,
    ) -> io::Result<()> {
        let added_mode = if found.is_dir() { u32::from(ADDED_FOLDER_MODE) } else { 0 };
        let mode = self.modes.get(path).copied().unwrap_or(OWN_FOLDER) | added_mode;
        copy.set_permissions(Permissions::from_mode(mode))?;
        copy.set_modified(found.modified()?)?;
        let uid = original.user.map_or_else(|| geteuid().as_raw(), |user| user.uid);
        let gid = original.user.map_or_else(|| getegid().as_raw(), |user| user.gid);
        // Some file systems refuse any change of owners.
        if copy.metadata().is_ok_and(|it| (it.uid(), it.gid()) == (uid, gid)) {
            return Ok(());
        }
        fchown(copy, Some(uid), Some(gid))
    }

    /// Notes the present state of an entry of an open folder.
    fn record(&mut self, folder: &OwnedFd, path: &Path, name: &OsStr) -> io::Result<()> {
        self.folders
            .entry(path.to_owned())
            .or_default()
            .insert(name.to_owned(), EntryState::of(folder, name)?);
        Ok(())
    }
}

impl EntryState {
    fn of(folder: &OwnedFd, name: &OsStr) -> io::Result<EntryState> {
        let found = statat(folder, name, AtFlags::SYMLINK_NOFOLLOW)?;
        let mode = found.st_mode;
        Ok(match FileType::from_raw_mode(mode) {
            FileType::Directory => EntryState::Folder { mode, stamp: Stamp::of(&found) },
            _ => EntryState::Other { mode, inode: found.st_ino, stamp: Stamp::of(&found) },
        })
    }

    fn folder_mode(&self) -> Option<u32> {
        match self {
            EntryState::Folder { mode, .. } => Some(*mode),
            EntryState::Other { .. } => None,
        }
    }
}

/// Removes the access lists and the user's extended attributes.
fn remove_attributes(folder: &OwnedFd) -> io::Result<()> {
    let mut names = vec![0u8; flistxattr(folder, &mut [0u8; 0]).unwrap_or(0)];
    let length = flistxattr(folder, &mut names[..]).unwrap_or(0);
    let is_of_task =
        |name: &&[u8]| name.starts_with(b"user.") || name.starts_with(b"system.posix_acl");
    let mut names = names[..length].split(|byte| *byte == 0).filter(is_of_task);
    Ok(names.try_for_each(|name| fremovexattr(folder, name))?)
}

fn open_folder(above: &OwnedFd, path: &OsStr) -> io::Result<OwnedFd> {
    open_inside(above.as_fd(), path.as_bytes(), OFlags::DIRECTORY)
}
