//! Opens the local files that a job names.

use std::fs::{File, Metadata};
use std::path::Path;

use crate::error::{Error, Result};

/// Opens a regular file, following links. `role` is what it is to the job.
pub(crate) fn open_file(role: &str, path: &Path) -> Result<(File, Metadata)> {
    let unreadable = |error| Error::unreadable(role, path, &error);
    // Check the type first, because opening a pipe would block until it has a writer.
    let metadata = std::fs::metadata(path).map_err(unreadable)?;
    if !metadata.is_file() {
        let found = if metadata.is_dir() { "a folder" } else { "not an ordinary file" };
        return Err(Error::invalid(format!("the {role} {} is {found}", path.display())));
    }
    Ok((File::open(path).map_err(unreadable)?, metadata))
}
