//! Compresses years of a cluster's life, and checks that its master does not grow.
//!
//! Thirty people submit jobs, each from a new client. Workers join with new keys and leave in three
//! ways. The master's production logic and log run on a simulated disk; this module plays the
//! clients, the workers and the balancer.

use std::collections::VecDeque;
use std::fmt;

use consensus::{Config, LogParams, StateMachine};
use fake_disk::FakeDisk;
use fastrand::Rng;
use master::logic::replicated::cluster::Cluster;
use node::clock::Clock;
use node::logic::network::Sender;
use node::logic::refusal::Refusal;
use proto::access::PublicKey;
use proto::description::{JobDescription, Noop, Runtime};
use proto::ids::{Incarnation, JobId, NodeId, RequestId};
use proto::messages::access::{AccessInvite, AccessJoin, AccessRevoke};
use proto::messages::job::JobSubmit;
use proto::messages::node::{NodeForget, NodeRegister, SilentWorker, WorkersSilent};
use proto::messages::session::ErrorReply;
use proto::messages::task::WorkerStatus;
use proto::record::{Message, Record, encode, set_number, set_request_id};
use proto::status::{JobState, KeyRole, ProgramKind, Role, TaskState};
use proto::time::Duration;
use proto::wire::bytes_of;

use crate::access::key_of;
use crate::lone_master::{LoneMaster, sender};
use crate::process::node_id;

const PEOPLE: usize = 30;

/// The number of workers at any time.
const WORKERS: usize = 20;

/// A run has this many periods. The master restarts after each.
const PERIODS: u64 = 12;

const ROUNDS_PER_DAY: u64 = 8;

/// The most that a figure may grow from the first half of a run to the second, in percent.
const GROWTH: u64 = 5;

/// The size of a run.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// The length of the run.
    pub days: u64,
    /// The least number of jobs.
    pub jobs: u64,
    /// The size of a log file. The master takes a snapshot after four of them.
    pub log_file_bytes: u32,
    /// A planted mistake: nobody reports the workers that vanish.
    pub is_leaking: bool,
}

impl Plan {
    /// Three years with a million jobs.
    pub const FULL: Plan =
        Plan { days: 1_096, jobs: 1_000_000, log_file_bytes: 16 << 20, is_leaking: false };
}

/// The figures of one period.
#[derive(Clone, Copy, Debug, Default)]
pub struct Period {
    /// The day on which the period ends.
    pub day: u64,
    /// The jobs that are done since the start of the run.
    pub jobs: u64,
    /// The workers that joined since the start of the run.
    pub workers: u64,
    /// The peak size of the master's files.
    pub disk_bytes: u64,
    /// The size of the replicated state at the end.
    pub state_bytes: u64,
    /// The resident memory of this process at the end, which includes the simulated disk.
    pub resident_bytes: u64,
    /// The real time for the restart at the end.
    pub restart: Duration,
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Period { day, jobs, workers, restart, .. } = self;
        let [disk, state, resident] =
            [self.disk_bytes, self.state_bytes, self.resident_bytes].map(|it| it >> 10);
        write!(f, "day {day:>4}: {jobs:>7} jobs, {workers:>4} workers, disk {disk:>6} KiB, ")?;
        write!(
            f,
            "state {state:>5} KiB, memory {resident:>6} KiB, restart {} ms",
            restart.0 / 1_000
        )
    }
}

/// A cluster and the processes that talk to its master.
pub(crate) struct Life {
    pub(crate) files: FakeDisk,
    master: LoneMaster,
    plan: Plan,
    rng: Rng,
    people: Vec<PublicKey>,
    /// The workers, oldest first, each with the number of its last status frame.
    workers: VecDeque<(NodeId, u64)>,
    figures: Period,
}

fn config(plan: Plan, start: u64) -> Config {
    let file_bytes = plan.log_file_bytes as usize;
    Config {
        incarnation: Incarnation(start),
        snapshot_after_bytes: 4 * file_bytes,
        trailing_bytes: file_bytes / 2,
        ..Config::default()
    }
}

fn admin() -> PublicKey {
    key_of(node_id(b'p', 0, 0))
}

