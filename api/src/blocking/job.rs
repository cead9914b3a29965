//! The handle of a job.

use std::sync::Arc;

use client::Client;
use client::logic::answers::JobSummary;
use client::logic::jobs::JobSelector;
use proto::ids::JobId;
use uuid::Uuid;

use super::cluster::Cluster;
use crate::error::Result;
use crate::source::Source;

/// A job in a cluster; the twin of [`crate::Job`]. Dropping it leaves the job alone.
#[derive(Clone, Debug)]
pub struct Job {
    pub(crate) cluster: Cluster,
    pub(crate) id: JobId,
    pub(crate) notes: Arc<[String]>,
}

/// # Finding jobs
impl Cluster {
    /// Finds a job by its UUID, a prefix of that, its name, or `last`.
    pub fn job(&self, job: &str) -> Result<Job> {
        let find = |_| self.client().status(JobSelector::Text(job.to_owned())).map(|it| it.job);
        Ok(self.job_with_id(job.parse::<JobId>().or_else(find)?.to_uuid()))
    }

    /// Returns the handle of the job with this UUID, without asking whether it exists.
    #[must_use]
    pub fn job_with_id(&self, job: Uuid) -> Job {
        Job { cluster: self.clone(), id: JobId(job.as_u128()), notes: Arc::default() }
    }
}

/// # Identity
impl Job {
    /// Returns the job's UUID.
    #[must_use]
    pub fn id(&self) -> Uuid {
        self.id.to_uuid()
    }

    /// Returns the warnings for people from the job's submission.
    #[must_use]
    pub fn notes(&self) -> &[String] {
        &self.notes
    }

    /// Returns the address of the job's outputs.
    #[must_use]
    pub fn outputs(&self) -> Source {
        Source::job(self.id())
    }

    pub(crate) fn client(&self) -> &Client {
        self.cluster.client()
    }

    pub(crate) fn summary(&self) -> Result<JobSummary> {
        Ok(self.client().status(JobSelector::Id(self.id))?)
    }
}
