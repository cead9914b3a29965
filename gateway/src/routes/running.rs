//! The routes for the files of a running task. No answer is cached.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use remuda::Source;
use remuda::view::Entry;

use super::files::{BYTES, DownloadQuery, attachment};
use super::inputs::Nothing;
use crate::call::Call;
use crate::pipe;
use crate::problem::Result;
use crate::route::{Output, Right, Route, json, json_response};

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::stream(
            "GET /api/v1/jobs/{job}/tasks/{task}/running",
            "List the files of one of your running tasks",
            Output::json::<Vec<Entry>>(),
            list,
        ),
        Route::stream(
            "GET /api/v1/jobs/{job}/tasks/{task}/running/{*path}",
            "Download a file of one of your running tasks, as it is now",
            Output::Other(&[BYTES]),
            download,
        )
        .needs(Right::Download),
    ]
}

async fn list(call: Call, Nothing {}: Nothing, _: Request) -> Result<Response> {
    let threads = call.shared.view_threads.clone();
    let list = move || json(&call.cluster().list(&source(&call)?)?);
    Ok(json_response((threads.run(list).await?, None)))
}

async fn download(call: Call, _: DownloadQuery, _: Request) -> Result<Response> {
    let shared = call.shared.clone();
    let cluster = call.cluster().clone();
    let source = shared.view_threads.run(move || source(&call)).await?;
    let headers = attachment(&source.file_name());
    let write = move |to: &mut pipe::Writer| Ok(cluster.read_into(&source, to).map(drop)?);
    Ok((headers, pipe::written(&shared.download_threads, write).await?).into_response())
}

fn source(call: &Call) -> Result<Source> {
    let root = format!("job:{}/{}@now/", call.job()?.id(), call.part::<u64>("task")?);
    Ok(Source::parse(OsStr::from_bytes(&[root.as_bytes(), &call.bytes_of("path")].concat()))?)
}
