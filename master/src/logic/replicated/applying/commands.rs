//! The commands that can be proposed to the log, and the outputs of `apply`.
//!
//! A command contains all inputs of `apply`, which never reads a clock or the configuration.
//! Commands are encoded as one version byte followed by postcard.

use std::collections::BTreeMap;
use std::ops::Range;

use super::notices::{Notices, read_logged_cause, write_logged_cause};
use node::logic::network::Introduction;
use proto::access::PublicKey;
use proto::ids::{
    Epoch, FileId, Incarnation, JobId, LogIndex, NodeId, RequestId, RingVersion, StoreId,
};
use proto::messages::node::RegisterMove;
use proto::status::{Cause, Role, TaskState};
use serde::{Deserialize, Serialize};

use crate::logic::replicated::machines::registration::Registration;

/// The version of the command encoding.
const VERSION: u8 = 1;

/// The identity of a client request, under which the masters remember its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestKey {
    pub client: NodeId,
    /// The request number, unique for this client.
    pub request: RequestId,
    /// The log index that the client received when its session began.
    pub session_index: LogIndex,
}

/// A condition of a keyspace transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compare {
    pub key: Vec<u8>,
    /// The expected log index of the key's last change, or 0 if the key must not exist.
    pub version: LogIndex,
}

/// A write of a keyspace transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Write {
    pub key: Vec<u8>,
    /// The new value, or `None` to delete the key.
    pub value: Option<Vec<u8>>,
}

