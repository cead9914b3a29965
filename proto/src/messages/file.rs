//! Messages that store and fetch files and blocks on storage nodes.

use crate::macros::{item, message};
use crate::wire::WireUuid;

message! {
    /// Requests a whole file of at most 32 MiB. A larger file is refused with `too_large` and must
    /// be fetched with `block_get`.
    FileRequest {
        given {
            /// The file.
            file_uuid: WireUuid,
        }
        /// The sender's ring version; 0 if it has none.
        ring_version: u64,
    }
}

message! {
    /// A file's content.
    FileResponse {
        given {
            /// The file.
            file_uuid: WireUuid,
            /// Bytes of `content`.
            file_length: u64,
        }
        /// The replying node's ring version.
        ring_version: u64,
    }
    parts {
        /// The file's bytes.
        content: [u8; "bytes"] by file_length,
    }
}

message! {
    /// Stores a block. Answered by `block_stored` when the block is durable on the receiving node.
    BlockPut {
        /// The block's UUID, derived from the digest of `content` under the context of `kind`.
        block_uuid: WireUuid,
        /// See the list of block kinds.
        kind: u8,
        /// The sender's ring version.
        ring_version: u64,
        /// For a hand-off, the dead owner for which the receiver substitutes; zero if the receiver
        /// owns the block.
        hand_off_uuid: WireUuid,
        /// Bytes of `content`.
        content_length: u64,
        /// Number of replicas that the file needs; 0 for the cluster's default. The node keeps the
        /// highest number that it has received.
        replica_count: u8,
        /// The garbage collection round to stamp the block with. A storage node that transfers the
        /// block sends the block's stamp. Other senders send the newest round that they know, and
        /// the receiver uses its own round if that is higher.
        stamp: u64,
        later {
            /// 1 if the sender goes on with fewer replicas than the block needs. The receiver then
            /// offers the block to the other owners until they have it.
            is_short: u8,
            /// 1 for a page of the live set of round `stamp` that found no room on the disks. The node
            /// keeps it in memory until the next round.
            is_page: u8,
        }
    }
    parts {
        /// The block's bytes.
        content: [u8; "bytes"] by content_length,
    }
}

message! {
    /// Confirms that the block is durable on this node.
    BlockStored {
        /// The block.
        block_uuid: WireUuid,
        /// The replying node's ring version.
        ring_version: u64,
        /// 1 if the node already had the block.
        was_present: u8,
        /// A lower bound of the block's durable stamp. See `stored_round` in the messages that
        /// refer to stored files.
        stamp: u64,
        later {
            /// As in `block_presence`.
            fewer_after_ms: u64,
        }
    }
}

message! {
    /// Requests a block, or a byte range of a block.
    BlockGet {
        /// The block.
        block_uuid: WireUuid,
        /// The sender's ring version; 0 if it has none.
        ring_version: u64,
        /// Offset of the first requested byte.
        offset: u64,
        /// Number of requested bytes; 0 for all from `offset` on. The node verifies the block
        /// before it returns a partial range. The requester must verify a whole block itself. If
        /// that fails, it should request a partial range, so that the node detects the damage.
        length: u64,
        /// 1 if the sender is on the node's machine and prefers `block_place` to the bytes.
        is_beside: u8,
        later {
            /// 1 if the sender answers a reply of 256 KiB or more with `block_receipt`.
            sends_receipt: u8,
            /// 1 if another node is probably sending this block. A congested node answers `busy`.
            is_spare: u8,
            /// 1 if a worker is probably sending it, or will. The node answers `busy` if many readers say so.
            awaits_holder: u8,
            /// The worker that will have the block at `address`; zero if the sender shares nothing.
            holder_uuid: WireUuid,
            /// Bytes of `address`.
            address_length: u64,
            /// 1 if the sender wants `block_range`, which it can verify. The range must then consist of
            /// whole pieces.
            wants_proof: u8,
        }
    }
    parts {
        /// The address at which that worker answers `block_get`. With it, the reply may be
        /// `block_referral`.
        address: [u8; "UTF-8"] by address_length,
    }
}

message! {
    /// Names a worker that has the block, or is fetching it and answers when it has. The requester
    /// must verify its bytes. After any failure it repeats its `block_get` without an address.
    BlockReferral {
        /// The worker.
        holder_uuid: WireUuid,
        /// Length of the block in bytes.
        block_length: u64,
        /// Milliseconds for which to wait for the worker.
        timeout_ms: u32,
        /// Bytes of `address`.
        address_length: u64,
    }
    parts {
        /// The worker's address.
        address: [u8; "UTF-8"] by address_length,
    }
}

message! {
    /// Confirms that the `block_content` with this request id has arrived. There is no reply.
    BlockReceipt {}
}

message! {
    /// The location of a whole block on the node's machine, for a requester that can open it there.
    /// The requester must verify the bytes, as with `block_get`. If it cannot open the file, it
    /// requests the bytes instead.
    BlockPlace {
        /// The block.
        block_uuid: WireUuid,
        /// Length of the block in bytes. The block is the whole file at `path`.
        block_length: u64,
        /// Bytes of `path`.
        path_length: u64,
    }
    parts {
        /// The absolute path of the file.
        path: [u8; "bytes"] by path_length,
    }
}

message! {
    /// A block's bytes.
    BlockContent {
        /// The block.
        block_uuid: WireUuid,
        /// See the list of block kinds.
        kind: u8,
        /// Length of the whole block in bytes.
        block_length: u64,
        /// Offset of `content` in the block.
        offset: u64,
        /// Bytes of `content`.
        content_length: u64,
    }
    parts {
        /// The bytes.
        content: [u8; "bytes"] by content_length,
    }
}

