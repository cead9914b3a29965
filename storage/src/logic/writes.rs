//! The writes that the logic requests from the disk, and their results.

use bytes::Bytes;
use proto::ids::BlockId;
use proto::status::BlockKind;

use super::Ticket;

/// A block to store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Put {
    /// The ticket that identifies the result.
    pub ticket: Ticket,
    pub block: BlockId,
    /// The block's kind, which is the context of its digest.
    pub kind: BlockKind,
    /// The block's stamp. If the block already exists, the higher stamp wins.
    pub stamp: u64,
    /// The required number of replicas, or 0 for the cluster's default. If the block already
    /// exists, the higher number wins.
    pub replica_count: u8,
    /// The block's content.
    pub content: Bytes,
}

impl Put {
    /// Returns the touch to apply if the block already exists.
    pub(crate) fn touch(&self) -> Touch {
        Touch { block: self.block, stamp: self.stamp, replica_count: self.replica_count }
    }
}

/// A request to raise the stamp and replica count of an existing block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Touch {
    pub block: BlockId,
    /// The minimum stamp.
    pub stamp: u64,
    /// The minimum number of required replicas.
    pub replica_count: u8,
}

/// The result of a successful put: the block is durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stored {
    /// True if the block was already stored.
    pub was_present: bool,
}

/// Why a block was not stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PutError {
    /// The content does not match the block's UUID.
    #[error("the bytes do not have the digest that the block's UUID says")]
    WrongDigest,
    /// The content exceeds the size limit for its kind of block.
    #[error("the block is larger than blocks of its kind may be")]
    TooLarge,
    #[error("the disk is full")]
    DiskFull,
    /// The index is full.
    #[error("the node has as many blocks as one node can hold; add storage nodes")]
    TooManyBlocks,
    /// The disk failed. After a failed sync, the node stores nothing until it restarts.
    #[error("the disk failed; see the node's log")]
    Failed,
}

/// The result of a [`Put`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PutDone {
    pub ticket: Ticket,
    /// `Ok` if the block is durable.
    pub result: Result<Stored, PutError>,
}
