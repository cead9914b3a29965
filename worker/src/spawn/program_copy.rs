//! Gives tasks a copy of `remuda` if their user cannot run the worker's, such as one below `/root`.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use super::TaskUser;

/// The folder of the copy, in the data folder.
const FOLDER: &str = "program-copy";

/// Removes the copy of an earlier start. If `user` needs one, makes it and returns its folder.
pub(crate) fn provide(data: &Path, user: Option<TaskUser>) -> io::Result<Option<PathBuf>> {
    let folder = data.canonicalize()?.join(FOLDER);
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    let original = std::env::current_exe()?;
    if user.is_none_or(|user| matches!(user.closed(&original), Ok(None))) {
        return Ok(None);
    }
    let copy = folder.join("remuda");
    fs::create_dir(&folder)?;
    // A partial copy must not keep a disk full.
    fs::copy("/proc/self/exe", &copy).inspect_err(|_| _ = fs::remove_file(&copy))?;
    for path in [&folder, &copy] {
        fs::set_permissions(path, Permissions::from_mode(0o755))?;
    }
    Ok(Some(folder))
}
