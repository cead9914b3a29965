//! The thread that writes register changes: it stores all queued changes together, wakes the event
//! loop, and rewrites the log between groups.
//!
//! Registers have their own thread, so that they do not wait for megabytes of blocks.

use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, TryRecvError, channel};
use std::thread::JoinHandle;

use node::clock::Clock;
use proto::time::Duration;

use super::store::Store;
use crate::logic::register_changes::{Job, JobDone};

/// The maximum number of changes in one group. The rest wait for the next group.
const GROUP_COUNT: usize = 4096;

/// The interval between two calls of [`Store::guard_log`].
const GUARD_INTERVAL: Duration = Duration::from_secs(5);

/// The event loop's handle to the register thread. Dropping it waits for the writes in progress.
#[derive(Debug)]
pub struct RegisterThread {
    jobs: Option<Sender<Job>>,
    done: Receiver<JobDone>,
    thread: Option<JoinHandle<()>>,
}

impl RegisterThread {
    /// Starts the thread. The thread calls `wake` after each group to interrupt the event loop's
    /// poll; the loop then calls [`RegisterThread::take`].
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub fn start(store: Store, wake: impl Fn() + Send + 'static) -> io::Result<RegisterThread> {
        let (jobs, waiting) = channel();
        let (report, done) = channel();
        let thread = std::thread::Builder::new().name("registers".into());
        let thread = thread.spawn(move || run(store, &waiting, &report, &wake))?;
        Ok(RegisterThread { jobs: Some(jobs), done, thread: Some(thread) })
    }

    /// Queues a change. Admission control in the logic bounds the queue.
    ///
    /// # Panics
    /// Panics if the register thread has panicked, so that a bug there does not go unnoticed.
    pub fn change(&self, job: Job) {
        let jobs = self.jobs.as_ref().expect("there until it is dropped");
        jobs.send(job).expect("the registers' thread runs until it is dropped");
    }

    /// Returns the next result, if one is ready.
    #[must_use]
    pub fn take(&self) -> Option<JobDone> {
        self.done.try_recv().ok()
    }
}

impl Drop for RegisterThread {
    fn drop(&mut self) {
        self.jobs = None;
        if let Some(thread) = self.thread.take() {
            // If the thread panicked, its message was already printed.
            let _ = thread.join();
        }
    }
}

fn run(mut store: Store, waiting: &Receiver<Job>, report: &Sender<JobDone>, wake: &dyn Fn()) {
    let clock = Clock::start();
    let mut guard_at = clock.now();
    let mut has_more = store.tidy();
    loop {
        if guard_at <= clock.now() {
            guard_at = clock.now() + GUARD_INTERVAL;
            guard(&mut store);
        }
        let first = if has_more { waiting.try_recv() } else { wait(waiting) };
        match first {
            Ok(first) => {
                let mut jobs = vec![first];
                jobs.extend(waiting.try_iter().take(GROUP_COUNT - 1));
                for done in store.store(jobs) {
                    // The receiver may be gone during shutdown.
                    let _ = report.send(done);
                }
                wake();
            }
            Err(TryRecvError::Empty) => {}
            Err(TryRecvError::Disconnected) => return guard(&mut store),
        }
        has_more = store.tidy();
    }
}

fn wait(waiting: &Receiver<Job>) -> Result<Job, TryRecvError> {
    waiting.recv_timeout(GUARD_INTERVAL.to_std()).map_err(|error| match error {
        RecvTimeoutError::Timeout => TryRecvError::Empty,
        RecvTimeoutError::Disconnected => TryRecvError::Disconnected,
    })
}

fn guard(store: &mut Store) {
    // The disk may be full. The next look tries again.
    if let Err(error) = store.guard_log() {
        tracing::debug!(%error, "the log of registers cannot be guarded");
    }
}
