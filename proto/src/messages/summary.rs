//! Queries that summarise many jobs or tasks. Each takes a bounded time of its master, so that a
//! page may repeat it every second.

use crate::macros::{item, message};
use crate::wire::WireUuid;

message! {
    /// Finds jobs, newest first. Answered by `jobs_found`.
    JobSearch {
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
        /// Only jobs submitted before this log index; 0 for the newest.
        before_index: u64,
        /// Maximum number of jobs. The master may apply a lower limit.
        limit: u32,
        /// Bit N selects the jobs whose state has the number N.
        states: u32,
        /// Bytes of `owner`.
        owner_length: u64,
        /// Bytes of `name`.
        name_length: u64,
    }
    parts {
        /// The whole name of the owner; empty for all owners.
        owner: [u8; "UTF-8"] by owner_length,
        /// Text that the job's name contains.
        name: [u8; "UTF-8"] by name_length,
    }
}

message! {
    /// Answers `job_search`. A master tests at most 20,000 jobs for one reply, so a reply may be
    /// empty although more jobs match.
    JobsFound {
        /// Log index of the state from which this reply was read.
        index: u64,
        /// The value of `before_index` for the next request; 0 if no jobs remain.
        next: u64,
        /// Bytes of `statuses`.
        statuses_length: u64,
    }
    parts {
        /// The `job_status` records, back to back.
        statuses: [u8; "records"] by statuses_length,
    }
}

message! {
    /// Counts the outcomes in consecutive cells of equally many tasks. Answered by `task_map`.
    TaskMapQuery {
        /// The job.
        job_uuid: WireUuid,
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
        /// The first task of the first cell.
        first_task: u64,
        /// Number of tasks in each cell.
        cell_tasks: u64,
        /// Number of cells. The master may apply a lower limit.
        cell_count: u32,
    }
}

item! {
    /// The outcomes of the tasks in one cell.
    "map_cell" MapCell {
        /// Tasks that are done.
        done_count: u64,
        /// Tasks that have failed for good.
        failed_count: u64,
        /// Finished or cancelled tasks that had an earlier attempt.
        repeated_count: u64,
    }
}

message! {
    /// Answers `task_map_query`, with at least one cell unless none was requested.
    TaskMap {
        /// Log index of the state from which this reply was read.
        index: u64,
        /// Number of `cells`.
        cell_count: u64,
    }
    parts {
        /// The first of the requested cells.
        cells: [MapCell; "map_cell"] by cell_count,
    }
}

message! {
    /// Counts the failed tasks of a job by cause and exit code. Answered by `failure_list`.
    FailureQuery {
        /// The job.
        job_uuid: WireUuid,
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
        /// Number of tasks to name, at most 1,000. The groups share it, and each gets at least one.
        sample_count: u32,
    }
}

item! {
    /// The tasks of a job that failed with the same cause and exit code.
    "failure_count" FailureCount {
        /// See the list of causes.
        cause: u8,
        /// The exit code, or the negated signal number if a signal ended the task.
        exit_code: i32,
        /// Number of tasks.
        task_count: u64,
        /// Number of this group's tasks in `samples`. They follow those of the preceding groups.
        sample_count: u32,
    }
}

item! {
    /// A failed task that stands for its group.
    "failed_task" FailedTask {
        /// The task.
        task_index: u64,
    }
}

message! {
    /// Answers `failure_query`.
    FailureList {
        /// Log index of the state from which this reply was read.
        index: u64,
        /// Number of `groups`.
        group_count: u64,
        /// Number of `samples`.
        sample_count: u64,
    }
    parts {
        /// The 1,000 largest groups, the largest first.
        groups: [FailureCount; "failure_count"] by group_count,
        /// Evenly spread tasks of each group, beginning with its first.
        samples: [FailedTask; "failed_task"] by sample_count,
    }
}
