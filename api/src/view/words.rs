//! The enumerations of the views, each with its word in JSON and in text.

use std::fmt;

use proto::status as wire;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

macro_rules! words {
    ($($(#[$doc:meta])* $name:ident { $($(#[$meaning:meta])* $variant:ident = $word:literal,)* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive(Serialize, Deserialize, JsonSchema)]
        #[non_exhaustive]
        pub enum $name {
            $($(#[$meaning])* #[serde(rename = $word)] $variant,)*
        }

        impl $name {
            /// All values.
            pub const ALL: &[$name] = &[$($name::$variant),*];

            /// Returns the value that has this word.
            #[must_use]
            pub fn named(word: &str) -> Option<$name> {
                $name::ALL.iter().copied().find(|it| it.name() == word)
            }

            /// Returns the word that JSON and the command line use.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $($name::$variant => $word,)*
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.name())
            }
        }
    )*};
}

words! {
    /// The state of a job.
    JobState {
        /// No task has an outcome yet.
        Queued = "queued",
        /// Some tasks have an outcome, and others do not.
        Running = "running",
        /// Every task is done.
        Done = "done",
        /// It has ended, and some tasks have failed.
        Failed = "failed",
        /// It was cancelled.
        Cancelled = "cancelled",
    }

    /// The state of a task, as the masters know it.
    TaskState {
        /// It has no outcome yet. It may be running.
        Queued = "queued",
        /// It exited with 0.
        Done = "done",
        /// It failed, and will not be attempted again.
        Failed = "failed",
        /// Its job ended without it.
        Cancelled = "cancelled",
    }

    /// The reason why a task ended, if its program did not exit by itself.
    Cause {
        /// It ran longer than its limit.
        TimeLimit = "time_limit",
        /// It took more memory than its limit.
        MemoryLimit = "memory_limit",
        /// Its job was cancelled.
        Cancelled = "cancelled",
        /// Its program could not be started.
        NotStarted = "not_started",
        /// An input could not be read.
        InputFailed = "input_failed",
        /// Its worker was stopped.
        Shutdown = "shutdown",
        /// Its worker died or was cut off.
        CutOff = "cut_off",
        /// Its outputs could not be stored.
        OutputFailed = "output_failed",
        /// A signal ended it.
        Signal = "signal",
        /// It started more processes than its limit.
        ProcessLimit = "process_limit",
        /// The disk of its worker was full.
        DiskFull = "disk_full",
    }

    /// The kinds of nodes.
    Tier {
        /// Masters own the jobs.
        Master = "master",
        /// Balancers dispatch tasks.
        Balancer = "balancer",
        /// Workers run tasks.
        Worker = "worker",
        /// Storage nodes keep files and registers.
        Storage = "storage",
        /// A program outside the roster, such as this one.
        Client = "client",
    }

    /// The health of a tier or a cluster, from best to worst.
    HealthState {
        /// Everything works.
        Ok = "ok",
        /// It works, but tolerates fewer faults than it should.
        Degraded = "degraded",
        /// It does not work.
        Down = "down",
    }

    /// The weight of a finding, from best to worst.
    Grade {
        /// The check has passed.
        Ok = "ok",
        /// Work goes on, but something is slow, limited or at risk.
        Warning = "warning",
        /// Something does not work.
        Fault = "fault",
    }

    /// The state of a storage node in the ring.
    RingState {
        /// It is registered, but not on the ring.
        Spare = "spare",
        /// It keeps its share of the data.
        Member = "member",
        /// It is moving its data away.
        Draining = "draining",
        /// It is safe to stop.
        Drained = "drained",
        /// Its replicas do not count.
        Removed = "removed",
    }

    /// The rights of a key.
    KeyRole {
        /// A person, who may change their own jobs and names.
        Person = "person",
        /// A person who may change everything.
        Admin = "admin",
        /// A master.
        Master = "master",
        /// A balancer.
        Balancer = "balancer",
        /// A worker for all people.
        Worker = "worker",
        /// A worker that runs only one person's tasks.
        PersonalWorker = "personal_worker",
        /// A storage node.
        Storage = "storage",
        /// A gateway, or a token that only reads.
        Viewer = "viewer",
        /// A token that acts as its person, but never as an admin.
        Deputy = "deputy",
        /// A role of a later version.
        Unknown = "unknown",
    }

    /// The kinds of events. Those from `job_cancelled` on form the audit trail.
    EventKind {
        /// Events up to this one were dropped.
        Gap = "gap",
        /// A job was accepted.
        JobSubmitted = "job_submitted",
        /// A job has ended, in any way.
        JobEnded = "job_ended",
        /// A node has started.
        NodeJoined = "node_joined",
        /// The cluster has given up on a node.
        NodeSilent = "node_silent",
        /// A silent node answers again.
        NodeReturned = "node_returned",
        /// A node has left the roster.
        NodeLeft = "node_left",
        /// A master or a balancer has begun to lead.
        Takeover = "takeover",
        /// `remuda cancel`.
        JobCancelled = "job_cancelled",
        /// `remuda hold`.
        JobHeld = "job_held",
        /// `remuda release`.
        JobReleased = "job_released",
        /// `remuda priority`.
        PriorityChanged = "priority_changed",
        /// `remuda forget`.
        JobForgotten = "job_forgotten",
        /// `remuda put` with a name.
        NameSet = "name_set",
        /// `remuda rm`.
        NameRemoved = "name_removed",
        /// A setting of the cluster was changed.
        SettingChanged = "setting_changed",
        /// A change by `remuda ring`.
        RingChanged = "ring_changed",
        /// `remuda nodes drain`.
        NodeDrained = "node_drained",
        /// `remuda nodes resume`.
        NodeResumed = "node_resumed",
        /// `remuda nodes forget` or `remuda cluster remove`.
        NodeRemoved = "node_removed",
        /// `remuda invite`.
        Invited = "invited",
        /// A person or a node has joined, or a token was made.
        KeyAdded = "key_added",
        /// `remuda revoke`, or the end of a token.
        KeyRevoked = "key_revoked",
        /// `remuda access set`.
        PersonChanged = "person_changed",
        /// The masters have refused a change.
        Refused = "refused",
        /// `remuda cluster restore`. The events since the backup are lost.
        Restored = "restored",
        /// `remuda secret set` or `rm`.
        SecretChanged = "secret_changed",
        /// A kind of a later version.
        Unknown = "unknown",
        /// A check has found names or jobs whose data is lost or away.
        DataMissing = "data_missing",
        /// No data is missing any more, unless it is given up.
        DataWhole = "data_whole",
        /// `remuda check --give-up`.
        LossGivenUp = "loss_given_up",
        /// Register shards went on without most of their replicas.
        RegistersReset = "registers_reset",
    }

    /// The state of the data of a name or a job that is not well.
    DataState {
        /// Every storage node denies having some block.
        Lost = "lost",
        /// Some block cannot be had now, but a storage node may still have it.
        Away = "away",
        /// All blocks are there, and some have too few replicas.
        Lacking = "lacking",
        /// Some block is lost, and an admin has accepted that.
        GivenUp = "given_up",
    }

    /// The state of a key or an invitation.
    KeyState {
        /// The key works.
        Valid = "valid",
        /// The key or invitation was revoked.
        Revoked = "revoked",
        /// The invitation works.
        Invited = "invited",
        /// The invitation has no uses left.
        Used = "used",
        /// The invitation's time is over.
        Expired = "expired",
    }

    /// The kinds of entries in a folder.
    EntryKind {
        /// An ordinary file.
        File = "file",
        /// A folder.
        Folder = "folder",
        /// A symbolic link.
        Link = "link",
        /// The standard output of a task.
        Stdout = "stdout",
        /// The standard error of a task.
        Stderr = "stderr",
    }

    /// The streams to which a task prints.
    Stream {
        /// Standard output.
        Stdout = "stdout",
        /// Standard error.
        Stderr = "stderr",
    }

    /// The kinds of data that a name points to.
    NameKind {
        /// A file.
        File = "file",
        /// A folder.
        Folder = "tree",
    }

    /// The kinds of blocks.
    BlockKind {
        /// Bytes of a file.
        Content = "content",
        /// The list of a large file's blocks.
        Manifest = "manifest",
    }

    /// The ways in which a worker provides inputs.
    InputWay {
        /// A kernel mount.
        Erofs = "erofs",
        /// A FUSE mount.
        Mounted = "mounted",
        /// Fully fetched files.
        Materialised = "materialised",
    }

    /// The place from which a job's program comes.
    ProgramOrigin {
        /// The workers have it, or the folder in which tasks start.
        Worker = "worker",
        /// It is uploaded from this machine.
        Upload = "upload",
        /// It is a script in the job.
        Script = "script",
    }

    /// The urgency of an alert.
    AlertLevel {
        /// Something has changed, as expected.
        Change = "change",
        /// Something went wrong, and was handled.
        Unexpected = "unexpected",
        /// An operator must act.
        Act = "act",
    }
}

impl JobState {
    /// Returns true if the job has ended.
    #[must_use]
    pub fn is_final(self) -> bool {
        !matches!(self, JobState::Queued | JobState::Running)
    }

    pub(crate) fn of(state: wire::JobState) -> JobState {
        match state {
            wire::JobState::Queued => JobState::Queued,
            wire::JobState::Running => JobState::Running,
            wire::JobState::Done => JobState::Done,
            wire::JobState::Failed => JobState::Failed,
            wire::JobState::Cancelled => JobState::Cancelled,
        }
    }
}

impl TaskState {
    pub(crate) fn of(state: wire::TaskState) -> TaskState {
        match state {
            wire::TaskState::Done => TaskState::Done,
            wire::TaskState::Failed => TaskState::Failed,
            wire::TaskState::Cancelled => TaskState::Cancelled,
            _ => TaskState::Queued,
        }
    }
}

impl Cause {
    /// Converts the cause that package `client` reports.
    #[doc(hidden)]
    #[must_use]
    pub fn of(cause: wire::Cause) -> Option<Cause> {
        Some(match cause {
            wire::Cause::None => return None,
            wire::Cause::TimeLimit => Cause::TimeLimit,
            wire::Cause::MemoryLimit => Cause::MemoryLimit,
            wire::Cause::Cancelled => Cause::Cancelled,
            wire::Cause::NotStarted => Cause::NotStarted,
            wire::Cause::InputFailed => Cause::InputFailed,
            wire::Cause::Shutdown => Cause::Shutdown,
            wire::Cause::CutOff => Cause::CutOff,
            wire::Cause::OutputFailed => Cause::OutputFailed,
            wire::Cause::Signal => Cause::Signal,
            wire::Cause::ProcessLimit => Cause::ProcessLimit,
            wire::Cause::DiskFull => Cause::DiskFull,
        })
    }
}

impl Tier {
    pub(crate) fn of(role: wire::Role) -> Tier {
        match role {
            wire::Role::Master => Tier::Master,
            wire::Role::Balancer => Tier::Balancer,
            wire::Role::Worker => Tier::Worker,
            wire::Role::Storage => Tier::Storage,
            wire::Role::Client | wire::Role::Gateway => Tier::Client,
        }
    }
}

impl KeyRole {
    pub(crate) fn of(role: u8) -> KeyRole {
        match wire::KeyRole::from_wire(role) {
            Some(wire::KeyRole::Person) => KeyRole::Person,
            Some(wire::KeyRole::Admin) => KeyRole::Admin,
            Some(wire::KeyRole::Master) => KeyRole::Master,
            Some(wire::KeyRole::Balancer) => KeyRole::Balancer,
            Some(wire::KeyRole::Worker) => KeyRole::Worker,
            Some(wire::KeyRole::PersonalWorker) => KeyRole::PersonalWorker,
            Some(wire::KeyRole::Storage) => KeyRole::Storage,
            Some(wire::KeyRole::Viewer) => KeyRole::Viewer,
            Some(wire::KeyRole::Deputy) => KeyRole::Deputy,
            _ => KeyRole::Unknown,
        }
    }
}

impl RingState {
    pub(crate) fn of(state: wire::RingState) -> RingState {
        match state {
            wire::RingState::Spare => RingState::Spare,
            wire::RingState::Member => RingState::Member,
            wire::RingState::Draining => RingState::Draining,
            wire::RingState::Drained => RingState::Drained,
            wire::RingState::Removed => RingState::Removed,
        }
    }
}

/// Describes how a task failed, such as `exit code 3`, `signal 9, SIGKILL` or `time_limit`.
#[must_use]
pub fn failure_text(exit_code: i32, cause: Option<Cause>) -> String {
    const SIGNALS: [(u32, &str); 9] = [
        (1, "HUP"),
        (2, "INT"),
        (4, "ILL"),
        (6, "ABRT"),
        (7, "BUS"),
        (8, "FPE"),
        (9, "KILL"),
        (11, "SEGV"),
        (15, "TERM"),
    ];
    let signal = exit_code.unsigned_abs();
    match (cause, SIGNALS.iter().find(|it| it.0 == signal)) {
        (Some(cause), _) if cause != Cause::Signal => cause.to_string(),
        _ if exit_code >= 0 => format!("exit code {exit_code}"),
        (_, Some((_, name))) => format!("signal {signal}, SIG{name}"),
        (_, None) => format!("signal {signal}"),
    }
}
