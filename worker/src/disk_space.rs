//! Checks whether the disk of the worker's data folder has free space, and which task filled it.
//!
//! A worker with a full disk accepts no tasks until space is free again, because each would waste
//! one of its limited attempts. The worker still delivers the results that it has in memory.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mount::CacheAccess;
use node::clock::Clock;
use parking_lot::Mutex;
use proto::limits::{STREAM_BYTES, TASK_RESTART_BYTES, TASK_START_BYTES};
use proto::status::Cause;
use proto::time::{Duration, Instant};

use crate::logic::verdict::Disk;

/// The minimum number of free inodes to start a task (estimated: a task that does nothing uses
/// eight).
const FEW_FILES: u64 = 1_000;

/// The same after the disk was full.
const ENOUGH_FILES: u64 = 2 * FEW_FILES;

/// Below this free space the disk counts as full: a task's writes have failed or soon will.
const NOTHING_BYTES: u64 = 1 << 20;

/// The same threshold for free inodes.
const NOTHING_FILES: u64 = 16;

/// A task that takes this many times the size of the cache would not have been saved by its room.
const CACHE_FACTOR: u64 = 16;

/// The cache has at most one file for this many of its bytes.
const CACHE_FILE_BYTES: u64 = 4 << 10;

/// The time in which the tasks that one full disk has hit come to their ends (estimated).
const AFTERMATH: Duration = Duration::from_secs(2);

/// The maximum number of entries visited to measure a folder.
const ENTRIES: usize = 100_000;

/// The free space of a disk that is available to users other than root.
#[derive(Clone, Copy, Debug)]
struct FreeSpace {
    bytes: u64,
    /// `u64::MAX` if the file system has no inode limit.
    files: u64,
}

impl FreeSpace {
    /// Returns `None` if `statvfs` fails.
    fn on_disk_of(folder: &Path) -> Option<FreeSpace> {
        let disk = rustix::fs::statvfs(folder).ok()?;
        let files = if disk.f_files == 0 { u64::MAX } else { disk.f_favail };
        Some(FreeSpace { bytes: disk.f_bavail.saturating_mul(disk.f_frsize), files })
    }

    fn is_short(self, was_short: bool) -> bool {
        if was_short {
            self.is_below(TASK_RESTART_BYTES, ENOUGH_FILES)
        } else {
            self.is_below(TASK_START_BYTES, FEW_FILES)
        }
    }

    fn is_below(self, bytes: u64, files: u64) -> bool {
        self.bytes < bytes || self.files < files
    }
}

/// Returns true if the disk of `folder` is too full to start tasks. `was_short` is the previous
/// result. Returns false if the free space is unknown.
pub(crate) fn is_short(folder: &Path, was_short: bool) -> bool {
    FreeSpace::on_disk_of(folder).is_some_and(|left| left.is_short(was_short))
}

/// Returns true if the disk of `folder` has almost no free space.
pub(crate) fn is_full(folder: &Path) -> bool {
    FreeSpace::on_disk_of(folder).is_some_and(|left| left.is_below(NOTHING_BYTES, NOTHING_FILES))
}

pub(crate) fn free_bytes(folder: &Path) -> Option<u64> {
    FreeSpace::on_disk_of(folder).map(|left| left.bytes)
}

/// Returns true if a cache of this size leaves tasks too little of its disk.
pub(crate) fn is_crowded_by(cached_bytes: u64, folder: &Path) -> bool {
    let wanted = (cached_bytes / 8).max(TASK_RESTART_BYTES);
    cached_bytes > 0 && FreeSpace::on_disk_of(folder).is_some_and(|left| left.bytes < wanted)
}

/// Returns true if a long standard output is about to fill its disk. The room that is left must last
/// until the next look, so that other tasks do not suffer.
pub(crate) fn is_outgrown_by(stdout: &Path) -> bool {
    let length = fs::symlink_metadata(stdout).map_or(0, |it| it.len());
    let is_tight = |left: FreeSpace| left.bytes < (length / 4).min(1 << 30);
    length > STREAM_BYTES && FreeSpace::on_disk_of(stdout).is_some_and(is_tight)
}

/// Returns the cause to report for an attempt that `error` prevented from starting.
pub(crate) fn cause_of(error: &io::Error) -> Cause {
    match error.raw_os_error() {
        Some(libc::ENOSPC | libc::EDQUOT) => Cause::DiskFull,
        _ => Cause::NotStarted,
    }
}

/// The cache of inputs as a task found it at its start.
pub(crate) struct FoundCache {
    access: CacheAccess,
    bytes: u64,
    shrunk_count: u64,
}

impl FoundCache {
    pub(crate) fn new(access: CacheAccess) -> FoundCache {
        FoundCache { bytes: access.bytes(), shrunk_count: access.shrunk_count(), access }
    }

