//! Detects whether a task changed its folder, and removes what it added, so that the folder can be
//! reused for the next task.
//!
//! Creating and removing ten files and folders takes longer than starting a process. The caller
//! must make sure that no process of the task remains, because it could still have any of them
//! open.

use std::collections::BTreeMap;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use rustix::fs::{CWD, FileType, Mode, OFlags, RawDir, SeekFrom, Stat, fstat, lstat, openat, seek};
use rustix::fs::{fchmod, flistxattr, ftruncate};
use rustix::io::Errno;
use rustix::time::{ClockId, clock_gettime};

use super::removal::clear_except;
use crate::spawn::processes::{PID_FILE, invalidate_pid_file, pid_file_bytes};

/// The folders that the worker fills with a task's own inputs: the links, and the first results.
pub(crate) const FOR_INPUTS: [&str; 2] = ["links", "results-0"];

/// The size of the buffer for listing a folder. It fits the expected entries.
const LIST_BYTES: usize = 512;

/// An upper bound on the size of the extended attribute names of a new file.
const ATTRIBUTES_BYTES: usize = 256;

/// An upper bound on the disk space of a PID file on any file system, in the blocks of
/// [`DiskUsage`].
const LIVE_SET_BLOCKS: u64 = 2048;

/// The age in nanoseconds after which a ctime is sure to differ from that of any later change. The
/// kernel's clock for timestamps stands still for up to 10 ms.
const SETTLED_NS: i128 = 100_000_000;

/// Judges a folder that should have only these entries, each with its inode.
type Check = fn(&mut WatchedEntry, &[(&str, u64)]) -> io::Result<bool>;

/// An open file or folder with its original state.
#[derive(Debug)]
struct WatchedEntry {
    open: OwnedFd,
    was: FileAttributes,
    made: DiskUsage,
    /// The ctime at the last check that found it unchanged, if any later change would alter that
    /// ctime.
    settled: Option<Changed>,
}

/// A ctime in seconds and nanoseconds: the last change of content, entries, attributes or metadata.
/// Programs cannot set it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Changed {
    seconds: i64,
    nanoseconds: u64,
}

impl Changed {
    /// Returns the ctime of a path, if any later change would alter it.
    pub(crate) fn settled_at(path: &Path) -> Option<Changed> {
        let now = now_ns();
        Changed::of(&lstat(path).ok()?).settled(now)
    }

    fn of(found: &Stat) -> Changed {
        Changed { seconds: found.st_ctime, nanoseconds: found.st_ctime_nsec }
    }

    /// Returns `self` if any change after `now` would get a different ctime. This never holds on
    /// file systems that store whole seconds.
    fn settled(self, now: i128) -> Option<Changed> {
        let at = i128::from(self.seconds) * 1_000_000_000 + i128::from(self.nanoseconds);
        (self.nanoseconds != 0 && now - at >= SETTLED_NS).then_some(self)
    }
}

/// Returns the time of day in nanoseconds, from the clock used for file timestamps.
fn now_ns() -> i128 {
    let now = clock_gettime(ClockId::RealtimeCoarse);
    i128::from(now.tv_sec) * 1_000_000_000 + i128::from(now.tv_nsec)
}

/// The changes to a task's folder after all its processes have ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FolderChange {
    /// The folder is unchanged.
    Nothing,
    /// The task only wrote to its streams.
    Printed,
    /// Something else changed, or the state is unknown.
    Changed,
}

/// The properties of a file or folder that must not change.
#[derive(Debug, PartialEq, Eq)]
struct FileAttributes {
    inode: u64,
    mode: u32,
    owner: (u32, u32),
    links: u64,
    /// The size, for folders only: a folder stays large after its files are removed. Files may be
    /// written to.
    space: Option<DiskUsage>,
    /// The names of the extended attributes, including access control lists.
    attributes: Vec<u8>,
    /// The flags of `chattr`, if the file system has them.
    flags: Option<u32>,
}

/// The size of a file or folder. A file may have blocks allocated beyond its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct DiskUsage {
    bytes: u64,
    /// The number of 512-byte blocks.
    blocks: u64,
}

impl DiskUsage {
    fn of(found: &Stat) -> DiskUsage {
        let number = |signed: i64| u64::try_from(signed).unwrap_or(u64::MAX);
        DiskUsage { bytes: number(found.st_size), blocks: number(found.st_blocks) }
    }
}

