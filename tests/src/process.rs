//! Simulated processes: each wraps a tier's production logic in a stand-in for its service.
//!
//! Every process receives `Event`s from the world and returns `Request`s. The submodule of a tier
//! performs the logic's effects in order and makes no decisions of its own.

mod balancer;
pub(crate) mod client;
mod devices;
mod edge;
pub(crate) mod files;
mod folding;
mod foreign;
mod gather;
pub(crate) mod jobs;
pub(crate) mod keys;
mod marks;
pub(crate) mod master;
pub(crate) mod member;
mod mistakes;
pub(crate) mod rings;
pub(crate) mod storage;
mod watcher;
mod witness;
mod worker;

use std::collections::BTreeSet;
use std::ops::Range;

use ::client::logic::answers::JobSummary;
use ::master::logic::cluster::Cluster;
use ::storage::logic::StorageLimits;
use node::logic::network::NetworkLimits;
use proto::ids::{BlockId, FileId, JobId, NodeId, RingVersion, TaskIndex};
use proto::time::{Duration, Instant};

use crate::bank::{Answer, Transfer};
use crate::checkers::Violation;
use crate::checkers::deals::Deal;
use crate::checkers::history::Applied;
use crate::disk::SimFiles;
use crate::network::Source;
use crate::planted::Planted;
use crate::process::balancer::BalancerProcess;
use crate::process::client::{ClientProcess, Plan};
use crate::process::edge::Edge;
use crate::process::files::{FileClient, FileWish};
use crate::process::foreign::ForeignClient;
use crate::process::jobs::{JobClient, JobPlan};
use crate::process::keys::KeyClient;
use crate::process::master::MasterProcess;
use crate::process::member::{MemberProcess, Tuning};
use crate::process::rings::{Order, RingClient};
use crate::process::storage::StorageProcess;
use crate::process::worker::WorkerProcess;
use crate::report::{Happening, Report};

/// The index of a machine in the world.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProcessId(pub(crate) usize);

/// The parameters with which a process is started and restarted.
#[derive(Clone, Debug)]
pub(crate) enum Recipe {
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
    /// A master.
    Master {
        /// The zero-based index among the masters.
        place: usize,
    },
    /// A balancer.
    Balancer {
        /// The zero-based index among the balancers.
        place: usize,
    },
    /// A worker.
    Worker {
        /// The zero-based index among the workers.
        place: usize,
        /// The number of tasks that the worker runs at once.
        slot_count: u32,
        /// True if the worker is faulty, so that every task fails on it.
        is_ill: bool,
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
        orders: Vec<Order>,
    },
    /// A client that submits jobs and waits for them.
    JobClient {
        /// The zero-based index among the job clients.
        place: usize,
        /// The jobs to submit.
        jobs: Vec<JobPlan>,
        /// True if the client also sends the masters the requests that its jobs do not need.
        is_curious: bool,
    },
    /// A client that stores and reads files.
    FileClient {
        /// The zero-based index among the file clients.
        place: usize,
        /// The files to store.
        files: Vec<FileWish>,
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
        fold_at: u64,
    },
    /// A client that reads the same files without the client library.
    ForeignClient {
        /// The zero-based index among the clients of this kind.
        place: usize,
        /// The files that another client stores.
        files: Vec<FileWish>,
        /// The number of storage nodes.
        node_count: usize,
    },
}

impl Recipe {
    pub(crate) fn name(&self) -> String {
        match self {
            Recipe::Member { place } | Recipe::Master { place } => format!("m{}", place + 1),
            Recipe::Client { place, .. } | Recipe::JobClient { place, .. } => {
                format!("c{}", place + 1)
            }
            Recipe::FileClient { place, .. } => format!("f{}", place + 1),
            Recipe::KeyClient { place, .. } => format!("k{}", place + 1),
            Recipe::ForeignClient { place, .. } => format!("x{}", place + 1),
            Recipe::Balancer { place } => format!("b{}", place + 1),
            Recipe::Worker { place, .. } => format!("w{}", place + 1),
            Recipe::Storage { place, .. } => format!("s{}", place + 1),
            Recipe::RingClient { place, .. } => format!("r{}", place + 1),
        }
    }

