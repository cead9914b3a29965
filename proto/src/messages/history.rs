//! Queries for the past: the masters' events and totals, and the last lines of a node's log.

use crate::macros::{item, message};
use crate::wire::WireUuid;

message! {
    /// Lists events. Answered by `event_list`, always from the newest state.
    EventQuery {
        /// Only events with a higher ID.
        after_id: u64,
        /// Only events with a lower ID; 0 for no bound.
        before_id: u64,
        /// Bit N selects the events whose kind has the number N; 0 selects all.
        kinds: u64,
        /// Only events of this job or node; zero for all.
        subject_uuid: WireUuid,
        /// Maximum number of events. The master may apply a lower limit.
        limit: u32,
        /// 1 for the newest of these events, newest first. 0 for the oldest, oldest first.
        is_backward: u8,
        /// Bytes of `person`.
        person_length: u64,
    }
    parts {
        /// Only events with this actor or owner; empty for all.
        person: [u8; "UTF-8"] by person_length,
    }
}

impl EventQuery {
    /// The most events in one reply.
    pub const EVENTS: u32 = 1_000;
}

message! {
    /// Answers `event_query`. It has a *gap* wherever events of a selected kind may have been
    /// dropped.
    EventList {
        /// Log index of the state from which this reply was read.
        index: u64,
        /// The ID of the newest event of all.
        last_id: u64,
        /// Bytes of `events`.
        events_length: u64,
    }
    parts {
        /// The `event_entry` records, back to back.
        events: [u8; "records"] by events_length,
    }
}

message! {
    /// An event.
    EventEntry {
        /// Its ID. Later events have higher ones.
        id: u64,
        /// The leader's time of day, in microseconds since 1970.
        unix_us: u64,
        /// See the list of event kinds.
        kind: u8,
        /// The job or node, or zero.
        subject_uuid: WireUuid,
        /// The state of a job that has ended; see the list of job states.
        state: u8,
        /// The key of the actor, or zero.
        public_key: [u8; 32],
        /// Bytes of `actor`.
        actor_length: u64,
        /// Bytes of `name`.
        name_length: u64,
        /// Bytes of `owner`.
        owner_length: u64,
        /// Bytes of `detail`.
        detail_length: u64,
    }
    parts {
        /// The person whose key caused it; empty in an open cluster.
        actor: [u8; "UTF-8"] by actor_length,
        /// The name of the job, node, file, setting or person.
        name: [u8; "UTF-8"] by name_length,
        /// The owner of the job.
        owner: [u8; "UTF-8"] by owner_length,
        /// Further facts, for people.
        detail: [u8; "UTF-8"] by detail_length,
    }
}

message! {
    /// Counts the jobs and tasks of all users. Answered by `totals`.
    TotalsQuery {
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
    }
}

item! {
    /// The tasks that have failed for good with one cause.
    "cause_count" CauseCount {
        /// See the list of causes.
        cause: u8,
        /// Number of tasks.
        task_count: u64,
    }
}

item! {
    /// The tasks that got their outcome in one minute.
    "minute_count" MinuteCount {
        /// Tasks that are done.
        done_count: u64,
        /// Tasks that have failed for good.
        failed_count: u64,
    }
}

message! {
    /// Answers `totals_query`. The totals count from the cluster's first event, and never fall.
    Totals {
        /// Log index of the state from which this reply was read.
        index: u64,
        /// The total of jobs that are done.
        done_jobs: u64,
        /// The total of jobs that have failed.
        failed_jobs: u64,
        /// The total of jobs that were cancelled.
        cancelled_jobs: u64,
        /// The total of tasks that are done.
        done_tasks: u64,
        /// The total of tasks whose job ended without them.
        cancelled_tasks: u64,
        /// The total of attempts that were lost with their worker.
        lost_attempts: u64,
        /// Number of `failures`.
        failure_count: u64,
        /// Number of `minutes`.
        minute_count: u64,
        /// Number of `open`.
        open_count: u64,
    }
    parts {
        /// The totals of failed tasks.
        failures: [CauseCount; "cause_count"] by failure_count,
        /// The last 60 minutes, the oldest first. The last one is not over.
        minutes: [MinuteCount; "minute_count"] by minute_count,
        /// The unfinished jobs in four groups: with running tasks, on hold, waiting for other jobs,
        /// and the rest.
        open: [OpenCount; "open_count"] by open_count,
    }
}

item! {
    /// A group of unfinished jobs.
    "open_count" OpenCount {
        /// Number of jobs.
        job_count: u64,
        /// Number of their tasks that have no outcome.
        task_count: u64,
        /// Number of those tasks that run.
        running_count: u64,
    }
}

message! {
    /// Asks a node for the last lines of its log. Answered by `log_lines`.
    LogQuery {}
}

message! {
    /// Answers `log_query`.
    LogLines {
        /// Bytes of `text`.
        text_length: u64,
    }
    parts {
        /// At most 200 lines of the running process. They may contain colour codes.
        text: [u8; "UTF-8"] by text_length,
    }
}