/// A change that a client requests.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ClientChange {
    /// Submits a job.
    Submit {
        job: JobId,
        /// The job's `job_submit` record, with its stamps cleared.
        record: Vec<u8>,
        /// The lowest garbage collection stamp of the files that the job refers to, or 0 if
        /// unknown.
        stored_round: u64,
    },
    /// Cancels a job.
    Cancel { job: JobId },
    /// Holds, releases, reprioritizes or forgets a job.
    Change { job: JobId, change: JobChange },
    /// Writes keys if all conditions hold.
    Transaction {
        /// The conditions.
        compares: Vec<Compare>,
        writes: Vec<Write>,
        /// The lowest garbage collection stamp of the files that the values refer to, or 0 if
        /// unknown.
        stored_round: u64,
    },
    /// Replaces segments with a merged segment that holds their accepted results.
    Merge {
        /// The job that owns the segments.
        job: JobId,
        /// The number of the merge.
        merge: u64,
        /// The merged segment, or nil if the segments held no accepted results.
        file: proto::ids::FileId,
        /// The number of segments that `file` replaces, counted from the first segment of the
        /// merge.
        segment_count: u64,
        /// The worker that ran the merge task.
        worker: NodeId,
        /// The worker's incarnation.
        incarnation: Incarnation,
        /// The lowest garbage collection stamp of the merged segment, or 0 if unknown.
        stored_round: u64,
    },
    /// Removes a node that has left permanently from the roster.
    ForgetNode {
        node: NodeId,
        /// The incarnation that left.
        incarnation: Incarnation,
    },
    Ring {
        change: RingChange,
        /// True to apply the change even while an earlier change is in progress.
        is_forced: bool,
    },
    /// Delivers the live set for a garbage collection round.
    LiveSet {
        round: u64,
        /// The pages of the live set.
        pages: Vec<proto::ids::FileId>,
        /// The worker that built the live set.
        worker: NodeId,
        /// The worker's incarnation.
        incarnation: Incarnation,
    },
    /// Any newer kind of request, which `handlers.rs` decodes. Since format 2.
    Message {
        /// The request, as trimmed by [`proto::record::Record::to_keep`].
        record: Vec<u8>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RingChange {
    /// Makes a node a member, or changes its weight or zone.
    Add {
        node: NodeId,
        /// The new weight, or 0 to keep the current one.
        weight: u32,
        /// The new zone, or `None` to keep the current one.
        zone: Option<String>,
    },
    /// Makes a node hand over all its data and leave the ring.
    Drain { node: NodeId },
    /// Removes a node without waiting for it to hand over its data.
    Remove { node: NodeId },
    /// Starts a replica check on every node now.
    Rebalance,
    /// Makes every node verify the digests of all its blocks now.
    Scrub,
    /// Starts garbage collection now.
    Collection,
    /// Gives nodes other zones, all in one version of the ring. Since format 5.
    Zones(BTreeMap<NodeId, String>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobChange {
    /// Stops dispatching the job's tasks.
    Hold,
    /// Resumes dispatching the job's tasks.
    Release,
    /// Sets the job's priority.
    Priority(i32),
    /// Removes the job from the list. Allowed only for a finished job.
    Forget,
}

/// An entry of the log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    Client(RequestKey, ClientChange),
    /// The registration of a node.
    Register(Registration),
    /// A worker's status frame.
    Complete {
        worker: NodeId,
        /// The worker's incarnation.
        incarnation: Incarnation,
        /// The frame number within the incarnation.
        frame: u64,
        /// The results of attempts.
        ranges: Vec<ReportedRange>,
        /// Segments that were stored after the outcomes of their tasks were reported.
        segments: Vec<ReportedSegment>,
    },
    /// Promotes the auxiliary of a group because the leader found the primary's lease expired.
    LeaseExpired {
        group: u64,
        /// The epoch that ended.
        epoch: Epoch,
        /// The auxiliary.
        successor: NodeId,
        /// The auxiliary's incarnation.
        incarnation: Incarnation,
    },
    /// Only in logs of release 0.1.0: a primary reports whether its auxiliary is in sync.
    AuxiliaryNoted {
        group: u64,
        /// The primary's epoch.
        epoch: Epoch,
        /// The incarnation of the auxiliary that the report refers to.
        incarnation: Incarnation,
        /// True if the auxiliary is in sync.
        is_in_step: bool,
    },
    /// Ranges whose outcome a balancer cannot determine.
    RangesLost {
        /// The ranges, in the state lost or returned.
        ranges: Vec<ReportedRange>,
    },
    /// Forgets jobs by the rule of format 1. Only masters of version 0.1.0 propose it.
    Retain,
    /// Removes an unresponsive auxiliary from its group, so that another balancer can replace it.
    AuxiliaryRemoved {
        group: u64,
        /// The group's epoch.
        epoch: Epoch,
        /// The auxiliary.
        node: NodeId,
        /// The auxiliary's incarnation.
        incarnation: Incarnation,
    },
    /// Gives the workers and grants of a group to another group. The leader proposes this if the
    /// group has no live balancer or its balancers reach no worker.
    GroupLost {
        group: u64,
        /// The epoch that ended.
        epoch: Epoch,
        /// The group that takes over.
        next_group: u64,
    },
    /// Marks workers as unresponsive, as reported by the primary of their group.
    WorkersSilent {
        group: u64,
        /// The group's epoch.
        epoch: Epoch,
        /// The workers, each with its incarnation.
        workers: Vec<(NodeId, Incarnation)>,
    },
    /// Moves workers between groups to even out their slots.
    WorkersMoved {
        /// Each worker, with its new group.
        moves: Vec<(NodeId, u64)>,
    },
    /// Records that storage nodes completed a replica check.
    RingPassed {
        /// Each node, with its store and the ring version that it checked.
        passes: Vec<(NodeId, StoreId, RingVersion)>,
    },
    /// Removes ring members that were unresponsive for the whole repair grace period.
    RingRemoved {
        /// Each node, with its store.
        nodes: Vec<(NodeId, StoreId)>,
    },
    /// Readmits storage nodes that were removed as unresponsive and are reporting again.
    RingReturned {
        /// Each node, with its store.
        nodes: Vec<(NodeId, StoreId)>,
    },
    /// Records that storage nodes moved register shards to another ring version.
    RegistersActivated {
        /// The moved shards.
        moves: Vec<ShardMove>,
    },
    /// Starts a garbage collection round, or retries building its live set.
    Collection {
        round: u64,
    },
    /// Enables the commands of a data format, once every master can read it. Since format 2.
    Upgrade {
        format: u32,
    },
    /// Forgets the jobs that the leader found due, and drops expired UUIDs. Since format 2.
    Expire {
        jobs: Vec<JobId>,
    },
    /// Removes claims on locks that were not renewed in time. Since format 2.
    LocksExpired {
        /// The name of each lock, and the token of the claim.
        claims: Vec<(Vec<u8>, LogIndex)>,
    },
    /// A client request in a closed cluster, with the key that sent it. Since format 2.
    Keyed(PublicKey, RequestKey, ClientChange),
    /// Removes from the roster the masters that left the Raft group, and the workers that were
    /// unresponsive for long. Since format 2.
    NodesGone {
        /// Each node, with its incarnation.
        nodes: Vec<(NodeId, Incarnation)>,
    },
    /// An encoded command that a node of a closed cluster caused, with that node's key. The master
    /// that proposed it may not have known yet that the key is revoked. It cannot be nested.
    FromNode(PublicKey, Vec<u8>),
    /// Registers a node, and keeps its introduction. Format 3.
    Introduce(Registration, Introduction),
    /// Gives the leader's time of day, and revokes the tokens that have expired. Format 3.
    Clock {
        unix_us: u64,
        leader: NodeId,
        term: u64,
    },
    /// Notes that a storage node has damaged blocks that it has not repaired. Format 4.
    Damaged,
    /// Starts a check of the stored data, without a new round of garbage collection. Format 4.
    Check,
    /// Gives up the names and jobs that were removed up to a log time. It asks for no early round, which would
    /// delete new uploads that have no name yet. Format 5.
    EmptyTrash {
        until_us: u64,
    },
    /// The cancelled tasks of a job in place have stopped. Format 5.
    TasksStopped {
        job: JobId,
        /// The log index of the cancellation.
        stop_index: LogIndex,
        /// True if some are left, on workers that nobody hears.
        is_silent: bool,
    },
}

/// A segment that a worker reports after the outcomes of its tasks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedSegment {
    pub file: proto::ids::FileId,
    /// The jobs and tasks for which the segment has entries.
    pub ranges: Vec<(JobId, std::ops::Range<u64>)>,
    /// The lowest garbage collection stamp of the segment, or 0 if unknown.
    pub stored_round: u64,
}

impl Command {
    /// Encodes the command for the log.
    ///
    /// # Panics
    /// Never in practice: this type has no maps of unknown length and no custom encoding.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        postcard::to_extend(self, vec![VERSION]).expect("commands have an encoding")
    }

    /// Adds the key that caused the command, if there is one.
    pub(crate) fn with_key(self, key: Option<PublicKey>) -> Command {
        match (key, self) {
            (None, command) => command,
            (Some(key), Command::Client(request, change)) => Command::Keyed(key, request, change),
            (Some(key), command) => Command::FromNode(key, command.encode()),
        }
    }

    /// Decodes the command inside a [`Command::FromNode`].
    pub(crate) fn decode_inner(bytes: &[u8]) -> Option<Command> {
        Command::decode(bytes).filter(|inner| !matches!(inner, Command::FromNode(..)))
    }

    /// Decodes a log entry. Returns `None` if the bytes are not a valid command; `apply` then
    /// refuses the entry instead of panicking.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Command> {
        match bytes.split_first() {
            Some((&VERSION, rest)) => postcard::from_bytes(rest).ok(),
            _ => None,
        }
    }
}

