//! Encodes the status of a job. Queries return it, and so does the entry that forgets the job.

use proto::ids::JobId;
use proto::messages::job::JobStatus;
use proto::record::encode;

use super::jobs::Job;
use crate::logic::replicated::cluster::Cluster;

/// Encodes a `job_status` record as of the given log time in microseconds.
pub(crate) fn job_status(
    cluster: &Cluster,
    id: JobId,
    job: &Job,
    running_count: u64,
    log_time_us: u64,
) -> Vec<u8> {
    job_status_as(&job.name, cluster, id, job, running_count, log_time_us)
}

/// Works like [`job_status`], with another name or none.
pub(crate) fn job_status_as(
    name: &str,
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
        age_us: cluster.history.elapsed_us(job.submitted_us, log_time_us),
        ..JobStatus::default()
    };
    encode(&status, &[name.as_bytes(), job.owner.as_bytes()])
}
