//! Notices that a local file changes during its upload, as the target of a running copy does.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use proto::ids::FileId;

use crate::error::ClientError;
use crate::files::source::local_id;

/// The state of a local file before an upload reads it.
#[derive(Debug)]
pub struct FileWatch {
    path: PathBuf,
    /// `None` if the file cannot be found. The upload reports that.
    before: Option<Metadata>,
}

impl FileWatch {
    #[must_use]
    pub fn begin(path: &Path) -> FileWatch {
        FileWatch { path: path.to_owned(), before: path.metadata().ok() }
    }

    /// Fails if the file was written to since, so that `stored` may be only a part of it.
    pub fn check(&self, stored: FileId) -> Result<(), ClientError> {
        if !self.has_changed(stored) {
            return Ok(());
        }
        let why = "it changed during the upload; wait until it is complete, or use a copy. For --workdir, --include sends it as it is";
        Err(ClientError::file("store", &self.path, std::io::Error::other(why)))
    }

    pub(crate) fn has_changed(&self, stored: FileId) -> bool {
        let Some(before) = &self.before else { return false };
        // A file that was removed, or replaced in one step, was whole when it was read.
        let same_file = self.path.metadata().ok().filter(|now| now.ino() == before.ino());
        let Some(now) = same_file else { return false };
        // The time also changes by `touch`, so the content decides then.
        let is_touched = now.modified().ok() != before.modified().ok();
        now.len() != before.len() || (is_touched && local_id(&self.path).ok() != Some(stored))
    }
}
