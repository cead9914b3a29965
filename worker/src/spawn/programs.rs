//! Finds a program in the folders of `PATH`.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// Resolves a program, given as a path or as a name to look up in `path`.
pub(crate) fn look_up(program: &[u8], path: Option<&OsStr>) -> Option<PathBuf> {
    let name = OsStr::from_bytes(program);
    if program.contains(&b'/') {
        return Some(name.into());
    }
    std::env::split_paths(path?).map(|folder| folder.join(name)).find(|it| is_executable(it))
}

pub(crate) fn is_executable(path: &Path) -> bool {
    path.is_absolute()
        && path.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
}
