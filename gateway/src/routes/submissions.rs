//! The routes that submit a job, await it, and send its accounting and its results.
//!
//! A submission must never name a path of this machine. The check of a command that is written by
//! [`FrontEnd::Http`] refuses each.

use std::collections::BTreeMap;
use std::io::{BufWriter, Write};

use axum::extract::Request;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use remuda::view::{Accounting, JobStatus, TableFormat};
use remuda::{Command, Flow, FrontEnd, Input, Settings, Source, Uuid};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::inputs::{self, Nothing, WithOptions, stored};
use super::transfers::Waiter;
use crate::call::Call;
use crate::pipe;
use crate::problem::{Code, Result};
use crate::route::{Output, Pace, Route, json, json_response};

/// The largest stored file of lines, which the server holds in memory.
const LINES_BYTES: u64 = 8 << 20;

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
    /// One task for each combination of these values. The last name in the alphabet changes fastest.
    params: BTreeMap<String, Vec<ParameterValue>>,
    /// Variables for the tasks.
    env: BTreeMap<String, String>,
    /// For each input: `name:NAME[/PATH]`, `file:UUID[/PATH]`, `job:JOB[/TASK[/PATH]]` or a URL. With
    /// `{COLUMN}`, each row has a URL or a stored file of its own, but never a path of the server.
    inputs: BTreeMap<String, String>,
    /// A stored file or a URL.
    stdin: Option<String>,
    /// A container image: `docker://NAME`, or a stored one such as `name:py312`.
    image: Option<String>,
    /// A conda environment that `remuda put --conda` has stored.
    conda: Option<String>,
    /// The jobs that must be done first, by their UUIDs or names.
    after: Vec<String>,
    /// The jobs that must have ended first.
    after_any: Vec<String>,
    /// The jobs whose tasks and rows it takes. Each task starts when its own one there is done.
    after_each: Vec<String>,
    /// A name for the job.
    name: String,
    /// Submit nothing if an equal job is done, runs or waits, and answer with that job. With `tasks` or `rows`,
    /// run only the tasks that no earlier job of this name has done.
    reuse: Option<Reuse>,
    /// With `reuse`: keep earlier results after a harmless change of the code, or of what tasks have read.
    accept: bool,
    /// Also take the options in the script's `#REMUDA` lines. The fields win.
    directives: Option<bool>,
    /// The umask of the tasks, such as `027`. The default is the server's.
    #[schemars(pattern("^0?[0-7]{3}$"))]
    umask: Option<String>,
    /// The longest wait for imports, at most `1h`. The default is `50s`. After it, the answer is 408
    /// and nothing is submitted; the same request goes on with the imports.
    timeout: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(untagged, expecting = "a text or a number")]
enum ParameterValue {
    Text(String),
    Number(serde_json::Number),
}

