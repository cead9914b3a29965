//! Reserves disk space for deletes and compaction, so that a node can recover from a full disk.
//!
//! The reserve is a file of zeros. Deletes may use half of it, which always leaves enough for one
//! compaction step. Puts are refused until the reserve is full again, so they cannot consume the
//! space that deletes freed.

use std::io;
use std::path::Path;

use node::files::{File, Files, Open};

/// The number of zero bytes written at once.
const STEP_BYTES: u64 = 1 << 20;

/// The room for the small files that a node writes while it starts (an estimate).
const START_BYTES: u64 = 256 << 10;

/// Shortens the reserve of a data folder if the disk is too full for a start. The node fills it again.
pub(crate) fn make_room_for_start(files: &dyn Files, folder: &Path) {
    let lacking = files.free_bytes(folder).map_or(0, |free| START_BYTES.saturating_sub(free));
    if lacking > 0
        && let Ok(file) = files.open(&folder.join("volumes/reserve"), Open::Existing)
    {
        // After a failure, the start reports the full disk.
        let _ = file.len().and_then(|bytes| file.set_len(bytes.saturating_sub(lacking)));
    }
}

/// The reserve file, with its current and target sizes.
pub(crate) struct Reserve {
    file: Box<dyn File>,
    bytes: u64,
    wanted: u64,
}

impl Reserve {
    /// Opens the reserve and fills it unless that would take the room for the rest of the start.
    ///
    /// # Errors
    /// Fails on an I/O error. A full disk is an error only if the file cannot be created.
    pub(crate) fn open(
        files: &dyn Files,
        path: &Path,
        wanted: u64,
        free: u64,
    ) -> io::Result<Reserve> {
        let file = files.open(path, Open::Either)?;
        let bytes = file.len()?;
        let mut reserve = Reserve { file, bytes, wanted };
        if free < wanted.saturating_sub(bytes).saturating_mul(2) {
            return Ok(reserve);
        }
        match reserve.fill() {
            Err(error) if !node::files::is_full(&error) => Err(error),
            _ => Ok(reserve),
        }
    }

    pub(crate) fn is_whole(&self) -> bool {
        self.bytes >= self.wanted
    }

    /// Grows the reserve to its full size.
    ///
    /// # Errors
    /// Fails if the disk is full. The reserve keeps the space that it already has.
    pub(crate) fn fill(&mut self) -> io::Result<()> {
        if self.is_whole() {
            return Ok(());
        }
        while self.bytes < self.wanted {
            let step = (self.wanted - self.bytes).min(STEP_BYTES);
            let written = self.file.write_all_at(&vec![0; step as usize], self.bytes);
            // The write may have been partial.
            self.bytes = self.file.len()?.min(self.bytes + step);
            written?;
        }
        // Some file systems allocate space only during the sync.
        self.file.sync_data()
    }

    /// Releases as much space as `purpose` may use. Returns true if any was released.
    pub(crate) fn give_up(&mut self, purpose: Purpose) -> bool {
        let kept = match purpose {
            Purpose::Put => self.wanted,
            Purpose::Stamp => self.wanted - self.wanted / 4,
            Purpose::Delete => self.wanted / 2,
            Purpose::Compact => 0,
        };
        if self.bytes <= kept || self.file.set_len(kept).is_err() {
            return false;
        }
        tracing::warn!(?purpose, "the disk is full; using the reserve");
        self.bytes = kept;
        true
    }
}

/// The purpose of a write, which determines how much of the reserve it may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Takes space for a long time, and may not use the reserve.
    Put,
    /// Keeps the sweep that empties a full disk from taking an upload, and may use a quarter.
    Stamp,
    /// Frees space eventually, and may use half of the reserve.
    Delete,
    /// Immediately frees as much space as it takes, and may use all of the reserve.
    Compact,
}
