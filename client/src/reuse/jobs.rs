//! Plans `--reuse`: looks for an equal job that takes the place of a new one.

use proto::description::{FullDescription, Start};
use proto::flow::TaskAddress;
use proto::ids::JobId;
use proto::reads::State;

use super::identity::{Series, has_one_cpu, with_other_cpus};
use super::plan::{Action, Decision, Heading, ReuseBy, ReusePlan};
use super::usable::Defect;
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::logic::jobs::Submission;
use crate::logic::whole::WholeJob;
use crate::notes::Code;
use crate::reads::{Judgement, ReadCheck};

/// A job for which a plan is made.
pub(super) struct NewJob<'a> {
    pub(super) client: &'a Client,
    pub(super) submission: &'a Submission,
    /// Its description, with the part that is stored as a file.
    pub(super) full: FullDescription,
    /// Bytes that only equal jobs share.
    content: Vec<u8>,
    /// The equal jobs to which the masters have refused to give its name.
    pub(super) refused: Vec<JobId>,
    /// See [`Reuse::accepts`](super::Reuse::accepts).
    pub(super) accepts: bool,
}

/// The end of a walk through a series.
struct Walk {
    plan: ReusePlan,
    /// True if no job has ever been in the series.
    is_empty: bool,
    /// The run without reuse that has ended the results of its last job.
    fresh_run: Option<WholeJob>,
}

