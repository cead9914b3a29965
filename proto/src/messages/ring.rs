//! Messages about the ring, between the masters, the storage nodes and their clients.

use crate::macros::{item, message};
use crate::wire::WireUuid;

message! {
    /// Requests the ring and the addresses of its storage nodes.
    RingQuery {
        /// The sender's ring version; 0 if it has none.
        ring_version: u64,
    }
}

item! {
    /// A storage node of the ring.
    "ring_member" RingMember {
        /// The node.
        node_uuid: WireUuid,
        /// The UUID of its data folder.
        store_uuid: WireUuid,
        /// Its weight.
        weight: u32,
        /// Number of its zone.
        zone: u32,
        /// Its machine; zero if unknown.
        machine_uuid: WireUuid,
        /// Length of its address in `addresses`, which holds all addresses concatenated.
        address_length: u64,
    }
}

message! {
    /// The ring. Placement is a pure function of this message.
    RingReply {
        /// The ring version.
        ring_version: u64,
        /// Number of partitions, a power of two.
        partition_count: u64,
        /// Default number of replicas of a file.
        replica_count: u32,
        /// Number of `members`.
        member_count: u64,
        /// Bytes of `addresses`.
        addresses_length: u64,
        /// Number of `older`.
        older_count: u64,
        /// Number of `older_members`.
        older_member_count: u64,
        /// Number of `registers`.
        register_run_count: u64,
        /// The current garbage collection round. Blocks stored from now on are stamped with it.
        sweep_round: u64,
        later {
            /// Number of nodes that were removed as unresponsive, and that nobody has given up. They
            /// may have a block that no member has.
            awaited_count: u64,
        }
    }
    parts {
        /// The storage nodes, ordered by UUID.
        members: [RingMember; "ring_member"] by member_count,
        /// The addresses of `members`, then those of `older_members`, without separators.
        addresses: [u8; "UTF-8"] by addresses_length,
        /// The earlier versions that are not drained or that some registers still use, newest
        /// first.
        older: [OlderRing; "older_ring"] by older_count,
        /// The members of the earlier versions, in the order of `older`.
        older_members: [RingMember; "ring_member"] by older_member_count,
        /// The active ring version of each register shard. The ranges cover all shards in order.
        registers: [RegisterRange; "register_run"] by register_run_count,
    }
}

item! {
    /// An earlier version of the ring.
    "older_ring" OlderRing {
        /// The ring version.
        ring_version: u64,
        /// Number of this version's members in `older_members`.
        member_count: u64,
        /// See the list of ring uses.
        holds_blocks: u8,
    }
}

item! {
    /// Consecutive register shards with the same active ring version.
    "register_run" RegisterRange {
        /// Number of shards.
        part_count: u32,
        /// The active ring version of these shards.
        ring_version: u64,
    }
}

message! {
    /// Changes the ring. Answered by `ring_changed`. Refused with `not_allowed` while an earlier
    /// change is in progress, unless it is forced.
    RingChange {
        /// See the list of ring actions.
        action: u8,
        /// The node; zero if the action applies to all nodes.
        node_uuid: WireUuid,
        /// The node's weight; 0 to use its current weight, or the weight that it registered with.
        weight: u32,
        /// 1 to proceed even if a change is in progress or the node to be removed still responds.
        is_forced: u8,
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// 1 to set the node's zone to `zone`.
        sets_zone: u8,
        /// Bytes of `zone`.
        zone_length: u64,
    }
    parts {
        /// The node's failure zone.
        zone: [u8; "UTF-8"] by zone_length,
    }
}

message! {
    /// Confirms that the ring change is in the log.
    RingChanged {
        /// The ring version after the change.
        ring_version: u64,
        /// Log index of the entry.
        index: u64,
    }
}

message! {
    /// Asks the leader for the status of the ring. Answered by `ring_status`.
    RingStatusQuery {}
}

item! {
    /// The latest progress report of a storage node; all zero if it has not reported.
    "storage_progress" StorageProgress {
        /// The node's ring version.
        ring_version: u64,
        /// The node's newest ring version at the start of its last completed replica check. Every
        /// owner in that version has confirmed a durable replica of each of the node's blocks.
        passed_version: u64,
        /// The last requested round of replica checks that the node has completed.
        pass_round: u64,
        /// The last requested scrub round that the node has completed. A scrub verifies the digests
        /// of all blocks.
        scrub_round: u64,
        /// Blocks held.
        block_count: u64,
        /// Bytes of the blocks held.
        block_bytes: u64,
        /// Blocks that the current replica check has finished.
        pass_done: u64,
        /// Total blocks of the current replica check; 0 if none is running.
        pass_total: u64,
        /// Blocks that were under-replicated when they were last checked.
        lacking_count: u64,
        /// Misplaced blocks: those that the node holds but does not own.
        foreign_count: u64,
        /// Blocks that replica checks have sent to other nodes since the start.
        moved_count: u64,
        /// Bytes of the blocks sent.
        moved_bytes: u64,
        /// Blocks that the current scrub has verified.
        scrub_done: u64,
        /// Total blocks of the current scrub; 0 if none is running.
        scrub_total: u64,
        /// Blocks found damaged since the start.
        damaged_count: u64,
        /// Damaged blocks repaired from other replicas since the start.
        mended_count: u64,
        /// Size of the node's file system in bytes.
        total_bytes: u64,
        /// Free bytes on that file system.
        free_bytes: u64,
        /// The last garbage collection round that the node has completed.
        swept_round: u64,
        /// Unused blocks that garbage collection has deleted since the start.
        swept_count: u64,
    }
}

