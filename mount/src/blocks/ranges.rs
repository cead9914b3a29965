//! Serves scattered reads from verified pieces of blocks, which stay only in memory.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use proto::ids::BlockId;
use proto::proof::{PIECE_BYTES, covering};

use super::{Blocks, part_of};
use crate::logic::disk::BlockName;
use crate::refusal::Refusal;
use crate::thread_pool::Timeliness;

impl Blocks {
    /// Reads part of a block of `length` bytes, if pieces that hold it were fetched lately.
    pub(crate) fn try_read_range(
        &self,
        block: BlockId,
        length: usize,
        part: &Range<usize>,
    ) -> Option<Bytes> {
        let range = covering(part, length);
        let mut state = self.state();
        let mut content = Vec::with_capacity(part.len());
        for start in range.step_by(PIECE_BYTES) {
            let piece = state.pieces.get(&(block, length, start))?;
            let within = part.start.saturating_sub(start)..(part.end - start).min(piece.len());
            content.extend_from_slice(piece.get(within)?);
        }
        Some(content.into())
    }

    /// Fetches part of a block of `length` bytes, and passes it to `then` on another thread. Passes `None`
    /// if the caller must fetch the whole block.
    pub(crate) fn fetch_range(
        self: &Arc<Blocks>,
        block: BlockId,
        length: usize,
        part: Range<usize>,
        then: impl FnOnce(Option<Result<Bytes, Refusal>>) + Send + 'static,
    ) {
        let blocks = Arc::clone(self);
        // If the queue is full, `then` is dropped, which fails its reply.
        _ = self.workers.submit(move |begun| match begun {
            Timeliness::Late if blocks.is_stalled() => then(Some(Err(Refusal::Unavailable))),
            _ => then(blocks.obtain_range(block, length, &part)),
        });
    }

    fn obtain_range(
        &self,
        block: BlockId,
        length: usize,
        part: &Range<usize>,
    ) -> Option<Result<Bytes, Refusal>> {
        let range = covering(part, length);
        let content = match self.origin.range(block, length, range.clone())? {
            Ok(content) => content,
            Err(error) => return Some(Err(self.refusal(BlockName::content(block), &error))),
        };
        self.counters.fetched_bytes.fetch_add(content.len() as u64, Ordering::Relaxed);
        let mut state = self.state();
        state.last_arrival = self.clock.now();
        for (piece, start) in content.chunks(PIECE_BYTES).zip(range.clone().step_by(PIECE_BYTES)) {
            // A node before 0.5.0 sends the whole block, which a slice would hold in memory.
            let copy = Bytes::copy_from_slice(piece);
            state.pieces.insert((block, length, start), copy, piece.len() as u64);
        }
        let within = part.start - range.start..part.end - range.start;
        Some(part_of(&content, &within).ok_or(Refusal::Failed))
    }
}
