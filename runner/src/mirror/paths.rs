//! What the text of a path means to a run on a cluster.

use std::ffi::OsStr;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{Access, access};

/// Each machine has its own files there.
const KERNEL_FOLDERS: [&str; 3] = ["/dev", "/proc", "/sys"];

/// Returns a path as the user would type it in a folder.
pub(crate) fn typed_from(path: &Path, folder: &Path) -> String {
    let way = node::files::relative(path, folder);
    let way = if way.as_os_str().is_empty() { Path::new(".") } else { &way };
    let is_near = !way.starts_with("../../..");
    node::text::quoted(&if is_near { way } else { path }.to_string_lossy())
}

/// Returns the path by which the user's shell knows the current folder, if that has links.
/// `cd ..` and `basename $PWD` start from it.
pub(crate) fn typed_path_of(folder: &Path) -> Option<PathBuf> {
    let typed = PathBuf::from(std::env::var_os("PWD")?);
    let is_other_path = typed.is_absolute() && typed != folder;
    (is_other_path && typed.canonicalize().is_ok_and(|real| real == folder)).then_some(typed)
}

/// Returns a path without its `.` and `..`, as if it had no links.
pub(crate) fn without_dots(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for part in path.components() {
        match part {
            Component::ParentDir => _ = plain.pop(),
            Component::CurDir => {}
            _ => plain.push(part),
        }
    }
    plain
}

/// Returns true for an absolute path without `..`, whose folders are no links. Workers may name only such paths.
pub(crate) fn is_direct(path: &Path) -> bool {
    let is_real = |folder: &Path| folder.canonicalize().is_ok_and(|real| real == folder);
    // With a last slash or dot, Linux would follow a link.
    let is_tidy = PathBuf::from_iter(path.components()).as_os_str() == path.as_os_str();
    is_tidy
        && path.is_absolute()
        && path.file_name().is_some()
        && path.parent().is_some_and(is_real)
}

pub(crate) fn is_of_kernel(path: &Path) -> bool {
    KERNEL_FOLDERS.iter().any(|folder| path.starts_with(folder)) && !path.starts_with("/dev/shm")
}

/// Returns the file that a shell with this `PATH` starts.
pub(crate) fn program_in(path: &OsStr, name: &str) -> Option<PathBuf> {
    let mut files = std::env::split_paths(path).map(|folder| folder.join(name));
    files.find(|file| is_program(file))
}

pub(crate) fn is_program(file: &Path) -> bool {
    file.is_file() && access(file, Access::EXEC_OK).is_ok()
}
