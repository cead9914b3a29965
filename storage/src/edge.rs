//! Performs the logic's effects, independently of threads and sockets.
//!
//! An effect that reads the disk becomes [`Work`], which any thread can perform. The data that was
//! read waits in [`ReadBuffers`] until the reply is sent. The service performs work on a thread
//! pool; the simulator performs the same work sequentially. See [`crate::disk::Disk`] for writes.

use std::collections::BTreeMap;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;

use node::logic::network::{NetworkEffect, Peer};
use proto::digest::verify;
use proto::ids::{BlockId, ClusterId, RingVersion};
use proto::live_set::LiveSetPage;
use proto::manifest::Manifest;
use proto::messages::file::{BlockContent, BlockPlace, BlockPut, BlockRange, FileResponse};
use proto::record::{self, Envelope};
use proto::status::BlockKind;
use proto::{limits, live_set};

use crate::disk::{
    Block, BlockMetadata, DiskCursor, DiskListing, ProvenRange, ReadError, Reader, Verifier,
};
use crate::disk_thread::{DiskDone, Job};
use crate::logic::register_changes;
use crate::logic::{
    BlockInfo, ContentType, DiskUsage, Effect, Event, FileAnswer, Form, Ticket, UnusedBlocks,
};

/// The number of blocks taken from the index at once when comparing it with a live set.
const SEARCH_BATCH: usize = 4096;

/// A function that returns the total and free bytes of the file system.
pub type DiskSpaceFn = Arc<dyn Fn() -> (u64, u64) + Send + Sync>;

/// A slow operation: reading, hashing or copying.
#[derive(Debug)]
pub enum Work {
    /// The work for [`Effect::Read`].
    Read {
        /// The ticket that identifies the result.
        ticket: Ticket,
        /// The block to read.
        block: BlockId,
        /// The form in which the data is kept.
        form: Form,
    },
    /// The work for [`Effect::Keep`].
    Keep {
        /// The ticket that identifies the result.
        ticket: Ticket,
        /// The UUID that the content must match.
        block: BlockId,
        kind: BlockKind,
        /// The content to verify.
        content: Vec<u8>,
    },
    /// The work for [`Effect::List`].
    List {
        /// The ticket that identifies the result.
        ticket: Ticket,
        /// The block after which the listing starts.
        after: Option<BlockId>,
        /// The maximum number of blocks to list.
        limit: usize,
    },
    /// The work for [`Effect::ListOnDisk`].
    ListOnDisk { ticket: Ticket, cursor: DiskCursor, limit: usize },
    /// The work for [`Effect::Count`].
    Count { ticket: Ticket, blocks: Vec<BlockId> },
    /// The work for [`Effect::Verify`].
    Verify {
        /// The ticket that identifies the result.
        ticket: Ticket,
        /// The block to verify.
        block: BlockId,
    },
    /// The work for [`Effect::FindUnused`].
    FindUnused {
        /// The ticket that identifies the result.
        ticket: Ticket,
        /// The ticket under which the live set page is kept.
        page: Ticket,
        /// The content of the page.
        content: Vec<u8>,
        /// The block after which the search starts.
        after: Option<BlockId>,
        /// Only blocks with a stamp below this are returned.
        below: u64,
        /// The maximum number of blocks to return.
        limit: usize,
    },
    /// The work for [`Effect::Measure`].
    Measure {
        /// The ticket that identifies the result.
        ticket: Ticket,
    },
    /// The work for [`Effect::AnswerFile`].
    Compose {
        /// The recipient and header fields of the reply.
        answer: FileAnswer,
        /// The contents of the file's blocks.
        pieces: Vec<Vec<u8>>,
    },
}

