//! What a transfer passes to its owner: requests, results, and errands for the owner's other threads.
//!
//! An owner that has not asked for errands sees only [`Output`]s, and the transfer does that work itself.

use std::collections::VecDeque;

use bytes::Bytes;

use super::checks::{Checked, Unchecked, Wanted};
use super::error::TransferError;
use super::ids::{GetId, PutId};
use super::put_state::PutReport;

/// The size from which work on a block takes longer than its way to another thread and back (an estimate).
pub(crate) const HEAVY_BYTES: usize = 128 << 10;

/// The file in which a storage node on this machine keeps a requested block. The node is not
/// trusted, so the path may lead to anything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockFile {
    pub path: Vec<u8>,
    /// The expected length in bytes, at most the size of a block.
    pub length: u64,
    pub(super) wanted: Wanted,
}

/// A request or a result that a transfer passes to its owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Fetch the ring from the masters and pass the reply to [`super::Transfer::ring_answered`].
    FetchRing,
    /// Read a block of a put's source and pass it to [`super::Transfer::source_read`]. The same block is
    /// requested again if a node fails.
    ReadSource {
        put: PutId,
        /// The index of the block in the list that the put was started with.
        index: usize,
    },
    /// Read a block from the file of a storage node on this machine and pass it to
    /// [`super::Transfer::file_read`].
    ReadFile(BlockFile),
    /// A put ended. On success, all replicas of every block are durable.
    Stored {
        put: PutId,
        /// The statistics, or the error.
        result: Result<PutReport, TransferError>,
    },
    /// A file was found.
    Opened {
        get: GetId,
        /// The length of the whole file in bytes.
        length: u64,
    },
    /// Verified bytes of a file or block. Pieces come in any order and do not overlap.
    Piece {
        get: GetId,
        /// The offset of the bytes in the file.
        offset: u64,
        /// The bytes.
        content: Vec<u8>,
    },
    /// A get ended. On success, all of its pieces were delivered.
    Fetched {
        get: GetId,
        /// The number of delivered bytes, or the error.
        result: Result<u64, TransferError>,
    },
}

/// What a transfer passes to an owner that has called [`super::Transfer::give_errands`].
#[derive(Debug)]
pub(crate) enum Errand {
    /// Call [`Unchecked::check`], and pass the result to [`super::Transfer::checked`].
    Check(Unchecked),
    /// In place of [`Output::Piece`]. The bytes may still lie in the frame that brought them.
    Piece { get: GetId, offset: u64, content: Bytes },
}

impl BlockFile {
    /// Takes the bytes that were read from this file.
    pub(crate) fn with(&self, content: Vec<u8>) -> Unchecked {
        Unchecked { wanted: self.wanted, content: content.into(), range: None }
    }
}

#[derive(Debug)]
enum Queued {
    Output(Output),
    Errand(Errand),
}

/// All that waits for the owner. It is one queue, because a get's pieces must precede its end.
#[derive(Debug, Default)]
pub(super) struct Outputs {
    queue: VecDeque<Queued>,
    pub(super) gives_errands: bool,
}

impl Outputs {
    pub(super) fn push_back(&mut self, output: Output) {
        self.queue.push_back(Queued::Output(output));
    }

    pub(super) fn push_piece(&mut self, get: GetId, offset: u64, content: Bytes) {
        self.queue.push_back(match self.gives_errands {
            true => Queued::Errand(Errand::Piece { get, offset, content }),
            false => Queued::Output(Output::Piece { get, offset, content: content.into() }),
        });
    }

    /// Queues the check of these bytes as an errand, or returns its result.
    pub(super) fn check(&mut self, bytes: Unchecked) -> Option<Checked> {
        if !self.gives_errands || bytes.content.len() < HEAVY_BYTES {
            return Some(bytes.check());
        }
        self.queue.push_back(Queued::Errand(Errand::Check(bytes)));
        None
    }

    pub(super) fn next_output(&mut self) -> Option<Output> {
        match self.queue.pop_front_if(|next| matches!(next, Queued::Output(_)))? {
            Queued::Output(output) => Some(output),
            Queued::Errand(_) => None,
        }
    }

    pub(super) fn next_errand(&mut self) -> Option<Errand> {
        match self.queue.pop_front_if(|next| matches!(next, Queued::Errand(_)))? {
            Queued::Errand(errand) => Some(errand),
            Queued::Output(_) => None,
        }
    }
}
