//! Messages between masters. Consensus messages are carried as opaque bytes.

use crate::macros::message;
use crate::messages::task::AttemptRange;
use crate::wire::WireUuid;

message! {
    /// One message of the consensus library, from member to member.
    RaftMessage {
        /// The sending member's number in the Raft configuration.
        from_member: u64,
        /// The receiving member's number; 0, with no content, if the sender only identifies itself.
        to_member: u64,
        /// Bytes of `content`.
        content_length: u64,
        later {
            /// The newest data format that the sender reads.
            format: u32,
        }
    }
    parts {
        /// The message in the consensus library's own encoding.
        content: [u8; "consensus"] by content_length,
    }
}

message! {
    /// Asks to be added to the masters as a learner, then as a voter.
    MemberJoin {
        /// The number that the new member generated for itself.
        member: u64,
        /// The cluster of the new member's data folder. It must match the receiver's cluster.
        cluster_uuid: WireUuid,
        /// Bytes of `address`.
        address_length: u64,
        later {
            /// The newest data format that the new member reads.
            format: u32,
        }
    }
    parts {
        /// The address at which the other masters reach the new member.
        address: [u8; "UTF-8"] by address_length,
    }
}

message! {
    /// Confirms that the member is in the configuration as a learner. It becomes a voter
    /// automatically.
    MemberJoined {
        /// The cluster that the member now belongs to.
        cluster_uuid: WireUuid,
        /// Log index of the configuration that contains the member.
        index: u64,
    }
}

message! {
    /// Forwards the numbers of running tasks of a balancer group from the leader, so that every
    /// master can report them.
    RunningCounts {
        /// The group.
        group: u64,
        /// Number of `running`.
        job_count: u64,
    }
    parts {
        /// As in `lease_renew`.
        running: [AttemptRange; "attempt_range"] by job_count,
    }
}
