//! The methods of the blocking API that store and fetch files and blocks.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};

use bytes::Bytes;
use proto::ids::{BlockId, FileId};
use proto::status::BlockKind;

use super::{Client, MEMORY_LIMIT, PendingResult};
use crate::connection::completion::completion;
use crate::connection::service::{Command, Sink, StreamItem};
use crate::error::ClientError;
use crate::files::protection::Protection;
use crate::files::source::{LocalFile, Memory, Source};
use crate::logic::files::{FilePlan, FilePlanner};
use crate::logic::transfer::{GetId, PutReport, PutTerms, SourceBlock};

impl Client {
    pub(crate) fn begin_put(
        &self,
        plan: FilePlan,
        source: Box<dyn Source>,
    ) -> PendingResult<PutReport> {
        let (reply, pending) = completion();
        // The first blocks of a large file must outlast the sending of the others.
        let own = || (plan.blocks.len() > 1).then(Protection::new);
        let protection = self.protection.clone().or_else(own);
        let terms = self.terms;
        match self.rehearsal {
            Some(_) => reply.complete(Ok(PutReport::default())),
            None => _ = self.service.tell(Command::Put { plan, source, terms, protection, reply }),
        }
        pending
    }

    /// Starts a search for blocks. Nodes that have a block stamp it as if it were stored now.
    pub(crate) fn begin_find(&self, blocks: &[BlockId]) -> PendingResult<PutReport> {
        let kind = BlockKind::Content;
        let source = |&block| SourceBlock { block, kind, length: 0 };
        let blocks = blocks.iter().map(source).collect();
        let plan = FilePlan { file: FileId(0), length: 0, blocks, manifest: None };
        let (reply, pending) = completion();
        // The nodes make the missing replicas afterwards. A count of 1 would skip an owner.
        let replica_count = Some(self.terms.replica_count).filter(|it| *it > 1).unwrap_or(0);
        let terms = PutTerms { replica_count, is_only_found: true };
        let source = Box::new(Memory(Arc::from([])));
        let protection = self.protection.clone();
        let _ = self.service.tell(Command::Put { plan, source, terms, protection, reply });
        pending
    }

    /// Starts storing bytes as a file and returns its UUID at once. Small files that are started in
    /// quick succession share their round trips.
    pub fn begin_put_bytes(
        &self,
        content: impl Into<Arc<[u8]>>,
    ) -> Result<(FileId, PendingResult<PutReport>), ClientError> {
        let content = content.into();
        let plan = FilePlanner::plan(&content)?;
        let file = plan.file;
        if content.starts_with(&proto::tree::MAGIC) {
            self.rehearsal.iter().for_each(|it| it.remember(file, &content));
        }
        Ok((file, self.begin_put(plan, Box::new(Memory(content)))))
    }

    /// Starts storing one block. The storage nodes refuse bytes that do not match its UUID.
    pub fn begin_put_block(
        &self,
        block: BlockId,
        kind: BlockKind,
        bytes: &[u8],
    ) -> PendingResult<PutReport> {
        let length = bytes.len() as u64;
        let blocks = vec![SourceBlock { block, kind, length }];
        let plan = FilePlan { file: FileId(block.0), length, blocks, manifest: None };
        self.begin_put(plan, Box::new(Memory(bytes.into())))
    }

    /// Stores bytes as a file. Returns when all replicas are durable.
    pub fn put_bytes(&self, content: impl Into<Arc<[u8]>>) -> Result<FileId, ClientError> {
        let content = content.into();
        let (file, begun) = self.begin_put_bytes(Arc::clone(&content))?;
        begun.wait()??;
        self.rehearsal.iter().for_each(|it| it.remember(file, &content));
        Ok(file)
    }

    /// Reads a local file to compute its UUID and length, then starts storing it. Blocks that the
    /// storage nodes lack are read a second time.
    ///
    /// # Errors
    /// [`ClientError::File`] and [`ClientError::TooLong`].
    pub fn begin_put_file(
        &self,
        path: &Path,
    ) -> Result<(FileId, u64, PendingResult<PutReport>), ClientError> {
        let plan = self.plan_of(path)?;
        Ok((plan.file, plan.length, self.begin_put_planned(plan, path)))
    }

