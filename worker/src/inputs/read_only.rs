//! Protects the fetched results that the tasks of a job share. Modes do not stop a task of root.

use std::path::Path;

use rustix::fs::statvfs;
use rustix::mount::{MountFlags, UnmountFlags, mount_bind, mount_remount, unmount};

/// The name of the protected folder in the folder of a job's inputs.
pub(super) const RESULTS: &str = "results";

/// Mounts a folder read-only over itself. Returns false if this process may not.
pub(super) fn bind(folder: &Path) -> bool {
    let bound = mount_bind(folder, folder).and_then(|()| statvfs(folder)).and_then(|disk| {
        // A user namespace may not drop these flags.
        let kept = MountFlags::from_bits_truncate(disk.f_flag.bits() as u32)
            & (MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC);
        mount_remount(folder, kept | MountFlags::BIND | MountFlags::RDONLY, "")
    });
    bound.is_ok()
}

/// Removes these mounts for the jobs whose folders are `depth` levels below `folder`.
pub(super) fn unbind(folder: &Path, depth: u8) {
    if depth == 0 {
        // Most jobs have no such mount.
        let _ = unmount(folder.join(RESULTS), UnmountFlags::DETACH | UnmountFlags::NOFOLLOW);
        return;
    }
    std::fs::read_dir(folder)
        .into_iter()
        .flatten()
        .flatten()
        .for_each(|it| unbind(&it.path(), depth - 1));
}
