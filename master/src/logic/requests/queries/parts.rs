//! Answers the queries about the parts of a whole job.

use std::collections::BTreeSet;

use proto::ids::JobId;
use proto::messages::part::{DetailQuery, JobDetails, PartEntry, PartList, PartQuery, TaskRange};
use proto::record::{Record, encode};
use proto::wire::{WireUuid, bytes_of, items_of};

use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::cluster::Cluster;
use crate::logic::requests::query_context::{ANSWER_RECORDS, QueryContext, job};

/// The most ranges of a retry in an answer. For more, the client reads the description.
const RETRIED_RANGES: usize = 100_000;

pub(super) fn list(
    record: &Record<'_>,
    cluster: &Cluster,
    around: &QueryContext<'_>,
) -> Result<Vec<u8>, Output> {
    let (_, [jobs]) = record.open::<PartQuery, 1>()?;
    let jobs = items_of::<WireUuid>(jobs).unwrap_or_default();
    let jobs: BTreeSet<JobId> = jobs.iter().map(|&it| it.into()).collect();
    let parts = jobs.into_iter().flat_map(|id| cluster.parts(id));
    let mut entries = Vec::new();
    let mut statuses = Vec::new();
    for (_, id) in parts.map(|(id, job)| (job.index, id)).collect::<BTreeSet<_>>() {
        let job = job(cluster, id)?;
        entries.push(PartEntry {
            ready_us: job.added.ready_us,
            cancelled_count: job.added.cancelled.len(),
            noticed_count: job.added.noticed.len(),
            current_count: job.added.current_count,
            index: job.index.0,
            shrunk_index: job.added.shrunk_index,
            overtaken_count: job.added.overtaken.len(),
            result_us: job.added.result_us,
            reused_count: job.added.reused_count.unwrap_or(0),
            blocked_count: job.blocked_count(&(0..job.task_count)),
            has_overtaken: job.added.has_overtaken.into(),
            oldest_us: job.added.oldest_us,
            may_reuse: job.added.reused_count.is_some().into(),
            lacks_tasks: job.lacks_tasks().into(),
        });
        let name = if job.name.is_empty() {
            cluster.reuses.name_of(id).unwrap_or(&job.name)
        } else {
            &job.name
        };
        statuses.extend(around.status(cluster, id, job, name));
    }
    let list = PartList { index: cluster.applied.0, ..PartList::default() };
    Ok(encode(&list, &[bytes_of(&entries), &statuses]))
}

pub(super) fn details(
    query: &DetailQuery,
    cluster: &Cluster,
    around: &QueryContext<'_>,
) -> Result<Vec<u8>, Output> {
    let job = job(cluster, query.job_uuid.into())?;
    let added = &job.added;
    let retried = added.retried.ranges(0..proto::limits::TASKS_PER_JOB).take(RETRIED_RANGES + 1);
    let mut retried: Vec<_> = retried.map(|range| TaskRange::of(&range)).collect();
    if job.lacks_tasks() || retried.len() > RETRIED_RANGES {
        retried.clear();
    }
    let noticed = added.noticed.spread(ANSWER_RECORDS as u64);
    let noticed: Vec<_> = noticed.map(|task| TaskRange::of(&(task..task + 1))).collect();
    let overtaken = added.overtaken.ranges(query.first_overtaken..job.task_count);
    let overtaken: Vec<_> =
        overtaken.take(TaskRange::PER_REQUEST).map(|range| TaskRange::of(&range)).collect();
    let [noticed, retried, overtaken] = [&noticed, &retried, &overtaken].map(|it| bytes_of(it));
    let mut details = JobDetails { index: cluster.applied.0, ..JobDetails::default() };
    if !job.state.is_final() && job.options().second_memory_bytes > 0 {
        let workers = cluster.nodes.workers().filter(|it| !it.is_unresponsive);
        details.largest_memory_bytes =
            workers.map(|it| it.registration.capacity_bytes).max().unwrap_or(0);
    }
    if !around.may_read(cluster, query.job_uuid.into()) {
        return Ok(encode(&details, &[b"", b"", b"", retried, overtaken]));
    }
    Ok(encode(&details, &[&added.labels, added.trouble.as_bytes(), noticed, retried, overtaken]))
}
