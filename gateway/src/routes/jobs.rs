//! The routes of jobs and their tasks.

use std::collections::BTreeMap;

use remuda::view::{
    Cause, FoundTask, JobSearch, JobState, JobStatus, Retried, Stream, TaskRun, TaskState,
};
use remuda::{FrontEnd, Limits, Retry, Uuid};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::inputs::{Nothing, WithOptions, page_size};
use crate::call::Call;
use crate::problem::{Code, Result};
use crate::route::{Pace, Route};

#[derive(Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct JobQuery {
    /// Only jobs in this state.
    state: Option<JobState>,
    /// Only jobs that have not ended.
    unfinished: Option<bool>,
    /// Only jobs of this owner.
    owner: Option<String>,
    /// Only jobs whose name contains this text.
    name: Option<String>,
    /// Give this many jobs, from the first, their `command`. Each costs two requests to the masters.
    commands: Option<u16>,
    /// The default is 100.
    #[schemars(range(min = 1, max = 1_000))]
    limit: Option<u32>,
    /// The position that the `Link` header of the previous page names.
    before: Option<u64>,
}

#[derive(Clone, Copy, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct TaskQuery {
    /// Only tasks in this state.
    state: Option<TaskState>,
    /// The first task.
    first: Option<u64>,
    /// The most runs. The default is 100. A page may have fewer although more follow.
    #[schemars(range(min = 1, max = 1_000))]
    limit: Option<u32>,
}

