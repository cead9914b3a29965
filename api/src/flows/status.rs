//! Says how far a run is, by steps and rows.

use std::collections::{BTreeMap, BTreeSet};

use client::WholeJob;
use client::logic::answers::OutcomeRange;
use proto::flow::{Outcome, Report, Skip, TaskAddress};
use proto::status::{Cause, TaskState};
use schemars::JsonSchema;
use serde::Serialize;
use uuid::Uuid;

use super::history::{History, Run, RunStep, RunTask, StepDetails, each_result, find_job};
use super::project::NAME_PREFIX;
use crate::blocking::Cluster;
use crate::error::{Error, ErrorKind, Result};
use crate::view::{self, JobState, Outcomes, failure_text};

/// The most flows in a list.
const LISTED_FLOWS: u32 = 100;

/// The state of one run of a flow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct FlowStatus {
    /// The flow's name.
    pub flow: String,
    /// It tells the flow from those of the same name in other folders.
    pub id: String,
    /// The machine and folder from which it was submitted.
    pub project: String,
    /// The number of the run, from 1.
    pub run: u64,
    /// It has failed if any task has, also one whose row is then skipped.
    pub state: JobState,
    /// The steps that are on.
    pub steps: Vec<StepStatus>,
    /// The rows at the step that has skipped them.
    pub skipped: Vec<FlowRow>,
    /// The rows whose own task has failed.
    pub failed: Vec<FlowRow>,
}

/// The tasks of one step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct StepStatus {
    /// The step's name.
    pub name: String,
    /// Its command as the file has it. A run of release 0.5.0 has neither this nor the next.
    pub command: String,
    /// The steps that it reads or waits for.
    pub needs: Vec<String>,
    /// The jobs that have its tasks.
    pub jobs: Vec<Uuid>,
    /// The number of its tasks, unless that depends on files and is not known.
    pub tasks: Option<u64>,
    /// The tasks that have their outputs.
    pub done: u64,
    /// Those that run now.
    pub running: u64,
    /// Those whose row this step or an earlier one has skipped.
    pub skipped: u64,
    /// Those that have failed.
    pub failed: u64,
    /// Those that lack an input, because an earlier task has not succeeded.
    pub blocked: u64,
    /// Those that were cancelled, forgotten or never submitted.
    pub cancelled: u64,
    /// True if some of its temporary outputs are gone. Their tasks are in no count.
    pub is_dropped: bool,
    /// True if it has no unfinished task.
    pub has_ended: bool,
}

/// A row that has no results.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct FlowRow {
    /// The step at which it has ended.
    pub step: String,
    /// The columns that tell it from the others, such as `sample=b`.
    pub row: String,
    /// Such as `exit code 77`.
    pub reason: String,
    /// Its task for `remuda logs`, unless that was temporary.
    pub task: Option<String>,
}

/// Reads the state of one run.
#[derive(Debug)]
pub struct RunReader {
    cluster: Cluster,
    head: FlowStatus,
    steps: Vec<(RunStep, Vec<RunTask>, StepStatus)>,
}

/// What one look has found besides the counts.
#[derive(Default)]
struct Findings {
    skipped: Vec<FlowRow>,
    failed: Vec<FlowRow>,
    first_blocked: Option<FlowRow>,
    /// The skips that later steps remember.
    inherited: BTreeSet<Skip>,
}

struct JobOutcomes {
    ranges: Vec<OutcomeRange>,
    reports: BTreeMap<u64, Report>,
}

/// # Flows
impl Cluster {
    /// Lists the last run of each flow, up to 100. Skipped rows count as done here.
    #[doc(hidden)]
    pub fn flows(&self) -> Result<Vec<FlowStatus>> {
        let mut all = Vec::new();
        for named in self.client().names(NAME_PREFIX, "", LISTED_FLOWS)?.items {
            // Anybody may store something else under such a name.
            let Ok(history) = History::load(self.client(), &named.name) else { continue };
            if let Some(run) = history.runs.first() {
                all.push(
                    RunReader::new(self, &named.name, &history.flow, &history.place, run)?
                        .status(false)?,
                );
            }
        }
        Ok(all)
    }

    /// Returns the state of the last run of the flow with this [`FlowStatus::id`].
    #[doc(hidden)]
    pub fn flow_status(&self, id: &str) -> Result<FlowStatus> {
        let name = format!("{NAME_PREFIX}{id}");
        let history = History::load(self.client(), &name)?;
        let run = history
            .runs
            .first()
            .ok_or_else(|| Error::new(ErrorKind::NotFound, format!("there is no flow {id:?}")))?;
        RunReader::new(self, &name, &history.flow, &history.place, run)?.status(true)
    }
}

impl RunReader {
    pub(super) fn new(
        cluster: &Cluster,
        stored_name: &str,
        flow: &str,
        place: &str,
        run: &Run,
    ) -> Result<RunReader> {
        let head = FlowStatus {
            flow: flow.to_owned(),
            id: stored_name.strip_prefix(NAME_PREFIX).unwrap_or(stored_name).to_owned(),
            project: place.to_owned(),
            run: run.number,
            state: JobState::Done,
            steps: Vec::new(),
            skipped: Vec::new(),
            failed: Vec::new(),
        };
        let steps = run.steps.iter().map(|step| {
            let (tasks, details) = step.read_with_details(cluster.client())?;
            let StepDetails { command, needs, .. } = details.unwrap_or_default();
            let head = StepStatus {
                name: step.name.clone(),
                command,
                needs,
                has_ended: true,
                ..StepStatus::default()
            };
            Ok((step.clone(), tasks, head))
        });
        Ok(RunReader { cluster: cluster.clone(), head, steps: steps.collect::<Result<_>>()? })
    }

