//! Messages about jobs, between clients and masters.

use crate::macros::{item, message};
use crate::wire::WireUuid;

message! {
    /// Submits a job. A repeated submission gets the same reply as the first. A different job under
    /// the same UUID is refused.
    JobSubmit {
        /// The job's UUID, chosen by the client.
        job_uuid: WireUuid,
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// The lowest garbage collection round with which the job's files were stamped when they
        /// were stored or queried. The request is refused with `lapsed` if some of them may have
        /// been deleted since. 0 if unknown; the files are then kept for at least one full round.
        stored_round: u64,
        /// Number of tasks.
        task_count: u64,
        /// The content of `program`; see the list of program kinds.
        program_kind: u8,
        /// Bytes of `program`.
        program_length: u64,
        /// Number of `input_files`.
        num_input_files: u64,
        /// Bytes of `description`.
        description_length: u64,
    }
    parts {
        /// A script that begins with `#!`; empty if the description names the program.
        program: [u8; "bytes"] by program_length,
        /// Input files in the order of the description's names.
        input_files: [WireUuid; "uuid"] by num_input_files,
        /// The job description; empty for the defaults.
        description: [u8; "description"] by description_length,
    }
}

message! {
    /// Confirms that the job is committed. The job survives any failure that a majority of the
    /// masters survives.
    JobAccepted {
        /// The job.
        job_uuid: WireUuid,
        /// Log index of the job's entry.
        index: u64,
    }
}

message! {
    /// Requests a job's state, either immediately or once the state is final.
    JobQuery {
        /// The job; zero if `selector` identifies it.
        job_uuid: WireUuid,
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
        /// 0: answer at once. 1: answer when the job's state is final.
        until_final: u8,
        /// Bytes of `selector`.
        selector_length: u64,
    }
    parts {
        /// A job's name, an unambiguous prefix of its UUID, or `last`.
        selector: [u8; "UTF-8"] by selector_length,
    }
}

message! {
    /// A job's state.
    JobStatus {
        /// The job.
        job_uuid: WireUuid,
        /// See the list of job states.
        state: u8,
        /// Log index of the state from which this reply was read.
        index: u64,
        /// Number of tasks.
        task_count: u64,
        /// Tasks that ended with exit code 0.
        done_count: u64,
        /// Tasks that failed and will not be attempted again.
        failed_count: u64,
        /// Running tasks, as the workers reported within the last second.
        running_count: u64,
        /// Attempts that were lost and are not counted against the tasks.
        lost_attempts: u64,
        /// Log time of the submission in microseconds.
        submitted_us: u64,
        /// Log time of the last outcome in microseconds; 0 until the job's state is final.
        finished_us: u64,
        /// The lowest non-zero exit code of a failed task; 0 if no task failed.
        exit_code: i32,
        /// Segments that are listed for the job.
        segment_count: u64,
        /// Bytes of `name`.
        name_length: u64,
        /// The priority. Jobs with a higher priority are dispatched first.
        priority: i32,
        /// 1 if the job is held: no task is dispatched until it is released.
        is_held: u8,
        /// Attempts during which the worker died.
        crashed_attempts: u64,
        /// The job whose failed tasks this job retries; zero for none.
        retry_of_uuid: WireUuid,
        /// Microseconds since the submission, as far as this master knows. Time without a leader is
        /// not counted.
        age_us: u64,
        /// Bytes of `owner`.
        owner_length: u64,
    }
    parts {
        /// The job's name; empty for a key that may not read the job.
        name: [u8; "UTF-8"] by name_length,
        /// The submitter, as claimed by the submitting client.
        owner: [u8; "UTF-8"] by owner_length,
    }
}

message! {
    /// Requests a job's definition. Answered by `job_described`.
    JobDescribe {
        /// The job; zero if `selector` identifies it.
        job_uuid: WireUuid,
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
        /// Bytes of `selector`.
        selector_length: u64,
        later {
            /// 1 to get the outline of a job that the sender may not read, in place of a refusal.
            takes_outline: u8,
        }
    }
    parts {
        /// A job's name, an unambiguous prefix of its UUID, or `last`.
        selector: [u8; "UTF-8"] by selector_length,
    }
}

