//! Lists what the folder of `--workdir` lacks, so that workers can fail the tasks that use it.

use std::collections::VecDeque;
use std::fs;
use std::path::{Path, PathBuf};

/// Each name costs each task a few system calls. This many are enough for the `HEAD` of `.git`, and for
/// `.config/program/settings`.
const NAMES_PER_ENTRY: usize = 12;

/// Beyond this size, no name from inside a folder is listed, and beyond twice as much none at all.
const BYTES: usize = 8 << 10;

/// Returns [`proto::description::Options::left_out`] for these entries of a folder.
pub(super) fn names_of(folder: &Path, mut entries: Vec<PathBuf>) -> Vec<Vec<u8>> {
    let has = |entry: &Path, name: &str| folder.join(entry).join(name).exists();
    // A program makes its cache again.
    entries.retain(|entry| !has(entry, "CACHEDIR.TAG") || has(entry, "pyvenv.cfg"));
    entries.sort();
    let mut names = Vec::new();
    let mut byte_count = 0;
    for entry in entries {
        let mut open = VecDeque::from([entry]);
        for _ in 0..if byte_count < BYTES { NAMES_PER_ENTRY } else { 1 } {
            let Some(path) = open.pop_front() else { break };
            let inner = fs::read_dir(folder.join(&path));
            let name = if inner.is_ok() { path.join("") } else { path.clone() };
            byte_count += name.as_os_str().len();
            names.extend(
                (byte_count <= 2 * BYTES).then(|| name.into_os_string().into_encoded_bytes()),
            );
            let inner = inner.into_iter().flatten().flatten().take(1_000);
            let mut inner = Vec::from_iter(inner.map(|it| path.join(it.file_name())));
            inner.sort();
            open.extend(inner);
        }
    }
    names
}
