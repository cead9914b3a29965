//! Tells the user of a task that has failed on a write to its inputs how to allow that.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt;

use memchr::memmem;

use crate::runtime::folders::folder::TaskFolder;

/// The end of standard error that is searched.
const SEARCHED_BYTES: u64 = 4 << 10;

/// What a program prints for a write, a hard link and a move. The kernel refuses them without telling the worker.
const OF_MOUNTS: [&str; 3] = ["Read-only file system", "cross-device link", "resource busy"];

/// What it prints where only their modes protect the inputs.
const OF_MODES: &str = "Permission denied";

const ADVICE: &str = "inputs are read-only: write results into the working folder. If the task must change \
    its inputs, or link or write beside them, use --writable-inputs; those changes are not kept";

/// Adds the advice to the standard error of a failed task, if that ends with such an error.
pub(crate) fn explain(folder: &mut TaskFolder, has_only_modes: bool) {
    let Ok(ending) = end_of_stderr(folder) else { return };
    let has = |error: &str| memmem::find(&ending, error.as_bytes()).is_some();
    if OF_MOUNTS.into_iter().any(has) || has_only_modes && has(OF_MODES) {
        folder.explain(ADVICE);
    }
}

fn end_of_stderr(folder: &TaskFolder) -> io::Result<Vec<u8>> {
    // The task may have put something else in its place.
    let flags = libc::O_NONBLOCK | libc::O_NOFOLLOW;
    let mut file = File::options().read(true).custom_flags(flags).open(folder.stderr())?;
    file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(SEARCHED_BYTES)))?;
    let mut ending = Vec::new();
    file.take(SEARCHED_BYTES).read_to_end(&mut ending)?;
    Ok(ending)
}
