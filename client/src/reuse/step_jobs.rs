//! Makes the job of a flow's step from a template, which has its program and limits but no tasks.

use std::collections::{BTreeMap, BTreeSet};

use node::logic::range_set::RangeSet;
use proto::description::{After, FullDescription, Input};
use proto::flow::{KEEPING_INPUT, TaskAddress};
use proto::ids::{FileId, JobId};
use proto::messages::part::ReusedRange;
use proto::name::Pointer;
use proto::segment::Output;
use proto::status::TaskState;

use super::fingerprint::{Fingerprint, fingerprint_of};
use super::identity::{has_one_cpu, remove_single_thread};
use super::plan::{Decision, TaskPlan};
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::jobs::submission::{TOO_LONG, of_pointer};
use crate::jobs::task_list::TaskList;
use crate::logic::jobs::Submission;
use crate::logic::whole::WholeJob;
use crate::notes::RunReason;

/// What a step's job has beyond its template.
#[derive(Debug)]
pub struct StepJob {
    pub job: JobId,
    pub rows: TaskList,
    /// The earlier result that each task takes.
    pub reused: Vec<Option<TaskAddress>>,
    /// See [`StepTask::renewed_trace`](super::StepTask::renewed_trace).
    pub renewed_traces: BTreeMap<u32, Vec<Output>>,
    /// True if a worker of release 0.5.0 would give its tasks other arguments.
    pub needs_format_6: bool,
    pub plan: FileId,
    /// The tree with that plan and all files that it names.
    pub files: Pointer,
    pub read_jobs: BTreeSet<JobId>,
    /// Those of which each task reads only the one with its own number.
    pub followed_jobs: Vec<JobId>,
    pub releases: Vec<JobId>,
}

/// Such a job, with all its files stored.
#[derive(Debug)]
pub struct PreparedStep {
    /// The tasks whose earlier results cannot be had. If there are any, the flow needs another plan.
    pub lost: Vec<usize>,
    submission: Submission,
    ranges: Vec<ReusedRange>,
    oldest_us: u64,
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

    pub fn prepare_step(
        &self,
        template: &Submission,
        step: StepJob,
    ) -> Result<PreparedStep, ClientError> {
        let sources =
            Vec::from_iter(BTreeSet::from_iter(step.reused.iter().flatten().map(|old| old.job)));
        let decide = |old: &Option<TaskAddress>| match old {
            Some(old) => Decision::Reused {
                source: sources.partition_point(|job| *job < old.job) as u16,
                task: old.task as u32,
            },
            None => Decision::Run(RunReason::New),
        };
        let mut plan = TaskPlan {
            decisions: step.reused.iter().map(decide).collect(),
            sources: sources.iter().map(|job| self.whole(*job)).collect::<Result<_, _>>()?,
            renewed_traces: step.renewed_traces,
            ..TaskPlan::default()
        };
        let ranges = self.copy_results(step.job, &mut plan)?;
        let is_lost = |task: &usize| plan.decisions[*task] != decide(&step.reused[*task]);
        let lost = (0..step.reused.len()).filter(is_lost).collect();

        let full = self.description_of(template)?;
        let mut options = full.options();
        options.columns = Some(Vec::new());
        options.step_plan = Some(step.plan);
        options.quotes_values |= step.needs_format_6;
        // The workers decide for each task what a failure before it means.
        options.after =
            step.read_jobs.into_iter().map(|job| After { job, is_any_end: true }).collect();
        options.after_each = step.followed_jobs;
        options.releases = step.releases;
        let mut description = full.description;
        description.lines = Some(self.put_list(&step.rows)?);
        description.inputs.push(Input::whole(KEEPING_INPUT, of_pointer(step.files)));
        let submission = self.submission_with(
            step.job,
            step.reused.len() as u64,
            (description, &options),
            template.program.clone(),
        )?;
        Ok(PreparedStep { lost, submission, ranges, oldest_us: plan.oldest_us() })
    }

    /// `round` is that of garbage collection before the first file was stored.
    pub fn submit_step(&self, step: PreparedStep, round: u64) -> Result<(), ClientError> {
        self.submit_with_ranges(step.submission.with_files_of(round), &step.ranges, step.oldest_us)
    }

    /// Returns a description with the part that is stored as a file.
    pub fn description_of(&self, submission: &Submission) -> Result<FullDescription, ClientError> {
        let mut full = FullDescription::decode(&submission.description).map_err(|_| TOO_LONG)?;
        full.description = self.whole_description(full.description)?;
        Ok(full)
    }
}
