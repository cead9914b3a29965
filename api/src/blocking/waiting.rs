//! Waits for a job, and explains why it did not succeed.

use std::collections::BTreeMap;
use std::time::Duration;

use client::Client;
use client::logic::answers::{JobSummary, OutcomeRun};
use client::logic::jobs::JobSelector;
use node::clock::Clock;
use proto::description::{Program, Runtime, Start};
use proto::ids::JobId;
use proto::status::{Cause, JobState, TaskState};

use super::job::Job;
use crate::background::{block_on, elapsed};
use crate::endings::Ending;
use crate::error::{Error, ErrorKind, Result};
use crate::view::{self, FailedWorkers, JobStatus, Outcomes, failure_text};

/// The interval between checks of the jobs that a job waits for.
const AWAITED_INTERVAL: Duration = Duration::from_secs(1);

/// The interval between checks of other jobs, which only guards against a missed ending.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);

/// The number of runs of failed tasks that an error message is based on.
const EXAMPLES: usize = 100;

/// One step of a wait.
pub(crate) enum Look {
    Ended(Box<JobStatus>),
    /// Look again when `ending` is set, or after `pause`.
    Open {
        ending: Ending,
        pause: Duration,
    },
}

/// # Waiting
impl Job {
    /// Waits until the job has ended, in any way.
    pub fn wait(&self) -> Result<JobStatus> {
        loop {
            if let Some(status) = self.wait_timeout(IDLE_INTERVAL)? {
                return Ok(status);
            }
        }
    }

    /// Works like [`Job::wait`], but returns `None` if the job has not ended in time.
    pub fn wait_timeout(&self, timeout: Duration) -> Result<Option<JobStatus>> {
        let clock = Clock::start();
        loop {
            let (ending, pause) = match self.look()? {
                Look::Ended(status) => return Ok(Some(*status)),
                Look::Open { ending, pause } => (ending, pause),
            };
            let left = timeout.saturating_sub(elapsed(&clock));
            if block_on(ending.wait(), pause.min(left)).is_none() && left <= pause {
                return Ok(None);
            }
        }
    }

    /// Waits until the job has ended, and fails unless all its tasks are done.
    pub fn wait_for_success(&self) -> Result<JobStatus> {
        self.judge(self.wait()?)
    }

    /// Returns true if the job waits for other jobs. Fails if one of them has failed or was
    /// cancelled, because only a retry or a release would then end the wait.
    pub fn check_dependencies(&self) -> Result<bool> {
        let client = self.client();
        let awaited = client.awaited_deeply(self.id)?;
        let Some(stuck) = awaited.iter().find(|it| it.state.is_final()) else {
            return Ok(!awaited.is_empty());
        };
        let (job, stuck) = (self.summary()?, client.status(JobSelector::Id(stuck.job))?);
        let (missing, all) = (stuck.task_count - stuck.done_count, stuck.task_count);
        let how = if stuck.state == JobState::Failed { "failed" } else { "was cancelled" };
        let [own, other] = [&job, &stuck].map(|it| label(client, it));
        let text =
            format!("job {own} waits for job {other}, which {how}: {missing} of {all} tasks");
        Err(Error::new(ErrorKind::Unsuccessful, text).with_hint(format!(
            "remuda retry {other} {}: then it goes on by itself; or remuda release {own}, or remuda cancel {own}",
            retry_flags(&stuck)
        )))
    }

    pub(crate) fn look(&self) -> Result<Look> {
        let status = self.status()?;
        if status.state.is_final() {
            return Ok(Look::Ended(Box::new(status)));
        }
        let is_waiting = status.is_waiting && self.check_dependencies()?;
        let pause = if is_waiting { AWAITED_INTERVAL } else { IDLE_INTERVAL };
        Ok(Look::Open { ending: self.cluster.ending(self.id)?, pause })
    }