impl FileAttributes {
    fn of(open: &OwnedFd, found: &Stat) -> io::Result<FileAttributes> {
        let mut names = [0; ATTRIBUTES_BYTES];
        let length = match flistxattr(open, &mut names[..]) {
            Ok(length) => length,
            // The file system does not support extended attributes.
            Err(Errno::OPNOTSUPP) => 0,
            Err(error) => return Err(error.into()),
        };
        Ok(FileAttributes {
            inode: found.st_ino,
            mode: found.st_mode,
            owner: (found.st_uid, found.st_gid),
            links: found.st_nlink as _,
            space: FileType::from_raw_mode(found.st_mode).is_dir().then(|| DiskUsage::of(found)),
            attributes: names.get(..length).unwrap_or_default().to_vec(),
            flags: rustix::fs::ioctl_getflags(open).ok().map(|flags| flags.bits()),
        })
    }
}

impl WatchedEntry {
    fn open(path: &Path, flags: OFlags) -> io::Result<WatchedEntry> {
        let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let open = openat(CWD, path, flags, Mode::empty())?;
        let found = fstat(&open)?;
        let was = FileAttributes::of(&open, &found)?;
        Ok(WatchedEntry { open, was, made: DiskUsage::of(&found), settled: None })
    }

    fn folder(path: &Path) -> io::Result<WatchedEntry> {
        WatchedEntry::open(path, OFlags::RDONLY | OFlags::DIRECTORY)
    }

    fn file(path: &Path) -> io::Result<WatchedEntry> {
        WatchedEntry::open(path, OFlags::WRONLY | OFlags::NONBLOCK)
    }

    /// Returns true if nothing changed, apart from the content of a file.
    fn is_same(&self, found: &Stat) -> io::Result<bool> {
        Ok(FileAttributes::of(&self.open, found)? == self.was)
    }

    /// Returns the size of a file, or `None` if anything but its content changed.
    fn space(&self) -> io::Result<Option<DiskUsage>> {
        let found = fstat(&self.open)?;
        Ok(self.is_same(&found)?.then(|| DiskUsage::of(&found)))
    }

    /// Returns how an initially empty file changed. Skips the full check if the ctime is the same
    /// as at the last one.
    fn look(&mut self) -> io::Result<FolderChange> {
        let now = now_ns();
        let found = fstat(&self.open)?;
        let changed = Changed::of(&found);
        if self.settled == Some(changed) {
            return Ok(FolderChange::Nothing);
        }
        if !self.is_same(&found)? {
            return Ok(FolderChange::Changed);
        }
        if DiskUsage::of(&found) != self.made {
            return Ok(FolderChange::Printed);
        }
        self.settled = changed.settled(now);
        Ok(FolderChange::Nothing)
    }

    /// Truncates a file. Returns false if it stays larger than it was at creation: not every file
    /// system frees blocks beyond the end.
    fn clear(&self, folder: &WatchedEntry, name: &str) -> io::Result<bool> {
        if DiskUsage::of(&fstat(&self.open)?) == self.made {
            return Ok(true);
        }
        ftruncate(&self.open, 0)?;
        // After a truncation, ext4 writes a file to disk at its next close. Now that costs nothing.
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        drop(openat(&folder.open, name, flags, Mode::empty())?);
        Ok(DiskUsage::of(&fstat(&self.open)?) == self.made)
    }

    /// Returns true if a folder is unchanged and has exactly these entries. Skips the full check if
    /// the ctime is the same as at the last one.
    fn has_only(&mut self, wanted: &[(&str, u64)]) -> io::Result<bool> {
        let now = now_ns();
        let found = fstat(&self.open)?;
        let changed = Changed::of(&found);
        if self.settled == Some(changed) {
            return Ok(true);
        }
        let is_in_order = self.is_same(&found)? && self.lists_only(wanted)?;
        self.settled = if is_in_order { changed.settled(now) } else { None };
        Ok(is_in_order)
    }

    /// Removes all other entries of a folder. Returns true if it is then unchanged.
    fn keep_only(&mut self, wanted: &[(&str, u64)]) -> io::Result<bool> {
        if self.has_only(wanted)? {
            return Ok(true);
        }
        clear_except(&self.open, &|name| wanted.iter().any(|(kept, ..)| kept.as_bytes() == name))?;
        self.has_only(wanted)
    }

    fn is_at(&self, path: &Path, device: u64) -> io::Result<bool> {
        lstat(path)
            .map(|found| (found.st_dev, found.st_ino) == (device, self.was.inode))
            .map_err(Into::into)
    }

