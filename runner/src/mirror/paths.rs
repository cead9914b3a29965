//! What the text of a path means to a run on a cluster.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{Access, access};

/// Each machine has its own files there.
const KERNEL_FOLDERS: [&str; 3] = ["/dev", "/proc", "/sys"];

/// Returns the way from a folder to a path. It begins with a dot, so that it is no flag.
pub(crate) fn relative(path: &Path, folder: &Path) -> PathBuf {
    let way = node::files::relative(path, folder);
    if way.starts_with("..") { way } else { Path::new(".").join(way) }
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

pub(crate) fn is_hidden(name: &OsStr) -> bool {
    name.as_bytes().starts_with(b".") && name != "." && name != ".."
}

/// Returns true if a link to this target means the worker's own file, as that of a venv to its Python.
pub(crate) fn is_of_worker(target: &Path) -> bool {
    is_of_kernel(target)
        || ["/usr", "/bin", "/lib", "/etc"].iter().any(|folder| target.starts_with(folder))
}

pub(crate) fn is_of_kernel(path: &Path) -> bool {
    KERNEL_FOLDERS.iter().any(|folder| path.starts_with(folder)) && !path.starts_with("/dev/shm")
}

/// Returns the file that a shell with this `PATH` starts.
pub(crate) fn program_in(path: &OsStr, name: &str) -> Option<PathBuf> {
    let mut files = std::env::split_paths(path).map(|folder| folder.join(name));
    files.find(|file| file.is_file() && access(file, Access::EXEC_OK).is_ok())
}
