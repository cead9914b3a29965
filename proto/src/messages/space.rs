//! Messages about stored data that nobody needs: undo of removals, other owners, and compaction.

use serde::{Deserialize, Serialize};

use crate::ids::{FileId, JobId, LogIndex};
use crate::macros::message;

message! {
    /// Lists the names and jobs that can be brought back, the newest first. Answered by `trash_list`.
    TrashQuery {
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
        /// Bytes of `selector`.
        selector_length: u64,
    }
    parts {
        /// A name, the name of a job or the beginning of its UUID; empty for all.
        selector: [u8; "UTF-8"] by selector_length,
    }
}

message! {
    /// Answers `trash_query`.
    TrashList {
        /// Log index of the state from which this reply was read.
        index: u64,
        /// Bytes of `entries`.
        entries_length: u64,
    }
    parts {
        /// At most 10,000 entries, in the encoding of `proto/src/messages/space.rs`.
        entries: [u8; "bytes"] by entries_length,
    }
}

impl TrashList {
    /// The most entries.
    pub const ENTRIES: usize = 10_000;
}

/// An entry of a `trash_list`, which is encoded with postcard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashEntry {
    /// The log index of the removal.
    pub removed_index: LogIndex,
    pub age_us: u64,
    /// The name, or that of the job.
    pub name: String,
    pub owner: String,
    pub target: TrashTarget,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrashTarget {
    File(FileId),
    Job(JobId),
}

message! {
    /// Brings a name back, or a job with its other forgotten parts. Needs data format 5.
    TrashRestore {
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// The log index of the removal.
        removed_index: u64,
        /// Bytes of `name`.
        name_length: u64,
    }
    parts {
        /// The name; empty for a job.
        name: [u8; "UTF-8"] by name_length,
    }
}

message! {
    /// Gives the names and the ended jobs of one owner to a person. Needs data format 5.
    OwnerTransfer {
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// Bytes of `from`.
        from_length: u64,
        /// Bytes of `to`.
        to_length: u64,
    }
    parts {
        /// The present owner, who may be revoked.
        from: [u8; "UTF-8"] by from_length,
        /// The person.
        to: [u8; "UTF-8"] by to_length,
    }
}

message! {
    /// Makes a storage node rewrite each volume that has deleted blocks. Answered by `compact_state`.
    CompactOrder {
        /// 1 to begin anew; 0 only asks.
        begins: u8,
    }
}

message! {
    /// Answers `compact_order`.
    CompactState {
        /// 0: no order since the node's start. 1: at work. 2: finished. 3: the disk has failed or is full.
        state: u8,
    }
}

impl CompactState {
    pub const UNORDERED: u8 = 0;
    pub const AT_WORK: u8 = 1;
    pub const FINISHED: u8 = 2;
    pub const FAILED: u8 = 3;
}
