//! The types of a member's interface: its settings, events, effects and errors.

use std::collections::BTreeMap;
use std::fmt;

use proto::ids::{Incarnation, LogIndex};
use proto::time::Duration;

use super::membership::{MemberChange, MemberInfo};
use crate::logic::ids::{MemberId, Term, Ticket};
use crate::logic::job::{Done, Job};
use crate::logic::state_machine::RestoreError;

/// The settings of a member. [`Config::default`] has the production values.
#[derive(Clone, Debug)]
pub struct Config {
    /// The number of this start of the member. It must never repeat, so that a reply to a request
    /// of an earlier start is not mistaken for a reply to a current one.
    pub incarnation: Incarnation,
    /// Raft's unit of time.
    pub tick: Duration,
    /// Ticks between heartbeats.
    pub heartbeat_ticks: usize,
    /// The minimum number of ticks without a leader before an election starts. The actual timeout
    /// is less than twice this value.
    pub election_ticks: usize,
    /// Bytes of applied entries after which a snapshot is taken.
    pub snapshot_after_bytes: usize,
    /// Bytes of entries before the latest snapshot that stay in memory, so that a slightly lagging
    /// member does not need a snapshot.
    pub trailing_bytes: usize,
    /// The maximum number of pending requests at this member. Further requests fail with
    /// [`Failure::Busy`].
    pub pending_max: usize,
    /// The maximum total size of the pending commands in bytes.
    pub pending_bytes_max: usize,
    /// The request timeout. After it, a command with an unknown outcome fails with
    /// [`Failure::Unknown`], and a read that found no leader fails with [`Failure::NoLeader`].
    pub timeout: Duration,
    /// The interval between digest checks. A check happens only if a command was applied since the
    /// last one.
    pub digest_every: Duration,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            incarnation: Incarnation(0),
            tick: Duration::from_millis(50),
            heartbeat_ticks: 3,
            election_ticks: 10,
            snapshot_after_bytes: 64 << 20,
            trailing_bytes: 8 << 20,
            pending_max: 65_536,
            pending_bytes_max: 64 << 20,
            timeout: Duration::from_secs(5),
            digest_every: Duration::from_secs(300),
        }
    }
}

/// An input to a member.
#[derive(Clone, Debug)]
pub enum Event {
    /// Time has passed, for instance up to the member's deadline.
    Tick,
    /// A message from another member's [`Effect::Send`]. The driver must have verified the sender.
    Message {
        /// The sender.
        from: MemberId,
        /// The message.
        bytes: Vec<u8>,
    },
    /// Messages to this member may have been lost, because its connection closed or overflowed.
    Unreachable(MemberId),
    /// A request to apply a command. Ends in [`Effect::Completed`] or [`Effect::Failed`].
    Invoke {
        /// The driver's number for the request.
        ticket: Ticket,
        /// The command for the state machine; at most
        /// [`Member::COMMAND_BYTES`](super::Member::COMMAND_BYTES).
        command: Vec<u8>,
    },
    /// A request to read a state that includes every command acknowledged so far. Ends in
    /// [`Effect::ReadReady`] or [`Effect::Failed`].
    Read {
        /// The driver's number for the request.
        ticket: Ticket,
    },
    /// Like [`Event::Read`], but a leader may delay it until its next heartbeat or another read. An
    /// idle cluster then sends no extra messages for it.
    LazyRead {
        /// The driver's number for the request.
        ticket: Ticket,
    },
    /// A request to change the membership. Ends in [`Effect::Changed`] or [`Effect::Failed`].
    ChangeMembers {
        /// The driver's number for the request.
        ticket: Ticket,
        change: MemberChange,
    },
    /// A request to transfer leadership to `to`, or to the voter that lags least. Ignored if this
    /// member is not the leader.
    Transfer {
        /// The next leader.
        to: Option<MemberId>,
    },
    /// A disk job has finished, or the free space has changed.
    Disk(Done),
}

