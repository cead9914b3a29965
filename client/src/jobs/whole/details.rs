//! Reads and writes the facts that the masters keep about a job outside its description.

use std::ops::Range;

use proto::description::Labels;
use proto::ids::JobId;
use proto::messages::part::{DetailQuery, JobLabel, TaskRange};
use proto::wire::items_of;

use crate::connection::blocking::Client;
use crate::error::ClientError;

/// The content of `job_details`.
pub(super) struct Details {
    labels: Labels,
    pub(super) trouble: Vec<u8>,
    pub(super) noticed: Vec<Range<u64>>,
    pub(super) retried: Vec<Range<u64>>,
    overtaken: Vec<Range<u64>>,
    largest_memory_bytes: u64,
}

impl Client {
    pub(super) fn details(&self, job: JobId) -> Result<Details, ClientError> {
        self.details_from(job, 0)
    }

    fn details_from(&self, job: JobId, first_overtaken: u64) -> Result<Details, ClientError> {
        let job_uuid = job.to_wire();
        let query = DetailQuery { job_uuid, first_overtaken, ..DetailQuery::default() };
        let reply = self.ask(&query, &[])?;
        let (details, [labels, trouble, noticed, retried, overtaken]) =
            reply.open().next().ok_or(ClientError::OtherAnswer)??;
        let [noticed, retried, overtaken] = [noticed, retried, overtaken].map(|bytes| {
            items_of(bytes).unwrap_or_default().iter().map(TaskRange::tasks).collect()
        });
        let labels = Labels::decode(labels);
        let trouble = trouble.to_vec();
        Ok(Details {
            labels,
            trouble,
            noticed,
            retried,
            overtaken,
            largest_memory_bytes: details.largest_memory_bytes,
        })
    }

    /// Returns the most memory that a worker has, for an unfinished job with two sizes. Otherwise, and
    /// without a worker, returns 0.
    pub fn largest_memory_bytes(&self, job: JobId) -> Result<u64, ClientError> {
        Ok(self.details(job)?.largest_memory_bytes)
    }

    /// Returns the done tasks of a part that another open part had done before.
    pub(super) fn overtaken_tasks(&self, job: JobId) -> Result<Vec<Range<u64>>, ClientError> {
        let mut all: Vec<Range<u64>> = Vec::new();
        loop {
            let page = self.details_from(job, all.last().map_or(0, |range| range.end))?.overtaken;
            let is_last = page.len() < TaskRange::PER_REQUEST;
            all.extend(page);
            if is_last {
                return Ok(all);
            }
        }
    }

    /// Returns the labels of a job.
    pub fn labels(&self, job: JobId) -> Result<Labels, ClientError> {
        Ok(self.details(job)?.labels)
    }

    /// Gives labels to a job that was just accepted. The job runs without them too, so a failure
    /// must not look like one of the submission.
    pub fn label(&self, job: JobId, labels: &Labels) {
        if *labels != Labels::default() {
            let label = JobLabel { job_uuid: job.to_wire(), ..JobLabel::default() };
            let _ = self.ask(&label, &[&labels.encode()]);
        }
    }
}
