//! Protects fetched inputs with a read-only mount. Modes do not stop a task of root.

use std::path::Path;

use rustix::fs::statvfs;
use rustix::io::Result;
use rustix::mount::{MountFlags, UnmountFlags, mount_bind, mount_remount, unmount};

/// The protected folders in that of a job: the inputs that all tasks share, and the results of other jobs.
pub(super) const COMMON: &str = "inputs";
pub(super) const RESULTS: &str = "results";

/// Returns true if this process may mount. It tries that on an empty folder.
pub(super) fn can_bind(folder: &Path) -> bool {
    let is_bound = bind(folder);
    let _ = detach(folder);
    is_bound
}

/// Mounts a folder read-only over itself. Returns false if this process may not.
pub(super) fn bind(folder: &Path) -> bool {
    mount_bind(folder, folder).and_then(|()| remount(folder)).is_ok()
}

/// Makes a second mount of a folder read-only.
pub(crate) fn remount(at: &Path) -> Result<()> {
    // A user namespace may not drop these flags.
    let kept = MountFlags::from_bits_truncate(statvfs(at)?.f_flag.bits() as u32)
        & (MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC);
    mount_remount(at, kept | MountFlags::BIND | MountFlags::RDONLY, "")
}

fn detach(at: &Path) -> Result<()> {
    unmount(at, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW)
}

/// Removes these mounts for the jobs whose folders are `depth` levels below `folder`.
pub(super) fn unbind(folder: &Path, depth: u8) {
    if depth == 0 {
        for name in [COMMON, RESULTS] {
            // Most jobs have no such mount.
            let _ = detach(&folder.join(name));
        }
        return;
    }
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        unbind(&entry.path(), depth - 1);
    }
}