    /// Returns the address on which the process listens, or "" if it does not listen.
    pub(crate) fn address(&self) -> String {
        match self {
            Recipe::Client { .. }
            | Recipe::JobClient { .. }
            | Recipe::FileClient { .. }
            | Recipe::KeyClient { .. }
            | Recipe::RingClient { .. }
            | Recipe::ForeignClient { .. } => String::new(),
            _ => format!("sim://{}", self.name()),
        }
    }

    /// Returns true if the guarantees of the process depend on its disk.
    pub(crate) fn has_disk(&self) -> bool {
        matches!(self, Recipe::Member { .. } | Recipe::Master { .. } | Recipe::Storage { .. })
    }
}

/// Returns the address of the storage node with index `place`.
pub(crate) fn storage_address(place: usize) -> String {
    Recipe::Storage { place, after: Duration::ZERO }.address()
}

/// Builds a node ID from the letter of the process's kind, its one-based index and its start count,
/// so that traces are readable.
pub(crate) fn node_id(kind: u8, place: usize, life: u64) -> NodeId {
    NodeId(u128::from(kind) << 64 | (place as u128 + 1) << 32 | u128::from(life))
}

/// Returns the zero-based index encoded in a node ID.
pub(crate) fn place_of(node: NodeId) -> usize {
    ((node.0 >> 32) as u32 as usize).saturating_sub(1)
}

/// Returns the name for a routing id, such as `m2.1` for the first start of the second member.
pub(crate) fn name_of(routing_id: &[u8]) -> String {
    let id = routing_id.iter().skip(1).fold(0_u128, |id, &byte| id << 8 | u128::from(byte));
    let kind = char::from((id >> 64) as u8);
    format!("{kind}{}.{}", (id >> 32) as u32, id as u32)
}

/// The environment of a starting process.
pub(crate) struct Start<'a> {
    /// The time on the process's own clock.
    pub(crate) now: Instant,
    /// The machine's disk.
    pub(crate) files: &'a SimFiles,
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
    /// The number of disks that the machine lost before this one.
    pub(crate) disk: u64,
    /// The limits of a storage node.
    pub(crate) storage: StorageLimits,
    /// How long masters wait for an unresponsive ring member.
    pub(crate) grace: Duration,
    /// The files that were acknowledged to a client.
    pub(crate) stored_files: &'a BTreeSet<FileId>,
    /// The injected bug, if any.
    pub(crate) planted: Option<Planted>,
}

/// The length of one of a process's queues and its stated bound.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Queue {
    /// A description of the queue's content.
    pub(crate) name: &'static str,
    /// The current length.
    pub(crate) length: usize,
    /// The maximum allowed length.
    pub(crate) bound: usize,
}

/// An event that the world delivers to a process.
pub(crate) enum Event<'a> {
    /// The process's deadline has passed.
    Tick,
    /// A frame arrived.
    Arrived {
        /// The sender.
        source: Source,
        /// The bytes of the frame.
        frame: &'a [u8],
    },
    /// The disk thread has finished a batch of jobs.
    Worked(Done),
    /// The workload is ending: clients should finish their work and start no more.
    Finish,
}

/// A request from a process to the world.
#[derive(Debug)]
pub(crate) enum Request {
    /// Open a link's socket.
    Open { link: u32, generation: u64, routing_id: Vec<u8>, address: String },
    /// Close a link's socket.
    Close { link: u32, last_frames: Vec<Vec<u8>> },
    /// Hand a job to the disk thread.
    Work(Job),
    /// Pass an observation to the checkers.
    Note(Note),
    /// The process exits with an error.
    GiveUp {
        /// The error message.
        reason: String,
        /// True if a disk error is the cause.
        is_disk: bool,
    },
}