    /// Returns true if the cache has since given up blocks that the task found there.
    fn has_shrunk(&self) -> bool {
        self.bytes > 0 && self.access.shrunk_count() != self.shrunk_count
    }
}

/// The traces of a failed task on the disk.
pub(crate) struct DiskUse<'a> {
    /// Its folder and its temporary folder.
    pub(crate) own: [&'a Path; 2],
    pub(crate) cache: Option<&'a FoundCache>,
    /// True if the disk was found full while the task ran.
    pub(crate) was_full: bool,
    /// True if the task runs in place, where its files are not counted.
    pub(crate) writes_elsewhere: bool,
}

impl DiskUse<'_> {
    /// Finds out who has filled the disk. If others have, empties the cache for the next attempt.
    pub(crate) fn examine(&self, last: &LastCensus, clock: Clock) -> Disk {
        // The lock also keeps other failed tasks from clearing their folders during a census.
        let mut last = last.0.lock();
        let is_still_full = is_full(self.own[0]);
        let is_of_this_time = |census: &Census| {
            clock.now().since(census.taken) < AFTERMATH || self.was_full && !is_still_full
        };
        let shared = last.as_mut().filter(|census| is_of_this_time(census));
        let mut share = shared.and_then(|census| census.take_share(self.own));
        let was_full = self.was_full || is_still_full || share.is_some();
        // If the cache has shrunk, the disk may have been full between two looks.
        if !was_full && !self.cache.is_some_and(FoundCache::has_shrunk) {
            return Disk::HadRoom;
        }
        if share.is_none() {
            let mut census = Census::take(self.own, clock);
            share = census.take_share(self.own);
            if is_still_full {
                *last = Some(census);
            }
        }
        drop(last);
        let cached_bytes = self.cache.map_or(0, |cache| cache.bytes);
        if share.is_some_and(|share| share.is_to_blame(cached_bytes, self.writes_elsewhere)) {
            return if was_full { Disk::FilledByTask } else { Disk::HadRoom };
        }
        if let Some(cache) = self.cache {
            cache.access.shrink_to(0);
        }
        Disk::FilledByOthers
    }
}

/// A worker's census of the last time that its disk was full. All tasks that fail then are judged by it:
/// a later look would miss the folders that are cleared already.
#[derive(Debug, Default)]
pub(crate) struct LastCensus(Mutex<Option<Census>>);

/// What a disk lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scarce {
    Bytes,
    Files,
}

/// How much of the scarce thing the folders of all tasks had at one moment.
#[derive(Debug)]
struct Census {
    taken: Instant,
    scarce: Scarce,
    was_full: bool,
    /// Those of the tasks that are not judged yet.
    amounts: BTreeMap<PathBuf, u64>,
    total: u64,
    least_of_largest: u64,
}

impl Census {
    /// Measures a task's folders, and all those beside them.
    fn take(own: [&Path; 2], clock: Clock) -> Census {
        let lacks_files = FreeSpace::on_disk_of(own[0])
            .is_some_and(|left| left.files < FEW_FILES && left.bytes >= NOTHING_BYTES);
        let scarce = if lacks_files { Scarce::Files } else { Scarce::Bytes };
        let was_full = is_full(own[0]);
        let listings = own.into_iter().filter_map(|folder| fs::read_dir(folder.parent()?).ok());
        let mut amounts = BTreeMap::new();
        for entry in listings.flatten().flatten() {
            let usage = Usage::of([&*entry.path()]);
            amounts.insert(entry.path(), if lacks_files { usage.file_count } else { usage.bytes });
        }
        Census {
            taken: clock.now(),
            scarce,
            was_full,
            total: amounts.values().sum(),
            least_of_largest: least_of_largest(amounts.values().copied().collect()),
            amounts,
        }
    }

    /// Returns `None` if the task began after the census. The folder of an interpreter is judged only once.
    fn take_share(&mut self, own: [&Path; 2]) -> Option<Share> {
        let amount = self.amounts.remove(own[0])? + self.amounts.remove(own[1]).unwrap_or(0);
        Some(Share {
            scarce: self.scarce,
            was_full: self.was_full,
            amount,
            of_others: self.total - amount,
            is_among_largest: amount >= self.least_of_largest,
        })
    }
}

/// Returns the smallest of the fewest amounts that together make half of all.
fn least_of_largest(mut amounts: Vec<u64>) -> u64 {
    let half = amounts.iter().sum::<u64>().div_ceil(2);
    amounts.sort_unstable();
    let mut sum = 0;
    for amount in amounts.into_iter().rev() {
        sum += amount;
        if sum >= half {
            return amount;
        }
    }
    0
}

