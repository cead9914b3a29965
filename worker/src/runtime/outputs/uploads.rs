//! Finishes storing the large outputs of ended tasks, while their slots run the next ones.
//!
//! The open files keep the content after the task's folder is cleared. The event loop asks here for the
//! uploads that the logic waits for, so no outcome is reported before its outputs are durable. Durable outputs stay
//! protected from garbage collection until the masters have recorded their outcome.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::task::{Poll, Waker};

use parking_lot::{Mutex, MutexGuard};
use proto::ids::JobId;

use super::delivery::{Delivered, Delivery, OutputError};
use crate::logic::{AttemptId, Event};
use crate::runtime::cancel::Cancel;
use crate::runtime::task::Ending;

/// The most bytes and files that are stored behind the slots of a worker.
const BYTES: u64 = 1 << 30;
const FILES: usize = 256;

/// Up to this size they may be any number of tasks behind, and beyond it one for each slot. A longer queue
/// would store nothing sooner, and only take memory.
const FEW_BYTES: u64 = 64 << 20;

/// They also take at most this part of the free disk space, which the next tasks may need.
const FREE_PART: u64 = 16;

/// The uploads of a worker's ended tasks. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Uploads {
    state: Arc<Mutex<State>>,
    waker: Waker,
    slot_count: u32,
}

#[derive(Debug, Default)]
struct State {
    tasks: BTreeMap<u64, TaskUpload>,
    last_number: u64,
    delivered: BTreeMap<AttemptId, Delivered>,
}

#[derive(Debug)]
struct TaskUpload {
    attempt: AttemptId,
    file_count: usize,
    bytes: u64,
    progress: Progress,
}

#[derive(Debug)]
enum Progress {
    /// The event loop polls the first try, which usually is the only one.
    FirstTry(Box<Delivery>),
    Background(Background),
}

/// Work on a thread of its own. Dropping this value cancels it.
#[derive(Debug)]
struct Background {
    /// `None` if no thread could be started.
    cancel: Option<Cancel>,
    result: Receiver<Result<Delivered, OutputError>>,
}

impl Uploads {
    /// Creates an empty set, which wakes the event loop when an upload gets further. With a
    /// `slot_count` of 0, each slot waits for its own uploads.
    pub(crate) fn new(slot_count: u32, waker: Waker) -> Uploads {
        Uploads { state: Arc::default(), waker, slot_count }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Takes a delivery from its slot if there is room, and otherwise waits for it.
    pub(crate) fn deliver(
        &self,
        ending: Ending,
        delivery: Delivery,
        folder: &Path,
        cancel: &Cancel,
    ) -> Result<Ending, OutputError> {
        let attempt = delivery.attempt;
        if self.slot_count > 0 && delivery.is_detachable() {
            let room = room_beside(folder);
            let mut state = self.state();
            let is_behind = state.tasks.len() >= self.slot_count as usize;
            let room = if is_behind { room.min(FEW_BYTES) } else { room };
            let file_count = delivery.file_count();
            let bytes = delivery.bytes;
            let other_files: usize = state.tasks.values().map(|task| task.file_count).sum();
            let other_bytes: u64 = state.tasks.values().map(|task| task.bytes).sum();
            if other_files + file_count <= FILES && other_bytes + bytes <= room {
                let progress = Progress::FirstTry(Box::new(delivery));
                let number = state.add(TaskUpload { attempt, file_count, bytes, progress });
                return Ok(Ending { upload: Some(number), ..ending });
            }
        }
        Ok(self.add_to(ending, attempt, delivery.finish(cancel)?))
    }

    /// Adds durable outputs to an ending, and keeps them protected.
    pub(crate) fn add_to(
        &self,
        mut ending: Ending,
        attempt: AttemptId,
        mut delivered: Delivered,
    ) -> Ending {
        ending.outputs.append(&mut delivered.outputs);
        ending.outputs.sort_by(|a, b| a.name.cmp(&b.name));
        ending.stored_round = delivered.stamp();
        if ending.stored_round != u64::MAX {
            self.state().delivered.insert(attempt, delivered);
        }
        ending
    }

    /// Lets a thread collect and store the outputs of an attempt. Returns the number of that upload.
    pub(crate) fn in_background(
        &self,
        attempt: AttemptId,
        work: impl FnOnce(&Cancel) -> Result<Delivered, OutputError> + Send + 'static,
    ) -> u64 {
        let progress = Progress::Background(Background::start(self.waker.clone(), work));
        self.state().add(TaskUpload { attempt, file_count: 0, bytes: 0, progress })
    }

    /// Returns the end of an upload. `tell` gets the reason of a failure.
    pub(crate) fn poll(&self, upload: u64, tell: impl Fn(JobId, &str)) -> Option<Event<'static>> {
        let mut state = self.state();
        let task = state.tasks.get_mut(&upload)?;
        let attempt = task.attempt;
        let ended = match &mut task.progress {
            Progress::Background(background) => background.take_result()?,
            Progress::FirstTry(delivery) => match delivery.poll(&self.waker) {
                Poll::Pending => return None,
                Poll::Ready(Some(delivered)) => Ok(delivered),
                Poll::Ready(None) => {
                    let empty = delivery.another();
                    let failed = std::mem::replace(&mut **delivery, empty);
                    let waiting =
                        Background::start(self.waker.clone(), |cancel| failed.finish(cancel));
                    task.progress = Progress::Background(waiting);
                    return None;
                }
            },
        };
        state.tasks.remove(&upload);
        match ended {
            Ok(mut delivered) => {
                let stamp = Some(delivered.stamp());
                let outputs = std::mem::take(&mut delivered.outputs);
                state.delivered.insert(attempt, delivered);
                Some(Event::Uploaded { upload, stamp, outputs })
            }
            Err(error) => {
                if let Some(why) = error.into_reason() {
                    tell(attempt.job, &why);
                }
                Some(Event::Uploaded { upload, stamp: None, outputs: Vec::new() })
            }
        }
    }

