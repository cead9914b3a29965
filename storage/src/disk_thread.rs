//! The thread that writes blocks: it performs all queued jobs together and wakes the event loop.
//!
//! This is group commit without a timer. Jobs that arrive during one sync wait for the next, so an
//! idle node replies after one sync and a busy node shares each sync among many jobs. While the
//! queue is empty, the thread compacts volumes in bounded steps. See [`crate::disk`] for how blocks
//! are stored.

use std::collections::BTreeSet;
use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;

use parking_lot::Mutex;
use proto::ids::BlockId;

use crate::disk::Disk;
use crate::logic::Ticket;
use crate::logic::writes::{Put, PutDone, PutError, Touch};

/// The maximum number of jobs in one group. The rest wait for the next group.
const GROUP_COUNT: usize = 4096;

/// The number of groups between two upkeep steps under constant load (an estimate). A step takes as
/// long as a few groups.
const GROUPS_PER_UPKEEP: u32 = 16;

/// Blocks above this size are stored after the smaller ones, so that small blocks do not wait for
/// megabytes.
const LARGE_BYTES: usize = 256 << 10;

/// A write operation for the disk thread.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Job {
    /// A call of [`Disk::store`].
    Put(Put),
    /// A call of [`Disk::touch`].
    Touch {
        /// The ticket that identifies the result.
        ticket: Ticket,
        /// The blocks and their new minimum values.
        items: Vec<Touch>,
    },
    /// A call of [`Disk::delete_stamped`].
    Delete {
        /// The ticket that identifies the result.
        ticket: Ticket,
        /// The blocks to delete.
        blocks: Vec<BlockId>,
        /// Only blocks with a stamp below this are deleted.
        below: u64,
    },
}

/// The result of a [`Job`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskDone {
    /// The result of a put.
    Put(PutDone),
    /// The result of a touch.
    Touched {
        /// The ticket of the job.
        ticket: Ticket,
        /// For each item, true if the block is present and its raised values are durable.
        present: Vec<bool>,
    },
    /// The result of a delete.
    Deleted {
        /// The ticket of the job.
        ticket: Ticket,
        /// The number of blocks deleted. `Ok` means that all deletes are durable.
        result: Result<u64, PutError>,
    },
}

/// Jobs that can be performed kind by kind without changing the order of the jobs for any one
/// block.
#[derive(Default)]
struct Group {
    small: Vec<Put>,
    large: Vec<Put>,
    touches: Vec<(Ticket, Vec<Touch>)>,
    deletes: Vec<(Ticket, Vec<BlockId>, u64)>,
    touched: BTreeSet<BlockId>,
    deleted: BTreeSet<BlockId>,
}

impl Group {
    /// Returns true if `job` can join the group.
    fn fits(&self, job: &Job) -> bool {
        match job {
            Job::Put(put) => {
                !self.touched.contains(&put.block) && !self.deleted.contains(&put.block)
            }
            Job::Touch { items, .. } => !items.iter().any(|it| self.deleted.contains(&it.block)),
            Job::Delete { .. } => true,
        }
    }

    fn add(&mut self, job: Job) {
        match job {
            Job::Put(put) if put.content.len() > LARGE_BYTES => self.large.push(put),
            Job::Put(put) => self.small.push(put),
            Job::Touch { ticket, items } => {
                self.touched.extend(items.iter().map(|item| item.block));
                self.touches.push((ticket, items));
            }
            Job::Delete { ticket, blocks, below } => {
                self.deleted.extend(&blocks);
                self.deletes.push((ticket, blocks, below));
            }
        }
    }

    /// Performs all jobs. Calls `reported` after each kind, because the next kind may take long.
    fn perform(self, disk: &mut Disk, reported: &mut dyn FnMut(Vec<DiskDone>)) {
        for puts in [self.small, self.large] {
            if !puts.is_empty() {
                reported(disk.store(puts).into_iter().map(DiskDone::Put).collect());
            }
        }
        if !self.touches.is_empty() {
            let items = self.touches.iter().flat_map(|(_, items)| items).copied().collect();
            let mut present = disk.touch(items).into_iter();
            let touched = self.touches.into_iter().map(|(ticket, items)| {
                let present = present.by_ref().take(items.len()).collect();
                DiskDone::Touched { ticket, present }
            });
            reported(touched.collect());
        }
        // Deletes run separately, so that each reports its own count.
        let deletes = self.deletes.into_iter();
        let deleted = deletes.map(|(ticket, blocks, below)| {
            let result = disk.delete_stamped(&blocks, below);
            DiskDone::Deleted { ticket, result }
        });
        let deleted: Vec<DiskDone> = deleted.collect();
        if !deleted.is_empty() {
            reported(deleted);
        }
    }
}

