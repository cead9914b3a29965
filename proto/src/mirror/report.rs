//! What a task has done to its mirror.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::answers::Attributes;
use super::raw_path::RawPath;
use crate::segment::NOTICES_OUTPUT;
use crate::tree::ModificationTime;

/// The name of the output that holds a [`Report`]. A task that changes nothing lacks it.
pub const REPORT_OUTPUT: &str = ".changes";

/// The folder of outputs that stands for the caller's root.
const ROOT_OUTPUT: &str = ".root";

/// Each task would write this cache differently, so what it adds there does not go home.
pub const PYTHON_CACHE: &str = "__pycache__";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// What the task has needed in vain. If there is any, the report has no changes.
    pub refused: Vec<RawPath>,
    /// The caller's entries that have no name any more, with all that they held.
    pub removals: Vec<Original>,
    /// They are sorted by their paths.
    pub placements: Vec<Placement>,
}

/// An entry of the caller, as the task has seen it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Original {
    pub path: RawPath,
    pub attributes: Attributes,
}

/// An entry that is new, changed or moved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// Its path at the task's end.
    pub path: RawPath,
    pub original: Option<Original>,
    /// False if it has another path only because a folder above it was moved.
    pub is_moved: bool,
    pub body: Body,
    /// Each is set if the task has decided it.
    pub mode: Option<u16>,
    pub modified: Option<ModificationTime>,
    pub has_other_owner: bool,
}

/// The bytes of a file are the output with the [`output_name`] of its path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Body {
    Kept,
    /// It is kept, but the task had it open for reading and writing. Other files, such as the log of a database,
    /// may fit only this version.
    Consulted,
    Written,
    /// The output has only the added bytes.
    Appended {
        was_read: bool,
    },
    NewFolder,
    NewLink(RawPath),
    /// A further name for the entry of another placement.
    HardLink(RawPath),
}

impl Report {
    /// Returns the permissions of the file that a placement leaves at a path.
    #[must_use]
    pub fn mode_at(&self, path: &RawPath) -> u16 {
        let position = self.placements.binary_search_by(|placement| placement.path.cmp(path));
        let of = |it: &Placement| it.mode.or(it.original.as_ref().map(|it| it.attributes.mode));
        position.ok().and_then(|position| of(&self.placements[position])).unwrap_or(0o600) & 0o777
    }
}

impl Placement {
    /// Returns the placement of a new entry, with nothing else decided.
    #[must_use]
    pub fn new(path: &Path, body: Body) -> Placement {
        Placement {
            path: RawPath::of(path),
            original: None,
            is_moved: false,
            body,
            mode: None,
            modified: None,
            has_other_owner: false,
        }
    }

    #[must_use]
    pub fn has_output(&self) -> bool {
        matches!(self.body, Body::Written | Body::Appended { .. })
    }
}

/// Returns the name of the output for a file of a task that starts in `folder`.
#[must_use]
pub fn output_name(path: &Path, folder: &Path) -> Vec<u8> {
    let is_free = |name: &&Path| {
        name.iter().next().is_some_and(|first| {
            ["stdout", "stderr", ROOT_OUTPUT, REPORT_OUTPUT].iter().all(|taken| first != *taken)
                && first.as_encoded_bytes() != NOTICES_OUTPUT
        })
    };
    match path.strip_prefix(folder).ok().filter(is_free) {
        Some(name) => name.as_os_str().as_encoded_bytes().to_vec(),
        None => [ROOT_OUTPUT.as_bytes(), path.as_os_str().as_encoded_bytes()].concat(),
    }
}

#[test]
fn an_output_has_the_path_from_the_folder_unless_that_is_taken() {
    for (path, name) in [
        ("/me/p/a/b", "a/b"),
        ("/me/p/a/stdout", "a/stdout"),
        ("/me/p/stdout", ".root/me/p/stdout"),
        ("/me/p/.root/a", ".root/me/p/.root/a"),
        ("/me/a", ".root/me/a"),
    ] {
        assert_eq!(output_name(Path::new(path), Path::new("/me/p")), name.as_bytes());
    }
}
