//! Finds out whether a task of `remuda run` has listed a folder that was sent only in part.
//!
//! A listing sets the folder's time of access, unless the disk or the program prevents that. inotify reports
//! it too, unless 16,384 opens and reads of the folder's files came first. To open the folder does neither.
//! Only inotify can count listings, so only it finds one more than the command explains.
//!
//! Other programs of the machine, such as `du`, walk a mirror too. They come through the folder around it, in
//! which a task has no business, and through its root. Each listing of both explains one of each other folder.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, FileTimes};
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use node::descriptors::path_of;
use proto::mirror::PartialFolders;
use rustix::fs::OFlags;
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, Reader, WatchFlags};

use crate::runtime::outputs::inside::{open_inside, open_root};

thread_local! {
    /// A slot keeps its instance, because closing one takes milliseconds. `None` if its user has no more.
    static INOTIFY: Option<Arc<OwnedFd>> =
        inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok().map(Arc::new);
}

#[derive(Debug, Default)]
pub(crate) struct ListingWatch {
    folders: Vec<Watched>,
    /// The watches of the mirror's root and of the folder around it.
    entrances: Vec<i32>,
    inotify: Option<Arc<OwnedFd>>,
}

#[derive(Debug)]
struct Watched {
    /// The path on the user's machine.
    path: PathBuf,
    /// The number of listings that do no harm, as that of a pattern whose matches were all sent.
    explained_count: usize,
    watch: Option<i32>,
}

impl ListingWatch {
    /// Watches folders of the mirror at `root`, which are given by their paths on the user's machine.
    pub(crate) fn start(root: &Path, folders: PartialFolders) -> io::Result<ListingWatch> {
        let mut all = ListingWatch::default();
        all.inotify = INOTIFY.with(Clone::clone);
        // The reports on the slot's last task would take room.
        all.take_reports();
        for entrance in root.ancestors().take(2) {
            let watch = all.watch(&File::open(entrance)?)?;
            all.entrances.extend(watch);
        }
        for (path, explained_count) in folders {
            let watch = all.watch(&open(root, &path)?)?;
            all.folders.push(Watched { path, explained_count, watch });
        }
        Ok(all)
    }

    /// Prepares both signs of a listing. Returns the number of inotify's watch, if there is one.
    fn watch(&self, folder: &File) -> io::Result<Option<i32>> {
        folder.set_times(FileTimes::new().set_accessed(UNIX_EPOCH))?;
        // An open parts one listing from the next.
        let kinds = WatchFlags::ACCESS | WatchFlags::OPEN;
        Ok(self.inotify.as_ref().and_then(|it| inotify::add_watch(it, path_of(folder), kinds).ok()))
    }

    /// Returns the folders that were listed. The worker itself must not have searched the mirror yet.
    pub(crate) fn listed(&self, root: &Path) -> Vec<&Path> {
        let counts = self.take_reports();
        let count_of = |watch: &i32| counts.get(watch).copied().unwrap_or(0);
        let walk_count = self.entrances.iter().map(count_of).min().unwrap_or(0);
        // Even a walk that stops at the mount sets the times in an overlay's upper folder.
        let has_own_times =
            || !root.parent().and_then(|it| File::open(it).ok()).is_some_and(|it| is_accessed(&it));
        let is_listed = |folder: &&Watched| {
            folder.watch.as_ref().map_or(0, count_of) > folder.explained_count + walk_count
                || folder.explained_count + walk_count == 0
                    && open(root, &folder.path).is_ok_and(|it| is_accessed(&it))
                    && has_own_times()
        };
        self.folders.iter().filter(is_listed).map(|folder| &*folder.path).collect()
    }

    /// Returns the number of listings for each watch.
    fn take_reports(&self) -> BTreeMap<i32, usize> {
        let mut counts = BTreeMap::new();
        let Some(inotify) = &self.inotify else { return counts };
        // One listing may take several reads.
        let mut being_listed = BTreeSet::new();
        let mut buffer = [MaybeUninit::uninit(); 4_096];
        let mut reader = Reader::new(inotify, &mut buffer);
        while let Ok(event) = reader.next() {
            let is_of_folder = |kind| event.file_name().is_none() && event.events().contains(kind);
            if is_of_folder(ReadFlags::OPEN) {
                being_listed.remove(&event.wd());
            } else if is_of_folder(ReadFlags::ACCESS) && being_listed.insert(event.wd()) {
                *counts.entry(event.wd()).or_default() += 1;
            }
        }
        counts
    }
}

impl Drop for ListingWatch {
    fn drop(&mut self) {
        let Some(inotify) = &self.inotify else { return };
        let watches = self.folders.iter().filter_map(|folder| folder.watch);
        for watch in watches.chain(self.entrances.iter().copied()) {
            // The watch of a removed folder is gone already.
            let _ = inotify::remove_watch(inotify, watch);
        }
    }
}

fn open(root: &Path, path: &Path) -> io::Result<File> {
    let inside = path.as_os_str().as_bytes();
    Ok(open_inside(open_root(root)?.as_fd(), inside, OFlags::DIRECTORY)?.into())
}

fn is_accessed(folder: &File) -> bool {
    folder.metadata().and_then(|found| found.accessed()).is_ok_and(|time| time != UNIX_EPOCH)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_a_listing_counts_and_either_sign_of_it_is_enough() {
        for has_times in [true, false] {
            let root = tempfile::tempdir().unwrap();
            let root = &root.path().join("mirror");
            let data = root.join("data");
            fs::create_dir_all(data.join("inner")).unwrap();
            fs::write(data.join("item"), "text").unwrap();
            let watch = ListingWatch::start(root, [("/data".into(), 0)].into()).unwrap();
            File::open(&data).unwrap();
            fs::read(data.join("item")).unwrap();
            assert_eq!(fs::read_dir(data.join("inner")).unwrap().count(), 0);
            assert!(watch.listed(root).is_empty());
            assert_eq!(fs::read_dir(&data).unwrap().count(), 2);
            let folder = File::open(&data).unwrap();
            if has_times && is_accessed(&folder) {
                watch.take_reports();
            } else {
                folder.set_times(FileTimes::new().set_accessed(UNIX_EPOCH)).unwrap();
            }
            assert_eq!(watch.listed(root), [Path::new("/data")]);
        }
    }

    #[test]
    fn only_a_listing_beyond_the_explained_ones_counts() {
        let root = tempfile::tempdir().unwrap();
        let root = &root.path().join("mirror");
        let data = root.join("data");
        fs::create_dir_all(&data).unwrap();
        (0..3_000).for_each(|number| fs::write(data.join(number.to_string()), "text").unwrap());
        for (listing_count, wanted) in [(2, vec![]), (3, vec![Path::new("/data")])] {
            let watch = ListingWatch::start(root, [("/data".into(), 2)].into()).unwrap();
            for _ in 0..listing_count {
                for entry in fs::read_dir(&data).unwrap().step_by(100) {
                    fs::read(entry.unwrap().path()).unwrap();
                }
            }
            assert_eq!(watch.listed(root), wanted);
        }
    }
}
