//! Decodes the replies of the masters into ordinary Rust values.
//!
//! Checks every length, count and value before use, and assembles the records of a listing. See
//! [`super::jobs`] for requests and [`super::session`] for retries.

#[cfg(test)]
#[path = "answers_tests.rs"]
mod tests;

use std::fmt;
use std::ops::Range;

use proto::description::JobDescription;
use proto::ids::{FileId, Incarnation, JobId, LogIndex, MachineId, NodeId, RingVersion};
use proto::limits;
use proto::messages::job::{
    JobAccepted, JobDescribed, JobStatus, ListEnd, SegmentList, SegmentMerged, SegmentRange,
    TaskOutcome, TaskOutcomes,
};
use proto::messages::keyspace::{KeyEntry, KeyResult};
use proto::messages::node::{NodeEntry, NodeForgotten, RingChanged};
use proto::messages::sweep::SweepMarked;
use proto::record::{Message, Record, RecordError};
use proto::status::{Cause, JobState, ProgramKind, Role, TaskState};
use proto::time::Duration;
use proto::wire::{WireUuid, items_of};

use super::explain;
use super::explain::read_reply;
use super::fields::{text, value};
use super::jobs::{JobSelector, Request};
use super::rings::{RingAnswer, RingReport, read_ring, read_ring_status};

/// The maximum number of records in one listing. A master sends far fewer at a time.
const LISTED_RECORDS: usize = 100_000;

/// A job's state at one log index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobSummary {
    pub job: JobId,
    /// A name for people to read. It need not be unique and may be empty.
    pub name: String,
    pub state: JobState,
    /// The log index at which this state was read.
    pub index: LogIndex,
    /// Number of tasks.
    pub task_count: u64,
    /// The number of tasks that ended with exit code 0.
    pub done_count: u64,
    /// The number of tasks that failed and will not be attempted again.
    pub failed_count: u64,
    /// The number of running tasks, as the workers reported within the last second.
    pub running_count: u64,
    /// The number of lost attempts, which do not count against the tasks.
    pub lost_attempts: u64,
    /// Log time of the submission.
    pub submitted: Duration,
    /// The time since the submission. Periods without a leading master are not counted.
    pub age: Duration,
    /// The log time of the last outcome, or `None` while the job's state is not final.
    pub finished: Option<Duration>,
    /// The lowest nonzero exit code of a failed task, or 0 if no task failed.
    pub exit_code: i32,
    /// The number of segments that are listed for the job.
    pub segment_count: u64,
    /// The priority. Jobs with a higher value are dispatched first.
    pub priority: i32,
    /// True if no task is dispatched until the job is released.
    pub is_held: bool,
    /// The number of attempts that crashed their worker.
    pub crashed_attempts: u64,
    /// The job whose failed tasks this job retries.
    pub retry_of: Option<JobId>,
    /// The submitter, as reported by the submitting client.
    pub owner: String,
}

impl JobSummary {
    /// Returns how long before this summary a log time was.
    #[must_use]
    pub fn time_since(&self, log_time: Duration) -> Duration {
        Duration((self.submitted + self.age).0.saturating_sub(log_time.0))
    }
}

/// The definition of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedJob {
    pub job: JobId,
    /// The log index at which this definition was read.
    pub index: LogIndex,
    /// Number of tasks.
    pub task_count: u64,
    /// The kind of `program`.
    pub program_kind: ProgramKind,
    /// The script or executable that was sent with the submission. Empty if the description refers
    /// to the program.
    pub program: Vec<u8>,
    /// The input files of the submission. A name is replaced by its target at the time of
    /// submission.
    pub input_files: Vec<FileId>,
    /// The remaining settings, validated and with names resolved. A long description is stored as a
    /// file, and the runtime refers to that file.
    pub description: JobDescription,
}

/// Consecutive tasks with the same outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutcomeRange {
    pub tasks: Range<u64>,
    pub state: TaskState,
    /// The cause of that state.
    pub cause: Cause,
    /// The exit code, or the negated signal number if a signal ended the tasks.
    pub exit_code: i32,
    /// The number of attempts of each task that ended before the attempt with the outcome. Without
    /// an outcome, all attempts that have ended.
    pub earlier_attempts: u32,
}

