//! Opens what a task has left, and follows none of its links.

use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::{CWD, Mode, OFlags, openat};

/// Opens a path below a folder without following links and without blocking on a pipe.
pub(crate) fn open_inside(root: BorrowedFd<'_>, path: &[u8], flags: OFlags) -> io::Result<OwnedFd> {
    let mut above: Option<OwnedFd> = None;
    let mut names = path.split(|&byte| byte == b'/').peekable();
    let always = OFlags::NOFOLLOW | OFlags::CLOEXEC | OFlags::NONBLOCK | OFlags::NOCTTY;
    loop {
        let folder = above.as_ref().map_or(root, AsFd::as_fd);
        let name = match names.next() {
            None | Some(b"") => &b"."[..],
            Some(name) => name,
        };
        let name = OsStr::from_bytes(name);
        if names.peek().is_none() {
            return Ok(openat(folder, name, flags | OFlags::RDONLY | always, Mode::empty())?);
        }
        let way = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        above = Some(openat(folder, name, way, Mode::empty())?);
    }
}

/// Opens a folder that no task can replace.
pub(crate) fn open_root(path: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::DIRECTORY | OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(openat(CWD, path, flags, Mode::empty())?)
}
