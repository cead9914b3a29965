//! The context, the result and the building blocks that all query handlers share.

use proto::ids::JobId;
use proto::messages::job::{ListEnd, SegmentRange};
use proto::record::encode;
use proto::time::Duration;

use crate::logic::memory::segment_copies::SegmentCopies;
use crate::logic::memory::storage_watch::StorageWatch;
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::cluster::Cluster;
use crate::logic::replicated::data::segments::Segment;
use crate::logic::replicated::people::privacy::Asker;
use crate::logic::replicated::work::job_status::job_status_as;
use crate::logic::replicated::work::jobs::Job;

/// The size of keys and values after which a reply ends. Small enough that the replies to several
/// concurrent queries stay within the limit on queued data for one client.
pub(super) const ANSWER_BYTES: usize = 1 << 20;

/// The maximum number of records or ranges in one reply.
pub(super) const ANSWER_RECORDS: usize = 1_000;

/// The most jobs, ranges or counts of a bitmap that a master visits for one reply. Each takes about a
/// microsecond (an estimate).
pub(crate) const ANSWER_STEPS: usize = 20_000;

/// The answer to a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The records to send now.
    Now(Vec<Vec<u8>>),
    /// No answer yet. The master evaluates the query again when one of `jobs` ends.
    ///
    /// If `timeout` is set, the master also evaluates it when jobs make progress, and sends an
    /// empty list after that timeout.
    Later { jobs: Vec<JobId>, timeout: Option<Duration> },
}

/// The information from outside the replicated state that answers need.
pub struct QueryContext<'a> {
    pub asker: Asker,
    /// Returns the number of running tasks of a job, as the balancers reported it.
    pub running: &'a dyn Fn(JobId) -> u64,
    /// Returns the number of those that have the second size of memory.
    pub running_large: &'a dyn Fn(JobId) -> u64,
    /// Returns true if a group has an active primary, as far as this master knows.
    pub is_led: &'a dyn Fn(u64) -> bool,
    pub(crate) copies: &'a SegmentCopies,
    /// The current log time, in microseconds.
    pub log_time_us: u64,
    /// The leader, if known.
    pub leader: Option<consensus::MemberId>,
    /// The reports of the storage nodes, if this master is the leader.
    pub(crate) storage: Option<&'a StorageWatch>,
}

impl QueryContext<'_> {
    pub(super) fn may_read(&self, cluster: &Cluster, id: JobId) -> bool {
        cluster.may_read_job(self.asker.reader, id)
    }

    /// Encodes a `job_status`. The name is private, because that of a transfer has its URL.
    pub(super) fn status(&self, cluster: &Cluster, id: JobId, job: &Job, name: &str) -> Vec<u8> {
        let name = if self.may_read(cluster, id) { name } else { "" };
        job_status_as(name, cluster, id, job, (self.running)(id), self.log_time_us)
    }
}

pub(super) fn limit(asked: u32) -> usize {
    if asked == 0 { ANSWER_RECORDS } else { (asked as usize).min(ANSWER_RECORDS) }
}

pub(super) fn job(cluster: &Cluster, id: JobId) -> Result<&Job, Output> {
    let found = cluster.jobs.get(&id).map(|job| &**job);
    found.ok_or_else(|| cluster.no_job(id))
}

pub(crate) fn list_end(cluster: &Cluster, count: usize, next: u64) -> Vec<u8> {
    let end = ListEnd { count: count as u64, next, index: cluster.applied.0, ..ListEnd::default() };
    encode(&end, &[])
}

pub(super) fn ranges_of(segment: &Segment) -> impl Iterator<Item = SegmentRange> {
    segment.tasks.iter().map(|tasks| SegmentRange {
        segment_uuid: segment.file.to_wire(),
        first_task: tasks.start,
        task_count: tasks.end - tasks.start,
    })
}
