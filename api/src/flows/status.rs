//! Says how far a run is, by steps and rows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use client::WholeJob;
use client::logic::answers::OutcomeRange;
use proto::flow::{Outcome, Skip, TaskAddress};
use proto::ids::JobId;
use proto::status::{Cause, TaskState};
use schemars::JsonSchema;
use serde::Serialize;
use uuid::Uuid;

use super::history::{History, Run, each_result, find_job};
use super::new_run::PLANNER_NAME;
use super::project::NAME_PREFIX;
use super::record::{Absence, RowRecord, RowState};
use super::run_record::{RunRecord, StepRecord};
use crate::blocking::Cluster;
use crate::error::{Error, ErrorKind, Result};
use crate::view::{self, JobState, Outcomes, failure_text};

/// The most flows in a list.
const LISTED_FLOWS: u32 = 100;

const LACKS_FAILED: &str = "it has left out a row that had failed";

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
    /// The first job with unfinished tasks.
    #[doc(hidden)]
    #[serde(skip)]
    pub awaited_job: Option<Uuid>,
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
    /// Its task for `remuda logs`, unless it has none, or that was temporary.
    pub task: Option<String>,
}

/// Reads the state of one run.
#[derive(Debug)]
pub struct RunReader {
    cluster: Cluster,
    head: FlowStatus,
    planner: Option<JobId>,
    record: Mutex<RunRecord>,
}

/// What one look has found besides the counts.
#[derive(Default)]
struct Findings {
    skipped: Vec<FlowRow>,
    failed: Vec<FlowRow>,
    first_blocked: Option<FlowRow>,
    /// The skips that later steps remember.
    inherited: BTreeSet<Skip>,
    awaited_job: Option<JobId>,
}

struct JobOutcomes {
    ranges: Vec<OutcomeRange>,
    /// Those that the tasks have reported.
    outcomes: BTreeMap<u64, Outcome>,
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
            awaited_job: None,
        };
        let record = RunRecord::read(cluster.client(), &run.steps)?.into();
        Ok(RunReader { cluster: cluster.clone(), head, planner: run.tail.planner, record })
    }

    /// Without `reads_reports` it reads no outputs, and so takes rows that skip themselves for done.
    pub fn status(&self, reads_reports: bool) -> Result<FlowStatus> {
        let client = self.cluster.client();
        let mut status = self.head.clone();
        let mut findings = Findings::default();
        // In this order, the record of a planner that has ended is complete.
        let planner = self.planner.map(|job| find_job(client, job)).transpose()?.flatten();
        let mut record = self.record.lock().unwrap_or_else(PoisonError::into_inner);
        record.read_further(client)?;
        let planner = planner.map(|planner| planner.summary());
        let is_planned = planner.as_ref().is_none_or(|planner| planner.state.is_final());
        for step in &record.steps {
            status.steps.push(self.step_status(step, is_planned, reads_reports, &mut findings)?);
        }
        if let Some(planner) = planner.as_ref().filter(|planner| planner.failed_count > 0) {
            findings.failed.insert(
                0,
                FlowRow {
                    step: PLANNER_NAME.to_owned(),
                    row: String::new(),
                    reason: "it has failed, and later rows have no tasks".to_owned(),
                    task: Some(format!("{}/0", planner.job)),
                },
            );
        }
        let awaited_job = findings.awaited_job.or(if is_planned { None } else { self.planner });
        status.awaited_job = awaited_job.map(JobId::to_uuid);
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
        let mut outcomes = BTreeMap::new();
        if reads_reports {
            each_result(client, job, |task, result| {
                outcomes.insert(task, result.report.outcome);
                Ok(())
            })?;
        }
        Ok(JobOutcomes { ranges, outcomes })
    }

    /// `is_planned` is true if no further rows will be decided.
    fn step_status(
        &self,
        record: &StepRecord,
        is_planned: bool,
        reads_reports: bool,
        findings: &mut Findings,
    ) -> Result<StepStatus> {
        let step = &record.step;
        let mut status = StepStatus {
            name: step.name.clone(),
            command: record.details.command.clone(),
            needs: record.details.needs.clone(),
            tasks: record.details.row_count,
            has_ended: record.is_closed || is_planned,
            ..StepStatus::default()
        };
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
        // Only the last look lists rows.
        let rows = if reads_reports { record.sorted_rows() } else { record.rows().collect() };
        for row in rows {
            findings.inherited.extend(row.skips.iter().cloned());
            let mut count = Count { status: &mut status, findings, row };
            match &row.state {
                RowState::Absent(absence) => count.absent(absence),
                RowState::Task(address) if jobs.contains_key(&address.job) => {
                    count.task(*address, &jobs[&address.job]);
                }
                _ if row.made.is_some() || record.is_of_format_5 && step.is_temporary => {
                    count.dropped()
                }
                _ => status.cancelled += 1,
            }
        }
        let decided_count = record.rows().len() as u64;
        if record.is_closed {
            status.tasks.get_or_insert(decided_count);
        } else if is_planned {
            status.cancelled += status.tasks.map_or(1, |count| count.saturating_sub(decided_count));
        }
        Ok(status)
    }
}

