//! Moves blocking work away from the threads of the runtime, and waits for futures without one.

use std::ops::Deref;
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;

use node::clock::Clock;
use node::unpark::thread_waker;

use crate::error::{Error, Result};

/// Runs `work` on tokio's pool for blocking calls. It runs to its end if the future is dropped.
pub(crate) async fn unblock<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| match error.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        Err(error) => Err(Error::cannot("finish the request", &error)),
    })
}

/// Blocks this thread until a future is ready, or until `longest` has passed.
pub(crate) fn block_on<T>(future: impl Future<Output = T>, longest: Duration) -> Option<T> {
    // Inside a runtime, tokio would otherwise make the future yield to a scheduler that is blocked.
    let mut future = pin!(tokio::task::coop::unconstrained(future));
    let waker = thread_waker();
    let clock = Clock::start();
    loop {
        if let Poll::Ready(value) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Some(value);
        }
        std::thread::park_timeout(longest.checked_sub(elapsed(&clock))?);
    }
}

/// Returns the time since a clock was started.
pub(crate) fn elapsed(clock: &Clock) -> Duration {
    clock.now().since(proto::time::Instant(0)).to_std()
}

/// A value whose `drop` waits for a thread. Inside a runtime, it is dropped on the blocking pool.
#[derive(Debug)]
pub(crate) struct SlowDrop<T: Send + 'static>(Option<T>);

impl<T: Send> SlowDrop<T> {
    pub(crate) fn new(value: T) -> SlowDrop<T> {
        SlowDrop(Some(value))
    }

    /// Drops the value on this thread.
    pub(crate) fn drop_here(mut self) {
        self.0 = None;
    }
}

impl<T: Send> Deref for SlowDrop<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect("only dropping takes the value")
    }
}

impl<T: Send> Drop for SlowDrop<T> {
    fn drop(&mut self) {
        if let (Some(value), Ok(runtime)) = (self.0.take(), tokio::runtime::Handle::try_current()) {
            runtime.spawn_blocking(move || drop(value));
        }
    }
}
