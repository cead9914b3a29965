//! Holds the tasks that have no job yet. A thread reads the items, because a pipe may block.

use std::collections::VecDeque;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};

use node::clock::Clock;
use proto::time::Duration;
use terminal::failure::Failure;

use crate::items::tasks::{Task, Tasks};

/// The limits of one job. They bound the memory of a run.
pub(super) const BATCH_TASKS: usize = 10_000;
const BATCH_BYTES: usize = 4 << 20;

/// The items of a pipe make one job until it is quiet for the first time, or the second has passed.
const QUIET: Duration = Duration::from_millis(10);
const LONGEST: Duration = Duration::from_millis(200);

type TaskReceiver = Receiver<Result<Task, Failure>>;

pub(super) struct Intake {
    /// `None` after the last task.
    receiver: Option<(TaskReceiver, std::thread::JoinHandle<Tasks>)>,
    /// Their source, once it has no further task.
    pub(super) source: Option<Tasks>,
    has_pipe: bool,
    tasks: VecDeque<Task>,
    byte_count: usize,
    /// The reason why the items have ended early.
    pub(super) failure: Option<Failure>,
}

impl Intake {
    pub(super) fn start(mut tasks: Tasks, has_pipe: bool) -> Intake {
        let (sender, receiver) = sync_channel(64);
        let reader = std::thread::spawn(move || {
            tasks.try_for_each(|task| sender.send(task).ok());
            tasks
        });
        Intake {
            receiver: Some((receiver, reader)),
            source: None,
            has_pipe,
            tasks: VecDeque::new(),
            byte_count: 0,
            failure: None,
        }
    }

    /// Takes the tasks that have come, and waits so long for the first.
    pub(super) fn receive(&mut self, mut timeout: Duration) {
        let clock = Clock::start();
        while self.tasks.len() < BATCH_TASKS
            && self.byte_count < BATCH_BYTES
            && let Some((receiver, _)) = &self.receiver
        {
            match receiver.recv_timeout(timeout.to_std()) {
                Ok(Ok(task)) => {
                    self.byte_count += bytes_of(&task);
                    self.tasks.push_back(task);
                }
                Ok(Err(failure)) => {
                    self.failure = Some(failure);
                    self.receiver = None;
                }
                Err(RecvTimeoutError::Timeout) => return,
                Err(RecvTimeoutError::Disconnected) => {
                    self.source = self.receiver.take().and_then(|(_, reader)| reader.join().ok());
                    let has_panicked = self.source.is_none();
                    self.failure =
                        has_panicked.then(|| Failure::failed("cannot read the further items"));
                }
            }
            if self.has_pipe && clock.now().0 > LONGEST.0 {
                return;
            }
            timeout = if self.has_pipe { QUIET } else { Duration::from_secs(5) };
        }
    }

    pub(super) fn take(&mut self, most: usize) -> Vec<Task> {
        let tasks = Vec::from_iter(self.tasks.drain(..most.min(self.tasks.len())));
        self.byte_count -= tasks.iter().map(bytes_of).sum::<usize>();
        tasks
    }

    pub(super) fn len(&self) -> usize {
        self.tasks.len()
    }

    fn has_unread_items(&self) -> bool {
        self.receiver.is_some()
    }

    pub(super) fn is_exhausted(&self) -> bool {
        !self.has_unread_items() && self.tasks.is_empty()
    }
}

fn bytes_of(task: &Task) -> usize {
    task.label.len() + task.words.iter().map(Vec::len).sum::<usize>()
}
