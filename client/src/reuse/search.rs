//! Implements `--reuse`. A job's UUID is derived from its content and a counter, so an equal job
//! can be found by UUID.

use proto::description::FullDescription;
use proto::ids::JobId;
use proto::status::ErrorCode;

use super::identity::{Series, has_one_cpu, with_other_cpus};
use crate::blocking::Client;
use crate::error::ClientError;
use crate::logic::answers::JobSummary;
use crate::logic::jobs::Submission;
use crate::logic::whole::Lineage;
use crate::upload::TOO_LONG;

/// The end of a search through a series.
enum Found {
    /// This job takes the place of the new one.
    Equal(JobSummary),
    Unused(UnusedNumber),
}

/// The first number of a series that no job has had.
#[derive(Default)]
struct UnusedNumber {
    number: u64,
    /// Why the last job before it was not taken.
    note: Option<String>,
    /// The run without reuse that has ended that job's results.
    fresh_run: Option<Lineage>,
}

impl Client {
    /// Submits a job unless an equal one is done, running or queued. Returns the UUID, and the
    /// state of the equal job if there is one. It counts with its retries, and takes the new name.
    ///
    /// Jobs are equal if they have the same program, arguments, variables, secrets, inputs, tasks, outputs
    /// and awaited jobs. A later run without reuse ends the results of an equal job.
    pub fn submit_once(
        &self,
        submission: &Submission,
    ) -> Result<(JobId, Option<JobSummary>), ClientError> {
        self.submit_once_with(submission, &mut Vec::new())
    }

    /// Works like [`Client::submit_once`]. Adds to `notes` why it has not taken an equal job.
    pub fn submit_once_with(
        &self,
        submission: &Submission,
        notes: &mut Vec<String>,
    ) -> Result<(JobId, Option<JobSummary>), ClientError> {
        self.submit_unless_equal(submission, "", notes, &mut |job| match self.rehearsal {
            Some(_) => Ok(()),
            None => self.submit(Submission { job, ..submission.clone() }).map(drop),
        })
    }

    /// Calls `submit` with the UUID of a new job, unless an equal one of the same `scope` exists.
    pub(super) fn submit_unless_equal(
        &self,
        submission: &Submission,
        scope: &str,
        notes: &mut Vec<String>,
        submit: &mut dyn FnMut(JobId) -> Result<(), ClientError>,
    ) -> Result<(JobId, Option<JobSummary>), ClientError> {
        let full = FullDescription::decode(&submission.description).map_err(|_| TOO_LONG)?;
        let content = self.content_of(submission.task_count, &submission.program, full.clone())?;
        let series = Series::of(&content, scope);
        let mut unused = UnusedNumber::default();
        loop {
            unused = match self.search(&series, unused, &full)? {
                Found::Equal(equal) => return Ok((equal.job, Some(equal))),
                Found::Unused(unused) => unused,
            };
            if unused.number == 0 && scope.is_empty() {
                if let Some(equal) = self.equal_with_other_cpus(submission, &full)? {
                    return Ok((equal.job, Some(equal)));
                }
                unused.fresh_run = self.fresh_run_of_step(&full)?;
            }
            if let Some(fresh) = &unused.fresh_run
                && self.reuse_if_equal(fresh, submission, &full)?
            {
                return Ok((fresh.id(), Some(fresh.summary())));
            }
            let job = series.job(unused.number);
            match submit(job) {
                Ok(()) => {
                    notes.extend(unused.note);
                    return Ok((job, None));
                }
                // Another client submitted the job first.
                Err(error)
                    if matches!(
                        error.code(),
                        Some(ErrorCode::JobDiffers | ErrorCode::Forgotten)
                    ) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Goes through the jobs of a series, from the number of `next` on.
    fn search(
        &self,
        series: &Series<'_>,
        mut next: UnusedNumber,
        new: &FullDescription,
    ) -> Result<Found, ClientError> {
        while let Some(equal) = self.next_listed(series, &mut next.number)? {
            next.fresh_run = self.fresh_run_after(&equal, new)?;
            let verdict = match next.fresh_run {
                Some(_) => Err("a later run without reuse has ended its results"),
                None => self.reuse(&equal, new)?,
            };
            let Err(why) = verdict else { return Ok(Found::Equal(equal.summary())) };
            next.note = Some(format!("all tasks run: job {} is the same, but {why}", equal.id()));
            next.number += 1;
        }
        Ok(Found::Unused(next))
    }

    /// Raises `number` to that of the next job that the masters list, or else to the first unused one.
    fn next_listed(
        &self,
        series: &Series<'_>,
        number: &mut u64,
    ) -> Result<Option<Lineage>, ClientError> {
        loop {
            match self.whole(series.job(*number)) {
                Err(error) if error.code() == Some(ErrorCode::Forgotten) => *number += 1,
                Err(error) if error.code() == Some(ErrorCode::NotFound) => {
                    let later = (1..=Client::LOOKED_AHEAD).map(|step| series.job(*number + step));
                    let Some(position) = self.first_listed(&Vec::from_iter(later))? else {
                        return Ok(None);
                    };
                    *number += position as u64 + 1;
                }
                found => return found.map(Some),
            }
        }
    }

    /// Finds a usable job that differs only in having `--cpus 1`, or in lacking it.
    fn equal_with_other_cpus(
        &self,
        submission: &Submission,
        new: &FullDescription,
    ) -> Result<Option<JobSummary>, ClientError> {
        let Some(description) = with_other_cpus(self.whole_description(new.description.clone())?)
        else {
            return Ok(None);
        };
        let other = FullDescription::new(description, &new.options());
        let series =
            Series::of(&self.content_of(submission.task_count, &submission.program, other)?, "");
        let mut first = UnusedNumber::default();
        let Some(earlier) = self.next_listed(&series, &mut first.number)? else { return Ok(None) };
        // Otherwise the user has set the variable, and not the request for CPUs.
        if has_one_cpu(&self.describe_fully(earlier.id())?.0.description)
            == has_one_cpu(&new.description)
        {
            return Ok(None);
        }
        Ok(match self.search(&series, first, new)? {
            Found::Equal(equal) => Some(equal),
            Found::Unused(_) => None,
        })
    }
}
