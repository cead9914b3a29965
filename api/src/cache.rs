//! Finds the folders in which this user's commands keep what they can make again.

use std::path::PathBuf;

/// Returns the folder with this name, which may not exist yet.
pub(crate) fn folder(name: &str) -> Option<PathBuf> {
    let given = std::env::var_os("XDG_CACHE_HOME").filter(|it| !it.is_empty()).map(PathBuf::from);
    let cache = given.or_else(|| Some(std::env::home_dir()?.join(".cache")))?;
    Some(std::path::absolute(cache).ok()?.join("remuda").join(name))
}