/// An action that the driver must execute. Effects must be executed in order.
#[derive(Clone, Debug)]
pub enum Effect<O, P> {
    /// Send a message to a member. Messages may be lost, but must not be reordered.
    Send {
        /// The recipient.
        to: MemberId,
        /// The message.
        bytes: Vec<u8>,
    },
    /// Work for the disk.
    Disk(Job<P>),
    /// A command was applied. It survives any failure that a majority of the members survives.
    Completed {
        /// The driver's number for the request.
        ticket: Ticket,
        /// The log index of the command.
        index: LogIndex,
        /// The output of the state machine.
        output: O,
    },
    /// The membership was changed, or already was as requested.
    Changed {
        /// The driver's number for the request.
        ticket: Ticket,
        /// Log index of the configuration.
        index: LogIndex,
    },
    /// A request failed.
    Failed {
        /// The driver's number for the request.
        ticket: Ticket,
        /// The reason, which also shows whether the request may have had an effect.
        failure: Failure,
    },
    /// The state now includes every command that was acknowledged before the read was requested.
    ReadReady {
        /// The driver's number for the request.
        ticket: Ticket,
        /// The state is at least at this index.
        index: LogIndex,
    },
    /// More entries were applied.
    Applied {
        /// The index of the last applied entry.
        through: LogIndex,
    },
    /// A snapshot from the leader replaced the whole state. The driver must rebuild any data
    /// derived from the state.
    Installed {
        /// The last entry in the snapshot.
        index: LogIndex,
    },
    /// The leader, the term or this member's role has changed.
    LeaderChanged {
        /// The leader, if known.
        leader: Option<MemberId>,
        /// The current term.
        term: Term,
        /// This member's role.
        role: Role,
    },
    /// The membership has changed, and the driver should connect to the members. A member's first
    /// effect always reports the initial membership.
    MembersChanged {
        /// All members. This member is missing if it was removed or has not joined yet.
        members: BTreeMap<MemberId, MemberInfo>,
    },
    /// The member has stopped and ignores all further events. The process should exit.
    Halt { reason: HaltReason },
}

/// The reason why a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Failure {
    /// There is no leader, or the leader changed before it accepted the request. The request had no
    /// effect.
    NoLeader,
    /// Too many requests are pending, a leadership transfer is in progress, or another membership
    /// change is in progress. The request had no effect.
    Busy,
    /// A leader accepted the request but was deposed, and the next leader does not have the entry.
    /// The request had no effect.
    Dropped,
    /// The leader's disk is full, and it could not transfer leadership. The request had no effect.
    NoSpace,
    /// The command is too long. The request had no effect.
    TooLarge,
    /// The membership change is invalid: it would leave no voter, or it promotes an unknown member.
    /// The request had no effect.
    Refused,
    /// The member to be promoted lags too far behind. The request had no effect.
    Behind,
    /// The request may have taken effect, or may still do so. If the caller repeats it, the state
    /// machine must detect the duplicate.
    Unknown,
}

impl Failure {
    /// Returns true if the request certainly had no effect and never will.
    #[must_use]
    pub const fn is_without_effect(self) -> bool {
        !matches!(self, Failure::Unknown)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Failure::NoLeader => "there is no leader at the moment",
            Failure::Busy => "too much is waiting",
            Failure::Dropped => "the leader was deposed before it was committed",
            Failure::NoSpace => "the leader's disk is full",
            Failure::TooLarge => "the command is too long",
            Failure::Refused => "this change of members cannot be made",
            Failure::Behind => "the member lags too far behind to become a voter",
            Failure::Unknown => "the outcome is unknown; look before repeating",
        })
    }
}

/// The current role of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// The member has no vote: it is new, or it is not in the cluster.
    Learner,
    /// The member is a voter that follows a leader or waits for one.
    Follower,
    /// The member is asking for votes.
    Candidate,
    /// The member appends entries to the log.
    Leader,
}

/// The reason why a member stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HaltReason {
    /// The log could not be made durable.
    Disk(String),
    /// The member's state differs from the majority's after the same commands. This indicates a bug
    /// or faulty memory.
    Differs {
        /// The log index of the digest check.
        index: LogIndex,
    },
    /// The state machine cannot restore a snapshot that the leader sent.
    Snapshot(RestoreError),
    /// The log lacks entries that this member has acknowledged.
    RolledBack,
}

impl fmt::Display for HaltReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HaltReason::Disk(text) => write!(f, "the log could not be made durable: {text}"),
            HaltReason::Differs { index } => {
                write!(f, "the state after entry {index} differs from the majority's")
            }
            HaltReason::Snapshot(error) => write!(f, "the leader's snapshot: {error}"),
            HaltReason::RolledBack => write!(f, "its log lacks entries that it has acknowledged"),
        }
    }
}

/// An error in starting a member from its recovered state.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The state machine cannot restore the member's snapshot.
    #[error("restore the state from the snapshot")]
    Restore(#[from] RestoreError),
    /// The settings contradict each other.
    #[error("the settings of consensus are not usable: {0}")]
    Config(String),
    /// The disk has a term or an index that no cluster reaches.
    #[error("the log is damaged: it has the term or index {0}; replace this master")]
    Impossible(u64),
}
