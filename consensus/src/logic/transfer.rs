//! Flow control for snapshot transfers to lagging members.
//!
//! A snapshot is sent in pieces. The sender keeps only a few unacknowledged pieces in flight per
//! receiver, so that a slow receiver blocks nothing else and memory stays bounded. Raft gets its
//! snapshot message only once the content is durable. See `image` for the content.

use std::sync::Arc;

use proto::ids::LogIndex;
use proto::time::{Duration, Instant};

use crate::logic::ids::{Term, TransferId};

pub(super) const PIECE_BYTES: usize = 1 << 20;

/// The number of pieces in flight to one receiver: an estimate of enough to keep the disk and the
/// network busy.
const PIECES_UNDER_WAY: u64 = 4;

/// A transfer is abandoned after this time without progress. The timeout is long because the
/// receiver writes and syncs the whole snapshot at the end.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The largest snapshot that a member accepts.
const SNAPSHOT_BYTES_MAX: u64 = 64 << 30;

/// The most memory that is preallocated based on the length that the sender claims.
const MAX_PREALLOCATED_BYTES: u64 = 64 << 20;

/// The index, term and size of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SnapshotInfo {
    pub(super) index: LogIndex,
    pub(super) term: Term,
    pub(super) length: u64,
}

/// An outgoing snapshot transfer.
#[derive(Debug)]
pub(super) struct OutgoingSnapshot {
    pub(super) transfer: TransferId,
    pub(super) place: SnapshotInfo,
    /// The offset up to which pieces were requested from the disk.
    asked: u64,
    progress: Instant,
}

impl OutgoingSnapshot {
    pub(super) fn new(transfer: TransferId, place: SnapshotInfo, now: Instant) -> OutgoingSnapshot {
        OutgoingSnapshot { transfer, place, asked: 0, progress: now }
    }

    /// Records that the receiver has `received` bytes. Returns the offsets and lengths of the
    /// pieces to read next.
    pub(super) fn credit(&mut self, received: u64, now: Instant) -> Vec<(u64, usize)> {
        self.progress = now;
        let window = PIECES_UNDER_WAY * PIECE_BYTES as u64;
        let end = self.place.length.min(received.saturating_add(window));
        let mut pieces = Vec::new();
        while self.asked < end {
            let length = (self.place.length - self.asked).min(PIECE_BYTES as u64);
            pieces.push((self.asked, length as usize));
            self.asked += length;
        }
        pieces
    }

    pub(super) fn is_stuck(&self, now: Instant) -> bool {
        now.since(self.progress) >= TIMEOUT
    }
}

/// An incoming snapshot transfer.
#[derive(Debug)]
pub(super) struct IncomingSnapshot {
    pub(super) transfer: TransferId,
    /// The index of the snapshot's last entry, according to Raft's message.
    pub(super) index: LogIndex,
    /// Raft's message, which is passed to Raft when the snapshot is durable.
    pub(super) raft: Vec<u8>,
    length: u64,
    content: Vec<u8>,
    /// The content once it is complete and being written.
    pub(super) complete: Option<Arc<Vec<u8>>>,
    progress: Instant,
}

impl IncomingSnapshot {
    /// Starts receiving a snapshot. Returns `None` if it is too large.
    pub(super) fn new(
        transfer: TransferId,
        index: LogIndex,
        length: u64,
        raft: &[u8],
        now: Instant,
    ) -> Option<IncomingSnapshot> {
        let trusted = usize::try_from(length.min(MAX_PREALLOCATED_BYTES)).ok()?;
        (length <= SNAPSHOT_BYTES_MAX).then(|| IncomingSnapshot {
            transfer,
            index,
            raft: raft.to_vec(),
            length,
            content: Vec::with_capacity(trusted),
            complete: None,
            progress: now,
        })
    }

    /// Appends a piece. Returns false if it is not the next piece.
    pub(super) fn add(&mut self, offset: u64, bytes: &[u8], now: Instant) -> bool {
        let have = self.content.len() as u64;
        if offset != have || have + bytes.len() as u64 > self.length || self.complete.is_some() {
            return false;
        }
        self.content.extend_from_slice(bytes);
        self.progress = now;
        true
    }

    /// Returns the number of bytes received so far.
    pub(super) fn received(&self) -> u64 {
        self.complete.as_ref().map_or(self.content.len(), |content| content.len()) as u64
    }

    /// Returns the content when it is complete, but only on the first such call.
    pub(super) fn finish(&mut self) -> Option<Arc<Vec<u8>>> {
        if self.complete.is_some() || self.content.len() as u64 != self.length {
            return None;
        }
        let content = Arc::new(std::mem::take(&mut self.content));
        self.complete = Some(content.clone());
        Some(content)
    }

    pub(super) fn is_stuck(&self, now: Instant) -> bool {
        now.since(self.progress) >= TIMEOUT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_are_read_as_credit_allows() {
        let piece = PIECE_BYTES as u64;
        let place = SnapshotInfo { index: LogIndex(1), term: Term(1), length: 6 * piece + 10 };
        let mut sending = OutgoingSnapshot::new(TransferId(1), place, Instant(0));
        assert_eq!(sending.credit(0, Instant(0)).len(), 4);
        assert_eq!(sending.credit(0, Instant(0)), vec![]);
        assert_eq!(sending.credit(piece, Instant(0)), vec![(4 * piece, PIECE_BYTES)]);
        assert_eq!(
            sending.credit(6 * piece, Instant(0)),
            vec![(5 * piece, PIECE_BYTES), (6 * piece, 10)]
        );
        assert_eq!(sending.credit(u64::MAX, Instant(0)), vec![]);
    }

    #[test]
    fn an_out_of_order_piece_is_refused() {
        let mut receiving =
            IncomingSnapshot::new(TransferId(1), LogIndex(1), 6, b"", Instant(0)).unwrap();
        assert!(receiving.add(0, b"abc", Instant(0)));
        assert!(!receiving.add(4, b"ef", Instant(0)));
        assert!(!receiving.add(3, b"defg", Instant(0)));
        assert_eq!(receiving.finish(), None);
        assert!(receiving.add(3, b"def", Instant(0)));
        assert_eq!(receiving.finish().unwrap().as_slice(), b"abcdef");
        assert_eq!(receiving.finish(), None);
        assert!(
            IncomingSnapshot::new(TransferId(1), LogIndex(1), u64::MAX, b"", Instant(0)).is_none()
        );
    }
}
