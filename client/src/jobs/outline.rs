//! Fetches as much of a job's description as the client's key may read.

use proto::description::FullDescription;
use proto::ids::JobId;
use proto::messages::job::JobDescribe;

use crate::connection::blocking::Client;
use crate::error::ClientError;

/// The description of a job, or what the queue shows of it.
#[derive(Clone, Debug)]
pub struct Outline {
    pub full: FullDescription,
    /// True if it has only the job's owner, resources and task numbers.
    pub is_private: bool,
    /// True for another person's job, whose results must not stand in for one's own.
    pub is_foreign: bool,
}

impl Client {
    /// Fails for a job that is private to somebody else. A worker that refuses looks like one without the task.
    pub fn refuse_private(&self, job: JobId) -> Result<(), ClientError> {
        if self.is_private_job(job)? { Err(ClientError::private(job)) } else { Ok(()) }
    }

    /// Returns true for a job that is private to somebody else.
    pub(crate) fn is_private_job(&self, job: JobId) -> Result<bool, ClientError> {
        Ok(self.credentials().is_some() && self.outline(job)?.is_private)
    }

    /// Works like [`Client::describe_fully`], also for a job that is private to somebody else.
    pub fn outline(&self, job: JobId) -> Result<Outline, ClientError> {
        let query =
            JobDescribe { job_uuid: job.to_wire(), takes_outline: 1, ..JobDescribe::default() };
        let reply = self.ask(&query, &[b""])?;
        let (described, [_, _, description]) =
            reply.open().next().ok_or(ClientError::OtherAnswer)??;
        Ok(Outline {
            full: FullDescription::decode(description).map_err(|_| ClientError::OtherAnswer)?,
            is_private: described.is_outline == 1,
            is_foreign: described.is_foreign == 1,
        })
    }
}