/// The result of [`Work`].
#[derive(Debug)]
pub enum Done {
    /// The result of [`Work::Read`] or [`Work::Keep`].
    Read {
        /// The ticket of the work.
        ticket: Ticket,
        /// A summary of the block, and its content or the record encoded from it.
        result: Result<(BlockInfo, Vec<u8>), ReadError>,
    },
    /// The result of [`Work::List`].
    Listed {
        /// The ticket of the work.
        ticket: Ticket,
        /// The listed blocks.
        held: Vec<BlockMetadata>,
        /// The total number of blocks on this node.
        total: u64,
    },
    /// The result of [`Work::ListOnDisk`].
    ListedOnDisk { ticket: Ticket, listing: DiskListing },
    /// The result of [`Work::Count`].
    Counted { ticket: Ticket, held: Vec<Option<u8>> },
    /// The result of [`Work::Verify`].
    Verified {
        /// The ticket of the work.
        ticket: Ticket,
        /// `Ok` if the block matches its digest.
        result: Result<(), ReadError>,
    },
    /// The result of [`Work::FindUnused`]. The page goes back into [`ReadBuffers`].
    UnusedFound {
        /// The ticket of the work.
        ticket: Ticket,
        /// The ticket under which the live set page is kept.
        page: Ticket,
        /// The content of the page.
        content: Vec<u8>,
        /// The unused blocks, or `None` if the page cannot be parsed.
        found: Option<UnusedBlocks>,
    },
    /// The result of [`Work::Measure`].
    Measured {
        /// The ticket of the work.
        ticket: Ticket,
        /// The disk space and counters.
        space: DiskUsage,
    },
    /// The result of [`Work::Compose`].
    Composed {
        /// The recipient.
        to: Peer,
        /// The encoded `file_response` record.
        record: Vec<u8>,
    },
}

/// Performs [`Work`]. Clones may run concurrently.
#[derive(Clone)]
pub struct Performer {
    reader: Reader,
    space: DiskSpaceFn,
}

impl std::fmt::Debug for Performer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Performer").field("reader", &self.reader).finish_non_exhaustive()
    }
}

impl Performer {
    /// Creates a performer that reads blocks with `reader` and measures disk space with `space`.
    #[must_use]
    pub fn new(reader: Reader, space: DiskSpaceFn) -> Performer {
        Performer { reader, space }
    }

    /// Performs one piece of work, blocking on disk I/O.
    #[must_use]
    pub fn perform(&self, work: Work) -> Done {
        match work {
            Work::Read { ticket, block, form } => {
                let result = match form {
                    Form::Record { offset: 0, length: 0, proof } => self.read_record(block, proof),
                    Form::Range { offset, length } => self.range_record(block, offset, length),
                    Form::Place => self.place_record(block),
                    Form::Handed { ring_version, stamp, replica_count } => {
                        self.read_for_transfer(block, ring_version, stamp, replica_count)
                    }
                    form => self.reader.read(block).and_then(|read| prepare(block, read, form)),
                };
                Done::Read { ticket, result }
            }
            Work::Keep { ticket, block, kind, content } => {
                let result = match verify(kind, block, &content) {
                    Ok(_) => prepare(block, Block { kind, content }, Form::Kept),
                    Err(_) => Err(ReadError::Damaged),
                };
                Done::Read { ticket, result }
            }
            Work::List { ticket, after, limit } => {
                let total = self.reader.counters().block_count;
                Done::Listed { ticket, held: self.reader.list(after, limit), total }
            }
            Work::ListOnDisk { ticket, cursor, limit } => {
                Done::ListedOnDisk { ticket, listing: self.reader.list_on_disk(cursor, limit) }
            }
            Work::Count { ticket, blocks } => {
                let readable = |block| {
                    if self.reader.contains(block) { self.reader.held(block) } else { None }
                };
                let held = blocks.into_iter().map(|it| Some(readable(it)?.replica_count)).collect();
                Done::Counted { ticket, held }
            }
            Work::Verify { ticket, block } => {
                Done::Verified { ticket, result: self.reader.read(block).map(|_| ()) }
            }
            Work::FindUnused { ticket, page, content, after, below, limit } => {
                let found = self.find_unused(&content, after, below, limit);
                Done::UnusedFound { ticket, page, content, found }
            }
            Work::Measure { ticket } => {
                let (total_bytes, free_bytes) = (self.space)();
                let counters = self.reader.counters();
                Done::Measured { ticket, space: DiskUsage { total_bytes, free_bytes, counters } }
            }
            Work::Compose { answer, pieces } => {
                Done::Composed { to: answer.to, record: compose(&answer, &pieces) }
            }
        }
    }
}

