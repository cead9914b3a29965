//! Serves the reads of a client from something other than storage nodes, such as a backup.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};

use proto::ids::{BlockId, FileId};
use proto::limits::BLOCK_BYTES;
use proto::manifest::Manifest;

use crate::connection::service::StreamItem;
use crate::error::ClientError;
use crate::logic::transfer::{GetId, TransferError};

pub trait BlockSource: Send + Sync {
    /// Returns the verified bytes of a block, or `None` if they cannot be had.
    fn read(&self, block: BlockId) -> Option<Vec<u8>>;
}

#[derive(Clone)]
pub(crate) struct OtherBlocks(pub(crate) Arc<dyn BlockSource>);

impl fmt::Debug for OtherBlocks {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("OtherBlocks")
    }
}

impl OtherBlocks {
    pub(crate) fn block(&self, block: BlockId) -> Result<Vec<u8>, TransferError> {
        self.0.read(block).ok_or(TransferError::NotFound { block })
    }

    pub(crate) fn range(
        &self,
        file: FileId,
        range: &Range<u64>,
        limit: u64,
    ) -> Result<Vec<u8>, ClientError> {
        let mut content = Vec::new();
        let mut wanted = 0;
        self.send(file, range, &mut |item| {
            match item {
                StreamItem::Opened(length) => {
                    wanted = length.min(range.end).saturating_sub(range.start);
                }
                StreamItem::Piece(_, _, piece) => content.extend_from_slice(&piece),
                StreamItem::End(_) => {}
            }
            wanted <= limit
        })?;
        if wanted > limit {
            Err(ClientError::TooLarge { length: wanted, limit })
        } else {
            Ok(content)
        }
    }

    /// A thread reads one block ahead of the receiver.
    pub(crate) fn stream(&self, file: FileId, range: Range<u64>) -> Receiver<StreamItem> {
        let (sender, items) = sync_channel(1);
        let blocks = self.clone();
        // Without a thread, the receiver finds the channel closed.
        _ = std::thread::Builder::new().name("remuda-blocks".into()).spawn(move || {
            let result = blocks.send(file, &range, &mut |item| sender.send(item).is_ok());
            _ = sender.send(StreamItem::End(result));
        });
        items
    }

    /// Passes on the length of a file and the pieces of a range, until `take` returns false. Returns the length.
    fn send(
        &self,
        file: FileId,
        range: &Range<u64>,
        take: &mut dyn FnMut(StreamItem) -> bool,
    ) -> Result<u64, TransferError> {
        let head = self.block(BlockId(file.0))?;
        let manifest = Manifest::open(file, &head).ok();
        let length = manifest.as_ref().map_or(head.len() as u64, Manifest::length);
        let end = range.end.min(length);
        let mut offset = range.start;
        let mut goes_on = take(StreamItem::Opened(length));
        while goes_on && offset < end {
            let position = offset as usize / BLOCK_BYTES;
            let listed = manifest.as_ref().and_then(|manifest| manifest.block(position));
            let block = listed.map_or(BlockId(file.0), |(block, _)| block);
            let content = if listed.is_some() { self.block(block)? } else { head.clone() };
            let start = position * BLOCK_BYTES;
            let piece = content.get(offset as usize - start..BLOCK_BYTES.min(end as usize - start));
            let piece = piece.ok_or(TransferError::NotFound { block })?;
            // No transfer has this number, because the client begins none.
            goes_on = take(StreamItem::Piece(GetId(0), offset, piece.to_vec().into()));
            offset += piece.len() as u64;
        }
        Ok(length)
    }
}
