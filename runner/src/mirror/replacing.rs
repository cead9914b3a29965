//! Guards a file, and what it has besides its content, when a task's version takes its place.

use std::collections::HashMap;
use std::ffi::CStr;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use node::clock::Clock;
use proto::time::{Duration, Instant};
use rustix::fs::{CWD, RenameFlags, XattrFlags, lgetxattr, llistxattr, lsetxattr, renameat_with};
use rustix::io::Errno;

/// The most that Linux allows for the list of a file's extended attributes, and for each value.
const ATTRIBUTE_BYTES: usize = 64 << 10;

/// The pause between two searches for open files, each of which reads much of `/proc`.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// Moves `new` to a path, and returns true, if that still has what a check has `found` there. Another run may
/// write the same file at the same moment.
pub(crate) fn replace(new: &Path, path: &Path, found: Option<&Metadata>) -> io::Result<bool> {
    let version = |it: &Metadata| (it.ino(), it.mode(), it.len(), it.mtime(), it.mtime_nsec());
    let is_as_found =
        |at: &Path| at.symlink_metadata().ok().as_ref().map(version) == found.map(version);
    if !is_as_found(path) {
        return Ok(false);
    }
    let flags = if found.is_some() { RenameFlags::EXCHANGE } else { RenameFlags::NOREPLACE };
    match renameat_with(CWD, new, CWD, path, flags) {
        Ok(()) if is_as_found(new) => Ok(true),
        Ok(()) => fs::rename(new, path).map(|()| false),
        Err(Errno::EXIST) => Ok(false),
        // NFS has neither flag.
        Err(Errno::INVAL | Errno::NOSYS) => fs::rename(new, path).map(|()| true),
        Err(error) => Err(error.into()),
    }
}

/// Copies the access list and the other extended attributes, as far as this user may.
pub(crate) fn copy_attributes(from: &Path, to: &Path) {
    let mut names = vec![0u8; ATTRIBUTE_BYTES];
    let length = llistxattr(from, &mut names[..]).unwrap_or(0);
    let names = names[..length].split_inclusive(|byte| *byte == 0);
    // A write removes a program's capabilities, too.
    for name in names.flat_map(CStr::from_bytes_with_nul).filter(|it| *it != c"security.capability")
    {
        let mut value = vec![0u8; ATTRIBUTE_BYTES];
        if let Ok(length) = lgetxattr(from, name, &mut value[..]) {
            _ = lsetxattr(to, name, &value[..length], XattrFlags::empty());
        }
    }
}

/// Finds the files that other programs of this machine are writing. They would go on in the replaced file.
pub(crate) struct Writers {
    clock: Clock,
    search_due: Instant,
    /// The entries of `/proc/PID/fd` at the last search, by the paths of their files.
    descriptors: HashMap<PathBuf, Vec<PathBuf>>,
}

impl Writers {
    pub(crate) fn new() -> Writers {
        let clock = Clock::start();
        Writers { clock, search_due: clock.now(), descriptors: HashMap::new() }
    }

    /// Returns true if a file is open for writing. The path is absolute, and has no links.
    pub(crate) fn hold(&mut self, path: &Path) -> bool {
        if self.clock.now() >= self.search_due {
            self.descriptors.clear();
            for descriptor in entries(Path::new("/proc")).flat_map(|it| entries(&it.join("fd"))) {
                if let Ok(file) = descriptor.read_link() {
                    self.descriptors.entry(file).or_default().push(descriptor);
                }
            }
            self.search_due = self.clock.now() + SEARCH_INTERVAL;
        }
        // The mode of such a link is that of the opening.
        let still_writes = |descriptor: &PathBuf| {
            descriptor.symlink_metadata().is_ok_and(|link| link.permissions().mode() & 0o200 != 0)
                && descriptor.read_link().is_ok_and(|file| file == path)
        };
        self.descriptors.get(path).is_some_and(|descriptors| descriptors.iter().any(still_writes))
    }
}

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn of_two_writers_that_have_found_the_same_only_one_replaces_it() {
        let place = tempfile::tempdir().unwrap();
        for round in 0..400 {
            let path = place.path().join(round.to_string());
            if round % 2 == 0 {
                fs::write(&path, "old").unwrap();
            }
            let found = path.symlink_metadata().ok();
            let start = Barrier::new(2);
            let write = |text: &'static str| {
                let new = path.with_extension(text);
                fs::write(&new, text).unwrap();
                start.wait();
                replace(&new, &path, found.as_ref()).unwrap().then_some(text)
            };
            let winners = std::thread::scope(|scope| {
                let other = scope.spawn(|| write("a"));
                Vec::from_iter(write("b").into_iter().chain(other.join().unwrap()))
            });
            assert_eq!(winners, [fs::read_to_string(&path).unwrap()]);
        }
    }
}
