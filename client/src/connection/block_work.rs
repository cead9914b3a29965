//! Reads and verifies large blocks on a pool of threads, so that the client's event loop only moves them.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use node::pool::Pool;
use node::waker::Waker;

use crate::files::local_blocks::read_block;
use crate::files::source::Source;
use crate::logic::transfer::{BlockFile, Checked, HEAVY_BYTES, Parcels, PutId, Unchecked};

/// The fewest threads. Some of them may wait for a disk.
const LEAST_THREADS: usize = 2;

pub(super) enum Work {
    Check(Unchecked),
    /// Read and check the file of a storage node on this machine.
    ReadFile(BlockFile),
    /// Read a block of a put into a record for each of `count` nodes.
    Pack {
        put: PutId,
        index: usize,
        source: Arc<dyn Source>,
        offset: u64,
        length: usize,
        count: usize,
    },
}

pub(super) enum Finished {
    Checked(Checked),
    Unreadable(BlockFile),
    Packed { put: PutId, index: usize, parcels: Result<Parcels, String> },
}

impl Work {
    fn is_light(&self) -> bool {
        matches!(self, Work::Pack { length, .. } if *length < HEAVY_BYTES)
    }

    fn perform(self) -> Finished {
        match self {
            Work::Check(bytes) => Finished::Checked(bytes.check()),
            Work::ReadFile(file) => match read_block(&file) {
                Some(content) => Finished::Checked(file.with(content).check()),
                None => Finished::Unreadable(file),
            },
            Work::Pack { put, index, source, offset, length, count } => {
                let append = |record: &mut Vec<u8>| source.append(offset, length, record);
                Finished::Packed { put, index, parcels: Parcels::pack(length, count, append) }
            }
        }
    }
}

/// A queue of work. Its threads start with the first large block.
pub(super) struct BlockWork {
    waker: Arc<Mutex<Waker>>,
    pool: Option<Pool<Finished>>,
    /// The windows of the transfers bound this.
    waiting: VecDeque<Work>,
}

impl BlockWork {
    /// Creates an empty queue. `waker` wakes the event loop when work is finished.
    pub(super) fn new(waker: Arc<Mutex<Waker>>) -> BlockWork {
        BlockWork { waker, pool: None, waiting: VecDeque::new() }
    }

    /// Queues work. Performs it at once if it is light, or if no thread can be started.
    pub(super) fn begin(&mut self, work: Work) -> Option<Finished> {
        if work.is_light() {
            return Some(work.perform());
        }
        if self.pool.is_none() {
            let waker = Arc::clone(&self.waker);
            let wake = move || waker.lock().unwrap_or_else(PoisonError::into_inner).wake();
            let threads = node::cores::threads().max(LEAST_THREADS);
            self.pool = Pool::start("remuda-blocks", threads, 2 * threads, wake).ok();
        }
        let Some(pool) = &mut self.pool else { return Some(work.perform()) };
        self.waiting.push_back(work);
        pool.fill(&mut self.waiting, |work| move || work.perform());
        None
    }

    /// Returns the next result, if any.
    pub(super) fn take(&mut self) -> Option<Finished> {
        let pool = self.pool.as_mut()?;
        let finished = pool.take()?;
        pool.fill(&mut self.waiting, |work| move || work.perform());
        Some(finished)
    }
}
