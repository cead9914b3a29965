//! Records a simulated worker's running tasks on its disk, as the pid files of a real worker do.
//! After a restart, the worker reports them as crashed.

use std::path::Path;

use ::worker::logic::AttemptId;
use fake_disk::FakeDisk;
use node::files::{File, Files, Open, read_all};
use proto::ids::{JobId, TaskIndex};

/// The folder of the file on a worker's machine.
const FOLDER: &str = "/data";

/// The size of an entry: job, task and attempt.
const LENGTH: usize = 32;

/// The running tasks of one worker.
pub(super) struct PidFiles {
    file: Box<dyn File>,
    written: Vec<u8>,
}

fn encode(task: &AttemptId) -> Vec<u8> {
    let numbers = [task.task.0, task.attempt].into_iter().flat_map(u64::to_le_bytes);
    task.job.0.to_le_bytes().into_iter().chain(numbers).collect()
}

fn decode(mark: &[u8; LENGTH]) -> AttemptId {
    let number = |at: usize| mark[at..at + 8].iter().rev().fold(0, |n, &b| n << 8 | u64::from(b));
    AttemptId {
        job: JobId(u128::from(number(8)) << 64 | u128::from(number(0))),
        task: TaskIndex(number(16)),
        attempt: number(24),
    }
}

impl PidFiles {
    /// Opens the file. Also returns the tasks that ran when the last process ended.
    pub(super) fn open(files: &FakeDisk) -> (PidFiles, Vec<AttemptId>) {
        let path = Path::new(FOLDER).join("marks");
        let trouble = "a worker's disk is always well";
        files.create_dir_all(Path::new(FOLDER)).expect(trouble);
        let file = files.open(&path, Open::Either).expect(trouble);
        let left = read_all(files, &path).expect(trouble);
        let crashed = left.as_chunks::<LENGTH>().0.iter().map(decode).collect();
        file.set_len(0).expect(trouble);
        file.sync_data().expect(trouble);
        (PidFiles { file, written: Vec::new() }, crashed)
    }

    /// Marks exactly the tasks that run.
    pub(super) fn set(&mut self, running: impl Iterator<Item = AttemptId>) {
        let marks: Vec<u8> = running.flat_map(|task| encode(&task)).collect();
        if marks == self.written {
            return;
        }
        let trouble = "a worker's disk is always well";
        self.file.write_all_at(&marks, 0).expect(trouble);
        self.file.set_len(marks.len() as u64).expect(trouble);
        self.file.sync_data().expect(trouble);
        self.written = marks;
    }
}
