//! The async handle of a job. It runs the methods of its blocking twin on tokio's pool.

use std::ops::Range;
use std::time::Duration;

use client::Notes;
use uuid::Uuid;

use crate::background::feed::Feed;
use crate::background::threads::unblock;
use crate::blocking::{self, Look};
use crate::error::Result;
use crate::fetch::Layout;
use crate::requests::source::Source;
use crate::results::{Log, TaskResult};
use crate::submission::Retry;
use crate::view::{
    Accounting, Description, Explanation, FailureGroup, FlowJob, FoundTask, JobStatus, OutputSize,
    RunningTasks, Stream, TableFormat, Tail, Task, TaskMap, TaskRun, TaskState, TaskUsage,
    UsageSummary,
};

/// A job in a cluster. Clones are cheap. Dropping a handle leaves the job alone.
///
/// A *task* here is a position in the job, from 0. A handle means the job with all its retries: each
/// task has its first done outcome, or else its newest. Only the handle of a retry, from
/// [`Job::retry`], its UUID or `last`, has just the tasks of that retry.
#[derive(Clone, Debug)]
pub struct Job(pub(crate) blocking::Job);

/// # Identity
impl Job {
    /// Returns the job's UUID, with which another program can find it.
    #[must_use]
    pub fn id(&self) -> Uuid {
        self.0.id()
    }

    /// Returns the warnings for people from the job's submission, such as lines that were left out.
    #[must_use]
    pub fn notes(&self) -> &[String] {
        self.0.notes()
    }

    /// Returns the same warnings with their kinds.
    #[must_use]
    pub fn notes_with_kinds(&self) -> &Notes {
        self.0.notes_with_kinds()
    }

    /// Returns the handle of the whole job if this is one of its retries, and otherwise this one.
    pub async fn whole_job(&self) -> Result<Job> {
        self.call(blocking::Job::whole_job).await.map(Job)
    }

    /// Returns a remark that names the whole job, if this is only a retry of some of its tasks, or
    /// else the remark of [`Job::owner_note`].
    pub async fn part_note(&self) -> Result<Option<String>> {
        self.call(blocking::Job::part_note).await
    }

    /// Returns a remark if `last`, or a name that one of your jobs has too, has led to another owner's job.
    pub async fn owner_note(&self) -> Result<Option<String>> {
        self.call(blocking::Job::owner_note).await
    }

    /// Returns the address of the job's outputs, to fetch them or to give them to another job.
    #[must_use]
    pub fn outputs(&self) -> Source {
        self.0.outputs()
    }

    async fn call<T: Send + 'static>(
        &self,
        work: impl FnOnce(&blocking::Job) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let job = self.0.clone();
        unblock(move || work(&job)).await
    }
}

/// # Waiting
impl Job {
    /// Waits until the job has ended, in any way. Thousands of waits share one thread.
    ///
    /// It fails with [`Unsuccessful`](crate::ErrorKind::Unsuccessful) if the job cannot start, because
    /// one that it needs has failed or was cancelled.
    pub async fn wait(&self) -> Result<JobStatus> {
        loop {
            match self.call(blocking::Job::look).await? {
                Look::Ended(status) => return Ok(*status),
                Look::Open { ending, pause } => {
                    _ = tokio::time::timeout(pause, ending.wait()).await
                }
            }
        }
    }

    /// Works like [`Job::wait`], but returns `None` if the job has not ended in time.
    pub async fn wait_timeout(&self, timeout: Duration) -> Result<Option<JobStatus>> {
        match tokio::time::timeout(timeout, self.wait()).await {
            Ok(ended) => ended.map(Some),
            Err(_) => Ok(Some(self.status().await?).filter(|it| it.state.is_final())),
        }
    }

    /// Returns true if the job waits for other jobs. Fails if one of them has failed or was cancelled.
    pub async fn check_dependencies(&self) -> Result<bool> {
        self.call(blocking::Job::check_dependencies).await
    }

    /// Waits until the job has ended. Unless all its tasks are done, it fails with
    /// [`Unsuccessful`](crate::ErrorKind::Unsuccessful), and says how many failed, why and where.
    pub async fn wait_for_success(&self) -> Result<JobStatus> {
        let status = self.wait().await?;
        self.call(|it| it.judge(status)).await
    }
}

