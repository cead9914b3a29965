//! Tracks the large replies that have not reached their readers yet, and limits them.
//!
//! On a slow link such replies wait in the node's memory. Only the reader knows when one has arrived,
//! so it sends a receipt.

use std::collections::BTreeMap;

use node::logic::network::Peer;
use proto::ids::{BlockId, RequestId};
use proto::limits::RECEIPTED_BYTES;
use proto::time::{Duration, Instant};

/// The bytes in transit from which no reader gets a spare copy. One reader's window fits.
const SPARE_BYTES: u64 = 32 << 20;

/// The bytes in transit from which each reader gets only one block at a time.
const SHARED_BYTES: u64 = 48 << 20;

/// The bytes in transit from which no reader gets a further block.
const MOST_BYTES: u64 = 96 << 20;

/// The time in transit from which a reply counts as slow. Readers ask another node after 300 ms.
const SLOW: Duration = Duration::from_millis(150);

/// The time after which a reply counts no longer, because its reader has probably died.
const ABANDONED: Duration = Duration::from_secs(30);

/// The terms on which a reader asks for a block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ReadTerms {
    pub(super) sends_receipt: bool,
    /// True if another node is probably sending the same block.
    pub(super) is_spare: bool,
}

/// A large reply in transit.
#[derive(Clone, Copy, Debug)]
struct Reply {
    block: BlockId,
    bytes: u64,
    sent: Instant,
}

/// The large replies in transit.
#[derive(Debug, Default)]
pub(super) struct Backlog(BTreeMap<(Peer, RequestId), Reply>);

impl Backlog {
    /// Records a reply of `bytes`, or returns false if it must not be sent now.
    pub(super) fn admit(
        &mut self,
        now: Instant,
        (peer, request): (Peer, RequestId),
        (block, bytes): (BlockId, u64),
        terms: ReadTerms,
    ) -> bool {
        if bytes < RECEIPTED_BYTES || !terms.sends_receipt {
            return true;
        }
        let has_space = self.has_space(now, peer, terms);
        if has_space {
            self.0.insert((peer, request), Reply { block, bytes, sent: now });
        }
        has_space
    }

    /// Returns true if reading a block is useless, because it is known to be large and must wait.
    pub(super) fn would_refuse(
        &mut self,
        now: Instant,
        peer: Peer,
        block: BlockId,
        terms: ReadTerms,
    ) -> bool {
        terms.sends_receipt
            && self.0.values().any(|it| it.block == block)
            && !self.has_space(now, peer, terms)
    }

    fn has_space(&mut self, now: Instant, peer: Peer, terms: ReadTerms) -> bool {
        self.0.retain(|_, it| now < it.sent + ABANDONED);
        let limit = match self.0.keys().any(|(reader, _)| *reader == peer) {
            _ if terms.is_spare && self.is_congested(now) => 0,
            _ if terms.is_spare => SPARE_BYTES,
            true => SHARED_BYTES,
            false => MOST_BYTES,
        };
        self.0.values().map(|it| it.bytes).sum::<u64>() < limit
    }

    /// Handles a receipt.
    pub(super) fn arrived(&mut self, peer: Peer, request: RequestId) {
        self.0.remove(&(peer, request));
    }

    /// Returns true if the replies to several readers are slow. One reader may simply be frozen.
    fn is_congested(&self, now: Instant) -> bool {
        let slow = self.0.iter().filter(|(_, it)| now >= it.sent + SLOW);
        let mut readers = slow.map(|((reader, _), _)| reader);
        readers.next().is_some_and(|first| readers.any(|other| other != first))
    }
}

#[cfg(test)]
mod tests {
    use node::logic::network::Link;

    use super::*;

    const BLOCK: (BlockId, u64) = (BlockId(1), 4 << 20);
    const FIRST: ReadTerms = ReadTerms { sends_receipt: true, is_spare: false };

    fn of(reader: u32, request: u64) -> (Peer, RequestId) {
        (Peer::Link(Link(reader)), RequestId(request))
    }

    #[test]
    fn the_bytes_in_transit_are_bounded_and_one_reader_cannot_take_all() {
        let mut backlog = Backlog::default();
        let now = Instant(0);
        assert_eq!((0..99).filter(|it| backlog.admit(now, of(0, *it), BLOCK, FIRST)).count(), 12);
        assert_eq!((1..99).filter(|it| backlog.admit(now, of(*it, 0), BLOCK, FIRST)).count(), 12);
        assert!(backlog.admit(now, of(99, 0), (BlockId(2), 1_000), FIRST), "small blocks pass");
        let refused = [1, 2].map(|it| backlog.would_refuse(now, of(99, 0).0, BlockId(it), FIRST));
        assert_eq!(refused, [true, false]);
        backlog.arrived(of(1, 0).0, RequestId(0));
        assert!(backlog.admit(now, of(99, 1), BLOCK, FIRST));
        assert!(backlog.admit(now + ABANDONED, of(0, 99), BLOCK, FIRST));
    }

    #[test]
    fn a_congested_node_sends_no_spare_copy() {
        let mut backlog = Backlog::default();
        let spare = ReadTerms { is_spare: true, ..FIRST };
        backlog.admit(Instant(0), of(1, 0), BLOCK, FIRST);
        assert!(backlog.admit(Instant(0) + SLOW, of(2, 0), BLOCK, spare), "one frozen reader");
        assert!(!backlog.admit(Instant(0) + SLOW + SLOW, of(3, 0), BLOCK, spare));
        assert!(backlog.admit(Instant(0) + SLOW + SLOW, of(3, 0), BLOCK, FIRST));
    }
}
