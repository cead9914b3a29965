//! The mounts with which one task's inputs appear at their places, without a copy. They need root.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use mount::Overlay;
use rustix::fs::{StatVfsMountFlags, statvfs};

use super::copy::make_folder;
use crate::inputs::read_only;

/// Dropping this value unmounts all.
#[derive(Debug, Default)]
pub(crate) struct InputMounts(Vec<Overlay>);

impl InputMounts {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Makes a folder read-only, also for root.
    pub(crate) fn protect(&mut self, folder: &Path) -> io::Result<()> {
        self.bind(folder, folder)?;
        Ok(read_only::remount(folder)?)
    }

    /// Shows an input at a path that [`make_mount_point`] has prepared.
    pub(crate) fn bind(&mut self, input: &Path, at: &Path) -> io::Result<()> {
        self.0.push(Overlay::bind(input, at)?);
        Ok(())
    }

    /// Shows a folder of a mount at the new path `at`. Returns false if that path is still free.
    pub(crate) fn show_folder(&mut self, input: &Path, at: &Path) -> io::Result<bool> {
        if !is_folder(input) {
            return Ok(false);
        }
        make_folder(at)?;
        // A mount would end the hard links that a task can make from its own disk.
        let is_shown = !is_on_disk_of(input, at)? && self.bind(input, at).is_ok();
        if !is_shown {
            fs::remove_dir(at)?;
        }
        Ok(is_shown)
    }
}

impl Drop for InputMounts {
    fn drop(&mut self) {
        // A later mount may lie on an earlier one.
        while self.0.pop().is_some() {}
    }
}

pub(crate) fn make_mount_point(input: &Path, at: &Path) -> io::Result<()> {
    if is_folder(input) { fs::create_dir(at) } else { File::create_new(at).map(drop) }
}

/// Never follows a user's link: the worker may have more privileges than the task.
fn is_folder(input: &Path) -> bool {
    input.symlink_metadata().is_ok_and(|found| found.is_dir())
}

/// Returns true if hard links can lead from an input to a folder. A read-only mount lies apart.
fn is_on_disk_of(input: &Path, folder: &Path) -> io::Result<bool> {
    Ok(input.metadata()?.dev() == folder.metadata()?.dev()
        && !statvfs(input)?.f_flag.contains(StatVfsMountFlags::RDONLY))
}
