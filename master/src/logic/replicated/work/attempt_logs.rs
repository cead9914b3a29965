//! Lists the segments with the output of attempts that produced no outcome because they were
//! retried, cancelled or stopped.
//!
//! Part of the replicated state since format 2.

use imbl::OrdMap;
use proto::ids::{FileId, JobId};
use proto::status::{Cause, TaskState};
use serde::{Deserialize, Serialize};

/// The logs by job, then by first task and attempt.
pub(crate) type AttemptLogs = OrdMap<JobId, OrdMap<(u64, u64), Log>>;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Log {
    pub(crate) end: u64,
    /// The ordinal of the attempt among those of its task, starting at 1.
    pub(crate) number: u32,
    pub(crate) state: TaskState,
    pub(crate) exit_code: i32,
    pub(crate) cause: Cause,
    pub(crate) segment: FileId,
    /// False for a log from before format 5. Sweeps have kept only its streams.
    #[serde(skip)]
    pub(crate) keeps_files: bool,
}

/// Names one log in a snapshot.
pub(crate) type LogKey = (JobId, (u64, u64));

/// Returns the logs that keep their files.
pub(crate) fn with_files(all: &AttemptLogs) -> Vec<LogKey> {
    let mut keys = Vec::new();
    for (job, logs) in all {
        keys.extend(logs.iter().filter(|(_, log)| log.keeps_files).map(|(key, _)| (*job, *key)));
    }
    keys
}
