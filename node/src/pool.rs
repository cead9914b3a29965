//! A thread pool that keeps blocking work (disk, hashing, child processes) off the event loop.
//!
//! The loop submits a closure that carries its effect's ticket and later takes the result as an
//! event. Queued work, running work and untaken results count against one limit, beyond which work
//! is refused. There are no priorities; use two pools for two classes of work. A pool with one
//! thread runs work in submission order.

use std::any::Any;
use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;

type Work<T> = Box<dyn FnOnce() -> T + Send>;
type Panic = Box<dyn Any + Send>;

/// The error of a full pool, which returns the refused work.
pub struct Full<T>(pub Box<dyn FnOnce() -> T + Send>);

impl<T> fmt::Debug for Full<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Full")
    }
}

impl<T> fmt::Display for Full<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the pool is full")
    }
}

/// A thread pool owned by one event loop. Dropping it discards queued work and waits for running
/// work.
pub struct Pool<T> {
    shared: Arc<Shared<T>>,
    threads: Vec<JoinHandle<()>>,
    capacity: usize,
    /// The number of work items submitted whose results are not yet taken.
    outstanding: usize,
}

struct Shared<T> {
    queues: Mutex<Queues<T>>,
    has_work: Condvar,
    wake: Box<dyn Fn() + Send + Sync>,
}

struct Queues<T> {
    work: VecDeque<Work<T>>,
    done: VecDeque<Result<T, Panic>>,
    /// The number of waiting threads not yet notified. Tracking it saves a system call per item in
    /// a burst of small work.
    idle: usize,
    closed: bool,
}

impl<T> fmt::Debug for Pool<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool")
            .field("threads", &self.threads.len())
            .field("capacity", &self.capacity)
            .field("outstanding", &self.outstanding)
            .finish_non_exhaustive()
    }
}

impl<T: Send + 'static> Pool<T> {
    /// Starts `threads` threads named `name`, with room for `capacity` outstanding work items.
    ///
    /// A pool thread calls `wake` after each completion. `wake` should interrupt the loop's poll,
    /// so that the loop calls [`Pool::take`].
    ///
    /// # Errors
    /// Fails if a thread cannot be spawned.
    ///
    /// # Panics
    /// If `threads` or `capacity` is zero.
    pub fn start(
        name: &str,
        threads: usize,
        capacity: usize,
        wake: impl Fn() + Send + Sync + 'static,
    ) -> io::Result<Pool<T>> {
        assert!(threads > 0 && capacity > 0, "pool {name} could never do anything");
        let shared = Arc::new(Shared {
            queues: Mutex::new(Queues {
                work: VecDeque::new(),
                done: VecDeque::new(),
                idle: 0,
                closed: false,
            }),
            has_work: Condvar::new(),
            wake: Box::new(wake),
        });
        let mut pool = Pool { shared, threads: Vec::new(), capacity, outstanding: 0 };
        for _ in 0..threads {
            let shared = Arc::clone(&pool.shared);
            let thread = std::thread::Builder::new().name(name.to_owned());
            pool.threads.push(thread.spawn(move || shared.run())?);
        }
        Ok(pool)
    }

    /// Queues work.
    ///
    /// # Errors
    /// [`Full`], which contains the work, if the pool is at capacity.
    pub fn submit(&mut self, work: impl FnOnce() -> T + Send + 'static) -> Result<(), Full<T>> {
        if self.outstanding >= self.capacity {
            return Err(Full(Box::new(work)));
        }
        self.push(Box::new(work));
        Ok(())
    }

    /// Submits items from the front of `waiting` until the pool is full. `begin` turns an item into
    /// work.
    pub fn fill<W, F: FnOnce() -> T + Send + 'static>(
        &mut self,
        waiting: &mut VecDeque<W>,
        begin: impl Fn(W) -> F,
    ) {
        while self.outstanding < self.capacity
            && let Some(next) = waiting.pop_front()
        {
            self.push(Box::new(begin(next)));
        }
    }

    fn push(&mut self, work: Work<T>) {
        self.outstanding += 1;
        let mut queues = self.shared.queues();
        queues.work.push_back(work);
        let is_waited_for = queues.idle > 0;
        queues.idle = queues.idle.saturating_sub(1);
        drop(queues);
        if is_waited_for {
            self.shared.has_work.notify_one();
        }
    }

    /// Returns the next result, in completion order.
    ///
    /// # Panics
    /// Resumes the work's panic, so that a bug on a pool thread is as visible as one on the loop.
    pub fn take(&mut self) -> Option<T> {
        let done = self.shared.queues().done.pop_front()?;
        self.outstanding -= 1;
        match done {
            Ok(value) => Some(value),
            Err(panic) => resume_unwind(panic),
        }
    }

    /// Returns the number of work items submitted whose results are not yet taken.
    #[must_use]
    pub fn outstanding(&self) -> usize {
        self.outstanding
    }
}

