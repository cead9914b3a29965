//! Messages for the masters' ordered keyspace, which holds names of files, limits and small user
//! values.

use crate::macros::{item, message};

item! {
    /// A condition of a transaction.
    "key_compare" KeyCompare {
        /// Length of the key in the transaction's `bytes`.
        key_length: u64,
        /// The required log index of the key's last change; 0 if the key must not exist.
        version: u64,
    }
}

item! {
    /// A write of a transaction.
    "key_write" KeyWrite {
        /// Length of the key in the transaction's `bytes`.
        key_length: u64,
        /// Length of the value, which follows the key.
        value_length: u64,
        /// 0: put. 1: delete.
        is_delete: u8,
    }
}

message! {
    /// Writes keys if all conditions hold, in one log entry. Answered by `key_result`.
    KeyTransaction {
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// The lowest garbage collection round with which the files that the values refer to were
        /// stamped; see `job_submit`.
        stored_round: u64,
        /// Number of `compares`.
        compare_count: u64,
        /// Number of `writes`.
        write_count: u64,
        /// Bytes of `bytes`.
        bytes_length: u64,
    }
    parts {
        /// The conditions.
        compares: [KeyCompare; "key_compare"] by compare_count,
        /// The writes.
        writes: [KeyWrite; "key_write"] by write_count,
        /// The keys of the conditions, then the keys and values of the writes, without separators.
        bytes: [u8; "bytes"] by bytes_length,
    }
}

message! {
    /// Answers `key_transaction`.
    KeyResult {
        /// 1 if the conditions held and the writes are committed.
        is_applied: u8,
        /// Log index of the entry.
        index: u64,
    }
}

message! {
    /// Lists keys in order. Answered by `key_entry` records under the same request id, then
    /// `list_end`.
    KeyRange {
        /// Maximum number of keys. The master may apply a lower limit.
        limit: u32,
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
        /// Bytes of `prefix`.
        prefix_length: u64,
        /// Bytes of `after`.
        after_length: u64,
        later {
            /// 1 if `prefix` is a whole key. If the sender may not read that key, it is refused.
            is_lookup: u8,
        }
    }
    parts {
        /// Only keys with this prefix.
        prefix: [u8; "bytes"] by prefix_length,
        /// Only keys that sort after this key.
        after: [u8; "bytes"] by after_length,
    }
}

message! {
    /// A key and its value.
    KeyEntry {
        /// Log index of the key's last change.
        version: u64,
        /// Bytes of `key`.
        key_length: u64,
        /// Bytes of `value`.
        value_length: u64,
        later {
            /// 1 for a name that all members may read.
            is_shared: u8,
            /// Bytes of `owner`.
            owner_length: u64,
        }
    }
    parts {
        /// The key.
        key: [u8; "bytes"] by key_length,
        /// The value.
        value: [u8; "bytes"] by value_length,
        /// The owner of a name in a closed cluster.
        owner: [u8; "UTF-8"] by owner_length,
    }
}
