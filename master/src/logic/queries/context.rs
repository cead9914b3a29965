//! The context, the result and the building blocks that all query handlers share.

use proto::ids::JobId;
use proto::messages::job::{JobStatus, ListEnd, SegmentRange};
use proto::record::encode;
use proto::time::Duration;

use crate::logic::cluster::Cluster;
use crate::logic::jobs::Job;
use crate::logic::output::Output;
use crate::logic::segments::Segment;
use crate::logic::storage_watch::StorageWatch;

/// The size of keys and values after which a reply ends. Small enough that the replies to several
/// concurrent queries stay within the limit on queued data for one client.
pub(super) const ANSWER_BYTES: usize = 1 << 20;

/// The answer to a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::logic) enum Answer {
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
    /// Returns the number of running tasks of a job, as the balancers reported it.
    pub running: &'a dyn Fn(JobId) -> u64,
    /// Returns true if a group has an active primary, as far as this master knows.
    pub is_led: &'a dyn Fn(u64) -> bool,
    /// The current log time, in microseconds.
    pub log_time_us: u64,
    /// The leader, if known.
    pub leader: Option<consensus::MemberId>,
    /// The reports of the storage nodes, if this master is the leader.
    pub(in crate::logic) storage: Option<&'a StorageWatch>,
}

pub(super) fn job(cluster: &Cluster, id: JobId) -> Result<&Job, Output> {
    let found = cluster.jobs.get(&id).map(|job| &**job);
    found.ok_or_else(|| cluster.no_job(id))
}

/// Encodes a `job_status` record as of the given log time in microseconds.
#[must_use]
pub fn job_status(
    cluster: &Cluster,
    id: JobId,
    job: &Job,
    running_count: u64,
    log_time_us: u64,
) -> Vec<u8> {
    let exit_codes = job.failed.keys().map(|failure| failure.exit_code);
    let status = JobStatus {
        job_uuid: id.to_wire(),
        state: job.state.to_wire(),
        index: cluster.applied.0,
        task_count: job.task_count,
        done_count: job.done.len(),
        failed_count: job.failed_count(),
        running_count: if job.state.is_final() { 0 } else { running_count },
        lost_attempts: job.lost_attempts,
        submitted_us: job.submitted_us,
        finished_us: job.finished_us,
        exit_code: exit_codes.filter(|&code| code != 0).min().unwrap_or(0),
        segment_count: job.segments.len() as u64,
        priority: job.priority,
        is_held: u8::from(job.is_held),
        crashed_attempts: job.crashed_attempts,
        retry_of_uuid: job.retry_of.unwrap_or_default().to_wire(),
        age_us: log_time_us.saturating_sub(job.submitted_us),
        ..JobStatus::default()
    };
    encode(&status, &[job.name.as_bytes(), job.owner.as_bytes()])
}

pub(in crate::logic) fn list_end(cluster: &Cluster, count: usize, next: u64) -> Vec<u8> {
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
