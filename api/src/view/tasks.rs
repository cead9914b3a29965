//! The outcomes of a job's tasks, and its running tasks.

use std::time::SystemTime;

use client::logic::answers::OutcomeRun;
use schemars::JsonSchema;
use serde::Serialize;
use uuid::Uuid;

use super::failed_workers::FailedWorkers;
use super::numbers::{time_of, unix_micros};
use super::outcomes::Outcomes;
use super::words::{Cause, TaskState};
use crate::blocking::Job;
use crate::error::Result;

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
    fn of(run: &OutcomeRun) -> TaskRun {
        TaskRun {
            first_task: run.tasks.start,
            task_count: run.tasks.end - run.tasks.start,
            state: TaskState::of(run.state),
            exit_code: run.exit_code,
            earlier_attempts: run.earlier_attempts,
            cause: Cause::of(run.cause),
            failed_on: Vec::new(),
        }
    }
}

/// # Tasks
impl Job {
    /// Lists the tasks as runs of equal outcome: all, or those in one state.
    pub fn tasks(&self, state: Option<TaskState>) -> Result<Vec<TaskRun>> {
        let (job, is_wanted) = (self.summary()?, |seen| state.is_none_or(|it| it == seen));
        let mut failed =
            is_wanted(TaskState::Failed).then(|| FailedWorkers::of(self.client(), &job)).flatten();
        let mut runs = Vec::new();
        for run in Outcomes::new(self.client(), self.id, 0..job.task_count) {
            let run = run?;
            let state = TaskState::of(run.state);
            if is_wanted(state) {
                let failed = failed.as_mut().filter(|_| state == TaskState::Failed);
                let failed_on = failed.map(|it| it.of_tasks(run.tasks.clone())).unwrap_or_default();
                runs.push(TaskRun { failed_on, ..TaskRun::of(&run) });
            }
        }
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
        let task_count = self.summary()?.task_count;
        let (mut runs, mut next) = (Vec::new(), first_task);
        let mut outcomes =
            Outcomes::new(self.client(), self.id, first_task.min(task_count)..task_count)
                .take(10_000);
        while runs.len() < limit
            && let Some(run) = outcomes.next().transpose()?
        {
            next = run.tasks.end;
            runs.extend(
                Some(TaskRun::of(&run)).filter(|run| state.is_none_or(|it| it == run.state)),
            );
        }
        Ok((runs, Some(next).filter(|it| *it < task_count)))
    }

    /// Asks all workers for the job's running tasks.
    pub fn running(&self) -> Result<RunningTasks> {
        let (job, roster) = (self.summary()?, self.client().roster()?);
        let mut found = self.client().workers()?.activities(Some(job.job))?;
        found.tasks.sort_by_key(|(_, activity)| (activity.task, activity.attempt));
        let tasks = found.tasks.into_iter().map(|(worker, activity)| RunningTask {
            task: activity.task.0,
            attempt: activity.attempt,
            worker: worker.node.to_uuid(),
            worker_name: roster.name(worker.node),
            started: time_of(activity.start_unix_us),
            progress: activity.progress.map(|thousandths| f64::from(thousandths) / 1_000.0),
            text: activity.text,
        });
        let unresponsive = found.silent.iter().map(|it| roster.name(it.node)).collect();
        Ok(RunningTasks { tasks: tasks.collect(), unresponsive })
    }
}
