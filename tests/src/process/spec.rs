//! Describes a simulated process, so that it can be started again after a crash.

use std::collections::BTreeSet;

use fake_disk::FakeDisk;
use node::logic::network::{Identity, Introduction, NetworkLimits};
use proto::ids::{ClusterId, FileId, Incarnation, JobId, NodeId};
use proto::status::Role;
use proto::time::{Duration, Instant};
use storage::logic::StorageLimits;

use crate::injected_bugs::InjectedBug;
use crate::plans::{FileSpec, JobPlan, Plan, PlannedRingChange, Tuning};

/// The parameters with which a process is started and restarted.
#[derive(Clone, Debug)]
pub(crate) enum ProcessSpec {
    /// A member of the replicated bank.
    Member {
        /// The zero-based index among the members.
        place: usize,
    },
    /// A client of the bank.
    Client {
        /// The zero-based index among the bank's clients.
        place: usize,
        /// The client's workload.
        plan: Plan,
    },
    Master {
        /// The zero-based index among the masters.
        place: usize,
    },
    Balancer {
        /// The zero-based index among the balancers.
        place: usize,
    },
    Worker {
        /// The zero-based index among the workers.
        place: usize,
        /// The number of tasks that the worker runs at once.
        slot_count: u32,
        /// True if the worker is faulty, so that every task fails on it.
        is_faulty: bool,
    },
    /// A storage node.
    Storage {
        /// The zero-based index among the storage nodes.
        place: usize,
        /// The time of the first start.
        after: Duration,
    },
    /// A client that changes the ring of storage nodes.
    RingClient {
        /// The zero-based index among the ring clients.
        place: usize,
        /// The ring changes to request, in order.
        orders: Vec<PlannedRingChange>,
    },
    /// A client that submits jobs and waits for them.
    JobClient {
        /// The zero-based index among the job clients.
        place: usize,
        /// The jobs to submit.
        jobs: Vec<JobPlan>,
        /// True if the client also sends the masters the requests that its jobs do not need.
        sends_extra_requests: bool,
    },
    /// A client that stores and reads files.
    FileClient {
        /// The zero-based index among the file clients.
        place: usize,
        /// The files to store.
        files: Vec<FileSpec>,
    },
    /// A client that repeatedly writes one key.
    KeyClient {
        /// The zero-based index among the key clients.
        place: usize,
        /// The delay before the first write.
        after: Duration,
        /// The pause between two writes.
        pause: Duration,
        /// The number of writes.
        count: u64,
        /// The number of segments that triggers a merge, which the client sets first. 0 keeps the
        /// default.
        merge_at: u64,
    },
    /// A person whose key is revoked, or the admin who does that. Either makes the cluster closed.
    Person {
        /// 0 for the admin.
        place: usize,
    },
    /// A client that changes a named folder, and asks for garbage collection.
    FolderClient { has_checkpoints: bool, has_planner: bool },
    /// A client that repeatedly takes one lock.
    LockClient {
        /// The zero-based index among the lock clients.
        place: usize,
    },
    /// One side of the relay of a job. The one at place 0 answers.
    RelayClient { place: usize, job: JobId },
    /// A client that reads the same files without the client library.
    ForeignClient {
        /// The zero-based index among the clients of this kind.
        place: usize,
        /// The files that another client stores.
        files: Vec<FileSpec>,
        /// The number of storage nodes.
        node_count: usize,
    },
}

impl ProcessSpec {
    pub(crate) fn name(&self) -> String {
        match self {
            ProcessSpec::Member { place } | ProcessSpec::Master { place } => {
                format!("m{}", place + 1)
            }
            ProcessSpec::Client { place, .. } | ProcessSpec::JobClient { place, .. } => {
                format!("c{}", place + 1)
            }
            ProcessSpec::FileClient { place, .. } => format!("f{}", place + 1),
            ProcessSpec::KeyClient { place, .. } => format!("k{}", place + 1),
            ProcessSpec::Person { place } => format!("p{}", place + 1),
            ProcessSpec::FolderClient { .. } => "n1".to_owned(),
            ProcessSpec::LockClient { place } => format!("l{}", place + 1),
            ProcessSpec::RelayClient { place, .. } => format!("q{}", place + 1),
            ProcessSpec::ForeignClient { place, .. } => format!("x{}", place + 1),
            ProcessSpec::Balancer { place } => format!("b{}", place + 1),
            ProcessSpec::Worker { place, .. } => format!("w{}", place + 1),
            ProcessSpec::Storage { place, .. } => format!("s{}", place + 1),
            ProcessSpec::RingClient { place, .. } => format!("r{}", place + 1),
        }
    }

