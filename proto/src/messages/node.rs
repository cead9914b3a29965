//! Messages about membership, leases and grants, between the masters and the other tiers.

// Programs that are built on the crate `client` know these here.
pub use super::ring::*;
use crate::macros::{item, message};
use crate::messages::task::AttemptRange;
use crate::wire::WireUuid;

message! {
    /// Registers a node of another tier with the masters. Committed to the log once per
    /// incarnation. Answered by `node_registered`.
    NodeRegister {
        /// See the list of roles.
        role: u8,
        /// The node's incarnation.
        incarnation: u64,
        /// Slots of a worker; 0 from other nodes.
        slot_count: u32,
        /// Thousandths of a CPU that a worker's tasks may use.
        cpu_milli: u64,
        /// Bytes of memory that a worker's tasks may use, or of disk that a storage node may use.
        capacity_bytes: u64,
        /// The UUID of a storage node's data folder.
        store_uuid: WireUuid,
        /// A storage node's weight on the ring.
        weight: u32,
        /// The node's machine; zero if unknown.
        machine_uuid: WireUuid,
        /// Bytes of `address`.
        address_length: u64,
        /// Bytes of `telemetry_address`.
        telemetry_address_length: u64,
        /// Bytes of `zone`.
        zone_length: u64,
        later {
            /// A storage node's `write_count`; see `storage_report`.
            write_count: u64,
        }
    }
    parts {
        /// The address at which other nodes reach the node (`tcp://HOST:PORT`).
        address: [u8; "UTF-8"] by address_length,
        /// The address of the node's PUB socket.
        telemetry_address: [u8; "UTF-8"] by telemetry_address_length,
        /// The node's failure zone; empty if there is only one zone.
        zone: [u8; "UTF-8"] by zone_length,
    }
}

message! {
    /// Confirms that the node is in the roster. When a worker's group changes, every master that
    /// has a session with the worker also sends this message unsolicited, with request id 0. The
    /// worker adopts it as its assignment if `index` is higher than that of its current assignment.
    NodeRegistered {
        /// Log index of the entry; for a worker, the number of its assignment to the group.
        index: u64,
        /// The balancer group of a worker or a balancer.
        group: u64,
        /// The group's current epoch.
        epoch: u64,
        /// 1 if the node is the group's primary.
        is_primary: u8,
        /// Version of the ring.
        ring_version: u64,
        /// Bytes of `balancers`.
        balancers_length: u64,
        later {
            /// 1 if the worker is drained: it must start no task.
            is_drained: u8,
            /// The number of responsive workers in the cluster. Workers stretch their intervals with it.
            worker_count: u64,
            /// Zero. Workers of 0.5.0 read two settings here.
            reserved_9: u16,
        }
    }
    parts {
        /// Addresses of the group's primary and auxiliary, separated by a comma.
        balancers: [u8; "UTF-8"] by balancers_length,
    }
}

item! {
    /// Tasks of a job that a worker must stop, or that were taken from it.
    "stopping_tasks" StoppingTasks {
        /// The job.
        job_uuid: WireUuid,
        /// The worker, if it is late. Zero stands for any number of workers.
        worker_uuid: WireUuid,
        /// That worker's incarnation.
        incarnation: u64,
        /// 1 if the worker has been silent for 90 s.
        is_silent: u8,
        /// 1 if another group has dispatched the tasks. They count only if the job has ended.
        is_foreign: u8,
    }
}

message! {
    /// Renews a balancer's lease. Sent every 0.25 s.
    LeaseRenew {
        /// The group.
        group: u64,
        /// The balancer's incarnation.
        incarnation: u64,
        /// The epoch that the balancer holds; 0 from an auxiliary.
        epoch: u64,
        /// Workers of the group that the balancer knows.
        worker_count: u32,
        /// Workers that responded within the worker timeout.
        reachable_count: u32,
        /// Slots of the reachable workers.
        slot_count: u32,
        /// Tasks of all jobs that are dispatched and not settled.
        dispatched_count: u64,
        /// Number of `running`.
        running_count: u64,
        /// Reserved; 0.
        reserved_1: u8,
        /// Reserved; 0.
        reserved_2: u64,
        later {
            /// The log index up to which `stopping` covers all cancellations.
            known_index: u64,
            /// The jobs that were submitted up to this log index may have tasks on a worker that this balancer has
            /// never heard.
            unsure_index: u64,
            /// 1 until that has lasted for 90 s.
            awaits_worker: u8,
            /// Number of `stopping`.
            stopping_count: u64,
        }
    }
    parts {
        /// The number of running tasks per job, largest first, for at most 4,096 jobs. `first_task`
        /// counts those with the second size of memory, and `attempt` is 0.
        running: [AttemptRange; "attempt_range"] by running_count,
        /// The cancelled tasks that may still run.
        stopping: [StoppingTasks; "stopping_tasks"] by stopping_count,
    }
}

