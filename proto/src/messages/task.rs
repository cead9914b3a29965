//! Messages with which balancers dispatch tasks to workers, and workers report outcomes to the
//! masters.

use crate::macros::{item, message};
use crate::wire::WireUuid;

item! {
    /// Consecutive tasks of one job handled together.
    "attempt_range" AttemptRange {
        /// The job.
        job_uuid: WireUuid,
        /// First task.
        first_task: u64,
        /// Number of tasks.
        task_count: u64,
        /// The attempt under which the tasks were dispatched.
        attempt: u64,
        /// A state, verdict or order for the tasks. Each message specifies which list the value
        /// comes from.
        state: u8,
    }
}

message! {
    /// Dispatches a range of consecutive tasks of one job to a worker.
    WorkerRequest {
        given {
            /// The job.
            job_uuid: WireUuid,
            /// Bytes of `program`.
            program_length: u64,
            /// Number of `input_files`.
            num_input_files: u64,
        }
        /// Index of the first task of the range.
        first_task: u64,
        /// Number of tasks of the range.
        task_count: u64,
        /// Number of tasks of the whole job.
        job_task_count: u64,
        /// The attempt number of every task in this dispatch. If the job has two sizes of memory, an
        /// odd attempt has the second.
        attempt: u64,
        /// Epoch of the dispatching balancer's lease. A request with 0 gets an explicit error if
        /// the worker knows a higher epoch.
        epoch: u64,
        /// Number of this dispatch within the connection, from 1.
        dispatch: u64,
        /// The incarnation of the worker to which the dispatch is addressed.
        worker_incarnation: u64,
        /// Index of the log entry that assigned the worker to the group.
        assignment: u64,
        /// The dispatching balancer group.
        group: u64,
        /// The content of `program`; see the list of program kinds.
        program_kind: u8,
        /// Bytes of `description`.
        description_length: u64,
        later {
            /// 1 if another worker may take the tasks that this one cannot start. With 0 they fail.
            may_hand_back: u8,
            /// 1 if the tasks run in place, and an earlier attempt on a silent worker may still be alive.
            may_overlap: u8,
            /// 1 if the tasks must be kept apart from those of other people, and read only their owner's jobs.
            separates_people: u8,
        }
    }
    parts {
        /// A script that begins with `#!`, or an executable; empty if `program_kind` indicates that
        /// the description names the program.
        program: [u8; "bytes"] by program_length,
        /// Input files. If the description gives them no names, the task sees them under their
        /// indices.
        input_files: [WireUuid; "uuid"] by num_input_files,
        /// The job's description.
        description: [u8; "description"] by description_length,
    }
    absent {
        task_count: 1,
        job_task_count: 1,
    }
}

message! {
    /// Reports the outcome of a range of tasks. Reports are sent in numbered *status frames*. The
    /// worker sends one frame at a time, and resends the same records to the current leader until
    /// it receives `worker_status_reply`.
    WorkerStatus {
        given {
            /// The job.
            job_uuid: WireUuid,
            /// The outcome of the tasks; see the list of task states.
            state: u8,
        }
        /// Index of the first task of the range.
        first_task: u64,
        /// Number of tasks of the range.
        task_count: u64,
        /// The attempt that ran.
        attempt: u64,
        /// The exit code of each task of the range, or the negated signal number if a signal ended
        /// it.
        exit_code: i32,
        /// The reason, if the state alone does not explain the outcome; see the list of causes.
        /// For tasks that are done, any cause says that their standard error ends with notices.
        cause: u8,
        /// The reporting worker's incarnation.
        worker_incarnation: u64,
        /// Number of the status frame within the incarnation, from 1.
        frame: u64,
        /// Number of this record within the status frame, from 0.
        frame_position: u32,
        /// Number of records of the status frame.
        frame_count: u32,
        /// The segment that holds the outputs and accounting of these tasks; zero if there is none
        /// yet.
        segment_uuid: WireUuid,
        /// The lowest garbage collection round with which the segment and the files that it refers
        /// to are stamped; see `job_submit`. If any of them may have been deleted since, the tasks
        /// are attempted again.
        stored_round: u64,
        later {
            /// The newest data format that the worker reads.
            format: u32,
        }
    }
    absent {
        task_count: 1,
        frame_count: 1,
    }
}

