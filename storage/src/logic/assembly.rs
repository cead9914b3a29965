//! Assembles whole files for `file_request`.
//!
//! The node finds the file's single block or its manifest, gathers the blocks locally or from other
//! storage nodes, and replies with all of them. This module sees only the UUIDs and lengths of
//! blocks; the edge keeps their content under tickets. Files above 32 MiB are refused, and clients
//! must fetch their blocks instead.

use proto::ids::{BlockId, FileId};
use proto::manifest::Manifest;

use super::Ticket;
use super::fetches::Sources;
use super::requester::Requester;

/// One block of the requested file.
#[derive(Debug)]
pub(super) struct Piece {
    pub(super) ticket: Ticket,
    pub(super) block: BlockId,
    /// The other nodes still to try, or `None` until the local read has failed.
    pub(super) rest: Option<Sources>,
    /// True if the search was repeated after all nodes denied having the block. During the first
    /// search, the block may have moved to a node that had already replied.
    pub(super) has_looked_again: bool,
    /// The block's length, once it has arrived.
    pub(super) length: Option<u64>,
}

/// A `file_request` in progress.
#[derive(Debug)]
pub(super) struct Assembly {
    pub(super) requester: Requester,
    pub(super) file: FileId,
    /// The file's manifest, or `None` if none has been read yet.
    pub(super) manifest: Option<Manifest>,
    pub(super) pieces: Vec<Piece>,
}

impl Assembly {
    pub(super) fn piece(&mut self, ticket: Ticket) -> Option<&mut Piece> {
        self.pieces.iter_mut().find(|piece| piece.ticket == ticket)
    }
}