#[derive(Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RowQuery {
    /// Only tasks whose row contains all these words, in any case.
    search: Option<String>,
    /// The first task.
    first: Option<u64>,
    /// The default is 100. A page may have fewer although more follow.
    #[schemars(range(min = 1, max = 1_000))]
    limit: Option<u32>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct MapQuery {
    /// The first task.
    first: Option<u64>,
    /// The number of tasks. The default is all.
    tasks: Option<u64>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ReportQuery {
    /// Read on at full speed. Repeat the request until `usage.is_complete`.
    all: Option<bool>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ExplainQuery {
    /// One task. The default is the whole job.
    task: Option<u64>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct LogQuery {
    /// The default is `stdout`.
    stream: Option<Stream>,
    /// The number of an earlier attempt.
    attempt: Option<u32>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewPriority {
    priority: i32,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewRetry {
    /// The UUID of the new job. With it, the request is safe to repeat.
    job: Option<Uuid>,
    /// Also take the cancelled tasks.
    cancelled: Option<bool>,
    /// Only tasks that ended for this reason.
    cause: Option<Cause>,
    /// Only tasks with this exit code.
    exit_code: Option<i32>,
    /// Start from nothing, and not from checkpoints.
    fresh: Option<bool>,
    /// The name of the new job. The default is that of the old one.
    name: Option<String>,
    /// The text of a repaired script.
    script: Option<String>,
    /// A repaired program that the workers have, and its arguments. With `script`, only the arguments.
    command: Option<Vec<String>>,
    /// Variables to add or change.
    env: Option<BTreeMap<String, String>>,
}

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET /api/v1/jobs", "List jobs, the newest first", jobs),
        Route::new("GET /api/v1/jobs/{job}", "Show the state of a job", |call, Nothing {}| {
            Ok(call.job()?.status()?)
        }),
        Route::new(
            "GET /api/v1/jobs/{job}/description",
            "Show its program and requests",
            |call, Nothing {}| Ok(call.job()?.description()?),
        ),
        Route::new(
            "GET /api/v1/jobs/{job}/explain",
            "Say why it or a task waits",
            |call, ExplainQuery { task }| Ok(call.job()?.explain(task)?),
        ),
        Route::new(
            "GET /api/v1/jobs/{job}/map",
            "Count its outcomes in up to 1,000 cells",
            |call, MapQuery { first, tasks }| {
                let first = first.unwrap_or(0);
                Ok(call.job()?.map(first..first.saturating_add(tasks.unwrap_or(u64::MAX)))?)
            },
        ),
        Route::new(
            "GET /api/v1/jobs/{job}/failures",
            "Group its failed tasks",
            |call, Nothing {}| Ok(call.job()?.failures()?),
        )
        .paced(Pace::Scan),
        Route::new(
            "GET /api/v1/jobs/{job}/report",
            "Report on it, and read more for the next report",
            |call, ReportQuery { all }| {
                call.shared.scans.report(call.holder.person(), &call.job()?, all == Some(true))
            },
        )
        .paced(Pace::Scan),
        Route::new(
            "GET /api/v1/jobs/{job}/running",
            "List its running tasks",
            |call, Nothing {}| Ok(call.job()?.running()?.tasks),
        ),
        Route::new(
            "GET /api/v1/jobs/{job}/tasks",
            "List its tasks as runs of equal outcome",
            tasks,
        ),
        Route::new("GET /api/v1/jobs/{job}/rows", "Search its tasks by their rows", rows)
            .paced(Pace::Scan),
        Route::new(
            "GET /api/v1/jobs/{job}/flow",
            "List it with the jobs that it needs or that need it",
            |call, Nothing {}| Ok(call.job()?.flow()?),
        ),
        Route::new("GET /api/v1/jobs/{job}/tasks/{task}", "Describe a task", |call, Nothing {}| {
            Ok(call.job()?.task(call.part("task")?)?)
        }),
        Route::new(
            "GET /api/v1/jobs/{job}/tasks/{task}/log",
            "Show the end of a task's output",
            |call, LogQuery { stream, attempt }| {
                Ok(call.job()?.tail(
                    call.part("task")?,
                    stream.unwrap_or(Stream::Stdout),
                    attempt,
                )?)
            },
        ),
        Route::new("POST /api/v1/jobs/{job}/cancel", "Cancel a job", |call, Nothing {}| {
            Ok(call.job()?.cancel()?)
        }),
        Route::new(
            "POST /api/v1/jobs/{job}/hold",
            "Start no more of its tasks",
            |call, Nothing {}| Ok(call.job()?.hold()?),
        ),
        Route::new("POST /api/v1/jobs/{job}/release", "Release it", |call, Nothing {}| {
            Ok(call.job()?.release()?)
        }),
        Route::new(
            "POST /api/v1/jobs/{job}/priority",
            "Change its priority",
            |call, NewPriority { priority }| Ok(call.job()?.set_priority(priority)?),
        ),
        Route::new(
            "POST /api/v1/jobs/{job}/retry",
            "Run its failed tasks again, as a new job",
            retry,
        ),
        Route::new(
            "DELETE /api/v1/jobs/{job}",
            "Forget a job that has ended",
            |call, Nothing {}| Ok(call.job()?.forget()?),
        ),
    ]
}

fn jobs(call: &Call, query: JobQuery) -> Result<Vec<JobStatus>> {
    let is_wanted = |state: &JobState| {
        query.state.is_none_or(|it| it == *state)
            && query.unfinished.is_none_or(|it| it != state.is_final())
    };
    let mut search = JobSearch::default();
    search.states = JobState::ALL.iter().copied().filter(is_wanted).collect();
    if search.states.is_empty() {
        return Ok(Vec::new());
    }
    search.owner = query.owner.clone().unwrap_or_default();
    search.name = query.name.clone().unwrap_or_default();
    search.before = query.before;
    let mut found = call.cluster().search(&search, page_size(query.limit)?)?;
    let command_count = found.jobs.len().min(query.commands.unwrap_or(0).into());
    call.cluster().add_commands(&mut found.jobs[..command_count])?;
    call.continue_with(found.next.map(|it| JobQuery { before: Some(it), ..query }));
    Ok(found.jobs)
}

fn tasks(call: &Call, TaskQuery { state, first, limit }: TaskQuery) -> Result<Vec<TaskRun>> {
    let (runs, next) =
        call.job()?.tasks_from(first.unwrap_or(0), state, page_size(limit)? as usize)?;
    call.continue_with(next.map(|it| TaskQuery { state, first: Some(it), limit }));
    Ok(runs)
}

fn rows(call: &Call, query: RowQuery) -> Result<Vec<FoundTask>> {
    let text = query.search.as_deref().unwrap_or_default();
    let limit = page_size(query.limit)?;
    let (found, next) = call.job()?.find_tasks(text, query.first.unwrap_or(0), limit as usize)?;
    call.continue_with(next.map(|it| RowQuery { first: Some(it), ..query }));
    Ok(found)
}

fn retry(call: &Call, WithOptions(new, limits): WithOptions<NewRetry, Limits>) -> Result<Retried> {
    let NewRetry { job, cancelled, cause, exit_code, fresh, name, script, command, env } = new;
    let mut retry = if cancelled == Some(true) { Retry::unsuccessful() } else { Retry::failed() };
    retry.written_by(FrontEnd::Http).limits(&limits);
    retry.words(script.map(String::into_bytes), &command.unwrap_or_default());
    job.map(|it| retry.id(it));
    cause.map(|it| retry.cause(it));
    exit_code.map(|it| retry.exit_code(it));
    retry.fresh(fresh.unwrap_or_default());
    name.map(|it| retry.name(it));
    for (name, value) in env.unwrap_or_default() {
        retry.env(name, value);
    }
    let job = call.job()?.retry(&retry)?;
    Ok(job.ok_or_else(|| Code::NotFound.because("the job has no such tasks"))?.status()?.into())
}
