//! Waits for a job, and explains why it did not succeed.

use std::collections::BTreeMap;
use std::time::Duration;

use client::logic::answers::{JobSummary, OutcomeRange};
use client::{Awaited, Client, Part};
use node::clock::Clock;
use proto::description::{Program, Runtime, Start};
use proto::ids::JobId;
use proto::status::{Cause, JobState, TaskState};

use super::job::Job;
use crate::background::endings::Ending;
use crate::background::threads::{block_on, elapsed};
use crate::error::{Error, ErrorKind, Result};
use crate::view::{self, FailedWorkers, JobStatus, Outcomes, failure_text};

/// The interval between checks of the jobs that a job waits for.
const AWAITED_INTERVAL: Duration = Duration::from_secs(1);

/// The interval between checks of other jobs, which only guards against a missed ending.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);

/// The number of ranges of failed tasks that an error message is based on.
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
        let awaited = self.awaited_deeply()?;
        let Some(stuck) = awaited.iter().find(|it| it.state.is_final()) else {
            return Ok(!awaited.is_empty());
        };
        let other = self.cluster.job_with_id(stuck.job.to_uuid()).whole_job()?;
        let whole = other.whole()?;
        // The client of a retry may have died before it could do this.
        client.name_stored_tasks(&whole)?;
        if !self.awaited_deeply()?.contains(stuck) {
            return Ok(true);
        }
        let stuck = whole.summary();
        let missing = stuck.task_count - stuck.done_count;
        let all = stuck.task_count;
        let how = if stuck.state == JobState::Failed { "failed" } else { "was cancelled" };
        let [own, other] = [self, &other].map(Job::label);
        let text =
            format!("job {own} waits for job {other}, which {how}: {missing} of {all} tasks");
        Err(Error::new(ErrorKind::Unsuccessful, text).with_hint(format!(
            "remuda retry {other} {}: then it goes on by itself; or remuda release {own}, or remuda cancel {own}",
            retry_flags(&stuck)
        )))
    }

    fn awaited_deeply(&self) -> Result<Vec<Awaited>> {
        let whole = self.whole()?;
        let of_parts = whole.open_parts().map(|part| self.client().awaited_deeply(part.id()));
        Ok(of_parts.collect::<Result<Vec<_>, _>>()?.concat())
    }

    pub(crate) fn look(&self) -> Result<Look> {
        let whole = self.whole()?;
        let status = self.status_of(&whole)?;
        if status.state.is_final() {
            return Ok(Look::Ended(Box::new(status)));
        }
        let is_waiting = status.is_waiting && self.check_dependencies()?;
        let open = whole.open_parts().next().map_or(self.id, Part::id);
        let pause =
            if is_waiting || whole.has_retries() { AWAITED_INTERVAL } else { IDLE_INTERVAL };
        Ok(Look::Open { ending: self.cluster.ending(open)?, pause })
    }

    /// Returns the status of a job that has ended, or the error that says why it is not done.
    pub(crate) fn judge(&self, status: JobStatus) -> Result<JobStatus> {
        let JobStatus { job, state, done, tasks, .. } = status;
        match state {
            view::JobState::Done => Ok(status),
            view::JobState::Failed => Err(failure(self, &self.whole()?)),
            _ => {
                let text = format!("job {job} is {state}: {done} of {tasks} tasks are done");
                let name = self.whole_job()?.label();
                let flags = retry_flags(&self.summary()?);
                Err(Error::new(ErrorKind::Unsuccessful, text)
                    .with_hint(format!("run the others: remuda retry {name} {flags}")))
            }
        }
    }
}

fn failure(handle: &Job, whole: &client::WholeJob) -> Error {
    let client = handle.client();
    let job = &whole.summary();
    let JobSummary { job: id, task_count, done_count, failed_count, .. } = *job;
    // The details are optional, so ignore errors while fetching them.
    let ranges = Outcomes::of_whole(client, whole, 0..task_count).map_while(Result::ok);
    let ranges: Vec<_> =
        ranges.filter(|range| range.state == TaskState::Failed).take(EXAMPLES).collect();
    let has = |cause| ranges.iter().any(|range| range.cause == cause);
    let change = [(Cause::MemoryLimit, " --mem MORE"), (Cause::TimeLimit, " --time-limit LONGER")];
    let change: String = change.iter().filter(|it| has(it.0)).map(|it| it.1).collect();
    let name = handle.label();
    let first = ranges.first().map_or(0, |range| range.tasks.start);
    let mut hint = format!(
        "see what they printed: remuda logs {name}/{first}\n      see which failed: remuda tasks {name} --failed\n      run them again: remuda retry {} {}{change}",
        handle.whole_job().map_or_else(|_| name.clone(), |it| it.label()),
        retry_flags(job)
    );
    if done_count == 0
        && job.retry_of.is_none()
        && change.is_empty()
        && was_sent_alone(client, whole.newest().id())
    {
        hint += "\n      the program was sent alone; if it needs the files next to it, submit with --workdir .";
    }
    let place = FailedWorkers::of(client, whole).and_then(|mut failed| {
        let names: Vec<_> =
            ranges.iter().flat_map(|it| failed.of_tasks(it.tasks.clone())).collect();
        (!names.is_empty()).then(|| format!(" on {}", node::text::first_few(names)))
    });
    let reasons = commonest_reasons(&ranges);
    let place = place.unwrap_or_default();
    let text = format!("job {id} failed: {failed_count} of {task_count} tasks ({reasons}){place}");
    Error::new(ErrorKind::Unsuccessful, text).with_hint(hint)
}

fn commonest_reasons(ranges: &[OutcomeRange]) -> String {
    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    for range in ranges {
        let reason = failure_text(range.exit_code, view::Cause::of(range.cause));
        *counts.entry(reason).or_default() += range.tasks.end - range.tasks.start;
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

fn was_sent_alone(client: &Client, job: JobId) -> bool {
    client.describe_fully(job).is_ok_and(|(full, _)| {
        let is_sent = matches!(
            full.description.runtime,
            Runtime::Command { program: Program::File(_) | Program::Inline, .. }
        );
        is_sent && full.options().start == Start::Scratch
    })
}