message! {
    /// Reports a durable segment that holds the accounting, and any outputs, of tasks of one job
    /// whose outcomes were reported earlier. Sent in a status frame together with `worker_status`
    /// records.
    WorkerSegment {
        /// The reporting worker's incarnation.
        worker_incarnation: u64,
        /// Number of the status frame within the incarnation, from 1.
        frame: u64,
        /// Number of this record within the status frame, from 0.
        frame_position: u32,
        /// Number of records of the status frame.
        frame_count: u32,
        /// The segment, a file in storage.
        segment_uuid: WireUuid,
        /// Number of `ranges`.
        range_count: u64,
        /// The lowest garbage collection round with which the segment is stamped; see `job_submit`.
        stored_round: u64,
    }
    parts {
        /// The tasks whose entries the segment holds; `state` is 0.
        ranges: [AttemptRange; "attempt_range"] by range_count,
    }
}

message! {
    /// A small segment that is durable in storage. A worker sends it before the status frame that
    /// names it, to a master that tells the number of workers. The master passes it on with
    /// `job_news`. It has no reply, and may be lost.
    SegmentCopy {
        /// Bytes of `content`.
        content_length: u64,
    }
    parts {
        /// The segment, at most 4 KiB. Its digest gives its UUID.
        content: [u8; "bytes"] by content_length,
    }
}

impl SegmentCopy {
    /// The largest segment that is copied.
    pub const BYTES: usize = 4 << 10;
}

message! {
    /// Confirms that the status frame is committed. Ranges that are not listed are final: they were
    /// recorded, or had already finished in another way.
    WorkerStatusReply {
        /// The worker's incarnation.
        worker_incarnation: u64,
        /// Number of the status frame.
        frame: u64,
        /// Log index of the frame's entry.
        index: u64,
        /// Number of `ranges`.
        range_count: u64,
        later {
            /// Milliseconds for which the worker should send no further frame, because the master
            /// gets many.
            pause_ms: u32,
        }
    }
    parts {
        /// Ranges that are not recorded as reported; `state` is from the list of verdicts.
        ranges: [AttemptRange; "attempt_range"] by range_count,
    }
}

message! {
    /// Reports that a worker is alive and which tasks it holds. Sent to the primary and the
    /// auxiliary of its group every 0.5 s plus `stretch_ms`, and when its content changes.
    WorkerHeartbeat {
        /// The worker's incarnation.
        worker_incarnation: u64,
        /// Index of the log entry that assigned the worker to the group.
        assignment: u64,
        /// Highest epoch that the worker has seen under this assignment.
        epoch: u64,
        /// `last_dispatch` of the newest heartbeat reply. Every dispatch up to this number is listed or
        /// was lost.
        dispatch_echo: u64,
        /// Total number of slots.
        slot_count: u32,
        /// Slots without a task.
        free_slot_count: u32,
        /// Thousandths of a CPU that tasks may use.
        cpu_milli: u64,
        /// Bytes of memory that tasks may use.
        memory_bytes: u64,
        /// 0: the worker accepts tasks. 1: its unacknowledged results have reached their limit. 2:
        /// it is shutting down or drained. 3: it belongs to another group and accepts no more tasks
        /// from this group's balancers.
        refusing: u8,
        /// Number of `ranges`.
        range_count: u64,
        /// The group to which `assignment` assigned the worker.
        group: u64,
        /// Number of ranges at the end of `ranges` that were dispatched under another assignment.
        foreign_count: u64,
        /// Mean round-trip time of a heartbeat on this link in microseconds; 0 if it was not
        /// measured.
        round_trip_us: u64,
        /// The worker's machine; zero if unknown.
        machine_uuid: WireUuid,
        later {
            /// Running tasks that wait for other tasks, and lend their slots meanwhile.
            lent_count: u32,
            /// The sum of `cpu_milli` in the descriptions of the lending tasks.
            lent_cpu_milli: u64,
            /// The sum of `memory_bytes` in the descriptions of the lending tasks.
            lent_memory_bytes: u64,
            /// Microseconds until the worker leaves the cluster; 0 if it has no time limit.
            left_us: u64,
            /// Milliseconds beyond 0.5 s that may pass until the next heartbeat.
            stretch_ms: u32,
            /// 1 if the worker takes only merges and the live sets of garbage collection.
            is_for_upkeep: u8,
            /// 1 if the worker proves its live sets, and builds them without a slot or free space.
            proves_live_sets: u8,
            /// 1 if the worker can keep the tasks of different people apart.
            can_separate_people: u8,
        }
    }
    parts {
        /// The ranges that the worker holds: queued, running, or ended but not settled. `state` is
        /// from the list of task states.
        ranges: [AttemptRange; "attempt_range"] by range_count,
    }
}

