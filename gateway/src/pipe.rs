//! Connects the bodies of requests and answers to blocking threads, with little memory in between.

use std::io::{self, Read, Write};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes};
use futures_core::Stream;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::problem::{Code, Problem, Result};
use crate::threads::Threads;

/// The time for which an upload may send nothing.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns a body and its sending end. After an error the connection ends without the body's end, so
/// that the client notices.
pub(crate) fn channel<T>() -> (mpsc::Sender<Result<T>>, Received<T>) {
    let (sender, pieces) = mpsc::channel(1);
    (sender, Received { first: None, pieces })
}

/// Returns the body that a thread writes. It waits for the first bytes, so that an early failure still
/// gets its status.
pub(crate) async fn written(
    threads: &Threads,
    write: impl FnOnce(&mut Writer) -> Result<()> + Send + 'static,
) -> Result<Body> {
    let (permit, (sender, mut received)) = (threads.permit().await?, channel());
    let mut writer = Writer(sender.clone());
    let writing = tokio::task::spawn_blocking(move || (write(&mut writer), permit).0);
    tokio::spawn(async move {
        if let Err(problem) = writing.await.map_err(Problem::from).flatten() {
            // The client may have left.
            let _ = sender.send(Err(problem)).await;
        }
    });
    received.first = received.pieces.recv().await.transpose()?;
    Ok(Body::from_stream(received))
}

pub(crate) struct Writer(mpsc::Sender<Result<Bytes>>);

impl Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
        sent.map(|()| bytes.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(crate) struct Received<T> {
    first: Option<T>,
    pieces: mpsc::Receiver<Result<T>>,
}

impl<T: Unpin> Stream for Received<T> {
    type Item = io::Result<T>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        match self.first.take() {
            Some(first) => Poll::Ready(Some(Ok(first))),
            None => self.pieces.poll_recv(context).map_err(|it| io::Error::other(it.error)),
        }
    }
}

/// The body of a request, for a blocking thread.
pub(crate) struct Reader {
    body: BodyDataStream,
    piece: Bytes,
    pub(crate) length: u64,
    /// The reason why reading has failed.
    pub(crate) problem: Option<Problem>,
}

impl Reader {
    pub(crate) fn new(body: Body) -> Reader {
        Reader { body: body.into_data_stream(), piece: Bytes::new(), length: 0, problem: None }
    }
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            let next = std::future::poll_fn(|context| Pin::new(&mut self.body).poll_next(context));
            self.problem = Some(
                match Handle::current().block_on(async { timeout(READ_TIMEOUT, next).await }) {
                    Ok(None) => return Ok(0),
                    Ok(Some(Ok(piece))) => {
                        self.piece = piece;
                        continue;
                    }
                    Ok(Some(Err(_))) => Code::Invalid.because("the body is cut off"),
                    Err(_) => Code::TooSlow.because("the body has stalled for 30 s"),
                },
            );
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let taken = self.piece.split_to(buffer.len().min(self.piece.len()));
        buffer[..taken.len()].copy_from_slice(&taken);
        self.length += taken.len() as u64;
        Ok(taken.len())
    }
}
