//! Messages about a whole job and its parts: the first job, and each retry of its tasks.

use std::ops::Range;

use crate::macros::{item, message};
use crate::wire::WireUuid;

item! {
    /// Consecutive tasks of a job.
    "task_range" TaskRange {
        /// First task.
        first_task: u64,
        /// Number of tasks.
        task_count: u64,
    }
}

impl TaskRange {
    /// The maximum number of ranges in one request.
    pub const PER_REQUEST: usize = 4_000;

    /// Converts a range to its wire form.
    #[must_use]
    pub fn of(tasks: &Range<u64>) -> TaskRange {
        TaskRange { first_task: tasks.start, task_count: tasks.end.saturating_sub(tasks.start) }
    }

    /// Returns the tasks.
    #[must_use]
    pub fn tasks(&self) -> Range<u64> {
        self.first_task..self.first_task.saturating_add(self.task_count)
    }
}

message! {
    /// Requests jobs together with their retries. Answered by `part_list`.
    PartQuery {
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
        /// Number of `jobs`.
        job_count: u64,
    }
    parts {
        /// The jobs, at most 4,000.
        jobs: [WireUuid; "uuid"] by job_count,
    }
}

item! {
    /// The facts about a job that `job_status` lacks.
    "part_entry" PartEntry {
        /// Log time in microseconds from which the job neither waited for others nor was held.
        /// 2^64 - 1 until then, and 0 if none is recorded.
        ready_us: u64,
        /// Tasks that were cancelled by `task_cancel`.
        cancelled_count: u64,
        /// Tasks that are done, and whose standard error ends with notices of their worker.
        noticed_count: u64,
        /// Tasks that are known to have been done by workers of format 4 or later.
        current_count: u64,
        /// Log index of its submission.
        index: u64,
        /// Log index at which a retry of it with done tasks was last forgotten, or 0.
        shrunk_index: u64,
        /// Done tasks that another part had done before; see `job_details`.
        overtaken_count: u64,
        /// Log time in microseconds at which a retry last did a task that was not overtaken, or 0.
        result_us: u64,
        /// Tasks that were done from the start, with the results of earlier jobs.
        reused_count: u64,
        /// `oldest_us` of its `reuse_submit`, or 0.
        oldest_us: u64,
        /// Tasks that wait for the tasks with their numbers in other jobs.
        blocked_count: u64,
        /// 1 if the job has come by `reuse_submit`.
        may_reuse: u8,
        /// 1 if a release has let tasks start before those that they follow.
        has_overtaken: u8,
        /// 1 if the job is a retry whose tasks the masters do not know; see `retry_tasks`.
        lacks_tasks: u8,
    }
}

message! {
    /// Answers `part_query`, with the listed jobs in the order of their submission.
    PartList {
        /// Log index of the state from which this reply was read.
        index: u64,
        /// Number of `entries`.
        entry_count: u64,
        /// Bytes of `statuses`.
        statuses_length: u64,
    }
    parts {
        /// One entry for each job.
        entries: [PartEntry; "part_entry"] by entry_count,
        /// The `job_status` of each job. One without a name has that of its last `job_reuse`.
        statuses: [u8; "records"] by statuses_length,
    }
}

message! {
    /// Requests what the masters keep about a job for people. Answered by `job_details`.
    DetailQuery {
        /// The job.
        job_uuid: WireUuid,
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
        /// The task with which `overtaken` begins.
        first_overtaken: u64,
    }
}

