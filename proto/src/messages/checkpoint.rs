//! Messages about the checkpoints of tasks.

use std::ops::Range;

use crate::ids::JobId;
use crate::macros::{item, message};
use crate::wire::WireUuid;

message! {
    /// Records a stored tree as the checkpoint of a task. It has no effect if the task is done, or has
    /// a checkpoint of this version with as much work.
    CheckpointSave {
        /// The job.
        job_uuid: WireUuid,
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// The task.
        task_index: u64,
        /// The task's origin: the number that it has in every retry, and that gives its index and line.
        origin: u64,
        /// A digest of the program, arguments, variables and files of the job.
        version_uuid: WireUuid,
        /// The tree.
        tree_uuid: WireUuid,
        /// Bytes of the tree's own file.
        tree_length: u64,
        /// Bytes of all files in the tree.
        size_bytes: u64,
        /// The run time that the attempt has inherited, plus its own.
        work_us: u64,
        /// The lowest garbage collection round with which the tree is stamped; see `job_submit`.
        stored_round: u64,
    }
}

message! {
    /// Requests the checkpoints that a job shares with its retries. Answered by `checkpoint_list`.
    CheckpointQuery {
        /// The job, or one of its retries.
        job_uuid: WireUuid,
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
        /// The first origin.
        first_origin: u64,
        /// The origin after the last one.
        end_origin: u64,
        /// The most entries that are wanted, or 0 for as many as a reply holds.
        limit: u64,
    }
}

item! {
    /// The checkpoint of one version of a task. See `checkpoint_save` for the fields.
    "checkpoint_entry" CheckpointEntry {
        /// The task's origin.
        origin: u64,
        /// The version.
        version_uuid: WireUuid,
        /// The tree.
        tree_uuid: WireUuid,
        /// Bytes of all files in the tree.
        size_bytes: u64,
        /// The run time that it holds.
        work_us: u64,
        /// The time since it was saved, by the clock of the log.
        age_us: u64,
        /// 1 if a job of another owner has saved it. The tasks of this job must not use it then.
        is_foreign: u8,
    }
}

message! {
    /// Answers `checkpoint_query`.
    CheckpointList {
        /// Log index of the state from which this reply was read.
        index: u64,
        /// Number of `entries`.
        entry_count: u64,
    }
    parts {
        /// The first 10,000 checkpoints, by origin.
        entries: [CheckpointEntry; "checkpoint_entry"] by entry_count,
    }
}

impl CheckpointQuery {
    /// Returns a query for the tasks with these origins.
    #[must_use]
    pub fn of(job: JobId, origins: Range<u64>) -> CheckpointQuery {
        let job_uuid = job.to_wire();
        let first_origin = origins.start;
        let end_origin = origins.end;
        CheckpointQuery { job_uuid, first_origin, end_origin, ..CheckpointQuery::default() }
    }
}

impl CheckpointEntry {
    /// Returns true if a task of this version of the job may go on from it.
    #[must_use]
    pub fn is_for(&self, version: WireUuid) -> bool {
        self.version_uuid == version && self.is_foreign == 0
    }
}

impl CheckpointList {
    /// The most entries.
    pub const ENTRIES: usize = 10_000;
}