    fn lists_only(&self, wanted: &[(&str, u64)]) -> io::Result<bool> {
        seek(&self.open, SeekFrom::Start(0))?;
        let mut left: BTreeMap<&[u8], u64> =
            wanted.iter().map(|(name, inode)| (name.as_bytes(), *inode)).collect();
        let mut space = [MaybeUninit::uninit(); LIST_BYTES];
        let mut list = RawDir::new(self.open.as_fd(), &mut space);
        while let Some(entry) = list.next() {
            let entry = entry?;
            let name = entry.file_name().to_bytes();
            if !matches!(name, b"." | b"..") && left.remove(name) != Some(entry.ino()) {
                return Ok(false);
            }
        }
        Ok(left.is_empty())
    }
}

/// The original state of everything in a task's folder.
#[derive(Debug)]
pub(crate) struct FolderBaseline {
    /// The device that the folder is on.
    device: u64,
    root: WatchedEntry,
    inputs: WatchedEntry,
    scratch: WatchedEntry,
    outputs: WatchedEntry,
    reported: WatchedEntry,
    for_inputs: [WatchedEntry; 2],
    temporary: WatchedEntry,
    stdout: WatchedEntry,
    stderr: WatchedEntry,
    mark: WatchedEntry,
}

impl FolderBaseline {
    /// Records the state of a new folder in which nothing has run yet.
    pub(crate) fn of(path: &Path, temporary: &Path) -> io::Result<FolderBaseline> {
        let root = WatchedEntry::folder(path)?;
        Ok(FolderBaseline {
            device: fstat(&root.open)?.st_dev,
            root,
            inputs: WatchedEntry::folder(&path.join("inputs"))?,
            scratch: WatchedEntry::folder(&path.join("scratch"))?,
            outputs: WatchedEntry::folder(&path.join("scratch/outputs"))?,
            reported: WatchedEntry::folder(&path.join("reports"))?,
            for_inputs: [
                WatchedEntry::folder(&path.join(FOR_INPUTS[0]))?,
                WatchedEntry::folder(&path.join(FOR_INPUTS[1]))?,
            ],
            temporary: WatchedEntry::folder(temporary)?,
            stdout: WatchedEntry::file(&path.join("stdout"))?,
            stderr: WatchedEntry::file(&path.join("stderr"))?,
            mark: WatchedEntry::file(&path.join(PID_FILE))?,
        })
    }

    pub(crate) fn invalidate_pid_file(&self) -> io::Result<()> {
        invalidate_pid_file(&self.mark.open)
    }

    /// Returns how the task changed the folder at `path`.
    ///
    /// # Errors
    /// Fails if a system call fails. The state is then unknown.
    pub(crate) fn look(&mut self, path: &Path) -> io::Result<FolderChange> {
        let is_as_it_was = self.check_folders(path, WatchedEntry::has_only)?;
        if !is_as_it_was {
            return Ok(FolderChange::Changed);
        }
        Ok(match (self.stdout.look()?, self.stderr.look()?) {
            (FolderChange::Nothing, FolderChange::Nothing) => FolderChange::Nothing,
            (FolderChange::Changed, _) | (_, FolderChange::Changed) => FolderChange::Changed,
            _ => FolderChange::Printed,
        })
    }

    /// Removes what a task has added to the folder at `path`. Returns true if then only its streams differ.
    pub(crate) fn restore(&mut self, path: &Path, temporary: &Path) -> io::Result<bool> {
        for folder in &self.for_inputs {
            fchmod(&folder.open, Mode::from_raw_mode(folder.was.mode))?;
        }
        Ok(self.temporary.is_at(temporary, fstat(&self.temporary.open)?.st_dev)?
            && self.check_folders(path, WatchedEntry::keep_only)?
            && self.stdout.look()? != FolderChange::Changed
            && self.stderr.look()? != FolderChange::Changed)
    }

    /// Returns true if `check` accepts each folder with its entries. A folder comes after its parent, so
    /// `check` never gets one that the task has moved elsewhere.
    fn check_folders(&mut self, path: &Path, check: Check) -> io::Result<bool> {
        let root = [
            ("inputs", self.inputs.was.inode),
            ("scratch", self.scratch.was.inode),
            ("reports", self.reported.was.inode),
            (FOR_INPUTS[0], self.for_inputs[0].was.inode),
            (FOR_INPUTS[1], self.for_inputs[1].was.inode),
            ("stdout", self.stdout.was.inode),
            ("stderr", self.stderr.was.inode),
            (PID_FILE, self.mark.was.inode),
        ];
        // The next task's PID is written over this file, and must cover all of it.
        let is_short =
            |space: DiskUsage| space.bytes <= pid_file_bytes() && space.blocks <= LIVE_SET_BLOCKS;
        // A task that runs as the worker's user can move its folder and put another in its place.
        Ok(self.root.is_at(path, self.device)?
            && check(&mut self.root, &root)?
            && check(&mut self.scratch, &[("outputs", self.outputs.was.inode)])?
            && check(&mut self.outputs, &[])?
            && check(&mut self.inputs, &[])?
            && check(&mut self.reported, &[])?
            && check(&mut self.for_inputs[0], &[])?
            && check(&mut self.for_inputs[1], &[])?
            && check(&mut self.temporary, &[])?
            && self.mark.space()?.is_some_and(is_short))
    }