impl Performer {
    /// Finds the blocks that are in the range of a live set page but not listed in it.
    fn find_unused(
        &self,
        page: &[u8],
        after: Option<BlockId>,
        below: u64,
        limit: usize,
    ) -> Option<UnusedBlocks> {
        let page = LiveSetPage::read(page)?;
        let begin = BlockId(u128::from(page.first()) << 64);
        let mut after = after.or_else(|| begin.0.checked_sub(1).map(BlockId));
        let mut blocks = Vec::new();
        let held_count = self.reader.counters().block_count;
        loop {
            let held = self.reader.list(after, SEARCH_BATCH);
            let of_page = held.iter().take_while(|it| live_set::prefix(it.block) <= page.last());
            let mut count = 0;
            for it in of_page {
                (after, count) = (Some(it.block), count + 1);
                if it.stamp < below && !page.has(live_set::prefix(it.block)) {
                    blocks.push(it.block);
                }
                if blocks.len() >= limit {
                    return Some(UnusedBlocks { blocks, held_count, after });
                }
            }
            if count < SEARCH_BATCH {
                return Some(UnusedBlocks { blocks, held_count, after: None });
            }
        }
    }

    /// Reads a whole block into a reply record.
    fn read_record(
        &self,
        block: BlockId,
        proof: Verifier,
    ) -> Result<(BlockInfo, Vec<u8>), ReadError> {
        let mut block_length = 0;
        let (_, record) = self.reader.read_with_header(block, proof, |kind, length| {
            block_length = length as u64;
            record::encode_head(&head_of(block, kind, block_length, 0), &[length])
        })?;
        let found =
            BlockInfo { holds: ContentType::Content, block_length, answer_length: block_length };
        Ok((found, record))
    }

    /// Reads a range of a block into a reply record, with its proof.
    fn range_record(
        &self,
        block: BlockId,
        offset: u64,
        length: u64,
    ) -> Result<(BlockInfo, Vec<u8>), ReadError> {
        let range = offset as usize..offset.saturating_add(length) as usize;
        let ProvenRange { block_length, proof, content } = self.reader.read_range(block, range)?;
        let head = BlockRange { block_uuid: block.to_wire(), block_length, ..Default::default() };
        let found = BlockInfo { holds: ContentType::Content, block_length, answer_length: length };
        Ok((found, record::encode(&head, &[&proof, &content])))
    }

    /// Encodes a reply with the path of the block's own file, or with its content if it has no such
    /// file.
    fn place_record(&self, block: BlockId) -> Result<(BlockInfo, Vec<u8>), ReadError> {
        let Some((path, length)) = self.reader.own_file(block) else {
            return self.read_record(block, Verifier::Receiver);
        };
        let block_length = u64::from(length);
        let place = BlockPlace { block_uuid: block.to_wire(), block_length, ..Default::default() };
        let found = BlockInfo { holds: ContentType::Content, block_length, answer_length: 0 };
        Ok((found, record::encode(&place, &[path.as_os_str().as_bytes()])))
    }

