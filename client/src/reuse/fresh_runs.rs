//! Finds the run without reuse that has ended the results of an equal job.
//!
//! A user leaves `--reuse` out after a change that Remuda cannot see, such as a tool's upgrade. The
//! results from before that run must not come back.

use proto::description::{FullDescription, PROGRAM_VARIABLE, SCRIPTS_VARIABLE};
use proto::ids::JobId;
use proto::status::JobState;

use super::identity::remove_single_thread;
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::logic::answers::JobSummary;
use crate::logic::whole::WholeJob;

/// The number of jobs that a search by name looks at.
pub(super) const SEARCHED_JOBS: u32 = 1_000;

/// The number of later runs that are looked at. Each takes a request or two.
const COMPARED_RANGES: usize = 64;

/// The version of a UUID that is a digest.
const DERIVED_VERSION: usize = 8;

/// Returns true if a job of commands was submitted without any kind of reuse. Each kind derives the
/// job's UUID from its content.
#[must_use]
pub fn is_fresh_run(job: JobId) -> bool {
    job.to_uuid().get_version_num() != DERIVED_VERSION
}

impl Client {
    /// Returns false for a fresh run that was cancelled before any task had ended, or that waits for a
    /// cancelled job. After a failure, the user still wants new results.
    pub(super) fn replaces_results(&self, run: &WholeJob) -> Result<bool, ClientError> {
        let summary = run.summary();
        if summary.done_count + summary.failed_count > 0 {
            return Ok(true);
        }
        if summary.state.is_final() {
            return Ok(false);
        }
        Ok(self
            .awaited_deeply(run.id())?
            .iter()
            .all(|awaited| awaited.state != JobState::Cancelled))
    }

    /// Returns the user's newest fresh run after `equal` that has the name of the `new` job. Jobs
    /// without a name, and those with the name of `equal`, count only if they are equal.
    pub(super) fn fresh_run_after(
        &self,
        equal: &WholeJob,
        new: &FullDescription,
    ) -> Result<Option<WholeJob>, ClientError> {
        let name = &new.description.name;
        let own_name = &equal.first().summary.name;
        match self.fresh_run_named(name, equal, new)? {
            None if own_name != name => self.fresh_run_named(own_name, equal, new),
            found => Ok(found),
        }
    }

    fn fresh_run_named(
        &self,
        name: &str,
        equal: &WholeJob,
        new: &FullDescription,
    ) -> Result<Option<WholeJob>, ClientError> {
        let must_be_equal = name.is_empty() || name != new.description.name;
        let submitted = equal.first().summary.submitted;
        let namesakes = self.jobs_named(name, "", SEARCHED_JOBS)?;
        let mut later = self.own_fresh_runs(namesakes, new, |job| job.submitted > submitted)?;
        later.retain(|job| !must_be_equal || job.task_count == equal.task_count());
        later.truncate(COMPARED_RANGES);
        let wanted = must_be_equal.then(|| self.plain_content(equal)).transpose()?;
        for run in self.wholes(&later)? {
            if !self.replaces_results(&run)? {
                continue;
            }
            if wanted.is_none() || wanted == Some(self.plain_content(&run)?) {
                return Ok(Some(run));
            }
        }
        Ok(None)
    }

    /// Keeps the wanted fresh runs of the user who submits `new`.
    fn own_fresh_runs(
        &self,
        mut runs: Vec<JobSummary>,
        new: &FullDescription,
        is_wanted: impl Fn(&JobSummary) -> bool,
    ) -> Result<Vec<JobSummary>, ClientError> {
        runs.retain(|job| is_fresh_run(job.job) && is_wanted(job));
        if !runs.is_empty() {
            let caller = self.caller(&new.description.owner)?;
            runs.retain(|job| self.user_of(&job.owner) == self.user_of(&caller.name));
        }
        Ok(runs)
    }

    /// Returns a job's content without the variables that only reuse and `--cpus 1` add, or `None` if the job has
    /// just been forgotten.
    fn plain_content(&self, job: &WholeJob) -> Result<Option<Vec<u8>>, ClientError> {
        let (mut full, script) = match self.describe_fully(job.id()) {
            Err(error) if error.is_of_missing_job() => return Ok(None),
            found => found?,
        };
        full.description = self.whole_description(full.description)?;
        remove_single_thread(&mut full.description);
        let variables = &mut full.description.environment;
        let of_reuse = [SCRIPTS_VARIABLE, PROGRAM_VARIABLE];
        variables.retain(|(name, _)| !of_reuse.contains(&name.as_str()));
        self.content_of(job.task_count(), &script, full).map(Some)
    }
}
