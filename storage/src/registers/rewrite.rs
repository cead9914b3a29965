//! Writes a new register log with only the live records, in small steps between incoming changes.
//!
//! The new log gets its final name once it is complete and synced. Until then the old log is
//! authoritative, and a crash leaves a temporary file that the next startup removes. Changes made
//! during the rewrite go into both logs, so the new log ends up with all of them.

use std::io;
use std::path::{Path, PathBuf};

use node::files::{Files, Open};

use super::log::{Log, name_of};
use super::record::Batch;

/// A rewrite in progress.
pub(super) struct Rewrite {
    log: Log,
    path: PathBuf,
    /// The first address that has not been copied yet.
    pub(super) cursor: u64,
}

impl Rewrite {
    /// Starts writing the log with this number.
    pub(super) fn begin(files: &dyn Files, folder: &Path, number: u32) -> io::Result<Rewrite> {
        let path = folder.join(name_of(number).with_extension("new"));
        let file = files.open(&path, Open::Either)?;
        file.set_len(0)?;
        Ok(Rewrite { log: Log::new(number, file, 0), path, cursor: 0 })
    }

    /// Starts a batch of records for the end of the new log.
    pub(super) fn batch(&self) -> Batch {
        self.log.batch()
    }

    /// Appends a batch without syncing it.
    pub(super) fn write(&mut self, batch: &Batch) -> io::Result<()> {
        self.log.write(&batch.bytes)
    }

    /// Syncs the new log. Every step calls this, so that the final sync is short.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.log.sync()
    }

    /// Renames the new log, which makes it the current one.
    pub(super) fn finish(self, files: &dyn Files, folder: &Path) -> io::Result<Log> {
        files.rename(&self.path, &folder.join(name_of(self.log.number)))?;
        files.sync_dir(folder)?;
        Ok(self.log)
    }

    /// Abandons the rewrite and removes its file.
    pub(super) fn abandon(self, files: &dyn Files) {
        // The next startup removes a leftover file, or the next attempt overwrites it.
        let _ = files.remove(&self.path);
    }
}
