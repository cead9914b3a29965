//! Sends the outputs of tasks as attachments, which a browser never shows as a page.

use std::ffi::OsStr;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes};
use axum::http::{HeaderName, header};
use axum::response::{AppendHeaders, IntoResponse, Response};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use remuda::Source;
use remuda::view::{Entry, EntryKind};
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use crate::call::Call;
use crate::problem::{Code, Result};

pub(crate) const PATH: &str = "/api/v1/jobs/{job}/tasks/{task}/outputs/{*path}";

pub(crate) async fn download(call: Call, permit: OwnedSemaphorePermit) -> Result<Response> {
    let cluster = call.cluster().clone();
    let (found, permit) = tokio::task::spawn_blocking(move || (find(&call), permit)).await?;
    let (source, entry) = found?;
    let length =
        entry.bytes.ok_or_else(|| Code::Failed.because(format!("{source} has no length")))?;
    let name = percent_encode(source.file_name().as_bytes(), NON_ALPHANUMERIC).to_string();
    let mut headers = vec![
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename*=UTF-8''{name}")),
        (header::CONTENT_SECURITY_POLICY, "sandbox".to_owned()),
    ];
    // After a later failure the body is shorter than this, and the client reports that.
    headers.push((header::CONTENT_LENGTH, length.to_string()));
    headers
        .extend(entry.is_cut.then(|| (HeaderName::from_static("remuda-cut"), "true".to_owned())));
    let (sender, mut pieces) = mpsc::channel(1);
    let reading = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        cluster.read_into(&source, &mut Pipe(sender))
    });
    // The head waits for the first bytes, so that a missing block still gets its status.
    let first = pieces.recv().await;
    if first.is_none() {
        reading.await??;
    }
    Ok((AppendHeaders(headers), Body::from_stream(Content { first, pieces })).into_response())
}

fn find(call: &Call) -> Result<(Source, Entry)> {
    let root = format!("job:{}/{}/", call.job()?.id(), call.part::<u64>("task")?);
    let source =
        Source::parse(OsStr::from_bytes(&[root.as_bytes(), &call.bytes_of("path")].concat()))?;
    match <[Entry; 1]>::try_from(call.cluster().list(&source)?) {
        Ok([entry]) if ![EntryKind::Folder, EntryKind::Link].contains(&entry.kind) => {
            Ok((source, entry))
        }
        _ => Err(Code::Invalid
            .because(format!("{source} is not a file"))
            .hint("fetch it with `remuda get`")),
    }
}

struct Pipe(mpsc::Sender<Bytes>);

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Bytes::copy_from_slice(bytes));
        sent.map(|()| bytes.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Content {
    first: Option<Bytes>,
    pieces: mpsc::Receiver<Bytes>,
}

impl futures_core::Stream for Content {
    type Item = io::Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        match self.first.take() {
            Some(first) => Poll::Ready(Some(Ok(first))),
            None => self.pieces.poll_recv(context).map(|piece| piece.map(Ok)),
        }
    }
}
