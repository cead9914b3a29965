//! Makes a folder writable with an overlayfs layer, in which only changes take space. Also shows a
//! folder at a second place.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use node::descriptors::path_of;
use rustix::fd::AsFd;
use rustix::fs::CWD;
use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, MoveMountFlags, OpenTreeFlags, fsconfig_create,
    fsconfig_set_flag, fsconfig_set_string, fsmount, fsopen, move_mount, open_tree,
};

use crate::mounting::{self, Identity};

/// The kernel's name for the file system type.
const KIND: &str = "overlay";

/// A mounted overlay. Dropping it unmounts it; the changes stay in its upper folder.
#[derive(Debug)]
pub struct Overlay {
    at: PathBuf,
    identity: Identity,
}

impl Overlay {
    /// Mounts an overlay of `lower` at `at`, with changes stored in `upper`. `work` is an empty
    /// folder for the kernel on the same disk as `upper`.
    ///
    /// # Errors
    /// Fails if the kernel refuses. It requires `CAP_SYS_ADMIN` and Linux 6.8.
    pub fn mount(lower: &Path, upper: &Path, work: &Path, at: &Path) -> io::Result<Overlay> {
        // With these, folders can be renamed, and a new name or mode copies no content. A user
        // namespace may not have them.
        let tree = Overlay::create(lower, upper, work, &["redirect_dir", "metacopy"])
            .or_else(|_| Overlay::create(lower, upper, work, &[]))?;
        Overlay::attach(&tree, at)
    }

    fn create(lower: &Path, upper: &Path, work: &Path, features: &[&str]) -> io::Result<OwnedFd> {
        let context = fsopen(KIND, FsOpenFlags::FSOPEN_CLOEXEC)?;
        let mut open = Vec::new();
        for (option, folder) in [("lowerdir+", lower), ("upperdir", upper), ("workdir", work)] {
            let folder = open_folder(folder)?;
            // Pass a descriptor's path: options have a length limit and escapes, which real paths
            // could violate.
            let path = path_of(&folder);
            fsconfig_set_string(context.as_fd(), option, path)?;
            open.push(folder);
        }
        for feature in features {
            fsconfig_set_string(context.as_fd(), *feature, "on")?;
        }
        // The changes die with their task, so they need no sync. A kernel that refuses this is only slower.
        let _ = fsconfig_set_flag(context.as_fd(), "volatile");
        fsconfig_create(context.as_fd())?;
        let attributes = MountAttrFlags::MOUNT_ATTR_NOSUID | MountAttrFlags::MOUNT_ATTR_NODEV;
        Ok(fsmount(context.as_fd(), FsMountFlags::FSMOUNT_CLOEXEC, attributes)?)
    }

    /// Shows a folder or a file at `at` too, without a layer of its own.
    ///
    /// # Errors
    /// Fails if the kernel refuses. It requires `CAP_SYS_ADMIN`.
    pub fn bind(original: &Path, at: &Path) -> io::Result<Overlay> {
        let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
        Overlay::attach(&open_tree(CWD, original, flags)?, at)
    }

    fn attach(tree: &OwnedFd, at: &Path) -> io::Result<Overlay> {
        let identity = Identity::of(tree, Path::new(""))?;
        move_mount(tree.as_fd(), "", CWD, at, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?;
        Ok(Overlay { at: at.to_owned(), identity })
    }
}

impl Drop for Overlay {
    fn drop(&mut self) {
        if Identity::of(CWD, &self.at).is_ok_and(|found| found == self.identity) {
            mounting::unmount_or_warn(&self.at);
        }
    }
}

fn open_folder(folder: &Path) -> io::Result<File> {
    let flags = libc::O_PATH | libc::O_DIRECTORY;
    OpenOptions::new().read(true).custom_flags(flags).open(folder)
}

/// Unmounts all that a dead process left anywhere below `folder`, which must be canonical.
pub fn clean_overlays(folder: &Path) {
    for at in mounting::list_below(folder) {
        if let Err(error) = mounting::unmount(&at) {
            let error = node::log::chain(&error);
            tracing::warn!(error, "a layer over inputs stays mounted");
        }
    }
}
