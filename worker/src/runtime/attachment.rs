//! The rules of a worker that is a child of `remuda run`. Its tasks stand for commands of the user's shell.

use std::collections::BTreeMap;
use std::ffi::OsString;

use parking_lot::Mutex;
use proto::description::Start;
use proto::ids::JobId;
use proto::status::Cause;

use super::error::RunError;
use super::outputs::passed_streams::PassedStreams;
use super::task::Task;

#[derive(Debug)]
pub(crate) struct Attachment {
    /// The environment of the shell. Tasks get it as it is.
    pub(super) variables: BTreeMap<OsString, OsString>,
    /// True for each task that has begun. A run makes only small jobs.
    begun: Mutex<BTreeMap<JobId, Vec<bool>>>,
    pub(super) streams: PassedStreams,
}

impl Attachment {
    pub(crate) fn of_run(name: &str) -> Attachment {
        Attachment {
            variables: std::env::vars_os().collect(),
            begun: Mutex::default(),
            streams: PassedStreams::of_run(name),
        }
    }

    /// Returns where a task of the run starts. As for a shell, that stays the same folder if it is renamed, or a
    /// link to it changes.
    pub(super) fn start() -> Result<Start, RunError> {
        let folder = std::env::current_dir().map_err(|error| {
            RunError::Task(Cause::NotStarted, format!("the current folder is gone: {error}"))
        })?;
        // The user may not be allowed to enter a folder above it.
        let through_process = || format!("/proc/{}/cwd", std::process::id()).into();
        let folder = if folder.is_dir() { folder } else { through_process() };
        Ok(Start::InPlace(folder.into_os_string().into_encoded_bytes()))
    }

    /// Fails for a second attempt that the user has not allowed. The first has changed real files.
    pub(super) fn admit(&self, task: &Task<'_>) -> Result<(), RunError> {
        if task.spec.description.retries > 0 || task.spec.options.second_memory_bytes > 0 {
            return Ok(());
        }
        let mut jobs = self.begun.lock();
        let begun = jobs.entry(task.spec.job).or_default();
        let position = task.index.0 as usize;
        begun.resize(begun.len().max(position + 1), false);
        if std::mem::replace(&mut begun[position], true) {
            let text = "the task's attempt was lost, and only --retries or --resume starts another";
            return Err(RunError::Task(Cause::NotStarted, text.to_owned()));
        }
        Ok(())
    }
}