/// An observation for the checkers.
#[derive(Debug)]
pub(crate) enum Note {
    /// A member applied an entry.
    Applied(Applied),
    /// A member restored its state from a snapshot.
    Restored {
        /// The log index of the snapshot.
        index: u64,
        /// The digest of the state.
        state: u64,
    },
    /// A member became the leader.
    Leads {
        /// The term that it leads.
        term: u64,
    },
    /// A member sees a complete configuration in which all members are voters.
    Votes,
    /// A client sends a request for the first time.
    Sent(Transfer),
    /// A client received a reply.
    Acknowledged {
        /// The request.
        transfer: Transfer,
        /// The reply.
        answer: Answer,
    },
    /// A client requests the sum of all accounts.
    AuditSent {
        /// The client.
        client: u64,
    },
    /// A client received the sum.
    Audited {
        /// The client.
        client: u64,
        /// The log index of the newest command included in the sum.
        index: u64,
        /// The sum.
        sum: u64,
    },
    /// A master has applied more of the log.
    State(Box<Cluster>),
    /// A submission was acknowledged to a client.
    Accepted {
        /// The job.
        job: JobId,
        /// The log index of the job's entry.
        index: u64,
    },
    /// A client received a job's status.
    Told {
        /// The client's node ID, which changes with each restart.
        client: NodeId,
        /// The status.
        summary: Box<JobSummary>,
    },
    /// A file was acknowledged to a client as stored.
    Stored {
        /// The file.
        file: FileId,
        /// All of its blocks.
        blocks: Vec<BlockId>,
    },
    /// The process detected a violation.
    Broken(Violation),
    /// A stored file was not found, or could not be read after all faults had ended.
    Unreadable {
        /// The file.
        file: FileId,
        /// The error that the client received.
        why: String,
    },
    /// A client requests a file from a single storage node.
    Asked {
        /// The file.
        file: FileId,
    },
    /// The storage node replied that there is no such file.
    NotFound {
        /// The file.
        file: FileId,
    },
    /// A master's state names new segments.
    Segments(Vec<FileId>),
    /// A balancer dispatches tasks.
    Dealt(Deal),
    /// A worker starts tasks.
    Begins {
        /// Their job.
        job: JobId,
        /// The tasks.
        tasks: Range<u64>,
        /// The attempt.
        attempt: u64,
    },
    /// An increment of a counter in the report.
    Count(Happening, u64),
}

/// A job of a disk thread.
#[derive(Debug)]
pub(crate) enum Job {
    /// A job of a bank member.
    Member(member::Job),
    /// A job of a master.
    Master(master::Job),
    /// A job of a storage node.
    Storage(storage::Job),
}

impl Job {
    /// Returns the blocks that the job deletes from a storage node.
    pub(crate) fn deleted(&self) -> Vec<BlockId> {
        match self {
            Job::Storage(job) => job.deleted(),
            Job::Member(_) | Job::Master(_) => Vec::new(),
        }
    }
}

/// The results of one batch of a disk thread.
#[derive(Debug)]
pub(crate) enum Done {
    /// The results for a bank member or a master.
    Member(Vec<member::Done>),
    /// The results for a storage node.
    Storage(storage::Done),
}

/// A running process.
pub(crate) enum Process {
    /// A member of the replicated bank.
    Member(Box<MemberProcess>),
    /// A client of the bank.
    Client(Box<ClientProcess>),
    /// A process of the pipeline.
    Tier(Box<dyn Tier>),
}

/// A process of the pipeline: a tier's production logic with a stand-in for its service.
pub(crate) trait Tier {
    /// Returns the process's connections.
    fn edge(&mut self) -> &mut Edge;

    /// Returns the connections of a client embedded in the process, if any.
    fn second_edge(&mut self) -> Option<&mut Edge> {
        None
    }

