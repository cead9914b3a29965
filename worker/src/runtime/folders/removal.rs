//! Removes a folder with all that a task left in it.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use node::descriptors::path_of;
use rustix::fs::{AtFlags, CWD, Dir, FileType, Mode, OFlags, fstat, openat, renameat, unlinkat};
use rustix::io::Errno;
use rustix::path::Arg;

/// The mode that gives the owner all permissions and others none.
pub(crate) const PRIVATE: u32 = 0o700;

/// The maximum recursion depth when removing folders. Each level takes two descriptors and some
/// stack, and a task can nest 100,000 folders in a second.
const DEPTH: usize = 64;

/// The maximum number of deeper folders that are moved up. It is enough for anything that a task
/// left, and it ends the removal if a process keeps creating more.
const MOVED: u64 = 1 << 20;

/// Removes a folder and its contents without following links.
///
/// This works at any depth, after a task has removed permissions, and while a process that outlived
/// its task changes the folders.
pub(crate) fn remove_folder(path: &Path) -> io::Result<()> {
    let root = open_folder(CWD, path)?;
    let mut moved = 0;
    loop {
        let moved_before = moved;
        clear(&root, &root, DEPTH, &mut moved)?;
        match fs::remove_dir(path) {
            Err(error)
                if error.kind() == ErrorKind::DirectoryNotEmpty
                    && moved > moved_before
                    && moved < MOVED => {}
            removed => return removed,
        }
    }
}

/// Removes the entries of a folder that `is_kept` does not accept. Very deep ones may stay.
pub(crate) fn clear_except(folder: &OwnedFd, is_kept: &dyn Fn(&[u8]) -> bool) -> io::Result<()> {
    clear_some(folder, folder, DEPTH, &mut 0, is_kept)
}

/// Removes the contents of a folder. Moves folders deeper than `depth` up to `root` and counts them
/// in `moved`.
pub(crate) fn clear(
    folder: &OwnedFd,
    root: &OwnedFd,
    depth: usize,
    moved: &mut u64,
) -> io::Result<()> {
    clear_some(folder, root, depth, moved, &|_| false)
}

fn clear_some(
    folder: &OwnedFd,
    root: &OwnedFd,
    depth: usize,
    moved: &mut u64,
    is_kept: &dyn Fn(&[u8]) -> bool,
) -> io::Result<()> {
    let list = openat(folder, ".", OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    for entry in Dir::read_from(&list)? {
        let entry = entry?;
        let name = entry.file_name();
        if matches!(name.to_bytes(), b"." | b"..") || is_kept(name.to_bytes()) {
            continue;
        }
        let flags = match entry.file_type() {
            FileType::Directory => AtFlags::REMOVEDIR,
            _ => AtFlags::empty(),
        };
        match unlinkat(folder, name, flags) {
            Ok(()) | Err(Errno::NOENT) => continue,
            Err(Errno::NOTEMPTY | Errno::EXIST | Errno::ISDIR) => {}
            Err(error) => return Err(error.into()),
        }
        let inner = open_folder(folder, name)?;
        if depth == 0 {
            *moved += 1;
            renameat(folder, name, root, format!("{moved}.moved"))?;
        } else {
            clear(&inner, root, depth - 1, moved)?;
            unlinkat(folder, name, AtFlags::REMOVEDIR)?;
        }
    }
    Ok(())
}

/// Opens a folder for removal, and gives its owner all permissions.
pub(crate) fn open_folder(above: impl AsFd, name: impl Arg) -> io::Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let folder = openat(above, name, flags, Mode::empty())?;
    if fstat(&folder)?.st_mode & PRIVATE != PRIVATE {
        // Refer to the open folder, because its path may lead elsewhere by now.
        let path = path_of(&folder);
        fs::set_permissions(path, Permissions::from_mode(PRIVATE))?;
    }
    Ok(folder)
}
