//! Guards a file, and what it has besides its content, when a task's version takes its place.

use std::collections::HashMap;
use std::ffi::CStr;
use std::fs::{self, Metadata};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use node::clock::Clock;
use proto::time::{Duration, Instant};
use rustix::fs::{XattrFlags, lgetxattr, llistxattr, lsetxattr};

/// The most that Linux allows for the list of a file's extended attributes, and for each value.
const ATTRIBUTE_BYTES: usize = 64 << 10;

/// The pause between two searches for open files, each of which reads much of `/proc`.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// Returns true for the file into which this process prints.
pub(crate) fn is_own_stream(found: &Metadata) -> bool {
    [rustix::stdio::stdout(), rustix::stdio::stderr()]
        .into_iter()
        .flat_map(rustix::fs::fstat)
        .any(|stream| stream.st_ino == found.ino() && stream.st_dev == found.dev())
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