    /// Passes an event to the logic and performs the resulting effects.
    fn handle(&mut self, now: Instant, event: Event<'_>, requests: &mut Vec<Request>);

    /// Executes a batch of jobs on the disk thread.
    fn work(&mut self, _jobs: Vec<Job>) -> Done {
        unreachable!("a process without a disk thread gives it no jobs")
    }

    fn next_deadline(&self) -> Option<Instant>;

    fn check_invariants(&self);

    /// Calls `each` for every queue that may have grown in the last step.
    fn queues(&self, each: &mut dyn FnMut(Queue));

    /// Adds the logic's counters since the process started to the report.
    fn report(&self, _report: &mut Report) {}

    /// Returns the first of `blocks` that is not on the process's disk.
    fn missing(&self, _blocks: &[BlockId]) -> Option<BlockId> {
        None
    }

    /// Returns the ring version of a storage node's last replica check, if no work remains.
    fn passed(&self) -> Option<RingVersion> {
        None
    }

    /// Returns true if the process has nothing left to do.
    fn is_settled(&self) -> bool {
        true
    }

    /// Returns a master's applied state.
    fn cluster(&self) -> Option<&Cluster> {
        None
    }

    /// Returns true if the process is a master that believes it is the leader.
    fn leads(&self) -> bool {
        false
    }

    /// Describes the current state in a few words.
    fn describe(&self) -> String;

    /// Explains a task's state as far as this process knows it.
    fn explain(&self, job: JobId, task: TaskIndex) -> String;
}

impl Process {
    /// Starts a process from its disk. The error is the message with which a real process would
    /// exit.
    pub(crate) fn start(
        recipe: &Recipe,
        start: &Start<'_>,
        requests: &mut Vec<Request>,
    ) -> Result<Process, String> {
        Ok(match recipe {
            Recipe::Member { place } => {
                Process::Member(Box::new(MemberProcess::start(*place, start, requests)?))
            }
            Recipe::Client { place, plan } => {
                Process::Client(Box::new(ClientProcess::start(*place, plan, start, requests)))
            }
            Recipe::Master { place } => {
                Process::Tier(Box::new(MasterProcess::start(*place, start, requests)?))
            }
            Recipe::Balancer { place } => {
                Process::Tier(Box::new(BalancerProcess::start(*place, start, requests)))
            }
            Recipe::Worker { place, slot_count, is_ill } => {
                let about = (*place, *slot_count, *is_ill);
                Process::Tier(Box::new(WorkerProcess::start(about, start, requests)))
            }
            Recipe::Storage { place, .. } => {
                Process::Tier(Box::new(StorageProcess::start(*place, start, requests)?))
            }
            Recipe::JobClient { place, jobs, is_curious } => {
                let client = JobClient::start(*place, jobs, *is_curious, start, requests);
                Process::Tier(Box::new(client))
            }
            Recipe::RingClient { place, orders } => {
                Process::Tier(Box::new(RingClient::start(*place, orders, start, requests)))
            }
            Recipe::FileClient { place, files } => {
                Process::Tier(Box::new(FileClient::start(*place, files, start, requests)))
            }
            Recipe::KeyClient { place, after, pause, count, fold_at } => {
                let about = (*place, *after, *pause, *count, *fold_at);
                Process::Tier(Box::new(KeyClient::start(about, start, requests)))
            }
            Recipe::ForeignClient { place, files, node_count } => {
                Process::Tier(Box::new(ForeignClient::start((*place, *node_count), files, start)))
            }
        })
    }

    pub(crate) fn handle(&mut self, now: Instant, event: Event<'_>, requests: &mut Vec<Request>) {
        match self {
            Process::Member(member) => member.handle(now, event, requests),
            Process::Client(client) => client.handle(now, &event, requests),
            Process::Tier(tier) => tier.handle(now, event, requests),
        }
    }

