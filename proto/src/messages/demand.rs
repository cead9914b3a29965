//! The tasks that wait for workers, by owner and size. A pool starts workers for them.

use crate::macros::message;

message! {
    /// Counts the unfinished tasks that may run now. Answered by `demand_list`.
    DemandQuery {
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
        /// Only jobs submitted at or after this log index.
        first_index: u64,
    }
}

message! {
    /// Answers `demand_query` for at most 5,000 jobs. Jobs that are held or wait for other jobs are
    /// left out.
    DemandList {
        /// Log index of the state from which this reply was read.
        index: u64,
        /// The value of `first_index` for the next request; 0 if no jobs remain.
        next: u64,
        /// Bytes of `entries`.
        entries_length: u64,
    }
    parts {
        /// The `demand_entry` records, back to back.
        entries: [u8; "records"] by entries_length,
    }
}

message! {
    /// The tasks of one owner that have the same size. Part of a `demand_list`.
    DemandEntry {
        /// Tasks that only lack a worker. A job's limit on running tasks lowers this number.
        waiting_count: u64,
        /// Tasks that run.
        running_count: u64,
        /// Tasks without an outcome.
        unfinished_count: u64,
        /// Thousandths of a CPU for one task; 2^32 - 1 for a whole worker.
        cpu_milli: u32,
        /// Bytes of memory for one task, or 0.
        memory_bytes: u64,
        /// The time that a worker must have left to start a task, or 0.
        time_us: u64,
        /// Bytes of `owner`.
        owner_length: u64,
        /// Bytes of `resources`.
        resources_length: u64,
        later {
            /// Bytes of memory for those of the tasks that will exceed `memory_bytes`, or 0.
            second_memory_bytes: u64,
        }
    }
    parts {
        /// The owner of the jobs.
        owner: [u8; "UTF-8"] by owner_length,
        /// The named resources of one task as `NAME=AMOUNT`, separated by commas.
        resources: [u8; "UTF-8"] by resources_length,
    }
}
