//! Finds a program in the folders of `PATH`.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use super::error::RunError;

/// Resolves a program, given as a path or as a name to look up in `path`.
pub(super) fn look_up(program: &[u8], path: Option<&OsString>) -> Result<PathBuf, RunError> {
    let name = OsStr::from_bytes(program);
    if program.contains(&b'/') {
        return Ok(name.into());
    }
    let folders = path.map(|path| std::env::split_paths(path).collect::<Vec<PathBuf>>());
    let mut candidates = folders.unwrap_or_default().into_iter().map(|folder| folder.join(name));
    candidates.find(|candidate| is_executable(candidate)).ok_or_else(|| {
        let text = format!(
            "there is no program {name:?} in the PATH of this worker; a program of your own is \
             uploaded with the job where it is given with a slash: ./{}",
            name.display()
        );
        RunError::Unfit(text)
    })
}

pub(super) fn is_executable(path: &Path) -> bool {
    path.is_absolute()
        && path.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
}
