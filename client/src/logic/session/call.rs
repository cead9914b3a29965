//! The state of a pending call and the ways in which it can end.

use std::fmt;

use node::logic::calls::CallPolicy;
use proto::ids::RequestId;
use proto::status::ErrorCode;
use proto::time::{Duration, Instant};

use super::Exchange;
use super::timeouts::{ATTEMPT, FOR_EVER};
use crate::logic::answers::{Answer, BadAnswer};
use crate::logic::jobs::{NotSendable, Request};

/// The ID of a call, unique within its [`Session`](super::Session). Unlike a request ID, it stays
/// the same when the request is reissued under a new number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallId(pub u64);

/// The reason why a call was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallRejected {
    /// The window is full. Contains the request, which can be tried again after the next reply.
    Full(Box<Request>),
    /// The request is invalid, so no master would accept it.
    NotSendable(NotSendable),
}

impl fmt::Display for CallRejected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CallRejected::Full(_) => f.write_str("too many requests are in flight"),
            CallRejected::NotSendable(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for CallRejected {}

/// The reason why a call failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallFailure {
    /// The masters refused the request permanently, or their disk stayed full until the timeout.
    Refused {
        code: ErrorCode,
        /// A human-readable message.
        text: String,
    },
    /// No master answered within the timeout. A request that was sent may have taken effect.
    /// Submitting and cancelling are safe to repeat; check the result of a transaction before
    /// repeating it.
    Unreachable {
        /// Time since the call.
        waited: Duration,
        /// The text of the last refusal, if any.
        last: Option<String>,
    },
    /// The masters no longer remember whether the request took effect. Check before repeating it.
    OutcomeUnknown,
    /// The reply cannot be decoded.
    BadAnswer(BadAnswer),
}

impl fmt::Display for CallFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CallFailure::Refused { code, text } if text.is_empty() => write!(f, "refused: {code}"),
            CallFailure::Refused { text, .. } => f.write_str(text),
            CallFailure::Unreachable { waited, last } => {
                write!(f, "no master answered within {waited}")?;
                last.as_ref().map_or(Ok(()), |last| write!(f, "; the last one said: {last}"))
            }
            CallFailure::OutcomeUnknown => {
                f.write_str("it is not known whether the request had its effect: look before ")?;
                f.write_str("repeating it")
            }
            CallFailure::BadAnswer(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for CallFailure {}

/// A call that ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ended {
    pub call: CallId,
    pub result: Result<Answer, CallFailure>,
}

/// A call of [`Session::ask`](super::Session::ask) that ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replied {
    pub call: CallId,
    /// The records of its reply, back to back, without `list_end`.
    pub result: Result<Vec<u8>, CallFailure>,
}

/// A request that waits for its answer.
#[derive(Debug)]
pub(super) struct Pending {
    pub(super) exchange: Exchange,
    pub(super) began: Instant,
    pub(super) timeout: Duration,
    /// The number under which the request is in flight, or `None` while it waits for a session.
    pub(super) number: Option<RequestId>,
    /// Position among the changing requests of this session.
    pub(super) ordinal: Option<u64>,
    pub(super) was_sent: bool,
    /// The count of repeated requests at the time when this request was sent.
    pub(super) repeats_before: u64,
    pub(super) reissues: u32,
}

impl Pending {
    /// Returns the retry policy for the remaining time.
    pub(super) fn policy(&self, now: Instant) -> CallPolicy {
        let left = (self.began + self.timeout).since(now);
        CallPolicy {
            timeout: self.exchange.long_poll_timeout.unwrap_or_default() + ATTEMPT,
            attempts: u32::MAX,
            total_timeout: if self.timeout == FOR_EVER { FOR_EVER } else { left },
        }
    }
}
