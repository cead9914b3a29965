//! The enumerations of the protocol: roles, error codes, states, causes and kinds.
//!
//! On the wire they are integers. An unknown value is refused when it is decoded and never causes a
//! panic.

/// Declares an enumeration whose integer values are part of the protocol.
macro_rules! wire_enum {
    (
        $(#[$doc:meta])*
        $name:ident: $repr:ident {
            $($(#[doc = $meaning:literal])+ $variant:ident = $value:literal $text:literal,)+
        }
    ) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive(serde::Serialize, serde::Deserialize)]
        #[repr($repr)]
        pub enum $name {
            $($(#[doc = $meaning])+ $variant = $value,)+
        }

        impl $name {
            /// Every value with its name and meaning, for the documentation.
            pub const ALL: &'static [($name, &'static str, &'static str)] =
                &[$(($name::$variant, $text, concat!($($meaning),+)),)+];

            /// Returns the wire value.
            #[must_use]
            pub const fn to_wire(self) -> $repr {
                self as $repr
            }

            /// Converts a wire value. Returns `None` if the value is unknown.
            #[must_use]
            pub const fn from_wire(value: $repr) -> Option<$name> {
                match value {
                    $($value => Some($name::$variant),)+
                    _ => None,
                }
            }

            /// Returns the name used in messages, logs and listings.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $($name::$variant => $text,)+
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}

wire_enum! {
    /// The kind of process that a node is.
    Role: u8 {
        /// Submits jobs, stores and reads files.
        Client = 0 "client",
        /// Owns jobs, results, names, membership, leases.
        Master = 1 "master",
        /// Dispatches tasks to workers.
        Balancer = 2 "balancer",
        /// Executes tasks.
        Worker = 3 "worker",
        /// Stores blocks.
        Storage = 4 "storage",
        /// An HTTP front end that is a client of the cluster.
        Gateway = 5 "gateway",
    }
}

wire_enum! {
    /// The rights of a key in a closed cluster.
    KeyRole: u8 {
        /// The key is not in the access list.
        Unknown = 0 "unknown",
        /// The key was revoked.
        Revoked = 1 "revoked",
        /// The key can only add another key.
        Invitation = 2 "invitation",
        /// A person, who reads everything and changes their own jobs and names.
        Person = 3 "person",
        /// A person who changes everything.
        Admin = 4 "admin",
        /// A master. Its key also counts as an admin's.
        Master = 5 "master",
        /// A balancer.
        Balancer = 6 "balancer",
        /// A worker for the tasks of everybody.
        Worker = 7 "worker",
        /// A worker for the tasks of the person who started it.
        PersonalWorker = 8 "personal_worker",
        /// A storage node.
        Storage = 9 "storage",
        /// A gateway, or a token that only reads.
        Viewer = 10 "viewer",
        /// A token that acts as its person. It never manages keys, and never counts as an admin.
        Deputy = 11 "deputy",
    }
}

wire_enum! {
    /// The kind of an event. Kinds below 16 are routine; the others form the audit trail.
    EventKind: u8 {
        /// Events up to this ID were dropped.
        Gap = 0 "gap",
        /// A job was accepted.
        JobSubmitted = 1 "job_submitted",
        /// A job is done, has failed or was cancelled.
        JobEnded = 2 "job_ended",
        /// A node has started.
        NodeJoined = 3 "node_joined",
        /// The cluster has given up on a node that does not answer.
        NodeSilent = 4 "node_silent",
        /// A silent node answers again.
        NodeReturned = 5 "node_returned",
        /// A node has left the roster by itself, or was silent for long.
        NodeLeft = 6 "node_left",
        /// A master has become the leader, or an auxiliary the primary.
        Takeover = 7 "takeover",
        /// A job was cancelled.
        JobCancelled = 16 "job_cancelled",
        /// A job was put on hold.
        JobHeld = 17 "job_held",
        /// A job was released.
        JobReleased = 18 "job_released",
        /// The priority of a job was changed.
        PriorityChanged = 19 "priority_changed",
        /// A person has removed a finished job.
        JobForgotten = 20 "job_forgotten",
        /// A name was pointed at a file or folder.
        NameSet = 21 "name_set",
        /// A name was removed.
        NameRemoved = 22 "name_removed",
        /// A setting of the cluster was changed.
        SettingChanged = 23 "setting_changed",
        /// A change of the ring, or a check of its nodes, was ordered.
        RingChanged = 24 "ring_changed",
        /// A worker was drained.
        NodeDrained = 25 "node_drained",
        /// A worker was resumed.
        NodeResumed = 26 "node_resumed",
        /// A person has removed a node, or has asked to remove a master.
        NodeRemoved = 27 "node_removed",
        /// An invitation was made.
        Invited = 28 "invited",
        /// A person, a node or a token got a key.
        KeyAdded = 29 "key_added",
        /// A key or a person was revoked, or a token has expired.
        KeyRevoked = 30 "key_revoked",
        /// The settings of a person were changed.
        PersonChanged = 31 "person_changed",
        /// The masters have refused a change for lack of a right, or at a limit.
        Refused = 32 "refused",
        /// The masters were restored from a backup. The events since that backup are lost.
        Restored = 33 "restored",
        /// A secret was set or removed.
        SecretChanged = 34 "secret_changed",
        /// A check has found names or jobs whose data is lost or away.
        DataMissing = 35 "data_missing",
        /// A check has found that no data is missing any more, unless it is given up.
        DataWhole = 36 "data_whole",
        /// An admin has given up lost data.
        LossGivenUp = 37 "loss_given_up",
        /// Register shards went on without most of their replicas.
        RegistersReset = 38 "registers_reset",
    }
}

impl EventKind {
    /// Returns true if events of this kind belong to the audit trail.
    #[must_use]
    pub const fn is_audit(self) -> bool {
        self.to_wire() >= 16
    }

    /// Returns true if the subject of such an event is a job, and false if it is a node.
    #[must_use]
    pub const fn is_of_job(self) -> bool {
        matches!(self.to_wire(), 1 | 2 | 16..=20 | 32)
    }
}

wire_enum! {
    /// The reason why a request was refused or failed. With codes 1 to 99, the same request may
    /// succeed later or on another node. With codes from 100, it never will.
    ErrorCode: u16 {
        /// Too many requests are in flight or queued; wait for the time given in the reply.
        Busy = 1 "busy",
        /// The masters currently have no leader, or this master does not know the leader.
        NoLeader = 2 "no_leader",
        /// The request may or may not have taken effect; repeat it under the same request id.
        OutcomeUnknown = 3 "outcome_unknown",
        /// The node cannot serve the request now: some candidates did not reply, its lease expired,
        /// or it is starting.
        Unavailable = 4 "unavailable",
        /// The request uses an outdated ring version; fetch the ring again.
        StaleRing = 5 "stale_ring",
        /// The disk does not have enough free space.
        DiskFull = 6 "disk_full",
        /// This node has no session with the sender, or lost it in a restart; send `hello` again.
        HelloFirst = 8 "hello_first",
        /// This master is not the leader; ask the master that the reply names.
        NotLeader = 9 "not_leader",
        /// The node cannot decode the record.
        Malformed = 100 "malformed",
        /// The node does not know this message type, or its tier does not handle it.
        UnknownType = 101 "unknown_type",
        /// The peer speaks another version of the protocol.
        OtherVersion = 102 "other_version",
        /// The peer belongs to another cluster.
        OtherCluster = 103 "other_cluster",
        /// A length, count or size exceeds its limit.
        TooLarge = 104 "too_large",
        /// The requested object does not exist.
        NotFound = 105 "not_found",
        /// The job's UUID belongs to a job with different content.
        JobDiffers = 106 "job_differs",
        /// The job was forgotten after its retention time.
        Forgotten = 107 "forgotten",
        /// The request carries an epoch older than the newest one seen.
        OldEpoch = 108 "old_epoch",
        /// The request is older than the replies that the masters remember for this client; check
        /// the state before repeating it.
        TooOld = 109 "too_old",
        /// A value in the request is invalid.
        Invalid = 110 "invalid",
        /// The bytes do not match their digest.
        WrongDigest = 111 "wrong_digest",
        /// The sender may not make this request.
        NotAllowed = 112 "not_allowed",
        /// A file that the request refers to may have been deleted since it was stored; store it
        /// again.
        Lapsed = 113 "lapsed",
        /// Another process with the sender's node UUID still answers.
        Namesake = 114 "namesake",
        /// The sender's data folder is older than the masters remember it.
        Outdated = 115 "outdated",
        /// The job or the name is private to another person.
        Private = 116 "private",
    }
}

impl ErrorCode {
    /// Returns true if the same request may succeed later or on another node.
    #[must_use]
    pub const fn is_retryable(self) -> bool {
        self.to_wire() < 100
    }
}

wire_enum! {
    /// State of a task, and `state` of `worker_status`.
    TaskState: u8 {
        /// Waits for a slot.
        Queued = 0 "queued",
        /// A worker is executing the task.
        Running = 1 "running",
        /// Ended with exit code 0; final.
        Done = 2 "done",
        /// Ended unsuccessfully; counts against `--retries`.
        Failed = 3 "failed",
        /// The worker died while running the task; counts against `--max-crashes`.
        Crashed = 4 "crashed",
        /// The worker was cut off or shut down while the task ran; not the task's fault.
        Lost = 5 "lost",
        /// Returned before it started; does not count against any limit.
        Returned = 6 "returned",
        /// Its job was cancelled before it ended.
        Cancelled = 7 "cancelled",
    }
}

wire_enum! {
    /// State of a job; never goes back.
    JobState: u8 {
        /// No task has an outcome or is known to have started.
        Queued = 0 "queued",
        /// At least one task was dispatched.
        Running = 1 "running",
        /// Every task is done.
        Done = 2 "done",
        /// Every task has an outcome and at least one failed, or too many failed.
        Failed = 3 "failed",
        /// Cancelled before every task had an outcome.
        Cancelled = 4 "cancelled",
    }
}

impl JobState {
    /// Returns true if a job never leaves this state.
    #[must_use]
    pub const fn is_final(self) -> bool {
        matches!(self, JobState::Done | JobState::Failed | JobState::Cancelled)
    }
}

wire_enum! {
    /// The reason why a task ended, if its state alone does not explain it.
    Cause: u8 {
        /// The program ended by itself.
        None = 0 "none",
        /// The task reached its time limit, and its process group was killed.
        TimeLimit = 1 "time_limit",
        /// The task reached its memory limit, and its process group was killed.
        MemoryLimit = 2 "memory_limit",
        /// The task was cancelled.
        Cancelled = 3 "cancelled",
        /// The program could not be started.
        NotStarted = 4 "not_started",
        /// An input could not be read (the mount or storage failed).
        InputFailed = 5 "input_failed",
        /// The worker was shut down.
        Shutdown = 6 "shutdown",
        /// The worker was unresponsive for too long.
        CutOff = 7 "cut_off",
        /// The outputs could not be collected.
        OutputFailed = 8 "output_failed",
        /// The task was ended by a signal that Remuda did not send.
        Signal = 9 "signal",
        /// The task reached its process limit, and all its processes were killed.
        ProcessLimit = 10 "process_limit",
        /// The task failed, or was not started, while its worker's disk was full.
        DiskFull = 11 "disk_full",
    }
}

wire_enum! {
    /// The content of the `program` bytes of a job.
    ProgramKind: u8 {
        /// A script with a shebang line, or an executable, as in the given form.
        Inline = 0 "inline",
        /// Empty: the description names the program.
        Described = 1 "described",
    }
}

wire_enum! {
    /// The kind of a task's output.
    OutputKind: u8 {
        /// Standard output.
        Stdout = 1 "stdout",
        /// Standard error.
        Stderr = 2 "stderr",
        /// A file in the task's output folder.
        File = 3 "file",
        /// A symbolic link in the output folder.
        Link = 4 "link",
        /// An empty folder in the output folder.
        Folder = 5 "folder",
    }
}

wire_enum! {
    /// The masters' decision about a reported or queried range.
    Verdict: u8 {
        /// The range was recorded, or had already finished in another way; no further action is
        /// needed.
        Final = 0 "final",
        /// The range is unfinished and returns to the queue for a new attempt.
        Again = 1 "again",
        /// Like `again`, and the new attempt gets the job's second size of memory.
        Larger = 2 "larger",
        /// Follows another verdict in `ranges_unfinished`: an attempt that the balancer has not named was
        /// counted as lost, and may still be alive.
        LostBefore = 3 "lost_before",
    }
}

wire_enum! {
    /// A balancer's instruction for a range that a worker holds.
    Order: u8 {
        /// Keep the range and continue.
        Keep = 0 "keep",
        /// Kill the range's tasks and discard it: it was cancelled, finished elsewhere or superseded.
        Kill = 1 "kill",
        /// Report no failure of the range's tasks for 5 s: an older attempt may still succeed.
        Wait = 2 "wait",
        /// Stop the range's task as at a cancellation, and return it. Also return all waiting tasks.
        Requeue = 3 "requeue",
        /// The job's tasks have a time limit of `first_task` microseconds. It may differ from the dispatch's.
        TimeLimit = 4 "time_limit",
    }
}

wire_enum! {
    /// The kind of an item in a balancer group's feed.
    FeedKind: u8 {
        /// A range of a job's tasks is granted to the group.
        Grant = 0 "grant",
        /// A job reached a final state; its tasks are neither dispatched nor kept.
        JobEnded = 1 "job_ended",
        /// A job's priority or time limit changed, or the job was held or released.
        JobChanged = 2 "job_changed",
        /// The weights or ranks changed; `job_offset` leads to an `owner_shares` record.
        Shares = 3 "shares",
        /// A range of a job's tasks was cancelled.
        TasksCancelled = 4 "tasks_cancelled",
        /// A job's tasks in place may meet cancelled ones that are on a silent worker.
        MayOverlap = 5 "may_overlap",
    }
}

wire_enum! {
    /// A change to a job.
    JobChangeKind: u8 {
        /// Stop dispatching the job's tasks. Running tasks continue.
        Hold = 0 "hold",
        /// Resume dispatching the job's tasks.
        Release = 1 "release",
        /// Set the job's priority.
        Priority = 2 "priority",
        /// Stop listing a job in a final state, and stop keeping its outputs.
        Forget = 3 "forget",
    }
}

wire_enum! {
    /// The reason for the state of tasks. Each reason defines the meaning of the number that
    /// accompanies it.
    Reason: u8 {
        /// The tasks have an outcome.
        Finished = 0 "finished",
        /// The job was cancelled.
        Cancelled = 1 "cancelled",
        /// The job is held until it is released.
        Held = 2 "held",
        /// The tasks are running; the number is the attempt.
        Running = 3 "running",
        /// The tasks ended, and their outcome is being sent to the masters; the number is the
        /// attempt.
        Reporting = 4 "reporting",
        /// The tasks are queued on a worker; the number counts the tasks ahead of them there.
        AtWorker = 5 "at_worker",
        /// The tasks wait for their inputs to arrive at a worker.
        Inputs = 6 "inputs",
        /// No balancer is currently dispatching for the tasks' group; the number is the group.
        NoBalancer = 7 "no_balancer",
        /// The tasks will be granted when earlier tasks of the job have an outcome; the number is
        /// the first such task.
        NotGranted = 8 "not_granted",
        /// A new primary is waiting for the workers to report their tasks; the number is the
        /// milliseconds left.
        TakingOver = 9 "taking_over",
        /// The balancer is waiting for the masters to report the tasks' outcome.
        Asked = 10 "asked",
        /// The balancer knows no worker.
        NoWorker = 11 "no_worker",
        /// No worker is large enough; the number is the capacity of the largest worker in
        /// thousandths of a CPU.
        TooLarge = 12 "too_large",
        /// All slots are busy; the number counts the dispatched tasks.
        SlotsBusy = 13 "slots_busy",
        /// Jobs that are ahead in the queue have waiting tasks; the number counts these tasks.
        Behind = 14 "behind",
        /// Workers refuse tasks because their results are not yet stored or acknowledged; the
        /// number counts these workers.
        WorkersFull = 15 "workers_full",
        /// Earlier attempts ended without an outcome; the number counts them.
        Retried = 16 "retried",
        /// Nothing blocks the tasks; they are dispatched next.
        Next = 17 "next",
        /// No majority of the masters is available.
        NoLeader = 18 "no_leader",
        /// The tasks' worker is on the machine that stores most of their input bytes.
        NearInputs = 19 "near_inputs",
        /// Most of the tasks' input bytes are on machines that had no free slot.
        FarFromInputs = 20 "far_from_inputs",
        /// The job waits for the job whose UUID is the text; the number is the state of that job.
        After = 21 "after",
        /// As many tasks run as `--at-most` allows; the number is the limit, the text its name.
        AtMost = 22 "at_most",
        /// No worker has enough time left; the number is the seconds that a task asks for.
        NoTime = 23 "no_time",
        /// No worker sees the folder of `--in-place`; the number counts the workers that tried.
        NoFolder = 24 "no_folder",
        /// The worker gets none of the job's tasks; the text says why.
        Avoided = 25 "avoided",
        /// The tasks have finished, and their outputs wait for storage that is away or full.
        Storage = 26 "storage",
        /// The tasks have failed, and wait for `--retry-delay`; the number is the seconds until the first may run.
        RetryDelay = 27 "retry_delay",
        /// Cancelled tasks in place have not stopped yet; the text is the UUID of their job.
        Stopping = 28 "stopping",
        /// The job is a step of a flow, and may get further tasks.
        Open = 29 "open",
    }
}

wire_enum! {
    /// The content of a block, which determines its digest context.
    BlockKind: u8 {
        /// A piece of a file's content, or the whole of a small file.
        Content = 0 "content",
        /// The manifest of a file of several blocks.
        Manifest = 1 "manifest",
    }
}

wire_enum! {
    /// An operation on the ring.
    RingAction: u8 {
        /// Add a node as a member, or change its weight or zone.
        Add = 0 "add",
        /// Move a node's data to other nodes; the node no longer owns any partition.
        Drain = 1 "drain",
        /// Stop waiting for a lost node, and restore its data from the other replicas.
        Remove = 2 "remove",
        /// Make every node check now that all its blocks are on their owners.
        Rebalance = 3 "rebalance",
        /// Make every node verify the digests of all its blocks now.
        Scrub = 4 "scrub",
        /// Delete unused blocks now.
        Sweep = 5 "sweep",
        /// Make each machine a zone.
        Spread = 6 "spread",
    }
}

wire_enum! {
    /// The kind of a root, which determines the other data that it refers to.
    RootKind: u8 {
        /// A plain file, which refers only to its own blocks.
        File = 0 "file",
        /// A tree, which refers to its files and folders.
        Tree = 1 "tree",
        /// A segment, which refers to the files that tasks wrote.
        Segment = 2 "segment",
        /// A job description, which refers to the job's files.
        Description = 3 "description",
    }
}

wire_enum! {
    /// The state of a storage node in the ring.
    RingState: u8 {
        /// Registered, but not a member.
        Spare = 0 "spare",
        /// A member.
        Member = 1 "member",
        /// The node is moving its data to other nodes.
        Draining = 2 "draining",
        /// The node has moved all its data and may be stopped.
        Drained = 3 "drained",
        /// The node was removed; its remaining data does not count.
        Removed = 4 "removed",
    }
}

wire_enum! {
    /// The data that still uses an earlier version of the ring.
    RingUse: u8 {
        /// Registers use this version.
        Registers = 0 "registers",
        /// Some blocks may exist only on the nodes of this version's placement.
        Blocks = 1 "blocks",
        /// The blocks still placed by this version are on nodes that were removed for being
        /// unresponsive. A block whose replicas may all be on such nodes is unavailable rather than
        /// lost.
        Absent = 2 "absent",
    }
}

wire_enum! {
    /// A node's reply to the offer of a block.
    OfferState: u8 {
        /// The node refuses the block, because it would delete it in this round.
        Refused = 0 "refused",
        /// The node has the block durably, with a stamp and a replica count at least as high as the
        /// offered ones.
        Durable = 1 "durable",
        /// The node lacks the block and expects the sender to send it now.
        Wanted = 2 "wanted",
        /// The node lacks the block and expects it from another node; offer it again later.
        Expected = 3 "expected",
    }
}
