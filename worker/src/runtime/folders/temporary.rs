//! Provides the folders that tasks get as `$TMPDIR`.
//!
//! Their paths are short, because the path of a Unix socket is limited to 107 bytes.

use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use proto::digest::Digest;
use proto::status::BlockKind;

use crate::runtime::remove_folder;

/// The longest path that leaves room for a number and a socket of Python's multiprocessing.
const SHORT_BYTES: usize = 56;

/// The folder `t` in a worker's data folder.
#[derive(Debug)]
pub(crate) struct TemporaryFolders {
    path: PathBuf,
    /// A link in `/tmp` to the folder, if `path` is too long.
    link: Option<PathBuf>,
    last_number: AtomicU64,
}

impl TemporaryFolders {
    /// Creates or empties the folder. `data` must be absolute.
    pub(crate) fn open(data: &Path) -> io::Result<TemporaryFolders> {
        let path = data.join("t");
        if path.exists()
            && let Err(error) = remove_folder(&path)
        {
            tracing::warn!(%error, "cannot remove the temporary files of earlier tasks");
        }
        fs::create_dir_all(&path)?;
        let link = (path.as_os_str().len() > SHORT_BYTES).then(|| link_to(&path)).flatten();
        Ok(TemporaryFolders { path, link, last_number: AtomicU64::new(0) })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn link(&self) -> Option<&Path> {
        self.link.as_deref()
    }

    /// Returns an unused path and its short form.
    pub(crate) fn next(&self) -> (PathBuf, PathBuf) {
        let number = self.last_number.fetch_add(1, Ordering::Relaxed).to_string();
        (self.path.join(&number), self.link.as_ref().unwrap_or(&self.path).join(number))
    }
}

impl Drop for TemporaryFolders {
    fn drop(&mut self) {
        // If this fails, the next start reuses the link.
        let _ = self.link.as_ref().map(fs::remove_file);
    }
}

/// Creates a link to `path` in `/tmp`. Returns `None` if another user has taken the name or `/tmp`
/// is not writable.
fn link_to(path: &Path) -> Option<PathBuf> {
    let digest = Digest::of(BlockKind::Content, path.as_os_str().as_bytes()).file_id();
    let link = PathBuf::from(format!("/tmp/remuda-t{:012x}", digest.0 >> 80));
    // The link may exist from an earlier start.
    let _ = symlink(path, &link);
    let is_own = fs::symlink_metadata(&link).ok()?.uid() == rustix::process::geteuid().as_raw();
    (is_own && fs::read_link(&link).ok()? == path).then_some(link)
}
