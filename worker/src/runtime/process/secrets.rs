//! Fetches the secrets of jobs from the masters, and keeps them in memory for a short time.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use client::ClientError;
use client::logic::session::CallFailure;
use parking_lot::Mutex;
use proto::ids::JobId;
use proto::messages::secret::SecretQuery;
use proto::status::{Cause, ErrorCode};
use proto::time::{Duration, Instant};

use crate::logic::job::JobSpec;
use crate::runtime::cancel::Cancel;
use crate::runtime::error::RunError;
use crate::secrets::Secrets;

/// How long new tasks get the values that were fetched last. Each fetch costs the masters a read.
const KEPT: Duration = Duration::from_secs(10);

/// The interval between checks for a cancellation.
const TURN: Duration = Duration::from_millis(100);

const SAME_USER: &str = "this worker runs the tasks of several people as one user, so they could read \
                         each other's secrets: run it as root without `members_read_all`, or set \
                         user = \"owner\" on it, and `remuda access set NAME --system-user USER`";

/// The secrets of recent jobs. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct SecretCache(Arc<Mutex<BTreeMap<JobId, (Instant, Secrets)>>>);

impl SecretCache {
    /// Returns the secrets of a job. `has_own_user` is true if only its owner's tasks run as the same
    /// system user.
    pub(crate) fn of(
        &self,
        spec: &JobSpec,
        has_own_user: bool,
        client: &client::Client,
        now: Instant,
        cancel: &Cancel,
    ) -> Result<Secrets, RunError> {
        if spec.options.secret_names().next().is_none() {
            return Ok(Secrets::default());
        }
        let known = || self.0.lock();
        known().retain(|_, (until, _)| now < *until);
        if let Some((_, secrets)) = known().get(&spec.job) {
            return Ok(secrets.clone());
        }
        let query = SecretQuery { job_uuid: spec.job.to_wire(), ..SecretQuery::default() };
        let mut pending = client.begin_ask(&query, &[]);
        let reply = loop {
            match pending.wait_for(TURN).map_err(|closed| refused(closed.into()))? {
                Some(reply) => break reply.map_err(refused)?,
                None if cancel.is_cancelled() => return Err(RunError::Cancelled),
                None => {}
            }
        };
        let mut values = Vec::new();
        for entry in reply.open() {
            let (entry, [name, value]) = entry.map_err(refused)?;
            if entry.needs_own_user == 1 && !has_own_user {
                return Err(RunError::Unfit(SAME_USER.to_owned()));
            }
            values.push((String::from_utf8_lossy(name).into_owned(), value.to_vec()));
        }
        let secrets = Secrets::new(values);
        known().insert(spec.job, (now + KEPT, secrets.clone()));
        Ok(secrets)
    }
}

fn refused(error: ClientError) -> RunError {
    match error {
        ClientError::Call(CallFailure::Refused { code: ErrorCode::NotFound, text, .. }) => {
            RunError::Task(Cause::NotStarted, text)
        }
        ClientError::Call(CallFailure::Refused { code: ErrorCode::NotAllowed, text, .. }) => {
            RunError::Unfit(text)
        }
        ended if ended.code() == Some(ErrorCode::Forgotten) => RunError::Cancelled,
        other => RunError::Machine(Cause::NotStarted, io::Error::other(other)),
    }
}