message! {
    /// A job as it was submitted, with each name replaced by the file or tree that it pointed to at
    /// that time.
    JobDescribed {
        /// The job.
        job_uuid: WireUuid,
        /// Log index of the state from which this reply was read.
        index: u64,
        /// Number of tasks.
        task_count: u64,
        /// The content of `program`; see the list of program kinds.
        program_kind: u8,
        /// Bytes of `program`.
        program_length: u64,
        /// Number of `input_files`.
        num_input_files: u64,
        /// Bytes of `description`.
        description_length: u64,
        later {
            /// 1 if the description has only the job's owner, resources and task numbers.
            is_outline: u8,
            /// 1 if the job is another person's, whose results the sender must not take for its own.
            is_foreign: u8,
        }
    }
    parts {
        /// A script that begins with `#!`; empty if the description names the program.
        program: [u8; "bytes"] by program_length,
        /// Input files that the submission listed in addition to those in the description.
        input_files: [WireUuid; "uuid"] by num_input_files,
        /// The job description; empty for the defaults.
        description: [u8; "description"] by description_length,
    }
}

message! {
    /// Lists the jobs, newest first. Answered by `job_status` records under the same request id,
    /// then `list_end`.
    JobList {
        /// Only jobs submitted before this log index; 0 for the newest.
        before_index: u64,
        /// Maximum number of jobs. The master may apply a lower limit.
        limit: u32,
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
    }
}

message! {
    /// Ends a listing.
    ListEnd {
        /// Number of records in the listing.
        count: u64,
        /// The value of `before_index` or `first_task` for the next request; 0 if the listing is
        /// complete.
        next: u64,
        /// Log index of the state from which the listing was read.
        index: u64,
    }
}

message! {
    /// Cancels a job and all its tasks that have no outcome yet. A job in a final state is not
    /// changed. Answered by `job_status`.
    JobCancel {
        /// The job.
        job_uuid: WireUuid,
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
    }
}

message! {
    /// Holds, releases, reprioritizes or forgets a job. Answered by `job_status` with the state
    /// after the change; for *forget*, with the job's last state.
    JobChange {
        /// The job.
        job_uuid: WireUuid,
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// The change to make; see the list of job changes.
        change: u8,
        /// The new priority, if the change sets it.
        priority: i32,
    }
}

message! {
    /// Asks a node to explain the state of tasks, as far as that node knows. Answered by
    /// `explain_reply`.
    ExplainQuery {
        /// The job.
        job_uuid: WireUuid,
        /// The task; 2^64 - 1 for the job as a whole.
        task_index: u64,
        /// A master's reply must come from a state at least as new as this log index.
        seen_index: u64,
    }
}

item! {
    /// The reason for the state of some tasks of a job. The tasks need not be consecutive.
    "explanation" Explanation {
        /// See the list of reasons.
        reason: u8,
        /// The first of the tasks.
        first_task: u64,
        /// Number of the tasks.
        task_count: u64,
        /// The node that the reason refers to; zero for none.
        subject_uuid: WireUuid,
        /// A number whose meaning depends on the reason; see the list of reasons.
        number: u64,
        /// Length of this explanation's text in `texts`. It follows the texts of the preceding
        /// explanations.
        text_length: u32,
    }
}

message! {
    /// One node's explanation of the state of tasks.
    ExplainReply {
        /// Log index of the replying master's state; 0 from other nodes.
        index: u64,
        /// The balancer group that has the tasks; 0 if unknown.
        group: u64,
        /// Number of `explanations`.
        explanation_count: u64,
        /// Bytes of `texts`.
        texts_length: u64,
    }
    parts {
        /// At most 64 explanations, the most important one first.
        explanations: [Explanation; "explanation"] by explanation_count,
        /// The texts of the explanations, concatenated.
        texts: [u8; "UTF-8"] by texts_length,
    }
}

message! {
    /// Requests the outcomes of a job's tasks. Answered by `task_outcomes`.
    TaskQuery {
        /// The job.
        job_uuid: WireUuid,
        /// The first task to report.
        first_task: u64,
        /// Maximum number of ranges. The master may apply a lower limit.
        limit: u32,
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
    }
}

item! {
    /// Consecutive tasks with the same outcome.
    "task_outcome" TaskOutcome {
        /// First task.
        first_task: u64,
        /// Number of tasks.
        task_count: u64,
        /// See the list of task states.
        state: u8,
        /// See the list of causes.
        cause: u8,
        /// The exit code, or the negated signal number if a signal ended the task.
        exit_code: i32,
        /// Earlier attempts that failed, crashed or were lost, and were then repeated.
        earlier_attempts: u32,
    }
}

