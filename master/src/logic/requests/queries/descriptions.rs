//! Answers `job_describe`: with the job as it was submitted, or with what the queue shows of it.

use proto::description::{FullDescription, JobDescription, Noop, Retry, Runtime};
use proto::ids::JobId;
use proto::limits::TASKS_PER_JOB;
use proto::messages::job::{JobDescribe, JobDescribed, JobSubmit};
use proto::record::{Record, encode};
use proto::status::ErrorCode;

use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::cluster::Cluster;
use crate::logic::replicated::work::jobs::Job;
use crate::logic::requests::query_context::{QueryContext, job};

/// The most ranges of a retry in an outline.
const RETRIED_RANGES: usize = 100_000;

pub(super) fn describe(
    query: &JobDescribe,
    id: JobId,
    cluster: &Cluster,
    around: &QueryContext<'_>,
) -> Result<Vec<u8>, Output> {
    let job = job(cluster, id)?;
    // The record was validated on submission.
    let unreadable =
        || Output::refused(ErrorCode::Invalid, format!("what job {id} is cannot be read"));
    let described = JobDescribed {
        job_uuid: id.to_wire(),
        index: cluster.applied.0,
        task_count: job.task_count,
        is_foreign: cluster.is_of_another(around.asker.person.as_deref(), id).into(),
        ..JobDescribed::default()
    };
    if query.takes_outline == 1 && !around.may_read(cluster, id) {
        let outline = outline_of(job).and_then(|it| it.encode().ok()).ok_or_else(unreadable)?;
        return Ok(encode(&JobDescribed { is_outline: 1, ..described }, &[b"", b"", &outline]));
    }
    cluster.refuse_private_job(around.asker.reader, id)?;
    let opened = Record::first(&job.record).and_then(|record| record.open::<JobSubmit, 3>());
    let (submit, parts) = opened.map_err(|_| unreadable())?;
    Ok(encode(&JobDescribed { program_kind: submit.program_kind, ..described }, &parts))
}

/// Returns a job's requests, and the numbers of its tasks, from which a client adds up the counts of retries.
fn outline_of(job: &Job) -> Option<FullDescription> {
    let whole = job.description()?.description;
    let retry = whole.retry.map(|retry| match whole.runtime {
        Runtime::Stored { .. } => {
            let tasks = job.added.retried.ranges(0..TASKS_PER_JOB).take(RETRIED_RANGES).collect();
            Retry { tasks, ..retry }
        }
        _ => retry,
    });
    let outline = JobDescription {
        owner: job.owner.clone(),
        cpu_milli: whole.cpu_milli,
        memory_bytes: whole.memory_bytes,
        resources: whole.resources,
        time_limit: whole.time_limit,
        retries: whole.retries,
        retry,
        ..JobDescription::new(Runtime::Noop(Noop::default()))
    };
    Some(outline.into())
}
