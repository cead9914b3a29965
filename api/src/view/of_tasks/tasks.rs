//! The outcomes of a job's tasks, and its running tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::SystemTime;

use client::WholeJob;
use client::logic::answers::OutcomeRange;
use schemars::JsonSchema;
use serde::Serialize;
use uuid::Uuid;

use super::checkpoints::{Checkpoint, within};
use super::outcomes::Outcomes;
use crate::blocking::Job;
use crate::error::Result;
use crate::view::numbers::{time_of, unix_micros};
use crate::view::of_jobs::failed_workers::FailedWorkers;
use crate::view::words::{Cause, TaskState};

/// The most rows of a run in a list of all states, of a list, and of a page.
const RUN_ROWS: usize = 100;
const LIST_ROWS: usize = 100_000;
const PAGE_ROWS: usize = 1_000;

/// Consecutive tasks with the same outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct TaskRun {
    /// The position of the first task.
    pub first_task: u64,
    /// The number of tasks.
    pub task_count: u64,
    /// The state that they share.
    pub state: TaskState,
    /// The exit code of done and failed tasks; otherwise 0.
    pub exit_code: i32,
    /// The attempts of each task before the one with the outcome; all ended attempts if there is no
    /// outcome.
    pub earlier_attempts: u32,
    /// The reason why they failed or were cancelled, if the program did not exit by itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Cause")]
    pub cause: Option<Cause>,
    /// The names of the workers on which they failed; known for the first 1,000 failed tasks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failed_on: Vec<String>,
    /// The rows of its first tasks, such as `sample=s17 dose=3`: up to 100, or all in a list of one
    /// state. A list has at most 100,000, and a page 1,000.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rows: Vec<String>,
    /// The version of the program: 1, or higher in a retry that has repaired it.
    pub version: u32,
    /// The last checkpoints of those that have one. A list has at most 10,000.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub checkpoints: Vec<Checkpoint>,
}

/// A task that is running.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct RunningTask {
    /// Its position in the job.
    pub task: u64,
    /// The number of the attempt; later attempts have higher numbers.
    pub attempt: u64,
    /// The worker that runs it.
    pub worker: Uuid,
    /// The name of that worker.
    pub worker_name: String,
    /// The start time, by the worker's clock.
    #[serde(rename = "start_unix_us", serialize_with = "unix_micros")]
    #[schemars(with = "u64")]
    pub started: SystemTime,
    /// From 0 to 1, if the task reports its progress.
    pub progress: Option<f64>,
    /// The text of its progress report.
    pub text: String,
    /// Its row, such as `sample=s17 dose=3`, its line, or its number if that is not its position.
    pub row: Option<String>,
    /// The memory limit of this attempt.
    pub memory_limit_bytes: Option<u64>,
    /// The task's last checkpoint.
    pub checkpoint: Option<Checkpoint>,
}

/// The running tasks of a job.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct RunningTasks {
    /// The tasks, in order.
    pub tasks: Vec<RunningTask>,
    /// The names of the workers that did not answer. Their tasks are missing.
    pub unresponsive: Vec<String>,
}

impl TaskRun {
    fn of(run: &OutcomeRange, version: u32) -> TaskRun {
        TaskRun {
            first_task: run.tasks.start,
            task_count: run.tasks.end - run.tasks.start,
            state: TaskState::of(run.state),
            exit_code: run.exit_code,
            earlier_attempts: run.earlier_attempts,
            cause: Cause::of(run.cause),
            failed_on: Vec::new(),
            rows: Vec::new(),
            checkpoints: Vec::new(),
            version,
        }
    }

    fn tasks(&self) -> Range<u64> {
        self.first_task..self.first_task + self.task_count
    }

    /// Appends the run to a list. Different parts of a job may have equal runs in a row.
    fn add_to(self, runs: &mut Vec<TaskRun>) {
        let goes_on = |last: &&mut TaskRun| {
            self == TaskRun {
                first_task: last.tasks().end,
                task_count: self.task_count,
                ..(*last).clone()
            }
        };
        match runs.last_mut().filter(goes_on) {
            Some(last) => last.task_count += self.task_count,
            None => runs.push(self),
        }
    }
}