    /// Truncates the streams. Returns false if that does not restore the original state.
    ///
    /// # Errors
    /// Fails if a stream cannot be truncated.
    pub(crate) fn clear_streams(&self) -> io::Result<bool> {
        Ok(self.stdout.clear(&self.root, "stdout")? && self.stderr.clear(&self.root, "stderr")?)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

    use rustix::fs::{FallocateFlags, fallocate};

    use super::*;

    fn made() -> (tempfile::TempDir, FolderBaseline) {
        let folder = tempfile::tempdir().unwrap();
        for name in ["inputs", "scratch", "scratch/outputs", "reports"].iter().chain(&FOR_INPUTS) {
            fs::create_dir(folder.path().join(name)).unwrap();
        }
        for name in ["stdout", "stderr", PID_FILE] {
            fs::write(folder.path().join(name), "").unwrap();
        }
        let untouched = FolderBaseline::of(folder.path(), &folder.path().join("reports")).unwrap();
        (folder, untouched)
    }

    /// Returns true if the folder can be reused.
    fn renew(untouched: &mut FolderBaseline, path: &Path) -> bool {
        untouched.look(path).unwrap() != FolderChange::Changed && untouched.clear_streams().unwrap()
    }

    /// Waits until the last changes are old enough to be distinguished from later ones.
    fn settle() {
        let begin = now_ns();
        while now_ns() - begin < 2 * SETTLED_NS {
            std::thread::yield_now();
        }
    }

    #[test]
    fn printed_output_is_truncated_and_the_folder_is_reusable() {
        let (folder, mut untouched) = made();
        for _ in 0..3 {
            assert_eq!(untouched.look(folder.path()).unwrap(), FolderChange::Nothing);
            fs::write(folder.path().join("stdout"), "printed").unwrap();
            assert_eq!(untouched.look(folder.path()).unwrap(), FolderChange::Printed);
            assert!(untouched.clear_streams().unwrap());
            assert_eq!(fs::read(folder.path().join("stdout")).unwrap(), b"");
            fs::write(folder.path().join(PID_FILE), "1 2 3").unwrap();
        }
    }

    #[test]
    fn a_ctime_is_trusted_if_it_is_old_and_not_a_whole_second() {
        assert_eq!(
            Changed { seconds: 5, nanoseconds: 1 }.settled(5_000_000_000 + SETTLED_NS),
            None
        );
        assert_eq!(
            Changed { seconds: 5, nanoseconds: 1 }.settled(5_000_000_001 + SETTLED_NS),
            Some(Changed { seconds: 5, nanoseconds: 1 })
        );
        assert_eq!(Changed { seconds: 5, nanoseconds: 0 }.settled(i128::MAX), None);
    }

    #[test]
    fn a_folder_that_a_task_changed_is_not_reused() {
        type Change = fn(&Path);
        fn closed(path: &Path) {
            fs::set_permissions(path, fs::Permissions::from_mode(0o500)).unwrap();
        }
        let changes: [(&str, Change); 10] = [
            ("a file", |it| fs::write(it.join("scratch/a"), "").unwrap()),
            ("an output", |it| fs::create_dir(it.join("scratch/outputs/a")).unwrap()),
            ("an input", |it| symlink("/", it.join("inputs/a")).unwrap()),
            ("progress", |it| fs::write(it.join("reports/progress"), "1/2").unwrap()),
            ("something beside", |it| fs::write(it.join("a"), "").unwrap()),
            ("no outputs", |it| fs::remove_dir(it.join("scratch/outputs")).unwrap()),
            ("a closed folder", |it| closed(&it.join("scratch"))),
            ("a closed file", |it| closed(&it.join("stderr"))),
            ("a second name", |it| fs::hard_link(it.join("stdout"), it.join("reports/a")).unwrap()),
            ("another file in its place", |it| {
                fs::rename(it.join("stdout"), it.join("stdin")).unwrap();
                fs::write(it.join("stdout"), "").unwrap();
                fs::remove_file(it.join("stdin")).unwrap();
            }),
        ];
        for (what, change) in changes {
            // Try both with a new folder and with settled ctimes, which skip the full check.
            for is_settled in [false, true] {
                let (folder, mut untouched) = made();
                if is_settled {
                    settle();
                    assert_eq!(untouched.look(folder.path()).unwrap(), FolderChange::Nothing);
                    assert!(
                        untouched.outputs.settled.is_some() && untouched.stdout.settled.is_some()
                    );
                    assert_eq!(untouched.look(folder.path()).unwrap(), FolderChange::Nothing);
                }
                change(folder.path());
                assert!(!renew(&mut untouched, folder.path()), "{what}");
            }
        }
    }

    #[test]
    fn what_a_task_added_is_removed_but_not_what_it_moved_away() {
        let (folder, mut untouched) = made();
        let path = folder.path();
        let elsewhere = tempfile::tempdir().unwrap();
        let restore = |it: &mut FolderBaseline| it.restore(path, &path.join("reports")).unwrap();
        for added in ["a/b", "scratch/a/b", "scratch/outputs/a", "links/a", "reports/a"] {
            fs::create_dir_all(path.join(added)).unwrap();
            fs::write(path.join(added).join("file"), "x").unwrap();
        }
        assert!(restore(&mut untouched));
        assert_eq!(untouched.look(path).unwrap(), FolderChange::Nothing);
        fs::write(path.join("scratch/outputs/kept"), "x").unwrap();
        fs::rename(path.join("scratch/outputs"), elsewhere.path().join("moved")).unwrap();
        assert!(!restore(&mut untouched) && elsewhere.path().join("moved/kept").exists());
    }

    #[test]
    fn a_folder_is_reused_only_if_allocated_space_is_freed() {
        let (folder, mut untouched) = made();
        for name in ["stdout", "stderr"] {
            let file = fs::File::options().write(true).open(folder.path().join(name)).unwrap();
            fallocate(&file, FallocateFlags::KEEP_SIZE, 0, 1 << 20).unwrap();
            assert_eq!(file.metadata().unwrap().len(), 0);
            let is_handed_on = renew(&mut untouched, folder.path());
            assert!(!is_handed_on || file.metadata().unwrap().blocks() == 0, "{name}");
        }
        let (folder, mut untouched) = made();
        let mark = fs::File::options().write(true).open(folder.path().join(PID_FILE)).unwrap();
        fallocate(&mark, FallocateFlags::KEEP_SIZE, 0, 16 << 20).unwrap();
        assert!(!renew(&mut untouched, folder.path()));
        let (folder, mut untouched) = made();
        let reported = folder.path().join("reports");
        let space = || fs::metadata(&reported).map(|it| (it.len(), it.blocks())).unwrap();
        let before = space();
        let files = || (0..2_000).map(|it| reported.join(format!("{it:0100}")));
        files().for_each(|it| fs::write(it, "").unwrap());
        files().for_each(|it| fs::remove_file(it).unwrap());
        // Some file systems shrink the folder again.
        assert_eq!(renew(&mut untouched, folder.path()), space() == before);
    }

    #[test]
    fn a_folder_with_a_lengthened_pid_file_is_not_reused() {
        let (folder, mut untouched) = made();
        let mut text = vec![b'1'; usize::try_from(pid_file_bytes()).unwrap()];
        fs::write(folder.path().join(PID_FILE), &text).unwrap();
        assert!(renew(&mut untouched, folder.path()));
        text.push(b'1');
        fs::write(folder.path().join(PID_FILE), &text).unwrap();
        assert!(!renew(&mut untouched, folder.path()));
    }

    #[test]
    fn a_folder_that_was_moved_and_replaced_is_not_reused() {
        let (folder, _untouched) = made();
        let path = folder.path().join("scratch/a");
        let other = folder.path().join("scratch/b");
        let made = || {
            for name in
                ["", "inputs", "scratch", "scratch/outputs", "reports"].iter().chain(&FOR_INPUTS)
            {
                fs::create_dir(path.join(name)).unwrap();
            }
            for name in ["stdout", "stderr", PID_FILE] {
                fs::write(path.join(name), "").unwrap();
            }
        };
        made();
        let mut untouched = FolderBaseline::of(&path, &path.join("reports")).unwrap();
        assert!(renew(&mut untouched, &path));
        fs::rename(&path, other).unwrap();
        made();
        assert!(!renew(&mut untouched, &path));
    }
}
