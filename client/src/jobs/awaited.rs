//! Queries the masters for the dependencies between jobs.

use proto::ids::JobId;
use proto::messages::job::{AwaitedJob, AwaitedQuery};
use proto::status::JobState;
use proto::wire::{WireUuid, bytes_of, items_of};

use crate::connection::blocking::Client;
use crate::error::ClientError;

/// The number of jobs per request. Each job may wait for 128 others, and a reply holds about 20,000
/// items.
const JOBS: usize = 150;

/// A job that another job waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Awaited {
    /// The waiting job.
    pub by: JobId,
    /// The awaited job, or the retry that has all of its missing tasks.
    pub job: JobId,
    /// The state of that job. If it is final, only a retry or a release ends the wait.
    pub state: JobState,
}

impl Client {
    /// Returns the jobs that the given jobs wait for.
    pub fn awaited(&self, jobs: &[JobId]) -> Result<Vec<Awaited>, ClientError> {
        let pages: Result<Vec<_>, _> =
            jobs.chunks(JOBS).map(|jobs| self.ask_awaited(jobs, 0)).collect();
        Ok(pages?.concat())
    }

    /// Returns the jobs that one job waits for, directly or indirectly.
    pub fn awaited_deeply(&self, job: JobId) -> Result<Vec<Awaited>, ClientError> {
        self.ask_awaited(&[job], 1)
    }

    fn ask_awaited(&self, jobs: &[JobId], is_deep: u8) -> Result<Vec<Awaited>, ClientError> {
        let jobs: Vec<WireUuid> = jobs.iter().map(|job| job.to_wire()).collect();
        let query = AwaitedQuery { is_deep, ..AwaitedQuery::default() };
        let reply = self.ask(&query, &[bytes_of(&jobs)])?;
        let (_, [items]) = reply.open().next().ok_or(ClientError::OtherAnswer)??;
        let awaited = |it: &AwaitedJob| {
            Some(Awaited {
                by: it.job_uuid.into(),
                job: it.awaited_uuid.into(),
                state: JobState::from_wire(it.state)?,
            })
        };
        Ok(items_of(items).unwrap_or_default().iter().filter_map(awaited).collect())
    }
}
