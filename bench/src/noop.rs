//! Measures tasks per second for a large job of no-op tasks, from submission until the client knows
//! every outcome.

use client::Client;
use client::logic::answers::{JobSummary, OutcomeRange};
use client::logic::jobs::{JobSelector, Submission};
use node::clock::Clock;
use proto::description::{JobDescription, Noop, Runtime};
use proto::ids::{JobId, TaskIndex};
use proto::status::{JobState, TaskState};
use proto::time::Duration;
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};

use super::accounting;
use super::cluster::BenchCluster;
use super::report::{Line, Printer, quantile};
use crate::flags::Bench;

/// One task in a thousand fails, with one of three exit codes. The failing tasks are unpredictable.
const FAILED_PER_MILLION: u32 = 1_000;

/// The default number of tasks per job.
const TASKS: u64 = 1_000_000;

/// The size of the warm-up job, which brings connections and grants into their steady state.
const WARM_UP_TASKS: u64 = 10_000;

/// Runs the measurement.
pub(super) fn run(cluster: &BenchCluster, flags: &Bench, printer: Printer) -> Result<(), Failure> {
    let task_count = flags.tasks.unwrap_or(TASKS);
    warm_up(cluster)?;
    let mut times = Vec::new();
    for _ in 0..flags.repeat {
        times.push(job(cluster, task_count)?);
    }
    times.sort_unstable();
    let median = quantile(&times, 0.5).ok_or_else(|| Failure::usage("--repeat 0"))?;
    let rate = task_count as f64 / median.as_secs_f64();
    printer.line(&Line::new("noop", "tasks_per_s", rate, "tasks/s"))
}

/// Runs a job that is not measured.
pub(super) fn warm_up(cluster: &BenchCluster) -> Result<(), Failure> {
    job(cluster, WARM_UP_TASKS).map(|_| ())
}

/// Returns a new random job UUID.
pub(super) fn new_job() -> Result<JobId, Failure> {
    Ok(JobId::from_random(node::random::bits().context(|| "draw a job UUID".into())?))
}

/// The result of running a job.
pub(super) struct Ran {
    /// The masters' summary of the job.
    pub(super) ended: JobSummary,
    /// The outcomes of its tasks, as ranges.
    pub(super) ranges: Vec<OutcomeRange>,
    /// The time from submission until the client knew all outcomes.
    pub(super) time: Duration,
}

/// Runs one job under the given new UUID and fetches its outcomes.
pub(super) fn timed_job(
    client: &Client,
    job: JobId,
    description: &JobDescription,
    task_count: u64,
) -> Result<Ran, Failure> {
    let submission =
        Submission::new(job, description, task_count, Vec::new()).context(|| "submit".into())?;
    let clock = Clock::start();
    let begin = clock.now();
    client.submit(submission).or_fail()?;
    let ended = client.wait(JobSelector::Id(job)).or_fail()?;
    let mut ranges = Vec::new();
    let mut next = Some(0);
    while let Some(first) = next {
        let page = client.outcomes(job, first, 1_000).or_fail()?;
        ranges.extend(page.items);
        next = page.next;
    }
    Ok(Ran { ended, ranges, time: clock.now().since(begin) })
}

/// Runs one job, checks every outcome and a sample of the accounting, and returns the job's time.
pub(super) fn job(cluster: &BenchCluster, task_count: u64) -> Result<Duration, Failure> {
    let client = cluster.client();
    let job = new_job()?;
    let seed = job.0 as u64;
    let noop = Noop { seed, failed_per_million: FAILED_PER_MILLION, ..Noop::default() };
    let description = JobDescription::new(Runtime::Noop(noop));
    let Ran { ended, ranges, time } = timed_job(client, job, &description, task_count)?;
    let mut next = 0;
    let mut failed_count = 0;
    for range in ranges {
        if range.tasks.start != next {
            return Err(Failure::failed(format!("no outcome of task {next}")));
        }
        next = range.tasks.end;
        for task in range.tasks {
            let expected = noop.outcome(TaskIndex(task)).exit_code;
            let state = if expected == 0 { TaskState::Done } else { TaskState::Failed };
            failed_count += u64::from(expected != 0);
            if (range.state, range.exit_code) != (state, expected) {
                let found = (range.state, range.exit_code);
                return Err(Failure::failed(format!(
                    "task {task} is {} with exit code {}, expected {state} with {expected}",
                    found.0, found.1
                )));
            }
        }
    }
    let state = if failed_count == 0 { JobState::Done } else { JobState::Failed };
    if next != task_count || ended.failed_count != failed_count || ended.state != state {
        return Err(Failure::failed(format!(
            "the job is {} with {next} of {task_count} outcomes and {} failures, expected \
             {failed_count}",
            ended.state, ended.failed_count
        )));
    }
    accounting::check(client, job, &noop, task_count)?;
    Ok(time)
}
