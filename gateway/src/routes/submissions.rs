//! The routes that submit a job, await it, and send its accounting.
//!
//! A submission must never name a path of this machine. So it has only scripts, installed programs and
//! stored inputs, and the only calls into `Command` here are those that read no local file.

use std::collections::BTreeMap;
use std::io::{BufWriter, Write};
use std::time::Duration;

use axum::extract::Request;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use remuda::view::{Accounting, JobStatus};
use remuda::{Command, Source, Uuid};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::inputs::{Nothing, duration, limits};
use crate::call::Call;
use crate::pipe;
use crate::problem::{Code, Problem, Result};
use crate::route::{Output, Route, json, json_response};

/// The largest stored file of lines, which the server holds in memory.
const LINES_BYTES: u64 = 8 << 20;

/// It is below the 60 s after which nginx gives up.
const USUAL_WAIT: Duration = Duration::from_secs(50);
const LONGEST_WAIT: Duration = Duration::from_secs(3_600);

/// A job. The fields mean the same as the options of `remuda submit`.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
struct NewJob {
    /// A program that the workers have, and its arguments. With `script`, only the arguments.
    command: Vec<String>,
    /// The text of a script, which begins with `#!`.
    script: Option<String>,
    /// The first and the last `{index}`.
    array: Option<[u64; 2]>,
    /// The distance between the numbers of the array.
    step: Option<u64>,
    /// The `{line}` of each task.
    lines: Option<Vec<String>>,
    /// A stored file of at most 8 MiB, with one line for each task.
    each_line: Option<String>,
    /// A stored CSV or TSV file of at most 8 MiB, with one row for each task.
    table: Option<String>,
    env: BTreeMap<String, String>,
    /// `name:NAME[/PATH]`, `file:UUID[/PATH]` or `job:UUID[/TASK[/PATH]]` for each input.
    inputs: BTreeMap<String, String>,
    /// A stored file.
    stdin: Option<String>,
    /// Patterns of files to keep, such as `*.csv`.
    outputs: Vec<String>,
    /// The names of your secrets that tasks get as variables.
    secrets: Vec<String>,
    /// Lets tasks use the cluster in your name.
    access: bool,
    /// A container image that `remuda put --image` has stored, such as `name:py312`.
    image: Option<String>,
    /// A conda environment that `remuda put --conda` has stored.
    conda: Option<String>,
    cpus: Option<f64>,
    /// Such as `4G`.
    mem: Option<String>,
    /// Such as `1h30m`.
    time_limit: Option<String>,
    /// Such as `{"gpu": 1}`.
    resources: BTreeMap<String, u64>,
    at_most: Option<u64>,
    /// A task that has run this many times as long as the median gets a second attempt.
    duplicate_after: Option<u32>,
    retries: Option<u32>,
    max_fails: Option<u64>,
    after: Vec<Uuid>,
    after_any: Vec<Uuid>,
    hold: bool,
    priority: Option<i32>,
    name: String,
    replicas: u8,
}

/// The receipt of a submission.
#[derive(Serialize, JsonSchema)]
struct Accepted {
    job: Uuid,
    /// The number of its tasks.
    tasks: u64,
    /// Warnings about likely mistakes.
    notes: Vec<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct WaitQuery {
    /// The time after which the answer is 408, at most `1h`. The default is `50s`.
    timeout: Option<String>,
}

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("POST /api/v1/jobs", "Submit a job", |call, new| submit(call, new, None)),
        Route::new(
            "PUT /api/v1/jobs/{job}",
            "Submit a job under a UUID of your choice; safe to repeat",
            |call, new| {
                submit(
                    call,
                    new,
                    Some(call.part("job").map_err(|it| {
                        it.hint("a new job needs a UUID; or use POST /api/v1/jobs")
                    })?),
                )
            },
        ),
        Route::stream(
            "GET /api/v1/jobs/{job}/wait",
            "Wait until a job has ended, in any way",
            Output::json::<JobStatus>(),
            wait,
        ),
        Route::stream(
            "GET /api/v1/jobs/{job}/accounting",
            "List the use of each task",
            Output::json::<Accounting>(),
            accounting,
        ),
    ]
}

fn submit(call: &Call, new: NewJob, id: Option<Uuid>) -> Result<Accepted> {
    let mut command = program(&new)?;
    set_tasks(call, &new, &mut command)?;
    let mut limits = limits(new.mem.as_deref(), new.time_limit.as_deref())?;
    new.cpus.map(|it| limits.cpus(it));
    new.at_most.map(|it| limits.at_most(it));
    new.duplicate_after.map(|it| limits.duplicate_after(it));
    new.retries.map(|it| limits.retries(it));
    new.resources
        .into_iter()
        .fold(&mut limits, |limits, (name, amount)| limits.resource(name, amount));
    for (name, source) in &new.inputs {
        command.input(name, stored(source)?);
    }
    new.stdin.as_deref().map(stored).transpose()?.map(|it| command.stdin(it));
    new.image.as_deref().map(stored).transpose()?.map(|it| command.image(it));
    new.conda.as_deref().map(stored).transpose()?.map(|it| command.conda(it));
    new.env.into_iter().fold(&mut command, |command, (name, value)| command.env(name, value));
    new.outputs.into_iter().fold(&mut command, Command::output);
    new.secrets.into_iter().fold(&mut command, Command::secret).access(new.access);
    new.after.into_iter().fold(&mut command, Command::after);
    new.after_any.into_iter().fold(&mut command, Command::after_any);
    new.max_fails.map(|it| command.max_fails(it));
    new.priority.map(|it| command.priority(it));
    id.map(|it| command.id(it));
    let checked =
        command.limits(&limits).hold(new.hold).name(new.name).replicas(new.replicas).check()?;
    let tasks = checked.task_count();
    let job = call.cluster().submit_checked(checked, |_| {})?;
    Ok(Accepted { job: job.id(), tasks, notes: job.notes().to_vec() })
}