message! {
    /// Outcomes of a job's tasks, ordered by task index and without gaps.
    TaskOutcomes {
        /// The job.
        job_uuid: WireUuid,
        /// Log index of the state from which this reply was read.
        index: u64,
        /// The value of `first_task` for the next request; 0 if no tasks remain.
        next_task: u64,
        /// Number of `outcomes`.
        outcome_count: u64,
    }
    parts {
        /// The ranges.
        outcomes: [TaskOutcome; "task_outcome"] by outcome_count,
    }
}

message! {
    /// Requests the segments that hold the outputs and accounting of a job's tasks. Answered by
    /// `segment_list`.
    SegmentQuery {
        /// The job.
        job_uuid: WireUuid,
        /// Continue after this position in the list; 0 to start at the beginning. Positions never
        /// change, and segments that are listed later have higher positions.
        after: u64,
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
        /// Only the segments that this merge replaces; 0 for all.
        fold: u64,
    }
}

message! {
    /// Replaces the segments of a merge with one durable segment that holds their accepted results.
    /// Answered by `segment_merged`. Repeating the request is harmless.
    SegmentMerge {
        /// The job whose segments are merged.
        job_uuid: WireUuid,
        /// Number of the merge.
        merge: u64,
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// The new segment, a file in storage; zero if the old segments hold no accepted results.
        segment_uuid: WireUuid,
        /// Number of the merge's segments that the new segment holds, counted from the first in
        /// list order. It is less than all of them if the next one would have made the new segment
        /// too large; the rest stay listed. 0, with no new segment, if the merge failed and is to
        /// be retried later.
        segment_count: u64,
        /// The worker that ran the merge. It must be in the roster.
        worker_uuid: WireUuid,
        /// The worker's incarnation.
        worker_incarnation: u64,
        /// The lowest garbage collection round with which the new segment is stamped; see
        /// `job_submit`.
        stored_round: u64,
    }
}

message! {
    /// Answers `segment_merge`.
    SegmentMerged {
        /// Log index of the entry.
        index: u64,
        /// 1 if the new segment replaced the old ones. 0 if the old segments were no longer listed
        /// or the merge failed.
        is_listed: u8,
    }
}

item! {
    /// Consecutive tasks whose recorded result is in one segment.
    "segment_range" SegmentRange {
        /// The segment, a file in storage.
        segment_uuid: WireUuid,
        /// First task.
        first_task: u64,
        /// Number of tasks.
        task_count: u64,
    }
}

message! {
    /// The segments of a job with the ranges accepted from each.
    SegmentList {
        /// The job.
        job_uuid: WireUuid,
        /// Log index of the state from which this reply was read.
        index: u64,
        /// The value of `after` for the next request; 0 if the list is complete.
        next: u64,
        /// Number of `ranges`.
        range_count: u64,
    }
    parts {
        /// The ranges.
        ranges: [SegmentRange; "segment_range"] by range_count,
    }
}

item! {
    /// A job that a client watches, with the job's state as the client knows it.
    "watched_job" WatchedJob {
        /// The job.
        job_uuid: WireUuid,
        /// Tasks that are done or failed; 2^64 - 1 to wait only for the end of the job.
        ended_count: u64,
        /// Running tasks; 2^64 - 1 if the client knows nothing yet and wants an immediate reply.
        running_count: u64,
        /// `position` of the last `job_news`, initially 0; 2^64 - 1 if the client wants no
        /// segments.
        position: u64,
    }
}

message! {
    /// A long poll for up to 256 jobs. Waits until one of them has ended, no longer exists, or has
    /// different counts or more segments than the client knows. Answered by a `job_news` for each
    /// such job, then `list_end`. After 10 s without a change, answered by `list_end` alone.
    JobWatch {
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
        /// Number of `jobs`.
        job_count: u64,
        later {
            /// The timeout of the long poll in microseconds; 0 or more than 10 s means 10 s.
            patience_us: u64,
            /// 1 to get a `segment_copy` of small new segments before the `job_news` that lists
            /// them. `list_end` does not count the copies.
            takes_copies: u8,
        }
    }
    parts {
        /// The jobs.
        jobs: [WatchedJob; "watched_job"] by job_count,
    }
}

