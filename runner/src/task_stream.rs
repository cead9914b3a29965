//! Reads a stream of an ended task: from the cluster, or from the file that the run's own worker has left.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

use client::{Client, output_length, private_folder};
use proto::segment::Output;
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};

const PIECE_BYTES: u64 = 1 << 20;

pub(crate) struct TaskStream<'a> {
    client: &'a Client,
    pub(crate) stored: &'a Output,
    file: Option<File>,
    pub(crate) length: u64,
}

impl<'a> TaskStream<'a> {
    pub(crate) fn open(client: &'a Client, stored: &'a Output) -> Result<TaskStream<'a>, Failure> {
        let Some(path) = private_folder::file_of_stream(stored) else {
            return Ok(TaskStream { client, stored, file: None, length: output_length(stored) });
        };
        let reading = || format!("read {}", path.display());
        let file = File::open(&path).context(reading)?;
        let length = file.metadata().context(reading)?.len();
        Ok(TaskStream { client, stored, file: Some(file), length })
    }

    /// Returns true if the stream is a file, and has got this second name.
    pub(crate) fn link_at(&self, path: &Path) -> bool {
        private_folder::file_of_stream(self.stored)
            .is_some_and(|file| fs::hard_link(file, path).is_ok())
    }

    /// Returns some bytes from this offset on.
    pub(crate) fn piece(&self, offset: u64) -> Result<Vec<u8>, Failure> {
        let Some(file) = &self.file else {
            return self.client.read_output_piece(self.stored, offset).or_fail();
        };
        let mut bytes = vec![0; self.length.saturating_sub(offset).min(PIECE_BYTES) as usize];
        file.read_exact_at(&mut bytes, offset).context(|| "read a task's output".into())?;
        Ok(bytes)
    }
}

/// Frees the streams that no run will read again. What stays goes with the private servers.
pub(crate) fn remove_files(streams: &[Output]) {
    streams
        .iter()
        .filter_map(private_folder::file_of_stream)
        .for_each(|it| _ = fs::remove_file(it));
}

/// Tells the run's own worker that a slow reader holds the run back. Without it, the worker only runs ahead.
pub(crate) struct PrintingLock {
    file: File,
}

impl PrintingLock {
    pub(crate) fn of(run_name: &str) -> Option<PrintingLock> {
        let file = node::files::open_lock(&private_folder::printing_lock(run_name)).ok()?;
        Some(PrintingLock { file })
    }

    pub(crate) fn during<T>(&self, print: impl FnOnce() -> T) -> T {
        let _ = self.file.lock();
        let printed = print();
        let _ = self.file.unlock();
        printed
    }
}
