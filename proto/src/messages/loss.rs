//! Messages with which a check learns what is needed, and reports what is missing.

use crate::macros::message;
use crate::wire::WireUuid;

message! {
    /// Requests a piece of the list of keepers: the names and jobs with their files. Refused with
    /// `lapsed` if the master no longer has the list; the sender must then start from the beginning.
    KeeperQuery {
        /// `index` of the previous reply; 0 to start.
        index: u64,
        /// The bytes that the sender already has.
        offset: u64,
    }
}

message! {
    /// A piece of the list of keepers, in the encoding of `proto/src/keepers.rs`.
    KeeperPiece {
        /// The log index of the list.
        index: u64,
        /// The bytes of the whole list.
        total_bytes: u64,
        /// 1 if the masters accept a `loss_report` from the sender.
        may_report: u8,
        /// Bytes of `content`.
        content_length: u64,
    }
    parts {
        /// The bytes from `offset` on.
        content: [u8; "bytes"] by content_length,
    }
}

message! {
    /// Replaces the findings of the last check, unless those are of a later list. Needs data format 4.
    LossReport {
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// The log index of the keepers that were checked.
        checked_index: u64,
        /// The keepers with lost data that is not given up.
        lost_count: u64,
        /// The keepers whose missing data may be on a storage node that does not answer.
        away_count: u64,
        /// The keepers that are whole, and have blocks with too few replicas.
        lacking_count: u64,
        /// 1 if a missing block may name others, so that no live set can be built.
        is_incomplete: u8,
        /// Bytes of `examples`.
        examples_length: u64,
        /// Number of `ended`.
        ended_count: u64,
    }
    parts {
        /// The first keepers that miss data, for people.
        examples: [u8; "UTF-8"] by examples_length,
        /// The IDs of losses that were given up, and that no keeper has any more.
        ended: [WireUuid; "uuid"] by ended_count,
    }
}

message! {
    /// Gives up losses, so that garbage collection goes on. Needs data format 4.
    LossGiveUp {
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// The number of reset register shards that the admin has seen.
        reset_shard_count: u64,
        /// Bytes of `examples`.
        examples_length: u64,
        /// Number of `losses`.
        loss_count: u64,
    }
    parts {
        /// The first keepers with these losses, for the audit trail.
        examples: [u8; "UTF-8"] by examples_length,
        /// The IDs of the losses.
        losses: [WireUuid; "uuid"] by loss_count,
    }
}

message! {
    /// Asks for the findings of the last check, and for what holds up garbage collection.
    LossQuery {
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
    }
}

message! {
    /// Answers `loss_query`.
    LossState {
        /// The log index of the state.
        index: u64,
        /// The data format of the cluster. Below 4, no check is recorded and nothing is deleted.
        format: u32,
        /// As in the last `loss_report`.
        checked_index: u64,
        /// As in the last `loss_report`.
        lost_count: u64,
        /// As in the last `loss_report`.
        away_count: u64,
        /// As in the last `loss_report`.
        lacking_count: u64,
        /// As in the last `loss_report`.
        is_incomplete: u8,
        /// 1 if data may have been lost since that check.
        is_check_due: u8,
        /// 1 while a backup holds up garbage collection.
        is_backing_up: u8,
        /// The losses that are given up.
        given_up_count: u64,
        /// The register shards that went on without most of their replicas, and are not given up.
        reset_shard_count: u64,
        /// The register shards that wait for storage nodes that were removed as unresponsive.
        stuck_shard_count: u64,
        /// Bytes of `examples`.
        examples_length: u64,
    }
    parts {
        /// As in the last `loss_report`.
        examples: [u8; "UTF-8"] by examples_length,
    }
}
