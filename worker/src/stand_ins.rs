//! Runs many workers on one thread, for `remuda bench workers`.
//!
//! A stand-in has the logic and the sockets of a worker, and stores its results. Its no-op tasks are
//! timers, and it merges segments on a thread. It has no data folder, and runs no program.

mod timers;

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use client::Client;
use node::clock::{Clock, time_of_day};
use node::keys::Credentials;
use node::logic::network::{Identity, NetworkEffect, NetworkEvent, Peer};
use node::logic::refusal::Refusal;
use node::logic::updates::Publications;
use node::network::Network;
use node::network::group::NetworkGroup;
use node::pubsub::Publisher;
use proto::description::Runtime as RuntimeKind;
use proto::ids::{ClusterId, Incarnation, MachineId, NodeId, TaskIndex};
use proto::status::{Cause, ErrorCode, Role, TaskState};
use proto::time::{Duration, Instant};
use serde_json::json;

use self::timers::Timers;
pub use self::timers::{LONG_FACTOR, LONG_FROM};
use crate::logic::job::JobSpec;
use crate::logic::{Effect, Event, TaskEnd, Worker, WorkerParams};
use crate::runtime::{Cancel, Ending, Task, internal_runtime};

const INCARNATION: Incarnation = Incarnation(1);

/// The longest wait, after which finished merges are noticed.
const LONGEST_WAIT: Duration = Duration::from_millis(50);

/// The stand-ins of one process.
pub struct StandIns {
    clock: Clock,
    /// The time of day at which the clock read zero.
    epoch: Duration,
    masters: Vec<String>,
    /// The folder for the files of merges.
    folder: PathBuf,
    group: NetworkGroup,
    all: Vec<StandIn>,
    /// The next deadline of each stand-in.
    due: BTreeSet<(Instant, usize)>,
    /// The ends of the masters' internal tasks, each with the number of its stand-in.
    finish: Sender<(usize, TaskEnd)>,
    finished: Receiver<(usize, TaskEnd)>,
    /// The longest delay of a deadline since it was last taken.
    lag: Duration,
    /// The number of stand-ins that have reached a master.
    joined_count: usize,
}

struct StandIn {
    node: NodeId,
    logic: Worker,
    network: Network,
    publisher: Publisher,
    timers: Timers,
    due: Instant,
}

impl StandIns {
    /// Creates an empty set for a cluster.
    pub fn new(masters: Vec<String>, folder: PathBuf) -> io::Result<StandIns> {
        let (finish, finished) = channel();
        Ok(StandIns {
            clock: Clock::start(),
            epoch: time_of_day(),
            masters,
            folder,
            group: NetworkGroup::new()?,
            all: Vec::new(),
            due: BTreeSet::new(),
            finish,
            finished,
            lag: Duration::ZERO,
            joined_count: 0,
        })
    }

    /// Starts a stand-in that has a machine of its own.
    pub fn add(
        &mut self,
        node: NodeId,
        credentials: Option<Credentials>,
        slot_count: u32,
    ) -> io::Result<()> {
        let cluster = ClusterId(0);
        let role = Role::Worker;
        let incarnation = INCARNATION;
        let version = env!("CARGO_PKG_VERSION").to_owned();
        let identity =
            Identity { node, role, cluster, incarnation, version, address: String::new() };
        let network = Network::client(identity, self.clock).map_err(io::Error::other)?;
        let network =
            self.group.add(network.with_credentials(credentials)).map_err(io::Error::other)?;
        let setting = WorkerParams {
            node,
            incarnation,
            cluster,
            masters: self.masters.clone(),
            address: network.address().to_owned(),
            telemetry_address: String::new(),
            zone: String::new(),
            machine: MachineId(node.0),
            slot_count,
            cpu_milli: u64::from(slot_count) * 1_000,
            memory_bytes: 1 << 30,
            offer: Default::default(),
            tenure: Default::default(),
            is_for_upkeep: false,
            // It starts no process.
            can_separate_people: true,
        };
        let mut publisher = Publisher::without_socket(Publications::new(node, role, incarnation));
        // The filler gives it the length of a real worker's.
        let status =
            json!({ "slots": slot_count, "free_slots": slot_count, "filler": " ".repeat(350) })
                .to_string();
        publisher.status(status.as_bytes());
        let logic = Worker::new(setting, node::random::generator()?);
        let due = self.clock.now();
        self.due.insert((due, self.all.len()));
        self.all.push(StandIn { node, logic, network, publisher, timers: Timers::default(), due });
        self.serve(self.all.len() - 1, Some(Event::Published(status)));
        Ok(())
    }

    /// Returns the number of stand-ins that have not reached a master yet.
    #[must_use]
    pub fn joining_count(&self) -> usize {
        self.all.len() - self.joined_count
    }