message! {
    /// Answers `detail_query`.
    JobDetails {
        /// Log index of the state from which this reply was read.
        index: u64,
        /// Bytes of `labels`.
        labels_length: u64,
        /// Bytes of `trouble`.
        trouble_length: u64,
        /// Number of `noticed`.
        noticed_count: u64,
        /// Number of `retried`.
        retried_count: u64,
        /// Number of `overtaken`.
        overtaken_count: u64,
        /// For a job with two sizes of memory: the most that a responsive worker has. Otherwise 0.
        largest_memory_bytes: u64,
    }
    parts {
        /// The labels of the last `job_label`.
        labels: [u8; "bytes"] by labels_length,
        /// The text of the last `job_trouble`.
        trouble: [u8; "UTF-8"] by trouble_length,
        /// Up to 1,000 single tasks with notices, evenly spread.
        noticed: [TaskRange; "task_range"] by noticed_count,
        /// The ranges of all `retry_tasks`, if they are complete and at most 100,000.
        retried: [TaskRange; "task_range"] by retried_count,
        /// Up to 4,000 ranges of done tasks that another open part had done before.
        overtaken: [TaskRange; "task_range"] by overtaken_count,
    }
}

message! {
    /// Sets the labels of a job: names for people, which do not change what it computes.
    JobLabel {
        /// The job.
        job_uuid: WireUuid,
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// Bytes of `labels`.
        labels_length: u64,
    }
    parts {
        /// At most 32 KiB, which the masters do not read.
        labels: [u8; "bytes"] by labels_length,
    }
}

message! {
    /// Records that a job takes the place of a new submission. `last` and the name select it from
    /// now on, and its retention starts again.
    JobReuse {
        /// The job.
        job_uuid: WireUuid,
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// 1 to remove the record with this name instead.
        is_removal: u8,
        /// Bytes of `name`.
        name_length: u64,
    }
    parts {
        /// The name of the submission; it may be empty.
        name: [u8; "UTF-8"] by name_length,
    }
}

message! {
    /// Names some tasks of a retry whose description is stored as a file, which the masters cannot
    /// read. Once they know all of them, the retry adds up with others.
    RetryTasks {
        /// The retry.
        job_uuid: WireUuid,
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// Number of `ranges`.
        range_count: u64,
    }
    parts {
        /// At most 4,000 ranges, as in the description.
        ranges: [TaskRange; "task_range"] by range_count,
    }
}

message! {
    /// Cancels some tasks of a job. Tasks with an outcome keep it.
    TaskCancel {
        /// The job.
        job_uuid: WireUuid,
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// Number of `ranges`.
        range_count: u64,
    }
    parts {
        /// At most 4,000 ranges, in ascending order and without overlap.
        ranges: [TaskRange; "task_range"] by range_count,
    }
}

message! {
    /// Says why a worker has given up an attempt through no fault of its task.
    JobTrouble {
        /// The job.
        job_uuid: WireUuid,
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// Bytes of `text`.
        text_length: u64,
    }
    parts {
        /// The reason, at most 1,024 bytes.
        text: [u8; "UTF-8"] by text_length,
    }
}

item! {
    /// Consecutive tasks that are done from the start.
    "reused_run" ReusedRange {
        /// First task.
        first_task: u64,
        /// Number of tasks.
        task_count: u64,
        /// The segment of the new job that holds their results, under attempt 0.
        segment_uuid: WireUuid,
        /// 1 if their standard error ends with notices of a worker.
        is_noticed: u8,
    }
}

impl ReusedRange {
    /// The maximum number of ranges of one job.
    pub const PER_JOB: usize = 1 << 16;

    /// Returns the tasks.
    #[must_use]
    pub fn tasks(&self) -> Range<u64> {
        self.first_task..self.first_task.saturating_add(self.task_count)
    }
}

message! {
    /// Submits a job in which some tasks are done already. Answered as `job_submit` is.
    ReuseSubmit {
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// Log time in microseconds at which the oldest job was submitted that may have computed one of the
        /// results, or 0.
        oldest_us: u64,
        /// Bytes of `submit`.
        submit_length: u64,
        /// Number of `ranges`.
        run_count: u64,
    }
    parts {
        /// One `job_submit`. Its `stored_round` also counts for the segments and their files.
        submit: [u8; "records"] by submit_length,
        /// At most 65,536 ranges, in ascending order and without overlap.
        runs: [ReusedRange; "reused_run"] by run_count,
    }
}

impl ReuseSubmit {
    /// The maximum size of the record.
    pub const BYTES: usize = 3 << 20;
}
