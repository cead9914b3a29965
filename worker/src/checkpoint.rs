//! The request with which a task asks its worker for a checkpoint.
//!
//! The task connects to a socket in its folder, so it needs no key. It sends one byte, and reads one of
//! two words or the reason of a failure. `python/remuda/_on_worker/_checkpoint.py` does the same.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;

use node::descriptors::path_of;
use rustix::fs::{Mode, OFlags};

/// The variable with the path of the socket. It is empty under `remuda debug`, which saves nothing.
pub const VARIABLE: &str = "REMUDA_CHECKPOINT";

pub(crate) const SAVED: &str = "saved";
pub(crate) const NOT_DUE: &str = "not due";

/// A request that may not be due waits this long, so that the times of files tell the earlier writes from
/// later ones. See `Declined` in `runtime/checkpoints/server.rs`.
const SETTLING: std::time::Duration = std::time::Duration::from_millis(25);

/// When a task wants its files saved. The value is the byte of the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum When {
    IfDue = b'd',
    Now = b'n',
}

/// Asks for a checkpoint, and waits until it is recorded or found not to be due.
pub fn request(socket: &Path, when: When) -> io::Result<()> {
    if when == When::IfDue {
        std::thread::sleep(SETTLING);
    }
    let mut stream = by_short_path(socket, |path| UnixStream::connect(path))?;
    let mut reply = String::new();
    stream.write_all(&[when as u8])?;
    stream.read_to_string(&mut reply)?;
    match reply.as_str() {
        SAVED | NOT_DUE => Ok(()),
        "" => Err(io::Error::other("the worker has stopped")),
        _ => Err(io::Error::other(reply)),
    }
}

/// Calls `open` with a path that is short enough for the address of a socket.
pub(crate) fn by_short_path<T>(
    socket: &Path,
    open: impl FnOnce(&Path) -> io::Result<T>,
) -> io::Result<T> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let folder = rustix::fs::open(socket.parent().unwrap_or(socket), flags, Mode::empty())?;
    let short = path_of(&folder);
    open(&short.join(socket.file_name().unwrap_or_default()))
}