message! {
    /// Answers `lease_renew`.
    LeaseReply {
        /// The group's epoch.
        epoch: u64,
        /// 1 if the requester is the group's primary in that epoch.
        is_primary: u8,
        /// The duration of the lease in milliseconds, counted from when the requester sent
        /// `lease_renew`.
        lease_ms: u32,
        /// Log index of the newest item of the group's feed.
        feed_index: u64,
        /// Reserved; 0.
        reserved_1: u8,
        /// Reserved; 0.
        reserved_2: u8,
        /// The auxiliary; zero for none.
        auxiliary_uuid: WireUuid,
        /// Reserved; 0.
        reserved_3: u64,
        /// Reserved; 0.
        reserved_4: u64,
        /// Workers of the group that have slots according to the log, and have not announced their stop.
        group_worker_count: u64,
    }
}

message! {
    /// Fetches a balancer group's feed from the leader. A long poll: it is answered when the feed
    /// has items after `after_index`. It acknowledges all items up to that index.
    FeedPull {
        /// The group.
        group: u64,
        /// The balancer's incarnation.
        incarnation: u64,
        /// Log index of the newest item that the balancer has; 0 for none.
        after_index: u64,
        /// `next_job_uuid` of the previous batch, to continue a complete feed; otherwise zero.
        resume_job_uuid: WireUuid,
        /// `next_task` of the previous batch.
        resume_task: u64,
    }
}

item! {
    /// A grant or job change in the feed of a balancer group.
    "feed_item" FeedItem {
        /// Log index of the entry that produced the item.
        index: u64,
        /// See the list of feed kinds.
        kind: u8,
        /// The job.
        job_uuid: WireUuid,
        /// First task of a granted range.
        first_task: u64,
        /// Number of tasks of a granted range. For a changed job, its time limit in microseconds, or 0.
        task_count: u64,
        /// Priority of the job.
        priority: i32,
        /// For a grant, the offset of the job's record in `jobs`.
        job_offset: u64,
        /// 1 if the job is held, so that none of its tasks is dispatched.
        is_held: u8,
        /// If this is higher than the lease's epoch, the attempts of the granted range are numbered
        /// from it instead. That happens when the range was moved from another group.
        move_number: u64,
    }
}

message! {
    /// A batch of a balancer group's feed, in log order.
    FeedBatch {
        /// The group.
        group: u64,
        /// Everything up to this log index is contained in this and earlier batches.
        up_to_index: u64,
        /// 1 if this batch is part of a complete feed. Anything that the batches of a complete feed
        /// do not list no longer exists, and their grants contain only unfinished tasks.
        is_complete: u8,
        /// The job at which a complete feed continues; zero if it ends with this batch.
        next_job_uuid: WireUuid,
        /// The task at which a complete feed continues.
        next_task: u64,
        /// Number of `items`.
        item_count: u64,
        /// Bytes of `jobs`.
        jobs_length: u64,
    }
    parts {
        /// The items.
        items: [FeedItem; "feed_item"] by item_count,
        /// `job_submit` records of the granted jobs, back to back.
        jobs: [u8; "records"] by jobs_length,
    }
}

message! {
    /// Reports ranges whose outcome a balancer cannot determine, because their worker is unresponsive
    /// or a dispatch was lost. The leader counts a range as lost if its `state` is *lost*. Answered
    /// by `ranges_unfinished`.
    RangesLost {
        /// The group.
        group: u64,
        /// The balancer's epoch.
        epoch: u64,
        /// The worker that held the ranges.
        worker_uuid: WireUuid,
        /// Number of `ranges`.
        range_count: u64,
    }
    parts {
        /// The ranges; `state` is *lost* or *returned* from the list of task states.
        ranges: [AttemptRange; "attempt_range"] by range_count,
    }
}

item! {
    /// A worker that has been unresponsive for a long time.
    "silent_worker" SilentWorker {
        /// The worker.
        worker_uuid: WireUuid,
        /// The worker's last known incarnation.
        incarnation: u64,
    }
}

message! {
    /// Reports workers from which their group's primary has received nothing for a minute. Their
    /// slots do not count until they register again. There is no reply; the primary repeats the
    /// message every ten seconds.
    WorkersSilent {
        /// The group.
        group: u64,
        /// The primary's epoch.
        epoch: u64,
        /// Number of `workers`.
        worker_count: u64,
    }
    parts {
        /// The workers, at most 64.
        workers: [SilentWorker; "silent_worker"] by worker_count,
    }
}

message! {
    /// Answers `ranges_lost` with the ranges that have no outcome yet and must be dispatched again.
    RangesUnfinished {
        /// Log index of the entry.
        index: u64,
        /// Number of `ranges`.
        range_count: u64,
    }
    parts {
        /// The unfinished ranges; `state` is from the list of verdicts.
        ranges: [AttemptRange; "attempt_range"] by range_count,
    }
}

