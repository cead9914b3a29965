//! Finishes storing the large outputs of ended tasks, while their slots run the next ones.
//!
//! The open files keep the content after the task's folder is cleared. The event loop asks here for the
//! uploads that the logic waits for, so no outcome is reported before its outputs are durable.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::future::Future;
use std::path::Path;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

use client::logic::transfer::PutReport;
use client::{ClientError, PendingResult};
use proto::ids::JobId;

use super::listing::shown;

/// The most bytes and files that are stored behind the slots of a worker.
const BYTES: u64 = 1 << 30;
const FILES: usize = 256;

/// Up to this size they may be any number of tasks behind, and beyond it one for each slot. A longer queue
/// would store nothing sooner, and only take memory.
const FEW_BYTES: u64 = 64 << 20;

/// They also take at most this part of the free disk space, which the next tasks may need.
const FREE_PART: u64 = 16;

/// A file that is being stored.
#[derive(Debug)]
pub(super) struct Upload {
    pub(super) name: Vec<u8>,
    pub(super) length: u64,
    pub(super) begun: PendingResult<PutReport>,
    /// Keeps the file open while the upload reads it.
    pub(super) _file: File,
    /// True if no later task can change the file.
    pub(super) is_private: bool,
}

impl Upload {
    /// Returns the stamp of the file once it is durable, or the reason why it is not.
    pub(super) fn poll(&mut self, waker: &Waker) -> Poll<Result<u64, String>> {
        Pin::new(&mut self.begun).poll(&mut Context::from_waker(waker)).map(|stored| {
            let stored = stored.map_err(ClientError::Stopped).flatten();
            stored
                .map(|it| it.stamp)
                .map_err(|it| format!("cannot store {}: {it}", shown(&self.name)))
        })
    }
}

/// The uploads of a worker's ended tasks. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Uploads {
    state: Arc<Mutex<State>>,
    waker: Waker,
    slot_count: u32,
}

#[derive(Debug, Default)]
struct State {
    tasks: BTreeMap<u64, TaskUploads>,
    last_number: u64,
    /// True from a failure until a slot has stored a file by itself. Slots pause after a failure, so
    /// storage that refuses at once does not use up the attempts of all tasks.
    has_failed: bool,
}

#[derive(Debug)]
struct TaskUploads {
    job: JobId,
    files: VecDeque<Upload>,
    stamp: u64,
}

struct WakeLoop(node::waker::Waker);

impl Wake for WakeLoop {
    fn wake(self: Arc<Self>) {
        self.0.wake();
    }
}

impl Uploads {
    /// Creates an empty set, which wakes the event loop when an upload gets further.
    pub(crate) fn new(slot_count: u32, waker: node::waker::Waker) -> Uploads {
        let waker = Waker::from(Arc::new(WakeLoop(waker)));
        Uploads { state: Arc::default(), waker, slot_count }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the uploads of a task from its slot if there is room, and returns their number.
    pub(super) fn take_over(
        &self,
        job: JobId,
        files: &mut VecDeque<Upload>,
        folder: &Path,
    ) -> Option<u64> {
        if files.is_empty() || !files.iter().all(|it| it.is_private) {
            return None;
        }
        let (room, mut state) = (room_beside(folder), self.state());
        let all = || state.tasks.values().flat_map(|it| &it.files).chain(&*files);
        let is_behind = state.tasks.len() >= self.slot_count as usize;
        let room = if is_behind { room.min(FEW_BYTES) } else { room };
        if state.has_failed
            || all().count() > FILES
            || all().map(|it| it.length).sum::<u64>() > room
        {
            return None;
        }
        state.last_number += 1;
        let number = state.last_number;
        state
            .tasks
            .insert(number, TaskUploads { job, files: std::mem::take(files), stamp: u64::MAX });
        Some(number)
    }

    /// Records that storage takes files again.
    pub(super) fn note_success(&self) {
        self.state().has_failed = false;
    }

    /// Returns the lowest stamp of a task's files once all are durable, or its job and the failure.
    pub(crate) fn poll(&self, number: u64) -> Option<Result<u64, (JobId, String)>> {
        let mut state = self.state();
        let task = state.tasks.get_mut(&number)?;
        let ended = loop {
            match task.files.front_mut().map(|it| it.poll(&self.waker)) {
                None => break Ok(task.stamp),
                Some(Poll::Pending) => return None,
                Some(Poll::Ready(Err(why))) => break Err((task.job, why)),
                Some(Poll::Ready(Ok(stamp))) => {
                    task.stamp = task.stamp.min(stamp);
                    task.files.pop_front();
                }
            }
        };
        state.has_failed |= ended.is_err();
        state.tasks.remove(&number);
        Some(ended)
    }
}

/// Returns the bytes that removed files may take on the disk of a folder.
fn room_beside(folder: &Path) -> u64 {
    /// NFS and FUSE keep a removed file that is open under another name, so its folder would stay.
    const RENAMING: [u64; 2] = [0x6969, 0x6573_5546];
    let disk = rustix::fs::statfs(folder).ok().filter(|it| !RENAMING.contains(&(it.f_type as u64)));
    disk.map_or(0, |it| BYTES.min(it.f_bavail.saturating_mul(it.f_bsize as u64) / FREE_PART))
}
