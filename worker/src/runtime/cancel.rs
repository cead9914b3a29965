//! Cancels a task that runs on another thread, or changes its time limit.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::thread::Thread;

use node::clock::Clock;
use parking_lot::{Mutex, MutexGuard};
use proto::description::DEFAULT_GRACE;
use proto::time::{Duration, Instant};
use rustix::event::{EventfdFlags, eventfd};

/// A cancellation token for a slot's tasks. The event loop sets it and the slot checks it.
#[derive(Clone, Debug)]
pub struct Cancel {
    asked: Arc<CancelFlag>,
    pub(super) slot: Thread,
    /// The lowest urgency that this clone treats as a cancellation.
    heeded: Urgency,
}

/// How soon a task must end.
#[derive(Clone, Copy, Debug)]
enum Urgency {
    /// After the job's grace period.
    Cancelled = 1,
    /// After [`DEFAULT_GRACE`] at most.
    Stopping,
    Killed,
}

#[derive(Debug, Default)]
struct CancelFlag {
    /// The highest [`Urgency`] so far; 0 for none.
    urgency: AtomicU8,
    /// True if the task stops only to be queued again.
    is_requeued: AtomicBool,
    /// The present time limit of the slot's tasks; 0 for that of their description.
    time_limit_us: AtomicU64,
    /// The eventfd that the slot polls, if it does not simply park.
    pub(super) wake: Mutex<Option<Arc<OwnedFd>>>,
}

impl Cancel {
    /// Creates a token for the tasks that the thread `slot` is about to run.
    #[must_use]
    pub fn new(slot: Thread) -> Cancel {
        Cancel { asked: Arc::default(), slot, heeded: Urgency::Cancelled }
    }

    /// Cancels the task and wakes the slot if it is waiting.
    pub fn cancel(&self) {
        self.asked.is_requeued.store(false, Ordering::Relaxed);
        self.ask(Urgency::Cancelled);
    }

    /// Cancels the task so that it can be queued again.
    pub fn requeue(&self) {
        self.asked.is_requeued.store(true, Ordering::Relaxed);
        self.ask(Urgency::Cancelled);
    }

    pub(super) fn is_requeued(&self) -> bool {
        self.asked.is_requeued.load(Ordering::Relaxed)
    }

    pub fn set_time_limit(&self, limit: Duration) {
        self.asked.time_limit_us.store(limit.as_micros(), Ordering::Relaxed);
    }

    /// Returns the present time limit of a task whose description has `described`.
    pub(super) fn time_limit(&self, described: Option<Duration>) -> Option<Duration> {
        match self.asked.time_limit_us.load(Ordering::Relaxed) {
            0 => described,
            limit_us => Some(Duration(limit_us)),
        }
    }

    /// Cancels the task because the worker is stopping.
    pub fn stop(&self) {
        self.ask(Urgency::Stopping);
    }

    /// Cancels the task without a grace period.
    pub fn kill(&self) {
        self.ask(Urgency::Killed);
    }

    /// Returns a clone that ignores everything but [`Cancel::kill`].
    pub(super) fn only_killing(&self) -> Cancel {
        Cancel { heeded: Urgency::Killed, ..self.clone() }
    }

    /// Returns how much of the job's grace period the task gets.
    pub(super) fn grace(&self, of_job: Duration) -> Duration {
        match self.asked.urgency.load(Ordering::Relaxed) {
            urgency if urgency >= Urgency::Killed as u8 => Duration::ZERO,
            urgency if urgency == Urgency::Stopping as u8 => of_job.min(DEFAULT_GRACE),
            _ => of_job,
        }
    }

    fn ask(&self, urgency: Urgency) {
        // Relaxed: the flag carries no data, and the lock and the unpark order it before the slot's
        // next check.
        self.asked.urgency.fetch_max(urgency as u8, Ordering::Relaxed);
        if let Some(wake) = &*self.wake() {
            // The write fails only if the counter overflows.
            let _ = rustix::io::write(wake, &1u64.to_ne_bytes());
        }
        self.slot.unpark();
    }

    /// Returns true if the task was cancelled.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.asked.urgency.load(Ordering::Relaxed) >= self.heeded as u8
    }

    /// Returns true if the worker is stopping.
    pub(super) fn is_stopping(&self) -> bool {
        self.asked.urgency.load(Ordering::Relaxed) >= Urgency::Stopping as u8
    }

    /// Registers an eventfd to signal on cancellation. The caller must then check for an earlier
    /// cancellation.
    fn raise(&self, wake: &Arc<OwnedFd>) {
        *self.wake() = Some(wake.clone());
    }

    pub(super) fn wake(&self) -> MutexGuard<'_, Option<Arc<OwnedFd>>> {
        // A panic under the lock cannot leave the value inconsistent.
        self.asked.wake.lock()
    }

    /// Parks the slot's thread until `until`, or until the task is cancelled.
    pub(super) fn wait(&self, clock: Clock, until: Instant) {
        while !self.is_cancelled() {
            let left = until.since(clock.now());
            if left == Duration::ZERO {
                break;
            }
            std::thread::park_timeout(left.to_std());
        }
    }
}

/// The eventfd that wakes a polling slot on cancellation. It is created on first use.
#[derive(Debug, Default)]
pub(super) struct Wake(Option<Arc<OwnedFd>>);

impl Wake {
    /// Registers the eventfd with `cancel` and returns it. See [`Cancel::raise`].
    pub(super) fn register_with(&mut self, cancel: &Cancel) -> io::Result<Arc<OwnedFd>> {
        let wake = match self.0.take() {
            Some(wake) => wake,
            None => Arc::new(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?),
        };
        cancel.raise(&wake);
        Ok(self.0.insert(wake).clone())
    }
}
