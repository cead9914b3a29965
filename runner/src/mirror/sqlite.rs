//! Finds the files that make up an SQLite database.
//!
//! Its logs are part of it. Without them it shows other rows, and with those of another version it is damaged.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

const LOG_ENDINGS: [&str; 2] = ["-wal", "-journal"];

/// SQLite builds this index of a log again when it opens the database.
const INDEX_ENDING: &str = "-shm";

pub(crate) fn is_database(path: &Path) -> bool {
    let mut start = [0; 16];
    path.is_file()
        && File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok()
        && start == *b"SQLite format 3\0"
}

/// Returns the paths at which a database would have its logs.
pub(crate) fn logs_of(database: &Path) -> [PathBuf; 2] {
    LOG_ENDINGS.map(|ending| OsString::from_iter([database.as_os_str(), ending.as_ref()]).into())
}

/// Returns the path of the database, if a path has the name of a log.
pub(crate) fn owner_of_log(path: &Path) -> Option<&Path> {
    LOG_ENDINGS.iter().find_map(|ending| without(path, ending))
}

pub(crate) fn is_index(path: &Path) -> bool {
    without(path, INDEX_ENDING).is_some_and(is_database)
}

fn without<'a>(path: &'a Path, ending: &str) -> Option<&'a Path> {
    let rest = path.as_os_str().as_bytes().strip_suffix(ending.as_bytes())?;
    Some(Path::new(OsStr::from_bytes(rest)))
}
