//! Notices that a task has changed a fetched input which other tasks share.
//!
//! A task of the worker's own user can lift the modes that protect it. The kernel reports the change,
//! so tasks pay for a look at the files only if those are more than it can watch.

use std::collections::VecDeque;
use std::fs;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::SystemTime;

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};

/// The most files and folders of an input that are watched. Linux may give a user only twice as many watches.
const WATCHED_ENTRIES: usize = 4_096;

#[derive(Debug)]
pub(super) struct ChangeWatch {
    /// Its events are never read, so it has some for good after the first change.
    events: OwnedFd,
    /// The entries that have no watch, as they were at the start.
    unwatched: Vec<(PathBuf, Option<Version>)>,
    /// The tasks that use the input, and those that did when it changed.
    user_count: AtomicUsize,
}

/// What differs after a change of an entry's content. The time of its inode would also count hard links.
#[derive(Debug, PartialEq, Eq)]
struct Version {
    inode: u64,
    length: u64,
    modified: SystemTime,
}

impl Version {
    fn of(path: &Path) -> Option<Version> {
        let found = fs::symlink_metadata(path).ok()?;
        Some(Version { inode: found.ino(), length: found.len(), modified: found.modified().ok()? })
    }
}

/// One task's use of a watched input.
#[derive(Debug)]
pub(crate) struct SharedUse(Arc<ChangeWatch>);

impl ChangeWatch {
    pub(super) fn start(input: &Path) -> std::io::Result<ChangeWatch> {
        let events = inotify::init(CreateFlags::CLOEXEC)?;
        // New modes and hard links leave the content as it is.
        let changes = WatchFlags::MODIFY
            | WatchFlags::CLOSE_WRITE
            | WatchFlags::CREATE
            | WatchFlags::DELETE
            | WatchFlags::MOVE
            | WatchFlags::DELETE_SELF
            | WatchFlags::MOVE_SELF;
        // A task may put an index beside a single file.
        inotify::add_watch(&events, input.parent().unwrap_or(input), changes)?;
        // Only a file's own watch sees a write through a hard link.
        let mut paths = VecDeque::from([input.to_owned()]);
        let mut free_watches = 0..WATCHED_ENTRIES;
        let mut unwatched = Vec::new();
        while let Some(path) = paths.pop_front() {
            let entries = fs::read_dir(&path).into_iter().flatten().flatten();
            let without_links =
                entries.filter(|entry| entry.file_type().is_ok_and(|kind| !kind.is_symlink()));
            paths.extend(without_links.map(|entry| entry.path()));
            // The user's other programs may have taken the watches.
            if free_watches.next().is_none() || inotify::add_watch(&events, &path, changes).is_err()
            {
                let version = Version::of(&path);
                unwatched.push((path, version));
            }
        }
        Ok(ChangeWatch { events, unwatched, user_count: AtomicUsize::new(0) })
    }

    /// Returns `None` if the input has changed.
    pub(super) fn begin_use(self: &Arc<Self>) -> Option<SharedUse> {
        (!self.has_changed()).then(|| {
            self.user_count.fetch_add(1, Ordering::SeqCst);
            SharedUse(self.clone())
        })
    }

    fn has_changed(&self) -> bool {
        rustix::io::ioctl_fionread(&self.events) != Ok(0)
            || self.unwatched.iter().any(|(path, version)| Version::of(path) != *version)
    }
}

impl SharedUse {
    /// Returns true if the task may have seen another one's change.
    pub(crate) fn is_disturbed(&self) -> bool {
        self.0.user_count.load(Ordering::SeqCst) > 1 && self.0.has_changed()
    }
}

impl Drop for SharedUse {
    fn drop(&mut self) {
        if !self.0.has_changed() {
            self.0.user_count.fetch_sub(1, Ordering::SeqCst);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_beyond_the_watched_entries_is_noticed() {
        let folder = tempfile::tempdir().unwrap();
        let input = folder.path().join("input");
        fs::create_dir_all(input.join("deep/deeper")).unwrap();
        (0..WATCHED_ENTRIES).for_each(|name| fs::write(input.join(name.to_string()), "").unwrap());
        let file = input.join("deep/deeper/file");
        fs::write(&file, "old").unwrap();
        let watch = Arc::new(ChangeWatch::start(&input).unwrap());
        let uses = [watch.begin_use().unwrap(), watch.begin_use().unwrap()];
        assert!(!uses[0].is_disturbed());
        fs::write(&file, "changed").unwrap();
        assert!(uses[0].is_disturbed() && watch.begin_use().is_none());
    }
}
