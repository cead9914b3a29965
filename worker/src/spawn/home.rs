//! Makes a writable home folder that has the files of the image's own.
//!
//! A home may hold gibibytes. So only its small upper entries are copied, and the others are mounted.

use std::collections::VecDeque;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

/// The number of entries from which no further folder is copied, and the size of a copied file.
const ENTRIES: usize = 200;
const FILE_BYTES: u64 = 64 << 10;

/// Fills an empty folder, and returns the entries that must be mounted. Leaves room for `mounts`.
pub(super) fn fill(
    copy: &Path,
    original: Option<&Path>,
    mounts: &[&Path],
) -> io::Result<Vec<PathBuf>> {
    let mut open = VecDeque::from([PathBuf::new()]);
    let mut folders = vec![copy.to_owned()];
    let mut rest = Vec::new();
    let mut count = 0;
    while let Some((path, original)) = open.pop_front().zip(original) {
        let from = original.join(&path);
        let to = copy.join(&path);
        let found = from.symlink_metadata()?;
        if mounts.contains(&&*path) {
            continue;
        } else if found.is_symlink() {
            symlink(fs::read_link(from)?, to)?;
        } else if found.is_dir() {
            fs::create_dir_all(&to)?;
            folders.push(to);
            let inner = fs::read_dir(from)?.map(|it| Ok(path.join(it?.file_name())));
            let inner: Vec<_> = inner.collect::<io::Result<_>>()?;
            if count == 0
                || inner.len() <= ENTRIES.saturating_sub(count)
                || mounts.iter().any(|it| it.starts_with(&path))
            {
                count += inner.len();
                open.extend(inner);
            } else {
                rest.push(path);
            }
        } else {
            let mut file = File::create_new(to)?;
            if found.len() <= FILE_BYTES {
                io::copy(&mut File::open(from)?, &mut file)?;
            } else {
                rest.push(path);
            }
            file.set_permissions(Permissions::from_mode(found.mode() & 0o777 | 0o600))?;
            file.set_modified(found.modified()?)?;
        }
    }
    folders.iter().try_for_each(|it| File::open(it)?.set_modified(UNIX_EPOCH)).map(|()| rest)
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
