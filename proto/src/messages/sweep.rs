//! Garbage collection messages, between the masters and the worker that computes a round's live
//! set, or a writer whose upload must outlast the rounds and find room.

use crate::macros::message;
use crate::wire::WireUuid;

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
            /// Always 1: the worker has read every block that may name others. A leader of 0.5.0 refuses 0.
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