/// Performs jobs, preserving their order for each block. Calls `reported` several times with results,
/// which may be in a different order than the jobs.
pub fn perform(disk: &mut Disk, jobs: Vec<Job>, reported: &mut dyn FnMut(Vec<DiskDone>)) {
    let mut group = Group::default();
    for job in jobs {
        if !group.fits(&job) {
            std::mem::take(&mut group).perform(disk, reported);
        }
        group.add(job);
    }
    group.perform(disk, reported);
}

/// A message to the disk thread.
enum DiskCommand {
    Job(Job),
    /// A read found a damaged block.
    Damaged,
    Stop,
}

/// The event loop's handle to the disk thread. Dropping it waits for the writes in progress.
#[derive(Debug)]
pub struct DiskThread {
    jobs: Sender<DiskCommand>,
    done: Receiver<DiskDone>,
    thread: Option<JoinHandle<()>>,
}

impl DiskThread {
    /// Starts the thread. The thread calls `wake` after each group to interrupt the event loop's
    /// poll; the loop then calls [`DiskThread::take`].
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub fn start(disk: Disk, wake: impl Fn() + Send + 'static) -> io::Result<DiskThread> {
        let (jobs, waiting) = channel();
        let (report, done) = channel();
        let alarm = Mutex::new(jobs.clone());
        disk.on_damage(move || {
            let alarm = alarm.lock();
            // A reader may outlive the thread.
            let _ = alarm.send(DiskCommand::Damaged);
        });
        let thread = std::thread::Builder::new().name("disk".into());
        let thread = thread.spawn(move || run(disk, &waiting, &report, &wake))?;
        Ok(DiskThread { jobs, done, thread: Some(thread) })
    }

    /// Queues a job. Admission control in the logic bounds the queue.
    ///
    /// # Panics
    /// Panics if the disk thread has panicked, so that a bug there does not go unnoticed.
    pub fn submit(&self, job: Job) {
        self.jobs.send(DiskCommand::Job(job)).expect("the disk thread runs until it is dropped");
    }

    /// Returns the next result, if one is ready.
    #[must_use]
    pub fn take(&self) -> Option<DiskDone> {
        self.done.try_recv().ok()
    }
}

impl Drop for DiskThread {
    fn drop(&mut self) {
        // Sending fails only if the thread panicked, and then its message was already printed.
        let _ = self.jobs.send(DiskCommand::Stop);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn run(
    mut disk: Disk,
    waiting: &Receiver<DiskCommand>,
    report: &Sender<DiskDone>,
    wake: &dyn Fn(),
) {
    let mut groups_since_upkeep = 0;
    loop {
        let first = if disk.has_upkeep() {
            waiting.try_recv().ok()
        } else {
            match waiting.recv() {
                Ok(reported) => Some(reported),
                Err(_) => return,
            }
        };
        let is_idle = first.is_none();
        let reported = first.into_iter().chain(waiting.try_iter()).take(GROUP_COUNT);
        let mut jobs = Vec::new();
        let mut is_stopping = false;
        for reported in reported {
            match reported {
                DiskCommand::Job(job) => jobs.push(job),
                DiskCommand::Damaged => groups_since_upkeep = GROUPS_PER_UPKEEP,
                DiskCommand::Stop => is_stopping = true,
            }
        }
        if !jobs.is_empty() {
            perform(&mut disk, jobs, &mut |outcomes| {
                for done in outcomes {
                    // The receiver may be gone during shutdown.
                    let _ = report.send(done);
                }
                wake();
            });
        }
        if is_stopping {
            if disk.has_damaged() {
                disk.upkeep();
            }
            return;
        }
        groups_since_upkeep += 1;
        if is_idle || groups_since_upkeep >= GROUPS_PER_UPKEEP {
            disk.upkeep();
            groups_since_upkeep = 0;
        }
    }
}
