//! The handle of a job.

use std::sync::Arc;

use client::logic::answers::JobSummary;
use client::{Client, Notes, WholeJob};
use proto::ids::JobId;
use uuid::Uuid;

use super::cluster::Cluster;
use crate::error::Result;
use crate::local::submissions;
use crate::requests::source::Source;

/// A job in a cluster; the twin of [`crate::Job`]. Dropping it leaves the job alone.
#[derive(Clone, Debug)]
pub struct Job {
    pub(crate) cluster: Cluster,
    pub(crate) id: JobId,
    /// The name by which it was found.
    pub(crate) name: Option<Arc<str>>,
    /// True if it was found as `last`.
    pub(crate) is_last: bool,
    pub(crate) notes: Arc<Notes>,
}

/// # Finding jobs
impl Cluster {
    /// Finds a job by its UUID, a prefix of that, its name, or `last`.
    pub fn job(&self, job: &str) -> Result<Job> {
        let (id, is_name) = self.client().find_job(job)?;
        Ok(Job {
            name: is_name.then(|| job.into()),
            is_last: job == "last",
            ..self.job_with_id(id.to_uuid())
        })
    }

    /// Returns the handle of the job with this UUID, without asking whether it exists.
    #[must_use]
    pub fn job_with_id(&self, job: Uuid) -> Job {
        Job {
            cluster: self.clone(),
            id: JobId(job.as_u128()),
            name: None,
            is_last: false,
            notes: Arc::default(),
        }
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
        self.notes.texts()
    }

    /// Returns the same warnings with their kinds.
    #[must_use]
    pub fn notes_with_kinds(&self) -> &Notes {
        &self.notes
    }

    pub(crate) fn add_notes(&mut self, notes: &Notes) {
        Arc::make_mut(&mut self.notes).append(notes);
    }

    /// Returns the address of the job's outputs.
    #[must_use]
    pub fn outputs(&self) -> Source {
        Source::job(self.id())
    }

    #[doc(hidden)]
    #[must_use]
    pub fn client(&self) -> &Client {
        self.cluster.client()
    }

    /// Returns the job with its retries, in the form of package `client`.
    #[doc(hidden)]
    pub fn whole(&self) -> Result<WholeJob> {
        Ok(self.client().whole(self.id)?)
    }

    pub(crate) fn summary(&self) -> Result<JobSummary> {
        Ok(self.whole()?.summary())
    }

    /// Returns the handle of the whole job if this is one of its retries, and otherwise this one.
    pub fn whole_job(&self) -> Result<Job> {
        Ok(self.cluster.job_with_id(self.client().first_job(&self.summary()?)?.to_uuid()))
    }

    /// Returns a remark that names the whole job, if this is only a retry of some of its tasks, or
    /// else the remark of [`Job::owner_note`].
    pub fn part_note(&self) -> Result<Option<String>> {
        let Some(first) = self.summary()?.retry_of else { return self.owner_note() };
        let rest = match self.whole_job()? {
            whole if whole.id == first => {
                let JobSummary { done_count, task_count, .. } = whole.summary()?;
                format!(
                    "the whole job is {}, with {done_count} of {task_count} tasks done",
                    whole.label()
                )
            }
            _ => format!("the other tasks were forgotten with job {first}"),
        };
        Ok(Some(format!(
            "job {} is a retry, and counts only its own tasks, from 0; {rest}",
            self.id
        )))
    }

    /// Returns a remark if `last`, or a name that one of your jobs has too, has led to another owner's job.
    /// The same holds for the name of this folder's job that has led to your job of another folder.
    pub fn owner_note(&self) -> Result<Option<String>> {
        if self.name.is_none() && !self.is_last {
            return Ok(None);
        }
        let client = self.client();
        let owner = self.summary()?.owner;
        // A remark must not stop a command.
        let Ok(own) = self.cluster.own_name() else { return Ok(None) };
        if client.user_of(&owner) == client.user_of(&own) {
            return Ok(self.project_note());
        }
        let Some(name) = &self.name else {
            return Ok(Some(format!("last is job {} of {owner}, who has submitted last", self.id)));
        };
        Ok(client.earlier_namesakes(name, &own).unwrap_or_default().first().map(|yours| {
            format!("the name {name:?} now means job {} of {owner}; yours is job {yours}", self.id)
        }))
    }

    fn project_note(&self) -> Option<String> {
        const SEARCHED_JOBS: u32 = 100;
        let name = self.name.as_deref()?;
        let here = submissions::current_folder();
        let is_from_here =
            |job: &JobId| submissions::of(*job).iter().any(|submission| submission.folder == here);
        let all = submissions::of(self.id);
        if all.iter().any(|submission| submission.folder == here) {
            return None;
        }
        let other = all.last()?;
        let namesakes = self.client().jobs_named(name, "", SEARCHED_JOBS).ok()?;
        let own = namesakes.iter().map(|job| job.job).find(is_from_here)?;
        Some(format!(
            "the name {name:?} now means job {} from {}; this folder's is job {own}",
            self.id,
            other.folder.display()
        ))
    }

    /// Returns the job's shell-quoted name if that selects it, and otherwise its UUID.
    pub(crate) fn label(&self) -> String {
        let own = || self.summary().map(|it| it.name).unwrap_or_default();
        let name = self.name.as_deref().map_or_else(own, str::to_owned);
        let is_usable = !name.is_empty() && !name.contains('/') && !name.starts_with('-');
        match is_usable && self.client().find_job(&name).is_ok_and(|it| it == (self.id, true)) {
            true => node::text::quoted(&name),
            false => self.id.to_string(),
        }
    }

    /// Returns this job with requests that outlast any outage of the masters.
    #[doc(hidden)]
    #[must_use]
    pub fn without_timeout(&self) -> Job {
        Job { cluster: self.cluster.without_timeout(), ..self.clone() }
    }
}