    /// Forgets the attempts that the masters have settled.
    pub(crate) fn retain(&self, is_held: impl Fn(&AttemptId) -> bool) {
        let mut state = self.state();
        state.tasks.retain(|_, task| is_held(&task.attempt));
        state.delivered.retain(|attempt, _| is_held(attempt));
    }

    /// Returns today's stamp of the durable outputs of each attempt.
    pub(crate) fn stamps(&self) -> BTreeMap<AttemptId, u64> {
        self.state().delivered.iter().map(|(attempt, files)| (*attempt, files.stamp())).collect()
    }
}

impl State {
    fn add(&mut self, task: TaskUpload) -> u64 {
        self.last_number += 1;
        self.tasks.insert(self.last_number, task);
        self.last_number
    }
}

impl Background {
    fn start(
        waker: Waker,
        work: impl FnOnce(&Cancel) -> Result<Delivered, OutputError> + Send + 'static,
    ) -> Background {
        let (sender, result) = channel();
        let mut cancel = Cancel::new(std::thread::current());
        let heeded = cancel.clone();
        let thread = std::thread::Builder::new().name("outputs".to_owned()).spawn(move || {
            // The attempt may be settled by now.
            let _ = sender.send(work(&heeded));
            waker.wake();
        });
        let cancel = thread.ok().map(|thread| {
            cancel.slot = thread.thread().clone();
            cancel
        });
        Background { cancel, result }
    }

    fn take_result(&self) -> Option<Result<Delivered, OutputError>> {
        match self.result.try_recv() {
            Ok(result) => Some(result),
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Disconnected) => {
                Some(Err(OutputError::Machine("no thread can store the outputs".to_owned())))
            }
        }
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        self.cancel.iter().for_each(Cancel::kill);
    }
}

/// Returns the bytes that removed files may take on the disk of a folder.
fn room_beside(folder: &Path) -> u64 {
    /// NFS and FUSE keep a removed file that is open under another name, so its folder would stay.
    const RENAMING: [u64; 2] = [0x6969, 0x6573_5546];
    let disk =
        rustix::fs::statfs(folder).ok().filter(|disk| !RENAMING.contains(&(disk.f_type as u64)));
    disk.map_or(0, |disk| BYTES.min(disk.f_bavail.saturating_mul(disk.f_bsize as u64) / FREE_PART))
}
