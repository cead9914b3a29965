//! The handlers of the changes in `proto::messages::part`, `checkpoint` and `open`.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use proto::access::OwnerId;
use proto::description::Labels;
use proto::ids::JobId;
use proto::limits::{ERROR_TEXT_BYTES, NAME_BYTES, TASKS_PER_JOB};
use proto::messages::checkpoint::CheckpointSave;
use proto::messages::open::{AppendedTasks, TaskAppend};
use proto::messages::part::{
    JobLabel, JobReuse, JobTrouble, RetryTasks, ReuseSubmit, ReusedRange, TaskCancel, TaskRange,
};
use proto::messages::running::JobLimit;
use proto::record::{Record, RecordError};
use proto::status::ErrorCode;
use proto::time::Duration;
use proto::wire::{WireUuid, items_of};

use super::jobs::Added;
use super::reuses::Reuse;
use super::submissions::{Submission, canonical};
use crate::logic::replicated::applying::entry::Entry;
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::cluster::{Change, Cluster};
use crate::logic::replicated::people::access::not_allowed;
use crate::logic::replicated::people::access_changes::text;

/// The most pairs of a job and a name under which it was reused.
const REUSES: usize = 200_000;

/// A `reuse_submit` is logged before its job is checked, so a later release replays those that an earlier one
/// has refused for a new setting. The releases up to this format took all their settings in any format.
const LAST_UNCHECKED_FORMAT: u32 = 5;

pub(crate) fn submit(record: &Record<'_>) -> Result<Change, RecordError> {
    let (outer, [inner, ranges]) = record.open::<ReuseSubmit, 2>()?;
    let (submit, canonical) = canonical(&Record::first(inner)?)?;
    let ranges = items_of::<ReusedRange>(ranges).unwrap_or_default().to_vec();
    if !are_valid(&ranges) || ranges.last().is_some_and(|last| last.tasks().end > submit.task_count)
    {
        return Err(RecordError::Part { message_type: record.message_type(), part: "runs" });
    }
    Ok(Box::new(move |cluster, entry| {
        let format = cluster.format.max(LAST_UNCHECKED_FORMAT);
        match Submission::check_new_in(&canonical, format) {
            Ok(submission) if submission.retried().is_some() => {
                Output::refused(ErrorCode::Invalid, "a retry reuses no tasks")
            }
            Ok(_) => cluster.submit(
                submit.job_uuid.into(),
                &canonical,
                submit.stored_round,
                Some((&outer, &ranges)),
                &entry,
            ),
            Err(refusal) => refusal,
        }
    }))
}

fn are_valid(ranges: &[ReusedRange]) -> bool {
    ranges.len() <= ReusedRange::PER_JOB
        && ranges.iter().all(|it| it.task_count > 0 && it.segment_uuid.value() != 0)
        && ranges.is_sorted_by(|one, next| one.tasks().end <= next.tasks().start)
}

pub(crate) fn append(record: &Record<'_>) -> Result<Change, RecordError> {
    let (append, [jobs, ranges]) = record.open::<TaskAppend, 2>()?;
    let wrong = |part| RecordError::Part { message_type: record.message_type(), part };
    let mut ranges = items_of::<ReusedRange>(ranges).unwrap_or_default();
    let mut seen = BTreeSet::new();
    let mut additions = Vec::new();
    for added in items_of::<AppendedTasks>(jobs).unwrap_or_default() {
        if !seen.insert(JobId::from(added.job_uuid)) || added.closing().is_none() {
            return Err(wrong("jobs"));
        }
        let split = ranges.split_at_checked(added.run_count as usize);
        let (own, rest) = split.filter(|(own, _)| are_valid(own)).ok_or(wrong("runs"))?;
        additions.push((*added, own.to_vec()));
        ranges = rest;
    }
    Ok(of_job(append.job_uuid, move |cluster, id, entry| {
        authorize_worker(cluster, id, entry)?;
        cluster.append(&append, &additions, entry)
    }))
}

pub(crate) fn label(record: &Record<'_>) -> Result<Change, RecordError> {
    let (label, [labels]) = record.open::<JobLabel, 1>()?;
    let labels = bounded(record, "labels", labels, Labels::BYTES)?.to_vec();
    Ok(of_own_job(label.job_uuid, |cluster, id, _| added(cluster, id).labels = labels))
}

pub(crate) fn retry_tasks(record: &Record<'_>) -> Result<Change, RecordError> {
    let (retry, [ranges]) = record.open::<RetryTasks, 1>()?;
    let ranges = checked_ranges(record, ranges)?;
    Ok(of_own_job(retry.job_uuid, |cluster, id, entry| {
        if cluster.jobs[&id].lacks_tasks() {
            ranges.into_iter().for_each(|range| added(cluster, id).retried.insert(range));
            if !cluster.jobs[&id].lacks_tasks() {
                // Until now, its done tasks could not be compared with those of other parts.
                let job = &cluster.jobs[&id];
                let done = Vec::from_iter(job.done.ranges(0..job.task_count));
                if !job.state.is_final() {
                    cluster.note_done(id, &done, entry.log_time_us);
                }
                cluster.pass_on(id, &(0..TASKS_PER_JOB), entry.index, entry.log_time_us);
                cluster.unblock(id, 0..TASKS_PER_JOB, entry.index, entry.log_time_us);
                cluster.recheck(
                    cluster.dependents_of(id).collect(),
                    entry.index,
                    entry.log_time_us,
                );
                cluster.review_expiry(id);
            }
        }
    }))
}

