//! Lets other threads wake an event loop from its poll.
//!
//! A wake makes a system call only if the loop is parked. Otherwise it costs one atomic operation.
//! A wake carries no data; the loop finds the work in its own queues.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use rustix::event::EventfdFlags;

/// The loop is running and has not been woken since it last checked its queues.
const WORKING: u8 = 0;
/// The loop is waiting in its poll, or is about to.
const PARKED: u8 = 1;
/// The loop was woken and must check its queues before it parks.
const WOKEN: u8 = 2;

/// A handle that wakes an event loop. Clones wake the same loop.
#[derive(Clone, Debug)]
pub struct Waker {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    state: AtomicU8,
    event: OwnedFd,
}

impl Waker {
    /// Creates a waker and its event descriptor.
    ///
    /// # Errors
    /// Fails if the process has no descriptor left.
    pub(crate) fn new() -> io::Result<Waker> {
        let event = rustix::event::eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        Ok(Waker { shared: Arc::new(Shared { state: AtomicU8::new(WORKING), event }) })
    }

    /// Makes the loop check its queues again. Call this after queueing the work.
    pub fn wake(&self) {
        // Release: a thread that sees WOKEN also sees the work queued before. This swap is totally
        // ordered with the loop's operations on the state. Either the loop parked first and we
        // write to the descriptor, or it sees WOKEN and does not park.
        if self.shared.state.swap(WOKEN, Ordering::AcqRel) == PARKED {
            // The write fails only if the counter is full, which wakes the loop anyway.
            let _ = rustix::io::write(&self.shared.event, &1u64.to_ne_bytes());
        }
    }

    /// Marks the loop as parked. Returns false if it must check its queues first.
    pub(crate) fn park(&self) -> bool {
        let state = &self.shared.state;
        state.compare_exchange(WORKING, PARKED, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    /// Marks the loop as running, before it checks its queues. Later wakes apply to the next poll.
    ///
    /// `readable` is true if the descriptor fired. Returns true if a thread woke the loop.
    pub(crate) fn unpark(&self, readable: bool) -> bool {
        // Acquire: the loop sees all work queued before the wake that this swap clears.
        let before = self.shared.state.swap(WORKING, Ordering::AcqRel);
        if readable {
            let mut count = [0; 8];
            // The read only drains the descriptor, so it is fine if it is already empty.
            let _ = rustix::io::read(&self.shared.event, &mut count);
        }
        before == WOKEN
    }

    /// Returns the descriptor to poll.
    pub(crate) fn descriptor(&self) -> &OwnedFd {
        &self.shared.event
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_readable(waker: &Waker) -> bool {
        let mut count = [0; 8];
        rustix::io::read(&waker.shared.event, &mut count).is_ok()
    }

    #[test]
    fn the_descriptor_is_written_once_and_only_for_a_parked_loop() {
        let waker = Waker::new().unwrap();
        waker.wake();
        assert!(!is_readable(&waker));
        assert!(!waker.park(), "it was woken and has not looked");
        waker.unpark(false);
        assert!(waker.park());
        waker.wake();
        waker.wake();
        assert!(is_readable(&waker));
        waker.unpark(false);
        assert!(waker.park());
        assert!(!is_readable(&waker));
    }
}