    /// Reads a whole block into a `block_put` record for another storage node.
    fn read_for_transfer(
        &self,
        block: BlockId,
        ring_version: RingVersion,
        stamp: u64,
        replica_count: u8,
    ) -> Result<(BlockInfo, Vec<u8>), ReadError> {
        let mut block_length = 0;
        let (_, record) = self.reader.read_with_header(block, Verifier::Here, |kind, length| {
            block_length = length as u64;
            let put = BlockPut {
                block_uuid: block.to_wire(),
                kind: kind.to_wire(),
                ring_version: ring_version.0,
                replica_count,
                stamp,
                ..BlockPut::default()
            };
            record::encode_head(&put, &[length])
        })?;
        let found =
            BlockInfo { holds: ContentType::Content, block_length, answer_length: block_length };
        Ok((found, record))
    }
}

/// Converts a result of the disk thread into an event for the logic.
#[must_use]
pub fn disk_event(done: DiskDone) -> Event<'static> {
    match done {
        DiskDone::Put(done) => Event::PutDone(done),
        DiskDone::Touched { ticket, present } => Event::Touched { ticket, present },
        DiskDone::Deleted { ticket, result } => Event::Deleted { ticket, result },
    }
}

fn head_of(block: BlockId, kind: BlockKind, block_length: u64, offset: u64) -> BlockContent {
    BlockContent {
        block_uuid: block.to_wire(),
        kind: kind.to_wire(),
        block_length,
        offset,
        ..BlockContent::default()
    }
}

fn prepare(block: BlockId, read: Block, form: Form) -> Result<(BlockInfo, Vec<u8>), ReadError> {
    let block_length = read.content.len() as u64;
    let Form::Record { offset, length, .. } = form else {
        let holds = match read.kind {
            BlockKind::Content => ContentType::Content,
            BlockKind::Manifest => read_manifest(&read.content),
        };
        let found = BlockInfo { holds, block_length, answer_length: block_length };
        return Ok((found, read.content));
    };
    let left = block_length.checked_sub(offset).ok_or(ReadError::Range)?;
    let answer_length = if length == 0 { left } else { length.min(left) };
    // The casts are safe: both values are at most the length of the content in memory.
    let piece = &read.content[offset as usize..(offset + answer_length) as usize];
    let head = head_of(block, read.kind, block_length, offset);
    let found = BlockInfo { holds: ContentType::Content, block_length, answer_length };
    Ok((found, record::encode(&head, &[piece])))
}

fn read_manifest(content: &[u8]) -> ContentType {
    match Manifest::decode(content) {
        Ok(manifest) if manifest.length() <= limits::WHOLE_FILE_BYTES as u64 => {
            ContentType::Manifest(manifest)
        }
        Ok(manifest) => ContentType::LargeFile { length: manifest.length() },
        Err(_) => ContentType::NoManifest,
    }
}

fn compose(answer: &FileAnswer, pieces: &[Vec<u8>]) -> Vec<u8> {
    let response = FileResponse {
        file_uuid: answer.file.to_wire(),
        envelope: Envelope { request_id: answer.request_id.0, ..Envelope::default() },
        ring_version: answer.ring_version.0,
        ..FileResponse::default()
    };
    if answer.in_given_form {
        return record::encode_given(&response, &[&pieces.concat()]);
    }
    let length = pieces.iter().map(Vec::len).sum();
    let mut record = record::encode_head(&response, &[length]);
    record.reserve_exact(length);
    pieces.iter().for_each(|piece| record.extend_from_slice(piece));
    record
}

/// The next step in performing an effect.
#[derive(Debug)]
pub enum EffectRoute {
    Network(NetworkEffect),
    /// A job for the disk thread.
    Disk(Job),
    /// A job for [`crate::registers::store::Store::store`].
    Registers(register_changes::Job),
    /// Work for [`Performer::perform`].
    Work(Work),
    /// A cluster to join, for [`node::data_folder::DataFolder`] and the network.
    Join(ClusterId),
    /// The effect is complete.
    Nothing,
}

