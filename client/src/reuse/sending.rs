//! The entry points of reuse for commands: makes a plan, and has the masters carry it out.

use proto::description::{FullDescription, InputSource};
use proto::ids::LogIndex;
use proto::messages::part::{ReuseSubmit, ReusedRange};
use proto::status::ErrorCode;
use proto::wire::bytes_of;

use super::calls::ReusedCalls;
use super::jobs::NewJob;
use super::plan::{Action, EarlierJobs, ReuseBy, ReusePlan};
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::jobs::submission::{TOO_LONG, of_pointer};
use crate::logic::jobs::{Request, Submission};
use crate::reads::{Patience, ReadCheck};

/// What a new job may take of earlier ones.
#[derive(Clone, Debug)]
pub enum ReuseUnit {
    /// An equal job as a whole, of any name and owner.
    Job,
    /// Single tasks of this owner's jobs with the same name.
    Tasks { by: ReuseBy, owner: String },
}

/// How a new job takes earlier results.
#[derive(Clone, Debug)]
pub struct Reuse {
    pub unit: ReuseUnit,
    /// True if the user says that no change of its code, or of what tasks have read, changes a result.
    pub accepts: bool,
}

impl ReuseUnit {
    fn plan(
        &self,
        new: &NewJob<'_>,
        earlier: &EarlierJobs,
        reads: &mut ReadCheck<'_>,
    ) -> Result<ReusePlan, ClientError> {
        match self {
            ReuseUnit::Job => new.plan_whole("", reads),
            ReuseUnit::Tasks { by, owner } => new.plan_tasks(*by, owner, earlier, reads),
        }
    }
}

impl Client {
    /// Says what [`Client::submit_with_reuse`] would do.
    pub fn plan_reuse(
        &self,
        submission: &Submission,
        Reuse { unit, accepts }: &Reuse,
        earlier: &EarlierJobs,
    ) -> Result<ReusePlan, ClientError> {
        let submission = self.with_names_resolved(submission, unit)?;
        unit.plan(
            &NewJob::of(self, &submission, *accepts)?,
            earlier,
            &mut ReadCheck::new(self, Patience::Short),
        )
    }

    /// Submits what no earlier job has done. Returns the plan that it has carried out.
    pub fn submit_with_reuse(
        &self,
        submission: &Submission,
        Reuse { unit, accepts }: &Reuse,
        earlier: &EarlierJobs,
        patience: Patience<'_>,
    ) -> Result<ReusePlan, ClientError> {
        let submission = self.with_names_resolved(submission, unit)?;
        let mut new = NewJob::of(self, &submission, *accepts)?;
        let mut reads = ReadCheck::new(self, patience);
        loop {
            let mut plan = unit.plan(&new, earlier, &mut reads)?;
            let submission = Submission { job: plan.job, ..submission.clone() };
            let sent = match &mut plan.action {
                Action::TakeJob(_)
                    if self.record_reuse(plan.job, &new.full.description.name)? =>
                {
                    Ok(())
                }
                Action::TakeJob(_) => {
                    new.refused.push(plan.job);
                    continue;
                }
                Action::RunAll => self.submit(submission).map(drop),
                Action::RunRest(tasks) => {
                    let round = self.sweep_round()?;
                    let ranges = self.copy_results(plan.job, tasks)?;
                    self.submit_with_ranges(
                        submission.with_files_of(round),
                        &ranges,
                        tasks.oldest_us(),
                    )
                }
            };
            match sent {
                // Another client has taken the UUID first. The next plan finds its job.
                Err(error)
                    if matches!(
                        error.code(),
                        Some(ErrorCode::JobDiffers | ErrorCode::Forgotten)
                    ) => {}
                sent => return sent.map(|()| plan),
            }
        }
    }
}

impl Client {
    /// Submits the job for which [`Client::reuse_calls`] has stored results.
    pub fn submit_with_calls(
        &self,
        submission: Submission,
        reused: &ReusedCalls,
    ) -> Result<(), ClientError> {
        self.submit_with_ranges(
            submission.with_files_of(reused.round),
            &reused.ranges,
            reused.oldest_us,
        )
    }

    pub(super) fn submit_with_ranges(
        &self,
        submission: Submission,
        ranges: &[ReusedRange],
        oldest_us: u64,
    ) -> Result<(), ClientError> {
        let stored_round = self.renewed(submission.stored_round);
        let submit = Request::Submit(Submission { stored_round, ..submission });
        let parts = [&submit.encode(LogIndex(0), LogIndex(0))?[..], bytes_of(ranges)];
        let accepted = self.ask(&ReuseSubmit { oldest_us, ..ReuseSubmit::default() }, &parts);
        if accepted.as_ref().is_err_and(ClientError::is_lapsed) {
            // The answer has the current round of garbage collection, which the caller's next try needs.
            self.ring()?;
        }
        accepted.map(drop)
    }

    /// Keeps a name from getting another target between the comparison of tasks and the submission.
    fn with_names_resolved(
        &self,
        submission: &Submission,
        unit: &ReuseUnit,
    ) -> Result<Submission, ClientError> {
        let mut resolved = submission.clone();
        if matches!(unit, ReuseUnit::Job) {
            return Ok(resolved);
        }
        let mut full = FullDescription::decode(&submission.description).map_err(|_| TOO_LONG)?;
        for (input, file) in full.description.inputs.iter_mut().zip(&mut resolved.inputs) {
            let InputSource::Name(name) = &input.source else { continue };
            if resolved.stored_round == 0 {
                resolved.stored_round = self.sweep_round()?;
            }
            let target = self.name(name)?.pointer;
            self.keep(&target.into())?;
            input.source = of_pointer(target);
            *file = target.file;
        }
        Ok(Submission { description: full.encode().map_err(|_| TOO_LONG)?, ..resolved })
    }
}
