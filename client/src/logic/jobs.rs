//! Requests to the masters as ordinary Rust values, and their encoding.
//!
//! Encoding rejects requests that no master would accept. See [`super::session`] for sending,
//! numbering and retries, and [`super::answers`] for replies.

use std::fmt;

use proto::description::{FullDescription, InputSource, JobDescription, Program, Runtime};
use proto::ids::{FileId, Incarnation, JobId, LogIndex, NodeId, TaskIndex};
use proto::limits;
use proto::messages::job::{
    JobCancel, JobChange, JobDescribe, JobList, JobQuery, JobSubmit, SegmentMerge, SegmentQuery,
    TaskQuery,
};
use proto::messages::keyspace::{KeyCompare, KeyRange, KeyTransaction, KeyWrite};
use proto::messages::node::{NodeForget, NodeList, RingChange, RingQuery, RingStatusQuery};
use proto::messages::sweep::SweepMark;
use proto::record::encode;
use proto::status::{JobChangeKind, ProgramKind, RingAction};
use proto::wire::{WireUuid, bytes_of};

use super::explain::explain_query;

/// The maximum length of a job selector: a name, a UUID or a UUID prefix.
const SELECTOR_BYTES: usize = limits::NAME_BYTES;

/// A job as it is submitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Submission {
    /// The job's UUID, chosen by the client so that submitting again is harmless.
    pub job: JobId,
    /// Number of tasks: 1 to 2^32.
    pub task_count: u64,
    /// The script or executable that is sent with the submission. Empty if the description refers
    /// to the program.
    pub program: Vec<u8>,
    /// The kind of `program`.
    pub program_kind: ProgramKind,
    /// The input files, in the order of the description's inputs. Nil for an input that is given by
    /// name.
    pub inputs: Vec<FileId>,
    /// The encoded description; empty for the defaults.
    pub description: Vec<u8>,
    /// The lowest stamp of the files that the job refers to, or 0 if unknown. See
    /// [`PutReport::stamp`](super::transfer::PutReport::stamp).
    pub stored_round: u64,
}

impl Submission {
    /// Notes that the job also refers to files with the stamp `round`. Does nothing for 0.
    #[must_use]
    pub fn with_files_of(self, round: u64) -> Submission {
        let known = [self.stored_round, round].into_iter().filter(|it| *it != 0);
        Submission { stored_round: known.min().unwrap_or(0), ..self }
    }

    /// Returns true if the tasks need a key of the owner.
    pub(crate) fn has_access(&self) -> bool {
        FullDescription::decode(&self.description).is_ok_and(|it| it.options().has_access)
    }

    /// Builds a submission from a description. `program` is the script if the description's program
    /// is [`Program::Inline`], and empty otherwise.
    ///
    /// # Errors
    /// [`NotSendable`] if the description cannot be encoded. The masters validate its content.
    pub fn new(
        job: JobId,
        description: &JobDescription,
        task_count: u64,
        program: Vec<u8>,
    ) -> Result<Submission, NotSendable> {
        let is_inline =
            matches!(&description.runtime, Runtime::Command { program: Program::Inline, .. });
        let file = |source: &InputSource| match source {
            InputSource::File { file, .. } => *file,
            InputSource::Tree { tree, .. } => *tree,
            InputSource::Name(_) => FileId(0),
        };
        let inputs = description.inputs.iter().map(|input| file(&input.source)).collect();
        let encoded =
            description.encode().map_err(|_| NotSendable { what: "the job's description" })?;
        Ok(Submission {
            job,
            task_count,
            program,
            program_kind: if is_inline { ProgramKind::Inline } else { ProgramKind::Described },
            inputs,
            description: encoded,
            stored_round: 0,
        })
    }
}

/// A way to identify a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobSelector {
    /// By its UUID.
    Id(JobId),
    /// By its name, a unique prefix of its UUID, or `last`.
    Text(String),
}

impl JobSelector {
    fn encode(&self) -> Result<(WireUuid, &str), NotSendable> {
        let (job_uuid, selector) = match self {
            JobSelector::Id(job) => (job.to_wire(), ""),
            JobSelector::Text(text) => (WireUuid::default(), text.as_str()),
        };
        if selector.len() > SELECTOR_BYTES || (job_uuid.value() == 0 && selector.is_empty()) {
            return Err(NotSendable { what: "the name of the job" });
        }
        Ok((job_uuid, selector))
    }
}

/// The time at which the master replies with a job's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// At once.
    Now,
    /// When the state is final. The request is a long poll.
    Final,
}