message! {
    /// A range of a block of content, with a proof that it belongs to the block's UUID. A block is
    /// divided into pieces of 64 KiB, of which it must have at least two.
    BlockRange {
        /// The block.
        block_uuid: WireUuid,
        /// Length of the whole block in bytes.
        block_length: u64,
        /// Bytes of `proof`.
        proof_length: u64,
        /// Bytes of `content`.
        content_length: u64,
    }
    parts {
        /// The BLAKE3 chaining value of each piece of the block, in order, with 32 bytes each.
        proof: [u8; "bytes"] by proof_length,
        /// The requested bytes.
        content: [u8; "bytes"] by content_length,
    }
}

message! {
    /// Asks which blocks a node holds durably. Answered by `block_presence`.
    BlockQuery {
        /// The sender's ring version.
        ring_version: u64,
        /// The newest garbage collection round that the sender knows. Blocks that are present are
        /// stamped as by `block_put`.
        stamp: u64,
        /// Number of `blocks`.
        block_count: u64,
        /// Number of replicas that the blocks' file needs; 0 for the cluster's default.
        replica_count: u8,
        later {
            /// 1 if the sender only counts replicas. The node then stamps nothing, needs no lease,
            /// and answers for each block that it has with the number of replicas that the block needs.
            is_count: u8,
        }
    }
    parts {
        /// The blocks.
        blocks: [WireUuid; "uuid"] by block_count,
    }
}

message! {
    /// Reports which of the queried blocks the node holds durably.
    BlockPresence {
        /// The replying node's ring version.
        ring_version: u64,
        /// Number of `present`.
        present_count: u64,
        /// A lower bound of the durable stamps of the blocks that are present.
        stamp: u64,
        later {
            /// Milliseconds of failure after which a write may go on with fewer than the default
            /// number of replicas: 1 for at once, 0 for never.
            fewer_after_ms: u64,
        }
    }
    parts {
        /// For each queried block, in order: 1 if it is durable on this node, otherwise 0.
        present: [u8; "flags"] by present_count,
    }
}

item! {
    /// A block that one node offers to another.
    "offered_block" OfferedBlock {
        /// The block.
        block_uuid: WireUuid,
        /// The block's stamp, a garbage collection round.
        stamp: u64,
        /// Length of the block in bytes.
        length: u32,
        /// See the list of block kinds.
        kind: u8,
        /// Number of replicas that the block needs; 0 for the cluster's default.
        replica_count: u8,
    }
}

message! {
    /// Offers blocks to a node that owns them in the newest ring version. Answered by
    /// `block_offered`. A confirmation counts only if both nodes have the same ring version, so a
    /// node with a newer version refuses with `stale_ring` and a node with an older version with
    /// `unavailable`.
    BlockOffer {
        /// The sender's ring version.
        ring_version: u64,
        /// Number of `blocks`.
        block_count: u64,
        /// The last garbage collection round that the sender has completed.
        swept_round: u64,
    }
    parts {
        /// The blocks.
        blocks: [OfferedBlock; "offered_block"] by block_count,
    }
}

message! {
    /// Answers `block_offer` with the state of each block. The offering node then sends the wanted
    /// blocks with `block_put`.
    BlockOffered {
        /// The replying node's ring version.
        ring_version: u64,
        /// Number of `states`.
        state_count: u64,
    }
    parts {
        /// The state of each offered block, in order; see the list of offer states.
        states: [u8; "offer states"] by state_count,
    }
}

message! {
    /// Asks a storage node which of its blocks are under-replicated. Answered by `lacking_list`.
    LackingQuery {}
}

item! {
    /// A missing replica of a block.
    "lacking_replica" LackingReplica {
        /// The block.
        block_uuid: WireUuid,
        /// The storage node that should hold the replica but has not confirmed it.
        owner_uuid: WireUuid,
        /// Length of the block in bytes.
        length: u32,
        /// See the list of block kinds.
        kind: u8,
        /// Number of nodes that should hold the block.
        owner_count: u8,
    }
}

message! {
    /// The missing replicas that the node has found since the last ring change.
    LackingList {
        /// Number of under-replicated blocks on the node. `replicas` may cover only some of them.
        block_total: u64,
        /// Number of `replicas`.
        replica_count: u64,
    }
    parts {
        /// The missing replicas, ordered by block.
        replicas: [LackingReplica; "lacking_replica"] by replica_count,
    }
}

message! {
    /// Asks a storage node for its counters and space. Answered by `storage_space`.
    StorageQuery {}
}

item! {
    /// Counters of a storage node since it started.
    "storage_counters" StorageCounters {
        /// Blocks held.
        block_count: u64,
        /// Bytes of the blocks held.
        block_bytes: u64,
        /// Blocks stored since the start.
        put_count: u64,
        /// Bytes stored since the start.
        put_bytes: u64,
        /// Blocks or byte ranges served since the start.
        get_count: u64,
        /// Bytes served since the start.
        get_bytes: u64,
        /// Blocks found with a wrong digest.
        damaged_count: u64,
    }
}

message! {
    /// A storage node's counters and space.
    StorageSpace {
        /// Size in bytes of the file system that holds the node's data folder.
        total_bytes: u64,
        /// Free bytes on that file system.
        free_bytes: u64,
        /// Number of `counters`: 1.
        counters_count: u64,
    }
    parts {
        /// The counters.
        counters: [StorageCounters; "storage_counters"] by counters_count,
    }
}
