//! Garbage collection messages, between the masters and the worker that computes a round's live
//! set, or a writer whose upload must outlast the rounds and find room.

use crate::macros::{item, message};
use crate::wire::WireUuid;

item! {
    /// A file that the masters refer to.
    "root" Root {
        /// The file.
        file_uuid: WireUuid,
        /// Length of the file in bytes; 0 if the masters do not know it.
        length: u64,
        /// The kind of file, which determines the other files that it refers to; see the list of
        /// root kinds.
        kind: u8,
    }
}

message! {
    /// Requests the roots: the files that the masters refer to. Answered by `root_list`. Refused
    /// with `lapsed` if the master no longer has the list that the request continues; the sender
    /// must then start from the beginning.
    RootQuery {
        /// The garbage collection round. The list reflects a state after the log entry that started
        /// this round.
        sweep_round: u64,
        /// Number of roots that the sender has already received.
        after: u64,
        /// `index` of the previous reply; 0 to start.
        index: u64,
        later {
            /// A digest of the name of the only owner whose roots to list; zero for all roots.
            owner_uuid: WireUuid,
        }
    }
}

message! {
    /// Files that the masters refer to, all as of one log index.
    RootList {
        /// The log index at which the list was taken.
        index: u64,
        /// Total number of roots.
        root_total: u64,
        /// Number of `roots`.
        root_count: u64,
    }
    parts {
        /// The next roots of the list.
        roots: [Root; "root"] by root_count,
    }
}

message! {
    /// Delivers a round's live set to the masters. Answered by `sweep_marked`. Only the leader
    /// accepts it, and only while the task that computes the round's live set is unfinished.
    SweepMark {
        /// The garbage collection round.
        sweep_round: u64,
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// The worker that computed the live set. It must be in the roster.
        worker_uuid: WireUuid,
        /// The worker's incarnation.
        worker_incarnation: u64,
        /// Number of `pages`.
        page_count: u64,
        later {
            /// 1 if the worker has read every block that may name others. The leader refuses 0.
            is_proven: u8,
        }
    }
    parts {
        /// The pages of the live set in order, each a file of one block.
        pages: [WireUuid; "uuid"] by page_count,
    }
}

message! {
    /// Answers `sweep_mark`.
    SweepMarked {
        /// Log index of the entry.
        index: u64,
    }
}

message! {
    /// Tells the leader that an upload is in progress. The leader delays the round that would delete
    /// its blocks until the writer has stamped them again. Answered by `upload_held`.
    UploadHold {
        /// The lowest stamp of the sender's blocks that nothing refers to yet; 0 ends the hold.
        stored_round: u64,
    }
}

message! {
    /// Answers `upload_hold`.
    UploadHeld {
        /// The current garbage collection round.
        sweep_round: u64,
        /// The time after which the writer must send its next `upload_hold`, in microseconds.
        interval_us: u64,
        /// The master's applied index.
        index: u64,
    }
}

message! {
    /// Claims scarce room on storage for the outputs of an attempt. Answered by `room_claimed`.
    RoomClaim {
        /// The sender's number for the claim. A repeated claim keeps its turn.
        number: u64,
        /// The size of all replicas that the sender is about to store.
        replica_bytes: u64,
        /// The time for which the claim holds, in microseconds; 0 ends it.
        duration_us: u64,
    }
}

message! {
    /// Answers `room_claim`.
    RoomClaimed {
        /// The bytes of all earlier claims.
        earlier_bytes: u64,
        /// The master's applied index.
        index: u64,
    }
}
