//! Makes the job of a flow's step from a template, which has its program and limits but no tasks.

use std::collections::{BTreeMap, BTreeSet};

use node::logic::range_set::RangeSet;
use proto::description::{FullDescription, Input};
use proto::flow::KEEPING_INPUT;
use proto::ids::{FileId, JobId};
use proto::messages::part::ReusedRange;
use proto::name::Pointer;
use proto::status::TaskState;

use super::fingerprint::{Fingerprint, fingerprint_of};
use super::identity::{has_one_cpu, remove_single_thread};
use super::plan::{Decision, TaskPlan};
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::jobs::submission::{TOO_LONG, of_pointer};
use crate::logic::jobs::Submission;
use crate::logic::whole::WholeJob;
use crate::notes::RunReason;
use crate::planning::NewTasks;

/// The bound of an open job.
const OPEN_JOB_TASKS: u64 = u32::MAX as u64;

/// What a step's job has beyond its template.
#[derive(Debug)]
pub struct StepJob {
    pub job: JobId,
    /// The tasks of the first round.
    pub task_count: u64,
    pub is_open: bool,
    pub plan: FileId,
    /// The tree with that plan and all files that its tasks may name.
    pub files: Pointer,
    pub read_jobs: Vec<JobId>,
    pub releases: Vec<JobId>,
}

/// The earlier results of some new tasks, in segments of their own job.
#[derive(Debug)]
pub struct CopiedResults {
    /// The keys of those that cannot be had. If there are any, the flow needs another plan.
    pub lost: Vec<u128>,
    pub ranges: Vec<ReusedRange>,
    pub oldest_us: u64,
}

impl Client {
    /// Hashes what a template contributes to results.
    pub fn fingerprint_of_template(
        &self,
        template: &Submission,
    ) -> Result<Fingerprint, ClientError> {
        let mut full = self.description_of(template)?;
        if has_one_cpu(&full.description) {
            remove_single_thread(&mut full.description);
        }
        // The owner counts for secrets, but not the machine at which they sit.
        full.description.owner = self.user_of(&full.description.owner).to_owned();
        Ok(fingerprint_of(&[&self.content_of(1, &template.program, full)?]))
    }

    /// Returns the done tasks whose results are whole, and come from the job's own command.
    pub fn usable_tasks(&self, job: &WholeJob) -> Result<RangeSet, ClientError> {
        let mut usable =
            RangeSet::from_iter(self.tasks_in(job, &|range| range.state == TaskState::Done)?);
        let check = self.check_results(job)?;
        let versions = self.versions(job)?;
        for portion in job.portions(0..u64::MAX) {
            if versions[portion.part] > 1
                || check.defect_of_part(job.parts()[portion.part].id()).is_some()
            {
                usable.remove(
                    portion.first..portion.first + (portion.tasks.end - portion.tasks.start),
                );
            }
        }
        Ok(usable)
    }

    pub fn copy_reused(&self, new: &NewTasks) -> Result<CopiedResults, ClientError> {
        let reused = || {
            let numbered = (new.first_task as usize..).zip(&new.reused);
            numbered.filter_map(|(task, old)| Some((task, old.as_ref()?)))
        };
        let mut plan = TaskPlan::default();
        let mut positions = BTreeMap::new();
        for job in BTreeSet::from_iter(reused().map(|(_, old)| old.from.job)) {
            match self.whole(job) {
                Err(error) if error.is_of_missing_job() => {}
                whole => {
                    positions.insert(job, plan.sources.len() as u16);
                    plan.sources.push(whole?);
                }
            }
        }
        for (task, old) in reused() {
            plan.decisions.resize(task + 1, Decision::Run(RunReason::New));
            if let Some(&source) = positions.get(&old.from.job) {
                plan.decisions[task] = Decision::Reused { source, task: old.from.task as u32 };
            }
            plan.renewed_traces.extend(old.renewed_trace.clone().map(|trace| (task as u32, trace)));
        }
        let ranges = self.copy_results(new.job, &mut plan)?;
        let lost = reused().filter(|(task, _)| matches!(plan.decisions[*task], Decision::Run(_)));
        let lost = lost.map(|(_, old)| old.key).collect();
        Ok(CopiedResults { lost, ranges, oldest_us: plan.oldest_us() })
    }

    /// `round` is that of garbage collection before the first file was stored.
    pub fn submit_step(
        &self,
        template: &Submission,
        step: StepJob,
        copied: &CopiedResults,
        round: u64,
    ) -> Result<(), ClientError> {
        let full = self.description_of(template)?;
        let mut options = full.options();
        options.step_plan = Some(step.plan);
        options.first_task_count = step.is_open.then_some(step.task_count);
        options.read_jobs = step.read_jobs;
        options.releases = step.releases;
        let mut description = full.description;
        description.inputs.push(Input::whole(KEEPING_INPUT, of_pointer(step.files)));
        let submission = self.submission_with(
            step.job,
            if step.is_open { OPEN_JOB_TASKS } else { step.task_count },
            (description, &options),
            template.program.clone(),
        )?;
        self.submit_with_ranges(submission.with_files_of(round), &copied.ranges, copied.oldest_us)
    }

    /// Returns a description with the part that is stored as a file.
    pub fn description_of(&self, submission: &Submission) -> Result<FullDescription, ClientError> {
        let mut full = FullDescription::decode(&submission.description).map_err(|_| TOO_LONG)?;
        full.description = self.whole_description(full.description)?;
        Ok(full)
    }
}
