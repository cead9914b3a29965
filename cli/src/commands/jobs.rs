//! The basic job commands: `wait`, `status`, `tasks`, `jobs` and `cancel`.

use client::logic::answers::{JobSummary, OutcomeRun};
use client::logic::jobs::JobSelector;
use client::{Client, JobRetention};
use node::clock::time_of_day;
use proto::ids::{JobId, LogIndex};
use proto::status::{Cause, JobState, TaskState};
use proto::time::Duration;
use serde::Serialize;

use super::connect::{OrFail, connect};
use super::failed_workers::FailedWorkers;
use super::progress;
use super::roster::listed;
use crate::failure::Failure;
use crate::flags::{Cancel, Jobs, OneJob, Status, Tasks};
use crate::output::human::Table;
use crate::output::style::Stream;
use crate::output::{self, json, style};
use crate::quantity;

/// The number of jobs or outcome runs fetched per request.
const PAGE: u32 = 1_000;

/// The number of jobs that are listed by default.
const LISTED_JOBS: u32 = 100;

/// The displayed state of a held job.
const HELD: &str = "held";

/// The displayed state of a job that waits for other jobs.
const WAITING: &str = "waiting";

/// Parses a job argument from the command line.
pub(crate) fn selector(text: &str) -> JobSelector {
    match text.parse() {
        Ok(job) => JobSelector::Id(job),
        Err(_) => JobSelector::Text(text.to_owned()),
    }
}

/// Runs `remuda wait`.
pub(crate) fn wait(flags: &OneJob) -> Result<(), Failure> {
    super::waiting::wait_for(&connect(&flags.cluster_args)?, &[selector(&flags.job)])
}

/// Describes how long a job's results are kept.
pub(super) fn kept_text(kept: JobRetention) -> String {
    match kept {
        JobRetention::UntilRemoved => "until you remove it (remuda forget)".to_owned(),
        JobRetention::For(span) => format!("until {}", quantity::date(time_of_day() + span)),
    }
}

/// The JSON form of a job.
#[derive(Debug, Serialize)]
struct JobJson {
    pub(super) job: String,
    name: String,
    state: &'static str,
    tasks: u64,
    done: u64,
    failed: u64,
    running: u64,
    lost_attempts: u64,
    crashed_attempts: u64,
    priority: i32,
    held: bool,
    owner: String,
    /// The job whose tasks this one retries, or `None` if it is not a retry.
    retry_of: Option<String>,
    /// The time since submission, excluding periods without a leader.
    age_seconds: f64,
    /// The lowest nonzero exit code of a failed task, or 0 if no task failed.
    exit_code: i32,
    /// The time from submission to the last outcome, or `None` until the job has finished.
    seconds: Option<f64>,
    segments: u64,
}

impl From<&JobSummary> for JobJson {
    fn from(job: &JobSummary) -> JobJson {
        let seconds = |finished: Duration| (finished - job.submitted).as_secs_f64();
        JobJson {
            job: job.job.to_string(),
            name: job.name.clone(),
            state: job.state.name(),
            tasks: job.task_count,
            done: job.done_count,
            failed: job.failed_count,
            running: job.running_count,
            lost_attempts: job.lost_attempts,
            crashed_attempts: job.crashed_attempts,
            priority: job.priority,
            held: job.is_held,
            owner: job.owner.clone(),
            retry_of: job.retry_of.map(|other| other.to_string()),
            age_seconds: job.age.as_secs_f64(),
            exit_code: job.exit_code,
            seconds: job.finished.map(seconds),
            segments: job.segment_count,
        }
    }
}

/// Runs `remuda status`.
pub(crate) fn status(flags: &Status) -> Result<(), Failure> {
    let client = connect(&flags.listing.cluster_args)?;
    let job = client.status(selector(&flags.job)).or_fail()?;
    let kept = client.kept(&job).or_fail()?;
    let after = awaited(&client, &job)?;
    if flags.listing.json {
        let kept_seconds =
            if let Some(JobRetention::For(span)) = kept { Some(span.as_secs_f64()) } else { None };
        return json::print(&JobWithRetention { job: JobJson::from(&job), after, kept_seconds });
    }
    show_waiting(&job, &after)?;
    kept.map_or(Ok(()), |kept| output::print(&format!("{:8} {}\n", "kept", kept_text(kept))))
}

/// The JSON output of `remuda status`.
#[derive(Debug, Serialize)]
struct JobWithRetention {
    #[serde(flatten)]
    pub(super) job: JobJson,
    /// The jobs that this job still waits for.
    after: Vec<String>,
    /// The remaining retention time, if it is limited.
    #[serde(skip_serializing_if = "Option::is_none")]
    kept_seconds: Option<f64>,
}

