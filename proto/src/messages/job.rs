//! Jobs, between clients and masters.

use crate::macros::{item, message};
use crate::wire::WireUuid;

message! {
    /// Submits a job. Submitting the same job again is answered as the first time; another content
    /// under the same UUID is refused.
    JobSubmit {
        /// The job, chosen by the client.
        job_uuid: WireUuid,
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// Lowest sweep round that the files which it names were stamped with when they were stored or
        /// asked for; refused `lapsed` where some may have been deleted since. 0 where nobody
        /// knows: then they are kept for a whole round at least.
        stored_round: u64,
        /// Number of tasks.
        task_count: u64,
        /// What `program` is; see the list of program kinds.
        program_kind: u8,
        /// Bytes of `program`.
        program_length: u64,
        /// Number of `input_files`.
        num_input_files: u64,
        /// Bytes of `description`.
        description_length: u64,
    }
    parts {
        /// A script that begins with `#!`; empty where the description names the program.
        program: [u8; "bytes"] by program_length,
        /// Input files in the order of the description's names.
        input_files: [WireUuid; "uuid"] by num_input_files,
        /// Everything else; empty for the defaults.
        description: [u8; "description"] by description_length,
    }
}

message! {
    /// The job is committed: it survives whatever a majority of the masters survives.
    JobAccepted {
        /// The job.
        job_uuid: WireUuid,
        /// Log index of its entry.
        index: u64,
    }
}

message! {
    /// Asks for a job's state, at once or when it is final.
    JobQuery {
        /// The job; zero where `selector` names it.
        job_uuid: WireUuid,
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
        /// 0: answer at once. 1: answer when the job's state is final.
        until_final: u8,
        /// Bytes of `selector`.
        selector_length: u64,
    }
    parts {
        /// A job's name, an unambiguous beginning of its UUID, or `last`.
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
        /// Log index of the state that this is read from.
        index: u64,
        /// Number of tasks.
        task_count: u64,
        /// Tasks that ended with exit code 0.
        done_count: u64,
        /// Tasks that ended otherwise, for good.
        failed_count: u64,
        /// Tasks that run, as the workers told within the last second.
        running_count: u64,
        /// Attempts that were lost and are not counted against the tasks.
        lost_attempts: u64,
        /// Log time of the submission in microseconds.
        submitted_us: u64,
        /// Log time of the last outcome in microseconds; 0 while it is not final.
        finished_us: u64,
        /// The lowest exit code that is not 0 of a failed task; 0 where none failed.
        exit_code: i32,
        /// Segments that are listed for the job.
        segment_count: u64,
        /// Bytes of `name`.
        name_length: u64,
        /// Higher is dealt first.
        priority: i32,
        /// 1 where none of its tasks is dealt until it is released.
        is_held: u8,
        /// Attempts that took their worker with them.
        crashed_attempts: u64,
        /// The job whose failed tasks this one tries again; zero for none.
        retry_of_uuid: WireUuid,
        /// How long ago it was submitted in microseconds, as far as this master can tell: time
        /// without a leading master is not counted.
        age_us: u64,
        /// Bytes of `owner`.
        owner_length: u64,
    }
    parts {
        /// The job's name.
        name: [u8; "UTF-8"] by name_length,
        /// Who submitted it, as that client said.
        owner: [u8; "UTF-8"] by owner_length,
    }
}

message! {
    /// Asks what a job is. Answered by `job_described`.
    JobDescribe {
        /// The job; zero where `selector` names it.
        job_uuid: WireUuid,
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
        /// Bytes of `selector`.
        selector_length: u64,
    }
    parts {
        /// A job's name, an unambiguous beginning of its UUID, or `last`.
        selector: [u8; "UTF-8"] by selector_length,
    }
}

message! {
    /// What a job is: what was submitted, with names replaced by what they pointed to then.
    JobDescribed {
        /// The job.
        job_uuid: WireUuid,
        /// Log index of the state that this is read from.
        index: u64,
        /// Number of tasks.
        task_count: u64,
        /// What `program` is; see the list of program kinds.
        program_kind: u8,
        /// Bytes of `program`.
        program_length: u64,
        /// Number of `input_files`.
        num_input_files: u64,
        /// Bytes of `description`.
        description_length: u64,
    }
    parts {
        /// A script that begins with `#!`; empty where the description names the program.
        program: [u8; "bytes"] by program_length,
        /// Input files that the submission named beside the description's.
        input_files: [WireUuid; "uuid"] by num_input_files,
        /// Everything else; empty for the defaults.
        description: [u8; "description"] by description_length,
    }
}

