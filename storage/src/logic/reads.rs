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

/// The place of a block in the order of the disk. Compaction only moves a block to a later place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DiskPlace {
    pub(crate) volume: u32,
    /// Files of their own follow the volume that lists them.
    pub(crate) has_own_file: bool,
    /// The offset in the volume, or the folder of the file.
    pub(crate) position: u32,
    pub(crate) block: BlockId,
}

/// The point at which a listing in the order of the disk begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskCursor {
    Start,
    After(DiskPlace),
    /// After the block that follows this UUID, which serves as a random place.
    Near(BlockId),
}

/// Blocks in their order on the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskListing {
    pub held: Vec<BlockMetadata>,
    /// The cursor for the following blocks, or `None` if there were none.
    pub next: Option<DiskCursor>,
    /// The number of all blocks on this node.
    pub total: u64,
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
    /// The requested offset is past the end of the block, or the range can have no proof.
    #[error("the block has no such range")]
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
