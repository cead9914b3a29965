//! The trait that a user of this crate implements: a state and the commands that change it.
//!
//! This crate does not deduplicate commands. A command that is submitted twice is applied twice,
//! unless the state machine remembers requests.

use proto::ids::LogIndex;

use crate::logic::ids::{LogTime, MemberId};

/// A state that is identical on all members, because they apply the same commands in the same
/// order.
pub trait StateMachine: Sized {
    /// The result of a command. It is delivered on the member that received the request and
    /// discarded on the others.
    type Output;

    /// A point-in-time view of the state, which shares data with the live state instead of copying
    /// it.
    type Snapshot: Send + 'static;

    /// Applies one command. The result must depend only on the state and the arguments. This must
    /// not fail: an invalid command must leave the state unchanged.
    fn apply(&mut self, at: &Applied, command: &[u8]) -> Self::Output;

    /// Returns true if the command must be accepted even when the disk is nearly full, because it
    /// frees space or the state machine cannot work without it. Such commands must be short and
    /// rare.
    #[must_use]
    fn is_allowed_on_full_disk(_command: &[u8]) -> bool {
        false
    }

    /// Captures the current state. This runs between two commands, so it must be cheap, for
    /// instance by copy-on-write.
    fn snapshot(&self) -> Self::Snapshot;

    /// Encodes a snapshot. This runs on a disk thread and may be slow.
    fn encode(snapshot: &Self::Snapshot) -> Vec<u8>;

    /// Restores a state from the output of [`StateMachine::encode`].
    ///
    /// # Errors
    /// If the bytes are not a valid state. Their checksum was already verified, so the cause is
    /// another version of the state machine or a bug. The member then stops.
    fn restore(bytes: &[u8]) -> Result<Self, RestoreError>;

    /// Returns a digest of a canonical form of everything that `apply` reads. Members that applied
    /// the same commands must have the same digest; a member that differs is stopped.
    fn digest(&self) -> [u8; 32];
}

/// The position and origin of a command in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Applied {
    /// The log index of the command.
    pub index: LogIndex,
    /// The log time at which the command was proposed. It is the same on every member.
    pub log_time: LogTime,
    /// The member that received the request.
    pub origin: MemberId,
}

/// The error for bytes that are not a valid state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a state of this state machine: {0}")]
pub struct RestoreError(pub String);
