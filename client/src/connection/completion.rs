//! A one-shot channel whose receiver can block or be awaited.
//!
//! It needs no runtime: the sender wakes the future, under any executor. The `oneshot` crate does
//! not fit, because it panics if a receiver that was polled later blocks, which `Pending` allows.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use proto::time::Duration;

#[derive(Debug)]
struct State<T> {
    value: Option<T>,
    is_closed: bool,
    /// True if a thread blocks on the value. Notifying costs a system call even without a waiter.
    is_waited_for: bool,
    waker: Option<Waker>,
}

#[derive(Debug)]
struct Shared<T> {
    state: Mutex<State<T>>,
    changed: Condvar,
}

impl<T> Shared<T> {
    // Poisoning is harmless: a panic cannot leave the state half updated.
    fn lock(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn close(&self, value: Option<T>) {
        let (is_waited_for, waker) = {
            let mut state = self.lock();
            if value.is_some() {
                state.value = value;
            }
            state.is_closed = true;
            (state.is_waited_for, state.waker.take())
        };
        if is_waited_for {
            self.changed.notify_all();
        }
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// The error for a value that will never arrive because its sender has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Closed;

impl std::fmt::Display for Closed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the client was stopped")
    }
}

impl std::error::Error for Closed {}

/// The sending half. Dropping it without a value closes the channel.
#[derive(Debug)]
pub(crate) struct Completer<T>(Arc<Shared<T>>);

impl<T> Completer<T> {
    pub(crate) fn complete(self, value: T) {
        self.0.close(Some(value));
    }
}

impl<T> Drop for Completer<T> {
    fn drop(&mut self) {
        if !self.0.lock().is_closed {
            self.0.close(None);
        }
    }
}

/// The receiving half. Call [`Pending::wait`], or `await` it under any executor.
#[derive(Debug)]
#[must_use = "the operation continues, but its result is lost"]
pub struct Pending<T>(Arc<Shared<T>>);

impl<T> Pending<T> {
    /// Blocks until the value arrives.
    pub fn wait(self) -> Result<T, Closed> {
        let mut state = self.0.lock();
        loop {
            if let Some(value) = state.value.take() {
                return Ok(value);
            }
            if state.is_closed {
                return Err(Closed);
            }
            state.is_waited_for = true;
            state = self.0.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Waits at most `longest` for the value. After `None`, the caller may wait again.
    pub fn wait_for(&mut self, longest: Duration) -> Result<Option<T>, Closed> {
        let mut state = self.0.lock();
        state.is_waited_for = true;
        let is_open = |state: &mut State<T>| state.value.is_none() && !state.is_closed;
        let waited = self.0.changed.wait_timeout_while(state, longest.to_std(), is_open);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        match state.value.take() {
            Some(value) => Ok(Some(value)),
            None if state.is_closed => Err(Closed),
            None => Ok(None),
        }
    }

    /// Returns the value if it has already arrived.
    pub fn try_take(&mut self) -> Result<Option<T>, Closed> {
        let mut state = self.0.lock();
        match state.value.take() {
            Some(value) => Ok(Some(value)),
            None if state.is_closed => Err(Closed),
            None => Ok(None),
        }
    }
}

impl<T> Future for Pending<T> {
    type Output = Result<T, Closed>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut state = self.0.lock();
        if let Some(value) = state.value.take() {
            return Poll::Ready(Ok(value));
        }
        if state.is_closed {
            return Poll::Ready(Err(Closed));
        }
        state.waker = Some(context.waker().clone());
        Poll::Pending
    }
}

/// Creates a channel and returns its two halves.
pub(crate) fn completion<T>() -> (Completer<T>, Pending<T>) {
    let state = State { value: None, is_closed: false, is_waited_for: false, waker: None };
    let shared = Arc::new(Shared { state: Mutex::new(state), changed: Condvar::new() });
    (Completer(Arc::clone(&shared)), Pending(shared))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[test]
    fn a_value_crosses_threads() {
        let (completer, mut pending) = completion();
        assert_eq!(pending.wait_for(Duration::from_millis(1)), Ok(None));
        let waiter = std::thread::spawn(move || pending.wait());
        completer.complete(7);
        assert_eq!(waiter.join().unwrap(), Ok(7));
    }

    #[test]
    fn dropping_the_sender_closes_the_channel() {
        let (completer, mut pending) = completion::<u8>();
        assert_eq!(pending.try_take(), Ok(None));
        drop(completer);
        assert_eq!(pending.try_take(), Err(Closed));
        assert_eq!(pending.wait_for(Duration::from_secs(600)), Err(Closed));
        assert_eq!(pending.wait(), Err(Closed));
    }

    struct Count(AtomicU32);

    impl std::task::Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    #[test]
    fn a_future_is_woken_when_its_value_arrives() {
        let (completer, mut pending) = completion();
        let count = Arc::new(Count(AtomicU32::new(0)));
        let waker = Waker::from(Arc::clone(&count));
        let mut context = Context::from_waker(&waker);
        assert!(Pin::new(&mut pending).poll(&mut context).is_pending());
        assert_eq!(count.0.load(Ordering::SeqCst), 0);
        completer.complete("here");
        assert_eq!(count.0.load(Ordering::SeqCst), 1);
        assert_eq!(Pin::new(&mut pending).poll(&mut context), Poll::Ready(Ok("here")));
    }
}