    /// Starts storing a local file that [`Client::plan_of`] has read.
    pub fn begin_put_planned(&self, plan: FilePlan, path: &Path) -> PendingResult<PutReport> {
        self.begin_put(plan, Box::new(LocalFile(path.to_owned())))
    }

    /// Stores a local file; see [`Client::put_bytes`].
    pub fn put_file(&self, path: &Path) -> Result<FileId, ClientError> {
        let (file, _, begun) = self.begin_put_file(path)?;
        begun.wait()??;
        Ok(file)
    }

    /// Starts fetching a range of a file into memory. The range is clipped to the file and may then
    /// have at most `limit` bytes.
    pub fn begin_get(&self, file: FileId, range: Range<u64>, limit: u64) -> PendingResult<Vec<u8>> {
        let (reply, pending) = completion();
        if let Some(bytes) = self.rehearsal.as_ref().and_then(|it| it.read(file, &range)) {
            reply.complete(Ok(bytes));
            return pending;
        } else if let Some(blocks) = &self.other_blocks {
            reply.complete(blocks.range(file, &range, limit));
            return pending;
        }
        let sink = Sink::Memory { range: range.clone(), limit, content: Vec::new(), reply };
        let _ = self.service.tell(Command::GetFile { file, range, length: None, sink });
        pending
    }

    /// Fetches and verifies a whole file of at most [`MEMORY_LIMIT`] bytes.
    pub fn get_bytes(&self, file: FileId) -> Result<Vec<u8>, ClientError> {
        self.begin_get(file, 0..u64::MAX, MEMORY_LIMIT).wait()?
    }

    /// Fetches and verifies a range of a file. The range is clipped to the file.
    pub fn get_range(&self, file: FileId, range: Range<u64>) -> Result<Vec<u8>, ClientError> {
        self.begin_get(file, range, MEMORY_LIMIT).wait()?
    }

    /// Fetches and verifies one block of a known kind.
    pub fn read_block(&self, block: BlockId, kind: BlockKind) -> Result<Vec<u8>, ClientError> {
        self.begin_read_block(block, kind).wait()?
    }

    /// Starts fetching one block of a known kind.
    pub fn begin_read_block(&self, block: BlockId, kind: BlockKind) -> PendingResult<Vec<u8>> {
        self.begin_block(block, Some(kind), None)
    }

    /// Starts fetching one block. Many small blocks share a round trip only if their lengths are known.
    pub fn begin_block(
        &self,
        block: BlockId,
        kind: Option<BlockKind>,
        length: Option<u64>,
    ) -> PendingResult<Vec<u8>> {
        let (reply, pending) = completion();
        if let Some(blocks) = &self.other_blocks {
            reply.complete(blocks.block(block).map_err(ClientError::from));
            return pending;
        }
        let range = 0..u64::MAX;
        let limit = MEMORY_LIMIT;
        let sink = Sink::Memory { range, limit, content: Vec::new(), reply };
        let _ = self.service.tell(Command::GetBlock { block, kind, length, sink });
        pending
    }

    /// Works like [`Client::begin_block`], but gives the bytes in the frame that has brought them.
    pub fn begin_shared_block(
        &self,
        block: BlockId,
        kind: BlockKind,
        length: Option<u64>,
    ) -> PendingResult<Bytes> {
        let kind = Some(kind);
        self.begin_shared(block, |sink| Command::GetBlock { block, kind, length, sink })
    }

    /// Starts fetching and verifying a range of a block of content that has `length` bytes. The result is
    /// the whole block if that had to be fetched.
    pub fn begin_block_range(
        &self,
        block: BlockId,
        length: usize,
        range: Range<usize>,
    ) -> PendingResult<Bytes> {
        self.begin_shared(block, |sink| Command::GetBlockRange { block, length, range, sink })
    }

