//! The results of reads that the logic requests from the disk.

use proto::ids::BlockId;
use proto::status::BlockKind;

/// The metadata of a durable block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockMetadata {
    pub block: BlockId,
    /// The block's kind, which is the context of its digest.
    pub kind: BlockKind,
    /// The block's length in bytes.
    pub length: u32,
    /// The last garbage collection round in which the block was stored or requested.
    pub stamp: u64,
    /// The required number of replicas, or 0 for the cluster's default.
    pub replica_count: u8,
}

/// Why a block could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// This node does not have the block.
    #[error("this node does not hold the block")]
    NotFound,
    /// The content does not match the digest. The node has dropped the block.
    #[error("the block is damaged here; read another replica")]
    Damaged,
    /// The requested offset is past the end of the block.
    #[error("the block ends before the offset that is asked for")]
    Range,
    /// An I/O error. The block counts as absent until a read succeeds.
    #[error("the disk failed; read another replica")]
    Failed,
}

/// The side that verifies a block's digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verifier {
    /// This node verifies the block.
    Here,
    /// The receiver verifies the block. If it is wrong, the receiver requests a part of it, which
    /// makes this node verify it.
    ///
    /// This applies only to large blocks. Compaction may move a small block during the read, and
    /// only the digest reveals that.
    Receiver,
}