/// Runs `remuda cancel`.
pub(crate) fn cancel(flags: &Cancel) -> Result<(), Failure> {
    let client = connect(&flags.listing.cluster_args)?;
    let cancel = |text: &String| {
        let job = one(&client, &selector(text))?;
        show(&client.cancel(job).or_fail()?, flags.listing.json)
    };
    // Cancel the other jobs even if one is unknown.
    let mut failures: Vec<Failure> =
        flags.jobs.iter().filter_map(|job| cancel(job).err()).collect();
    let last = failures.pop();
    for failure in &failures {
        failure.report();
    }
    last.map_or(Ok(()), Err)
}

/// Returns the UUIDs of the jobs that `job` still waits for.
pub(super) fn awaited(client: &Client, job: &JobSummary) -> Result<Vec<String>, Failure> {
    let jobs = if job.state == JobState::Queued { vec![job.job] } else { Vec::new() };
    Ok(client.awaited(&jobs).or_fail()?.iter().map(|it| it.job.to_string()).collect())
}

/// Returns the state to display. A job is shown as running only while one of its tasks runs,
/// whereas the masters report `running` from its first outcome to its end.
pub(super) fn seen_state(job: &JobSummary) -> &'static str {
    match job.state {
        _ if job.is_held => HELD,
        state if state.is_final() => state.name(),
        _ if job.running_count > 0 => JobState::Running.name(),
        _ => JobState::Queued.name(),
    }
}

fn paint_state(state: &str) -> String {
    Stream::Output.paint(style::state(state), state)
}

/// Prints one job.
pub(super) fn show(job: &JobSummary, as_json: bool) -> Result<(), Failure> {
    if as_json { json::print(&JobJson::from(job)) } else { show_waiting(job, &[]) }
}

/// Prints one job as text, with the jobs that it waits for.
pub(super) fn show_waiting(job: &JobSummary, after: &[String]) -> Result<(), Failure> {
    let shown = JobJson::from(job);
    let mut lines = vec![
        ("job", shown.job),
        ("name", if shown.name.is_empty() { "-".to_owned() } else { shown.name }),
        ("owner", if shown.owner.is_empty() { "-".to_owned() } else { shown.owner }),
        ("age", quantity::span(job.age)),
        (
            "state",
            paint_state(if after.is_empty() || job.is_held { seen_state(job) } else { WAITING }),
        ),
        ("tasks", shown.tasks.to_string()),
        ("done", shown.done.to_string()),
        ("failed", shown.failed.to_string()),
        ("running", shown.running.to_string()),
        ("lost", format!("{} attempts", shown.lost_attempts)),
        ("crashed", format!("{} attempts", shown.crashed_attempts)),
        ("priority", shown.priority.to_string()),
    ];
    lines.extend(after.iter().map(|job| ("after", job.clone())));
    if let Some(other) = &shown.retry_of {
        let tasks = if shown.tasks == 1 { "task" } else { "tasks" };
        lines.push(("retry", format!("retries {} {tasks} of {other}", shown.tasks)));
    }
    if let Some(seconds) = shown.seconds {
        lines.push(("time", format!("{seconds:.3} s")));
    }
    let text = lines.iter().map(|(name, value)| format!("{name:8} {value}").trim_end().to_owned());
    output::print(&(text.collect::<Vec<_>>().join("\n") + "\n"))
}

/// Runs `remuda jobs`.
pub(crate) fn list(flags: &Jobs) -> Result<(), Failure> {
    let client = connect(&flags.listing.cluster_args)?;
    let limit = flags.limit.unwrap_or(if flags.unfinished { u32::MAX } else { LISTED_JOBS });
    let (mut jobs, mut before): (Vec<JobSummary>, _) = (Vec::new(), Some(LogIndex(0)));
    // One job more than the limit shows that the list is cut.
    let page_size = if flags.unfinished { PAGE } else { limit.saturating_add(1).min(PAGE) };
    while let Some(index) = before.filter(|_| jobs.len() <= limit as usize) {
        let page = client.jobs(index, page_size).or_fail()?;
        before = page.next.filter(|_| !page.items.is_empty());
        jobs.extend(page.items.into_iter().filter(|it| !(flags.unfinished && it.state.is_final())));
    }
    if jobs.len() > limit as usize {
        jobs.truncate(limit as usize);
        output::note(&format!(
            "only the newest {limit} jobs are listed; see --limit and --unfinished"
        ));
    }
    if flags.listing.json {
        return json::print(&jobs.iter().map(JobJson::from).collect::<Vec<_>>());
    }
    let mut table =
        Table::new(&["job", "name", "owner", "age", "state", "tasks", "done", "failed", "running"]);
    let queued =
        jobs.iter().filter(|it| it.state == JobState::Queued && !it.is_held).map(|it| it.job);
    let awaited = client.awaited(&queued.collect::<Vec<JobId>>()).or_fail()?;
    let waiting: std::collections::BTreeSet<JobId> = awaited.iter().map(|it| it.by).collect();
    for job in &jobs {
        let it = JobJson::from(job);
        let counts = [it.tasks, it.done, it.failed, it.running].map(|count| count.to_string());
        let state = if waiting.contains(&job.job) { WAITING } else { seen_state(job) }.to_owned();
        let age = quantity::span(job.age);
        table.row([vec![it.job, it.name, it.owner, age, state], counts.to_vec()].concat());
    }
    output::print(&table.render())
}