    /// Without `reads_reports` it asks only the masters, and so takes skipped rows for done.
    pub fn status(&self, reads_reports: bool) -> Result<FlowStatus> {
        let mut status = self.head.clone();
        let mut findings = Findings::default();
        for (step, tasks, head) in &self.steps {
            status.steps.push(self.step_status(
                step,
                tasks,
                head.clone(),
                reads_reports,
                &mut findings,
            )?);
        }
        let listed = BTreeSet::from_iter(
            findings.skipped.iter().map(|own| (own.step.clone(), own.row.clone())),
        );
        for Skip { step, row, reason, is_of_list } in findings.inherited {
            let is_dropped =
                status.steps.iter().any(|found| found.name == step && found.is_dropped);
            if (is_dropped || is_of_list) && !listed.contains(&(step.clone(), row.clone())) {
                findings.skipped.push(FlowRow { step, row, reason, task: None });
            }
        }
        let any = |holds: fn(&StepStatus) -> bool| status.steps.iter().any(holds);
        let is_cancelled = any(|step| step.cancelled > 0);
        if findings.failed.is_empty() && !is_cancelled {
            // Its input is lost, or was retried only afterwards.
            findings.failed.extend(findings.first_blocked);
        }
        if any(|step| !step.has_ended) {
            status.state = JobState::Running;
        } else if !findings.failed.is_empty() {
            status.state = JobState::Failed;
        } else if is_cancelled {
            status.state = JobState::Cancelled;
        }
        Ok(FlowStatus { skipped: findings.skipped, failed: findings.failed, ..status })
    }

    fn outcomes(&self, job: &WholeJob, reads_reports: bool) -> Result<JobOutcomes> {
        let client = self.cluster.client();
        let ranges = Outcomes::of_whole(client, job, 0..job.task_count()).collect::<Result<_>>()?;
        let mut reports = BTreeMap::new();
        if reads_reports {
            each_result(client, job, |task, result| {
                if result.report != Report::default() {
                    reports.insert(task, result.report);
                }
                Ok(())
            })?;
        }
        Ok(JobOutcomes { ranges, reports })
    }

    fn step_status(
        &self,
        step: &RunStep,
        tasks: &[RunTask],
        mut status: StepStatus,
        reads_reports: bool,
        findings: &mut Findings,
    ) -> Result<StepStatus> {
        let mut jobs = BTreeMap::new();
        for job in &step.jobs {
            let Some(whole) = find_job(self.cluster.client(), *job)? else { continue };
            match self.outcomes(&whole, reads_reports && step.may_skip) {
                Err(error) if error.kind() == ErrorKind::NotFound && step.is_temporary => continue,
                outcomes => jobs.insert(*job, outcomes?),
            };
            status.jobs.push(job.to_uuid());
            status.running += whole.summary().running_count;
        }
        let plain = Report::default();
        // The tasks for all pieces that a row might have had count as one.
        let mut unsplit_rows = BTreeSet::new();
        for task in tasks {
            let found = task.address.and_then(|address| Some((address, jobs.get(&address.job)?)));
            let Some((TaskAddress { job, task: number }, outcomes)) = found else {
                status.is_dropped |= step.is_temporary;
                status.cancelled +=
                    u64::from(!step.is_temporary && unsplit_rows.insert(&task.title));
                continue;
            };
            let range = &outcomes.ranges
                [outcomes.ranges.partition_point(|range| range.tasks.end <= number)];
            let report = outcomes.reports.get(&number).unwrap_or(&plain);
            let row = |reason| FlowRow {
                step: step.name.clone(),
                row: report.with_pieces(&task.title, " "),
                reason,
                task: Some(format!("{job}/{number}")),
            };
            let failure = || row(failure_text(range.exit_code, view::Cause::of(range.cause)));
            findings.inherited.extend(report.skips.iter().cloned());
            if report.lacks_failed && range.state == TaskState::Done {
                findings
                    .first_blocked
                    .get_or_insert_with(|| row("it has left out a row that had failed".into()));
            }
            match (range.state, &report.outcome) {
                (TaskState::Done, Outcome::Ran) => {
                    status.done += u64::from(reads_reports || !step.has_pieces)
                }
                (TaskState::Done, Outcome::Unused) => {}
                (TaskState::Done, Outcome::LeftOut) => status.skipped += 1,
                (TaskState::Done, Outcome::Skipped { reason }) => {
                    status.skipped += 1;
                    findings.skipped.push(row(reason.clone()));
                }
                (TaskState::Failed, _) if range.cause == Cause::InputFailed => {
                    status.blocked += u64::from(unsplit_rows.insert(&task.title));
                    findings.first_blocked.get_or_insert_with(failure);
                }
                (TaskState::Failed, _) => {
                    status.failed += 1;
                    findings.failed.push(failure());
                }
                (TaskState::Queued, _) => status.has_ended = false,
                _ => status.cancelled += u64::from(unsplit_rows.insert(&task.title)),
            }
        }
        if !step.has_pieces {
            status.tasks = Some(tasks.len() as u64);
        } else if reads_reports && status.has_ended && !status.is_dropped {
            status.tasks = Some(
                status.done + status.skipped + status.failed + status.blocked + status.cancelled,
            );
        }
        Ok(status)
    }
}