/// Adds one row to the status of its step.
struct Count<'a> {
    status: &'a mut StepStatus,
    findings: &'a mut Findings,
    row: &'a RowRecord,
}

impl Count<'_> {
    fn named(&self, reason: &str, task: Option<TaskAddress>) -> FlowRow {
        FlowRow {
            step: self.status.name.clone(),
            row: self.row.title.clone(),
            reason: reason.to_owned(),
            task: task.map(|TaskAddress { job, task }| format!("{job}/{task}")),
        }
    }

    fn skip(&mut self, reason: &str, task: Option<TaskAddress>) {
        self.status.skipped += 1;
        self.findings.skipped.push(self.named(reason, task));
    }

    fn fail(&mut self, reason: &str, task: Option<TaskAddress>) {
        self.status.failed += 1;
        self.findings.failed.push(self.named(reason, task));
    }

    /// Remembers why the run is incomplete, in case a retry has mended the failure behind that.
    fn lack(&mut self, reason: &str, task: Option<TaskAddress>) {
        if self.findings.first_blocked.is_none() {
            self.findings.first_blocked = Some(self.named(reason, task));
        }
    }

    fn absent(&mut self, absence: &Absence) {
        match absence {
            Absence::Skipped(reason) => self.skip(reason, None),
            Absence::LeftOut { lacks_failed } => {
                self.status.skipped += 1;
                if *lacks_failed {
                    self.lack(LACKS_FAILED, None);
                }
            }
            Absence::Blocked => {
                self.status.blocked += 1;
                self.lack("it needs a task that had not succeeded", None);
            }
            Absence::Refused(reason) => self.fail(reason, None),
            Absence::Cancelled => self.status.cancelled += 1,
        }
    }

    fn dropped(&mut self) {
        self.status.is_dropped = true;
        if let Some(Outcome::Skipped { reason }) =
            self.row.made.as_ref().map(|it| &it.result.report.outcome)
        {
            self.findings.skipped.push(self.named(reason, None));
        }
    }

    fn task(&mut self, address: TaskAddress, job: &JobOutcomes) {
        let task = Some(address);
        let position = job.ranges.partition_point(|range| range.tasks.end <= address.task);
        let Some(range) = job.ranges.get(position) else {
            self.status.cancelled += 1;
            return;
        };
        let failure = || failure_text(range.exit_code, view::Cause::of(range.cause));
        if self.row.lacks_failed && range.state == TaskState::Done {
            self.lack(LACKS_FAILED, task);
        }
        match (range.state, job.outcomes.get(&address.task)) {
            (TaskState::Done, Some(Outcome::Skipped { reason })) => self.skip(reason, task),
            (TaskState::Done, _) => self.status.done += 1,
            (TaskState::Failed, _) if range.cause == Cause::InputFailed => {
                self.status.blocked += 1;
                self.lack(&failure(), task);
            }
            (TaskState::Failed, _) => self.fail(&failure(), task),
            (TaskState::Queued, _) => {
                self.status.has_ended = false;
                self.findings.awaited_job.get_or_insert(address.job);
            }
            _ => self.status.cancelled += 1,
        }
    }
}
