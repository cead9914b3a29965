//! The events that a storage node's logic receives and the effects that it requests.
//!
//! `edge.rs`, the disk thread and the simulator perform the effects.

use node::logic::network::{NetworkEffect, NetworkEvent, Peer};
use proto::ids::{BlockId, ClusterId, FileId, RequestId, RingVersion};
use proto::manifest::Manifest;
use proto::messages::file::StorageCounters;
use proto::status::BlockKind;

use super::reads::{DiskCursor, DiskListing};
use super::register_changes::{Job, JobDone};
use super::ticket::Ticket;
use super::writes::{Put, PutDone, PutError, Touch};
use crate::disk::{BlockMetadata, ReadError, Verifier};

/// An input to a storage node's logic.
#[derive(Debug)]
pub enum Event<'a> {
    Network(NetworkEvent<'a>),
    /// [`Effect::Put`] is done.
    PutDone(PutDone),
    /// [`Effect::Read`] or [`Effect::Keep`] is done. On success, the edge keeps the data.
    ReadDone {
        /// The ticket of the effect.
        ticket: Ticket,
        /// A summary of the block.
        result: Result<BlockInfo, ReadError>,
    },
    /// [`Effect::Touch`] is done.
    Touched {
        /// The ticket of the effect.
        ticket: Ticket,
        /// For each block, true if it is present and its raised values are durable.
        present: Vec<bool>,
    },
    /// [`Effect::Delete`] is done.
    Deleted {
        /// The ticket of the effect.
        ticket: Ticket,
        /// The number of blocks deleted. After an error, the blocks may or may not remain.
        result: Result<u64, PutError>,
    },
    /// [`Effect::List`] is done.
    Listed {
        /// The ticket of the effect.
        ticket: Ticket,
        /// The listed blocks, in ascending order of UUID.
        held: Vec<BlockMetadata>,
        /// The total number of blocks on this node.
        total: u64,
    },
    /// [`Effect::ListOnDisk`] is done.
    ListedOnDisk {
        ticket: Ticket,
        listing: DiskListing,
    },
    /// [`Effect::Count`] is done. Each readable block has its replica count.
    Counted {
        ticket: Ticket,
        held: Vec<Option<u8>>,
    },
    /// [`Effect::Verify`] is done.
    Verified {
        /// The ticket of the effect.
        ticket: Ticket,
        /// `Ok` if the block matches its digest.
        result: Result<(), ReadError>,
    },
    /// [`Effect::FindUnused`] is done.
    UnusedFound {
        /// The ticket of the effect.
        ticket: Ticket,
        /// The unused blocks, or `None` if the page cannot be parsed.
        found: Option<UnusedBlocks>,
    },
    /// [`Effect::Measure`] is done.
    Measured {
        /// The ticket of the effect.
        ticket: Ticket,
        /// The disk space and counters.
        space: DiskUsage,
    },
    /// [`Effect::Registers`] is done.
    RegistersDone(JobDone),
    /// A deadline passed.
    Tick,
}

/// A summary of a block whose data the edge keeps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockInfo {
    /// The type of the block's content. Relevant only when a whole file is requested.
    pub holds: ContentType,
    /// The length of the whole block.
    pub block_length: u64,
    /// The number of content bytes in the reply.
    pub answer_length: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ContentType {
    /// A file of one block, or a piece of a larger one.
    Content,
    /// The manifest of a file that is small enough to be sent whole.
    Manifest(Manifest),
    /// The manifest of a file that is too large to be sent whole.
    LargeFile {
        /// The file's length.
        length: u64,
    },
    /// A block that was stored as a manifest, but that this version cannot decode.
    NoManifest,
}

/// The disk space and counters, as measured by the edge.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskUsage {
    /// The size of the file system.
    pub total_bytes: u64,
    /// The free bytes of the file system.
    pub free_bytes: u64,
    /// The disk's counters. The logic counts replies itself.
    pub counters: StorageCounters,
}

/// The form in which the edge keeps a block that it has read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// A `block_content` record with a range of the block.
    Record {
        /// The offset of the first byte.
        offset: u64,
        /// The number of bytes; 0 means all from `offset` on.
        length: u64,
        /// The side that verifies a whole block. For a partial read, this node always verifies.
        proof: Verifier,
    },
    /// A `block_range` record.
    Range { offset: u64, length: u64 },
    /// A `block_place` record with the path of the block's own file; the content is not read. A
    /// block without its own file is read whole, as a `block_content` record.
    Place,
    /// The raw content, to become part of a file.
    Kept,
    /// A `block_put` record that sends the block to another storage node.
    Handed {
        /// The ring version under which the block is sent.
        ring_version: RingVersion,
        /// The block's stamp on this node.
        stamp: u64,
        /// The required number of replicas.
        replica_count: u8,
    },
}