/// A change to a job after its submission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Stops dispatching the job's tasks. Running tasks continue.
    Hold,
    /// Resumes dispatching the job's tasks.
    Release,
    /// Sets the priority. Jobs with a higher priority are dispatched first.
    Priority(i32),
    /// Removes a job in a final state from the list. Its outputs are no longer kept.
    Forget,
}

/// A condition of a transaction: the key must have this version, or not exist if the version is 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare {
    pub key: Vec<u8>,
    /// Log index of its last change.
    pub version: LogIndex,
}

/// A write of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    pub key: Vec<u8>,
    /// Its new value; `None` deletes it.
    pub value: Option<Vec<u8>>,
}

/// A change to the ring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RingOrder {
    pub action: RingAction,
    /// The node, or `None` if the action applies to all nodes.
    pub node: Option<NodeId>,
    /// The node's new weight, or `None` for the weight that it registered with.
    pub weight: Option<u32>,
    /// The node's new failure zone, or `None` for the zone that it registered with.
    pub zone: Option<String>,
    /// True to proceed even if another change is in progress or the node to remove still responds.
    pub is_forced: bool,
}

impl RingOrder {
    /// Creates a change for one node or all nodes, with default options.
    #[must_use]
    pub fn new(action: RingAction, node: Option<NodeId>) -> RingOrder {
        RingOrder { action, node, weight: None, zone: None, is_forced: false }
    }
}

/// A request to the masters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Submit a job.
    Submit(Submission),
    /// Get a job's state.
    Job {
        job: JobSelector,
        /// When to reply.
        until: Until,
    },
    /// Get a job's definition.
    Describe(JobSelector),
    /// Get the masters' reasons for the current state of tasks.
    Explain {
        job: JobId,
        /// The task; `None` for the job as a whole.
        task: Option<TaskIndex>,
    },
    /// List jobs, newest first.
    Jobs {
        /// Only those submitted before this log index; 0 for the newest.
        before: LogIndex,
        /// At most this many.
        limit: u32,
    },
    Cancel(JobId),
    /// Change a job. The reply is its new state, or its last state if the job is forgotten.
    Change {
        job: JobId,
        change: Change,
    },
    /// List the outcomes of a job's tasks.
    Outcomes {
        job: JobId,
        /// The first task to list.
        first_task: u64,
        /// The maximum number of ranges.
        limit: u32,
    },
    /// List the segments of a job.
    Segments {
        job: JobId,
        /// The position after which to continue, or 0 to start at the first segment.
        after: u64,
        /// A merge number, to list only the segments that this merge replaces. 0 lists all.
        merge: u64,
    },
    /// Replace segments with a merged segment that holds their accepted results.
    Merge {
        /// The job that owns the segments.
        job: JobId,
        /// The number of the merge.
        merge: u64,
        /// The new segment, or nil if no result was accepted.
        segment: FileId,
        /// The number of segments that the new one replaces, counted from the first of the merge.
        segment_count: u64,
        /// The worker that runs the merge task. It must be in the roster.
        worker: NodeId,
        /// The incarnation of that worker.
        incarnation: Incarnation,
        /// The lowest stamp of the new segment's blocks.
        stored_round: u64,
    },
    /// Report the live set of a garbage collection round.
    Mark {
        round: u64,
        /// The pages of the live set.
        pages: Vec<FileId>,
        /// The worker that runs the task. It must be in the roster.
        worker: NodeId,
        /// The incarnation of that worker.
        incarnation: Incarnation,
    },
    /// List the nodes of the cluster.
    Nodes,
    /// Remove a permanently lost node from the roster.
    ForgetNode {
        node: NodeId,
        /// The incarnation that is gone.
        incarnation: Incarnation,
    },
    /// Write keys if all conditions hold.
    Transaction {
        /// The conditions.
        compares: Vec<Compare>,
        writes: Vec<Write>,
        /// The lowest stamp of the files that the values refer to, or 0 if unknown.
        stored_round: u64,
    },
    /// List keys in order.
    Keys {
        /// The prefix of the keys to list.
        prefix: Vec<u8>,
        /// The key after which to continue. Empty to start at the first key.
        after: Vec<u8>,
        /// The maximum number of keys.
        limit: u32,
    },
    /// Get the ring of storage nodes.
    Ring,
    /// Change the ring of storage nodes.
    ChangeRing(RingOrder),
    /// Get the status of the ring.
    RingStatus,
}

/// The error for a request with a length or count outside its limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotSendable {
    /// The offending part of the request.
    pub what: &'static str,
}

impl fmt::Display for NotSendable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is empty, too long or too large", self.what)
    }
}

impl std::error::Error for NotSendable {}