/// Consecutive tasks whose recorded result is in one segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentTasks {
    /// The segment, a file on storage.
    pub segment: FileId,
    pub tasks: Range<u64>,
}

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeSummary {
    pub node: NodeId,
    /// Its tier.
    pub role: Role,
    /// The number of times that the node was started with its data folder.
    pub incarnation: Incarnation,
    /// True for the leading master and for a primary balancer.
    pub leads: bool,
    /// The balancer group of a worker or balancer, or the member number of a master.
    pub group: u64,
    /// The number of slots of a worker.
    pub slot_count: u32,
    /// Log index of its registration.
    pub index: LogIndex,
    /// The machine that runs the node, or nil if unknown.
    pub machine: MachineId,
    /// The address at which other nodes reach it.
    pub address: String,
    /// The address of its PUB socket.
    pub telemetry_address: String,
    /// Its failure zone.
    pub zone: String,
}

impl NodeSummary {
    /// Creates the summary of a node of which only these facts are known.
    #[must_use]
    pub fn new(node: NodeId, role: Role, address: String) -> NodeSummary {
        NodeSummary {
            node,
            role,
            address,
            incarnation: Incarnation(1),
            leads: false,
            group: 0,
            slot_count: 0,
            index: LogIndex(0),
            machine: MachineId(0),
            telemetry_address: String::new(),
            zone: String::new(),
        }
    }

    /// Returns the address as people see it, without the node's key.
    #[must_use]
    pub fn plain_address(&self) -> &str {
        proto::access::without_key(&self.address)
    }
}

/// A key and its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyValue {
    pub key: Vec<u8>,
    pub value: Vec<u8>,
    /// Log index of its last change.
    pub version: LogIndex,
    /// The owner of a name in a closed cluster.
    pub owner: String,
    /// True for a name that all members may read.
    pub is_shared: bool,
}

/// A reply of the masters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The job is committed.
    Accepted {
        job: JobId,
        /// Log index of its entry.
        index: LogIndex,
    },
    /// A job's state. This is also the reply to a cancellation or another change.
    Job(JobSummary),
    /// The definition of a job.
    Description(Box<DescribedJob>),
    /// The masters' reasons for the current state of tasks.
    Explained(explain::Reply),
    /// Jobs, newest first.
    Jobs {
        jobs: Vec<JobSummary>,
        /// The `before` of the next page, or `None` on the last page.
        next: Option<LogIndex>,
    },
    /// Outcomes in task order, without gaps.
    Outcomes {
        ranges: Vec<OutcomeRange>,
        /// The `first_task` of the next page, or `None` on the last page.
        next: Option<u64>,
    },
    Segments {
        /// The ranges of tasks that were accepted from each segment.
        ranges: Vec<SegmentTasks>,
        /// The `after` of the next page, or `None` on the last page.
        next: Option<u64>,
    },
    /// The result of a segment merge.
    Merged {
        /// True if the new segment has replaced the old ones in the list.
        is_listed: bool,
        /// Log index of the entry.
        index: LogIndex,
    },
    /// The nodes of the cluster.
    Nodes(Vec<NodeSummary>),
    /// A node is no longer in the roster.
    NodeForgotten {
        /// Log index of the entry.
        index: LogIndex,
    },
    /// The result of a transaction.
    Transaction {
        /// True if the conditions held and the writes are committed.
        is_applied: bool,
        /// Log index of the entry.
        index: LogIndex,
    },
    /// Keys in order.
    Keys {
        keys: Vec<KeyValue>,
        /// True if more keys follow after the last one.
        is_more: bool,
    },
    Ring(RingAnswer),
    /// A change of the ring is in the log.
    RingChanged {
        /// The version of the ring after the change.
        version: RingVersion,
        /// Log index of the entry.
        index: LogIndex,
    },
    RingStatus(RingReport),
    /// The garbage collection round has a live set, or the round is over.
    Marked {
        /// Log index of the entry.
        index: LogIndex,
    },
}

/// The reason why a reply is unusable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BadAnswer {
    /// The reply is malformed or has the wrong message type.
    Record(RecordError),
    /// The count at the end of a listing differs from the number of received records, so some were
    /// lost.
    Incomplete,
}

impl fmt::Display for BadAnswer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BadAnswer::Record(error) => write!(f, "the answer cannot be read: {error}"),
            BadAnswer::Incomplete => f.write_str("records of the answer were lost on the way"),
        }
    }
}

impl std::error::Error for BadAnswer {}

