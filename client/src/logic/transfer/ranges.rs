//! Fetches a range of a block, with the proof that it belongs to that block.
//!
//! If a node can give no proof, the fetch delivers the whole block, which its owner may want to keep.

use std::ops::Range;

use bytes::Bytes;
use proto::ids::{BlockId, NodeId};
use proto::messages::file::BlockRange;
use proto::proof::{covering, is_provable};
use proto::status::BlockKind;
use proto::time::Instant;

use super::Transfer;
use super::checks::RangeProof;
use super::get_state::{Expected, Get, HEAD, Target};
use super::ids::{FetchKey, GetId};

impl Target {
    /// Returns the whole pieces to ask for, or `None` if the whole block is needed.
    pub(super) fn pieces(&self) -> Option<Range<usize>> {
        let Target::Range { length, range } = self else { return None };
        Some(covering(range, *length)).filter(|pieces| is_provable(pieces, *length))
    }
}

impl Transfer {
    pub(super) fn begin_range(
        &mut self,
        now: Instant,
        get: GetId,
        block: BlockId,
        length: usize,
        range: Range<usize>,
    ) {
        let end = range.end.min(length);
        let range = range.start.min(end)..end;
        self.gets.gets.insert(get, Get::new(Target::Range { length, range }));
        let expected = Expected::Kind(BlockKind::Content);
        self.begin_fetch(now, FetchKey { get, index: HEAD }, block, expected, length as u64);
    }

    /// Handles a `block_range`.
    pub(super) fn take_range(
        &mut self,
        now: Instant,
        node: NodeId,
        key: FetchKey,
        head: &BlockRange,
        proof: &[u8],
        content: Bytes,
    ) {
        let target = self.gets.gets.get(&key.get).map(|get| &get.target);
        let Some((&Target::Range { length, .. }, pieces)) =
            target.zip(target.and_then(Target::pieces))
        else {
            return self.get_failed(now, node, key, "it sent a range, unasked");
        };
        if head.block_length != length as u64 || content.len() != pieces.len() {
            // Only the whole block shows whether the node or the caller is wrong.
            return self.ask_for_whole(now, node, key);
        }
        let range =
            RangeProof { block_length: length, offset: pieces.start, proof: proof.to_vec() };
        self.take_bytes(now, node, key, content, Some(range));
    }

    /// Makes a fetch of a range ask `node` again, for the whole block.
    fn ask_for_whole(&mut self, now: Instant, node: NodeId, key: FetchKey) {
        let target = self.gets.gets.get(&key.get).map(|get| &get.target);
        if let Some(Target::Range { length, .. }) = target
            && let Some(fetch) = self.gets.fetches.get_mut(&key)
        {
            fetch.range = None;
            fetch.length = *length as u64;
        }
        self.get_again(now, node, key);
    }
}