impl Request {
    /// Returns true if the request changes state. The masters remember the reply under the
    /// request's number, so a repetition has no further effect.
    #[must_use]
    pub fn is_changing(&self) -> bool {
        matches!(
            self,
            Request::Submit(_)
                | Request::Cancel(_)
                | Request::Change { .. }
                | Request::Transaction { .. }
                | Request::Merge { .. }
                | Request::Mark { .. }
                | Request::ForgetNode { .. }
                | Request::ChangeRing(_)
        )
    }

    /// Returns true if sending the request again under a new number is harmless. This holds for
    /// reads and for requests that name their job or node. A ring change that has taken effect
    /// would be refused the second time.
    #[must_use]
    pub fn is_repeatable(&self) -> bool {
        !matches!(self, Request::Transaction { .. } | Request::ChangeRing(_))
    }

    /// Returns true if the request is a long poll that can last as long as a job.
    #[must_use]
    pub fn is_parked(&self) -> bool {
        matches!(self, Request::Job { until: Until::Final, .. })
    }

    /// Encodes the request as a record without a request ID. `session` is the log index that opened
    /// the session, and `seen` is the highest index that the client has seen.
    pub fn encode(&self, session: LogIndex, seen: LogIndex) -> Result<Vec<u8>, NotSendable> {
        match self {
            Request::Submit(submission) => encode_submission(submission, session),
            Request::Job { job, until } => {
                let (job_uuid, selector) = job.encode()?;
                let until_final = u8::from(*until == Until::Final);
                let query =
                    JobQuery { job_uuid, seen_index: seen.0, until_final, ..Default::default() };
                Ok(encode(&query, &[selector.as_bytes()]))
            }
            Request::Describe(job) => {
                let (job_uuid, selector) = job.encode()?;
                let query = JobDescribe { job_uuid, seen_index: seen.0, ..Default::default() };
                Ok(encode(&query, &[selector.as_bytes()]))
            }
            Request::Explain { job, task } => Ok(explain_query(*job, *task, seen)),
            Request::Jobs { before, limit } => {
                let list = JobList {
                    before_index: before.0,
                    limit: *limit,
                    seen_index: seen.0,
                    ..Default::default()
                };
                Ok(encode(&list, &[]))
            }
            Request::Cancel(job) => {
                let cancel = JobCancel {
                    job_uuid: job.to_wire(),
                    session_index: session.0,
                    ..Default::default()
                };
                Ok(encode(&cancel, &[]))
            }
            Request::Change { job, change } => Ok(encode_change(*job, *change, session)),
            Request::Outcomes { job, first_task, limit } => {
                let query = TaskQuery {
                    job_uuid: job.to_wire(),
                    first_task: *first_task,
                    limit: *limit,
                    seen_index: seen.0,
                    ..Default::default()
                };
                Ok(encode(&query, &[]))
            }
            Request::Segments { job, after, merge } => {
                let query = SegmentQuery {
                    job_uuid: job.to_wire(),
                    after: *after,
                    // A worker learns of a merge from a dispatch, not from a log index that it has
                    // seen. A lagging master must not reply that there is nothing to merge.
                    seen_index: if *merge == 0 { seen.0 } else { 0 },
                    fold: *merge,
                    ..Default::default()
                };
                Ok(encode(&query, &[]))
            }
            Request::Mark { round, pages, worker, incarnation } => {
                let mark = SweepMark {
                    sweep_round: *round,
                    session_index: session.0,
                    worker_uuid: worker.to_wire(),
                    worker_incarnation: incarnation.0,
                    ..Default::default()
                };
                let pages: Vec<WireUuid> = pages.iter().map(|page| page.to_wire()).collect();
                Ok(encode(&mark, &[bytes_of(&pages)]))
            }
            Request::Merge {
                job,
                merge,
                segment,
                segment_count,
                worker,
                incarnation,
                stored_round,
            } => {
                let request = SegmentMerge {
                    job_uuid: job.to_wire(),
                    merge: *merge,
                    session_index: session.0,
                    segment_uuid: segment.to_wire(),
                    segment_count: *segment_count,
                    worker_uuid: worker.to_wire(),
                    worker_incarnation: incarnation.0,
                    stored_round: *stored_round,
                    ..Default::default()
                };
                Ok(encode(&request, &[]))
            }
            Request::ForgetNode { node, incarnation } => {
                let forget = NodeForget {
                    entry_uuid: node.to_wire(),
                    incarnation: incarnation.0,
                    session_index: session.0,
                    ..Default::default()
                };
                Ok(encode(&forget, &[]))
            }
            Request::Nodes => {
                Ok(encode(&NodeList { seen_index: seen.0, ..Default::default() }, &[]))
            }
            Request::Transaction { compares, writes, stored_round } => {
                encode_transaction(compares, writes, *stored_round, session)
            }
            Request::Keys { prefix, after, limit } => {
                if prefix.len().max(after.len()) > limits::JOB_RECORD_BYTES {
                    return Err(NotSendable { what: "the key" });
                }
                let range = KeyRange { limit: *limit, seen_index: seen.0, ..Default::default() };
                Ok(encode(&range, &[prefix, after]))
            }
            // Request the whole ring, regardless of the known version.
            Request::Ring => Ok(encode(&RingQuery::default(), &[])),
            Request::ChangeRing(order) => encode_ring_order(order, session),
            Request::RingStatus => Ok(encode(&RingStatusQuery::default(), &[])),
        }
    }
}