impl From<RecordError> for BadAnswer {
    fn from(error: RecordError) -> BadAnswer {
        BadAnswer::Record(error)
    }
}

/// The kind of reply that a request expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    Accepted(JobId),
    Job,
    Description(Option<JobId>),
    Explained,
    Jobs,
    Outcomes { job: JobId, first_task: u64 },
    Segments(JobId),
    Merged,
    Nodes,
    NodeForgotten,
    Transaction,
    Keys,
    Ring,
    RingChanged,
    RingStatus,
    Marked,
}

/// An assembler for the records of one reply.
#[derive(Clone, Debug)]
pub struct AnswerReader {
    expected: Expected,
    jobs: Vec<JobSummary>,
    nodes: Vec<NodeSummary>,
    keys: Vec<KeyValue>,
}

impl AnswerReader {
    /// Creates a reader for the reply to a request.
    #[must_use]
    pub fn of(request: &Request) -> AnswerReader {
        let expected = match request {
            Request::Submit(submission) => Expected::Accepted(submission.job),
            Request::Job { .. } | Request::Cancel(_) | Request::Change { .. } => Expected::Job,
            Request::Describe(JobSelector::Id(job)) => Expected::Description(Some(*job)),
            Request::Describe(JobSelector::Text(_)) => Expected::Description(None),
            Request::Explain { .. } => Expected::Explained,
            Request::Jobs { .. } => Expected::Jobs,
            Request::Outcomes { job, first_task, .. } => {
                Expected::Outcomes { job: *job, first_task: *first_task }
            }
            Request::Segments { job, .. } => Expected::Segments(*job),
            Request::Merge { .. } => Expected::Merged,
            Request::Nodes => Expected::Nodes,
            Request::ForgetNode { .. } => Expected::NodeForgotten,
            Request::Transaction { .. } => Expected::Transaction,
            Request::Keys { .. } => Expected::Keys,
            Request::Ring => Expected::Ring,
            Request::ChangeRing { .. } => Expected::RingChanged,
            Request::RingStatus => Expected::RingStatus,
            Request::Mark { .. } => Expected::Marked,
        };
        AnswerReader { expected, jobs: Vec::new(), nodes: Vec::new(), keys: Vec::new() }
    }

    /// Discards the records received so far, before the request is sent again.
    pub fn restart(&mut self) {
        self.jobs.clear();
        self.nodes.clear();
        self.keys.clear();
    }

    /// Processes the next record of the reply. After the last record, returns the whole reply and
    /// the log index at which it was read (0 if the reply has no index).
    ///
    /// # Errors
    /// [`BadAnswer`]. An error [restarts](AnswerReader::restart) the reader.
    pub fn take(&mut self, record: &Record<'_>) -> Result<Option<(Answer, LogIndex)>, BadAnswer> {
        let taken = self.take_record(record);
        if taken.is_err() {
            self.restart();
        }
        taken
    }

    fn take_record(
        &mut self,
        record: &Record<'_>,
    ) -> Result<Option<(Answer, LogIndex)>, BadAnswer> {
        let whole = match self.expected {
            Expected::Accepted(job) => read_accepted(record, job)?,
            Expected::Job => {
                let job = read_job(record)?;
                let index = job.index;
                (Answer::Job(job), index)
            }
            Expected::Description(job) => read_description(record, job)?,
            Expected::Explained => {
                let reply = read_reply(record, Role::Master)?;
                let index = reply.index;
                (Answer::Explained(reply), index)
            }
            Expected::Outcomes { job, first_task } => read_outcomes(record, job, first_task)?,
            Expected::Segments(job) => read_segments(record, job)?,
            Expected::Merged => {
                let merged: SegmentMerged = record.read()?;
                let index = LogIndex(merged.index);
                (Answer::Merged { is_listed: merged.is_listed == 1, index }, index)
            }
            Expected::NodeForgotten => {
                let index = LogIndex(record.read::<NodeForgotten>()?.index);
                (Answer::NodeForgotten { index }, index)
            }
            Expected::Transaction => read_transaction(record)?,
            Expected::Ring => (Answer::Ring(read_ring(record)?), LogIndex(0)),
            Expected::RingChanged => {
                let changed: RingChanged = record.read()?;
                let version = RingVersion(changed.ring_version);
                let index = LogIndex(changed.index);
                (Answer::RingChanged { version, index }, index)
            }
            Expected::RingStatus => (Answer::RingStatus(read_ring_status(record)?), LogIndex(0)),
            Expected::Marked => {
                let index = LogIndex(record.read::<SweepMarked>()?.index);
                (Answer::Marked { index }, index)
            }
            Expected::Jobs | Expected::Nodes | Expected::Keys => return self.take_listed(record),
        };
        Ok(Some(whole))
    }

