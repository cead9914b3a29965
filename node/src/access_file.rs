//! Keeps a node's copy of the access list in its data folder, for a start while no master answers.
//!
//! The file is an `access_update` record with the whole list, followed by its CRC-32C.

use std::path::{Path, PathBuf};
use std::thread::JoinHandle;

use proto::ids::LogIndex;
use proto::record::Record;
use proto::status::Role;

use crate::files::{self, RealFiles};
use crate::logic::access::AccessList;

/// The stored copy.
#[derive(Debug)]
pub(crate) struct AccessFile {
    path: PathBuf,
    /// The log index of the copy on disk.
    stored: LogIndex,
    /// The thread that writes. It returns the index of the copy if it succeeds.
    writer: Option<JoinHandle<Option<LogIndex>>>,
}

impl AccessFile {
    /// Reads the copy of a data folder. A missing or damaged file gives an empty list, which admits
    /// nobody until a master answers.
    pub(crate) fn open(folder: &Path) -> (AccessFile, AccessList) {
        let path = folder.join("access");
        let mut list = AccessList::default();
        if let Ok(bytes) = std::fs::read(&path) {
            let checked = bytes
                .split_last_chunk::<4>()
                .filter(|(record, sum)| crc32c::crc32c(record).to_le_bytes() == **sum);
            if checked.and_then(|(it, _)| list.update(&Record::first(it).ok()?).ok()).is_none() {
                tracing::warn!(path = %path.display(), "the copy of the access list is damaged");
            }
        }
        (AccessFile { path, stored: list.index(), writer: None }, list)
    }

    /// Starts to write the list if it has changed and no write is under way.
    pub(crate) fn store(&mut self, list: &AccessList) {
        if self.writer.as_ref().is_some_and(|it| !it.is_finished()) {
            return;
        }
        self.finish();
        if list.index() > self.stored {
            let (mut bytes, _) = list.changes_for(Role::Master, LogIndex(0));
            bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
            let path = self.path.clone();
            let index = list.index();
            let write = move || files::replace(&RealFiles, &path, &bytes).ok().map(|()| index);
            self.writer = std::thread::Builder::new().name("access".into()).spawn(write).ok();
        }
    }

    /// Waits for the write that is under way.
    pub(crate) fn finish(&mut self) {
        let written = self.writer.take().and_then(|it| it.join().ok().flatten());
        self.stored = written.unwrap_or(self.stored);
    }
}