/// # Tasks
impl Job {
    /// Lists the tasks as runs of equal outcome: all, or those in one state.
    pub fn tasks(&self, state: Option<TaskState>) -> Result<Vec<TaskRun>> {
        let whole = self.whole()?;
        let (mut runs, _) = self.runs(&whole, 0, state, (usize::MAX, usize::MAX))?;
        let failed: Vec<_> = runs.iter_mut().filter(|it| it.state == TaskState::Failed).collect();
        if !failed.is_empty()
            && let Some(mut workers) = FailedWorkers::of(self.client(), &whole)
        {
            failed.into_iter().for_each(|run| run.failed_on = workers.of_tasks(run.tasks()));
        }
        self.add_rows(&mut runs, state, LIST_ROWS);
        Ok(runs)
    }

    /// Lists the runs among the next 10,000 from `first_task` on, up to `limit` of them. Returns the
    /// task at which the list continues. It leaves out the workers of failed tasks.
    pub fn tasks_from(
        &self,
        first_task: u64,
        state: Option<TaskState>,
        limit: usize,
    ) -> Result<(Vec<TaskRun>, Option<u64>)> {
        let (mut runs, next) = self.runs(&self.whole()?, first_task, state, (10_000, limit))?;
        self.add_rows(&mut runs, state, PAGE_ROWS);
        Ok((runs, next))
    }

    fn runs(
        &self,
        whole: &WholeJob,
        first_task: u64,
        state: Option<TaskState>,
        (most_read, most_listed): (usize, usize),
    ) -> Result<(Vec<TaskRun>, Option<u64>)> {
        let task_count = whole.task_count();
        let versions = self.client().versions(whole)?;
        let mut runs = Vec::new();
        let mut next = first_task.min(task_count);
        let mut outcomes =
            Outcomes::of_whole(self.client(), whole, next..task_count).take(most_read);
        while runs.len() < most_listed
            && let Some(run) = outcomes.next().transpose()?
        {
            next = run.tasks.end;
            if state.is_none_or(|it| it == TaskState::of(run.state)) {
                TaskRun::of(&run, versions[whole.part_of(run.tasks.start)]).add_to(&mut runs);
            }
        }
        if runs.iter().any(|it: &TaskRun| it.state != TaskState::Done) {
            let checkpoints = self.checkpoints(first_task..next)?;
            runs.iter_mut()
                .for_each(|run| run.checkpoints = within(&checkpoints, run.tasks()).to_vec());
        }
        Ok((runs, Some(next).filter(|it| *it < task_count)))
    }

    fn add_rows(&self, runs: &mut [TaskRun], state: Option<TaskState>, mut left: usize) {
        let Some(mut rows) = self.rows_at_hand() else { return };
        for run in runs {
            let most = if state.is_some() { left } else { left.min(RUN_ROWS) };
            run.rows = run.tasks().take(most).map_while(|task| rows.row(task)).collect();
            left -= run.rows.len();
        }
    }

    /// Asks all workers for the job's running tasks.
    pub fn running(&self) -> Result<RunningTasks> {
        let whole = self.whole()?;
        let roster = self.client().roster()?;
        let mut rows = self.rows_at_hand();
        let only = (!whole.has_retries()).then_some(self.id);
        let mut found = self.client().workers()?.activities(only)?;
        found.tasks.retain_mut(|(_, it)| {
            let part = whole.parts().iter().find(|part| part.id() == it.job);
            part.map(|part| it.task.0 = part.number(it.task.0)).is_some()
        });
        found.tasks.sort_by_key(|(_, activity)| (activity.task, activity.attempt));
        let ends = found.tasks.first().zip(found.tasks.last());
        let checkpoints =
            self.checkpoints(ends.map_or(0..0, |(first, last)| first.1.task.0..last.1.task.0 + 1))?;
        let mut limits = BTreeMap::new();
        for part in BTreeSet::from_iter(found.tasks.iter().map(|it| it.1.job)) {
            limits.insert(part, self.memory_limits(part)?);
        }
        let tasks = found.tasks.into_iter().map(|(worker, activity)| RunningTask {
            memory_limit_bytes: limits[&activity.job](activity.attempt),
            checkpoint: within(&checkpoints, activity.task.0..activity.task.0 + 1).first().cloned(),
            task: activity.task.0,
            attempt: activity.attempt,
            worker: worker.node.to_uuid(),
            worker_name: roster.name(worker.node),
            started: time_of(activity.start_unix_us),
            progress: activity.progress.map(|thousandths| f64::from(thousandths) / 1_000.0),
            text: activity.text,
            row: rows.as_mut().and_then(|it| it.row(activity.task.0)),
        });
        let unresponsive = found.silent.iter().map(|it| roster.name(it.node)).collect();
        Ok(RunningTasks { tasks: tasks.collect(), unresponsive })
    }
}