    fn take_listed(
        &mut self,
        record: &Record<'_>,
    ) -> Result<Option<(Answer, LogIndex)>, BadAnswer> {
        let count = self.jobs.len() + self.nodes.len() + self.keys.len();
        if record.message_type() == ListEnd::TYPE {
            let end: ListEnd = record.read()?;
            if end.count != count as u64 {
                return Err(BadAnswer::Incomplete);
            }
            let answer = match self.expected {
                Expected::Jobs => {
                    let next = Some(LogIndex(end.next)).filter(|next| next.0 != 0);
                    Answer::Jobs { jobs: std::mem::take(&mut self.jobs), next }
                }
                Expected::Nodes => Answer::Nodes(std::mem::take(&mut self.nodes)),
                _ => Answer::Keys { keys: std::mem::take(&mut self.keys), is_more: end.next != 0 },
            };
            return Ok(Some((answer, LogIndex(end.index))));
        }
        if count >= LISTED_RECORDS {
            let message_type = record.message_type();
            return Err(RecordError::TooLong { message_type, length: count as u64 }.into());
        }
        match self.expected {
            Expected::Jobs => self.jobs.push(read_job(record)?),
            Expected::Nodes => self.nodes.push(read_node(record)?),
            _ => self.keys.push(read_key(record)?),
        }
        Ok(None)
    }
}

fn tasks<T: Message>(first: u64, count: u64) -> Result<Range<u64>, RecordError> {
    match first.checked_add(count) {
        Some(end) if count > 0 => Ok(first..end),
        _ => Err(value::<T>("task_count")),
    }
}

fn read_accepted(record: &Record<'_>, job: JobId) -> Result<(Answer, LogIndex), RecordError> {
    let accepted: JobAccepted = record.read()?;
    if JobId::from(accepted.job_uuid) != job {
        return Err(value::<JobAccepted>("job_uuid"));
    }
    let index = LogIndex(accepted.index);
    Ok((Answer::Accepted { job, index }, index))
}

pub(crate) fn read_job(record: &Record<'_>) -> Result<JobSummary, RecordError> {
    let (status, [name, owner]) = record.open::<JobStatus, 2>()?;
    let ended = status.done_count.checked_add(status.failed_count);
    if ended.is_none_or(|ended| ended > status.task_count) {
        return Err(value::<JobStatus>("task_count"));
    }
    Ok(JobSummary {
        job: status.job_uuid.into(),
        name: text::<JobStatus>(name, "name")?,
        state: JobState::from_wire(status.state).ok_or(value::<JobStatus>("state"))?,
        index: LogIndex(status.index),
        task_count: status.task_count,
        done_count: status.done_count,
        failed_count: status.failed_count,
        running_count: status.running_count,
        lost_attempts: status.lost_attempts,
        submitted: Duration(status.submitted_us),
        age: Duration(status.age_us),
        finished: Some(Duration(status.finished_us)).filter(|it| *it != Duration::ZERO),
        exit_code: status.exit_code,
        segment_count: status.segment_count,
        priority: status.priority,
        is_held: status.is_held == 1,
        crashed_attempts: status.crashed_attempts,
        retry_of: Some(JobId::from(status.retry_of_uuid)).filter(|job| !job.is_nil()),
        owner: text::<JobStatus>(owner, "owner")?,
    })
}

fn read_description(
    record: &Record<'_>,
    asked: Option<JobId>,
) -> Result<(Answer, LogIndex), RecordError> {
    let (described, [program, files, description]) = record.open::<JobDescribed, 3>()?;
    let wrong = value::<JobDescribed>;
    let job = JobId::from(described.job_uuid);
    if asked.is_some_and(|asked| asked != job) {
        return Err(wrong("job_uuid"));
    }
    if !(1..=limits::TASKS_PER_JOB).contains(&{ described.task_count }) {
        return Err(wrong("task_count"));
    }
    let files = items_of::<WireUuid>(files).ok_or(wrong("input_files"))?;
    let description = JobDescription::decode(description).map_err(|_| wrong("description"))?;
    // Code that lays out the inputs relies on their paths staying inside a folder.
    description.validate().map_err(|_| wrong("description"))?;
    let index = LogIndex(described.index);
    let described = DescribedJob {
        job,
        index,
        task_count: described.task_count,
        program_kind: ProgramKind::from_wire(described.program_kind)
            .ok_or(wrong("program_kind"))?,
        program: program.to_vec(),
        input_files: files.iter().map(|&file| file.into()).collect(),
        description,
    };
    Ok((Answer::Description(Box::new(described)), index))
}

