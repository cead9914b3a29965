//! Makes a writable home folder that has the files of the image's own.
//!
//! A home may hold gibibytes. So only its small upper entries are copied, and the others are links.

use std::collections::VecDeque;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

/// The path at which tasks see the image's own home, read-only.
pub(super) const ORIGINAL: &str = "/remuda/home";

/// The number of entries from which no further folder is copied, and the size of a copied file.
const ENTRIES: usize = 200;
const FILE_BYTES: u64 = 64 << 10;

/// Fills an empty folder. The paths of `mounts` lead through real folders.
pub(super) fn fill(copy: &Path, original: Option<&Path>, mounts: &[&Path]) -> io::Result<()> {
    let (mut open, mut folders, mut count) =
        (VecDeque::from([PathBuf::new()]), vec![copy.to_owned()], 0);
    while let Some((path, original)) = open.pop_front().zip(original) {
        let (from, to) = (original.join(&path), copy.join(&path));
        let (found, is_needed) =
            (from.symlink_metadata()?, count == 0 || mounts.iter().any(|it| it.starts_with(&path)));
        count += 1;
        if found.is_dir() && (is_needed || count + open.len() < ENTRIES) {
            fs::create_dir_all(&to)?;
            folders.push(to);
            open.extend(fs::read_dir(from)?.flatten().map(|it| path.join(it.file_name())));
        } else if found.is_file() && found.len() <= FILE_BYTES && count < ENTRIES {
            fs::copy(from, &to)?;
            fs::set_permissions(&to, Permissions::from_mode(found.mode() & 0o777 | 0o600))?;
            File::open(to)?.set_modified(found.modified()?)?;
        } else {
            symlink(fs::read_link(from).unwrap_or_else(|_| Path::new(ORIGINAL).join(path)), to)?;
        }
    }
    folders.iter().try_for_each(|it| File::open(it)?.set_modified(UNIX_EPOCH))
}

/// Returns true if nothing at or below a path has been written since a time, in Unix seconds.
pub(super) fn is_untouched(path: &Path, since_s: i64) -> bool {
    let is_old =
        |entry: io::Result<fs::DirEntry>| entry.is_ok_and(|it| is_untouched(&it.path(), since_s));
    path.symlink_metadata().is_ok_and(|found| {
        found.is_symlink()
            || found.mtime() < since_s
                && (!found.is_dir() || fs::read_dir(path).is_ok_and(|mut all| all.all(is_old)))
    })
}
