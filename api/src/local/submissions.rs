//! Remembers from which folder, and when, this user has submitted each job. The cluster knows neither
//! the folder nor a submission that reuse has answered, but a fetch needs both.
//!
//! The log is a cache: 256 files of JSON lines, among which a job's UUID chooses.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use proto::ids::JobId;
use serde::{Deserialize, Serialize};

/// A larger file takes the place of its predecessor. With lines of 130 bytes, the log then has at
/// least the last 60,000 submissions.
const FILE_BYTES: u64 = 32 << 10;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Submission {
    job: u128,
    pub(crate) folder: PathBuf,
    pub(crate) unix_us: u64,
}

/// Adds a submission from the current folder.
pub(crate) fn add(job: JobId) -> io::Result<()> {
    let Some(path) = file_of(job) else { return Ok(()) };
    let unix_us = node::clock::time_of_day().as_micros();
    let submission = Submission { job: job.0, folder: current_folder(), unix_us };
    // The line end comes first, so that a torn line does not spoil the next.
    let line = format!("\n{}", serde_json::to_string(&submission)?);
    std::fs::create_dir_all(path.with_file_name(""))?;
    if path.metadata().is_ok_and(|file| file.len() > FILE_BYTES) {
        // Another process may have been faster.
        _ = std::fs::rename(&path, predecessor(&path));
    }
    File::options().create(true).append(true).open(path)?.write_all(line.as_bytes())
}

/// Returns the submissions of a job, the oldest first.
pub(crate) fn of(job: JobId) -> Vec<Submission> {
    let Some(path) = file_of(job) else { return Vec::new() };
    let files = [predecessor(&path), path].map(|file| std::fs::read(file).unwrap_or_default());
    files
        .concat()
        .split(|byte| *byte == b'\n')
        .filter_map(|line| serde_json::from_slice::<Submission>(line).ok())
        .filter(|submission| submission.job == job.0)
        .collect()
}

/// Returns the current folder as the log spells it. JSON holds only UTF-8.
pub(crate) fn current_folder() -> PathBuf {
    std::env::current_dir().unwrap_or_default().to_string_lossy().into_owned().into()
}

fn file_of(job: JobId) -> Option<PathBuf> {
    Some(crate::local::home::cache_folder("submitted")?.join(format!("{:02x}", job.0 as u8)))
}

fn predecessor(file: &Path) -> PathBuf {
    file.with_extension("old")
}
