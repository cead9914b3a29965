//! Mounts an image as EROFS and explains the errors.
//!
//! This uses `fsopen` (Linux 5.2) instead of `mount(2)`. Options are passed one by one, so a path
//! may contain commas, and the device number is known before the mount becomes visible.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use parking_lot::Mutex;
use rustix::fd::AsFd;
use rustix::fs::CWD;
use rustix::io::Errno;
use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, MoveMountFlags, fsconfig_create,
    fsconfig_set_string, fsmount, fsopen, move_mount,
};

use crate::mounting;

/// The kernel's name for the file system type.
const KIND: &str = "erofs";

/// The kernel's read-ahead in a tree, in KiB.
///
/// The kernel also caches data in pieces of this size and finds a few large ones faster. Random
/// reads of a cached file are a quarter faster than with the default of 128 (`remuda bench files`).
/// Larger values gain nothing.
const READ_AHEAD_KIB: u32 = 1_024;

/// Serializes mounts, because only timing shows which read-ahead setting belongs to which mount.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// The kernel's error for an image that it did not mount.
#[derive(Debug, thiserror::Error)]
#[error("mount an image as EROFS: {}", reason(self.0))]
pub(crate) struct Refused(Errno);

/// Explains a mount error and what the mount would require.
fn reason(errno: Errno) -> String {
    let known = match errno {
        Errno::PERM | Errno::ACCESS => {
            "this process may not mount file systems (it takes CAP_SYS_ADMIN, outside of a user \
             namespace)"
        }
        Errno::NODEV => "this kernel has no EROFS (CONFIG_EROFS_FS; modprobe erofs)",
        Errno::NOTBLK => {
            "this kernel mounts EROFS from disks only (it takes Linux 6.12 with \
             CONFIG_EROFS_FS_BACKED_BY_FILE)"
        }
        Errno::NOSYS => "this kernel is older than Linux 5.2",
        Errno::INVAL => "this kernel does not know images of this kind",
        _ => return io::Error::from(errno).to_string(),
    };
    known.to_owned()
}

/// Mounts an image at a folder and returns the mount's device number.
///
/// Another thread must serve the image, because the kernel reads its first block during this call.
pub(crate) fn mount(image: &Path, big: Option<&Path>, at: &Path) -> Result<(u32, u32), Refused> {
    let mounted = || {
        let context = fsopen(KIND, FsOpenFlags::FSOPEN_CLOEXEC)?;
        fsconfig_set_string(context.as_fd(), "source", image)?;
        if let Some(big) = big {
            fsconfig_set_string(context.as_fd(), "device", big)?;
        }
        let one = ONE_AT_A_TIME.lock();
        let others = read_aheads();
        fsconfig_create(context.as_fd())?;
        for new in read_aheads().difference(&others) {
            mounting::set_read_ahead(new, READ_AHEAD_KIB);
        }
        drop(one);
        let attributes = MountAttrFlags::MOUNT_ATTR_RDONLY
            | MountAttrFlags::MOUNT_ATTR_NOSUID
            | MountAttrFlags::MOUNT_ATTR_NODEV;
        let tree = fsmount(context.as_fd(), FsMountFlags::FSMOUNT_CLOEXEC, attributes)?;
        let device = rustix::fs::fstat(&tree)?.st_dev;
        move_mount(tree.as_fd(), "", CWD, at, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?;
        Ok((rustix::fs::major(device), rustix::fs::minor(device)))
    };
    mounted().map_err(Refused)
}

/// Returns the names of the read-ahead settings of all mounted images, which the kernel numbers in
/// mount order.
///
/// The new names may include an image that another process mounts concurrently. Changing its
/// read-ahead is harmless.
fn read_aheads() -> BTreeSet<String> {
    let all = fs::read_dir("/sys/class/bdi").into_iter().flatten().flatten();
    let names = all.filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| name.starts_with(KIND)).collect()
}

/// Unmounts all images that a dead process left directly below `folder`.
pub(crate) fn unmount_all(folder: &Path) {
    let stale: Vec<PathBuf> =
        mounting::list_of_kind(KIND).into_iter().filter(|at| at.parent() == Some(folder)).collect();
    for at in stale {
        tracing::info!(at = %at.display(), "an image that a dead process left is taken away");
        if let Err(error) = mounting::unmount(&at) {
            tracing::warn!(at = %at.display(), error = %error, "a mount stays behind");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_expected_error_names_the_missing_requirement() {
        for (errno, said) in [
            (Errno::PERM, "CAP_SYS_ADMIN"),
            (Errno::NODEV, "CONFIG_EROFS_FS"),
            (Errno::NOTBLK, "6.12"),
            (Errno::NOSYS, "5.2"),
            (Errno::NOMEM, "memory"),
        ] {
            let text = Refused(errno).to_string();
            assert!(text.starts_with("mount an image") && text.contains(said), "{text}");
        }
    }
}