impl<T> Shared<T> {
    fn queues(&self) -> MutexGuard<'_, Queues<T>> {
        // No work runs under the lock, so a panic cannot have left the queues half changed.
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn run(&self) {
        while let Some(work) = self.next() {
            let done = catch_unwind(AssertUnwindSafe(work));
            self.queues().done.push_back(done);
            (self.wake)();
        }
    }

    fn next(&self) -> Option<Work<T>> {
        let mut queues = self.queues();
        loop {
            if queues.closed {
                return None;
            }
            if let Some(work) = queues.work.pop_front() {
                return Some(work);
            }
            queues.idle += 1;
            queues = self.has_work.wait(queues).unwrap_or_else(PoisonError::into_inner);
        }
    }
}

impl<T> Drop for Pool<T> {
    fn drop(&mut self) {
        let thrown_away = {
            let mut queues = self.shared.queues();
            queues.closed = true;
            std::mem::take(&mut queues.work)
        };
        self.shared.has_work.notify_all();
        // Drop the closures outside the lock, because their captures may have destructors.
        drop(thrown_away);
        for thread in self.threads.drain(..) {
            // A pool thread panics only if `wake` does, and it has then printed its message.
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, channel};

    use super::*;

    fn pool(threads: usize, capacity: usize) -> (Pool<u32>, Receiver<()>) {
        let (woken, wakes) = channel();
        let pool = Pool::start("test", threads, capacity, move || {
            let _ = woken.send(());
        });
        (pool.unwrap(), wakes)
    }

    #[test]
    fn one_thread_keeps_the_order_and_wakes_after_each() {
        let (mut pool, wakes) = pool(1, 100);
        for i in 0..100 {
            pool.submit(move || i).unwrap();
        }
        for i in 0..100 {
            wakes.recv().unwrap();
            assert_eq!(pool.take(), Some(i));
        }
        assert_eq!(pool.take(), None);
        assert_eq!(pool.outstanding(), 0);
    }

    #[test]
    fn threads_run_concurrently() {
        let (mut pool, wakes) = pool(2, 2);
        let meeting = Arc::new(std::sync::Barrier::new(2));
        for i in 0..2 {
            let meeting = Arc::clone(&meeting);
            pool.submit(move || {
                meeting.wait();
                i
            })
            .unwrap();
        }
        wakes.recv().unwrap();
        wakes.recv().unwrap();
        assert_eq!(pool.take().unwrap() + pool.take().unwrap(), 1);
    }

    #[test]
    fn untaken_results_count_against_the_capacity() {
        let (mut pool, wakes) = pool(1, 2);
        pool.submit(|| 1).unwrap();
        pool.submit(|| 2).unwrap();
        let Full(refused) = pool.submit(|| 3).unwrap_err();
        wakes.recv().unwrap();
        assert!(pool.submit(|| 4).is_err(), "done but not taken");
        assert_eq!(pool.take(), Some(1));
        pool.submit(refused).unwrap();
        wakes.recv().unwrap();
        wakes.recv().unwrap();
        assert_eq!((pool.take(), pool.take()), (Some(2), Some(3)));
    }

    #[test]
    fn fill_submits_in_order_until_the_pool_is_full() {
        let (mut pool, wakes) = pool(1, 2);
        let mut waiting = VecDeque::from([1, 2, 3]);
        pool.fill(&mut waiting, |i| move || i);
        assert_eq!((pool.outstanding(), &waiting), (2, &VecDeque::from([3])));
        wakes.recv().unwrap();
        assert_eq!(pool.take(), Some(1));
        pool.fill(&mut waiting, |i| move || i);
        wakes.recv().unwrap();
        wakes.recv().unwrap();
        assert_eq!((pool.take(), pool.take(), waiting.len()), (Some(2), Some(3), 0));
    }

    #[test]
    fn a_panic_reaches_the_owner_and_the_thread_survives() {
        let (mut pool, wakes) = pool(1, 2);
        pool.submit(|| panic!("of the test, on purpose")).unwrap();
        pool.submit(|| 7).unwrap();
        wakes.recv().unwrap();
        wakes.recv().unwrap();
        let panic = catch_unwind(AssertUnwindSafe(|| pool.take())).unwrap_err();
        assert_eq!(panic.downcast_ref(), Some(&"of the test, on purpose"));
        assert_eq!(pool.take(), Some(7));
    }

    #[test]
    fn drop_waits_for_running_work_and_discards_queued_work() {
        let (mut pool, _wakes) = pool(1, 10);
        let (began, begins) = channel();
        let (let_go, held) = channel::<()>();
        let (ended, ends) = channel();
        let never = ended.clone();
        pool.submit(move || {
            began.send(()).unwrap();
            held.recv().unwrap();
            ended.send("first").unwrap();
            1
        })
        .unwrap();
        begins.recv().unwrap();
        pool.submit(move || {
            never.send("second").unwrap();
            2
        })
        .unwrap();
        let shared = Arc::clone(&pool.shared);
        let dropper = std::thread::spawn(move || drop(pool));
        while !shared.queues().closed {
            std::thread::yield_now();
        }
        let_go.send(()).unwrap();
        dropper.join().unwrap();
        assert_eq!(ends.iter().collect::<Vec<_>>(), ["first"]);
    }
}
