//! A sequence of items that a thread of its own fetches ahead of the reader.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_core::Stream;
use tokio::sync::mpsc::{Receiver, Sender, channel};

use crate::error::{Error, Result};

/// The number of items that are fetched ahead. It bounds the memory of a slow reader.
const AHEAD: usize = 16;

/// Items that arrive over time, such as the results of a job.
///
/// An error is the last item. The feed is also a [`Stream`]. It has a thread and a connection of its
/// own, which end when it is dropped.
#[derive(Debug)]
#[must_use = "a feed does nothing for you unless you read it"]
pub struct Feed<T> {
    items: Receiver<Result<Option<T>>>,
    has_ended: bool,
}

/// The side of a feed that its thread fills.
pub(crate) struct Outlet<T>(Sender<Result<Option<T>>>);

impl<T> Outlet<T> {
    /// Waits for room and passes an item on. Returns false if the reader is gone.
    pub(crate) fn send(&self, item: T) -> bool {
        self.0.blocking_send(Ok(Some(item))).is_ok()
    }

    pub(crate) fn is_open(&self) -> bool {
        !self.0.is_closed()
    }
}

impl<T: Send + 'static> Feed<T> {
    /// Starts a thread that runs `fill`.
    pub(crate) fn start(fill: impl FnOnce(&Outlet<T>) -> Result<()> + Send + 'static) -> Feed<T> {
        let (sender, items) = channel(AHEAD);
        let outlet = Outlet(sender.clone());
        let thread = std::thread::Builder::new().name("remuda feed".into()).spawn(move || {
            let end = fill(&outlet).map(|()| None);
            // The reader may be gone.
            let _ = outlet.0.blocking_send(end);
        });
        if let Err(error) = thread {
            // The channel is new, so it has room.
            let _ = sender.try_send(Err(Error::cannot("start a thread", &error)));
        }
        Feed { items, has_ended: false }
    }
}

impl<T> Feed<T> {
    /// Waits for the next item. Returns `None` after the last one.
    ///
    /// If this future is dropped before it is ready, the next call returns the item.
    pub async fn next(&mut self) -> Result<Option<T>> {
        std::future::poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await.transpose()
    }

    /// Waits for all remaining items.
    pub async fn collect(mut self) -> Result<Vec<T>> {
        let mut all = Vec::new();
        while let Some(item) = self.next().await? {
            all.push(item);
        }
        Ok(all)
    }
}

impl<T> Stream for Feed<T> {
    type Item = Result<T>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<T>>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        self.items.poll_recv(context).map(|item| {
            // A thread that has panicked must not look like the end of the items.
            let item = item.unwrap_or_else(|| Err(client::Closed.into()));
            self.has_ended = !matches!(item, Ok(Some(_)));
            item.transpose()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_feed_whose_thread_dies_ends_with_an_error() {
        let mut feed = Feed::start(|outlet| {
            outlet.send(7);
            panic!("planted");
        });
        assert_eq!(feed.next().await, Ok(Some(7)));
        assert!(feed.next().await.is_err());
        assert_eq!(feed.next().await, Ok(None));
    }
}
