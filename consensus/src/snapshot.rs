//! Stores snapshots on disk, one file each.
//!
//! Writes are atomic: after a crash, a snapshot is either complete or absent. The last two
//! snapshots are kept. See `logic::image` for their encoding.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use node::files::{Files, Open, is_full};
use proto::ids::LogIndex;

use crate::logic::ids::Term;

/// Snapshots are written in pieces of this size, so that other disk work can interleave.
const PIECE: usize = 1 << 20;

/// The number of snapshots to keep: the newest, and a fallback in case it is damaged.
const KEPT: usize = 2;

const PREFIX: &str = "snapshot-";
const UNNAMED: &str = "new-snapshot";

/// A placeholder file that is deleted when a snapshot does not fit, so that the log can still be
/// compacted on a full disk. It is a quarter larger than the last snapshot, and at least
/// `RESERVE_BYTES`.
const RESERVE: &str = "reserve";
const RESERVE_BYTES: usize = 1 << 20;

/// The id of a snapshot: the index and term of its last entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SnapshotId {
    pub(crate) index: LogIndex,
    pub(crate) term: Term,
}

impl SnapshotId {
    fn name(self) -> String {
        format!("{PREFIX}{:020}-{:020}", self.index.0, self.term.0)
    }

    fn of(name: &Path) -> Option<SnapshotId> {
        let (index, term) = name.to_str()?.strip_prefix(PREFIX)?.split_once('-')?;
        Some(SnapshotId { index: LogIndex(index.parse().ok()?), term: Term(term.parse().ok()?) })
    }
}

/// The folder that holds a member's snapshots.
#[derive(Clone)]
pub(crate) struct Snapshots {
    files: Arc<dyn Files>,
    folder: PathBuf,
}

impl Snapshots {
    pub(crate) fn new(files: Arc<dyn Files>, folder: PathBuf) -> Snapshots {
        Snapshots { files, folder }
    }

    pub(crate) fn path(&self, id: SnapshotId) -> PathBuf {
        self.folder.join(id.name())
    }

    /// Creates an empty folder, removing any files left by an interrupted attempt.
    pub(crate) fn create(&self) -> io::Result<()> {
        self.files.create_dir_all(&self.folder)?;
        for found in self.files.list(&self.folder)? {
            self.files.remove(&self.folder.join(found))?;
        }
        Ok(())
    }

    /// Lists all snapshots, newest first. Removes an incomplete one.
    pub(crate) fn list(&self) -> io::Result<Vec<SnapshotId>> {
        let mut found = Vec::new();
        for name in self.files.list(&self.folder)? {
            if name.as_os_str() == UNNAMED {
                self.files.remove(&self.folder.join(name))?;
            } else {
                found.extend(SnapshotId::of(&name));
            }
        }
        found.sort_unstable_by(|one, other| other.cmp(one));
        Ok(found)
    }

    /// Syncs the directory entries, which a killed process may have left only in the page cache.
    /// The content of a snapshot is already durable when it gets its name.
    pub(crate) fn settle(&self) -> io::Result<()> {
        self.files.sync_dir(&self.folder)
    }

    pub(crate) fn read(&self, id: SnapshotId) -> io::Result<Vec<u8>> {
        node::files::read_all(self.files.as_ref(), &self.path(id))
    }

    /// Reads a piece of a snapshot. The piece is short only at the end of the snapshot.
    pub(crate) fn read_piece(
        &self,
        id: SnapshotId,
        offset: u64,
        length: usize,
    ) -> io::Result<Vec<u8>> {
        let file = self.files.open(&self.path(id), Open::Existing)?;
        let left = file.len()?.saturating_sub(offset);
        let mut piece = vec![0; length.min(usize::try_from(left).unwrap_or(usize::MAX))];
        let read = file.read_at(&mut piece, offset)?;
        piece.truncate(read);
        Ok(piece)
    }

    /// Writes a snapshot durably, and deletes the older snapshots except for the previous one.
    pub(crate) fn write(&self, id: SnapshotId, content: &[u8]) -> io::Result<()> {
        let unnamed = self.folder.join(UNNAMED);
        match self.fill(&unnamed, content.chunks(PIECE)) {
            Err(error) if is_full(&error) && self.release_reserve()? => {
                self.fill(&unnamed, content.chunks(PIECE))?;
            }
            filled => filled?,
        }
        self.files.rename(&unnamed, &self.path(id))?;
        self.files.sync_dir(&self.folder)?;
        // Newer snapshots were received but not yet installed, so they do not count here.
        for old in self.list()?.into_iter().filter(|&other| other <= id).skip(KEPT) {
            self.files.remove(&self.path(old))?;
        }
        self.keep_reserve(content.len());
        Ok(())
    }

    /// Writes the pieces to a file and syncs it. On failure, frees the space again.
    fn fill<'a>(&self, path: &Path, pieces: impl Iterator<Item = &'a [u8]>) -> io::Result<()> {
        let file = self.files.open(path, Open::Either)?;
        let write = || {
            file.set_len(0)?;
            let mut offset = 0;
            for piece in pieces {
                file.write_all_at(piece, offset)?;
                offset += piece.len() as u64;
            }
            file.sync_data()
        };
        let filled = write();
        if filled.is_err() {
            // Ignore errors: the next start removes an incomplete file.
            let _ = file.set_len(0);
        }
        filled
    }

    /// Removes the reserve file. Returns true if it existed.
    fn release_reserve(&self) -> io::Result<bool> {
        let is_there = self.files.list(&self.folder)?.iter().any(|it| it.as_os_str() == RESERVE);
        if is_there {
            self.files.remove(&self.folder.join(RESERVE))?;
            self.files.sync_dir(&self.folder)?;
        }
        Ok(is_there)
    }

    /// Ensures that the reserve is large enough for a snapshot of this length. Failure is
    /// tolerated: snapshots then fail earlier on a full disk, and the next snapshot tries again.
    fn keep_reserve(&self, length: usize) {
        let wanted = (length + length / 4).max(RESERVE_BYTES);
        let path = self.folder.join(RESERVE);
        let known = self.files.open(&path, Open::Existing).and_then(|file| file.len());
        if known.is_ok_and(|known| known >= wanted as u64) {
            return;
        }
        let zeros = vec![0; PIECE];
        let pieces = (0..wanted.div_ceil(PIECE)).map(|_| zeros.as_slice());
        if let Err(error) = self.fill(&path, pieces) {
            tracing::debug!(%error, "no reserve for the next snapshot");
            // An empty reserve file would suggest space that does not exist.
            let _ = self.files.remove(&path);
        }
    }
}