    /// Returns the status of a job that has ended, or the error that says why it is not done.
    pub(crate) fn judge(&self, status: JobStatus) -> Result<JobStatus> {
        let JobStatus { job, state, done, tasks, .. } = status;
        match state {
            view::JobState::Done => Ok(status),
            view::JobState::Failed => Err(failure(self.client(), &self.summary()?)),
            _ => {
                let text = format!("job {job} is {state}: {done} of {tasks} tasks are done");
                Err(Error::new(ErrorKind::Unsuccessful, text))
            }
        }
    }
}

fn failure(client: &Client, job: &JobSummary) -> Error {
    let JobSummary { job: id, task_count, done_count, failed_count, .. } = *job;
    // The details are optional, so ignore errors while fetching them.
    let runs = Outcomes::new(client, id, 0..task_count).map_while(Result::ok);
    let runs: Vec<_> = runs.filter(|run| run.state == TaskState::Failed).take(EXAMPLES).collect();
    let has = |cause| runs.iter().any(|run| run.cause == cause);
    let change = [(Cause::MemoryLimit, " --mem MORE"), (Cause::TimeLimit, " --time-limit LONGER")];
    let change: String = change.iter().filter(|it| has(it.0)).map(|it| it.1).collect();
    let (name, first) = (label(client, job), runs.first().map_or(0, |run| run.tasks.start));
    let mut hint = format!(
        "see what they printed: remuda logs {name}/{first}\n      see which failed: remuda tasks {name} --failed\n      run them again: remuda retry {name} {}{change}",
        retry_flags(job)
    );
    if done_count == 0 && change.is_empty() && was_sent_alone(client, id) {
        hint += "\n      the program was sent alone; if it needs the files next to it, submit with --workdir .";
    }
    let place = FailedWorkers::of(client, job).and_then(|mut failed| {
        let names: Vec<_> = runs.iter().flat_map(|it| failed.of_tasks(it.tasks.clone())).collect();
        (!names.is_empty()).then(|| format!(" on {}", node::text::first_few(names)))
    });
    let (reasons, place) = (commonest_reasons(&runs), place.unwrap_or_default());
    let text = format!("job {id} failed: {failed_count} of {task_count} tasks ({reasons}){place}");
    Error::new(ErrorKind::Unsuccessful, text).with_hint(hint)
}

fn commonest_reasons(runs: &[OutcomeRun]) -> String {
    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    for run in runs {
        let reason = failure_text(run.exit_code, view::Cause::of(run.cause));
        *counts.entry(reason).or_default() += run.tasks.end - run.tasks.start;
    }
    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let reasons = counts.iter().map(|it| it.0.as_str()).take(3);
    reasons.chain((counts.len() > 3).then_some("more")).collect::<Vec<_>>().join("; ")
}

/// Returns the flags of `remuda retry` that select every task that did not succeed.
fn retry_flags(job: &JobSummary) -> &'static str {
    match (job.failed_count, job.task_count - job.done_count - job.failed_count) {
        (_, 0) => "--failed",
        (0, _) => "--cancelled",
        _ => "--failed --cancelled",
    }
}

/// Returns the job's shell-quoted name if the name selects this job, otherwise its UUID.
fn label(client: &Client, job: &JobSummary) -> String {
    let is_meant =
        || client.status(JobSelector::Text(job.name.clone())).is_ok_and(|it| it.job == job.job);
    let is_usable = !job.name.is_empty() && !job.name.contains('/') && !job.name.starts_with('-');
    if is_usable && is_meant() { node::text::quoted(&job.name) } else { job.job.to_string() }
}

fn was_sent_alone(client: &Client, job: JobId) -> bool {
    client.describe_fully(job).is_ok_and(|(full, _)| {
        let is_sent = matches!(
            full.description.runtime,
            Runtime::Command { program: Program::File(_) | Program::Inline, .. }
        );
        is_sent && full.options().start == Start::Scratch
    })
}