fn encode_change(job: JobId, change: Change, session: LogIndex) -> Vec<u8> {
    let (kind, priority) = match change {
        Change::Hold => (JobChangeKind::Hold, 0),
        Change::Release => (JobChangeKind::Release, 0),
        Change::Priority(priority) => (JobChangeKind::Priority, priority),
        Change::Forget => (JobChangeKind::Forget, 0),
    };
    let change = JobChange {
        job_uuid: job.to_wire(),
        session_index: session.0,
        change: kind.to_wire(),
        priority,
        ..Default::default()
    };
    encode(&change, &[])
}

fn encode_ring_order(order: &RingOrder, session: LogIndex) -> Result<Vec<u8>, NotSendable> {
    let zone = order.zone.as_deref().unwrap_or_default();
    if zone.len() > limits::NAME_BYTES {
        return Err(NotSendable { what: "the zone" });
    }
    if order.weight == Some(0) {
        return Err(NotSendable { what: "the weight" });
    }
    let change = RingChange {
        action: order.action.to_wire(),
        node_uuid: order.node.unwrap_or_default().to_wire(),
        weight: order.weight.unwrap_or(0),
        is_forced: u8::from(order.is_forced),
        session_index: session.0,
        sets_zone: u8::from(order.zone.is_some()),
        ..Default::default()
    };
    Ok(encode(&change, &[zone.as_bytes()]))
}

fn encode_submission(it: &Submission, session: LogIndex) -> Result<Vec<u8>, NotSendable> {
    if !(1..=limits::TASKS_PER_JOB).contains(&it.task_count) {
        return Err(NotSendable { what: "the number of tasks" });
    }
    if it.inputs.len() > limits::INPUTS_PER_JOB {
        return Err(NotSendable { what: "the list of input files" });
    }
    if it.description.len() > limits::DESCRIPTION_BYTES {
        return Err(NotSendable { what: "the job's description" });
    }
    let submit = JobSubmit {
        job_uuid: it.job.to_wire(),
        session_index: session.0,
        stored_round: it.stored_round,
        task_count: it.task_count,
        program_kind: it.program_kind.to_wire(),
        ..Default::default()
    };
    let inputs: Vec<WireUuid> = it.inputs.iter().map(|file| file.to_wire()).collect();
    let parts: [&[u8]; 3] = [&it.program, bytes_of(&inputs), &it.description];
    let length: usize = parts.iter().map(|part| part.len()).sum();
    if length + size_of::<JobSubmit>() > limits::JOB_RECORD_BYTES {
        return Err(NotSendable { what: "the script of the job" });
    }
    Ok(encode(&submit, &parts))
}

fn encode_transaction(
    compares: &[Compare],
    writes: &[Write],
    stored_round: u64,
    session: LogIndex,
) -> Result<Vec<u8>, NotSendable> {
    let mut bytes = Vec::new();
    let mut conditions = Vec::with_capacity(compares.len());
    for compare in compares {
        bytes.extend_from_slice(&compare.key);
        let key_length = compare.key.len() as u64;
        conditions.push(KeyCompare { key_length, version: compare.version.0 });
    }
    let mut changes = Vec::with_capacity(writes.len());
    for write in writes {
        let value = write.value.as_deref().unwrap_or_default();
        bytes.extend_from_slice(&write.key);
        bytes.extend_from_slice(value);
        changes.push(KeyWrite {
            key_length: write.key.len() as u64,
            value_length: value.len() as u64,
            is_delete: u8::from(write.value.is_none()),
        });
    }
    let parts: [&[u8]; 3] = [bytes_of(&conditions), bytes_of(&changes), &bytes];
    let length: usize = parts.iter().map(|part| part.len()).sum();
    if length + size_of::<KeyTransaction>() > limits::PACKED_FRAME_BYTES {
        return Err(NotSendable { what: "the transaction" });
    }
    let transaction =
        KeyTransaction { session_index: session.0, stored_round, ..Default::default() };
    Ok(encode(&transaction, &parts))
}
