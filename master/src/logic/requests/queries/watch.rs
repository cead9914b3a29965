//! Answers `job_watch`, a long poll that returns updates of many jobs in one reply.

use proto::ids::JobId;
use proto::messages::job::{JobNews, JobWatch, SegmentRange, WatchedJob};
use proto::messages::task::SegmentCopy;
use proto::record::{Record, encode};
use proto::status::ErrorCode;
use proto::time::Duration;
use proto::wire::{bytes_of, items_of};

use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::cluster::Cluster;
use crate::logic::replicated::work::jobs::Job;
use crate::logic::requests::query_context::{
    ANSWER_BYTES, Answer, QueryContext, list_end, ranges_of,
};

/// The most copies of one job's segments in a reply.
const JOB_COPIES: usize = 4;

pub(super) fn answer(
    record: &Record<'_>,
    cluster: &Cluster,
    around: &QueryContext<'_>,
) -> Result<Answer, Output> {
    let (watch, [watched]) = record.open::<JobWatch, 1>()?;
    let watched = items_of::<WatchedJob>(watched).unwrap_or_default();
    if !(1..=JobWatch::JOBS).contains(&watched.len()) {
        let text = format!("a watch has 1 to {} jobs, not {}", JobWatch::JOBS, watched.len());
        return Err(Output::refused(ErrorCode::Invalid, text));
    }
    let mut records = Vec::new();
    let mut bytes = 0;
    let mut news_count = 0;
    for known in watched {
        let Some(news) = news(known, cluster, around) else { continue };
        let takes_copies =
            watch.takes_copies == 1 && around.may_read(cluster, known.job_uuid.into());
        let copies = takes_copies.then(|| copies(known, cluster, around));
        for record in copies.into_iter().flatten().chain([news]) {
            bytes += record.len();
            records.push(record);
        }
        news_count += 1;
        if bytes >= ANSWER_BYTES {
            break;
        }
    }
    if records.is_empty() {
        let jobs = watched.iter().map(|known| known.job_uuid.into()).collect();
        let asked = Some(Duration(watch.patience_us)).filter(|it| *it > Duration::ZERO);
        let timeout = asked.map_or(JobWatch::LONGEST_WAIT, |it| it.min(JobWatch::LONGEST_WAIT));
        return Ok(Answer::Later { jobs, timeout: Some(timeout) });
    }
    records.push(list_end(cluster, news_count, 0));
    Ok(Answer::Now(records))
}

/// Builds the `job_news` record of a job, or returns `None` if nothing changed.
fn news(known: &WatchedJob, cluster: &Cluster, around: &QueryContext<'_>) -> Option<Vec<u8>> {
    let id = JobId::from(known.job_uuid);
    let mut news =
        JobNews { job_uuid: known.job_uuid, position: known.position, ..JobNews::default() };
    let Some(job) = cluster.jobs.get(&id) else { return Some(encode(&news, &[b"", b""])) };
    let running = (around.running)(id);
    let has_other_counts = known.ended_count != u64::MAX
        && (known.ended_count, known.running_count) != (job.finished_count(), running);
    let has_segments = job.segments.behind(known.position, 0).next().is_some();
    let wants_segments = known.position != u64::MAX;
    let is_private = wants_segments && !around.may_read(cluster, id);
    if !(job.state.is_final() || has_other_counts || has_segments || is_private) {
        return None;
    }
    let due_us = cluster.kept_until_us(id);
    news.kept_for_us = due_us.map_or(u64::MAX, |due| due.saturating_sub(around.log_time_us));
    news.is_private = is_private.into();
    let ranges = if wants_segments && !is_private { advance(job, &mut news) } else { Vec::new() };
    let status = around.status(cluster, id, job, &job.name);
    Some(encode(&news, &[&status, bytes_of(&ranges)]))
}

/// Builds the `segment_copy` records for the first segments that the client does not know.
fn copies<'a>(
    known: &WatchedJob,
    cluster: &'a Cluster,
    around: &'a QueryContext<'_>,
) -> impl Iterator<Item = Vec<u8>> + 'a {
    let job = cluster.jobs.get(&JobId::from(known.job_uuid));
    let position = known.position;
    let segments = job.into_iter().flat_map(move |job| job.segments.behind(position, 0));
    let contents = segments.take(JOB_COPIES).filter_map(|it| around.copies.get(it.file));
    contents.map(|content| encode(&SegmentCopy::default(), &[content]))
}

/// Advances the position past the next segments, at least one if there is any, and returns their
/// ranges.
fn advance(job: &Job, news: &mut JobNews) -> Vec<SegmentRange> {
    let mut ranges: Vec<_> = job.segments.recent(news.position).flat_map(ranges_of).collect();
    for segment in job.segments.behind(news.position, 0) {
        ranges.extend(ranges_of(segment));
        news.position = segment.number;
        if bytes_of(&ranges).len() >= ANSWER_BYTES {
            break;
        }
    }
    news.is_more = u8::from(job.segments.behind(news.position, 0).next().is_some());
    ranges
}