item! {
    /// A named resource.
    "resource_amount" ResourceAmount {
        /// The first four bytes of the BLAKE3 hash of its name.
        key: u32,
        /// The amount, or the number of devices; 2^32 - 1 for a label.
        amount: u64,
    }
}

impl ResourceAmount {
    /// An amount of the resource with this name.
    #[must_use]
    pub fn new(name: &str, amount: u64) -> ResourceAmount {
        let [a, b, c, d, ..] = *blake3::hash(name.as_bytes()).as_bytes();
        ResourceAmount { key: u32::from_le_bytes([a, b, c, d]), amount }
    }
}

message! {
    /// Lists a worker's named resources. Follows each `worker_heartbeat` of a worker that has any.
    WorkerResources {
        /// Number of `resources`.
        resource_count: u64,
    }
    parts {
        /// The resources, at most 16.
        resources: [ResourceAmount; "resource_amount"] by resource_count,
    }
}

message! {
    /// Answers `worker_heartbeat`.
    WorkerHeartbeatReply {
        /// Epoch of the answering balancer's lease; 0 from an auxiliary.
        epoch: u64,
        /// Number of the last dispatch sent on this connection.
        last_dispatch: u64,
        /// Number of `ranges`.
        range_count: u64,
        /// The assignment to which this reply refers. Its epoch and orders have no meaning under
        /// another assignment.
        assignment: u64,
        later {
            /// The `stretch_ms` that the balancer asks for, because its group is large.
            stretch_ms: u32,
        }
    }
    parts {
        /// Orders for ranges that the worker holds; `state` is from the list of orders.
        ranges: [AttemptRange; "attempt_range"] by range_count,
    }
}

message! {
    /// Reports that tasks have ended and their slots are free. Their outcomes are being sent to the
    /// masters.
    TaskFree {
        /// The worker's incarnation.
        worker_incarnation: u64,
        /// Total microseconds for which these tasks occupied slots.
        busy_us: u64,
        /// Number of `ranges`.
        range_count: u64,
        later {
            /// 1 if the worker cannot start the job's program. Returned ranges without this flag mean
            /// that it does not see the folder of `--in-place`.
            cannot_start: u8,
        }
    }
    parts {
        /// The ranges; `state` is from the list of task states. It is `queued` for tasks that need
        /// their second size of memory.
        ranges: [AttemptRange; "attempt_range"] by range_count,
    }
}

message! {
    /// Reports that the masters have acknowledged the outcomes of these tasks.
    TaskSettled {
        /// The worker's incarnation.
        worker_incarnation: u64,
        /// Number of `ranges`.
        range_count: u64,
    }
    parts {
        /// The ranges; `state` is from the list of verdicts.
        ranges: [AttemptRange; "attempt_range"] by range_count,
    }
}

message! {
    /// Asks a worker to return the tasks of these ranges that it has not started.
    TaskRecall {
        /// Epoch of the balancer's lease.
        epoch: u64,
        /// Number of `ranges`.
        range_count: u64,
    }
    parts {
        /// The ranges; `state` is 0.
        ranges: [AttemptRange; "attempt_range"] by range_count,
    }
}

