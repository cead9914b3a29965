//! Says which earlier results a job takes, and why its other tasks run. A dry run prints this.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use proto::ids::JobId;
use proto::segment::Output;

use crate::logic::answers::JobSummary;
use crate::logic::whole::WholeJob;
use crate::notes::{Code, Notes, RunReason};

/// What makes a task the same as one of an earlier job, besides all that it runs and reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReuseBy {
    /// Its line and its index.
    Tasks,
    /// Its line alone, unless the command uses the index. Rows may then move.
    Rows,
}

impl ReuseBy {
    /// The most tasks of such a job. The comparison takes about 60 bytes for each, besides their lines.
    pub const TASKS: u64 = 10_000_000;
}

/// What becomes of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// It has the result of a task of the job at this place in [`TaskPlan::sources`].
    Reused {
        source: u16,
        task: u32,
    },
    Run(RunReason),
}

/// The decision for each task of a job. Tasks beyond the list run.
#[derive(Clone, Debug, Default)]
pub(super) struct TaskPlan {
    pub(super) decisions: Vec<Decision>,
    /// The earlier jobs, each with its retries.
    pub(super) sources: Vec<WholeJob>,
    /// The first example of each reason.
    pub(super) examples: BTreeMap<RunReason, String>,
    /// True if a row may take the result of one with another number.
    pub(super) rows_may_move: bool,
    /// The outputs that take the place of the traces of accepted results, by their new tasks.
    pub(super) renewed_traces: BTreeMap<u32, Vec<Output>>,
}

impl TaskPlan {
    /// Iterates over the tasks that have a result.
    pub(super) fn reused(&self) -> impl Iterator<Item = u32> {
        let numbered = (0..).zip(&self.decisions);
        numbered.filter_map(|(task, decision)| {
            matches!(decision, Decision::Reused { .. }).then_some(task)
        })
    }

    /// Counts the tasks that run, by their reasons.
    pub(super) fn run_counts(&self) -> BTreeMap<RunReason, u64> {
        let mut counts = BTreeMap::new();
        for decision in &self.decisions {
            if let Decision::Run(reason) = decision {
                *counts.entry(*reason).or_default() += 1;
            }
        }
        counts
    }

    fn moved_count(&self) -> usize {
        let numbered = (0..).zip(&self.decisions);
        numbered
            .filter(
                |(own, decision)| matches!(decision, Decision::Reused { task, .. } if task != own),
            )
            .count()
    }

    fn oldest_source(&self) -> Option<&WholeJob> {
        let used = self.decisions.iter().filter_map(|decision| match decision {
            Decision::Reused { source, .. } => Some(&self.sources[usize::from(*source)]),
            Decision::Run(_) => None,
        });
        used.min_by_key(|source| source.oldest_result_us())
    }

    /// Returns the time on the masters' clock after which all reused results were computed, or 0 if there are none.
    pub(super) fn oldest_us(&self) -> u64 {
        self.oldest_source().map_or(0, WholeJob::oldest_result_us)
    }

    /// Keeps the `most` longest ranges of reused tasks, because the masters hold each in memory. The tasks of
    /// the others run again.
    pub(super) fn keep_longest<T>(
        &mut self,
        ranges: &mut Vec<T>,
        tasks_of: fn(&T) -> Range<u64>,
        most: usize,
    ) {
        ranges.sort_by_key(|range| Reverse(tasks_of(range).count()));
        for task in ranges.drain(most.min(ranges.len())..).flat_map(|range| tasks_of(&range)) {
            self.decisions[task as usize] = Decision::Run(RunReason::Scattered);
        }
        ranges.sort_by_key(|range| tasks_of(range).start);
    }
}

#[derive(Debug)]
pub(super) enum Action {
    /// This job takes the place of the new one.
    TakeJob(Box<JobSummary>),
    RunAll,
    RunRest(TaskPlan),
}

/// What the submission of a job of commands does.
#[derive(Debug)]
pub struct ReusePlan {
    /// The UUID of the new job, or of the one that takes its place.
    pub job: JobId,
    pub(super) action: Action,
    /// Set if the user gets a line with the counts.
    pub(super) heading: Option<Heading>,
    pub(super) remarks: Notes,
}

