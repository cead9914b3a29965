//! Counters of a node's network traffic and errors, for metrics and tests.

use proto::record::RecordError;

/// Totals since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    pub frames_received: u64,
    /// Records delivered to the logic.
    pub records_delivered: u64,
    /// Frames handed out for sending.
    pub frames_sent: u64,
    /// Records queued for sending, including session messages.
    pub records_queued: u64,
    /// Malformed records, by kind.
    pub malformed: Malformed,
    /// Frames whose remainder was skipped after too many malformed records.
    pub abandoned_frames: u64,
    /// Records dropped because they belong to an earlier connection.
    pub old_generation: u64,
    /// Records dropped because their sequence number was a duplicate.
    pub repeated: u64,
    /// Sequence numbers that never arrived, lost at a disconnect or at the high-water mark.
    pub missing: u64,
    /// Records from a peer that has not sent `hello`.
    pub without_hello: u64,
    /// Records whose node differs from that in the connection's `hello`.
    pub other_node: u64,
    /// `hello`s refused by this node.
    pub hellos_refused: u64,
    /// Connections and records refused because of their key.
    pub not_allowed: u64,
    /// Records dropped because the peer's queue was full.
    pub overflowed: u64,
    /// Records and frames dropped because their peer is gone.
    pub unroutable: u64,
    /// Peers evicted because there were too many.
    pub forgotten: u64,
}

impl Counters {
    /// Counts a gap. The sum saturates because the peer controls the gap's length.
    pub(super) fn note_missing(&mut self, missing: u64) {
        self.missing = self.missing.saturating_add(missing);
    }
}

/// Malformed records by kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Malformed {
    /// Records shorter than a generic message.
    pub too_short: u64,
    /// Records with a `header_length` that no version of their type has.
    pub header_length: u64,
    /// Records longer than their frame.
    pub truncated: u64,
    /// Records longer than the limit.
    pub too_long: u64,
    /// Records of a type that this version does not know.
    pub unknown_type: u64,
    /// Records with an invalid variable part or value.
    pub content: u64,
}

impl Malformed {
    pub(super) fn count(&mut self, error: RecordError) {
        let counter = match error {
            RecordError::TooShort { .. } => &mut self.too_short,
            RecordError::HeaderLength { .. } => &mut self.header_length,
            RecordError::Truncated { .. } => &mut self.truncated,
            RecordError::TooLong { .. } => &mut self.too_long,
            RecordError::UnknownType { .. } => &mut self.unknown_type,
            RecordError::OtherType { .. }
            | RecordError::Part { .. }
            | RecordError::Value { .. } => &mut self.content,
        };
        *counter += 1;
    }

    /// Returns the sum over all kinds.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.too_short
            + self.header_length
            + self.truncated
            + self.too_long
            + self.unknown_type
            + self.content
    }
}