    fn begin_shared(
        &self,
        block: BlockId,
        command: impl FnOnce(Sink) -> Command,
    ) -> PendingResult<Bytes> {
        let (reply, pending) = completion();
        if let Some(blocks) = &self.other_blocks {
            reply.complete(blocks.block(block).map(Bytes::from).map_err(ClientError::from));
        } else {
            let _ = self.service.tell(command(Sink::Shared { content: Bytes::new(), reply }));
        }
        pending
    }

    /// Makes a worker's client take large blocks from other workers, and offer them those that it has
    /// read. The worker must answer `block_get` at `address`.
    pub fn share_blocks(&self, worker: proto::ids::NodeId, address: &str) {
        let _ = self.service.tell(Command::Share(worker, address.to_owned()));
    }

    /// Returns true if a large block is read from the disk of this machine, as far as the client knows.
    #[must_use]
    pub fn is_beside(&self, block: BlockId) -> bool {
        let (reply, pending) = completion();
        let _ = self.service.tell(Command::IsBeside(block, reply));
        pending.wait().unwrap_or(false)
    }

    /// Streams a range of a file in pieces, in any order. A slow reader slows the transfer down.
    pub fn stream(&self, file: FileId, range: Range<u64>) -> Pieces<'_> {
        let items = if let Some(blocks) = &self.other_blocks {
            blocks.stream(file, range)
        } else {
            let (sender, items) = channel();
            let sink = Sink::Stream(sender);
            let _ = self.service.tell(Command::GetFile { file, range, length: None, sink });
            items
        };
        Pieces { client: self, items, under_way: None, length: None, has_ended: false }
    }
}

/// Verified bytes of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    /// The offset of the bytes in the file.
    pub offset: u64,
    /// The bytes.
    pub content: Vec<u8>,
}

/// The pieces of a file as they arrive. Dropping this value cancels the rest of the transfer.
#[derive(Debug)]
pub struct Pieces<'a> {
    client: &'a Client,
    items: Receiver<StreamItem>,
    under_way: Option<(GetId, u64)>,
    length: Option<u64>,
    has_ended: bool,
}

impl Pieces<'_> {
    /// Returns the length of the whole file. It is known at the latest when the first piece
    /// arrives.
    #[must_use]
    pub fn length(&self) -> Option<u64> {
        self.length
    }

    /// Returns the next piece, or `None` at the end.
    ///
    /// # Errors
    /// [`ClientError`]. An error ends the stream.
    pub fn next_piece(&mut self) -> Result<Option<Piece>, ClientError> {
        Ok(self.next_shared()?.map(|(offset, content)| Piece { offset, content: content.into() }))
    }

    /// Works like [`Pieces::next_piece`], but returns the offset and the bytes without a copy.
    pub(crate) fn next_shared(&mut self) -> Result<Option<(u64, Bytes)>, ClientError> {
        // The call implies that the previous piece was consumed.
        if let Some((get, bytes)) = &mut self.under_way
            && *bytes > 0
        {
            self.client.service.tell(Command::Consumed(*get, std::mem::take(bytes)))?;
        }
        while !self.has_ended {
            match self.items.recv() {
                Ok(StreamItem::Opened(length)) => self.length = Some(length),
                Ok(StreamItem::Piece(get, offset, content)) => {
                    self.under_way = Some((get, content.len() as u64));
                    return Ok(Some((offset, content)));
                }
                Ok(StreamItem::End(result)) => {
                    self.has_ended = true;
                    result?;
                }
                Err(_) => {
                    self.has_ended = true;
                    return Err(ClientError::Stopped(crate::connection::completion::Closed));
                }
            }
        }
        Ok(None)
    }
}

impl Drop for Pieces<'_> {
    fn drop(&mut self) {
        if !self.has_ended
            && let Some((get, _)) = self.under_way
        {
            // Ignore the error: a stopped client has no transfers.
            let _ = self.client.service.tell(Command::Abandon(get));
        }
    }
}