message! {
    /// Reports a storage node's progress to the leader once a second, and renews the node's
    /// membership lease. Answered by `storage_told`.
    StorageReport {
        /// The node's incarnation.
        incarnation: u64,
        /// The UUID of the node's data folder.
        store_uuid: WireUuid,
        /// Number of `progress`: 1.
        progress_count: u64,
        later {
            /// A durable counter that rises in every second in which the node stores something. A
            /// node that registers with a lower one was rolled back.
            write_count: u64,
            /// 1 if the node cannot write to its data folder.
            cannot_write: u8,
            /// The round whose live set the node cannot get from any node; 0 for none.
            unreadable_round: u64,
            /// 1 if the node has little room left.
            is_short_of_space: u8,
        }
    }
    parts {
        /// The node's progress.
        progress: [StorageProgress; "storage_progress"] by progress_count,
    }
}

message! {
    /// Answers `storage_report`.
    StorageTold {
        /// The newest ring version. A node that lacks this version requests it.
        ring_version: u64,
        /// Milliseconds for which the node may accept blocks, counted from when it sent the report;
        /// 0 if the node is not a member.
        lease_ms: u64,
        /// The last requested round of replica checks.
        pass_round: u64,
        /// The last requested scrub round.
        scrub_round: u64,
        /// The current garbage collection round. Blocks that are stored or found present are
        /// stamped with it.
        sweep_round: u64,
        /// Number of `mark`; 0 while the round has no live set, and for a node that has completed
        /// the round.
        mark_count: u64,
        later {
            /// The value for `fewer_after_ms` of `block_presence`.
            fewer_after_ms: u64,
            /// Bytes of `hindrance`.
            hindrance_length: u64,
            /// 1 if `mark` had `is_proven` in its `sweep_mark`. The node ignores any other live set.
            is_proven: u8,
            /// Number of `given_up`.
            given_up_count: u64,
        }
    }
    parts {
        /// The pages of the round's live set, each a file of one block. The node must delete a
        /// block that is not in the live set and was last stamped two or more rounds ago.
        mark: [WireUuid; "uuid"] by mark_count,
        /// The reason why the node gets no blocks, and what to do; empty if there is none. The node
        /// then registers again every second.
        hindrance: [u8; "UTF-8"] by hindrance_length,
        /// The stores that are gone for good. A register shard moves without them.
        given_up: [WireUuid; "uuid"] by given_up_count,
    }
}

item! {
    /// A storage node as the leader sees it.
    "ring_node" RingNode {
        /// The node.
        node_uuid: WireUuid,
        /// Its weight in the newest ring version.
        weight: u32,
        /// Number of its zone in that version.
        zone: u32,
        /// See the list of ring states.
        state: u8,
        /// Milliseconds since the leader last received a message from the node; 2^64-1 for never.
        silent_ms: u64,
        /// Milliseconds until the node is removed for being unresponsive; 2^64-1 if it is
        /// responsive.
        removal_ms: u64,
    }
}

message! {
    /// The status of the ring.
    RingStatus {
        /// The newest version.
        ring_version: u64,
        /// The oldest version whose placement some blocks may still follow; equal to the newest
        /// version if no blocks are moving.
        oldest_version: u64,
        /// Register shards that have not yet moved to the newest version.
        register_part_count: u64,
        /// Default number of replicas of a file.
        replica_count: u32,
        /// Number of partitions.
        partition_count: u64,
        /// The last requested round of replica checks.
        pass_round: u64,
        /// The last requested scrub round.
        scrub_round: u64,
        /// Number of `nodes`.
        node_count: u64,
        /// Number of `progress`; equal to `node_count`.
        progress_count: u64,
        /// The current garbage collection round.
        sweep_round: u64,
        /// The last requested garbage collection round. Rounds run one after another until this one
        /// is complete.
        sweep_target: u64,
        /// 1 if the round has its live set and the nodes are deleting unused blocks.
        is_marked: u8,
        /// Nodes that were removed for being unresponsive and may hold the only replicas of some
        /// blocks. Those blocks are unavailable until the nodes return or a user removes them.
        missed_count: u64,
    }
    parts {
        /// The storage nodes, ordered by UUID.
        nodes: [RingNode; "ring_node"] by node_count,
        /// The latest report of each node.
        progress: [StorageProgress; "storage_progress"] by progress_count,
    }
}

item! {
    /// A register shard whose highest tags were copied to a majority of its replicas in another
    /// ring version.
    "register_move" RegisterMove {
        /// Number of the shard.
        part: u32,
        /// The version that the shard leaves. The move applies only if this is still the active
        /// version.
        from_version: u64,
        /// The shard's new active version.
        to_version: u64,
    }
}

message! {
    /// Asks the masters to activate a ring version for register shards. Answered by
    /// `register_activated`, even if no move applied.
    RegisterActivate {
        /// Number of `moves`.
        move_count: u64,
    }
    parts {
        /// The shards to move.
        moves: [RegisterMove; "register_move"] by move_count,
    }
}

message! {
    /// Confirms that the entry is applied. See `ring_reply` for the versions that are now active.
    RegisterActivated {
        /// Log index of the entry.
        index: u64,
    }
}
