//! Decides if a job may replace a file that was fetched from another job of its name.
//!
//! All folders and people share the names of jobs, so a name alone does not say that two jobs are
//! runs of the same work. A project is the folder from which a job was submitted.

use std::collections::BTreeMap;
use std::path::Path;

use client::logic::jobs::JobSelector;
use client::{Client, WholeJob};
use proto::ids::JobId;
use serde::{Deserialize, Serialize};

use crate::error::Result;
use crate::local::submissions::{self, Submission, current_folder};

/// The job from which a file comes. Records of fetched files store it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Provenance {
    /// The UUID of its first part.
    pub(super) job: u128,
    user: String,
    /// Its last submission, preferably from the current folder. `None` if it comes from another
    /// machine or person, over HTTP, or from a release before 0.5.0.
    submission: Option<Submission>,
}

/// The reason why a file is replaced only on request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Conflict {
    OtherProject,
    NewerRun,
    /// A retry counts `{task}` from 0, and the file is that of another task of its job.
    OtherTask,
}

impl Provenance {
    pub(super) fn of(client: &Client, whole: &WholeJob) -> Result<Provenance> {
        let summary = &whole.parts()[0].summary;
        let job = client.first_job(summary)?;
        let here = current_folder();
        let all = submissions::of(job);
        // Reuse may have given one job to several projects.
        let own = all.iter().rfind(|submission| submission.folder == here);
        Ok(Provenance {
            job: job.0,
            user: client.user_of(&summary.owner).to_owned(),
            submission: own.or(all.last()).cloned(),
        })
    }

    pub(super) fn project(&self) -> Option<&Path> {
        self.submission.as_ref().map(|submission| submission.folder.as_path())
    }

    pub(super) fn submitted_us(&self) -> Option<u64> {
        self.submission.as_ref().map(|submission| submission.unix_us)
    }

    /// Returns the earlier jobs whose files this job must leave. Those lie at `pattern`.
    pub(super) fn conflicts(
        &self,
        earlier_jobs: &BTreeMap<u128, Provenance>,
        pattern: &Path,
        client: &Client,
    ) -> Result<BTreeMap<u128, Conflict>> {
        let mut conflicts = BTreeMap::new();
        for earlier in earlier_jobs.values() {
            let conflict = self.conflict_with(earlier, pattern, client)?;
            conflicts.extend(conflict.map(|conflict| (earlier.job, conflict)));
        }
        Ok(conflicts)
    }

    fn conflict_with(
        &self,
        earlier: &Provenance,
        pattern: &Path,
        client: &Client,
    ) -> Result<Option<Conflict>> {
        Ok(if self.job == earlier.job {
            None
        } else if !self.continues(earlier, pattern) {
            Some(Conflict::OtherProject)
        } else {
            self.is_older_than(earlier, client)?.then_some(Conflict::NewerRun)
        })
    }

    fn continues(&self, earlier: &Provenance, pattern: &Path) -> bool {
        let Some(project) = self.project() else {
            return earlier.project().is_none() && self.user == earlier.user;
        };
        self.is_at_home(pattern) || earlier.project() == Some(project)
    }

    /// Returns true if this job's project fetches into its own folder, whose files it always updates.
    fn is_at_home(&self, path: &Path) -> bool {
        self.project().is_some_and(|project| {
            project == current_folder() && project.join(path).starts_with(project)
        })
    }

    fn is_older_than(&self, other: &Provenance, client: &Client) -> Result<bool> {
        if let Some(own) = &self.submission
            && let Some(theirs) = &other.submission
        {
            // Reuse finds an old job again once a fresh run is forgotten. Its results are still older.
            let all = submissions::of(JobId(self.job));
            let first = if client::is_fresh_run(JobId(other.job)) { all.first() } else { None };
            return Ok(first.unwrap_or(own).unix_us < theirs.unix_us);
        }
        let own = client.status(JobSelector::Id(JobId(self.job)))?;
        let theirs = match client.status(JobSelector::Id(JobId(other.job))) {
            Err(error) if error.is_of_missing_job() => return Ok(false),
            found => found?,
        };
        // A name follows its last submission, also if reuse has answered that with an old job.
        let name = if own.name.is_empty() { "last" } else { &own.name };
        let has_name = || client.find_job(name).is_ok_and(|(job, _)| job == own.job);
        Ok(own.submitted < theirs.submitted && !has_name())
    }

    /// Completes a sentence that begins with a number of files.
    pub(super) fn describe(&self, conflict: Conflict) -> String {
        let job = JobId(self.job);
        match conflict {
            Conflict::NewerRun => format!("files are from a newer run than job {job}"),
            Conflict::OtherTask => {
                "files are those of other tasks, because a retry counts {task} from 0".to_owned()
            }
            Conflict::OtherProject => {
                let place = match self.project() {
                    Some(folder) => format!("in {}", folder.display()),
                    None => "elsewhere".to_owned(),
                };
                format!(
                    "files are from another project than job {job}, which was submitted {place}"
                )
            }
        }
    }
}