message! {
    /// Asks for the jobs, newest first. Answered by `job_status` records under the same request id,
    /// then `list_end`.
    JobList {
        /// Only jobs submitted before this log index; 0 for the newest.
        before_index: u64,
        /// At most this many; limited by the master.
        limit: u32,
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
    }
}

message! {
    /// Ends a listing.
    ListEnd {
        /// How many records came before.
        count: u64,
        /// Where to go on: `before_index` or `first_task` of the next request; 0 where this was
        /// all.
        next: u64,
        /// Log index of the state that it was read from.
        index: u64,
    }
}

message! {
    /// Cancels a job. Its tasks that have no outcome by then are cancelled; a job in a final state
    /// stays as it is. Answered by `job_status`.
    JobCancel {
        /// The job.
        job_uuid: WireUuid,
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
    }
}

message! {
    /// Changes how a job is treated from now on. Answered by `job_status`: the state after the
    /// change, for *forget* the last one.
    JobChange {
        /// The job.
        job_uuid: WireUuid,
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// What is changed; see the list of job changes.
        change: u8,
        /// The new priority, where that is changed.
        priority: i32,
    }
}

message! {
    /// Asks a node why tasks are where they are, as far as that node can tell. Answered by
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
    /// Why tasks of a job are where they are; they need not be consecutive.
    "explanation" Explanation {
        /// See the list of reasons.
        reason: u8,
        /// The first of the tasks.
        first_task: u64,
        /// Number of the tasks.
        task_count: u64,
        /// The node that the reason speaks of; zero for none.
        subject_uuid: WireUuid,
        /// A number that belongs to the reason, as the list of reasons says.
        number: u64,
        /// Bytes of what is said beside, in `texts`, behind those of the explanations before.
        text_length: u32,
    }
}

message! {
    /// What one node knows about why tasks are where they are.
    ExplainReply {
        /// Log index of a master's state; 0 from others.
        index: u64,
        /// The balancer group that has the tasks; 0 where that is not known.
        group: u64,
        /// Number of `explanations`.
        explanation_count: u64,
        /// Bytes of `texts`.
        texts_length: u64,
    }
    parts {
        /// The explanations, the most pressing one first, at most 64.
        explanations: [Explanation; "explanation"] by explanation_count,
        /// What is said beside, one text behind the other.
        texts: [u8; "UTF-8"] by texts_length,
    }
}

message! {
    /// Asks for the outcomes of a job's tasks. Answered by `task_outcomes`.
    TaskQuery {
        /// The job.
        job_uuid: WireUuid,
        /// From this task on.
        first_task: u64,
        /// At most this many runs; limited by the master.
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
        /// Exit code, minus the signal's number where one ended it.
        exit_code: i32,
        /// Attempts that ended without an outcome: failed, crashed and lost ones that were tried
        /// again.
        earlier_attempts: u32,
    }
}

message! {
    /// Outcomes of a job's tasks, in the order of their index, without gap.
    TaskOutcomes {
        /// The job.
        job_uuid: WireUuid,
        /// Log index of the state that this is read from.
        index: u64,
        /// Where to go on; 0 where this was all.
        next_task: u64,
        /// Number of `outcomes`.
        outcome_count: u64,
    }
    parts {
        /// The runs.
        outcomes: [TaskOutcome; "task_outcome"] by outcome_count,
    }
}

message! {
    /// Asks for the segments that hold outputs and accounting of a job's tasks. Answered by
    /// `segment_list`.
    SegmentQuery {
        /// The job.
        job_uuid: WireUuid,
        /// Go on after this position in the list; 0 for the first. Positions never change: what is
        /// listed later has a higher one.
        after: u64,
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
        /// Only the segments that this fold replaces; 0 for all.
        fold: u64,
    }
}

message! {
    /// Replaces the segments of a fold by one durable segment that holds what was accepted from
    /// them. Answered by `segment_folded`; sending it again is harmless.
    SegmentFold {
        /// The job whose segments are folded.
        job_uuid: WireUuid,
        /// Number of the fold.
        fold: u64,
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// The new segment, a file on storage; zero where the old ones hold nothing that was
        /// accepted.
        segment_uuid: WireUuid,
        /// How many of the fold's segments it holds, the first ones in the order of the list. Where
        /// that is not all of them, the next one would have made it too large; those behind stay
        /// listed. 0, with no segment, where the fold came to nothing: it is tried again later.
        segment_count: u64,
        /// The worker whose task it is. Only one of the roster folds segments.
        worker_uuid: WireUuid,
        /// Its incarnation.
        worker_incarnation: u64,
        /// Lowest sweep round that the new segment is stamped with, see `job_submit`.
        stored_round: u64,
    }
}

