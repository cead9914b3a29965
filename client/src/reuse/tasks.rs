//! Implements `--reuse=tasks` and `rows`. See `docs/internals/decisions/tasks/reuse.md` for the reasons.
//!
//! - `version.rs` says what the tasks of one job share, and what each reads.
//! - `index_use.rs` says if they depend on their numbers.
//! - `origins.rs` holds for each task the old one whose result it takes.
//! - `comparison.rs` finds those, and says why the other tasks run.
//! - `copy.rs` writes the results into segments of the new job.
//! - `calls.rs` does the same for the calls of a map.

mod calls;
mod comparison;
mod copy;
mod index_use;
mod origins;
mod version;

use proto::description::{FullDescription, InputSource};
use proto::ids::{JobId, LogIndex};
use proto::messages::part::{ReuseSubmit, ReusedRun};
use proto::wire::bytes_of;

pub use self::calls::{EarlierCalls, ReusedCalls};
use self::comparison::{Comparison, NOT_COMPARED, is_installed};
pub use self::origins::{EarlierJobs, ReuseBy};
use super::fresh_runs::{SEARCHED_JOBS, replaces_results};
use crate::blocking::Client;
use crate::error::ClientError;
use crate::logic::answers::JobSummary;
use crate::logic::jobs::{Request, Submission};
use crate::logic::whole::Lineage;
use crate::upload::{TOO_LONG, of_pointer};

/// The number of earlier jobs whose tasks are compared.
const COMPARED_JOBS: usize = 8;

impl Client {
    /// Submits a named job whose tasks are done already if an earlier job of that name and `owner` has
    /// done equal ones. Returns what [`Client::submit_once`] does, and says in `notes` how many tasks it reuses.
    pub fn submit_reusing(
        &self,
        submission: &Submission,
        (by, owner): (ReuseBy, &str),
        earlier: &mut EarlierJobs,
        notes: &mut Vec<String>,
    ) -> Result<(JobId, Option<JobSummary>), ClientError> {
        let submission = self.with_names_resolved(submission)?;
        let full = FullDescription::decode(&submission.description).map_err(|_| TOO_LONG)?;
        let name = &full.description.name;
        let owner = self.user_of(owner);
        let equal = |found: (JobId, Option<JobSummary>), notes: &mut Vec<String>| {
            let caveat =
                if is_installed(&full) { format!("; {NOT_COMPARED}") } else { String::new() };
            let line = |it: &JobSummary| {
                format!("{name}: {} of {} tasks reused{caveat}", it.done_count, it.task_count)
            };
            notes.extend(found.1.as_ref().map(line));
            found
        };
        let mut old = self.namesakes(name, owner)?;
        if let Some(newest) = old.first()
            && self.reuse_if_equal(newest, &submission, &full)?
        {
            return Ok(equal((newest.id(), Some(newest.summary())), notes));
        }
        if let Some(newest) =
            old.first().map(Lineage::id).filter(|_| full.options().checkpoint.is_some())
            && self.has_checkpoints(newest)?
        {
            notes.push(format!("a new job takes no checkpoints; to go on from them, use `remuda retry --failed --cancelled {newest}`"));
        }
        let fresh = old.last().filter(|job| ends_older_results(job)).map(Lineage::id);
        let scope = format!(" of {name:?} by {owner:?}, since {}", fresh.unwrap_or_default());
        old.truncate(COMPARED_JOBS);
        for position in (0..old.len()).rev() {
            if self.has_dropped_wanted_files(&old[position], &full)? {
                old.remove(position);
            }
        }
        let found = self.submit_unless_equal(&submission, &scope, &mut Vec::new(), &mut |job| {
            let round = self.sweep_round()?;
            let mut comparison = Comparison::of(self, &submission, by, &old, earlier)?;
            if self.rehearsal.is_none() {
                let runs = self.copy_results(job, &mut comparison.origins)?;
                let submission = Submission { job, ..submission.clone() }.with_files_of(round);
                self.submit_with_runs(submission, &runs, comparison.origins.oldest_us())?;
            }
            notes.extend(comparison.notes(name));
            earlier.add(job, comparison.origins);
            Ok(())
        })?;
        Ok(equal(found, notes))
    }

