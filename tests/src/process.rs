//! Simulated processes: each wraps a tier's production logic in a stand-in for its service.
//!
//! Every process receives `Event`s from the world and returns `Request`s. The submodule of a tier
//! performs the logic's effects in order and makes no decisions of its own.

mod balancer;
mod bug_injector;
pub(crate) mod client;
mod devices;
mod edge;
mod events;
pub(crate) mod files;
mod folders;
mod follower;
mod gather;
mod heirloom;
pub(crate) mod id;
pub(crate) mod jobs;
pub(crate) mod keys;
mod locks;
mod long_task;
pub(crate) mod master;
pub(crate) mod member;
mod merging;
mod people;
mod pid_files;
mod planner;
mod relay;
pub(crate) mod reusing;
mod rings;
mod script;
mod signals;
mod snooper;
mod spec;
pub(crate) mod storage;
pub(crate) mod storage_jobs;
mod stored_folder;
mod third_party;
mod tier;
mod uploads;
mod walking;
mod watcher;
mod witness;
pub(crate) mod worker;

use ::master::logic::replicated::cluster::Cluster;
use proto::ids::{BlockId, JobId, RingVersion, TaskIndex};
use proto::time::Instant;

use self::balancer::BalancerProcess;
use self::client::ClientProcess;
use self::edge::Edge;
pub(crate) use self::events::{Done, Event, Job, Observation, Queue, Request};
use self::files::FileClient;
use self::folders::FolderClient;
pub(crate) use self::id::{ProcessId, START_SHIFT, name_of, node_id, place_of};
use self::jobs::JobClient;
use self::keys::KeyClient;
use self::locks::LockClient;
use self::master::MasterProcess;
use self::member::MemberProcess;
use self::people::PersonClient;
use self::relay::RelayClient;
use self::rings::RingClient;
pub(crate) use self::spec::{Folder, ProcessSpec, Start};
use self::storage::StorageProcess;
use self::third_party::ThirdPartyClient;
pub(crate) use self::tier::Tier;
use self::worker::WorkerProcess;
use crate::report::Report;

/// A running process.
pub(crate) enum Process {
    /// A member of the replicated bank.
    Member(Box<MemberProcess>),
    /// A client of the bank.
    Client(Box<ClientProcess>),
    /// A process of the pipeline.
    Tier(Box<dyn Tier>),
}

impl Process {
    /// Starts a process from its disk. The error is the message with which a real process would
    /// exit.
    pub(crate) fn start(
        spec: &ProcessSpec,
        start: &Start<'_>,
        requests: &mut Vec<Request>,
    ) -> Result<Process, String> {
        Ok(match spec {
            ProcessSpec::Member { place } => {
                Process::Member(Box::new(MemberProcess::start(*place, start, requests)?))
            }
            ProcessSpec::Client { place, plan } => {
                Process::Client(Box::new(ClientProcess::start(*place, plan, start, requests)))
            }
            ProcessSpec::Master { place } => {
                Process::Tier(Box::new(MasterProcess::start(*place, start, requests)?))
            }
            ProcessSpec::Balancer { place } => {
                Process::Tier(Box::new(BalancerProcess::start(*place, start, requests)))
            }
            ProcessSpec::Worker { place, slot_count, is_faulty } => {
                let about = (*place, *slot_count, *is_faulty);
                Process::Tier(Box::new(WorkerProcess::start(about, start, requests)))
            }
            ProcessSpec::Storage { place, .. } => {
                Process::Tier(Box::new(StorageProcess::start(*place, start, requests)?))
            }
            ProcessSpec::JobClient { place, jobs, sends_extra_requests } => {
                let client = JobClient::start(*place, jobs, *sends_extra_requests, start, requests);
                Process::Tier(Box::new(client))
            }
            ProcessSpec::RingClient { place, orders } => {
                Process::Tier(Box::new(RingClient::start(*place, orders, start, requests)))
            }
            ProcessSpec::FileClient { place, files } => {
                Process::Tier(Box::new(FileClient::start(*place, files, start, requests)))
            }
            ProcessSpec::KeyClient { place, after, pause, count, merge_at } => {
                let about = (*place, *after, *pause, *count, *merge_at);
                Process::Tier(Box::new(KeyClient::start(about, start, requests)))
            }
            ProcessSpec::Person { place } => {
                Process::Tier(Box::new(PersonClient::start(*place, start, requests)))
            }
            ProcessSpec::FolderClient { has_checkpoints, has_planner } => {
                Process::Tier(Box::new(FolderClient::start(*has_checkpoints, *has_planner, start)))
            }
            ProcessSpec::RelayClient { place, job } => {
                Process::Tier(Box::new(RelayClient::start(*place, *job, start, requests)))
            }
            ProcessSpec::LockClient { place } => {
                Process::Tier(Box::new(LockClient::start(*place, start, requests)))
            }
            ProcessSpec::ForeignClient { place, files, node_count } => Process::Tier(Box::new(
                ThirdPartyClient::start((*place, *node_count), files, start),
            )),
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
