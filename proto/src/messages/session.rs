//! The connection handshake, and replies that any node may send.

use crate::macros::message;
use crate::wire::WireUuid;

message! {
    /// Opens a connection. The receiver refuses a peer of another protocol version or cluster.
    Hello {
        /// Version of this protocol that the sender speaks.
        protocol_version: u32,
        /// The sender's tier; see the list of roles.
        role: u8,
        /// The cluster that the sender belongs to; zero for a client that does not know it yet.
        cluster_uuid: WireUuid,
        /// The sender's incarnation: how many times it was started with its data folder; 0 for a
        /// client.
        incarnation: u64,
        /// Bytes of `binary_version`.
        binary_version_length: u64,
        /// Bytes of `address`.
        address_length: u64,
        later {
            /// A random ID of the sender's process; zero for a client.
            start_uuid: WireUuid,
            /// The ID of this copy of the data folder, until its machine reboots; zero if unknown.
            copy_uuid: WireUuid,
            /// A digest of the host name and the data folder's path; zero if unknown.
            place_uuid: WireUuid,
            /// 1 if the sender's data folder is removed when it stops.
            is_temporary: u8,
            /// Bytes of `name`.
            name_length: u64,
            /// The newest data format that the sender reads. A client may send 0.
            format: u32,
        }
    }
    parts {
        /// Version of the sender's program, for display.
        binary_version: [u8; "UTF-8"] by binary_version_length,
        /// The address at which the sender can be reached (`tcp://HOST:PORT`); empty for a client.
        address: [u8; "UTF-8"] by address_length,
        /// The node's name, for display; empty for a client.
        name: [u8; "UTF-8"] by name_length,
    }
}

message! {
    /// Accepts a connection.
    HelloReply {
        /// Version of this protocol that the answering node speaks.
        protocol_version: u32,
        /// The answering node's tier.
        role: u8,
        /// The answering node's cluster.
        cluster_uuid: WireUuid,
        /// The answering node's incarnation.
        incarnation: u64,
        /// Log index that the answering master has applied; 0 from other tiers. A changing request
        /// carries the value from the `hello_reply` that opened the client's session.
        applied_index: u64,
        /// How many requests the client may have in flight.
        window: u32,
        /// Bytes of `binary_version`.
        binary_version_length: u64,
        /// Bytes of `masters`.
        masters_length: u64,
        later {
            /// Log index at which the masters' log began with their last restore, or 0. A worker with
            /// an older assignment must report nothing that it has begun, and start again.
            revived_index: u64,
        }
    }
    parts {
        /// Version of the answering node's program, for display.
        binary_version: [u8; "UTF-8"] by binary_version_length,
        /// Comma-separated addresses of the masters, with the leader first if it is known.
        masters: [u8; "UTF-8"] by masters_length,
    }
}

message! {
    /// Refuses a record, or reports that a request failed.
    ErrorReply {
        /// The error; see the list of error codes. A retry can help only with codes below 100.
        code: u16,
        /// `message_type` of the refused record; 0 if it cannot be determined.
        refused_type: u8,
        /// How long to wait before retrying, in milliseconds; 0 if it does not matter.
        retry_after_ms: u32,
        /// Bytes of `text`.
        text_length: u64,
        /// Bytes of `instead`.
        instead_length: u64,
    }
    parts {
        /// One human-readable sentence that describes the problem and what to do.
        text: [u8; "UTF-8"] by text_length,
        /// Address of the node to ask instead (the leading master), if the sender knows it.
        instead: [u8; "UTF-8"] by instead_length,
    }
}

message! {
    /// Asks whether a node's event loop is alive.
    Ping {}
}

message! {
    /// Answers `ping`.
    Pong {}
}

message! {
    /// Confirms a change that returns no other data.
    Done {
        /// Log index of the change's entry.
        index: u64,
    }
}

message! {
    /// Asks a node to check its machine, for `remuda doctor`. Answered at once by `node_checked`.
    /// The sender repeats the request until the reply has a report.
    NodeCheck {
        /// The ID of this check. A new ID starts a new check.
        check_uuid: WireUuid,
        /// A stored file that a worker's trial task reads; zero for no trial task.
        input_uuid: WireUuid,
        /// Bytes of that file.
        input_length: u64,
        /// Bytes of `addresses`.
        addresses_length: u64,
    }
    parts {
        /// Comma-separated addresses that the node must reach. It tries the first 128.
        addresses: [u8; "UTF-8"] by addresses_length,
    }
}

message! {
    /// Answers `node_check`.
    NodeChecked {
        /// The node's time of day, in microseconds since 1970.
        time_us: u64,
        /// Bytes of `report`.
        report_length: u64,
    }
    parts {
        /// The findings; empty while the check runs.
        report: [u8; "UTF-8 TOML"] by report_length,
    }
}