impl JobWatch {
    /// The maximum number of jobs in one request.
    pub const JOBS: usize = 256;
    /// The longest time that a master holds a request without a change. A lost reply delays the
    /// client by this much.
    pub const LONGEST_WAIT: crate::time::Duration = crate::time::Duration::from_secs(10);
}

message! {
    /// An update on one watched job.
    JobNews {
        /// The job.
        job_uuid: WireUuid,
        /// Microseconds for which the masters currently expect to keep the job; 2^64 - 1 if it has
        /// not ended or is kept until it is removed.
        kept_for_us: u64,
        /// Position of the last segment that `ranges` cover.
        position: u64,
        /// 1 if more segments follow after `position`.
        is_more: u8,
        /// Bytes of `status`.
        status_length: u64,
        /// Number of `ranges`.
        range_count: u64,
        later {
            /// 1 if the client wants segments of a job that it may not read, and gets none.
            is_private: u8,
        }
    }
    parts {
        /// The job's state; empty if the job is unknown or forgotten.
        status: [u8; "`job_status` record"] by status_length,
        /// The ranges after the client's position. The ranges of the last segments before that
        /// position are repeated, because such a segment may have gained tasks.
        ranges: [SegmentRange; "segment_range"] by range_count,
    }
}

message! {
    /// Reports that the client has read its jobs in a range of UUIDs. The masters forget the jobs
    /// in the range that have ended, have no name and belong to `owner`. They remember consecutive
    /// UUIDs in the space of one.
    JobsRead {
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// The first job.
        first_uuid: WireUuid,
        /// The last job. As a number, it is at most 999 above the first.
        last_uuid: WireUuid,
        /// Bytes of `owner`.
        owner_length: u64,
    }
    parts {
        /// The owner, as in the jobs' descriptions.
        owner: [u8; "UTF-8"] by owner_length,
    }
}

impl JobsRead {
    /// The maximum number of UUIDs in one request, so that `apply` stays fast.
    pub const JOBS: u128 = 1_000;
}

message! {
    /// Asks which jobs the given jobs wait for. Answered by `awaited_list`.
    AwaitedQuery {
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
        /// 1 to include the jobs that the awaited jobs wait for, and so on.
        is_deep: u8,
        /// Number of `jobs`.
        job_count: u64,
    }
    parts {
        /// The jobs, at most 4,000.
        jobs: [WireUuid; "uuid"] by job_count,
    }
}

item! {
    /// A job that another job waits for.
    "awaited_job" AwaitedJob {
        /// The waiting job.
        job_uuid: WireUuid,
        /// The awaited job, or a retry of its tasks: one that is unfinished, or has all missing ones.
        awaited_uuid: WireUuid,
        /// The state of the awaited job; see the list of job states.
        state: u8,
    }
}

message! {
    /// Answers `awaited_query`.
    AwaitedList {
        /// Log index of the state from which this reply was read.
        index: u64,
        /// Number of `awaited`.
        awaited_count: u64,
    }
    parts {
        /// The awaited jobs, truncated after about 20,000.
        awaited: [AwaitedJob; "awaited_job"] by awaited_count,
    }
}

message! {
    /// Requests the output of attempts whose result was not recorded. Answered by `attempt_list`.
    AttemptQuery {
        /// The job.
        job_uuid: WireUuid,
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
        /// First task.
        first_task: u64,
        /// Number of tasks.
        task_count: u64,
    }
}

item! {
    /// One attempt of consecutive tasks that produced output and was then repeated, cancelled or
    /// stopped.
    "attempt_log" AttemptLog {
        /// The segment with the output.
        segment_uuid: WireUuid,
        /// First task.
        first_task: u64,
        /// Number of tasks.
        task_count: u64,
        /// The attempt.
        attempt: u64,
        /// The position of this attempt among those of the first task, from 1.
        number: u32,
        /// See the list of task states.
        state: u8,
        /// See the list of causes.
        cause: u8,
        /// The exit code, or the negated signal number if a signal ended the task.
        exit_code: i32,
    }
}

message! {
    /// Answers `attempt_query`.
    AttemptList {
        /// Log index of the state from which this reply was read.
        index: u64,
        /// Number of `attempts`.
        attempt_count: u64,
    }
    parts {
        /// At most 10,000 attempts, ordered by first task, then by attempt.
        attempts: [AttemptLog; "attempt_log"] by attempt_count,
    }
}
