//! The routes that store, list and send files. Files are attachments, which a browser never shows.

use std::ffi::OsStr;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use axum::response::{AppendHeaders, IntoResponse, Response};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use remuda::view::Entry;
use remuda::{Source, Uuid};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::inputs::Nothing;
use crate::call::Call;
use crate::pipe::{self, Reader};
use crate::problem::{Code, Result};
use crate::route::{Output, Pace, Right, Route, json, json_response};

pub(super) const BYTES: &str = "application/octet-stream";

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct DownloadQuery {
    /// A ticket in place of a login.
    #[serde(rename = "ticket")]
    _ticket: Option<String>,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct UploadQuery {
    /// Let tasks run the file.
    executable: Option<bool>,
    /// Let all members read the name.
    shared: Option<bool>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct EntryQuery {
    /// `name:NAME[/PATH]`, `file:UUID[/PATH]` or `job:JOB/TASK[/PATH]`.
    source: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Kept {
    /// The name for the folder, which has one folder for each task that is done.
    name: String,
    /// Let all members read the name.
    shared: Option<bool>,
}

/// A file that is durable.
#[derive(Serialize, JsonSchema)]
struct Uploaded {
    /// Its address, for `inputs`.
    source: String,
    bytes: u64,
}

pub(super) fn routes() -> Vec<Route> {
    let sends = |request, summary| {
        Route::stream(request, summary, Output::Other(&[BYTES]), download).needs(Right::Download)
    };
    let stored = Output::json::<Uploaded>();
    vec![
        sends(
            "GET /api/v1/jobs/{job}/tasks/{task}/outputs/{*path}",
            "Download an output of a task, or its `stdout` or `stderr`",
        ),
        sends("GET /api/v1/names/{name}", "Download the file that has a name"),
        sends("GET /api/v1/names/{name}/{*path}", "Download a file of a named folder"),
        sends("GET /api/v1/files/{file}", "Download a file"),
        sends("GET /api/v1/files/{file}/{*path}", "Download a file of a folder"),
        Route::stream(
            "PUT /api/v1/names/{name}",
            "Store the body as a file with a name",
            stored,
            upload,
        ),
        Route::stream(
            "POST /api/v1/files",
            "Store the body for an hour, or while a job uses it",
            stored,
            |call, Nothing {}, request| upload(call, UploadQuery::default(), request),
        ),
        Route::new("DELETE /api/v1/names/{name}", "Remove a name", |call, Nothing {}| {
            Ok(call.cluster().remove_name(&call.part::<String>("name")?)?)
        }),
        Route::new(
            "GET /api/v1/entries",
            "List a stored folder, or the outputs of a task",
            entries,
        )
        .paced(Pace::Scan),
        Route::new("POST /api/v1/jobs/{job}/keep", "Keep the outputs of a job under a name", keep),
    ]
}

fn keep(call: &Call, Kept { name, shared }: Kept) -> Result<Vec<String>> {
    let notes = call.cluster().keep(&call.job()?.outputs(), &name, 0)?.notes;
    if shared == Some(true) {
        call.cluster().share(&name)?;
    }
    Ok(notes)
}

fn entries(call: &Call, EntryQuery { source }: EntryQuery) -> Result<Vec<Entry>> {
    // A whole job may have 10^8 entries.
    if source.starts_with("job:") && !source.split('/').skip(1).any(|it| !["", "."].contains(&it)) {
        return Err(Code::Invalid.because("the source names no task").hint("write job:JOB/TASK"));
    }
    let source: Source = source.parse()?;
    // This answer is cached.
    if source.is_of_running_task() {
        let hint = "use /api/v1/jobs/JOB/tasks/TASK/running";
        return Err(Code::Invalid.because("the source names a running task").hint(hint));
    }
    Ok(call.cluster().list(&source)?)
}

async fn upload(call: Call, query: UploadQuery, request: Request) -> Result<Response> {
    refuse_wrapped(request.headers())?;
    let name: Option<String> =
        call.pattern.contains("{name}").then(|| call.part("name")).transpose()?;
    let threads = call.shared.upload_threads.clone();
    let mut body = Reader::new(request.into_body());
    let store = move |call: &Call| {
        let stored =
            call.cluster().put_from(&mut body, name.as_deref(), query.executable == Some(true));
        let source =
            stored.map_err(|error| body.problem.take().unwrap_or_else(|| error.into()))?.source();
        if let Some(name) = &name
            && query.shared == Some(true)
        {
            call.cluster().share(name)?;
        }
        json(&Uploaded { source: source.to_string(), bytes: body.length })
    };
    Ok(json_response((call.change(threads, store).await?, None)))
}

/// Refuses a body that is probably not the file as it is. `curl -d` drops its line ends.
fn refuse_wrapped(headers: &HeaderMap) -> Result<()> {
    let kind = text(headers, &header::CONTENT_TYPE).to_lowercase();
    let why = if kind.starts_with("multipart/")
        || kind.starts_with("application/x-www-form-urlencoded")
    {
        "the body is a form"
    } else if !["", "identity"].contains(&text(headers, &header::CONTENT_ENCODING)) {
        "the body has a content encoding"
    } else if headers.contains_key(header::CONTENT_RANGE) {
        "an upload cannot be resumed"
    } else if text(headers, &header::CONTENT_LENGTH)
        .parse()
        .is_ok_and(|it: u64| it > Source::LARGEST_FILE)
    {
        return Err(
            Code::TooLarge.because(format!("a file has at most {} bytes", Source::LARGEST_FILE))
        );
    } else {
        return Ok(());
    };
    Err(Code::Invalid
        .because(why)
        .hint(format!("send the whole file as it is: curl -T FILE, or with Content-Type: {BYTES}")))
}

async fn download(call: Call, _: DownloadQuery, request: Request) -> Result<Response> {
    let shared = call.shared.clone();
    let asked = request.headers().clone();
    let open = move || {
        let source = source(&call)?;
        let content = call.cluster().open(&source)?;
        Ok((source.file_name(), content.length()?, content))
    };
    let (name, length, content) = shared.view_threads.run(open).await?;
    let tag = content.file().map(|it| format!("\"{it}\""));
    // A name may have got another file since the first part was sent.
    let is_same = ["", tag.as_deref().unwrap_or("")].contains(&text(&asked, &header::IF_RANGE));
    let part = if is_same { range(text(&asked, &header::RANGE), length) } else { None };
    if part.as_ref().is_some_and(Range::is_empty) {
        let problem = Code::WrongRange.because(format!("the file has {length} bytes"));
        return Ok(
            ([(header::CONTENT_RANGE, format!("bytes */{length}"))], problem).into_response()
        );
    }
    let sent = part.clone().unwrap_or(0..length);
    let headers = [
        (header::CONTENT_LENGTH, Some((sent.end - sent.start).to_string())),
        (
            header::CONTENT_RANGE,
            part.as_ref().map(|it| format!("bytes {}-{}/{length}", it.start, it.end - 1)),
        ),
        (header::ACCEPT_RANGES, Some("bytes".to_owned())),
        (header::ETAG, tag),
        (HeaderName::from_static("remuda-cut"), content.is_cut().then(|| "true".to_owned())),
    ];
    let body = if content.file().is_some() {
        pipe::written(&shared.download_threads, move |to| Ok(content.read_into(sent, to)?)).await?
    } else {
        let mut bytes = Vec::new();
        content.read_into(sent, &mut bytes)?;
        Body::from(bytes)
    };
    let status = if part.is_some() { StatusCode::PARTIAL_CONTENT } else { StatusCode::OK };
    Ok((
        status,
        attachment(&name),
        AppendHeaders(headers.into_iter().filter_map(|(name, it)| Some((name, it?)))),
        body,
    )
        .into_response())
}

/// Returns the headers that make a browser save a file, and never show it.
pub(super) fn attachment(name: &OsStr) -> [(HeaderName, String); 3] {
    let name = percent_encode(name.as_bytes(), NON_ALPHANUMERIC);
    [
        (header::CONTENT_TYPE, BYTES.to_owned()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename*=UTF-8''{name}")),
        (header::CONTENT_SECURITY_POLICY, "sandbox".to_owned()),
    ]
}

fn source(call: &Call) -> Result<Source> {
    let root = if call.pattern.contains("{job}") {
        format!("job:{}/{}/", call.job()?.id(), call.part::<u64>("task")?)
    } else if call.pattern.contains("{name}") {
        format!("name:{}/", call.part::<String>("name")?)
    } else {
        format!("file:{}/", call.part::<Uuid>("file")?)
    };
    Ok(Source::parse(OsStr::from_bytes(&[root.as_bytes(), &call.bytes_of("path")].concat()))?)
}

/// Reads a `Range` header. Returns `None` to send all: for no range, a wrong one, or several.
fn range(header: &str, length: u64) -> Option<Range<u64>> {
    Some(match header.strip_prefix("bytes=")?.trim().split_once('-')? {
        ("", count) => length.saturating_sub(count.parse().ok()?)..length,
        (first, "") => first.parse().ok()?..length,
        (first, last) => {
            let (first, last): (u64, u64) = (first.parse().ok()?, last.parse().ok()?);
            (first <= last).then(|| first..last.saturating_add(1).min(length))?
        }
    })
}

fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> &'a str {
    headers.get(name).map_or("", |it| it.to_str().unwrap_or("?"))
}
