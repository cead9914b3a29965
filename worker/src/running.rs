//! Lists the tasks that are running on this worker, so that queries about them can be answered.
//!
//! The slots maintain the list. It holds only the paths of a task's output and progress files;
//! `live.rs` reads them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use proto::access::OwnerId;
use proto::ids::{JobId, TaskIndex};

use crate::logic::RunningStage;
use crate::secrets::Secrets;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunningTask {
    pub job: JobId,
    pub owner: OwnerId,
    pub task: TaskIndex,
    pub attempt: u64,
    /// True if its job has `--checkpoint`.
    pub has_checkpoints: bool,
    /// The start time by this machine's clock, in microseconds since 1970.
    pub start_unix_us: u64,
    /// The file with the standard output so far. It may be missing until the process starts.
    pub stdout: PathBuf,
    /// The file with the standard error so far. It may be missing until the process starts.
    pub stderr: PathBuf,
    /// The progress file, which is missing if the task reports no progress.
    pub progress: PathBuf,
    /// The values to hide in these files.
    pub(crate) secrets: Secrets,
    /// The entries of its scratch folder that are inputs.
    pub(crate) input_names: BTreeSet<Vec<u8>>,
}

/// The list of running tasks. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Running {
    tasks: Arc<Mutex<Tasks>>,
}

#[derive(Debug, Default)]
struct Tasks {
    /// The tasks in start order, at most one per slot.
    by_number: BTreeMap<u64, RunningTask>,
    /// The stage of each task.
    stages: BTreeMap<u64, RunningStage>,
    last_number: u64,
}

impl Running {
    /// Lists a task until the returned guard is dropped.
    #[must_use]
    pub fn begin(&self, task: RunningTask) -> RunningGuard {
        let mut tasks = self.tasks();
        tasks.last_number += 1;
        let number = tasks.last_number;
        tasks.by_number.insert(number, task);
        tasks.stages.insert(number, RunningStage::Inputs);
        RunningGuard { running: self.clone(), number }
    }

    /// Returns all running tasks in start order.
    #[must_use]
    pub fn list(&self) -> Vec<RunningTask> {
        self.tasks().by_number.values().cloned().collect()
    }

    /// Finds a running task. Returns the latest attempt if an earlier one is still being stopped.
    #[must_use]
    pub fn find(&self, job: JobId, task: TaskIndex) -> Option<RunningTask> {
        let tasks = self.tasks();
        let found = tasks.by_number.values().filter(|it| (it.job, it.task) == (job, task));
        found.max_by_key(|it| it.attempt).cloned()
    }

    /// Returns the stage of the attempt that [`Running::find`] returns.
    #[must_use]
    pub fn stage(&self, job: JobId, task: TaskIndex) -> Option<RunningStage> {
        let tasks = self.tasks();
        let found = tasks.by_number.iter().filter(|(_, it)| (it.job, it.task) == (job, task));
        let (number, _) = found.max_by_key(|(_, it)| it.attempt)?;
        tasks.stages.get(number).copied()
    }

    fn tasks(&self) -> MutexGuard<'_, Tasks> {
        // A panic under the lock cannot leave the list inconsistent.
        self.tasks.lock()
    }
}

/// A guard that keeps a task listed as running.
#[derive(Debug)]
pub struct RunningGuard {
    running: Running,
    number: u64,
}

impl RunningGuard {
    /// Sets the task's stage.
    pub fn is_at(&self, stage: RunningStage) {
        self.running.tasks().stages.insert(self.number, stage);
    }

    pub(crate) fn set_input_names(&self, names: BTreeSet<Vec<u8>>) {
        if let Some(task) = self.running.tasks().by_number.get_mut(&self.number) {
            task.input_names = names;
        }
    }
}

impl Drop for RunningGuard {
    fn drop(&mut self) {
        let mut tasks = self.running.tasks();
        tasks.by_number.remove(&self.number);
        tasks.stages.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(task: u64, attempt: u64) -> RunningTask {
        RunningTask {
            has_checkpoints: false,
            job: JobId(7),
            owner: OwnerId::NONE,
            task: TaskIndex(task),
            attempt,
            start_unix_us: 0,
            stdout: "stdout".into(),
            stderr: "stderr".into(),
            progress: "progress".into(),
            secrets: Secrets::default(),
            input_names: BTreeSet::new(),
        }
    }

    #[test]
    fn a_task_is_listed_while_it_runs() {
        let running = Running::default();
        let first = running.begin(task(3, 9));
        let second = running.begin(task(3, 8));
        let third = running.begin(task(1, 5));
        assert_eq!(running.list(), [task(3, 9), task(3, 8), task(1, 5)]);
        assert_eq!(running.find(JobId(7), TaskIndex(3)), Some(task(3, 9)));
        drop(first);
        assert_eq!(running.find(JobId(7), TaskIndex(3)), Some(task(3, 8)));
        assert_eq!(running.find(JobId(8), TaskIndex(3)), None);
        assert_eq!(running.stage(JobId(7), TaskIndex(1)), Some(RunningStage::Inputs));
        third.is_at(RunningStage::Outputs);
        assert_eq!(running.stage(JobId(7), TaskIndex(1)), Some(RunningStage::Outputs));
        assert_eq!(running.stage(JobId(8), TaskIndex(1)), None);
        drop(second);
        drop(third);
        assert!(running.list().is_empty());
    }
}
