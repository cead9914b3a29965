//! Messages for named locks. A client queues a claim, and renews it while it waits or holds the
//! lock.

use crate::macros::message;
use crate::time::Duration;
use crate::wire::WireUuid;

message! {
    /// Appends a claim to the queue of a lock, unless the holder has one there. Answered by `done`.
    /// Only `lock_state` says that the lock is held. Since data format 2.
    LockTake {
        /// A UUID that the client draws for this claim.
        holder_uuid: WireUuid,
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// 1 for a shared claim, 0 for an exclusive one.
        is_shared: u8,
        /// Bytes of `name`.
        name_length: u64,
    }
    parts {
        /// The name of the lock: 1 to 255 bytes.
        name: [u8; "bytes"] by name_length,
    }
}

message! {
    /// Removes a claim, if it exists. Answered by `done`. Since data format 2.
    LockRelease {
        /// The UUID of the claim.
        holder_uuid: WireUuid,
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// Bytes of `name`.
        name_length: u64,
    }
    parts {
        /// The name of the lock.
        name: [u8; "bytes"] by name_length,
    }
}

message! {
    /// Keeps a claim for 10 more seconds, without a log entry. Only the leader answers, with
    /// `lock_state`.
    LockRenew {
        /// The UUID of the claim.
        holder_uuid: WireUuid,
        /// Bytes of `name`.
        name_length: u64,
    }
    parts {
        /// The name of the lock.
        name: [u8; "bytes"] by name_length,
    }
}

message! {
    /// Answers `lock_renew`.
    LockState {
        /// The fencing token, which is the log index of the claim; 0 if the claim is gone.
        token: u64,
        /// 1 if the claim holds the lock. The client may rely on this for 8 seconds from the moment
        /// at which it sent `lock_renew`.
        is_held: u8,
        /// Log index of the state.
        index: u64,
    }
}

impl LockTake {
    /// The longest name of a lock.
    pub const NAME_BYTES: usize = 255;
}

impl LockRenew {
    /// How often a client renews its claim.
    pub const INTERVAL: Duration = Duration::from_secs(2);
    /// How long a holder relies on a renewal. The margin to [`LockRenew::EXPIRY`] covers unequal
    /// clock rates and the time to stop the protected work.
    pub const VALIDITY: Duration = Duration::from_secs(8);
    /// How long the leader keeps a claim without a renewal.
    pub const EXPIRY: Duration = Duration::from_secs(10);
}
