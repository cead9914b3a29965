//! Reads the results of a job as its tasks end, and the output of a running task.

use client::logic::answers::OutcomeRange;
use client::logic::live::OutputEvent;
use client::{ClientError, FollowEvent, Results};
use proto::ids::TaskIndex;
use proto::segment::Output;
use proto::status::OutputKind;
use proto::time::Duration;

use super::cluster::Cluster;
use super::feed::Feed;
use super::job::Job;
use crate::background::feed::Outlet;
use crate::command::Command;
use crate::error::Result;
use crate::results::{Log, TaskResult};
use crate::view::{Cause, Entry, Outcomes, Rows, TaskState};

/// The longest wait for results before a reader checks that it is wanted, and not stuck.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Order {
    OfEnding,
    OfTasks,
}

/// # Running
impl Cluster {
    /// Submits a job, waits until all its tasks are done, and returns their results in order.
    pub fn run(&self, command: &Command) -> Result<Vec<TaskResult>> {
        let job = self.submit(command)?;
        job.wait_for_success()?;
        job.checked_results()
    }
}

/// # Results and logs
impl Job {
    /// Returns the result of each task as soon as it is recorded.
    pub fn results(&self) -> Feed<TaskResult> {
        self.feed_of_results(Order::OfEnding)
    }

    /// Returns the results in the order of the tasks.
    pub fn results_in_order(&self) -> Feed<TaskResult> {
        self.feed_of_results(Order::OfTasks)
    }

    /// Returns the result of one task, or `None` if it has not ended.
    pub fn result(&self, task: u64) -> Result<Option<TaskResult>> {
        // The outcome comes first: it is never recorded before its outputs.
        let (part, position) = self.whole()?.locate(task);
        let range = Outcomes::of_task(self.client(), part, position)?;
        let outputs = match TaskState::of(range.state) {
            TaskState::Queued => return Ok(None),
            TaskState::Cancelled => Vec::new(),
            TaskState::Done | TaskState::Failed => self.client().task_outputs(part, position)?,
        };
        self.task_result(task, &self.rows()?, &range, outputs).map(Some)
    }

    /// Returns the output of one task while it runs, from its first byte to its end.
    pub fn logs(&self, task: u64) -> Feed<Log> {
        self.feed(move |job, outlet| {
            let whole = job.whole()?;
            if task >= whole.task_count() {
                return Err(ClientError::NoTask { job: job.id, task: TaskIndex(task) }.into());
            }
            let (part, position) = whole.locate(task);
            let mut follow = job.client().follow_task(part, position)?;
            while let Some(event) = follow.next_event_while(&|| outlet.is_open())? {
                outlet.send(match event {
                    FollowEvent::Shown(OutputEvent::Attempt { instead_of: None, .. }) => continue,
                    FollowEvent::Shown(OutputEvent::Attempt { .. }) => Log::Restarted,
                    FollowEvent::Shown(OutputEvent::Printed {
                        kind: OutputKind::Stdout,
                        content,
                    }) => Log::Stdout(content),
                    FollowEvent::Shown(OutputEvent::Printed { content, .. }) => {
                        Log::Stderr(content)
                    }
                    FollowEvent::Cut(_) => Log::Cut,
                    FollowEvent::Ended(ended) => Log::Ended(TaskState::of(ended.state)),
                });
            }
            Ok(())
        })
    }

    /// Reads all results of a job that has ended, and checks each.
    pub(crate) fn checked_results(&self) -> Result<Vec<TaskResult>> {
        let mut all = Vec::new();
        self.read_results(Order::OfTasks, &|| true, &mut |result| all.push(result))?;
        all.into_iter().map(TaskResult::check).collect()
    }

    fn feed_of_results(&self, order: Order) -> Feed<TaskResult> {
        self.feed(move |job, outlet| {
            job.read_results(order, &|| outlet.is_open(), &mut |result| _ = outlet.send(result))
        })
    }

    fn feed<T: Send + 'static>(
        &self,
        fill: impl FnOnce(&Job, &Outlet<T>) -> Result<()> + Send + 'static,
    ) -> Feed<T> {
        let job = self.clone();
        Feed(crate::Feed::start(move |outlet| {
            fill(&job.cluster.connect_again()?.job_with_id(job.id()), outlet)
        }))
    }

    fn read_results(
        &self,
        order: Order,
        is_wanted: &dyn Fn() -> bool,
        take: &mut dyn FnMut(TaskResult),
    ) -> Result<()> {
        let client = self.client();
        let whole = self.whole()?;
        let rows = self.rows()?;
        let parts = whole.parts();
        let in_order = order == Order::OfTasks;
        // In order, each part has a reader, and the next task says whose turn it is.
        let readers: Vec<Results> = parts.iter().map(|_| Results::default()).collect();
        let reader_of = |part: usize| &readers[if in_order { part } else { 0 }];
        let mut tasks = vec![Vec::new(); parts.len()];
        whole.portions(0..u64::MAX).into_iter().for_each(|it| tasks[it.part].push(it.tasks));
        (0..parts.len()).for_each(|at| reader_of(at).add(parts[at].id(), &tasks[at], in_order));
        let mut count = 0;
        let mut may_be_waiting = true;
        while count < whole.task_count() && is_wanted() {
            let reader = reader_of(whole.part_of(count));
            let Some(arrival) = reader.next(client, CHECK_INTERVAL).map_err(|it| it.1)? else {
                may_be_waiting = may_be_waiting && self.check_dependencies()?;
                continue;
            };
            let part =
                parts.iter().find(|it| it.id() == arrival.job).ok_or(ClientError::OtherAnswer)?;
            let mut outcomes = Outcomes::new(client, part.id(), arrival.tasks.clone());
            let mut written = arrival.outputs.into_iter().peekable();
            for task in arrival.tasks.take_while(|_| is_wanted()) {
                let outputs = written.next_if(|it| it.task_index == task).map(|it| it.outputs);
                take(self.task_result(
                    part.number(task),
                    &rows,
                    &outcomes.of(task)?,
                    outputs.unwrap_or_default(),
                )?);
                count += 1;
            }
        }
        Ok(())
    }

    fn task_result(
        &self,
        task: u64,
        rows: &Rows<'_>,
        range: &OutcomeRange,
        mut outputs: Vec<Output>,
    ) -> Result<TaskResult> {
        self.client().expand(&mut outputs)?;
        let state = TaskState::of(range.state);
        let mut result = TaskResult {
            task,
            index: rows.index(task),
            state,
            exit_code: matches!(state, TaskState::Done | TaskState::Failed)
                .then_some(range.exit_code),
            cause: Cause::of(range.cause),
            stdout: Vec::new(),
            stderr: Vec::new(),
            is_stdout_cut: false,
            is_stderr_cut: false,
            files: Vec::new(),
            outputs: self.outputs().join(task.to_string()),
        };
        for output in &outputs {
            let read = || match client::output_length(output) > client::MEMORY_LIMIT {
                true => self.client().read_output_piece(output, 0).map(|start| (start, true)),
                false => self.client().read_output(output).map(|bytes| (bytes, output.is_cut)),
            };
            match output.kind {
                OutputKind::Stdout => (result.stdout, result.is_stdout_cut) = read()?,
                OutputKind::Stderr => (result.stderr, result.is_stderr_cut) = read()?,
                _ => result.files.push(Entry::of_output(output)),
            }
        }
        Ok(result)
    }
}
