//! Notices a task that opens an entry which `--workdir` has left out. Without one, it would go on with another result.
//!
//! A stand-in has the name of each entry while the task runs, and inotify reports its first use.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use node::descriptors::path_of;
use parking_lot::Mutex;
use rustix::fs::OFlags;
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, Reader, WatchFlags};

use super::copy::give;
use crate::runtime::folders::removal::remove_folder;
use crate::runtime::outputs::inside::{open_inside, open_root};
use crate::spawn::TaskUser;

/// tar opens no empty file.
const CONTENT: &[u8] = b"\n";

/// All slots share one instance, because a user may have only 128. It comes with the watches that have reported.
static WATCHES: Mutex<Option<(OwnedFd, BTreeSet<i32>)>> = Mutex::new(None);

#[derive(Debug, Default)]
pub(crate) struct StandIns {
    /// The folder in which the task starts.
    start: PathBuf,
    tops: Vec<Top>,
}

/// An entry that was left out, with all that it holds.
#[derive(Debug)]
struct Top {
    path: PathBuf,
    inode: u64,
    watches: Vec<i32>,
}

impl StandIns {
    /// See [`proto::description::Options::left_out`] for the paths.
    pub(crate) fn make(
        start: &Path,
        paths: &[Vec<u8>],
        user: Option<TaskUser>,
    ) -> io::Result<StandIns> {
        let mut all = StandIns { start: start.to_owned(), tops: Vec::new() };
        let mut made = Vec::new();
        for text in paths {
            let path = Path::new(OsStr::from_bytes(text));
            let created = all.at(path, |place| {
                if text.ends_with(b"/") {
                    fs::create_dir(place)?;
                } else {
                    File::create_new(place)?.write_all(CONTENT)?;
                }
                give(place, user).and(place.symlink_metadata())
            });
            let inode = match created {
                Ok(found) => found.ino(),
                Err(error) if error.kind() == io::ErrorKind::StorageFull => return Err(error),
                // The folder has such an entry after all, or is closed.
                Err(_) => continue,
            };
            if !all.tops.last().is_some_and(|top| path.starts_with(&top.path)) {
                all.tops.push(Top {
                    path: path.components().collect(),
                    inode,
                    watches: Vec::new(),
                });
                made.push((all.tops.len() - 1, path));
            } else if text.ends_with(b"/") {
                made.push((all.tops.len() - 1, path));
            }
        }
        for (top, path) in made {
            let watch = all.at(path, watch)?;
            all.tops[top].watches.push(watch);
        }
        Ok(all)
    }

    /// Returns the paths of the stand-ins on this worker.
    pub(crate) fn places(&self) -> impl Iterator<Item = PathBuf> {
        self.tops.iter().map(|top| self.start.join(&top.path))
    }

    /// Returns the entries that the task has opened, moved or removed so far.
    pub(crate) fn used(&self) -> Vec<&Path> {
        let mut watches = if self.tops.is_empty() { None } else { Some(WATCHES.lock()) };
        let Some((instance, reported)) = watches.as_deref_mut().and_then(Option::as_mut) else {
            return Vec::new();
        };
        receive(instance, reported);
        let used =
            self.tops.iter().filter(|top| top.watches.iter().any(|it| reported.contains(it)));
        used.map(|top| &*top.path).collect()
    }

    /// Calls `visit` with a path to an entry. The job chooses the paths, so no link is followed.
    fn at<T>(&self, path: &Path, visit: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
        let is_inside = path.components().all(|part| matches!(part, Component::Normal(_)));
        let parts = if is_inside { path.parent().zip(path.file_name()) } else { None };
        let (above, name) = parts.ok_or(io::ErrorKind::InvalidInput)?;
        let flags = OFlags::DIRECTORY | OFlags::PATH;
        let folder =
            open_inside(open_root(&self.start)?.as_fd(), above.as_os_str().as_bytes(), flags)?;
        visit(&path_of(&folder).join(name))
    }
}

impl Drop for StandIns {
    /// Takes them away, so that none is an output.
    fn drop(&mut self) {
        if !self.tops.is_empty()
            && let Some((instance, reported)) = &mut *WATCHES.lock()
        {
            let own = || self.tops.iter().flat_map(|top| &top.watches);
            // A watch that has reported is gone already.
            own().for_each(|watch| _ = inotify::remove_watch(&*instance, *watch));
            receive(instance, reported);
            own().for_each(|watch| _ = reported.remove(watch));
        }
        for top in &self.tops {
            // The task may have removed it, or put a file of its own there.
            _ = self.at(&top.path, |place| match place.symlink_metadata()? {
                found if found.ino() != top.inode => Ok(()),
                found if found.is_dir() => remove_folder(place),
                _ => fs::remove_file(place),
            });
        }
    }
}

/// The watch of a folder also reports on its entries. A removal counts, because a new file may get the same inode.
fn watch(path: &Path) -> io::Result<i32> {
    let mut watches = WATCHES.lock();
    let (instance, _) = match &mut *watches {
        Some(open) => open,
        none => {
            none.insert((inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?, [].into()))
        }
    };
    let uses = WatchFlags::OPEN
        | WatchFlags::MOVE
        | WatchFlags::MOVE_SELF
        | WatchFlags::CREATE
        | WatchFlags::ATTRIB
        | WatchFlags::DELETE_SELF;
    Ok(inotify::add_watch(&*instance, path, uses | WatchFlags::ONESHOT | WatchFlags::DONT_FOLLOW)?)
}

fn receive(instance: &OwnedFd, reported: &mut BTreeSet<i32>) {
    let mut buffer = [MaybeUninit::uninit(); 4_096];
    let mut reader = Reader::new(instance, &mut buffer);
    while let Ok(event) = reader.next() {
        reported.extend((!event.events().contains(ReadFlags::IGNORED)).then(|| event.wd()));
    }
}
