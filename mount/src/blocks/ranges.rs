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
        let starts = covering(part, length).step_by(PIECE_BYTES);
        let mut state = self.state();
        let within = |start: usize| {
            let piece = state.pieces.get(&(block, length, start))?;
            part_of(piece, &(part.start.saturating_sub(start)..(part.end - start).min(piece.len())))
        };
        let parts = starts.map(within).collect::<Option<Vec<Bytes>>>()?;
        drop(state);
        Some(parts.concat().into())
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
        if content.len() == length {
            // The range covers the block, or the node has disagreed about its length.
            drop(state);
            self.keep(&[(BlockName::content(block), content.clone())]);
            return Some(part_of(&content, part).ok_or(Refusal::Failed));
        }
        for (piece, start) in content.chunks(PIECE_BYTES).zip(range.clone().step_by(PIECE_BYTES)) {
            let size = piece.len() as u64;
            state.pieces.insert((block, length, start), content.slice_ref(piece), size);
        }
        let within = part.start - range.start..part.end - range.start;
        Some(part_of(&content, &within).ok_or(Refusal::Failed))
    }
}