#[derive(Deserialize, JsonSchema)]
#[serde(untagged, expecting = "true, false, \"job\", \"tasks\" or \"rows\"")]
enum Reuse {
    OfJob(bool),
    By(#[schemars(pattern("^(job|tasks|rows)$"))] String),
}

impl ParameterValue {
    fn text(&self) -> Result<String> {
        match self {
            ParameterValue::Text(text) => Ok(text.clone()),
            ParameterValue::Number(it)
                if it.is_f64() && it.as_f64().is_some_and(|it| it.abs() > 1e18) =>
            {
                Err(Code::Invalid
                    .because(format!("params: {it} may have lost digits: write it as a text")))
            }
            ParameterValue::Number(it) => Ok(it.to_string()),
        }
    }
}

impl NewJob {
    fn reused_unit(&self) -> Option<&str> {
        match self.reuse.as_ref()? {
            Reuse::OfJob(is_wanted) => is_wanted.then_some("job"),
            Reuse::By(unit) => Some(unit),
        }
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct TableQuery {
    /// The default is `csv`.
    format: Option<TableFormat>,
}

type Body = WithOptions<NewJob, Settings>;

/// The receipt of a submission.
#[derive(Serialize, JsonSchema)]
struct Accepted {
    job: Uuid,
    /// The number of its tasks.
    tasks: u64,
    /// Warnings about likely mistakes.
    notes: Vec<String>,
    /// The kind of each note, such as `program` or `reuse`.
    note_kinds: Vec<&'static str>,
    /// The code of each note, such as `unseen_file`.
    note_codes: Vec<&'static str>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct WaitQuery {
    /// The time after which the answer is 408, at most `1h`. The default is `50s`.
    timeout: Option<String>,
}

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("POST /api/v1/jobs", "Submit a job", |call, new| submit(call, &new, None))
            .paced(Pace::Transfer),
        Route::new(
            "POST /api/v1/plans",
            "Check and describe a job, without submitting it",
            |call, new| Ok(call.cluster().plan(&[command(call, &new)?])?.remove(0)),
        ),
        Route::new(
            "PUT /api/v1/jobs/{job}",
            "Submit a job under a UUID of your choice; safe to repeat",
            |call, new| {
                submit(
                    call,
                    &new,
                    Some(call.part("job").map_err(|it| {
                        it.hint("a new job needs a UUID; or use POST /api/v1/jobs")
                    })?),
                )
            },
        )
        .paced(Pace::Transfer),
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
        Route::stream(
            "GET /api/v1/jobs/{job}/results",
            "Give a table of each task's row, state, time, memory and standard output",
            Output::Other(&["text/csv", "application/jsonl"]),
            results,
        ),
    ]
}

fn submit(call: &Call, body: &Body, id: Option<Uuid>) -> Result<Accepted> {
    let mut command = command(call, body)?;
    let cluster = call.cluster();
    match id {
        Some(_) if body.0.reused_unit().is_some() => {
            return Err(Code::Invalid.because("`reuse` chooses the UUID: use POST"));
        }
        Some(id) => _ = command.id(id),
        None => {}
    }
    let mut waiter = Waiter::new(body.0.timeout.as_deref())?;
    let flow = Flow::check(&[command], &|| Ok(cluster.clone()))?;
    let tasks = flow.task_count();
    let job = flow.submit(cluster, &mut waiter)?.remove(0);
    let mut notes = waiter.notes;
    notes.append(job.notes_with_kinds());
    let note_kinds = notes.iter().map(|it| it.0.name()).collect();
    Ok(Accepted {
        job: job.id(),
        tasks,
        notes: notes.texts().to_vec(),
        note_kinds,
        note_codes: notes.code_names(),
    })
}

fn command(call: &Call, WithOptions(new, settings): &Body) -> Result<Command> {
    if new.script.is_none() && new.command.is_empty() {
        return Err(Code::Invalid.because("the job needs a `command` or a `script`"));
    }
    inputs::timeout(new.timeout.as_deref())?;
    let mut command = Command::of_words(new.script.clone().map(String::into_bytes), &new.command);
    command.written_by(FrontEnd::Http, None).settings(settings);
    set_tasks(call, new, &mut command)?;
    for (name, source) in &new.inputs {
        command.input(name, input(source)?);
    }
    for (name, value) in &new.env {
        command.env(name, value);
    }
    for text in &new.after {
        match text.parse() {
            Ok(job) => command.after(job),
            Err(_) => command.after_job(text),
        };
    }
    for text in &new.after_any {
        match text.parse() {
            Ok(job) => command.after_any(job),
            Err(_) => command.after_any_job(text),
        };
    }
    new.stdin.as_deref().map(input).transpose()?.map(|it| command.stdin(it));
    new.image.as_ref().map(Input::parse_software).transpose()?.map(|it| command.import_image(it));
    new.conda.as_deref().map(stored).transpose()?.map(|it| command.conda(it));
    new.umask.as_deref().map(umask).transpose()?.map(|it| command.umask(it));
    new.directives.map(|it| command.directives(it));
    new.after_each.iter().fold(&mut command, Command::after_each);
    new.reused_unit().map(|it| command.reuse_by(it));
    if new.accept {
        command.accept();
    }
    (!new.name.is_empty()).then(|| command.name(&new.name));
    Ok(command)
}

fn input(text: &str) -> Result<Input> {
    let input = Input::parse(text)?;
    if let Input::Job { job, path } = &input
        && let Ok(id) = job.parse()
    {
        return Ok(Source::job(id).join(path).into());
    }
    Ok(input)
}

fn umask(text: &str) -> Result<u32> {
    let mask =
        u32::from_str_radix(text, 8).ok().filter(|it| *it <= 0o777 && !text.starts_with('+'));
    mask.ok_or_else(|| Code::Invalid.because("umask: expected three octal digits, such as 027"))
}

fn set_tasks(call: &Call, new: &NewJob, command: &mut Command) -> Result<()> {
    let read = |source: &str| {
        let content = call.cluster().open(&stored(source)?)?;
        let mut bytes = Vec::new();
        if content.length()? > LINES_BYTES || content.is_cut() {
            let hint = "use `array`, and let each task find its line in an input";
            return Err(Code::TooLarge
                .because(format!("{source} has more than 8 MiB, or was cut"))
                .hint(hint));
        }
        content.read_into(0..LINES_BYTES, &mut bytes)?;
        Ok(bytes)
    };
    for (name, values) in &new.params {
        command.param(name, values.iter().map(ParameterValue::text).collect::<Result<Vec<_>>>()?);
    }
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

async fn wait(call: Call, WaitQuery { timeout }: WaitQuery, _: Request) -> Result<Response> {
    let timeout = inputs::timeout(timeout.as_deref())?;
    let shared = call.shared.clone();
    let holder = call.holder.clone();
    let cluster = call.cluster().clone();
    let _permit = shared.stream_permit()?;
    let mut status = shared.view_threads.run(move || Ok(call.job()?.status()?)).await?;
    if !status.state.is_final() {
        let job = remuda::Cluster::from(cluster).job_with_id(status.job);
        let open = Code::NotEnded.because(format!("job {} has not ended yet", status.job));
        let note = status.note;
        status = tokio::time::timeout(timeout, job.wait())
            .await
            .map_err(|_| open.hint("ask again, as curl --retry does"))??;
        status.note = note;
    }
    if !shared.is_valid(&holder) {
        return Err(Code::NoLogin.because("the token has ended meanwhile"));
    }
    Ok(json_response((json(&status)?, None)))
}

async fn accounting(call: Call, Nothing {}: Nothing, _: Request) -> Result<Response> {
    let threads = call.shared.download_threads.clone();
    let write = move |to: &mut pipe::Writer| {
        let job = call.job()?;
        let mut to = BufWriter::with_capacity(64 << 10, to);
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

async fn results(call: Call, TableQuery { format }: TableQuery, _: Request) -> Result<Response> {
    let threads = call.shared.download_threads.clone();
    let format = format.unwrap_or_default();
    let write = move |to: &mut pipe::Writer| Ok(call.job()?.write_table(format, to).map(drop)?);
    let kind =
        if format == TableFormat::Csv { "text/csv; charset=utf-8" } else { "application/jsonl" };
    Ok(([(header::CONTENT_TYPE, kind)], pipe::written(&threads, write).await?).into_response())
}