message! {
    /// Answers `segment_fold`.
    SegmentFolded {
        /// Log index of the entry.
        index: u64,
        /// 1 where the new segment is listed instead of the old ones; 0 where it is not: the old
        /// ones were no longer listed, or the fold came to nothing.
        is_listed: u8,
    }
}

item! {
    /// Consecutive tasks whose recorded result is in one segment.
    "segment_range" SegmentRange {
        /// The segment, a file on storage.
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
        /// Log index of the state that this is read from.
        index: u64,
        /// Position to go on after; 0 where this was all.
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
    /// A job that a client watches, and how much of it the client knows.
    "watched_job" WatchedJob {
        /// The job.
        job_uuid: WireUuid,
        /// Tasks that are done or failed; 2^64 - 1 where only the job's end is news.
        ended_count: u64,
        /// Tasks that run; 2^64 - 1 where the client knows nothing and wants an answer at once.
        running_count: u64,
        /// `position` of the last `job_news`, 0 at first; 2^64 - 1 where no segments are wanted.
        position: u64,
    }
}

message! {
    /// Waits until one of up to 256 jobs has other counts or more segments than the client knows,
    /// has ended or is gone. Answered by a `job_news` for each such job, then `list_end`; after 10 s
    /// without news by `list_end` alone.
    JobWatch {
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
        /// Number of `jobs`.
        job_count: u64,
        later {
            /// The master answers after this many microseconds without news; 0 or more than 10 s
            /// means 10 s.
            patience_us: u64,
        }
    }
    parts {
        /// The jobs.
        jobs: [WatchedJob; "watched_job"] by job_count,
    }
}

impl JobWatch {
    /// Jobs in one request.
    pub const JOBS: usize = 256;
    /// How long a master keeps a request without news. A lost reply costs the client this much.
    pub const PATIENCE: crate::time::Duration = crate::time::Duration::from_secs(10);
}

message! {
    /// News of one watched job.
    JobNews {
        /// The job.
        job_uuid: WireUuid,
        /// Microseconds for which the masters keep it as things stand; 2^64 - 1 where it has not
        /// ended, or stays until it is removed.
        kept_for_us: u64,
        /// Position of the last segment that `ranges` cover.
        position: u64,
        /// 1 where more segments follow behind `position`.
        is_more: u8,
        /// Bytes of `status`.
        status_length: u64,
        /// Number of `ranges`.
        range_count: u64,
    }
    parts {
        /// Its state; empty where the job is unknown or forgotten.
        status: [u8; "`job_status` record"] by status_length,
        /// Ranges behind the client's position. Those of the last segments before it come again,
        /// because such a segment may have gained tasks.
        ranges: [SegmentRange; "segment_range"] by range_count,
    }
}

message! {
    /// Says "I have read my jobs from A to B". The masters forget those in the range that have ended,
    /// have no name and belong to the owner. UUIDs in a row cost them the memory of one.
    JobsRead {
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// The first job.
        first_uuid: WireUuid,
        /// The last job: as a number, at most 999 above the first.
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
    /// UUIDs in one request: `apply` must not take long.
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
        /// The awaited job, or the retry that has all of its missing tasks.
        awaited_uuid: WireUuid,
        /// The state of the awaited job; see the list of job states.
        state: u8,
    }
}

message! {
    /// Answers `awaited_query`.
    AwaitedList {
        /// Log index of the state that this is read from.
        index: u64,
        /// Number of `awaited`.
        awaited_count: u64,
    }
    parts {
        /// The first 20,000 or so.
        awaited: [AwaitedJob; "awaited_job"] by awaited_count,
    }
}

message! {
    /// Asks for the output of attempts that do not count. Answered by `attempt_list`.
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
    /// One attempt of consecutive tasks that was repeated, cancelled or stopped, and wrote something.
    "attempt_log" AttemptLog {
        /// The segment with the output.
        segment_uuid: WireUuid,
        /// First task.
        first_task: u64,
        /// Number of tasks.
        task_count: u64,
        /// The attempt.
        attempt: u64,
        /// Counts the attempts of the first task from 1.
        number: u32,
        /// See the list of task states.
        state: u8,
        /// See the list of causes.
        cause: u8,
        /// Exit code, minus the signal's number where one ended it.
        exit_code: i32,
    }
}

message! {
    /// Answers `attempt_query`.
    AttemptList {
        /// Log index of the state that this is read from.
        index: u64,
        /// Number of `attempts`.
        attempt_count: u64,
    }
    parts {
        /// By first task, then by attempt; at most 10,000.
        attempts: [AttemptLog; "attempt_log"] by attempt_count,
    }
}
