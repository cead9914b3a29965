//! Answers the queries that summarise many jobs or tasks, each in a bounded number of steps.

use std::cmp::Reverse;

use proto::ids::LogIndex;
use proto::messages::summary::{
    FailedTask, FailureCount, FailureList, FailureQuery, JobSearch, JobsFound, MapCell, TaskMap,
    TaskMapQuery,
};
use proto::record::{Record, encode};
use proto::status::JobState;
use proto::wire::bytes_of;

use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::cluster::Cluster;
use crate::logic::requests::query_context::{
    ANSWER_RECORDS, ANSWER_STEPS, QueryContext, job, limit,
};

pub(super) fn search(
    record: &Record<'_>,
    cluster: &Cluster,
    around: &QueryContext<'_>,
) -> Result<Vec<u8>, Output> {
    let (search, [owner, name]) = record.open::<JobSearch, 2>()?;
    let name = String::from_utf8_lossy(name);
    let is_wanted = |state: JobState| search.states & (1 << state.to_wire()) != 0;
    let has_final = JobState::ALL.iter().any(|(state, ..)| state.is_final() && is_wanted(*state));
    let listed = if has_final { &cluster.jobs_by_index } else { cluster.open_jobs.by_index() };
    let before = if search.before_index == 0 { u64::MAX } else { search.before_index };
    let mut statuses = Vec::new();
    let mut next = 0;
    let mut last = 0;
    for (step, (index, id)) in listed.range(..LogIndex(before)).rev().enumerate() {
        let job = &cluster.jobs[id];
        let is_match = is_wanted(job.state)
            && (owner.is_empty() || job.owner.as_bytes() == owner)
            && (name.is_empty() || job.name.contains(&*name) && around.may_read(cluster, *id));
        if step == ANSWER_STEPS || is_match && statuses.len() == limit(search.limit) {
            next = last;
            break;
        } else if is_match {
            statuses.push(around.status(cluster, *id, job, &job.name));
        }
        last = index.0;
    }
    let found = JobsFound { index: cluster.applied.0, next, ..JobsFound::default() };
    Ok(encode(&found, &[&statuses.concat()]))
}

pub(super) fn task_map(query: &TaskMapQuery, cluster: &Cluster) -> Result<Vec<u8>, Output> {
    let job = job(cluster, query.job_uuid.into())?;
    let set_count = 1 + job.failed.len() + job.earlier.len();
    let cell_count = limit(query.cell_count).min(ANSWER_STEPS.div_ceil(set_count));
    let start = |cell: u64| {
        query.first_task.saturating_add(cell.saturating_mul(query.cell_tasks)).min(job.task_count)
    };
    let cell = |cell: u64| {
        let tasks = start(cell)..start(cell + 1);
        MapCell {
            done_count: job.done.count(&tasks),
            failed_count: job.failed.values().map(|set| set.count(&tasks)).sum(),
            repeated_count: job.earlier.values().map(|set| set.count(&tasks)).sum(),
        }
    };
    let cells: Vec<MapCell> = (0..cell_count as u64).map(cell).collect();
    Ok(encode(&TaskMap { index: cluster.applied.0, ..TaskMap::default() }, &[bytes_of(&cells)]))
}

pub(super) fn failures(query: &FailureQuery, cluster: &Cluster) -> Result<Vec<u8>, Output> {
    let mut sets: Vec<_> = job(cluster, query.job_uuid.into())?.failed.iter().collect();
    sets.sort_by_cached_key(|(_, tasks)| Reverse(tasks.len()));
    sets.truncate(ANSWER_RECORDS);
    let mut groups = Vec::new();
    let mut samples = Vec::new();
    // The smallest groups come first, so that the others get what they leave.
    for (larger_count, (failure, tasks)) in sets.iter().enumerate().rev() {
        let left = limit(query.sample_count).saturating_sub(samples.len());
        let task_count = tasks.len();
        let count = ((left / (larger_count + 1)).max(1) as u64).min(task_count);
        let chosen = tasks.spread(count).rev();
        samples.extend(chosen.map(|task_index| FailedTask { task_index }));
        groups.push(FailureCount {
            cause: failure.cause.to_wire(),
            exit_code: failure.exit_code,
            task_count,
            sample_count: count as u32,
        });
    }
    groups.reverse();
    samples.reverse();
    let list = FailureList { index: cluster.applied.0, ..FailureList::default() };
    Ok(encode(&list, &[bytes_of(&groups), bytes_of(&samples)]))
}

#[cfg(test)]
mod tests;