fn read_outcomes(
    record: &Record<'_>,
    job: JobId,
    first_task: u64,
) -> Result<(Answer, LogIndex), RecordError> {
    let (page, [outcomes]) = record.open::<TaskOutcomes, 1>()?;
    let wrong = value::<TaskOutcomes>;
    if JobId::from(page.job_uuid) != job {
        return Err(wrong("job_uuid"));
    }
    let mut ranges = Vec::new();
    let mut expected = first_task;
    for item in items_of::<TaskOutcome>(outcomes).ok_or(wrong("outcomes"))? {
        let tasks = tasks::<TaskOutcomes>(item.first_task, item.task_count)?;
        if tasks.start != expected {
            return Err(wrong("first_task"));
        }
        expected = tasks.end;
        ranges.push(OutcomeRange {
            tasks,
            state: TaskState::from_wire(item.state).ok_or(wrong("state"))?,
            cause: Cause::from_wire(item.cause).ok_or(wrong("cause"))?,
            exit_code: item.exit_code,
            earlier_attempts: item.earlier_attempts,
        });
    }
    // A page that points back to itself would be requested forever.
    let next = Some(page.next_task).filter(|next| *next != 0);
    if next.is_some_and(|next| next <= first_task) {
        return Err(wrong("next_task"));
    }
    Ok((Answer::Outcomes { ranges, next }, LogIndex(page.index)))
}

fn read_segments(record: &Record<'_>, job: JobId) -> Result<(Answer, LogIndex), RecordError> {
    let (page, [items]) = record.open::<SegmentList, 1>()?;
    let wrong = value::<SegmentList>;
    if JobId::from(page.job_uuid) != job {
        return Err(wrong("job_uuid"));
    }
    let mut ranges = Vec::new();
    for item in items_of::<SegmentRange>(items).ok_or(wrong("ranges"))? {
        let tasks = tasks::<SegmentList>(item.first_task, item.task_count)?;
        ranges.push(SegmentTasks { segment: item.segment_uuid.into(), tasks });
    }
    let next = Some(page.next).filter(|next| *next != 0);
    Ok((Answer::Segments { ranges, next }, LogIndex(page.index)))
}

fn read_transaction(record: &Record<'_>) -> Result<(Answer, LogIndex), RecordError> {
    let result: KeyResult = record.read()?;
    let is_applied = match result.is_applied {
        0 => false,
        1 => true,
        _ => return Err(value::<KeyResult>("is_applied")),
    };
    let index = LogIndex(result.index);
    Ok((Answer::Transaction { is_applied, index }, index))
}

pub(crate) fn read_node(record: &Record<'_>) -> Result<NodeSummary, RecordError> {
    let (entry, [address, telemetry_address, zone]) = record.open::<NodeEntry, 3>()?;
    Ok(NodeSummary {
        node: entry.entry_uuid.into(),
        role: Role::from_wire(entry.role).ok_or(value::<NodeEntry>("role"))?,
        incarnation: Incarnation(entry.incarnation),
        leads: entry.leads != 0,
        group: entry.group,
        slot_count: entry.slot_count,
        index: LogIndex(entry.index),
        machine: entry.machine_uuid.into(),
        address: text::<NodeEntry>(address, "address")?,
        telemetry_address: text::<NodeEntry>(telemetry_address, "telemetry_address")?,
        zone: text::<NodeEntry>(zone, "zone")?,
    })
}

fn read_key(record: &Record<'_>) -> Result<KeyValue, RecordError> {
    let (entry, [key, value, owner]) = record.open::<KeyEntry, 3>()?;
    let version = LogIndex(entry.version);
    Ok(KeyValue {
        key: key.to_vec(),
        value: value.to_vec(),
        version,
        owner: String::from_utf8_lossy(owner).into_owned(),
        is_shared: entry.is_shared == 1,
    })
}