pub(crate) fn cancel(record: &Record<'_>) -> Result<Change, RecordError> {
    let (cancel, [ranges]) = record.open::<TaskCancel, 1>()?;
    let ranges = checked_ranges(record, ranges)?;
    Ok(of_own_job(cancel.job_uuid, move |cluster, id, entry| {
        cluster.cancel_tasks(id, &ranges, entry)
    }))
}

pub(crate) fn limit(record: &Record<'_>) -> Result<Change, RecordError> {
    let JobLimit { job_uuid, time_limit_us, .. } = record.read()?;
    Ok(of_job(job_uuid, move |cluster, id, entry| {
        entry.actor.iter().try_for_each(|actor| cluster.authorize_job(actor, id))?;
        cluster.set_time_limit(id, Duration(time_limit_us), entry.index)
    }))
}

pub(crate) fn trouble(record: &Record<'_>) -> Result<Change, RecordError> {
    let (trouble, [reason]) = record.open::<JobTrouble, 1>()?;
    let reason = text(bounded(record, "text", reason, ERROR_TEXT_BYTES)?);
    Ok(of_job(trouble.job_uuid, |cluster, id, entry| {
        authorize_worker(cluster, id, entry)?;
        added(cluster, id).trouble = reason;
        Ok(())
    }))
}

pub(crate) fn checkpoint(record: &Record<'_>) -> Result<Change, RecordError> {
    let save: CheckpointSave = record.read()?;
    Ok(of_job(save.job_uuid, move |cluster, id, entry| {
        authorize_worker(cluster, id, entry)?;
        cluster.save_checkpoint(&save, entry)
    }))
}

/// Refuses a personal worker that speaks of another owner's job.
fn authorize_worker(cluster: &Cluster, id: JobId, entry: &Entry) -> Result<(), Output> {
    let person = entry.actor.as_ref().map(|it| it.permit.owner).unwrap_or_default();
    match [OwnerId::NONE, OwnerId::of(&cluster.jobs[&id].owner)].contains(&person) {
        true => Ok(()),
        false => Err(not_allowed("this worker does not run that job")),
    }
}

pub(crate) fn reuse(record: &Record<'_>) -> Result<Change, RecordError> {
    let (reuse, [name]) = record.open::<JobReuse, 1>()?;
    let name = text(bounded(record, "name", name, NAME_BYTES)?);
    Ok(of_job(reuse.job_uuid, move |cluster, id, &Entry { index, log_time_us, ref actor }| {
        if reuse.is_removal == 0 {
            cluster.refuse_private_job(cluster.reader(actor.as_ref()), id)?;
        }
        let key = (id, name);
        let owner = actor.as_ref().map(|it| it.name.clone()).unwrap_or_default();
        let known = cluster.reuses.all.get(&key);
        if reuse.is_removal == 1 {
            let is_admin = actor.as_ref().is_none_or(|it| it.is_admin());
            if let Some(other) = known.filter(|it| it.owner != owner && !is_admin) {
                return Err(not_allowed(format!(
                    "{:?} gave that name: ask them or an admin",
                    other.owner
                )));
            }
            cluster.reuses.all.remove(&key);
        } else if known.is_some() || cluster.reuses.all.len() < REUSES {
            cluster.reuses.all.insert(key, Reuse { index, log_time_us, owner });
        } else {
            let text = format!("jobs are reused under {REUSES} names: forget some");
            return Err(Output::refused(ErrorCode::TooLarge, text));
        }
        cluster.review_expiry(id);
        Ok(())
    }))
}

/// Builds a change that is refused unless the job is listed.
fn of_job(
    job: WireUuid,
    change: impl FnOnce(&mut Cluster, JobId, &Entry) -> Result<(), Output> + 'static,
) -> Change {
    Box::new(move |cluster, entry| {
        let id = JobId::from(job);
        if !cluster.jobs.contains_key(&id) || cluster.is_internal(id) {
            return cluster.no_job(id);
        }
        change(cluster, id, &entry).err().unwrap_or_else(|| Output::done(entry.index))
    })
}

/// Works like [`of_job`], for a change that only the owner or an admin may make.
fn of_own_job(job: WireUuid, change: impl FnOnce(&mut Cluster, JobId, &Entry) + 'static) -> Change {
    of_job(job, |cluster, id, entry| {
        entry.actor.iter().try_for_each(|actor| cluster.authorize_job(actor, id))?;
        change(cluster, id, entry);
        Ok(())
    })
}

fn added(cluster: &mut Cluster, id: JobId) -> &mut Added {
    &mut Arc::make_mut(&mut cluster.jobs[&id]).added
}

fn bounded<'a>(
    record: &Record<'_>,
    part: &'static str,
    bytes: &'a [u8],
    limit: usize,
) -> Result<&'a [u8], RecordError> {
    let message_type = record.message_type();
    if bytes.len() <= limit { Ok(bytes) } else { Err(RecordError::Part { message_type, part }) }
}

fn checked_ranges(record: &Record<'_>, part: &[u8]) -> Result<Vec<Range<u64>>, RecordError> {
    let ranges: Vec<_> = items_of(part).unwrap_or_default().iter().map(TaskRange::tasks).collect();
    let is_valid = ranges.len() <= TaskRange::PER_REQUEST
        && ranges.is_sorted_by(|one, next| one.end <= next.start)
        && ranges.last().is_some_and(|last| last.end <= TASKS_PER_JOB);
    let message_type = record.message_type();
    if is_valid { Ok(ranges) } else { Err(RecordError::Part { message_type, part: "ranges" }) }
}

#[cfg(test)]
mod tests;
