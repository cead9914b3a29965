//! Watches many jobs with one long poll (`job_watch`), and reports jobs as read (`jobs_read`).

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use proto::ids::JobId;
use proto::messages::job::{JobNews, JobWatch, JobsRead, SegmentRange, WatchedJob};
use proto::record::{Record, encode};
use proto::time::Duration;
use proto::wire::{bytes_of, items_of};

use crate::connection::blocking::{Client, PendingResult};
use crate::connection::reply::{Reply, unreadable};
use crate::error::ClientError;
use crate::logic::answers::{JobSummary, SegmentTasks, read_job};
use crate::logic::jobs::NotSendable;
use crate::results::segment_map::SegmentMap;

/// The changes of a job that a watch reports. Each level includes the previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Interest {
    /// The end of the job.
    End,
    /// Changes of its task counts.
    Counts,
    /// New segments with its results.
    Segments,
}

/// How long the masters keep a finished job and its results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobRetention {
    /// Until `remuda forget`, or until its owner has 10,000 newer named jobs.
    UntilRemoved,
    /// For this long from now, unless its owner reaches 10,000 newer jobs first.
    For(Duration),
}

/// An update on one job.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobUpdate {
    pub job: JobId,
    /// Its state, or `None` if the masters do not list it.
    pub summary: Option<JobSummary>,
    /// The results that no earlier update contained, in task order.
    pub segments: Vec<SegmentTasks>,
    /// True if this is the last update: the job has ended and was fully reported, or it is gone.
    pub is_last: bool,
}

/// A set of watched jobs. A job leaves the set after its last update.
#[derive(Debug)]
pub struct Watch<'a> {
    client: &'a Client,
    jobs: BTreeMap<JobId, (WatchedJob, SegmentMap)>,
    asked: Option<PendingResult<Reply<JobNews>>>,
}

pub(crate) fn watched(job: JobId, interest: Interest) -> WatchedJob {
    WatchedJob {
        job_uuid: job.to_wire(),
        ended_count: if interest == Interest::End { u64::MAX } else { 0 },
        running_count: u64::MAX,
        position: if interest == Interest::Segments { 0 } else { u64::MAX },
    }
}

/// Decodes the `ranges` part of a `job_news`.
pub(crate) fn ranges_of(part: &[u8]) -> impl Iterator<Item = SegmentTasks> {
    items_of::<SegmentRange>(part).unwrap_or_default().iter().map(|it| SegmentTasks {
        segment: it.segment_uuid.into(),
        tasks: it.first_task..it.first_task.saturating_add(it.task_count),
    })
}