/// The next step after work is done.
#[derive(Debug)]
pub enum Finished {
    /// An event for the logic.
    Event(Event<'static>),
    /// A record for the network to send.
    Network(NetworkEffect),
}

/// Data that was read and is waiting to be sent. Admission control in the logic bounds its size.
#[derive(Debug, Default)]
pub struct ReadBuffers {
    contents: BTreeMap<Ticket, Vec<u8>>,
}

impl ReadBuffers {
    /// Starts an effect and returns the next step.
    ///
    /// # Panics
    /// Panics if the effect refers to data that is not kept, which is a bug in the logic.
    pub fn begin(&mut self, effect: Effect) -> EffectRoute {
        match effect {
            Effect::Network(effect) => EffectRoute::Network(effect),
            Effect::Put(put) => EffectRoute::Disk(Job::Put(put)),
            Effect::Touch { ticket, items } => EffectRoute::Disk(Job::Touch { ticket, items }),
            Effect::Delete { ticket, blocks, below } => {
                EffectRoute::Disk(Job::Delete { ticket, blocks, below })
            }
            Effect::FindUnused { ticket, page, after, below, limit } => {
                let content = self.take(page);
                EffectRoute::Work(Work::FindUnused { ticket, page, content, after, below, limit })
            }
            Effect::Read { ticket, block, form } => {
                EffectRoute::Work(Work::Read { ticket, block, form })
            }
            Effect::Keep { ticket, block, kind, content } => {
                EffectRoute::Work(Work::Keep { ticket, block, kind, content })
            }
            Effect::List { ticket, after, limit } => {
                EffectRoute::Work(Work::List { ticket, after, limit })
            }
            Effect::ListOnDisk { ticket, cursor, limit } => {
                EffectRoute::Work(Work::ListOnDisk { ticket, cursor, limit })
            }
            Effect::Count { ticket, blocks } => EffectRoute::Work(Work::Count { ticket, blocks }),
            Effect::Verify { ticket, block } => EffectRoute::Work(Work::Verify { ticket, block }),
            Effect::Registers(job) => EffectRoute::Registers(job),
            Effect::Measure { ticket } => EffectRoute::Work(Work::Measure { ticket }),
            Effect::Answer { to, request_id, ticket } => {
                let mut record = self.take(ticket);
                record::set_request_id(&mut record, request_id);
                EffectRoute::Network(NetworkEffect::Send { to, record })
            }
            Effect::AnswerFile(answer) => {
                let pieces = answer.pieces.iter().map(|&ticket| self.take(ticket)).collect();
                EffectRoute::Work(Work::Compose { answer, pieces })
            }
            Effect::Join { cluster } => EffectRoute::Join(cluster),
            Effect::Discard { ticket } => {
                self.take(ticket);
                EffectRoute::Nothing
            }
        }
    }

    /// Takes a result of a [`Performer`], keeps any data in it, and returns the next step.
    pub fn finish(&mut self, done: Done) -> Finished {
        Finished::Event(match done {
            Done::Read { ticket, result } => {
                let result = result.map(|(found, content)| {
                    self.contents.insert(ticket, content);
                    found
                });
                Event::ReadDone { ticket, result }
            }
            Done::Listed { ticket, held, total } => Event::Listed { ticket, held, total },
            Done::ListedOnDisk { ticket, listing } => Event::ListedOnDisk { ticket, listing },
            Done::Counted { ticket, held } => Event::Counted { ticket, held },
            Done::Verified { ticket, result } => Event::Verified { ticket, result },
            Done::UnusedFound { ticket, page, content, found } => {
                self.contents.insert(page, content);
                Event::UnusedFound { ticket, found }
            }
            Done::Measured { ticket, space } => Event::Measured { ticket, space },
            Done::Composed { to, record } => {
                return Finished::Network(NetworkEffect::Send { to, record });
            }
        })
    }

    /// Returns the number of kept items, which is 0 on an idle node.
    #[must_use]
    pub fn count(&self) -> usize {
        self.contents.len()
    }

    fn take(&mut self, ticket: Ticket) -> Vec<u8> {
        self.contents.remove(&ticket).expect("the logic answers only with what was read")
    }
}