impl<'a> NewJob<'a> {
    pub(super) fn of(
        client: &'a Client,
        submission: &'a Submission,
        accepts: bool,
    ) -> Result<NewJob<'a>, ClientError> {
        let full = client.description_of(submission)?;
        let content =
            client.content_of(submission.task_count, &submission.program, full.clone())?;
        Ok(NewJob { client, submission, full, content, refused: Vec::new(), accepts })
    }

    /// Plans to take an equal job of the same `scope`, or else those of its results whose reads are unchanged.
    pub(super) fn plan_whole(
        &self,
        scope: &str,
        reads: &mut ReadCheck<'_>,
    ) -> Result<ReusePlan, ClientError> {
        let Walk { plan, is_empty, fresh_run } =
            self.walk(&Series::of_commands(&self.content, scope), reads)?;
        // With a scope, the comparison of tasks finds such a job.
        if is_empty
            && scope.is_empty()
            && let Some(plan) = self.plan_with_other_cpus(reads)?
        {
            return Ok(plan);
        }
        match fresh_run {
            Some(fresh) if self.is_replaced_by(&fresh)? => {
                let of_fresh = self.plan_with(&fresh, reads)?;
                let job = if of_fresh.equal_job().is_some() { of_fresh.job } else { plan.job };
                Ok(ReusePlan { job, ..of_fresh })
            }
            _ => Ok(plan),
        }
    }

    fn walk(&self, series: &Series, reads: &mut ReadCheck<'_>) -> Result<Walk, ClientError> {
        let mut entry = self.client.next_in_series(series, 0)?;
        let mut fresh_run = None;
        let mut plan = ReusePlan::run_all(JobId(0));
        while let Some(equal) = &entry.job {
            fresh_run = self.client.fresh_run_after(equal, &self.full)?;
            let defect = if fresh_run.is_some() {
                Some(Defect::EndedByFreshRun)
            } else {
                self.defect_of(equal)?
            };
            if let Some(defect) = defect {
                plan = ReusePlan::run_all(JobId(0));
                let remark = format!(
                    "all tasks run: job {} is the same, but {}",
                    equal.id(),
                    defect.clause()
                );
                plan.remarks.push(Code::NotReused, [remark]);
            } else {
                plan = self.plan_with(equal, reads)?;
                if plan.equal_job().is_some() {
                    return Ok(Walk { plan, is_empty: false, fresh_run });
                }
            }
            entry = self.client.next_in_series(series, entry.number + 1)?;
        }
        plan.job = series.job(entry.number);
        Ok(Walk { plan, is_empty: entry.number == 0, fresh_run })
    }

    /// Plans to take an equal job, unless its tasks have read what has changed since. The plan then needs a UUID.
    pub(super) fn plan_with(
        &self,
        equal: &WholeJob,
        reads: &mut ReadCheck<'_>,
    ) -> Result<ReusePlan, ClientError> {
        let mut plan = ReusePlan::take(equal);
        if equal.task_count() > ReuseBy::TASKS {
            let text = format!(
                "not compared: what the tasks of a job with more than {} have read",
                ReuseBy::TASKS
            );
            plan.remarks.push(Code::NotCompared, [text]);
            return Ok(plan);
        }
        // A task that does nothing reads nothing.
        if !self.full.description.is_observed() {
            return Ok(plan);
        }
        let mut tasks = self.client.own_results(equal.clone())?;
        reads.add_job(equal)?;
        let mut is_unchanged = true;
        for task in Vec::from_iter(tasks.reused()) {
            let judgement = self.judge(equal, task, reads)?;
            is_unchanged &= matches!(judgement, Judgement::Keep);
            match judgement {
                Judgement::Keep => {}
                Judgement::KeepWith(trace) => _ = tasks.renewed_traces.insert(task, trace),
                Judgement::Run(reason, example) => {
                    tasks.decisions[task as usize] = Decision::Run(reason);
                    tasks.examples.entry(reason).or_insert(example);
                }
            }
        }
        let gaps = reads.take_gaps();
        if is_unchanged {
            plan.remarks.push(Code::NotCompared, gaps);
        } else {
            plan.action = Action::RunRest(tasks);
            plan.heading = Some(Heading { job_name: self.full.description.name.clone(), gaps });
        }
        Ok(plan)
    }

    /// Compares what a done task of a job has read. `reads` must have that job.
    pub(super) fn judge(
        &self,
        old: &WholeJob,
        task: u32,
        reads: &mut ReadCheck<'_>,
    ) -> Result<Judgement, ClientError> {
        if !self.full.description.is_observed() {
            return Ok(Judgement::Keep);
        }
        let old = TaskAddress { job: old.id(), task: task.into() };
        reads.judge(old, &self.full.description, &|_read| State::Changing, self.accepts)
    }

    fn defect_of(&self, equal: &WholeJob) -> Result<Option<Defect>, ClientError> {
        if self.refused.contains(&equal.id()) {
            return Ok(Some(Defect::NameRefused));
        }
        self.client.defect_as_whole(equal, &self.full)
    }

    /// Returns true if a job of any UUID is equal and usable.
    pub(super) fn is_replaced_by(&self, earlier: &WholeJob) -> Result<bool, ClientError> {
        // Both contents would have the program in the folder as it is now.
        if matches!(self.full.options().start, Start::InPlace(_)) {
            return Ok(false);
        }
        let (description, script) = self.client.describe_fully(earlier.id())?;
        let content = self.client.content_of(earlier.task_count(), &script, description)?;
        Ok(content == self.content && self.defect_of(earlier)?.is_none())
    }

    /// Looks for a usable job that differs only in having `--cpus 1`, or in lacking it.
    fn plan_with_other_cpus(
        &self,
        reads: &mut ReadCheck<'_>,
    ) -> Result<Option<ReusePlan>, ClientError> {
        let NewJob { client, submission, full, .. } = self;
        let Some(other) = with_other_cpus(full.description.clone()) else { return Ok(None) };
        let other = FullDescription::new(other, &full.options());
        let content = client.content_of(submission.task_count, &submission.program, other)?;
        let series = Series::of_commands(&content, "");
        let Some(earlier) = client.next_in_series(&series, 0)?.job else { return Ok(None) };
        let (earlier, _) = client.describe_fully(earlier.id())?;
        // Then the user has set the variable, and not the request for CPUs.
        if has_one_cpu(&earlier.description) == has_one_cpu(&full.description) {
            return Ok(None);
        }
        Ok(Some(self.walk(&series, reads)?.plan).filter(|plan| plan.equal_job().is_some()))
    }
}
