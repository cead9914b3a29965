//! Records on disk which tasks were running when earlier incarnations of this worker died.
//!
//! The record stays until the masters acknowledge it. If the worker dies again before that, its
//! next incarnation reports the tasks.

use std::fmt::Write;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use node::files::{RealFiles, read_all, replace};

use crate::logic::AttemptId;
use crate::runtime::{name_of, task_of};

/// The name of the file in the data folder.
const FILE: &str = "crashed";

/// The maximum number of tasks kept; the latest stay. This covers several crashes of the largest
/// worker. If a worker crashes more often without reaching a master, the crash counts of its tasks
/// are the least of its problems.
const TASKS: usize = 16_384;

/// The crashed tasks that the masters have not acknowledged yet.
#[derive(Debug)]
pub(crate) struct CrashReports {
    path: PathBuf,
    tasks: Vec<AttemptId>,
}

impl CrashReports {
    /// Loads the tasks recorded in the data folder and adds `left`. All are durable when this
    /// returns.
    ///
    /// # Errors
    /// Fails if the file cannot be read or written.
    pub(crate) fn keep(data: &Path, left: Vec<AttemptId>) -> io::Result<CrashReports> {
        let path = data.join(FILE);
        let known = match read_all(&RealFiles, &path) {
            Ok(known) => known,
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(error),
        };
        let known = String::from_utf8_lossy(&known);
        let mut tasks: Vec<AttemptId> =
            known.lines().filter_map(|line| task_of(line.as_ref())).collect();
        if left.iter().all(|task| tasks.contains(task)) {
            return Ok(CrashReports { path, tasks });
        }
        tasks.retain(|task| !left.contains(task));
        tasks.extend(left);
        tasks.drain(..tasks.len().saturating_sub(TASKS));
        let mut text = String::new();
        for task in &tasks {
            // Writing to a `String` never fails.
            let _ = writeln!(text, "{}", name_of(task));
        }
        replace(&RealFiles, &path, text.as_bytes())?;
        Ok(CrashReports { path, tasks })
    }

    /// Returns the tasks, oldest first.
    pub(crate) fn tasks(&self) -> &[AttemptId] {
        &self.tasks
    }

    /// Deletes the record after the masters have acknowledged it. If this fails, the tasks are
    /// reported again, which is harmless.
    ///
    /// # Errors
    /// Fails if the file cannot be removed.
    pub(crate) fn forget(self) -> io::Result<()> {
        match std::fs::remove_file(self.path) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::ids::{JobId, TaskIndex};

    use super::*;

    fn task(task: u64, attempt: u64) -> AttemptId {
        AttemptId { job: JobId(7), task: TaskIndex(task), attempt }
    }

    #[test]
    fn evidence_is_kept_until_it_is_forgotten() {
        let data = tempfile::tempdir().unwrap();
        let keep = |left: &[AttemptId]| CrashReports::keep(data.path(), left.to_vec()).unwrap();
        assert!(keep(&[]).tasks().is_empty());
        assert!(!data.path().join(FILE).exists(), "nothing is written for nothing");
        assert_eq!(keep(&[task(1, 9), task(2, 9)]).tasks(), [task(1, 9), task(2, 9)]);
        // The next incarnation died too, with one new task and one leftover task.
        assert_eq!(keep(&[task(2, 9), task(1, 10)]).tasks(), [task(1, 9), task(2, 9), task(1, 10)]);
        let kept = keep(&[]);
        assert_eq!(kept.tasks(), [task(1, 9), task(2, 9), task(1, 10)]);
        kept.forget().unwrap();
        let none = keep(&[]);
        assert!(none.tasks().is_empty());
        none.forget().unwrap();
    }

    #[test]
    fn evidence_is_bounded_and_keeps_the_latest_tasks() {
        let data = tempfile::tempdir().unwrap();
        let many: Vec<AttemptId> = (0..TASKS as u64).map(|index| task(index, 1)).collect();
        CrashReports::keep(data.path(), many).unwrap();
        let kept = CrashReports::keep(data.path(), vec![task(0, 2)]).unwrap();
        assert_eq!(kept.tasks().len(), TASKS);
        assert_eq!((kept.tasks()[0], kept.tasks().last()), (task(1, 1), Some(&task(0, 2))));
    }

    #[test]
    fn malformed_lines_are_ignored() {
        let data = tempfile::tempdir().unwrap();
        std::fs::write(data.path().join(FILE), b"\xff\n\nabc-1-2\n").unwrap();
        assert!(CrashReports::keep(data.path(), Vec::new()).unwrap().tasks().is_empty());
    }
}
