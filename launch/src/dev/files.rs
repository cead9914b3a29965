//! Writes the files of a local cluster's folder, and keeps other users out of it.

use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::Path;

use terminal::failure::{Context, Failure};

/// Replaces a file atomically, so that readers never see a partial file.
pub(super) fn replace(path: &Path, text: &str) -> Result<(), Failure> {
    let new = path.with_extension("new");
    std::fs::write(&new, text)
        .and_then(|()| std::fs::rename(&new, path))
        .context(|| format!("write {}", path.display()))
}

/// Creates a folder that only this user can access, if it is missing. Refuses a link, another
/// user's folder, and a folder whose mode has any of the `forbidden` bits.
pub(super) fn make_private(folder: &Path, forbidden: u32) -> io::Result<()> {
    match std::fs::DirBuilder::new().mode(0o700).create(folder) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    let found = std::fs::symlink_metadata(folder)?;
    let mine = found.uid() == rustix::process::getuid().as_raw();
    if !found.is_dir() || !mine || found.mode() & forbidden != 0 {
        return Err(io::Error::other("it belongs to another user, or others may write to it"));
    }
    Ok(())
}
