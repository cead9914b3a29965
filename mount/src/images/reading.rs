//! Reads byte ranges of an image: metadata from memory, and content from the blocks of its files.
//!
//! All files in one read are fetched concurrently. If one block is unavailable, the whole read
//! fails. The kernel then retries page by page, so only that file's readers get the error.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use proto::ids::BlockId;
use proto::limits;

use crate::blocks::WantedBlock;
use crate::files::Files;
use crate::logic::image::{Device, Image, Piece};
use crate::refusal::Refusal;

/// The maximum size of one read, which is the most that the kernel requests.
const READ_BYTES: u64 = 1 << 20;

/// Reads a range of a device and passes it to `then`. The range is clamped to the device's length,
/// and gaps between files read as zeros.
pub(super) fn read(
    files: &Arc<Files>,
    image: &Image,
    device: Device,
    (offset, size): (u64, u64),
    then: impl FnOnce(Result<Bytes, Refusal>) + Send + 'static,
) {
    let length = match device {
        Device::Primary => image.primary_bytes(),
        Device::Big => image.big_bytes(),
    };
    let end = offset.saturating_add(size.min(READ_BYTES)).min(length);
    let range = offset.min(end)..end;
    let pieces: Vec<Piece> = image.pieces(device, range.clone()).collect();
    if let [piece] = &*pieces
        && piece.at == range.start
        && piece.within.end - piece.within.start == range.end - range.start
    {
        return files.read(piece.file, piece.length, piece.within.clone(), then);
    }
    let mut buffer = vec![0; within(&range, range.end)];
    if device == Device::Primary {
        let metadata = usize::try_from(range.start).ok().and_then(|at| image.metadata().get(at..));
        let metadata = metadata.unwrap_or_default();
        for (to, from) in buffer.iter_mut().zip(metadata) {
            *to = *from;
        }
    }
    if pieces.is_empty() {
        return then(Ok(buffer.into()));
    }
    // A one-block file has its block's ID. Larger files need their manifest, which `Files::read`
    // handles.
    let small = pieces.iter().filter(|piece| piece.length <= limits::BLOCK_BYTES as u64);
    files.blocks().fetch_together(
        small.map(|piece| WantedBlock::content(BlockId(piece.file.0), piece.length)),
    );
    let parts = Parts { buffer, left: pieces.len(), refused: None, then: Some(then) };
    let parts = Arc::new(Mutex::new(parts));
    for piece in pieces {
        let parts = Arc::clone(&parts);
        let at = within(&range, piece.at);
        files.read(piece.file, piece.length, piece.within, move |bytes| give(&parts, at, bytes));
    }
}

/// Returns the offset of `at` within a range of at most [`READ_BYTES`].
fn within(range: &Range<u64>, at: u64) -> usize {
    usize::try_from(at.saturating_sub(range.start)).unwrap_or(0)
}

/// A read being assembled. If it is dropped early, the reader gets an error.
struct Parts<F> {
    buffer: Vec<u8>,
    left: usize,
    refused: Option<Refusal>,
    then: Option<F>,
}

fn give<F: FnOnce(Result<Bytes, Refusal>)>(
    parts: &Mutex<Parts<F>>,
    at: usize,
    bytes: Result<Bytes, Refusal>,
) {
    // No update under this lock can panic halfway, so ignore poisoning.
    let mut state = parts.lock();
    match bytes {
        Ok(bytes) => match state.buffer.get_mut(at..at.saturating_add(bytes.len())) {
            Some(place) => place.copy_from_slice(&bytes),
            None => state.refused = Some(Refusal::Failed),
        },
        Err(refusal) => state.refused = Some(refusal),
    }
    state.left = state.left.saturating_sub(1);
    if state.left > 0 {
        return;
    }
    let buffer = std::mem::take(&mut state.buffer);
    let refused = state.refused;
    let then = state.then.take();
    drop(state);
    if let Some(then) = then {
        then(refused.map_or(Ok(buffer.into()), Err));
    }
}
