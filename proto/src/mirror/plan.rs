//! What a worker must know of a mirror before its first question.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path};

use serde::{Deserialize, Serialize};

use super::raw_path::RawPath;

/// The folders of the C library's compiled locales and time zones. A worker that lacks the caller's takes them
/// from the mirror.
pub const LOCALES: &str = "/usr/lib/locale";
pub const ZONES: &str = "/usr/share/zoneinfo";

/// All paths are the caller's, and absolute.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorPlan {
    /// The folder in which tasks start.
    pub folder: RawPath,
    /// The path by which the caller's shell knows that folder. It may have links.
    pub typed_folder: RawPath,
    pub home: Option<RawPath>,
    pub covers: Vec<Cover>,
    /// The caller's `PATH`, which comes before the worker's.
    pub search_path: RawPath,
    /// The locales and the time zone that the tasks' variables name, if the caller has them as files.
    pub locales: Vec<String>,
    pub zone: Option<String>,
    /// True if tasks need the caller's absolute paths, which takes a mount namespace.
    pub needs_paths: bool,
    /// True if they need one of the caller's installations, which no copy has.
    pub needs_installation: bool,
}

/// A folder at which tasks see the caller's in place of the worker's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cover {
    pub path: RawPath,
    /// The folder that it leads to, if the caller has a link there.
    pub target: Option<RawPath>,
}

impl MirrorPlan {
    /// Returns true if no path leads out of the folder in which a worker keeps the mirror.
    pub(crate) fn is_valid(&self) -> bool {
        let is_plain = |path: &RawPath| {
            path.is_absolute()
                && path.parent().is_some()
                && path.components().all(|part| part != Component::ParentDir)
        };
        let covers = self.covers.iter().flat_map(|cover| cover.target.iter().chain([&cover.path]));
        covers.chain(&self.home).chain([&self.folder]).all(is_plain)
            // The C library would load a locale from a path.
            && self.locales.iter().all(|name| !name.contains('/'))
            && self.zone.iter().all(|zone| !zone.starts_with('/') && !zone.contains(".."))
    }

    /// Returns true for a hidden entry of the home folder, and for all below one.
    #[must_use]
    pub fn is_hidden_at_home(&self, path: &Path) -> bool {
        self.hidden_entry_above(path).is_some()
    }

    #[must_use]
    pub fn hidden_entry_above<'a>(&self, path: &'a Path) -> Option<&'a Path> {
        let entry = path.ancestors().find(|above| above.parent() == self.home.as_deref())?;
        entry.file_name().is_some_and(is_hidden).then_some(entry)
    }

    /// Returns true if tasks may make hidden entries at home, which are then dropped as programs' caches. In the
    /// folder in which they start, those could be results.
    #[must_use]
    pub fn discards_hidden(&self) -> bool {
        self.home.as_ref() != Some(&self.folder)
    }
}

#[must_use]
pub fn is_hidden(name: &OsStr) -> bool {
    name.as_bytes().starts_with(b".")
}

/// Returns true for the variables that choose a language.
#[must_use]
pub fn is_language_variable(name: &OsStr) -> bool {
    name == "LANG" || name == "LANGUAGE" || name.as_bytes().starts_with(b"LC_")
}
