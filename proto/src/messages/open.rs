//! Messages about open jobs, which get further tasks after their submission.

use super::part::ReusedRange;
use crate::macros::{item, message};
use crate::wire::WireUuid;

item! {
    /// What one round adds to a job.
    "appended_tasks" AppendedTasks {
        /// An open job of the planner, or the planner's own job, which gets only pages.
        job_uuid: WireUuid,
        /// Number of its new tasks.
        task_count: u64,
        /// Number of its first pages that stay. The new page has the bytes of the others, and then the new ones.
        kept_page_count: u64,
        /// The new page, or nil.
        page_uuid: WireUuid,
        /// Bytes of that page.
        page_length: u64,
        /// Number of the `runs` that belong to this job.
        run_count: u64,
        /// As in `reuse_submit`.
        oldest_us: u64,
        /// 0 if the job stays open, 1 if it now has all its tasks, and 2 if some will never come.
        closing: u8,
    }
}

message! {
    /// One round of a planner. It takes effect as a whole, or is refused. The job of a planner has setting 41.
    TaskAppend {
        /// The planner's job.
        job_uuid: WireUuid,
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// The `round_count` of the `page_list` on which it builds. A round with another one is refused.
        round_count: u64,
        /// The lowest garbage collection round with which the pages and segments are stamped; see `job_submit`.
        stored_round: u64,
        /// Number of `jobs`.
        job_count: u64,
        /// Number of `runs`.
        run_count: u64,
    }
    parts {
        /// One entry for each job that changes.
        jobs: [AppendedTasks; "appended_tasks"] by job_count,
        /// The new tasks that are done from the start, in the order of the entries and of the tasks.
        runs: [ReusedRange; "reused_run"] by run_count,
    }
}

message! {
    /// Requests the pages of a job. Answered by `page_list`.
    PageQuery {
        /// The job.
        job_uuid: WireUuid,
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
    }
}

item! {
    /// A stored file with a part of what the rounds have said about a job.
    "page_entry" PageEntry {
        /// The file.
        file_uuid: WireUuid,
        /// Its bytes.
        length: u64,
    }
}

message! {
    /// Answers `page_query`. The bytes of the pages, one after the other, only ever grow at their end.
    PageList {
        /// Log index of the state from which this reply was read.
        index: u64,
        /// For a planner's job, the number of its rounds.
        round_count: u64,
        /// Number of `pages`.
        page_count: u64,
    }
    parts {
        /// At most 4,096 pages.
        pages: [PageEntry; "page_entry"] by page_count,
    }
}

impl PageList {
    /// The most pages of a job.
    pub const PAGES: usize = 4_096;
}

/// Says whether a job gets further tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Closing {
    /// It does not end, even if all its tasks have.
    Open = 0,
    #[default]
    Complete = 1,
    /// It lacks tasks, and so never counts as done.
    CutShort = 2,
}

impl AppendedTasks {
    #[must_use]
    pub fn closing(&self) -> Option<Closing> {
        [Closing::Open, Closing::Complete, Closing::CutShort]
            .get(usize::from(self.closing))
            .copied()
    }
}
