//! The jobs that a member gives to its disk, and their results.
//!
//! These are plain values that the logic creates. See `disk.rs` for their execution.

use std::path::PathBuf;
use std::sync::Arc;

use proto::ids::LogIndex;
use raft::eraftpb::Entry;

use super::SnapshotHead;
use super::identity::Identity;
use super::ids::{BatchId, Term, TransferId};

/// Work for the disk. Log jobs run in order; snapshot jobs may run concurrently with them.
#[derive(Clone, Debug)]
pub enum Job<P> {
    /// Make changes to the log durable. Answered by [`Done::Persisted`]. Several batches may be in
    /// flight, and they may share one sync.
    Persist(Batch),
    /// Discard log entries that are no longer needed. Not answered.
    Compact {
        /// The last entry that may be discarded.
        through: LogIndex,
    },
    /// Write a snapshot of this member's state. Answered by [`Done::SnapshotWritten`] or
    /// [`Done::SnapshotFailed`].
    WriteSnapshot {
        /// The snapshot's metadata.
        head: SnapshotHead,
        state: P,
    },
    /// Write a snapshot that the leader sent. Answered by [`Done::SnapshotStored`] or
    /// [`Done::SnapshotFailed`].
    StoreSnapshot {
        /// The last entry that it contains.
        index: LogIndex,
        /// The term of that entry.
        term: Term,
        /// The bytes of the file.
        content: Arc<Vec<u8>>,
    },
    /// Read a piece of a snapshot for another member. Answered by [`Done::SnapshotRead`].
    ReadSnapshot {
        /// The transfer that needs the piece.
        transfer: TransferId,
        /// The index of the snapshot's last entry.
        index: LogIndex,
        /// The term of that entry.
        term: Term,
        /// The offset of the piece.
        offset: u64,
        /// The length of the piece in bytes.
        length: usize,
    },
}

/// The result of a disk job. The driver passes it to the member as [`crate::Event::Disk`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Done {
    /// This batch and all earlier ones are durable.
    Persisted { batch: BatchId },
    /// A snapshot of this member's state is durable.
    SnapshotWritten {
        /// The last entry that it contains.
        index: LogIndex,
        /// Bytes of the file.
        length: u64,
    },
    /// A received snapshot is durable.
    SnapshotStored {
        /// The last entry that it contains.
        index: LogIndex,
    },
    /// A snapshot could not be written, for instance because the disk is full. Nothing is lost: the
    /// log still has the entries that the snapshot would have replaced.
    SnapshotFailed {
        /// The index of the snapshot's last entry.
        index: LogIndex,
        /// The error text.
        error: String,
    },
    /// A piece of a snapshot.
    SnapshotRead {
        /// The transfer that needs the piece.
        transfer: TransferId,
        /// The offset of the piece.
        offset: u64,
        /// The piece; `None` if the snapshot was deleted or cannot be read.
        bytes: Option<Vec<u8>>,
    },
    /// The disk space available for the log has changed.
    DiskSpace {
        /// The space that is available now.
        space: LogSpace,
        /// The error text, if space is lacking.
        text: String,
    },
    /// The log could not be written or synced, and the member stops. After a failed sync the
    /// content of the disk is unknown, and a second sync may succeed without writing the data.
    Failed {
        /// The error text.
        error: String,
    },
}

/// The disk space available for the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogSpace {
    /// There is enough space.
    #[default]
    Enough,
    /// Only the rest of the current log file is left, a few MiB. There is no space for another
    /// file.
    Short,
    /// No space is left. Submitted batches wait until space is freed.
    Gone,
}

/// The term, vote and commit index that must survive a crash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HardState {
    pub(crate) term: u64,
    pub(crate) vote: u64,
    pub(crate) commit: u64,
}

/// A set of changes to the log on disk that are written together.
#[derive(Clone, Debug)]
pub struct Batch {
    pub(crate) id: BatchId,
    /// If set, the log restarts after a snapshot with this index and term.
    pub(crate) reset: Option<(u64, u64)>,
    pub(crate) hard: HardState,
    /// Consecutive entries. They replace all entries of the log from the first one's index on.
    pub(crate) entries: Vec<Entry>,
}

impl Batch {
    /// Returns the id that [`Done::Persisted`] reports for this batch.
    #[must_use]
    pub fn id(&self) -> BatchId {
        self.id
    }

    /// Returns the total size of the entries' data in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.entries.iter().map(|entry| entry.data.len()).sum()
    }
}

/// The state recovered from a member's folder. Pass it to [`crate::Member::new`].
#[derive(Clone, Debug)]
pub struct Recovered {
    pub(crate) identity: Identity,
    pub(crate) hard: HardState,
    pub(crate) snapshot: Option<(SnapshotHead, Vec<u8>, std::ops::Range<usize>)>,
    pub(crate) entries: Vec<Entry>,
    pub(crate) damaged: Vec<PathBuf>,
}

impl Recovered {
    /// Returns the identity stored in the folder.
    #[must_use]
    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// Returns the damaged snapshots that recovery skipped in favour of an older snapshot and more
    /// of the log.
    #[must_use]
    pub fn damaged_snapshots(&self) -> &[PathBuf] {
        &self.damaged
    }
}