fn node_sender(node: NodeId, role: Role) -> Sender {
    sender(node, role, key_of(node))
}

impl Life {
    /// Founds a cluster with a balancer and `person_count` people.
    pub(crate) fn begin(plan: Plan, person_count: usize) -> Life {
        let files = LoneMaster::found(LogParams { seed: 1, file_bytes: plan.log_file_bytes });
        let master = LoneMaster::start(&files, config(plan, 1)).expect("a new disk opens");
        let people = Vec::new();
        let workers = VecDeque::new();
        let figures = Period::default();
        let mut life =
            Life { files, master, plan, rng: Rng::with_seed(1), people, workers, figures };
        life.register(node_id(b'b', 0, 0), Role::Balancer);
        for number in 0..person_count {
            let key = key_of(NodeId(life.rng.u128(..)));
            life.admit(
                KeyRole::Person,
                &format!("person{number}"),
                AccessJoin { public_key: key.0, ..AccessJoin::default() },
            );
            life.people.push(key);
        }
        life
    }

    /// Sends a request that the master must accept.
    fn send(&mut self, sender: Sender, mut request: Vec<u8>) {
        set_request_id(&mut request, RequestId(1));
        let record = Record::first(&request).expect("a valid request");
        for reply in self.master.deliver(sender, record) {
            let reply = Record::first(&reply).expect("a valid reply");
            assert!(
                reply.message_type() != ErrorReply::TYPE,
                "{}: {:?}",
                record.layout().name,
                Refusal::from_record(&reply)
            );
        }
    }

    /// Sends a request from a new client.
    fn ask(&mut self, key: PublicKey, mut request: Vec<u8>) {
        set_number(&mut request, "session_index", self.master.cluster().applied.0);
        let client = NodeId(self.rng.u128(..));
        self.send(sender(client, Role::Client, key), request);
    }

    fn admit(&mut self, role: KeyRole, name: &str, join: AccessJoin) {
        let invitation = key_of(NodeId(self.rng.u128(..)));
        let invite = AccessInvite {
            public_key: invitation.0,
            role: role.to_wire(),
            use_count: 1,
            lifetime_us: 3_600_000_000,
            ..AccessInvite::default()
        };
        self.ask(admin(), encode(&invite, &[name.as_bytes()]));
        self.ask(invitation, encode(&AccessJoin { role: role.tier().to_wire(), ..join }, &[b""]));
    }

    fn register(&mut self, node: NodeId, role: Role) {
        let register = NodeRegister {
            role: role.to_wire(),
            incarnation: 1,
            slot_count: 16,
            cpu_milli: 16_000,
            ..NodeRegister::default()
        };
        self.send(node_sender(node, role), encode(&register, &[b"sim://node", b"", b""]));
    }

    /// Adds a worker. The oldest worker leaves in order, vanishes, or is retired by an admin.
    fn replace_worker(&mut self) {
        let node = NodeId(self.rng.u128(..));
        let number = self.figures.workers;
        self.figures.workers += 1;
        let is_temporary = u8::from(!number.is_multiple_of(3));
        let join = AccessJoin {
            public_key: key_of(node).0,
            entry_uuid: node.to_wire(),
            is_temporary,
            ..AccessJoin::default()
        };
        self.admit(KeyRole::Worker, "", join);
        self.register(node, Role::Worker);
        self.workers.push_back((node, 0));
        let Some(old_number) = number.checked_sub(WORKERS as u64) else { return };
        let Some((old, _)) = self.workers.pop_front() else { return };
        if old_number % 3 == 1 {
            let forget =
                NodeForget { entry_uuid: old.to_wire(), incarnation: 1, ..NodeForget::default() };
            return self.ask(admin(), encode(&forget, &[]));
        }
        if !self.plan.is_leaking {
            let nodes = &self.master.cluster().nodes;
            let group = nodes.nodes[&old].group;
            let silent = WorkersSilent {
                group,
                epoch: nodes.groups[&group].epoch.0,
                ..WorkersSilent::default()
            };
            let worker = [SilentWorker { worker_uuid: old.to_wire(), incarnation: 1 }];
            self.send(
                node_sender(node_id(b'b', 0, 0), Role::Balancer),
                encode(&silent, &[bytes_of(&worker)]),
            );
        }
        if old_number % 3 == 0 {
            let revoke = AccessRevoke { public_key: key_of(old).0, ..AccessRevoke::default() };
            self.ask(admin(), encode(&revoke, &[b""]));
        }
    }

