//! A batch that the disk thread has not made durable yet.

use proto::ids::LogIndex;
use proto::time::Instant;
use raft::eraftpb::Message as RaftMessage;

use super::ids::{BatchId, Ticket};

/// The maximum number of messages that wait for one batch. Beyond that, the oldest are dropped, and
/// the peer retries as it does after a lost message.
pub(super) const MESSAGES_MAX: usize = 4096;

/// Raft output that waits for a batch to become durable.
///
/// A `Ready` with nothing to persist is merged into the previous batch's entry. The number of
/// entries is therefore bounded by the number of batches, however slow the disk is.
#[derive(Debug)]
pub(super) struct Outstanding {
    /// The number of the last `Ready` in this entry.
    pub(super) number: u64,
    /// The batch that must become durable.
    pub(super) batch: BatchId,
    /// The term that the batch records.
    pub(super) term: u64,
    /// The time at which the first `Ready` was taken.
    pub(super) since: Instant,
    /// The messages to send when the batch is durable.
    pub(super) messages: Vec<RaftMessage>,
    /// The membership changes to acknowledge when the batch is durable.
    pub(super) changes: Vec<(Ticket, LogIndex)>,
}

impl Outstanding {
    /// Merges in a later `Ready` that has nothing to persist.
    pub(super) fn join(&mut self, number: u64, messages: Vec<RaftMessage>) {
        self.number = number;
        self.messages.extend(messages);
        let surplus = self.messages.len().saturating_sub(MESSAGES_MAX);
        self.messages.drain(..surplus);
    }
}