/// The reply to a `file_request`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileAnswer {
    /// The recipient.
    pub to: Peer,
    /// The request that this reply answers.
    pub request_id: RequestId,
    /// True if the requester used the given form of the message, and needs the reply in that form.
    pub in_given_form: bool,
    /// The requested file.
    pub file: FileId,
    /// This node's ring version.
    pub ring_version: RingVersion,
    /// The tickets of the file's blocks, in order.
    pub pieces: Vec<Ticket>,
}

/// An I/O operation that a storage node's logic requests.
#[derive(Debug, PartialEq, Eq)]
pub enum Effect {
    /// A network operation.
    Network(NetworkEffect),
    /// Stores a block. [`Event::PutDone`] follows once it is durable.
    Put(Put),
    /// Reads a block and keeps it in the given form. Completed by [`Event::ReadDone`].
    Read {
        /// The ticket under which the data is kept.
        ticket: Ticket,
        /// The block to read.
        block: BlockId,
        /// The form in which the data is kept.
        form: Form,
    },
    /// Verifies and keeps a block that another node sent. Completed by [`Event::ReadDone`].
    Keep {
        /// The ticket under which the data is kept.
        ticket: Ticket,
        /// The UUID that the content must match.
        block: BlockId,
        kind: BlockKind,
        /// The block's content.
        content: Vec<u8>,
    },
    /// Durably raises the stamps and replica counts of those blocks that are present. Ordered with
    /// [`Effect::Put`] and [`Effect::Delete`]. Completed by [`Event::Touched`].
    Touch {
        /// The ticket that identifies the result.
        ticket: Ticket,
        /// The blocks and their new minimum values.
        items: Vec<Touch>,
    },
    /// Durably deletes blocks. Completed by [`Event::Deleted`].
    Delete {
        /// The ticket that identifies the result.
        ticket: Ticket,
        /// The blocks to delete.
        blocks: Vec<BlockId>,
        /// A block is deleted only if its stamp is below this when the delete runs.
        below: u64,
    },
    /// Finds stored blocks that a live set page does not list. Completed by [`Event::UnusedFound`].
    FindUnused {
        /// The ticket that identifies the result.
        ticket: Ticket,
        /// The ticket under which the page is kept. The page stays kept afterwards.
        page: Ticket,
        /// The block after which the search starts, or `None` for the start of the page.
        after: Option<BlockId>,
        /// Only blocks with a stamp below this are returned.
        below: u64,
        /// The maximum number of blocks to return.
        limit: usize,
    },
    /// Lists stored blocks. Completed by [`Event::Listed`].
    List {
        /// The ticket that identifies the result.
        ticket: Ticket,
        /// The block after which the listing starts, or `None` to start with the first.
        after: Option<BlockId>,
        /// The maximum number of blocks to list.
        limit: usize,
    },
    /// Lists stored blocks in their order on the disk. Completed by [`Event::ListedOnDisk`].
    ListOnDisk { ticket: Ticket, cursor: DiskCursor, limit: usize },
    /// Looks blocks up in the index, and writes nothing. Completed by [`Event::Counted`].
    Count { ticket: Ticket, blocks: Vec<BlockId> },
    /// Reads a block and verifies its digest. Completed by [`Event::Verified`].
    Verify {
        /// The ticket that identifies the result.
        ticket: Ticket,
        /// The block to verify.
        block: BlockId,
    },
    /// Makes a change of registers durable, in order with other such changes. Completed by
    /// [`Event::RegistersDone`].
    Registers(Job),
    /// Reads the disk space and counters. Completed by [`Event::Measured`].
    Measure {
        /// The ticket that identifies the result.
        ticket: Ticket,
    },
    /// Sends a kept record and releases it.
    Answer {
        /// The recipient.
        to: Peer,
        /// The request ID to put into the record.
        request_id: RequestId,
        /// The ticket under which the record is kept.
        ticket: Ticket,
    },
    /// Composes a file from kept blocks and sends it.
    AnswerFile(FileAnswer),
    /// Releases kept data.
    Discard {
        /// The ticket under which the data is kept.
        ticket: Ticket,
    },
    /// Durably records that this node belongs to a cluster, and announces that to every peer from
    /// then on.
    Join { cluster: ClusterId },
}

impl From<NetworkEffect> for Effect {
    fn from(effect: NetworkEffect) -> Effect {
        Effect::Network(effect)
    }
}

/// The result of comparing the local blocks with a live set page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnusedBlocks {
    /// The blocks that the page does not list and whose stamp is older than the given round.
    pub blocks: Vec<BlockId>,
    /// The total number of blocks on this node.
    pub held_count: u64,
    /// The block after which the search continues, or `None` if the page is finished.
    pub after: Option<BlockId>,
}