    /// Returns the jobs whose calls a new one with this name may reuse, the newest first.
    pub fn earlier_namesakes(&self, name: &str, owner: &str) -> Result<Vec<JobId>, ClientError> {
        Ok(self
            .namesakes(name, self.user_of(owner))?
            .iter()
            .map(Lineage::id)
            .take(COMPARED_JOBS)
            .collect())
    }

    /// Submits the job for which [`Client::reuse_calls`] has stored results.
    pub fn submit_with_calls(
        &self,
        submission: Submission,
        reused: &ReusedCalls,
    ) -> Result<(), ClientError> {
        self.submit_with_runs(
            submission.with_files_of(reused.round),
            &reused.runs,
            reused.oldest_us,
        )
    }

    fn submit_with_runs(
        &self,
        submission: Submission,
        runs: &[ReusedRun],
        oldest_us: u64,
    ) -> Result<(), ClientError> {
        let stored_round = self.renewed(submission.stored_round);
        let submit = Request::Submit(Submission { stored_round, ..submission });
        let parts = [&submit.encode(LogIndex(0), LogIndex(0))?[..], bytes_of(runs)];
        let accepted = self.ask(&ReuseSubmit { oldest_us, ..ReuseSubmit::default() }, &parts);
        if accepted.as_ref().is_err_and(ClientError::is_lapsed) {
            self.ring()?;
        }
        accepted.map(drop)
    }

    /// Keeps a name from getting another target between the comparison and the submission.
    fn with_names_resolved(&self, submission: &Submission) -> Result<Submission, ClientError> {
        let mut full = FullDescription::decode(&submission.description).map_err(|_| TOO_LONG)?;
        let mut resolved = submission.clone();
        for (input, file) in full.description.inputs.iter_mut().zip(&mut resolved.inputs) {
            if let InputSource::Name(name) = &input.source {
                let round = self.sweep_round()?;
                let pointer = self.name(name)?.pointer;
                self.keep(&pointer.into())?;
                (input.source, *file) = (of_pointer(pointer), pointer.file);
                resolved.stored_round =
                    Some(resolved.stored_round).filter(|it| *it > 0).unwrap_or(round);
            }
        }
        Ok(Submission { description: full.encode().map_err(|_| TOO_LONG)?, ..resolved })
    }

    /// Returns the user's jobs with the name of a new one, the newest first. The list ends with one that
    /// reused no tasks, because a fresh run ends all older results.
    fn namesakes(&self, name: &str, user: &str) -> Result<Vec<Lineage>, ClientError> {
        let owner = if self.credentials().is_some() { user } else { "" };
        let mut found = self.jobs_named(name, owner, SEARCHED_JOBS)?;
        // A reuse or a retry may have given the name to an older job, or to one of another name.
        match self.find_job(name) {
            Ok((job, true)) => {
                found.retain(|it| it.job != job);
                found.insert(0, self.whole(job)?.parts()[0].summary.clone());
            }
            Err(error) if error.code().is_none() => return Err(error),
            _ => {}
        }
        found.retain(|it| self.user_of(&it.owner) == user);
        let mut all = Vec::new();
        for jobs in found.chunks(COMPARED_JOBS * 4) {
            all.extend(self.wholes(jobs)?);
            if let Some(fresh) = all.iter().position(ends_older_results) {
                all.truncate(fresh + 1);
                break;
            }
        }
        Ok(all)
    }

    /// In an open cluster, a user keeps their results when they log in to another machine.
    #[must_use]
    pub fn user_of<'a>(&self, owner: &'a str) -> &'a str {
        owner.split('@').next().filter(|_| self.credentials().is_none()).unwrap_or(owner)
    }
}

fn ends_older_results(job: &Lineage) -> bool {
    job.parts()[0].entry.may_reuse == 0 && replaces_results(job)
}
