//! The mounts with which one task's inputs look like files of its own, without a copy.
//!
//! They need a worker that runs as root. Other workers leave the inputs as they are.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use mount::Overlay;
use rustix::fs::{StatVfsMountFlags, statvfs};

use super::copy::{OWN_FOLDER, make_folder};

/// Dropping this value unmounts all.
#[derive(Debug, Default)]
pub(super) struct InputMounts(Vec<Overlay>);

impl InputMounts {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Lays a private, writable layer over a file or folder, in the new folder `own`. Returns the
    /// input's path in it, which has the same last part.
    pub(super) fn make_writable(&mut self, input: &Path, own: &Path) -> io::Result<PathBuf> {
        let (Some(around), Some(name)) = (input.parent(), input.file_name()) else {
            return Ok(input.to_owned());
        };
        let [upper, work, merged] = ["upper", "work", "merged"].map(|name| own.join(name));
        for folder in [own, &upper, &work, &merged] {
            DirBuilder::new().mode(OWN_FOLDER).create(folder)?;
        }
        let is_mounted = self.add(Overlay::mount(around, &upper, &work, &merged));
        Ok(if is_mounted { merged.join(name) } else { input.to_owned() })
    }

    /// Shows a folder of a mount at the new path `at`. Returns false if that path is still free.
    pub(super) fn show_folder(&mut self, input: &Path, at: &Path) -> io::Result<bool> {
        if !is_folder(input) {
            return Ok(false);
        }
        make_folder(at)?;
        // A mount would end the hard links that a task can make from its own disk.
        let is_shown = !is_on_disk_of(input, at)? && self.add(Overlay::bind(input, at));
        if !is_shown {
            fs::remove_dir(at)?;
        }
        Ok(is_shown)
    }

    /// Works like [`InputMounts::show_folder`] for a file.
    pub(super) fn show_file(&mut self, input: &Path, at: &Path) -> io::Result<bool> {
        if !input.symlink_metadata()?.is_file() {
            return Ok(false);
        }
        File::create_new(at)?;
        let is_shown = !is_on_disk_of(input, at)? && self.add(Overlay::bind(input, at));
        if !is_shown {
            fs::remove_file(at)?;
        }
        Ok(is_shown)
    }

    fn add(&mut self, mounted: io::Result<Overlay>) -> bool {
        let added = mounted.map(|mount| self.0.push(mount));
        added
            .inspect_err(|error| tracing::debug!(%error, "an input gets no mount of its own"))
            .is_ok()
    }
}

/// Never follows a user's link: the worker may have more privileges than the task.
pub(super) fn is_folder(input: &Path) -> bool {
    input.symlink_metadata().is_ok_and(|found| found.is_dir())
}

/// Returns true if hard links can lead from an input to a folder. A read-only mount lies apart.
fn is_on_disk_of(input: &Path, folder: &Path) -> io::Result<bool> {
    Ok(input.metadata()?.dev() == folder.metadata()?.dev()
        && !statvfs(input)?.f_flag.contains(StatVfsMountFlags::RDONLY))
}
