//! A thread pool for work that waits for storage or disk, so that the threads receiving kernel
//! requests never wait.
//!
//! Unlike with `node`'s pool, any thread can submit, and no result comes back: the work replies to
//! the kernel itself. On drop, the threads exit after their current work. They are not joined,
//! because one of them may be the last owner. No pool from a crate puts reads ahead behind the
//! reads that a task waits for, or tells work that it waited too long.

use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use node::clock::Clock;
use parking_lot::{Condvar, Mutex, MutexGuard};
use proto::time::{Duration, Instant};

type Work = Box<dyn FnOnce(Timeliness) + Send>;

/// The longest time that work may wait for a thread. If storage is unresponsive, each item blocks a
/// thread for half a minute, and queued work should not wait for all of those in turn.
pub(crate) const LONGEST_WAIT: Duration = Duration::from_secs(45);

/// An indication of whether work waited too long in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Timeliness {
    /// The work started in time.
    InTime,
    /// The work started so late that it should be refused.
    Late,
}

/// The number of optional work items queued per thread. It is a low estimate, because read-ahead
/// should arrive only shortly before its reader.
const AHEAD: usize = 4;

struct Queue {
    work: VecDeque<(Instant, Work)>,
    /// Optional work, which runs only when no other work is queued.
    ahead: VecDeque<(Instant, Work)>,
    is_closed: bool,
}

struct Shared {
    queue: Mutex<Queue>,
    has_work: Condvar,
    clock: Clock,
}

impl Shared {
    // No work runs under the lock, so a panic cannot have left it half changed.
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }

    fn run(&self) {
        while let Some((since, work)) = self.next() {
            let is_late = self.clock.now().since(since) > LONGEST_WAIT;
            let begun = if is_late { Timeliness::Late } else { Timeliness::InTime };
            // A panic in one operation must not stop the others. Its dropped reply sends the kernel
            // an error.
            if catch_unwind(AssertUnwindSafe(|| work(begun))).is_err() {
                tracing::error!("an operation of the mount panicked");
            }
        }
    }

    fn next(&self) -> Option<(Instant, Work)> {
        let mut queue = self.queue();
        loop {
            if queue.is_closed {
                return None;
            }
            if let Some(work) = queue.work.pop_front() {
                return Some(work);
            }
            if let Some(work) = queue.ahead.pop_front() {
                return Some(work);
            }
            self.has_work.wait(&mut queue);
        }
    }
}

/// A pool of threads with a bounded queue.
pub(crate) struct ThreadPool {
    shared: Arc<Shared>,
    capacity: usize,
    ahead_capacity: usize,
}

impl ThreadPool {
    /// Starts the threads, with room for `capacity` queued work items.
    pub(crate) fn start(name: &str, threads: usize, capacity: usize) -> io::Result<ThreadPool> {
        let queue = Queue { work: VecDeque::new(), ahead: VecDeque::new(), is_closed: false };
        let shared = Arc::new(Shared {
            queue: Mutex::new(queue),
            has_work: Condvar::new(),
            clock: Clock::start(),
        });
        let ahead_capacity = threads.max(1) * AHEAD;
        let workers = ThreadPool { shared: Arc::clone(&shared), capacity, ahead_capacity };
        for _ in 0..threads.max(1) {
            let shared = Arc::clone(&shared);
            let thread = std::thread::Builder::new().name(name.to_owned());
            thread.spawn(move || shared.run())?;
        }
        Ok(workers)
    }

    /// Queues work. If the queue is full, drops the work and returns false.
    #[must_use]
    pub(crate) fn submit(&self, work: impl FnOnce(Timeliness) + Send + 'static) -> bool {
        let now = self.shared.clock.now();
        let mut queue = self.shared.queue();
        if queue.work.len() >= self.capacity {
            return false;
        }
        queue.work.push_back((now, Box::new(work)));
        drop(queue);
        self.shared.has_work.notify_one();
        true
    }

    /// Runs `work` in time or not at all. If the queue is full or the work waits too long, it is
    /// dropped, which fails the reply that it owns.
    pub(crate) fn resolve(&self, work: impl FnOnce() + Send + 'static) {
        let work = move |begun| match begun {
            Timeliness::InTime => work(),
            Timeliness::Late => tracing::warn!("an operation waited too long for others: refused"),
        };
        if !self.submit(work) {
            tracing::warn!("too much is asked at once: one operation is refused");
        }
    }

    /// Queues optional work at low priority. If that queue is full, drops the work and returns
    /// false.
    #[must_use]
    pub(crate) fn submit_ahead(&self, work: impl FnOnce(Timeliness) + Send + 'static) -> bool {
        let now = self.shared.clock.now();
        let mut queue = self.shared.queue();
        if queue.ahead.len() >= self.ahead_capacity {
            return false;
        }
        queue.ahead.push_back((now, Box::new(work)));
        drop(queue);
        self.shared.has_work.notify_one();
        true
    }
}

impl Drop for ThreadPool {
    fn drop(&mut self) {
        let dropped = {
            let mut queue = self.shared.queue();
            queue.is_closed = true;
            (std::mem::take(&mut queue.work), std::mem::take(&mut queue.ahead))
        };
        self.shared.has_work.notify_all();
        // Drop the closures outside the lock, because dropping them replies to the kernel.
        drop(dropped);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn required_work_runs_first_and_excess_work_is_refused() {
        let workers = ThreadPool::start("test", 1, 1).unwrap();
        let (done, all_done) = channel();
        let (advance, gate) = channel::<()>();
        let first = done.clone();
        assert!(workers.submit(move |_| {
            first.send(0).unwrap();
            gate.recv().unwrap();
        }));
        assert_eq!(all_done.recv().unwrap(), 0, "the thread is busy from here on");
        let second = done.clone();
        let third = done;
        for _ in 0..AHEAD {
            let third = third.clone();
            assert!(workers.submit_ahead(move |_| third.send(2).unwrap()));
        }
        assert!(!workers.submit_ahead(|_| ()), "enough is to be done ahead");
        assert!(workers.submit(move |_| second.send(1).unwrap()));
        assert!(!workers.submit(|_| ()), "one waits already");
        advance.send(()).unwrap();
        let order: Vec<i32> = all_done.iter().take(1 + AHEAD).collect();
        assert_eq!(order, [1, 2, 2, 2, 2], "what cannot be left out is done first");
    }

    #[test]
    fn a_panic_does_not_stop_other_work() {
        let workers = ThreadPool::start("test", 1, 10).unwrap();
        let (done, all_done) = channel();
        assert!(workers.submit(|_| panic!("on purpose")));
        assert!(workers.submit(move |_| done.send(()).unwrap()));
        assert_eq!(all_done.recv(), Ok(()));
    }

    #[test]
    fn queued_work_is_dropped_with_the_pool() {
        let workers = ThreadPool::start("test", 1, 10).unwrap();
        let (advance, gate) = channel::<()>();
        let (begun, has_begun) = channel();
        assert!(workers.submit(move |_| {
            begun.send(()).unwrap();
            gate.recv().unwrap();
        }));
        has_begun.recv().unwrap();
        let (answer, dropped) = channel::<()>();
        assert!(workers.submit(move |_| answer.send(()).unwrap()));
        drop(workers);
        assert!(dropped.recv().is_err(), "nobody answers any more");
        advance.send(()).unwrap();
    }
}
