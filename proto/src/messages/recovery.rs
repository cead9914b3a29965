//! Messages with which an admin backs up the masters' state and removes masters.

use crate::macros::message;
use crate::wire::WireUuid;

message! {
    /// Requests a piece of the masters' state. Refused with `lapsed` if the master no longer has
    /// the state that the request continues; the sender must then start from the beginning.
    BackupQuery {
        /// `index` of the previous reply; 0 to start.
        index: u64,
        /// The bytes that the sender already has.
        offset: u64,
    }
}

message! {
    /// A piece of the masters' state, in the encoding of snapshots.
    BackupPiece {
        /// The log index of the state.
        index: u64,
        /// The cluster.
        cluster_uuid: WireUuid,
        /// The log time of the state, in microseconds.
        log_time_us: u64,
        /// The bytes of the whole state.
        total_bytes: u64,
        /// Bytes of `content`.
        content_length: u64,
    }
    parts {
        /// The bytes from `offset` on.
        content: [u8; "bytes"] by content_length,
    }
}

message! {
    /// Begins, renews or ends a backup. For 60 s the masters accept no live set. They keep the
    /// segments that are listed now even after a merge. Needs data format 4.
    BackupHold {
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// A UUID that the sender has drawn for this backup.
        backup_uuid: WireUuid,
        /// 1 if the backup has ended.
        has_ended: u8,
    }
}

impl BackupHold {
    /// How long a hold lasts without a renewal.
    pub const LASTS: crate::time::Duration = crate::time::Duration::from_secs(60);
}

message! {
    /// Lists the members of the Raft group. Answered by `member_entry` records, then `list_end`.
    MemberQuery {
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
    }
}

message! {
    /// A member of the Raft group.
    MemberEntry {
        /// The member ID.
        member: u64,
        /// 1 for a voter, 0 for a learner.
        is_voter: u8,
        /// 1 for the leader.
        leads: u8,
        /// The master's node; zero for a learner, which is not in the roster.
        entry_uuid: WireUuid,
        /// Bytes of `address`.
        address_length: u64,
    }
    parts {
        /// The master's address.
        address: [u8; "UTF-8"] by address_length,
    }
}

message! {
    /// Removes a master from the Raft group. A learner takes a voter's place in the same step.
    MemberRemove {
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// The member ID.
        member: u64,
    }
}
