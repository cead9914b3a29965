//! Messages that read and write registers, and move their replicas when the ring changes.
//!
//! The writes of a register are ordered by their *tags*: (sequence, writer, operation), compared in
//! this order. The tag of a register that was never written is all zero. A writer gets a new UUID
//! at each start, and `operation` counts its writes.

use crate::macros::{item, message};
use crate::wire::WireUuid;

message! {
    /// Reads a register from one replica. Answered by `register_value`. Refused with `stale_ring`
    /// if `ring_version` is not the active version of the register's shard, or if the shard is
    /// sealed.
    RegisterRead {
        /// The register.
        register_address: u64,
        /// The active ring version of the register's shard.
        ring_version: u64,
        /// 1 to return the value; 0 to return only the tag.
        wants_value: u8,
        /// 1 to read this node's own copy regardless of the ring.
        is_local: u8,
    }
}

message! {
    /// The durable state of a register on one replica.
    RegisterValue {
        /// The register.
        register_address: u64,
        /// The active ring version of the register's shard on this node.
        ring_version: u64,
        /// Sequence of its tag.
        sequence: u64,
        /// Writer of its tag.
        writer_uuid: WireUuid,
        /// Operation of its tag.
        operation: u64,
        /// Bytes of `value`.
        value_length: u64,
    }
    parts {
        /// The value, if it was requested.
        value: [u8; "bytes"] by value_length,
    }
}

message! {
    /// Asks a replica to store a value if its tag is higher than the stored tag. Answered by
    /// `register_written` when this tag or a higher one is durable. Refused in the same cases as
    /// `register_read`.
    RegisterWrite {
        /// The register.
        register_address: u64,
        /// The active ring version of the register's shard.
        ring_version: u64,
        /// Sequence of its tag.
        sequence: u64,
        /// Writer of its tag.
        writer_uuid: WireUuid,
        /// Operation of its tag.
        operation: u64,
        /// Bytes of `value`.
        value_length: u64,
    }
    parts {
        /// The value.
        value: [u8; "bytes"] by value_length,
    }
}

message! {
    /// Confirms that the tag, or a higher one, is durable on this node.
    RegisterWritten {
        /// The register.
        register_address: u64,
        /// The active ring version of the register's shard on this node.
        ring_version: u64,
    }
}

item! {
    /// One register in a page of a shard.
    "register_entry" RegisterEntry {
        /// The register.
        register_address: u64,
        /// Sequence of its tag.
        sequence: u64,
        /// Writer of its tag.
        writer_uuid: WireUuid,
        /// Operation of its tag.
        operation: u64,
        /// Length of its value in `values`, which holds all values concatenated.
        value_length: u64,
    }
}

message! {
    /// Asks a replica to permanently stop serving a register shard under a ring version, and to
    /// return its registers of that shard. Answered by `register_sealed`, one page at a time.
    RegisterSeal {
        /// Number of the shard.
        part: u32,
        /// The ring version that the shard is leaving.
        ring_version: u64,
        /// The page begins with the first register at or above this address.
        first_address: u64,
    }
}

message! {
    /// Confirms that the shard is durably sealed, and returns one page of the replica's registers.
    RegisterSealed {
        /// Number of the shard.
        part: u32,
        /// The ring version that the shard is leaving.
        ring_version: u64,
        /// 1 if more registers follow this page.
        has_more: u8,
        /// Number of `entries`.
        entry_count: u64,
        /// Bytes of `values`.
        values_length: u64,
    }
    parts {
        /// The registers, ordered by address.
        entries: [RegisterEntry; "register_entry"] by entry_count,
        /// Their values.
        values: [u8; "bytes"] by values_length,
    }
}

message! {
    /// Copies registers to a replica in a ring version that is not active yet. The replica stores
    /// each register whose tag is higher than the stored tag. Answered by `register_copied` when
    /// all these tags, or higher ones, are durable.
    RegisterCopy {
        /// Number of the shard.
        part: u32,
        /// The ring version to which the shard is moving.
        ring_version: u64,
        /// Number of `entries`.
        entry_count: u64,
        /// Bytes of `values`.
        values_length: u64,
    }
    parts {
        /// The registers, ordered by address.
        entries: [RegisterEntry; "register_entry"] by entry_count,
        /// Their values.
        values: [u8; "bytes"] by values_length,
    }
}

message! {
    /// Confirms that the registers are durable on this node.
    RegisterCopied {
        /// Number of the shard.
        part: u32,
        /// The ring version to which the shard is moving.
        ring_version: u64,
    }
}
