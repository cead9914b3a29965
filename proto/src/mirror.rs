//! What a worker tells `remuda run` about a task's changes to the mirror of its user's folder.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::tree::ModificationTime;

/// The name of the output that holds a [`MirrorReport`]. A task that changes nothing lacks it.
pub const REPORT_OUTPUT: &str = ".changes";

/// The file in the root of a mirror that lists what the user's machine has in its folders, but has not sent.
/// Each path is given from the root, and ends with a NUL byte.
pub const UNSENT_LIST: &str = ".remuda-unsent";

/// The largest such file.
pub const UNSENT_LIST_BYTES: u64 = 16 << 20;

/// The column of a range's job with the folders that were sent only in part. A task that lists one is reported.
pub const PARTIAL_FOLDERS_COLUMN: &str = "partial_folders";

/// Real, absolute paths of such folders, each with the number of listings that the task's command explains.
pub type PartialFolders = BTreeMap<PathBuf, usize>;

/// Returns a value of that column. Each path ends with `/.`, and is repeated for each such listing.
#[must_use]
pub fn column_of(folders: &PartialFolders) -> Vec<u8> {
    let text = |(path, listing_count): (&PathBuf, &usize)| {
        [path.as_os_str().as_bytes(), b"/."].concat().repeat(1 + listing_count)
    };
    folders.iter().flat_map(text).collect()
}

/// Reads a value of that column.
#[must_use]
pub fn partial_folders(column: &[u8]) -> PartialFolders {
    let parts = Vec::from_iter(column.split(|byte| *byte == b'/').map(OsStr::from_bytes));
    let mut folders = PartialFolders::new();
    for path in
        parts.split_inclusive(|part| *part == ".").filter(|path| path.ends_with(&[".".as_ref()]))
    {
        let path = Path::new("/").join(PathBuf::from_iter(path)).components().collect();
        folders.entry(path).and_modify(|listing_count| *listing_count += 1).or_default();
    }
    folders
}

/// The permissions that each folder gains in a worker's copy of a mirror, which is searched for changes.
pub const ADDED_FOLDER_MODE: u16 = 0o500;

/// What the other outputs do not show of a task. Paths have the form of their names.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorReport {
    pub deleted: Vec<Vec<u8>>,
    /// The times of all that the task has written. Programs such as make compare them.
    pub times: BTreeMap<Vec<u8>, ModificationTime>,
    /// The folders that are new, or whose mode may have changed. It includes the setgid and sticky bits.
    pub folder_modes: BTreeMap<Vec<u8>, u16>,
    /// The other folders whose time has changed, with that time if the task has chosen it.
    pub folder_times: BTreeMap<Vec<u8>, Option<ModificationTime>>,
    /// The files with a setuid or setgid bit, which outputs cannot have.
    pub set_id_files: BTreeSet<Vec<u8>>,
    /// The files and folders that the task has given to another user, and those with only another group.
    pub with_other_user: BTreeSet<Vec<u8>>,
    pub with_other_group: BTreeSet<Vec<u8>>,
    /// The files, or `stdout`, that contain the mirror's path on the worker.
    pub with_worker_path: BTreeSet<Vec<u8>>,
    /// Those that contain the way from the task's folder up to the root, with which an absolute item begins.
    pub with_way_to_root: BTreeSet<Vec<u8>>,
    /// The paths of [`UNSENT_LIST`] that the task has looked for, or made. They begin at the root, as do the next.
    pub looked_for: BTreeSet<Vec<u8>>,
    /// The [`PartialFolders`] that it has listed.
    pub listed: BTreeSet<Vec<u8>>,
    /// True if it has written as root, whom a read-only folder does not stop.
    pub has_written_as_root: bool,
    /// True if the worker's Linux has not told what the task has looked for.
    pub has_unseen_lookups: bool,
}

impl MirrorReport {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        postcard::to_stdvec(self).expect("a report has an encoding")
    }

    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<MirrorReport> {
        postcard::from_bytes(bytes).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_column_holds_any_real_paths() {
        let folders = [("/a b/.c", 0), ("/", 2), ("/d\n/..e", 1)];
        let folders = PartialFolders::from(folders.map(|(path, count)| (path.into(), count)));
        assert_eq!(partial_folders(&column_of(&folders)), folders);
        assert_eq!(partial_folders(b""), PartialFolders::new());
    }
}
