//! Finds paths in the user's home.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Returns a folder for what commands can make again. It may not exist yet.
pub(crate) fn cache_folder(name: &str) -> Option<PathBuf> {
    Some(std::path::absolute(node::user_folders::cache()?).ok()?.join(name))
}

/// Waits for a lock in the cache, which lasts while the file is open. Returns `None` if the cache is read-only,
/// or has no locks.
pub(crate) fn lock_in_cache(path: &std::path::Path) -> Option<std::fs::File> {
    std::fs::create_dir_all(path.parent()?).ok()?;
    let file = std::fs::File::create(path).ok()?;
    file.lock().ok().map(|()| file)
}

/// Replaces a first `~` by the user's home, unless there is a folder of that name.
pub(crate) fn with_home(path: &[u8]) -> PathBuf {
    let path = Path::new(OsStr::from_bytes(path));
    let inside = match path.strip_prefix("~") {
        Ok(inside) if !Path::new("~").exists() => Some(inside),
        _ => None,
    };
    inside.zip(std::env::home_dir()).map_or(path.to_owned(), |(inside, home)| home.join(inside))
}
