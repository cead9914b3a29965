//! Jobs that wait for other jobs, or read their results.
//!
//! A waiting job is granted to no balancer group. When a job ends, the jobs that name it or one of
//! its retries are checked. Part of the replicated state since format 2.

use imbl::{OrdMap, OrdSet};
use proto::description::After;
use proto::ids::JobId;
use serde::{Deserialize, Serialize};

use super::jobs::Job;

/// The unfinished jobs that need other jobs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Dependencies {
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    pub(crate) dependents: OrdMap<JobId, Dependent>,
    /// Pairs of a needed job's original and the job that needs it.
    pub(crate) by_original: OrdSet<(JobId, JobId)>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Dependent {
    /// The conditions that are not met yet.
    pub(crate) awaited: Vec<After>,
    pub(crate) originals: Vec<JobId>,
}

/// Maps `(original, retry)` to the job that the retry was created from. Derived from the jobs.
pub(crate) type Retries = OrdMap<(JobId, JobId), JobId>;

impl Job {
    /// Returns the job that first had this job's tasks. A job with explicitly chosen task indices
    /// is stored as a retry of the nil job, and is its own original.
    pub(crate) fn original(&self, id: JobId) -> JobId {
        self.retry_of.filter(|job| !job.is_nil()).unwrap_or(id)
    }
}
