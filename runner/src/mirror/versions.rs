//! Records the versions of the files that a run sends, beside its journal.
//!
//! Workers keep them for the job. If one is edited after the run was killed, that job must not go on for `--resume`.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use proto::mirror::Attributes;

use super::entries::attributes_of;
use crate::resume::journal::VERSIONS_EXTENSION;

#[derive(Default)]
pub(super) struct Versions {
    pub(super) journal: PathBuf,
    /// It is made for the first file.
    file: Option<File>,
}

impl Versions {
    pub(super) fn add(&mut self, path: &Path, attributes: &Attributes) -> io::Result<()> {
        let create = || File::create(self.journal.with_extension(VERSIONS_EXTENSION));
        let file = self.file.take().map_or_else(create, Ok)?;
        let record =
            [version_of(attributes).as_bytes(), path.as_os_str().as_bytes(), b"\0"].concat();
        self.file.insert(file).write_all(&record)
    }
}

/// Returns true if a file that the run of a journal has sent has another content by now.
pub(crate) fn has_outdated(journal: &Path) -> bool {
    let records = fs::read(journal.with_extension(VERSIONS_EXTENSION)).unwrap_or_default();
    records.split(|byte| *byte == 0).any(|record| {
        let Some(start) = record.iter().position(|byte| *byte == b'/') else { return false };
        let (version, path) = record.split_at(start);
        let found = Path::new(OsStr::from_bytes(path)).metadata();
        found.is_ok_and(|found| version_of(&attributes_of(&found, false)).as_bytes() != version)
    })
}

fn version_of(Attributes { length, modified, .. }: &Attributes) -> String {
    format!("{length} {} {} ", modified.seconds, modified.nanoseconds)
}
