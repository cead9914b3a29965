//! Messages about owners: their weights, their limits and their use of the cluster.

use crate::macros::{item, message};
use crate::wire::WireUuid;

message! {
    /// Changes the settings of a person. A number with all bits set leaves its setting unchanged.
    OwnerSet {
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// The share of the slots relative to other owners, from 1 to 1,000.
        weight: u32,
        /// The most unfinished jobs; 0 for no limit.
        job_limit: u64,
        /// The most bytes; 0 for no limit.
        byte_limit: u64,
        /// 1 for an admin, 0 for another person.
        is_admin: u8,
        /// 1 to set `system_user`.
        has_system_user: u8,
        /// Bytes of `name`.
        name_length: u64,
        /// Bytes of `system_user`.
        system_user_length: u64,
    }
    parts {
        /// The person.
        name: [u8; "UTF-8"] by name_length,
        /// The user that runs the person's tasks on workers with `user = "owner"`; may be empty.
        system_user: [u8; "UTF-8"] by system_user_length,
    }
}

impl OwnerSet {
    /// The highest weight.
    pub const WEIGHT_MAX: u32 = 1_000;
}

message! {
    /// Lists the people, and the other owners of unfinished jobs. Answered by `owner_entry`
    /// records, then `list_end`.
    OwnerQuery {
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
    }
}

message! {
    /// The settings of an owner and their use of the cluster.
    OwnerEntry {
        /// 1 if the owner is in the access list.
        is_person: u8,
        /// 1 for an admin.
        is_admin: u8,
        /// The share of the slots relative to other owners.
        weight: u32,
        /// The most unfinished jobs; 0 for no limit.
        job_limit: u64,
        /// The most bytes; 0 for no limit.
        byte_limit: u64,
        /// The unfinished jobs.
        job_count: u64,
        /// The running tasks, as the balancers reported them.
        running_count: u64,
        /// The bytes that the person's jobs and names referred to at the last garbage collection.
        byte_count: u64,
        /// Bytes of `name`.
        name_length: u64,
        /// Bytes of `system_user`.
        system_user_length: u64,
    }
    parts {
        /// The owner.
        name: [u8; "UTF-8"] by name_length,
        /// See `owner_set`.
        system_user: [u8; "UTF-8"] by system_user_length,
    }
}

message! {
    /// Reports the bytes of a person, which garbage collection has counted.
    OwnerBytes {
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// The bytes.
        byte_count: u64,
        /// Bytes of `name`.
        name_length: u64,
    }
    parts {
        /// The person.
        name: [u8; "UTF-8"] by name_length,
    }
}

message! {
    /// Sets the priority of a job across owners.
    JobRank {
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// The job.
        job_uuid: WireUuid,
        /// Jobs with a higher rank start first, regardless of shares. The default is 0.
        rank: i32,
    }
}

item! {
    /// A weight or a rank that differs from the default.
    "share_item" ShareItem {
        /// A digest of the owner's name for a weight, or the job for a rank.
        subject_uuid: WireUuid,
        /// The weight or the rank.
        value: i32,
    }
}

message! {
    /// The weights and ranks of a closed cluster. It occurs only inside a `feed_batch`.
    OwnerShares {
        /// Number of `weights`.
        weight_count: u64,
        /// Number of `ranks`.
        rank_count: u64,
        later {
            /// 1 if shared workers must keep the tasks of different people apart.
            separates_people: u8,
        }
    }
    parts {
        /// The weights of owners.
        weights: [ShareItem; "share_item"] by weight_count,
        /// The ranks of jobs.
        ranks: [ShareItem; "share_item"] by rank_count,
    }
}
