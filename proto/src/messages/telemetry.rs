//! The status and alerts that nodes publish over PUB/SUB. The topic is the `message_type` byte.

use crate::macros::message;

message! {
    /// A node's state, published when it changes and at least every two seconds. `sequence` in the
    /// envelope numbers all publications of one incarnation, so that a subscriber can detect gaps.
    TelemetryStatus {
        /// The node's tier.
        role: u8,
        /// The node's incarnation.
        incarnation: u64,
        /// Bytes of `status`.
        status_length: u64,
    }
    parts {
        /// The node's status as a JSON object.
        status: [u8; "UTF-8 JSON"] by status_length,
    }
}

message! {
    /// An event that an operator should know about.
    TelemetryAlert {
        /// The node's tier.
        role: u8,
        /// The node's incarnation.
        incarnation: u64,
        /// 1: a change of state. 2: unexpected but handled. 3: an operator must act.
        level: u8,
        /// Bytes of `text`.
        text_length: u64,
    }
    parts {
        /// One sentence.
        text: [u8; "UTF-8"] by text_length,
    }
}

message! {
    /// Asks a node, on its ordinary port, for the publications that a subscriber missed.
    TelemetrySnapshotRequest {}
}

message! {
    /// The publisher's current state as complete records: the newest status, then the alerts that
    /// it still keeps. It covers all publications up to `last_sequence`.
    TelemetrySnapshot {
        /// The publisher's incarnation.
        incarnation: u64,
        /// Sequence number of the newest publication that the snapshot covers.
        last_sequence: u64,
        /// Bytes of `records`.
        records_length: u64,
    }
    parts {
        /// Records back to back.
        records: [u8; "records"] by records_length,
    }
}
