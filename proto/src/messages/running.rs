//! Messages with which a job's owner looks at its running tasks, or changes them.

use serde::{Deserialize, Serialize};

use crate::macros::message;
use crate::messages::part::TaskRange;
use crate::wire::WireUuid;

message! {
    /// Requests a running task's files from its worker. Answered by `files_chunk`.
    FilesPull {
        /// The job.
        job_uuid: WireUuid,
        /// The task.
        task_index: u64,
        /// 1 to list the files at or below `path`; 0 for the content of that file.
        wants_list: u8,
        /// Offset of the first requested byte of the content.
        offset: u64,
        /// Bytes of `path`.
        path_length: u64,
    }
    parts {
        /// A path in the task's folder of outputs, or else in its working folder.
        path: [u8; "bytes"] by path_length,
    }
}

message! {
    /// Answers `files_pull`.
    FilesChunk {
        /// The file's inode number. It changes if the task replaces the file.
        inode: u64,
        /// The attempt that runs.
        attempt: u64,
        /// The file's present size in bytes.
        size_bytes: u64,
        /// Bytes of `content`.
        content_length: u64,
    }
    parts {
        /// At most 1 MiB of the file, or the list in the encoding of `proto/src/messages/running.rs`.
        content: [u8; "bytes"] by content_length,
    }
}

/// An entry of the list in a `files_chunk`, which is encoded with postcard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunningFile {
    pub path: Vec<u8>,
    pub mode: u16,
    pub size_bytes: u64,
    /// Set for a symbolic link.
    pub target: Option<Vec<u8>>,
}

message! {
    /// Asks a worker to stop running tasks as at a cancellation, and to return them to the queue.
    /// Only tasks with checkpoints, or that can be preempted, obey. Answered by `pong`.
    TaskRequeue {
        /// The job; zero for all jobs, which needs an admin.
        job_uuid: WireUuid,
        /// Number of `ranges`.
        range_count: u64,
    }
    parts {
        /// The tasks.
        ranges: [TaskRange; "task_range"] by range_count,
    }
}

message! {
    /// Asks whether a key belongs to a job's owner or to an admin. If not, the reply is an error.
    RightQuery {
        /// The job; zero to ask only for an admin.
        job_uuid: WireUuid,
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
        /// The key.
        public_key: [u8; 32],
    }
}

message! {
    /// Changes the time limit of a job, also for its running tasks. Needs data format 5.
    JobLimit {
        /// The job.
        job_uuid: WireUuid,
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// The limit of each attempt, from its start.
        time_limit_us: u64,
    }
}
