//! The result of applying a command.

use proto::ids::{JobId, LogIndex, RingVersion};
use proto::messages::session::Done;
use proto::record::{RecordError, encode};
use proto::status::ErrorCode;
use serde::{Deserialize, Serialize};

/// A range in a reply. It must be dispatched again, or it already had an outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnsweredRange {
    pub job: JobId,
    pub tasks: std::ops::Range<u64>,
    /// The attempt that was reported.
    pub attempt: u64,
}

/// The result of applying a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Output {
    /// The job was accepted.
    Accepted {
        job: JobId,
        /// The log index of the submission.
        index: LogIndex,
    },
    /// The job is in a final state.
    Cancelled { job: JobId },
    /// The job was changed as requested.
    Changed { job: JobId },
    /// A record to send to the client unchanged.
    Reply {
        /// The encoded record. At most 1 KiB, because the masters remember it.
        record: Vec<u8>,
    },
    /// The jobs that were due have been forgotten.
    Retained {
        /// True if the entry reached its limit, so more jobs may be due.
        is_more: bool,
    },
    /// The result of a keyspace transaction.
    Transaction {
        /// True if all conditions held.
        is_applied: bool,
        /// The log index of the entry.
        index: LogIndex,
    },
    /// The node is in the roster.
    Registered {
        /// The log index of the entry that registered this incarnation.
        index: LogIndex,
    },
    /// The reply to a status frame or to a balancer's report of lost ranges.
    Ranges {
        /// The log index of the entry.
        index: LogIndex,
        /// The ranges that are unfinished and must be dispatched again.
        again: Vec<AnsweredRange>,
        /// The ranges that already had an outcome. Their new reports were discarded.
        refused: Vec<AnsweredRange>,
    },
    /// The node is no longer in the roster.
    NodeForgotten {
        /// The log index of the entry.
        index: LogIndex,
    },
    /// The result of a merge.
    Merged {
        /// The log index of the entry.
        index: LogIndex,
        /// True if the merged segment is listed.
        is_listed: bool,
    },
    /// The ring was changed as requested.
    RingChanged {
        /// The newest ring version.
        version: RingVersion,
        /// The log index of the entry.
        index: LogIndex,
    },
    /// The moves of register shards were processed. The ring shows which version is active for each
    /// shard.
    RegistersActivated {
        /// The log index of the entry.
        index: LogIndex,
    },
    /// The round has a live set, or has already ended.
    LiveSetPublished {
        /// The log index of the entry.
        index: LogIndex,
    },
    /// A command that the leader itself proposed took effect or was outdated.
    Noted,
    /// The command was refused.
    Refused {
        code: ErrorCode,
        /// The error message.
        text: String,
    },
}

impl Output {
    /// Returns the reply to a change that has no other result.
    #[must_use]
    pub fn done(index: LogIndex) -> Output {
        Output::Reply { record: encode(&Done { index: index.0, ..Done::default() }, &[]) }
    }

    /// Creates a refusal.
    #[must_use]
    pub fn refused(code: ErrorCode, text: impl Into<String>) -> Output {
        Output::Refused { code, text: text.into() }
    }
}

impl From<RecordError> for Output {
    fn from(error: RecordError) -> Output {
        Output::refused(ErrorCode::Malformed, error.to_string())
    }
}

/// Refuses a request that needs a newer data format. Uses `Busy`, because the upgrade entry may be
/// in flight.
pub(crate) fn needs_format(name: &str, format: u32) -> Output {
    let text = format!("{name} needs data format {format}: upgrade and start every master");
    Output::refused(ErrorCode::Busy, text)
}
