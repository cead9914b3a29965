//! Finds a program in the folders of `PATH`.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

pub(crate) use client::reads::look_up;

pub(crate) fn is_executable(path: &Path) -> bool {
    path.is_absolute()
        && path.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
}
