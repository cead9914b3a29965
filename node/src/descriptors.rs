//! Raises a daemon's limit on open file descriptors and remembers the original limit for child
//! processes. Also gives descriptors a path.

use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::sync::OnceLock;

use rustix::io;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The cap on the raised limit, more than any daemon needs. Some systems allow a thousand times as
/// many, and programs that iterate over all possible descriptors then take seconds.
const MOST: u64 = 1 << 20;

/// Returns a path to an open file, whose own path may lead elsewhere by now.
pub fn path_of(file: &impl AsRawFd) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// The soft limit that this process was started with.
static ORIGINAL: OnceLock<Option<u64>> = OnceLock::new();

/// Returns the limit that [`raise`] sets, here or in a child process.
#[must_use]
pub fn ceiling() -> u64 {
    getrlimit(Resource::Nofile).maximum.unwrap_or(MOST).min(MOST)
}

/// Raises the soft limit to the hard limit.
///
/// Most systems keep the soft limit low for old programs that use `select`. Child processes should
/// keep that low limit; see [`original`].
///
/// # Errors
/// Any OS error. The limit is then unchanged.
pub fn raise() -> io::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    ORIGINAL.get_or_init(|| limit.current);
    let wanted = ceiling();
    match limit.current {
        Some(current) if current < wanted => {
            setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), ..limit })
        }
        _ => Ok(()),
    }
}

/// Returns the soft limit that this process started with, or `None` if it was unlimited or
/// [`raise`] was not called.
#[must_use]
pub fn original() -> Option<u64> {
    ORIGINAL.get().copied().flatten()
}

/// Returns the number of descriptors that this process may open now.
#[must_use]
pub fn limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(MOST)
}

/// Sets this process's soft limit to `soft_limit`.
pub fn lower(soft_limit: u64) -> io::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: Some(soft_limit), ..limit })
}