message! {
    /// Returns tasks that the worker has not started and will not start. Sent in reply to
    /// `task_recall`, and by a worker that shuts down or refuses a dispatch.
    TaskReturned {
        /// The worker's incarnation.
        worker_incarnation: u64,
        /// Number of `ranges`.
        range_count: u64,
    }
    parts {
        /// The ranges; `state` is 0.
        ranges: [AttemptRange; "attempt_range"] by range_count,
    }
}

message! {
    /// Asks a worker which machines store the inputs of tasks. Answered by `locality_reply`. A
    /// worker that receives too many queries does not reply.
    LocalityQuery {
        /// The job.
        job_uuid: WireUuid,
        /// Index of the first task.
        first_task: u64,
        /// Number of tasks, at most 1,024.
        task_count: u64,
        /// Number of tasks of the whole job.
        job_task_count: u64,
        /// Bytes of `description`.
        description_length: u64,
    }
    parts {
        /// The job's description.
        description: [u8; "description"] by description_length,
    }
}

item! {
    /// Consecutive tasks with most of their inputs' bytes on the same machine.
    "near_range" NearRange {
        /// The machine.
        machine_uuid: WireUuid,
        /// First task.
        first_task: u64,
        /// Number of tasks.
        task_count: u64,
    }
}

message! {
    /// Reports the machines that store most of the inputs of tasks.
    LocalityReply {
        /// The job.
        job_uuid: WireUuid,
        /// Index of the first task that the reply covers.
        first_task: u64,
        /// Number of tasks that the reply covers. It exceeds the queried number if all tasks have
        /// the same inputs.
        task_count: u64,
        /// Number of `ranges`.
        range_count: u64,
    }
    parts {
        /// The tasks, by machine. A task may be listed under several equally good machines. If a
        /// task is not listed, all machines are equally good for it.
        ranges: [NearRange; "near_range"] by range_count,
    }
}

message! {
    /// Asks a worker which tasks it is running. Answered by `activity_list`.
    ActivityQuery {
        /// Only tasks of this job; zero for those of all jobs.
        job_uuid: WireUuid,
    }
}

item! {
    /// A running task.
    "task_activity" TaskActivity {
        /// Its job.
        job_uuid: WireUuid,
        /// The task.
        task_index: u64,
        /// The attempt.
        attempt: u64,
        /// The start time by the worker's clock, in microseconds since 1970.
        start_unix_us: u64,
        /// The progress that the task reported, in thousandths; 65535 if it reported none.
        progress: u16,
        /// Length of the task's progress text in `texts`. It follows the texts of the preceding
        /// activities.
        text_length: u16,
    }
}

message! {
    /// The tasks that a worker is running.
    ActivityList {
        /// Number of `activities`.
        activity_count: u64,
        /// Bytes of `texts`.
        texts_length: u64,
    }
    parts {
        /// The tasks, at most one for each slot.
        activities: [TaskActivity; "task_activity"] by activity_count,
        /// The progress texts of the tasks, concatenated.
        texts: [u8; "UTF-8"] by texts_length,
    }
}

message! {
    /// Requests the printed output of a running task from its worker. Answered by `output_chunk`,
    /// or by an error if the worker is not running the task.
    OutputPull {
        /// The job.
        job_uuid: WireUuid,
        /// The task.
        task_index: u64,
        /// Standard output or standard error; see the list of output kinds.
        kind: u8,
        /// Offset of the first requested byte.
        offset: u64,
        later {
            /// 1 to get bytes beyond the first 8 MiB too. The reply has a later offset if the requested
            /// bytes were dropped.
            follows_end: u8,
        }
    }
}

message! {
    /// The printed output of a running task, starting at the requested offset.
    OutputChunk {
        /// The job.
        job_uuid: WireUuid,
        /// The task.
        task_index: u64,
        /// The attempt that printed the output.
        attempt: u64,
        /// See the list of output kinds.
        kind: u8,
        /// Offset of `content` in the output.
        offset: u64,
        /// Bytes of `content`, at most 65536; 0 if the task has printed nothing more yet.
        content_length: u64,
    }
    parts {
        /// The output.
        content: [u8; "bytes"] by content_length,
    }
}