/// # Results and logs
impl Job {
    /// Returns the result of each task once, as soon as it is recorded. Failed and cancelled tasks
    /// have results too. A task without any output may take two seconds longer to appear.
    pub fn results(&self) -> Feed<TaskResult> {
        self.0.results().0
    }

    /// Works like [`Job::results`], in the order of the tasks.
    pub fn results_in_order(&self) -> Feed<TaskResult> {
        self.0.results_in_order().0
    }

    /// Returns the result of one task, or `None` if it has not ended.
    pub async fn result(&self, task: u64) -> Result<Option<TaskResult>> {
        self.call(move |it| it.result(task)).await
    }

    /// Returns the output of one task while it runs, from its first byte to its end. It waits for a
    /// task that has not started.
    pub fn logs(&self, task: u64) -> Feed<Log> {
        self.0.logs(task).0
    }
}

/// # Control
///
/// Each change returns the job's new status.
impl Job {
    /// Stops the running tasks, and starts no others. The results so far stay.
    pub async fn cancel(&self) -> Result<JobStatus> {
        self.call(blocking::Job::cancel).await
    }

    /// Cancels some tasks, and lets the others go on. Those that have ended keep their outcomes.
    pub async fn cancel_tasks(
        &self,
        tasks: impl IntoIterator<Item = Range<u64>>,
    ) -> Result<JobStatus> {
        let tasks: Vec<_> = tasks.into_iter().collect();
        self.call(|it| it.cancel_tasks(tasks)).await
    }

    /// Starts no more tasks until the job is released. Running tasks go on.
    pub async fn hold(&self) -> Result<JobStatus> {
        self.call(blocking::Job::hold).await
    }

    /// Lets a job start that is held, or that waits for others.
    pub async fn release(&self) -> Result<JobStatus> {
        self.call(blocking::Job::release).await
    }

    /// Changes the job's priority. Jobs with a higher one start first.
    pub async fn set_priority(&self, priority: i32) -> Result<JobStatus> {
        self.call(move |it| it.set_priority(priority)).await
    }

    /// Changes the time limit of each attempt. For running tasks it counts from their start.
    pub async fn set_time_limit(&self, limit: std::time::Duration) -> Result<JobStatus> {
        self.call(move |it| it.set_time_limit(limit)).await
    }

    /// Stops those of these tasks that run, and queues them again; see [`blocking::Job::requeue`].
    pub async fn requeue(&self, tasks: impl IntoIterator<Item = Range<u64>>) -> Result<usize> {
        let tasks: Vec<_> = tasks.into_iter().collect();
        self.call(|it| it.requeue(tasks)).await
    }

    /// Removes one job that has ended, with its results; see [`blocking::Job::forget`] for retries.
    pub async fn forget(&self) -> Result<JobStatus> {
        self.call(blocking::Job::forget).await
    }

    /// Submits a new job that runs some tasks again. Returns `None` if there are
    /// no such tasks. Jobs that wait for this one go on when all its tasks are done.
    pub async fn retry(&self, retry: &Retry) -> Result<Option<Job>> {
        let retry = retry.clone();
        Ok(self.call(move |it| it.retry(&retry)).await?.map(Job))
    }
}

/// # Inspection
impl Job {
    /// Returns the job's state and its counts of tasks.
    pub async fn status(&self) -> Result<JobStatus> {
        self.call(blocking::Job::status).await
    }

    /// Returns what its user must know although tasks are done, such as outputs that were not found.
    pub async fn notices(&self) -> Result<Vec<String>> {
        self.call(blocking::Job::notices).await
    }

    /// Lists the tasks as runs of equal outcome: all, or those in one state. The masters count
    /// running tasks as queued; see [`Job::running`].
    pub async fn tasks(&self, state: Option<TaskState>) -> Result<Vec<TaskRun>> {
        self.call(move |it| it.tasks(state)).await
    }

