//! Notices that a task has changed a fetched input which other tasks share.
//!
//! A task of the worker's own user can lift the modes that protect it. The kernel reports the change,
//! so no task pays for a walk through the files.

use std::collections::VecDeque;
use std::fs;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use rustix::io::Errno;

/// The most files and folders of an input that are watched. Linux may give a user only twice as many watches.
const WATCHED_ENTRIES: usize = 4_096;

#[derive(Debug)]
pub(super) struct ChangeWatch {
    /// Its events are never read, so it has some for good after the first change.
    events: OwnedFd,
    /// The tasks that use the input, and those that did when it changed.
    user_count: AtomicUsize,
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
        for _ in 0..WATCHED_ENTRIES {
            let Some(path) = paths.pop_front() else { break };
            match inotify::add_watch(&events, &path, changes) {
                // The user's other programs have taken the watches.
                Err(Errno::NOSPC) => break,
                added => added?,
            };
            let entries = fs::read_dir(path).into_iter().flatten().flatten();
            let without_links =
                entries.filter(|entry| entry.file_type().is_ok_and(|kind| !kind.is_symlink()));
            paths.extend(
                without_links.take(WATCHED_ENTRIES - paths.len()).map(|entry| entry.path()),
            );
        }
        Ok(ChangeWatch { events, user_count: AtomicUsize::new(0) })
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
    }
}

impl SharedUse {
    /// Returns true if the task may have seen another one's change.
    pub(crate) fn is_disturbed(&self) -> bool {
        self.0.has_changed() && self.0.user_count.load(Ordering::SeqCst) > 1
    }
}

impl Drop for SharedUse {
    fn drop(&mut self) {
        if !self.0.has_changed() {
            self.0.user_count.fetch_sub(1, Ordering::SeqCst);
        }
    }
}
