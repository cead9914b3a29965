//! Submits commands and retries.

use client::ClientError;
use node::display::span;
use proto::description::{DEFAULT_CPU_MILLI, JobDescription, Options};
use proto::ids::JobId;
use proto::status::ErrorCode;

use super::cluster::Cluster;
use super::job::Job;
use crate::command::{CheckedCommand, Command, Identity, THREADS_VARIABLE};
use crate::error::Result;
use crate::retry::Retry;
use crate::transfer::Transferred;
use crate::view::JobStatus;

/// # Submitting
impl Cluster {
    /// Uploads the local files of a job, and submits it.
    pub fn submit(&self, command: &Command) -> Result<Job> {
        self.submit_checked(command.check()?, |_| {})
    }

    /// Submits a job that was checked before, and reports the progress of its uploads.
    pub fn submit_checked(
        &self,
        command: CheckedCommand,
        mut progress: impl FnMut(Transferred),
    ) -> Result<Job> {
        let CheckedCommand { mut draft, identity, mut notes, mut implied } = command;
        let client = self.client().with_replicas(draft.settings().replica_count);
        let job = if let Identity::Given(job) = identity { job } else { client::new_job_id()? };
        let differs = |error: &ClientError| error.code() == Some(ErrorCode::JobDiffers);
        loop {
            let mut report = |so_far| progress(Transferred::of_folder(so_far));
            let (submission, remarks) =
                client.upload_with_notes(draft.clone(), job, &mut report)?;
            let accepted = match identity {
                Identity::OfContent => client.submit_once(&submission),
                _ => client.submit(submission).map(|_| (job, None)),
            };
            match accepted {
                Ok((job, equal)) => {
                    notes.extend(remarks);
                    notes.extend(client.pairing_notes(job, &draft.options().results));
                    notes.extend(equal.map(|it| {
                        let (age, state) = (span(it.age), JobStatus::of(&it).label());
                        format!(
                            "job {job} of {age} ago is the same, nothing new runs; it is {state}"
                        )
                    }));
                    return Ok(self.noted_job(job, notes));
                }
                // The upload took so long that some of it may have been deleted.
                Err(error) if error.is_lapsed() => {}
                // Earlier releases left the replicas out of the description.
                Err(error) if differs(&error) && draft.remove_replicas() => notes.push(
                    "the job exists already, and its outputs have the default number of replicas"
                        .into(),
                ),
                // Version 0.1.0 may have submitted the same job without these variables.
                Err(error) if differs(&error) && !implied.is_empty() => {
                    for name in implied.drain(..) {
                        draft.remove_variable(name);
                    }
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn noted_job(&self, job: JobId, notes: Vec<String>) -> Job {
        Job { notes: notes.into(), ..self.job_with_id(job.to_uuid()) }
    }
}

/// # Retrying
impl Job {
    /// Submits a new job that runs some tasks again. Returns `None` if there are no such tasks.
    pub fn retry(&self, retry: &Retry) -> Result<Option<Job>> {
        retry.limits.check()?;
        let change = |settings: &mut JobDescription, options: &mut Options| {
            // A request for one CPU set this variable. For any other number, the workers set it.
            if settings.cpu_milli == DEFAULT_CPU_MILLI
                && retry.limits.cpu_milli.is_some_and(|it| it != DEFAULT_CPU_MILLI)
            {
                settings
                    .environment
                    .retain(|(name, value)| (&**name, &**value) != (THREADS_VARIABLE, "1"));
            }
            retry.limits.apply(settings, options);
            settings.owner = client::owner::of_this_process();
            settings.name = retry.name.clone().unwrap_or(std::mem::take(&mut settings.name));
        };
        let job = retry.id.map_or_else(client::new_job_id, |it| Ok(JobId(it.as_u128())))?;
        let before = self.summary()?;
        let Some(retried) =
            self.client().retry_chosen(self.id, &|run| retry.selects(run), job, change)?
        else {
            return Ok(None);
        };
        self.client().submit(retried.submission)?;
        let note = (!before.state.is_final()).then(|| {
            format!(
                "job {} is still {}; tasks that fail from now on are not retried",
                self.id, before.state
            )
        });
        Ok(Some(self.cluster.noted_job(job, note.into_iter().collect())))
    }
}
