//! Keeps a task from reading another person's job through its worker, whose key reads everything.
//!
//! The masters check the `job:` inputs of a submission. They see neither the plan of a flow nor the
//! arguments of a call.

use std::collections::BTreeSet;

use client::logic::jobs::JobSelector;
use client::{Client, ClientError};
use parking_lot::Mutex;
use proto::access::Reader;
use proto::ids::JobId;

/// The most pairs that are remembered.
const KEPT: usize = 4_096;

/// The pairs of a job and another one that it may read.
#[derive(Debug, Default)]
pub(crate) struct ReadJobs(Mutex<BTreeSet<(JobId, JobId)>>);

impl ReadJobs {
    /// Works like [`refuse_private`], and asks the masters for the owner once.
    pub(crate) fn check(
        &self,
        client: &Client,
        (own, reader): (JobId, Reader),
        other: JobId,
    ) -> Result<(), ClientError> {
        if reader == Reader::All || self.0.lock().contains(&(own, other)) {
            return Ok(());
        }
        let status = || client.status(JobSelector::Id(other));
        // The job may be newer than all that this worker has seen.
        let found = status().or_else(|_| client.catch_up().and_then(|_| status()))?;
        refuse_private(reader, other, &found.owner)?;
        let mut known = self.0.lock();
        if known.len() >= KEPT {
            known.clear();
        }
        known.insert((own, other));
        Ok(())
    }
}

pub(crate) fn refuse_private(reader: Reader, job: JobId, owner: &str) -> Result<(), ClientError> {
    if reader.may_read(owner) { Ok(()) } else { Err(ClientError::private(job)) }
}