impl Client {
    /// Watches up to 256 jobs with one request. The first update on each job arrives at once,
    /// except with [`Interest::End`].
    ///
    /// # Errors
    /// [`ClientError::NotSendable`] for more jobs.
    pub fn watch(&self, jobs: &[JobId], interest: Interest) -> Result<Watch<'_>, ClientError> {
        if jobs.len() > JobWatch::JOBS {
            return Err(NotSendable { what: "the list of jobs to watch" }.into());
        }
        let jobs = jobs.iter().map(|&job| (job, (watched(job, interest), SegmentMap::new(job))));
        Ok(Watch { client: self, jobs: jobs.collect(), asked: None })
    }

    /// Waits for the end of a job, at most for `longest` and never more than ten seconds. Unlike
    /// [`Client::wait`], it also returns if no master answers.
    pub fn wait_at_most(&self, job: JobId, longest: Duration) -> Result<(), ClientError> {
        let longest = longest.clamp(Duration(1), JobWatch::LONGEST_WAIT);
        let watch = JobWatch { patience_us: longest.as_micros(), ..JobWatch::default() };
        let record = encode(&watch, &[bytes_of(&[watched(job, Interest::End)])]);
        self.begin_exchange::<JobNews>(record, Some(longest))
            .wait_for(longest)?
            .transpose()
            .map(drop)
    }

    /// Returns how long the masters keep a job. Returns `None` if the job has not ended or is gone.
    pub fn kept(&self, job: &JobSummary) -> Result<Option<JobRetention>, ClientError> {
        if !job.state.is_final() {
            return Ok(None);
        }
        let asked = [watched(job.job, Interest::Counts)];
        let reply = self.ask(&JobWatch::default(), &[bytes_of(&asked)])?;
        let (news, [status, _]) = reply.open().next().ok_or(ClientError::OtherAnswer)??;
        Ok((!status.is_empty()).then_some(match news.kept_for_us {
            u64::MAX => JobRetention::UntilRemoved,
            span_us => JobRetention::For(Duration(span_us)),
        }))
    }

    /// Reports that the jobs in a range of up to 1,000 UUIDs were read. The masters forget those
    /// that have ended, have no name and belong to `owner`. A program with many small jobs numbers
    /// them consecutively from one [`new_job_id`](crate::new_job_id).
    ///
    /// # Errors
    /// [`ClientError`]. Repeating the call is harmless.
    pub fn forget_read(&self, owner: &str, jobs: RangeInclusive<JobId>) -> Result<(), ClientError> {
        let (first, last) = jobs.into_inner();
        if last.0.checked_sub(first.0).is_none_or(|distance| distance >= JobsRead::JOBS) {
            return Err(NotSendable { what: "the range of jobs" }.into());
        }
        let read = JobsRead {
            first_uuid: first.to_wire(),
            last_uuid: last.to_wire(),
            ..JobsRead::default()
        };
        self.ask(&read, &[owner.as_bytes()]).map(drop)
    }
}

impl Watch<'_> {
    /// Returns true if every job has had its last update.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.jobs.is_empty()
    }

    /// Waits up to `longest` for updates, and may return an empty list earlier. The request stays
    /// open between calls and survives the failure of masters.
    ///
    /// # Errors
    /// [`ClientError`] if a master refuses the request or its reply cannot be decoded.
    pub fn next_news(&mut self, longest: Duration) -> Result<Vec<JobUpdate>, ClientError> {
        if self.is_over() {
            return Ok(Vec::new());
        }
        let asked = self.asked.get_or_insert_with(|| {
            let jobs: Vec<WatchedJob> = self.jobs.values().map(|(known, _)| *known).collect();
            let record = encode(&JobWatch::default(), &[bytes_of(&jobs)]);
            self.client.begin_exchange(record, Some(JobWatch::LONGEST_WAIT))
        });
        let Some(reply) = asked.wait_for(longest)? else { return Ok(Vec::new()) };
        self.asked = None;
        let news: Vec<JobUpdate> =
            reply?.open().map(|it| self.read(it?)).collect::<Result<_, _>>()?;
        for last in news.iter().filter(|news| news.is_last) {
            self.jobs.remove(&last.job);
        }
        Ok(news)
    }

    fn read(
        &mut self,
        (news, [status, ranges]): (JobNews, [&[u8]; 2]),
    ) -> Result<JobUpdate, ClientError> {
        let job = JobId::from(news.job_uuid);
        let (known, listed) = self.jobs.get_mut(&job).ok_or(ClientError::OtherAnswer)?;
        if status.is_empty() {
            return Ok(JobUpdate::gone(job));
        } else if news.is_private == 1 {
            return Err(ClientError::private(job));
        }
        let summary = Record::first(status).and_then(|it| read_job(&it)).map_err(unreadable)?;
        known.position = news.position;
        note_counts(known, &summary);
        let segments = listed.unseen(ranges_of(ranges));
        let is_last = summary.state.is_final() && news.is_more == 0;
        Ok(JobUpdate { job, summary: Some(summary), segments, is_last })
    }
}

impl JobUpdate {
    fn gone(job: JobId) -> JobUpdate {
        JobUpdate { job, summary: None, segments: Vec::new(), is_last: true }
    }
}

/// Records the task counts if they are watched.
fn note_counts(known: &mut WatchedJob, job: &JobSummary) {
    if known.ended_count != u64::MAX {
        known.ended_count = job.done_count + job.failed_count;
        known.running_count = job.running_count;
    }
}