/// Returns true if nodes with this role register with the masters.
#[must_use]
pub fn registers(role: Role) -> bool {
    matches!(role, Role::Balancer | Role::Worker | Role::Storage | Role::Gateway)
}

/// The digest of a submission.
pub type Digest = [u8; 32];

/// A range of tasks as a worker or balancer reports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "LoggedRange", into = "LoggedRange")]
pub struct ReportedRange {
    pub job: JobId,
    pub tasks: Range<u64>,
    /// The attempt that ran.
    pub attempt: u64,
    /// The result of the attempt: done, failed, crashed, lost or returned.
    pub state: TaskState,
    /// The exit code, or the negated signal number if a signal ended the tasks.
    pub exit_code: i32,
    /// The cause, if the state alone does not explain the result.
    pub cause: Cause,
    pub notices: Notices,
    /// The segment that holds the tasks' output, or nil if there is none yet.
    pub segment: FileId,
    /// The lowest garbage collection stamp of the segment and the files that it refers to, or 0 if
    /// unknown.
    pub stored_round: u64,
}

/// A [`ReportedRange`] in the log. Released masters read it too, so it can gain no field.
#[derive(Serialize, Deserialize)]
struct LoggedRange {
    job: JobId,
    tasks: Range<u64>,
    attempt: u64,
    state: TaskState,
    exit_code: i32,
    cause: Cause,
    segment: FileId,
    stored_round: u64,
}

impl From<ReportedRange> for LoggedRange {
    fn from(range: ReportedRange) -> LoggedRange {
        let ReportedRange {
            job,
            tasks,
            attempt,
            state,
            exit_code,
            cause,
            notices,
            segment,
            stored_round,
        } = range;
        let cause = write_logged_cause(cause, notices);
        LoggedRange { job, tasks, attempt, state, exit_code, cause, segment, stored_round }
    }
}

impl From<LoggedRange> for ReportedRange {
    fn from(range: LoggedRange) -> ReportedRange {
        let LoggedRange { job, tasks, attempt, state, exit_code, cause, segment, stored_round } =
            range;
        let (cause, notices) = read_logged_cause(state, cause);
        ReportedRange {
            job,
            tasks,
            attempt,
            state,
            exit_code,
            cause,
            notices,
            segment,
            stored_round,
        }
    }
}

impl ReportedRange {
    /// Returns the same range as a lost attempt, for use when its output cannot be kept.
    #[must_use]
    pub fn as_lost(&self) -> ReportedRange {
        ReportedRange {
            tasks: self.tasks.clone(),
            state: TaskState::Lost,
            exit_code: 0,
            cause: Cause::OutputFailed,
            notices: Notices::Unknown,
            segment: FileId(0),
            ..*self
        }
    }
}

/// The move of a register shard whose contents are stored on a majority of the new version's
/// replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardMove {
    /// The number of the shard.
    pub part: u32,
    /// The version that the shard leaves.
    pub from: RingVersion,
    /// The version that becomes active.
    pub to: RingVersion,
}

impl From<&RegisterMove> for ShardMove {
    fn from(item: &RegisterMove) -> ShardMove {
        ShardMove {
            part: item.part,
            from: RingVersion(item.from_version),
            to: RingVersion(item.to_version),
        }
    }
}