#[derive(Debug)]
pub(super) struct Heading {
    pub(super) job_name: String,
    /// See [`ReadCheck::take_gaps`](crate::reads::ReadCheck::take_gaps).
    pub(super) gaps: Option<String>,
}

impl ReusePlan {
    /// Returns the plan of a job that takes nothing.
    #[must_use]
    pub fn run_all(job: JobId) -> ReusePlan {
        ReusePlan { job, action: Action::RunAll, heading: None, remarks: Notes::default() }
    }

    pub(super) fn take(equal: &WholeJob) -> ReusePlan {
        ReusePlan {
            action: Action::TakeJob(equal.summary().into()),
            ..ReusePlan::run_all(equal.id())
        }
    }

    /// Returns the job that takes the place of the new one.
    #[must_use]
    pub fn equal_job(&self) -> Option<&JobSummary> {
        if let Action::TakeJob(equal) = &self.action { Some(equal) } else { None }
    }

    /// Returns the job with the oldest of the results that are taken.
    #[must_use]
    pub fn oldest_source(&self) -> Option<JobId> {
        match &self.action {
            Action::TakeJob(equal) => Some(equal.job),
            Action::RunAll => None,
            Action::RunRest(tasks) => tasks.oldest_source().map(WholeJob::id),
        }
    }

    /// Counts the tasks that this submission starts, by their reasons.
    #[must_use]
    pub fn run_counts(&self, task_count: u64) -> BTreeMap<RunReason, u64> {
        match &self.action {
            Action::TakeJob(_) => BTreeMap::new(),
            Action::RunAll => [(RunReason::New, task_count)].into(),
            Action::RunRest(tasks) => tasks.run_counts(),
        }
    }

    #[must_use]
    pub fn notes(&self) -> Notes {
        let mut notes = Notes::default();
        notes.push(Code::Reused, self.line_of_counts());
        notes.append(&self.remarks);
        notes
    }

    fn line_of_counts(&self) -> Option<String> {
        let Heading { job_name, gaps } = self.heading.as_ref()?;
        let mut clauses = Vec::new();
        match &self.action {
            Action::RunAll => return None,
            Action::TakeJob(equal) => {
                clauses.push(format!("{} of {} tasks reused", equal.done_count, equal.task_count))
            }
            Action::RunRest(tasks) => {
                clauses.push(format!(
                    "{} of {} tasks reused",
                    tasks.reused().count(),
                    tasks.decisions.len()
                ));
                let reasons =
                    Vec::from_iter(tasks.run_counts().into_iter().map(|(reason, count)| {
                        let example = tasks.examples.get(&reason).map_or("", String::as_str);
                        format!("{count} {}", reason.words(example))
                    }));
                if !reasons.is_empty() {
                    clauses.push(reasons.join(", "));
                }
                // No search finds every use of the number, such as one inside an archive.
                if tasks.rows_may_move
                    && let count @ 1.. = tasks.moved_count()
                {
                    clauses.push(format!("{count} results are from another $REMUDA_INDEX"));
                }
            }
        }
        clauses.extend(gaps.clone());
        let separator = if job_name.is_empty() { "" } else { ": " };
        Some(format!("{job_name}{separator}{}", clauses.join("; ")))
    }
}

/// The results that the jobs of one command had at their submission. A later job compares its inputs
/// with these, so that the outcome does not depend on how fast the first tasks are.
#[derive(Clone, Debug, Default)]
pub struct EarlierJobs(BTreeMap<JobId, TaskPlan>);

impl EarlierJobs {
    /// Adds a job that is new, unless it reuses tasks and is known for that.
    pub fn add_new(&mut self, job: JobId) {
        self.0.entry(job).or_default();
    }

    /// Returns the job with the oldest results, among those from which `job` has taken any.
    #[must_use]
    pub fn oldest_source(&self, job: JobId) -> Option<JobId> {
        self.0.get(&job)?.oldest_source().map(WholeJob::id)
    }

    pub fn add_planned(&mut self, plan: ReusePlan) {
        match plan.action {
            // The masters know its results.
            Action::TakeJob(_) => {}
            Action::RunAll => self.add_new(plan.job),
            Action::RunRest(tasks) => _ = self.0.insert(plan.job, tasks),
        }
    }

    pub(super) fn get(&self, job: JobId) -> Option<&TaskPlan> {
        self.0.get(&job)
    }
}