message! {
    /// Lists the roster. Answered by `node_entry` records under the same request id, then
    /// `list_end`.
    NodeList {
        /// The reply must come from a state at least as new as this log index.
        seen_index: u64,
    }
}

message! {
    /// One node of the roster.
    NodeEntry {
        /// The node.
        entry_uuid: WireUuid,
        /// See the list of roles.
        role: u8,
        /// The auxiliary's incarnation.
        incarnation: u64,
        /// 1 for the leading master or a primary balancer.
        leads: u8,
        /// Balancer group of a worker or balancer; member number of a master.
        group: u64,
        /// Slots of a worker.
        slot_count: u32,
        /// Log index of its registration.
        index: u64,
        /// The node's machine; zero if unknown.
        machine_uuid: WireUuid,
        /// Bytes of `address`.
        address_length: u64,
        /// Bytes of `telemetry_address`.
        telemetry_address_length: u64,
        /// Bytes of `zone`.
        zone_length: u64,
        later {
            /// 1 for a worker that is drained.
            is_drained: u8,
            /// 1 for a worker whose data folder is removed when it stops.
            is_temporary: u8,
            /// Bytes of `name`.
            name_length: u64,
            /// Bytes of `drain_reason`.
            drain_reason_length: u64,
        }
    }
    parts {
        /// The address at which other nodes reach the node.
        address: [u8; "UTF-8"] by address_length,
        /// The address of the node's PUB socket.
        telemetry_address: [u8; "UTF-8"] by telemetry_address_length,
        /// The node's failure zone.
        zone: [u8; "UTF-8"] by zone_length,
        /// The node's name; empty if its program is too old to have one.
        name: [u8; "UTF-8"] by name_length,
        /// The reason that the admin gave for the drain.
        drain_reason: [u8; "UTF-8"] by drain_reason_length,
    }
}

message! {
    /// Drains a worker, or lets it take tasks again. Answered by `done`.
    NodeDrain {
        /// The worker.
        entry_uuid: WireUuid,
        /// 1 to drain, 0 to resume.
        is_drained: u8,
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
        /// Bytes of `reason`.
        reason_length: u64,
    }
    parts {
        /// The reason for the drain, at most 255 bytes.
        reason: [u8; "UTF-8"] by reason_length,
    }
}

message! {
    /// Makes a worker register at once, so that it learns of a `node_drain`. Answered by `pong`.
    DrainNotice {}
}

message! {
    /// Asks a balancer which of these workers it hears from. Answered by `heard_list`.
    HeardQuery {
        /// Number of `workers`.
        worker_count: u64,
        later {
            /// 1 to get the statuses of the first 1,000 workers too.
            wants_statuses: u8,
        }
    }
    parts {
        /// The workers.
        workers: [WireUuid; "uuid"] by worker_count,
    }
}

impl HeardQuery {
    /// The most statuses in one reply.
    pub const STATUSES: usize = 1_000;
}

message! {
    /// Answers `heard_query`.
    HeardList {
        /// Number of `workers`.
        worker_count: u64,
        later {
            /// Bytes of `statuses`.
            statuses_length: u64,
            /// Number of `mixing`.
            mixing_count: u64,
            /// 1 if shared workers must keep the tasks of different people apart.
            separates_people: u8,
        }
    }
    parts {
        /// The workers of the query that sent a message within the last 1.5 s and their stretch.
        workers: [WireUuid; "uuid"] by worker_count,
        /// If wanted, a line for each of them with the `telemetry_status` that followed its last
        /// heartbeat, or an empty line. Workers send one while their heartbeats are stretched.
        statuses: [u8; "UTF-8 JSON lines"] by statuses_length,
        /// The shared ones of `workers` that cannot keep people apart.
        mixing: [WireUuid; "uuid"] by mixing_count,
    }
}

message! {
    /// Removes a permanently lost node from the roster. Answered by `node_forgotten`. If the node
    /// returns, it registers as a new node.
    NodeForget {
        /// The node.
        entry_uuid: WireUuid,
        /// The lost incarnation, as reported by `node_entry`.
        incarnation: u64,
        /// `applied_index` of the session's `hello_reply`.
        session_index: u64,
    }
}

message! {
    /// Confirms that the node is no longer in the roster.
    NodeForgotten {
        /// Log index of the entry.
        index: u64,
    }
}

message! {
    /// Tells the leader that a worker has stopped with all its tasks, so that no new primary waits for
    /// it. Answered by `done`.
    WorkerStopped {
        /// The worker.
        worker_uuid: WireUuid,
        /// Its incarnation.
        incarnation: u64,
    }
}
