//! The folders in which Remuda keeps a person's files, by the rules of XDG. They may not exist yet.

use std::path::PathBuf;

use etcetera::base_strategy::{BaseStrategy, Xdg};

const NAME: &str = "remuda";

/// Returns the folder for what commands can make again, or `None` for a user without a home.
#[must_use]
pub fn cache() -> Option<PathBuf> {
    Some(Xdg::new().ok()?.cache_dir().join(NAME))
}

#[must_use]
pub fn config() -> Option<PathBuf> {
    Some(Xdg::new().ok()?.config_dir().join(NAME))
}

#[must_use]
pub fn state() -> Option<PathBuf> {
    Some(Xdg::new().ok()?.state_dir()?.join(NAME))
}