    /// Lists up to `limit` runs from a task on. Returns the task at which the list continues.
    pub async fn tasks_from(
        &self,
        first_task: u64,
        state: Option<TaskState>,
        limit: usize,
    ) -> Result<(Vec<TaskRun>, Option<u64>)> {
        self.call(move |it| it.tasks_from(first_task, state, limit)).await
    }

    /// Returns the job's program and requests. After retries, they are those of the newest.
    pub async fn description(&self) -> Result<Description> {
        self.call(blocking::Job::description).await
    }

    /// Returns the facts about one task.
    pub async fn task(&self, task: u64) -> Result<Task> {
        self.call(move |it| it.task(task)).await
    }

    /// Returns the end of a task's output, also while it runs, or that of an earlier attempt.
    pub async fn tail(&self, task: u64, stream: Stream, attempt: Option<u32>) -> Result<Tail> {
        self.call(move |it| it.tail(task, stream, attempt)).await
    }

    /// Counts the outcomes of a range of tasks, in cells.
    pub async fn map(&self, tasks: Range<u64>) -> Result<TaskMap> {
        self.call(move |it| it.map(tasks)).await
    }

    /// Groups the failed tasks, the largest group first.
    pub async fn failures(&self) -> Result<Vec<FailureGroup>> {
        self.call(blocking::Job::failures).await
    }

    /// Asks all workers for the job's running tasks.
    pub async fn running(&self) -> Result<RunningTasks> {
        self.call(blocking::Job::running).await
    }

    /// Says why the job, or one task, is in its state, and what to do.
    pub async fn explain(&self, task: Option<u64>) -> Result<Explanation> {
        self.call(move |it| it.explain(task)).await
    }

    /// Groups the failures of the job, compares its use of resources with its requests, and gives
    /// advice. Of a very large job it reads a sample; see [`Job::full_report`].
    pub async fn report(&self) -> Result<crate::view::Report> {
        self.call(|it| it.report()).await
    }

    /// Reports on the job, from the accounting of all its tasks.
    pub async fn full_report(&self) -> Result<crate::view::Report> {
        self.call(blocking::Job::full_report).await
    }

    /// Passes the accounting of each finished task to `each`, in order and on another thread.
    pub async fn accounting_with(
        &self,
        each: impl FnMut(TaskUsage) -> Result<()> + Send + 'static,
    ) -> Result<UsageSummary> {
        self.call(move |it| it.accounting_with(each)).await
    }

    /// Returns the time and memory of each finished task. For millions of tasks, see
    /// [`Job::accounting_with`].
    pub async fn accounting(&self) -> Result<Accounting> {
        self.call(blocking::Job::accounting).await
    }

    /// Writes a table with each task's row, state, time, memory and standard output, in the order of the
    /// tasks and on another thread. Returns remarks for people.
    pub async fn write_table(
        &self,
        format: TableFormat,
        to: impl std::io::Write + Send + 'static,
    ) -> Result<Vec<String>> {
        self.call(move |it| it.write_table(format, to)).await
    }

    /// Fetches outputs of the done tasks to paths such as `results/{sample}.bam`, as far as those lack
    /// them; see [`blocking::Job::lay_out`]. Returns remarks for people.
    pub async fn lay_out(&self, layouts: &[Layout], overwrites: bool) -> Result<Vec<String>> {
        let layouts = layouts.to_vec();
        self.call(move |it| it.lay_out(&layouts, overwrites)).await
    }

    /// Lists up to `limit` tasks from `first_task` on whose rows contain all words of `text`. Returns the
    /// task at which the search continues.
    pub async fn find_tasks(
        &self,
        text: &str,
        first_task: u64,
        limit: usize,
    ) -> Result<(Vec<FoundTask>, Option<u64>)> {
        let text = text.to_owned();
        self.call(move |it| it.find_tasks(&text, first_task, limit)).await
    }

    /// Returns this job, those that it needs and those that need it, the oldest first.
    pub async fn flow(&self) -> Result<Vec<FlowJob>> {
        self.call(blocking::Job::flow).await
    }

    /// Returns the number and size of the outputs of each task that has any.
    pub async fn output_sizes(&self) -> Result<Vec<OutputSize>> {
        self.call(blocking::Job::output_sizes).await
    }
}