/// The JSON form of consecutive tasks with the same outcome.
#[derive(Debug, Serialize)]
struct TaskRunJson {
    first_task: u64,
    task_count: u64,
    state: &'static str,
    exit_code: i32,
    /// The number of attempts before the one with the outcome, or of all attempts if there is no
    /// outcome.
    earlier_attempts: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    cause: Option<&'static str>,
    /// The names of the workers on which failed tasks ended, as far as they are known.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    failed_on: Vec<String>,
    /// The first few of `failed_on`.
    #[serde(skip)]
    failed_on_text: String,
}

/// Calls `each` with the outcomes of a job's tasks, in task order.
pub(crate) fn outcomes(
    client: &Client,
    job: &JobSelector,
    mut each: impl FnMut(OutcomeRun) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let job = match job {
        JobSelector::Id(job) => *job,
        text @ JobSelector::Text(_) => client.status(text.clone()).or_fail()?.job,
    };
    let mut first = Some(0);
    while let Some(from) = first {
        let page = client.outcomes(job, from, PAGE).or_fail()?;
        page.items.into_iter().try_for_each(&mut each)?;
        first = page.next;
    }
    Ok(())
}

/// Runs `remuda tasks`.
pub(crate) fn tasks(flags: &Tasks) -> Result<(), Failure> {
    let client = connect(&flags.listing.cluster_args)?;
    let job = client.status(selector(&flags.job)).or_fail()?;
    let this = JobSelector::Id(job.job);
    // The masters do not know which dispatched tasks are running.
    if flags.running || flags.state.as_deref() == Some(TaskState::Running.name()) {
        return progress::list_running(&client, this, flags.listing.json);
    }
    let state = flags.state.as_deref().or(flags.failed.then_some(TaskState::Failed.name()));
    let wanted = |seen: TaskState| state.is_none_or(|it| it == seen.name());
    let mut failed = wanted(TaskState::Failed).then(|| FailedWorkers::of(&client, &job)).flatten();
    let mut shown = Vec::new();
    outcomes(&client, &this, |run| {
        if wanted(run.state) {
            let places = failed.as_mut().filter(|_| run.state == TaskState::Failed).map(|it| {
                let workers = it.of_tasks(run.tasks.clone());
                (
                    workers.iter().map(|node| it.roster.name(*node)).collect(),
                    listed(&it.roster, workers),
                )
            });
            let (failed_on, failed_on_text) = places.unwrap_or_default();
            shown.push(TaskRunJson {
                failed_on,
                failed_on_text,
                first_task: run.tasks.start,
                task_count: run.tasks.end - run.tasks.start,
                state: run.state.name(),
                exit_code: run.exit_code,
                earlier_attempts: run.earlier_attempts,
                cause: Some(run.cause).filter(|it| *it != Cause::None).map(Cause::name),
            });
        }
        Ok(())
    })?;
    if flags.listing.json {
        return json::print(&shown);
    }
    let head = ["tasks", "count", "state", "exit code", "attempts", "cause", "failed on"];
    let columns = head.len() - usize::from(shown.iter().all(|it| it.failed_on.is_empty()));
    let mut table = Table::new(&head[..columns]);
    for run in shown {
        let has_ended = [TaskState::Done, TaskState::Failed].map(TaskState::name);
        let (exit_code, attempts) = match has_ended.contains(&run.state) {
            true => (run.exit_code.to_string(), run.earlier_attempts.saturating_add(1)),
            false => (String::new(), run.earlier_attempts),
        };
        let tasks = match run.task_count {
            1 => run.first_task.to_string(),
            count => format!("{}-{}", run.first_task, run.first_task + count - 1),
        };
        let cells = [
            tasks,
            run.task_count.to_string(),
            run.state.to_owned(),
            exit_code,
            if attempts == 0 { String::new() } else { attempts.to_string() },
            run.cause.unwrap_or_default().to_owned(),
            run.failed_on_text,
        ];
        table.row(cells[..columns].to_vec());
    }
    output::print(&table.render())?;
    if wanted(TaskState::Queued) && job.running_count > 0 {
        let count = job.running_count;
        output::note(&format!(
            "{count} of the queued tasks are running now: remuda tasks {} --running",
            flags.job
        ));
    }
    Ok(())
}

/// Resolves a selector to a job UUID.
pub(super) fn one(client: &Client, job: &JobSelector) -> Result<JobId, Failure> {
    match job {
        JobSelector::Id(job) => Ok(*job),
        text @ JobSelector::Text(_) => Ok(client.status(text.clone()).or_fail()?.job),
    }
}
