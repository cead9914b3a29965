//! Receives the kernel's reports on files, for all inputs of a worker through one inotify instance. A user
//! may have only 128 of those.

use std::collections::{BTreeSet, HashMap};
use std::ffi::{OsStr, OsString};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, Reader, WatchFlags};

/// What the kernel has reported.
#[derive(Debug, Default)]
pub(super) struct Seen {
    pub(super) has_write: bool,
    /// True if a folder may have other entries, or reports were lost.
    pub(super) has_doubt: bool,
    /// The watches of the files that were open for writing.
    pub(super) closed: BTreeSet<i32>,
    /// The files that were opened, each as the watch of its folder and its name.
    pub(super) opened: BTreeSet<(i32, OsString)>,
}

/// Clones share the instance. The default has none, and watches nothing.
#[derive(Clone, Debug, Default)]
pub(super) struct FileEvents(Arc<Mutex<Instance>>);

#[derive(Debug, Default)]
struct Instance {
    inotify: Option<OwnedFd>,
    /// From this number of watches on, only folders get one.
    limit: usize,
    /// The subscription that each watch belongs to.
    owners: HashMap<i32, u64>,
    seen: HashMap<u64, Seen>,
    subscription_count: u64,
}

/// The watches of one copy of inputs.
#[derive(Debug)]
pub(super) struct Subscription {
    events: FileEvents,
    number: u64,
    watches: Vec<i32>,
}

impl FileEvents {
    /// Leaves half of the watches to the user's other programs.
    pub(super) fn open() -> FileEvents {
        let text = std::fs::read_to_string("/proc/sys/fs/inotify/max_user_watches");
        let of_user = text.ok().and_then(|text| text.trim().parse().ok()).unwrap_or(8_192);
        FileEvents::with_limit(of_user / 2)
    }

    pub(super) fn with_limit(limit: usize) -> FileEvents {
        let inotify = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok();
        FileEvents(Arc::new(Mutex::new(Instance { inotify, limit, ..Instance::default() })))
    }

    pub(super) fn subscribe(&self) -> Subscription {
        let mut instance = self.0.lock();
        instance.subscription_count += 1;
        let number = instance.subscription_count;
        instance.seen.insert(number, Seen::default());
        Subscription { events: self.clone(), number, watches: Vec::new() }
    }
}

impl Instance {
    fn receive(&mut self) {
        let Some(inotify) = &self.inotify else { return };
        let mut buffer = [MaybeUninit::uninit(); 4_096];
        let mut reader = Reader::new(inotify, &mut buffer);
        while let Ok(event) = reader.next() {
            if event.events().contains(ReadFlags::QUEUE_OVERFLOW) {
                self.seen.values_mut().for_each(|seen| seen.has_doubt = true);
            } else if let Some(owner) = self.owners.get(&event.wd())
                && let Some(seen) = self.seen.get_mut(owner)
            {
                if event.events().contains(ReadFlags::MODIFY) {
                    seen.has_write = true;
                } else if event.events().contains(ReadFlags::CLOSE_WRITE) {
                    seen.closed.insert(event.wd());
                } else if event.events().contains(ReadFlags::OPEN) {
                    let name = if event.events().contains(ReadFlags::ISDIR) {
                        None
                    } else {
                        event.file_name()
                    };
                    let name = name.map(|name| OsStr::from_bytes(name.to_bytes()).to_owned());
                    seen.opened.extend(name.map(|name| (event.wd(), name)));
                } else {
                    seen.has_doubt = true;
                }
            }
        }
    }
}

impl Subscription {
    /// Returns the number of the watch, if the entry gets one.
    pub(super) fn watch(&mut self, path: &Path, is_folder: bool) -> Option<i32> {
        // A write through `mmap` shows only when the file is closed.
        let mut flags = WatchFlags::MODIFY
            | WatchFlags::CLOSE_WRITE
            | WatchFlags::CREATE
            | WatchFlags::DELETE
            | WatchFlags::MOVE
            | WatchFlags::MOVE_SELF
            | WatchFlags::DONT_FOLLOW;
        flags.set(WatchFlags::OPEN, is_folder);
        let mut instance = self.events.0.lock();
        let has_room = is_folder || instance.owners.len() < instance.limit;
        if !has_room {
            return None;
        }
        let inotify = instance.inotify.as_ref()?;
        let watch = inotify::add_watch(inotify, path, flags).ok()?;
        instance.owners.insert(watch, self.number);
        self.watches.push(watch);
        Some(watch)
    }

    /// Empties the kernel's queue, which would overflow during a walk: each opened folder is reported.
    pub(super) fn receive(&self) {
        self.events.0.lock().receive();
    }

    /// Returns what the kernel has reported since the last call.
    pub(super) fn take(&self) -> Seen {
        let mut instance = self.events.0.lock();
        instance.receive();
        instance.seen.insert(self.number, Seen::default()).unwrap_or_default()
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut instance = self.events.0.lock();
        instance.seen.remove(&self.number);
        for watch in &self.watches {
            instance.owners.remove(watch);
            // The watch of a removed file is gone already.
            let _ = instance.inotify.as_ref().map(|inotify| inotify::remove_watch(inotify, *watch));
        }
    }
}