    /// Returns the address on which the process listens, or "" if it does not listen.
    pub(crate) fn address(&self) -> String {
        match self {
            ProcessSpec::Client { .. }
            | ProcessSpec::JobClient { .. }
            | ProcessSpec::FileClient { .. }
            | ProcessSpec::KeyClient { .. }
            | ProcessSpec::FolderClient { .. }
            | ProcessSpec::LockClient { .. }
            | ProcessSpec::RelayClient { .. }
            | ProcessSpec::Person { .. }
            | ProcessSpec::RingClient { .. }
            | ProcessSpec::ForeignClient { .. } => String::new(),
            _ => format!("sim://{}", self.name()),
        }
    }

    /// Returns true if the guarantees of the process depend on its disk.
    pub(crate) fn has_disk(&self) -> bool {
        matches!(
            self,
            ProcessSpec::Member { .. } | ProcessSpec::Master { .. } | ProcessSpec::Storage { .. }
        )
    }
}

/// Returns the address of the storage node with index `place`.
pub(crate) fn storage_address(place: usize) -> String {
    ProcessSpec::Storage { place, after: Duration::ZERO }.address()
}

/// The part of a data folder's identity that changes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Folder {
    /// The number of the last start on this folder.
    pub(crate) incarnation: u64,
    /// A number that tells a storage node's store from its earlier ones.
    pub(crate) store: u64,
}

/// The environment of a starting process.
pub(crate) struct Start<'a> {
    /// The address on which the process listens.
    pub(crate) address: &'a str,
    /// The identity in the data folder, with this start.
    pub(crate) folder: Folder,
    /// The introduction of a node.
    pub(crate) introduction: Introduction,
    /// How long writes wait for a missing replica, or `None` for ever.
    pub(crate) fewer_after: Option<Duration>,
    /// The time on the process's own clock.
    pub(crate) now: Instant,
    /// The machine's disk.
    pub(crate) files: &'a FakeDisk,
    /// The number of starts, including this one.
    pub(crate) life: u64,
    /// The seed of the process's random number generator.
    pub(crate) seed: u64,
    /// The number of members in the cluster.
    pub(crate) member_count: usize,
    /// The limits of the process's connections.
    pub(crate) limits: NetworkLimits,
    /// The consensus settings of the members.
    pub(crate) tuning: Tuning,
    /// True if an earlier process on this machine created the data folder.
    pub(crate) has_folder: bool,
    /// True if the process bootstraps the cluster when it has no data folder.
    pub(crate) is_founder: bool,
    /// True if the masters check keys.
    pub(crate) is_closed: bool,
    /// The number of disks that the machine lost before this one.
    pub(crate) disk: u64,
    /// The limits of a storage node.
    pub(crate) storage: StorageLimits,
    /// How long masters wait for an unresponsive ring member.
    pub(crate) grace: Duration,
    /// The files that were acknowledged to a client.
    pub(crate) stored_files: &'a BTreeSet<FileId>,
    /// The injected bug, if any.
    pub(crate) planted: Option<InjectedBug>,
}

impl Start<'_> {
    pub(crate) fn incarnation(&self) -> Incarnation {
        Incarnation(self.folder.incarnation)
    }

    /// Returns the identity of a node that starts in this way.
    pub(crate) fn identity(&self, node: NodeId, role: Role) -> Identity {
        Identity {
            node,
            role,
            cluster: if role == Role::Master { CLUSTER } else { cluster_of(self) },
            incarnation: self.incarnation(),
            version: "simulated".to_owned(),
            address: self.address.to_owned(),
        }
    }
}

/// The cluster that all processes of a run belong to.
pub(crate) const CLUSTER: ClusterId = ClusterId(0x5e1f);

/// Returns the addresses of `count` masters.
pub(crate) fn masters(count: usize) -> Vec<String> {
    (0..count).map(|place| ProcessSpec::Master { place }.address()).collect()
}

/// Returns the cluster ID stored in the data folder, or zero if the folder is new.
pub(crate) fn cluster_of(start: &Start<'_>) -> ClusterId {
    if start.has_folder { CLUSTER } else { ClusterId(0) }
}