fn program(new: &NewJob) -> Result<Command> {
    let (mut command, arguments) = match (&new.script, new.command.split_first()) {
        (Some(script), _) => (Command::script(script.as_bytes()), &new.command[..]),
        (None, None) => {
            return Err(Code::Invalid.because("the job needs a `command` or a `script`"));
        }
        (None, Some((program, _))) if program.contains('/') && !program.starts_with('/') => {
            return Err(Code::Invalid
                .because(format!("the program {program:?} is a relative path"))
                .hint("send its text as `script`, or upload it and name it in `inputs`"));
        }
        (None, Some((program, arguments))) => (Command::new(program), arguments),
    };
    command.args(arguments);
    Ok(command)
}

fn set_tasks(call: &Call, new: &NewJob, command: &mut Command) -> Result<()> {
    let read = |source: &str| {
        let (content, mut bytes) = (call.cluster().open(&stored(source)?)?, Vec::new());
        if content.length()? > LINES_BYTES || content.is_cut() {
            let hint = "use `array`, and let each task find its line in an input";
            return Err(Code::TooLarge
                .because(format!("{source} has more than 8 MiB, or was cut"))
                .hint(hint));
        }
        content.read_into(0..LINES_BYTES, &mut bytes)?;
        Ok(bytes)
    };
    new.step.map(|it| command.step(it));
    match (new.array, &new.lines, &new.each_line, &new.table) {
        (None, None, None, None) => command,
        (Some([first, last]), None, None, None) => command.array(first..=last),
        (None, Some(lines), None, None) => command.lines(lines),
        (None, None, Some(source), None) => command.each_line_in(read(source)?),
        (None, None, None, Some(source)) => command.table_in(read(source)?),
        _ => {
            return Err(
                Code::Invalid.because("give only one of `array`, `lines`, `each_line` and `table`")
            );
        }
    };
    Ok(())
}

fn stored(text: &str) -> Result<Source> {
    let hint = "upload it first with PUT /api/v1/names/NAME, and write name:NAME";
    text.parse().map_err(|error| Problem::from(error).hint(hint))
}

async fn wait(call: Call, WaitQuery { timeout }: WaitQuery, _: Request) -> Result<Response> {
    let timeout = timeout.map_or(Ok(USUAL_WAIT), |it| duration("timeout", &it))?.min(LONGEST_WAIT);
    let (shared, holder) = (call.shared.clone(), call.holder.clone());
    let _permit = shared.stream_permit()?;
    let mut status = shared.view_threads.run(move || Ok(call.job()?.status()?)).await?;
    if !status.state.is_final() {
        let job = remuda::Cluster::from(shared.cluster.clone()).job_with_id(status.job);
        let open = Code::NotEnded.because(format!("job {} has not ended yet", status.job));
        status = tokio::time::timeout(timeout, job.wait())
            .await
            .map_err(|_| open.hint("ask again, as curl --retry does"))??;
    }
    if !shared.is_valid(&holder) {
        return Err(Code::NoLogin.because("the token has ended meanwhile"));
    }
    Ok(json_response((json(&status)?, None)))
}

async fn accounting(call: Call, Nothing {}: Nothing, _: Request) -> Result<Response> {
    let threads = call.shared.download_threads.clone();
    let write = move |to: &mut pipe::Writer| {
        let (job, mut to) = (call.job()?, BufWriter::with_capacity(64 << 10, to));
        let mut write = |before: &str, value: &[u8]| {
            let written =
                to.write_all(before.as_bytes()).and_then(|()| to.write_all(value.trim_ascii_end()));
            written.map_err(|it| Code::Failed.because(it.to_string()))
        };
        let mut before = format!("{{\"job\":\"{}\",\"tasks\":[", job.id());
        let summary = job.accounting_with(|task| {
            write(&std::mem::replace(&mut before, ",".to_owned()), &json(&task)?)
        })?;
        write(&format!("{}],\"summary\":", before.trim_end_matches(',')), &json(&summary)?)?;
        write("}\n", b"")?;
        to.flush().map_err(|it| Code::Failed.because(it.to_string()))
    };
    Ok(([(header::CONTENT_TYPE, "application/json")], pipe::written(&threads, write).await?)
        .into_response())
}
