//! Messages for secrets: values that only the tasks of their owner get.

use crate::macros::message;
use crate::wire::WireUuid;

message! {
    /// Sets or removes a secret of the sender.
    SecretSet {
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// Zero, or the public half of a new key for the sender's tasks. `name` is then
        /// `_REMUDA_KEY`, and `value` the secret half. A valid key that exists stays.
        public_key: [u8; 32],
        /// Bytes of `name`.
        name_length: u64,
        /// Bytes of `value`.
        value_length: u64,
    }
    parts {
        /// The name of the variable.
        name: [u8; "UTF-8"] by name_length,
        /// The value, without NUL. It is empty to remove the secret.
        value: [u8; "bytes"] by value_length,
    }
}

message! {
    /// Lists the sender's secrets without their values. Answered by `secret_entry` records, then
    /// `list_end`.
    SecretList {}
}

message! {
    /// Requests the secrets that an unfinished job names. Answered by `secret_entry` records, then
    /// `list_end`.
    SecretQuery {
        /// The job.
        job_uuid: WireUuid,
    }
}

message! {
    /// A secret.
    SecretEntry {
        /// Microseconds since it was set.
        age_us: u64,
        /// 1 if the worker must run the task as the system user of its owner.
        needs_own_user: u8,
        /// Bytes of `name`.
        name_length: u64,
        /// Bytes of `value`.
        value_length: u64,
        later {
            /// Log time in microseconds at which it was set.
            since_us: u64,
        }
    }
    parts {
        /// The name of the variable.
        name: [u8; "UTF-8"] by name_length,
        /// The value; empty in the answer to `secret_list`.
        value: [u8; "bytes"] by value_length,
    }
}