    fn run_job(&mut self) {
        let job = JobId(self.rng.u128(..));
        let task_count = self.rng.u64(1..=16);
        let description = JobDescription::new(Runtime::Noop(Noop::default()))
            .encode()
            .expect("a short description");
        let submit = JobSubmit {
            job_uuid: job.to_wire(),
            task_count,
            program_kind: ProgramKind::Described.to_wire(),
            ..JobSubmit::default()
        };
        let owner = self.people[self.rng.usize(..self.people.len())];
        self.ask(owner, encode(&submit, &[b"", b"", &description]));
        let chosen = self.rng.usize(..self.workers.len());
        let (worker, frame) = &mut self.workers[chosen];
        *frame += 1;
        let status = WorkerStatus {
            job_uuid: job.to_wire(),
            state: TaskState::Done.to_wire(),
            task_count,
            attempt: 1,
            worker_incarnation: 1,
            frame: *frame,
            frame_count: 1,
            ..WorkerStatus::default()
        };
        let worker = node_sender(*worker, Role::Worker);
        self.send(worker, encode(&status, &[]));
        assert_eq!(self.master.cluster().jobs[&job].state, JobState::Done);
        self.figures.jobs += 1;
    }

    /// Lives through three hours.
    pub(crate) fn round(&mut self) {
        self.replace_worker();
        (0..self.plan.jobs.div_ceil(self.plan.days * ROUNDS_PER_DAY)).for_each(|_| self.run_job());
        self.master.pass(Duration::from_secs(86_400 / ROUNDS_PER_DAY));
        self.figures.disk_bytes = self.figures.disk_bytes.max(self.files.used_bytes());
    }

    /// Restarts the master, and returns the figures of the period that ends.
    fn restart(&mut self, start: u64) -> Period {
        let jobs = self.master.cluster().jobs.clone();
        // Every write survives. This only frees the memory of removed files.
        self.files.lose_power(&mut self.rng, 1_000);
        let clock = Clock::start();
        self.master =
            LoneMaster::start(&self.files, config(self.plan, start)).expect("the disk opens");
        let restart = Duration(clock.now().0);
        assert!(self.master.cluster().jobs == jobs, "the restart changes the jobs");
        let pages = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
        let pages: u64 = pages.split(' ').nth(1).and_then(|it| it.parse().ok()).unwrap_or(0);
        let period = Period {
            state_bytes: Cluster::encode(self.master.cluster()).len() as u64,
            resident_bytes: pages * 4_096,
            restart,
            ..self.figures
        };
        self.figures.disk_bytes = 0;
        period
    }
}

/// Runs the plan, and calls `each` at the end of every period.
///
/// # Errors
/// Names the figure that grows. Memory and time are only reported, because they depend on the
/// machine. The disk bounds the work of a restart.
pub fn run(plan: Plan, mut each: impl FnMut(&Period)) -> Result<(), String> {
    let mut life = Life::begin(plan, PEOPLE);
    let mut periods = Vec::new();
    for number in 1..=PERIODS {
        while life.figures.day < plan.days * number / PERIODS {
            (0..ROUNDS_PER_DAY).for_each(|_| life.round());
            life.figures.day += 1;
        }
        let period = life.restart(number + 1);
        each(&period);
        periods.push(period);
    }
    let (early, late) = periods.split_at(periods.len() / 2);
    let check = |name: &str, of: fn(&Period) -> u64| {
        let [early, late] = [early, late].map(|half| half.iter().map(of).max().unwrap_or(0));
        match late * 100 <= early * (100 + GROWTH) {
            true => Ok(()),
            false => Err(format!("the {name} grows from {early} to {late} bytes")),
        }
    };
    check("state", |it| it.state_bytes).and(check("disk", |it| it.disk_bytes))
}