    /// Serves all stand-ins for this long. Returns the longest time by which one was served late.
    pub fn run_for(&mut self, span: Duration) -> io::Result<Duration> {
        let until = self.clock.now() + span;
        while self.clock.now() < until {
            let first = self.due.first().map_or(until, |(due, _)| until.min(*due));
            let mut ready = self.group.wait(first.since(self.clock.now()).min(LONGEST_WAIT))?;
            ready.extend(self.due.range(..(self.clock.now(), usize::MAX)).map(|(_, at)| at));
            for at in BTreeSet::from_iter(ready) {
                self.serve(at, None);
            }
            while let Ok((at, end)) = self.finished.try_recv() {
                self.serve(at, Some(Event::Ended { ends: vec![end], given_up: Vec::new() }));
            }
        }
        Ok(std::mem::take(&mut self.lag))
    }

    /// Does one turn of a worker's event loop, without waiting.
    fn serve(&mut self, at: usize, event: Option<Event<'_>>) {
        let StandIn { logic, network, publisher, timers, due, .. } = &mut self.all[at];
        let now = self.clock.now();
        let mut effects = Vec::new();
        self.lag = self.lag.max(now.since(*due));
        self.due.remove(&(*due, at));
        network.poll(Some(now), &mut |event| match publisher.answer(&event) {
            Some(answer) => effects.push(Effect::Network(answer)),
            None => match refusal(&event) {
                Some(refusal) => effects.push(Effect::Network(refusal)),
                None => logic.handle(now, Event::Network(event), &mut effects),
            },
        });
        for event in timers.take_events(now, self.epoch).into_iter().chain(event) {
            logic.handle(now, event, &mut effects);
        }
        if logic.next_deadline(now).is_some_and(|due| due <= now) {
            logic.handle(now, Event::Tick, &mut effects);
        }
        effects.into_iter().for_each(|effect| self.perform(now, at, effect));
        let StandIn { logic, network, timers, due, .. } = &mut self.all[at];
        network.flush();
        let deadlines = [logic.next_deadline(now), network.next_deadline(), timers.next_deadline()];
        *due = deadlines
            .into_iter()
            .flatten()
            .min()
            .unwrap_or(Instant(u64::MAX))
            .max(self.clock.now());
        self.due.insert((*due, at));
    }

    fn perform(&mut self, now: Instant, at: usize, effect: Effect) {
        let StandIn { network, timers, .. } = &mut self.all[at];
        match effect {
            Effect::ReleaseOutputs | Effect::SetTimeLimit { .. } => {}
            Effect::Network(effect) => network.perform(effect),
            Effect::Start { slot, spec, tasks, attempt, .. } => match spec.description.runtime {
                RuntimeKind::Noop(noop) => timers.start(now, slot, (&spec, noop), tasks),
                _ => self.start_thread(at, slot, spec, tasks, attempt),
            },
            Effect::Cancel { slot } | Effect::Requeue { slot } => timers.cancel(slot),
            Effect::Join { cluster } => {
                network.set_cluster(cluster);
                self.joined_count += 1;
            }
            Effect::StartAgain => tracing::warn!("the masters were restored"),
            Effect::Warn(text) => tracing::warn!("{text}"),
        }
    }

    /// Runs the masters' internal tasks. Any other task fails.
    fn start_thread(
        &self,
        at: usize,
        slot: u32,
        spec: Arc<JobSpec>,
        tasks: std::ops::Range<u64>,
        attempt: u64,
    ) {
        let node = self.all[at].node;
        let credentials = self.all[at].network.credentials().cloned();
        let masters = self.masters.clone();
        let folder = self.folder.clone();
        let finished = self.finish.clone();
        let clock = self.clock;
        let epoch = self.epoch;
        std::thread::spawn(move || {
            let client =
                Client::connect_as(masters, credentials, MachineId(node.0)).ok().map(Arc::new);
            let kind = &spec.description.runtime;
            let mut runtime =
                client.and_then(|it| internal_runtime(kind, it, (node, INCARNATION), folder));
            for index in tasks.map(TaskIndex) {
                let task = Task {
                    spec: &spec,
                    index,
                    attempt,
                    memory_bytes: spec.description.memory_bytes,
                    may_overlap: false,
                    devices: &[],
                    slot: 0,
                    started: clock.now(),
                };
                let ending = match &mut runtime {
                    Some(runtime) => runtime.execute(&task, &Cancel::new(std::thread::current())),
                    None => Ending::of(TaskState::Failed, 1, Cause::NotStarted),
                };
                let end = ending.at(
                    slot,
                    index,
                    epoch.0 + task.started.0,
                    clock.now().since(task.started),
                );
                // The process is ending if nobody receives.
                let _ = finished.send((at, end));
            }
        });
    }
}

/// Refuses the requests of clients, such as the checks of `remuda doctor`.
fn refusal(event: &NetworkEvent<'_>) -> Option<NetworkEffect> {
    let NetworkEvent::Record { sender, record } = event else { return None };
    let Peer::Inbound(_) = sender.peer else { return None };
    let refusal = Refusal::new(ErrorCode::UnknownType, record.message_type(), "this is a stand-in");
    Some(NetworkEffect::Send { to: sender.peer, record: refusal.to_record(record.request_id()) })
}