    /// Calls `each` for every set of connections. Most processes have one.
    pub(crate) fn with_edges(&mut self, mut each: impl FnMut(&mut Edge)) {
        match self {
            Process::Member(member) => each(member.edge()),
            Process::Client(client) => each(client.edge()),
            Process::Tier(tier) => {
                each(tier.edge());
                tier.second_edge().into_iter().for_each(each);
            }
        }
    }

    /// Executes a batch of jobs on the disk thread. In a real process, this work blocks.
    pub(crate) fn work(&mut self, jobs: impl Iterator<Item = Job>) -> Done {
        match self {
            Process::Member(member) => {
                let own = |job| match job {
                    Job::Member(job) => job,
                    _ => unreachable!("a member's jobs are its own"),
                };
                Done::Member(member.work(jobs.map(own).collect()))
            }
            Process::Tier(tier) => tier.work(jobs.collect()),
            Process::Client(_) => unreachable!("a client has no disk thread"),
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        match self {
            Process::Member(member) => member.next_deadline(),
            Process::Client(client) => client.next_deadline(),
            Process::Tier(tier) => tier.next_deadline(),
        }
    }

    pub(crate) fn check_invariants(&self) {
        match self {
            Process::Member(member) => member.check_invariants(),
            Process::Client(client) => client.check_invariants(),
            Process::Tier(tier) => tier.check_invariants(),
        }
    }

    /// Calls `each` for every queue that may have grown in the last step.
    pub(crate) fn queues(&self, each: &mut dyn FnMut(Queue)) {
        match self {
            Process::Member(member) => member.queues(each),
            Process::Client(client) => client.queues(each),
            Process::Tier(tier) => tier.queues(each),
        }
    }

    /// Adds the counters since the process started to the report.
    pub(crate) fn report(&mut self, report: &mut Report) {
        self.with_edges(|edge| edge.report(report));
        if let Process::Tier(tier) = self {
            tier.report(report);
        }
    }

    /// Returns the first of `blocks` that is not on the process's disk.
    pub(crate) fn missing(&self, blocks: &[BlockId]) -> Option<BlockId> {
        match self {
            Process::Tier(tier) => tier.missing(blocks),
            Process::Member(_) | Process::Client(_) => None,
        }
    }

    /// Returns the ring version of a storage node's last replica check, if no work remains.
    pub(crate) fn passed(&self) -> Option<RingVersion> {
        match self {
            Process::Tier(tier) => tier.passed(),
            Process::Member(_) | Process::Client(_) => None,
        }
    }

    /// Returns true if the process has nothing left to do. A bank client must have no pending
    /// requests, and a member must have reached the index and digest in `wanted`.
    pub(crate) fn is_settled(&self, wanted: (u64, u64)) -> bool {
        match self {
            Process::Member(member) => member.has_reached(wanted),
            Process::Client(client) => client.is_idle(),
            Process::Tier(tier) => tier.is_settled(),
        }
    }

    /// Returns a master's applied state.
    pub(crate) fn cluster(&self) -> Option<&Cluster> {
        match self {
            Process::Tier(tier) => tier.cluster(),
            Process::Member(_) | Process::Client(_) => None,
        }
    }

    /// Returns true if the process is a master that believes it is the leader.
    pub(crate) fn leads(&self) -> bool {
        matches!(self, Process::Tier(tier) if tier.leads())
    }

    /// Describes the process's role, epoch and pending work for the trace.
    pub(crate) fn describe(&self) -> String {
        match self {
            Process::Member(member) => member.describe(),
            Process::Client(client) => client.describe(),
            Process::Tier(tier) => tier.describe(),
        }
    }

    /// Explains a task's state for the report of a failed run.
    pub(crate) fn explain(&self, job: JobId, task: TaskIndex) -> String {
        match self {
            Process::Tier(tier) => tier.explain(job, task),
            Process::Member(_) | Process::Client(_) => String::new(),
        }
    }
}