/// One task's part of a [`Census`].
#[derive(Clone, Copy, Debug)]
struct Share {
    scarce: Scarce,
    was_full: bool,
    amount: u64,
    of_others: u64,
    is_among_largest: bool,
}

impl Share {
    /// `cached_bytes` are those of the cache at the task's start, whose room it could have had too.
    fn is_to_blame(self, cached_bytes: u64, writes_elsewhere: bool) -> bool {
        let (at_start, of_cache) = match self.scarce {
            Scarce::Bytes => (TASK_START_BYTES, cached_bytes * CACHE_FACTOR),
            Scarce::Files => (FEW_FILES, cached_bytes / CACHE_FILE_BYTES),
        };
        if self.amount < of_cache {
            false
        } else if self.amount >= at_start / 2 {
            self.is_among_largest
        } else {
            // It has far less than was free at its start, so it can only have filled the disk with other files.
            self.amount >= self.of_others && (writes_elsewhere || !self.was_full)
        }
    }
}

/// What some folders hold.
#[derive(Default)]
pub(crate) struct Usage {
    pub(crate) bytes: u64,
    file_count: u64,
    /// The time of day of the last write.
    pub(crate) last_change: Duration,
    /// True if there were too many entries to look at all.
    pub(crate) is_partial: bool,
}

impl Usage {
    pub(crate) fn of<'a>(folders: impl IntoIterator<Item = &'a Path>) -> Usage {
        let mut usage = Usage::default();
        for folder in folders {
            let mut count = 0;
            visit(folder, |entry| {
                count += 1;
                // Some file systems cut off the fraction of a second.
                let nanos = if entry.ctime_nsec() == 0 { 999_999_999 } else { entry.ctime_nsec() };
                let micros = entry.ctime() * 1_000_000 + nanos / 1_000;
                usage.last_change = usage.last_change.max(Duration(micros.cast_unsigned()));
                usage.bytes = usage.bytes.saturating_add(entry.blocks() * 512);
            });
            usage.file_count += count as u64;
            usage.is_partial |= count > ENTRIES;
        }
        usage
    }
}

/// Visits a folder and the first [`ENTRIES`] entries below it. Does not follow links.
fn visit(folder: &Path, mut visit: impl FnMut(&fs::Metadata)) {
    let mut folders = vec![folder.to_owned()];
    let mut count = 0;
    let Ok(top) = fs::metadata(folder) else { return };
    visit(&top);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            count += 1;
            if count > ENTRIES {
                return;
            }
            let Ok(metadata) = entry.metadata() else { continue };
            visit(&metadata);
            // Skip overlays of inputs, which are on another device.
            if metadata.is_dir() && metadata.dev() == top.dev() {
                folders.push(entry.path());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_task_that_filled_the_disk_is_found() {
        let place = tempfile::tempdir().unwrap();
        let few = place.path().join("few");
        let much = place.path().join("much");
        fs::create_dir_all(much.join("a/b")).unwrap();
        fs::create_dir(&few).unwrap();
        fs::write(few.join("file"), vec![1; 10_000]).unwrap();
        fs::write(much.join("a/b/file"), vec![1; 1_000_000]).unwrap();
        std::os::unix::fs::symlink(&much, few.join("link")).unwrap();
        let mut census = Census::take([&few, Path::new("")], Clock::start());
        // The census outlasts the folder.
        fs::remove_dir_all(&much).unwrap();
        let mut is_to_blame = |folder| {
            census.take_share([folder, Path::new("")]).map(|share| share.is_to_blame(0, false))
        };
        assert_eq!(is_to_blame(&much), Some(true));
        assert_eq!(is_to_blame(&few), Some(false));
        assert_eq!(is_to_blame(&few), None);
    }

    #[test]
    fn the_largest_writers_are_those_that_together_have_half() {
        for (amounts, least) in [
            (&[1, 90, 1][..], 90),
            (&[1, 25, 25, 25, 25], 25),
            (&[40, 1, 30, 20, 10], 30),
            (&[60, 40], 60),
            (&[], 0),
        ] {
            assert_eq!(least_of_largest(amounts.to_vec()), least, "{amounts:?}");
        }
    }

    #[test]
    fn a_disk_stays_short_until_it_has_twice_the_minimum() {
        let left = |bytes, files| FreeSpace { bytes, files };
        let few = FreeSpace::is_short;
        assert!(few(left(TASK_START_BYTES - 1, u64::MAX), false));
        let least = left(TASK_START_BYTES, u64::MAX);
        assert!(!few(least, false) && few(least, true));
        assert!(few(left(u64::MAX, FEW_FILES - 1), false));
        assert!(!few(left(u64::MAX, 2 * FEW_FILES), true));
        assert!(!is_full(Path::new("/absent")) && !is_short(Path::new("/absent"), true));
    }
}
