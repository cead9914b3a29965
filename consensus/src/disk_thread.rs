//! Runs the jobs of a [`Disk`] on background threads, so that the event loop never waits for I/O.
//!
//! Log jobs run in order with group commit: batches that arrive during a sync share the next one.
//! Snapshots have their own thread, so that writing a large one does not delay commits. The queues
//! are unbounded, because a member limits the number of its jobs in flight.

use std::collections::VecDeque;
use std::io;
use std::mem;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::disk::{Disk, LogDisk, SnapshotDisk, WriteResult, explain};
use crate::log::LogError;
use crate::logic::job::{Done, Job, LogSpace};
use crate::logic::state_machine::StateMachine;

/// The interval between checks for free space on a full disk. An estimate: recovery is quick, and
/// each check costs only one query.
const SPACE_RETRY: Duration = Duration::from_millis(500);

struct Queue<P> {
    jobs: Mutex<(VecDeque<Job<P>>, bool)>,
    changed: Condvar,
}

impl<P> Queue<P> {
    fn new() -> Arc<Queue<P>> {
        Arc::new(Queue { jobs: Mutex::new((VecDeque::new(), false)), changed: Condvar::new() })
    }

    fn lock(&self) -> MutexGuard<'_, (VecDeque<Job<P>>, bool)> {
        self.jobs.lock()
    }

    fn push(&self, job: Job<P>) {
        self.lock().0.push_back(job);
        self.changed.notify_one();
    }

    fn close(&self) {
        self.lock().1 = true;
        self.changed.notify_one();
    }

    /// Takes all queued jobs, waiting for one as `idle` specifies. Returns `None` if it would wait
    /// on a closed queue.
    fn take(&self, idle: Idle) -> Option<VecDeque<Job<P>>> {
        let mut jobs = self.lock();
        while jobs.0.is_empty() && idle != Idle::Return {
            if jobs.1 {
                return None;
            }
            if idle == Idle::Wait {
                self.changed.wait(&mut jobs);
            } else {
                let result = self.changed.wait_for(&mut jobs, SPACE_RETRY);
                if result.timed_out() && !jobs.1 {
                    break;
                }
            }
        }
        Some(mem::take(&mut jobs.0))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Idle {
    Wait,
    /// Wait at most until the next check for free space.
    WaitForSpace,
    Return,
}

/// The disk threads of one member. Dropping this value finishes the queued jobs and joins the
/// threads.
pub struct DiskThread<P> {
    log: Arc<Queue<P>>,
    snapshots: Arc<Queue<P>>,
    threads: Vec<JoinHandle<()>>,
}

impl<P: Send + 'static> DiskThread<P> {
    /// Starts the threads.
    ///
    /// The threads call `tell` with each result; results of log jobs arrive in order. `tell` should
    /// queue the result and wake the event loop.
    ///
    /// # Errors
    /// If a thread cannot be spawned.
    pub fn start<S>(
        disk: Disk,
        tell: impl Fn(Done) + Send + Clone + 'static,
    ) -> io::Result<DiskThread<P>>
    where
        S: StateMachine<Snapshot = P>,
    {
        let log = Queue::new();
        let snapshots = Queue::new();
        let Disk { log: log_disk, snapshots: snapshot_disk } = disk;
        let mut started =
            DiskThread { log: log.clone(), snapshots: snapshots.clone(), threads: Vec::new() };
        let tell_log = tell.clone();
        started.spawn("log", move || run_log(log_disk, &log, &tell_log))?;
        started
            .spawn("snapshots", move || run_snapshots::<S>(&snapshot_disk, &snapshots, &tell))?;
        Ok(started)
    }

    fn spawn(&mut self, name: &str, run: impl FnOnce() + Send + 'static) -> io::Result<()> {
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(run)?;
        self.threads.push(thread);
        Ok(())
    }

    /// Queues a job. Never blocks.
    pub fn give(&self, job: Job<P>) {
        match job {
            Job::Persist(_) | Job::Compact { .. } => self.log.push(job),
            other => self.snapshots.push(other),
        }
    }
}

impl<P> Drop for DiskThread<P> {
    fn drop(&mut self) {
        self.log.close();
        self.snapshots.close();
        for thread in self.threads.drain(..) {
            // A panic was already printed to standard error, and `drop` cannot report it.
            drop(thread.join());
        }
    }
}

fn run_log<P>(mut disk: LogDisk, queue: &Queue<P>, tell: &impl Fn(Done)) {
    let mut batches = Vec::new();
    let mut done = Vec::new();
    let mut idle = Idle::Wait;
    let mut space = LogSpace::Enough;
    while let Some(jobs) = queue.take(idle) {
        let nothing = jobs.is_empty();
        let mut went = WriteResult::Well;
        for job in jobs {
            match job {
                Job::Persist(batch) => batches.push(batch),
                // Compaction does not wait for space, because it may free some. It discards only
                // entries that are in a durable snapshot, so no waiting batch needs them.
                Job::Compact { through } => {
                    went = disk.perform(&mut batches, &mut done);
                    if went == WriteResult::Badly || !disk.compact(through, &mut done) {
                        done.drain(..).for_each(tell);
                        return;
                    }
                }
                _ => unreachable!("only jobs of the log are in its queue"),
            }
        }
        if !batches.is_empty() {
            went = disk.perform(&mut batches, &mut done);
        }
        done.drain(..).for_each(tell);
        let found = match went {
            WriteResult::Badly => return,
            WriteResult::NoSpace(text) => Err((LogSpace::Gone, text)),
            WriteResult::Well => prepare(&mut disk, nothing, space),
        };
        idle = match &found {
            Err(_) => Idle::WaitForSpace,
            Ok(Prepared::Later) => Idle::Wait,
            Ok(Prepared::Yes) if disk.log.wants_preparing() => Idle::Return,
            Ok(Prepared::Yes) => Idle::Wait,
        };
        let (now, text) = found.err().unwrap_or_default();
        if now != space {
            space = now;
            tell(Done::DiskSpace { space, text });
        }
    }
}

/// The result of preparing the next log file.
enum Prepared {
    Yes,
    /// Preparation failed. That matters only if it still fails when the file is needed.
    Later,
}

/// Prepares the next log file ahead of time: when the queue is idle, at the latest when the current
/// file reaches its reserve, and as soon as a full disk has space again.
fn prepare(
    disk: &mut LogDisk,
    is_idle: bool,
    space: LogSpace,
) -> Result<Prepared, (LogSpace, String)> {
    let is_due = is_idle || space != LogSpace::Enough || disk.log.needs_preparing();
    if !is_due || !disk.log.wants_preparing() {
        return Ok(Prepared::Yes);
    }
    match disk.log.prepare() {
        Ok(()) => Ok(Prepared::Yes),
        Err(error @ LogError::NoSpace { .. }) => Err((LogSpace::Short, explain(&error))),
        Err(error) => {
            tracing::warn!(error = explain(&error), "cannot make a log file ready");
            Ok(Prepared::Later)
        }
    }
}

fn run_snapshots<S: StateMachine>(
    disk: &SnapshotDisk,
    queue: &Queue<S::Snapshot>,
    tell: &impl Fn(Done),
) {
    while let Some(jobs) = queue.take(Idle::Wait) {
        for job in jobs {
            disk.perform::<S>(job).into_iter().for_each(tell);
        }
    }
}
