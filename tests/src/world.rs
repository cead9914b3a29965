//! One simulated cluster on one thread: the event queue, the machines and the network.
//!
//! The world does the I/O for each process: it delivers frames, runs disk jobs after a delay and
//! wakes the process at its deadline. The production logic alone decides the order of persisting,
//! sending and applying.
//!
//! A run has two phases. In the first, faults occur and no guarantee may be broken. In the second,
//! all faults end, except that a minority may stay down, and all requested work must finish. See
//! `fault_injection.rs` for fault injection, and `seen.rs` for the checkers' and scenarios'
//! observations.

mod disks;
mod fault_injection;
mod folders;
mod load;
mod outages;
mod ring;
mod seen;

use std::collections::{BTreeMap, BTreeSet};

use fake_disk::FakeDisk;
use fastrand::Rng;
use master::logic::replicated::cluster::Cluster;
use node::logic::pace::IN_PLACE_WAIT;
use node::logic::sessions::Route;
use proto::ids::{Epoch, LogIndex, NodeId, RingVersion};
use proto::record::Records;
use proto::time::{Duration, Instant};

use crate::access::REVOKED_PLACE;
use crate::checkers::attempts::Attempts;
use crate::checkers::blocks::{Blocks, DiskId};
use crate::checkers::dispatches::DispatchChecker;
use crate::checkers::events::Events;
use crate::checkers::history::History;
use crate::checkers::jobs::Jobs;
use crate::checkers::leaders::Leaders;
use crate::checkers::locks::LockHolders;
use crate::checkers::names::Names;
use crate::checkers::order::Order;
use crate::checkers::preemption::Preemption;
use crate::checkers::revocations::Revocation;
use crate::checkers::transfers::Transfers;
use crate::checkers::{Violation, check};
use crate::complaints;
use crate::delivery::{Delivery, FaultEnd};
use crate::event_queue::EventQueue;
use crate::faults::{Fault, Swarm};
use crate::inboxes::Load;
use crate::injected_bugs::InjectedBug;
use crate::machine::Machine;
use crate::network::{Arrival, Network, NotSent, SocketWritable, Source};
use crate::pipeline::Loss;
use crate::process::{Event, Process, ProcessId, ProcessSpec, Queue, Request, name_of};
use crate::random::{Stream, stream};
use crate::report::{Counter, Outcome, Report};
use crate::story::{Notes, ScenarioHandler};
use crate::trace::{Print, Trace, digest};

/// The length of the phase with faults.
pub(crate) const FAULT_PHASE: Duration = Duration::from_secs(60);

/// How long the cluster may make no progress after the faults end. This is longer than a client
/// tries to read data that is permanently lost.
const QUIET: Duration = Duration::from_secs(75);

/// How long the cluster may take to finish after the faults end, even with steady progress.
const TIMEOUT: Duration = Duration::from_secs(900);

/// The time allowed for a membership change to reach all members before a disk may be lost.
const SETTLING: Duration = Duration::from_secs(3);

/// The interval between checks whether all work is done.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The number of wake-ups of one process at one instant that counts as a livelock.
const WAKES_AT_ONCE: u32 = 1_000;

/// The progress since the faults ended. Repeated work does not count.
#[derive(Clone, Copy, Debug, Default)]
struct Reached {
    /// The highest value so far of each of these counts:
    /// - answered requests of the bank
    /// - recorded outcomes
    /// - stored files, results read back and moved blocks
    /// - processes with nothing left to do
    most: [u64; 4],
    /// The last time that one of the counts grew.
    at: Instant,
}

impl Reached {
    fn look(&mut self, now: Instant, counts: [u64; 4]) {
        for (most, count) in self.most.iter_mut().zip(counts) {
            if count > *most {
                (*most, self.at) = (count, now);
            }
        }
    }
}

/// A simulated cluster.
pub(crate) struct World {
    agenda: EventQueue<Delivery>,
    network: Network,
    machines: Vec<Machine>,
    members: Vec<ProcessId>,
    /// The processes whose guarantees depend on their disks: members and storage nodes.
    disks: Vec<ProcessId>,
    /// All other processes.
    others: Vec<ProcessId>,
    balancers: Vec<ProcessId>,
    workers: Vec<ProcessId>,
    storage: Vec<ProcessId>,
    /// The only storage node whose disk may get lost or rot, so that a second replica is always
    /// good.
    weak: Option<ProcessId>,
    clients: Vec<ProcessId>,
    swarm: Swarm,
    disk_rng: Rng,
    faults_rng: Rng,
    process_rng: Rng,
    is_healed: bool,
    /// The time at which the faults ended.
    healed_at: Instant,
    is_done: bool,
    /// The progress since the faults ended.
    reached: Reached,
    /// True once the cluster has been bootstrapped, which must happen only once.
    is_founded: bool,
    pauses: u64,
    history: History,
    leaders: Leaders,
    transfers: Transfers,
    /// The checker of jobs, or `None` for the bank.
    jobs: Option<Jobs>,
    blocks: Blocks,
    names: Names,
    dispatches: DispatchChecker,
    order: Order,
    preemption: Preemption,
    attempts: Attempts,
    lock_holders: LockHolders,
    revocation: Revocation,
    events: Events,
    /// The worker whose key is revoked, until its end is scheduled.
    revoked_worker: Option<ProcessId>,
    /// The newest primary of each group, and its epoch.
    primaries: BTreeMap<u64, (Epoch, NodeId)>,
    /// The balancers of each group, as of the newest state that a master showed.
    groups: BTreeMap<u64, Vec<ProcessId>>,
    /// The applied index of that state.
    newest: LogIndex,
    /// The newest and oldest ring versions in that state.
    rings: (RingVersion, RingVersion),
    /// The nodes that were out of the ring as unresponsive in that state.
    silent: BTreeSet<NodeId>,
    /// The time of the last full invariant check of a master's state.
    looked_at: Instant,
    load: Option<Load>,
    loss: Option<Loss>,
    planted: Option<InjectedBug>,
    plot: Option<ScenarioHandler>,
    /// The observations of the scenario.
    notes: Notes,
    report: Report,
    trace: Trace,
    /// A record of each type and order of magnitude, if they are wanted.
    samples: Option<BTreeMap<(u8, u32), Vec<u8>>>,
    requests: Vec<Request>,
}

impl World {
    /// Creates the bank and the faults for a seed.
    pub(crate) fn of_seed(seed: u64, print: Print) -> World {
        let mut faults_rng = stream(seed, Stream::Faults);
        let swarm = Swarm::draw(&mut faults_rng);
        let mut world = World::with(seed, swarm, print);
        world.faults_rng = faults_rng;
        world.agenda.after(Duration::from_secs(1), Delivery::Trouble);
        world
    }

    /// Creates the cluster of all tiers and the faults for a seed.
    pub(crate) fn pipeline_of_seed(seed: u64, print: Print) -> World {
        let mut faults_rng = stream(seed, Stream::Faults);
        let swarm = Swarm::draw_pipeline(&mut faults_rng);
        let specs = crate::pipeline::cluster(&mut stream(seed, Stream::Workload));
        let mut world = World::of(seed, swarm, print, specs);
        world.faults_rng = faults_rng;
        world.agenda.after(Duration::from_secs(1), Delivery::Trouble);
        world
    }

    /// Creates the bank for a seed with the given options. Add faults with [`World::enter`].
    pub(crate) fn with(seed: u64, swarm: Swarm, print: Print) -> World {
        let specs = crate::workload::cluster(&mut stream(seed, Stream::Workload));
        World::of(seed, swarm, print, specs)
    }

    /// Creates a cluster of these processes.
    pub(crate) fn of(seed: u64, swarm: Swarm, print: Print, specs: Vec<ProcessSpec>) -> World {
        let is_bank = specs.iter().any(|it| matches!(it, ProcessSpec::Member { .. }));
        let mut world = World {
            agenda: EventQueue::new(),
            network: Network::new(stream(seed, Stream::Network), swarm.weather),
            machines: Vec::new(),
            members: Vec::new(),
            disks: Vec::new(),
            others: Vec::new(),
            balancers: Vec::new(),
            workers: Vec::new(),
            storage: Vec::new(),
            weak: None,
            clients: Vec::new(),
            swarm,
            disk_rng: stream(seed, Stream::Disk),
            faults_rng: stream(seed, Stream::Faults),
            process_rng: stream(seed, Stream::Process),
            is_healed: false,
            healed_at: Instant(0),
            is_done: false,
            reached: Reached::default(),
            is_founded: false,
            pauses: 0,
            history: History::default(),
            leaders: Leaders::default(),
            transfers: Transfers::default(),
            jobs: (!is_bank).then(Jobs::default),
            blocks: Blocks::default(),
            names: Names::default(),
            dispatches: DispatchChecker::default(),
            order: Order::default(),
            preemption: Preemption::default(),
            attempts: Attempts::default(),
            lock_holders: LockHolders::default(),
            revocation: Revocation::default(),
            events: Events::default(),
            revoked_worker: None,
            primaries: BTreeMap::new(),
            groups: BTreeMap::new(),
            newest: LogIndex(0),
            rings: <(RingVersion, RingVersion)>::default(),
            silent: BTreeSet::new(),
            looked_at: Instant(0),
            load: None,
            loss: None,
            planted: None,
            plot: None,
            notes: Notes::default(),
            report: Report::default(),
            trace: Trace::new(print),
            samples: None,
            requests: Vec::new(),
        };
        for spec in specs {
            world.place(spec);
        }
        // With a single replica, losing the disk would lose the data.
        if world.storage.len() > 1 {
            let weak = world.faults_rng.usize(0..world.storage.len());
            world.weak = Some(world.storage[weak]);
        }
        world.agenda.after(FAULT_PHASE, Delivery::Heal);
        world
    }

    /// Ends the faults early.
    pub(crate) fn heal_at(&mut self, at: Instant) {
        self.agenda.at(at, Delivery::Heal);
    }

    /// Sets the initial value of a process's clock.
    pub(crate) fn set_clock(&mut self, process: ProcessId, origin: u64) {
        self.machines[process.0].origin = Some(origin);
    }

    fn is_closed(&self) -> bool {
        self.machines.iter().any(|it| matches!(it.spec, ProcessSpec::Person { .. }))
    }

    fn place(&mut self, spec: ProcessSpec) {
        let id = ProcessId(self.machines.len());
        match &spec {
            ProcessSpec::Member { .. } | ProcessSpec::Master { .. } => self.members.push(id),
            ProcessSpec::Client { .. }
            | ProcessSpec::FileClient { .. }
            | ProcessSpec::KeyClient { .. }
            | ProcessSpec::FolderClient { .. }
            | ProcessSpec::LockClient { .. }
            | ProcessSpec::RelayClient { .. }
            | ProcessSpec::Person { .. }
            | ProcessSpec::RingClient { .. }
            | ProcessSpec::ForeignClient { .. } => self.clients.push(id),
            ProcessSpec::Storage { .. } => self.storage.push(id),
            ProcessSpec::JobClient { jobs, .. } => {
                self.clients.push(id);
                for plan in jobs {
                    self.jobs.get_or_insert_default().planned(plan);
                    self.order.planned(plan);
                    self.preemption.planned(plan);
                }
            }
            ProcessSpec::Balancer { .. } => self.balancers.push(id),
            // The cluster must do without this one anyway.
            ProcessSpec::Worker { place: REVOKED_PLACE, .. } if self.is_closed() => {
                self.revoked_worker = Some(id)
            }
            ProcessSpec::Worker { .. } => self.workers.push(id),
        }
        if spec.has_disk() {
            self.disks.push(id)
        } else {
            self.others.push(id)
        }
        let after = match spec {
            ProcessSpec::Storage { after, .. } => after,
            _ => Duration::ZERO,
        };
        self.machines.push(Machine::new(spec));
        self.agenda.at(Instant(0) + after, Delivery::Repair(FaultEnd::Start(id)));
    }

    /// Schedules a fault.
    pub(crate) fn enter(&mut self, at: Instant, fault: Fault) {
        self.agenda.at(at, Delivery::Fault(fault));
    }

    /// Drops one record.
    pub(crate) fn lose(&mut self, loss: Loss) {
        self.loss = Some(loss);
    }

    /// Injects a bug into the processes.
    pub(crate) fn plant(&mut self, mistake: InjectedBug) {
        self.planted = Some(mistake);
        if mistake == InjectedBug::TrustedTail {
            self.members.iter().for_each(|member| self.files(*member).skip_rewrites());
        }
        if matches!(mistake, InjectedBug::LyingSync | InjectedBug::LyingLog) {
            self.members
                .iter()
                .for_each(|member| self.files(*member).set_syncs(fake_disk::Syncs::Lie));
        }
    }

    /// Returns the process with this name.
    pub(crate) fn named(&self, name: &str) -> Option<ProcessId> {
        self.machines.iter().position(|machine| machine.name == name).map(ProcessId)
    }

    /// Returns the members' processes, ordered by name.
    pub(crate) fn members(&self) -> Vec<ProcessId> {
        self.members.clone()
    }

    /// Returns the storage nodes' processes, ordered by name.
    pub(crate) fn storage(&self) -> Vec<ProcessId> {
        self.storage.clone()
    }

    /// Returns the disk of a process's machine.
    pub(crate) fn files(&self, process: ProcessId) -> &FakeDisk {
        &self.machines[process.0].files
    }

    /// Runs to the end. Also returns the scenario's observations and the final state of the master
    /// with the highest applied index.
    pub(crate) fn run_scenario(mut self) -> (Outcome, Notes, Option<Cluster>) {
        let failure = self.run_through();
        let notes = std::mem::take(&mut self.notes);
        let processes = self.machines.iter().filter_map(|machine| machine.process.as_ref());
        let clusters = processes.filter_map(Process::cluster);
        let newest = clusters.max_by_key(|cluster| cluster.applied).cloned();
        (self.outcome(failure), notes, newest)
    }

    /// Runs until all work is done or a check fails.
    pub(crate) fn run(mut self) -> Outcome {
        let (failure, complaint) = complaints::listen(|| self.run_through());
        self.outcome(failure.or(complaint))
    }

    /// Runs to the end, and returns samples of the records that were sent.
    pub(crate) fn sample_records(mut self) -> Vec<Vec<u8>> {
        self.samples = Some(BTreeMap::new());
        self.run_through();
        self.samples.unwrap_or_default().into_values().collect()
    }

    fn run_through(&mut self) -> Option<String> {
        let mut failure = None;
        while !self.is_done
            && let Some(delivery) = self.agenda.next()
        {
            if let Err(violation) = self.deliver(delivery) {
                failure = Some(format!("at {} s: {violation}", self.agenda.now()));
                break;
            }
        }
        if failure.is_none() && self.loss.is_some_and(|loss| !loss.is_over) {
            failure = Some("the record that was to be lost never came".to_owned());
        }
        failure
    }

    fn outcome(mut self, failure: Option<String>) -> Outcome {
        for machine in &mut self.machines {
            if let Some(process) = &mut machine.process {
                process.report(&mut self.report);
            }
        }
        let trace = self.trace.hash();
        let events = self.trace.events();
        Outcome { trace, events, report: self.report, failure }
    }

    fn deliver(&mut self, delivery: Delivery) -> Result<(), Violation> {
        match delivery {
            Delivery::Network(step) => {
                let brought = self.network.step(&mut self.agenda, &mut self.report, step);
                if let Some(space) = brought.space {
                    self.make_space(space);
                }
                brought.arrival.map_or(Ok(()), |arrival| self.receive(arrival))
            }
            Delivery::Serve(process) => self.serve(process),
            Delivery::Arrived(arrival) => self.arrive(arrival),
            Delivery::Space(space) => {
                self.make_space(space);
                Ok(())
            }
            Delivery::Wake { process, life } => self.wake(process, life),
            Delivery::Work { process, life } => self.work(process, life),
            Delivery::Worked { process, life, done } => self.worked(process, life, done),
            Delivery::Trouble => self.trouble(),
            Delivery::Fault(fault) => self.begin(fault),
            Delivery::Repair(repair) => self.repair(repair),
            Delivery::Heal => self.heal(),
            Delivery::Look => self.look(),
        }
    }

    /// Adds a trace line with the process's current state, followed by `text`.
    fn trace(
        &mut self,
        process: ProcessId,
        what: &'static str,
        numbers: &[u64],
        text: impl FnOnce() -> String,
    ) {
        let machine = &self.machines[process.0];
        self.trace.event(self.agenda.now(), &machine.name, what, numbers, || {
            let state = machine.process.as_ref().map(Process::describe).unwrap_or_default();
            format!("{state:<36} {}", text())
        });
    }

    fn arrive(&mut self, arrival: Arrival) -> Result<(), Violation> {
        let machine = &mut self.machines[arrival.to.0];
        if machine.process.is_none() {
            self.report.add(Counter::FramesLost, 1);
            return Ok(());
        }
        if machine.pause.is_some() {
            machine.held.push_back(Delivery::Arrived(arrival));
            return Ok(());
        }
        let Arrival { to, source, mut frame } = arrival;
        if let Some(loss) = &mut self.loss {
            frame = loss.filter(frame);
        }
        if let Some(samples) = &mut self.samples {
            for record in Records::of(&frame).flatten().filter(|it| it.length() < 8 << 10) {
                samples
                    .entry((record.message_type(), record.length().ilog2()))
                    .or_insert_with(|| record.to_vec());
            }
        }
        let frame = self.reported(to, &source, frame);
        if frame.is_empty() {
            return Ok(());
        }
        let from = match &source {
            Source::Link { link, .. } => u64::from(*link),
            Source::Inbound { routing_id } => digest(routing_id),
        };
        self.trace(to, "frame", &[from, digest(&frame)], || records_in(&source, &frame));
        self.handle(to, Event::Arrived { source, frame: &frame })
    }

    fn wake(&mut self, process: ProcessId, life: u64) -> Result<(), Violation> {
        let now = self.agenda.now();
        let machine = &mut self.machines[process.0];
        if machine.life != life || machine.alarm != Some(now) {
            return Ok(());
        }
        machine.alarm = None;
        if !machine.is_awake() {
            return Ok(());
        }
        machine.wakes = if machine.wakes.0 == now { (now, machine.wakes.1 + 1) } else { (now, 1) };
        assert!(machine.wakes.1 < WAKES_AT_ONCE, "{} wakes again and again", machine.name);
        let local = machine.clock.local(now);
        let deadline = machine.process.as_ref().and_then(Process::next_deadline);
        if deadline.is_some_and(|deadline| deadline <= local) {
            self.trace(process, "tick", &[], String::new);
            self.handle(process, Event::Tick)
        } else {
            self.set_alarm(process);
            Ok(())
        }
    }

    /// Passes an event to a running process and performs its requests.
    fn handle(&mut self, process: ProcessId, event: Event<'_>) -> Result<(), Violation> {
        let now = self.agenda.now();
        // A check visits all of a server's workers, so a large world makes it less often.
        let is_checked =
            self.trace.events().is_multiple_of(1 + self.workers.len() as u64 / 10 * 10);
        let machine = &mut self.machines[process.0];
        let local = machine.clock.local(now);
        let mut requests = std::mem::take(&mut self.requests);
        if let Some(process) = &mut machine.process {
            process.handle(local, event, &mut requests);
            is_checked.then(|| process.check_invariants());
            process.with_edges(|edge| requests.extend(edge.dismissal().map(Request::Dismissed)));
        }
        let result = self.check_queues(process).and_then(|()| self.perform(process, &mut requests));
        requests.clear();
        self.requests = requests;
        result
    }

    /// Checks that every queue of a process is within its bound (invariant 9).
    fn check_queues(&mut self, process: ProcessId) -> Result<(), Violation> {
        let Some(running) = &self.machines[process.0].process else { return Ok(()) };
        let mut worst = None;
        let report = &mut self.report;
        running.queues(&mut |queue: Queue| {
            if queue.length > 0 {
                report.fill(queue.name, queue.length, queue.bound);
            }
            if queue.length > queue.bound {
                worst = Some(queue);
            }
        });
        let name = &self.machines[process.0].name;
        check(worst.is_none(), "invariant 9: every queue is bounded", || {
            format!("{name}: {worst:?}")
        })
    }

    /// Returns the current disk of a machine.
    fn disk_of(&self, process: ProcessId) -> DiskId {
        DiskId { process: process.0, number: self.machines[process.0].lost_disks }
    }

    fn perform(
        &mut self,
        process: ProcessId,
        requests: &mut Vec<Request>,
    ) -> Result<(), Violation> {
        for request in requests.drain(..) {
            match request {
                Request::Open { link, generation, routing_id, address } => {
                    let socket = (link, generation);
                    self.network.open(&mut self.agenda, process, socket, routing_id, &address);
                }
                Request::Close { link, last_frames } => {
                    self.network.close(&mut self.agenda, process, link, last_frames);
                }
                Request::Work(job) => {
                    self.machines[process.0].disk.jobs.push(job);
                    self.schedule_disk_batch(process);
                }
                Request::Note(note) => self.observe(process, note)?,
                Request::GiveUp { reason, is_disk } => {
                    return self.gave_up(process, &reason, is_disk);
                }
                Request::Dismissed(dismissal) => return self.dismissed(process, &dismissal),
            }
        }
        self.send_frames(process);
        self.set_alarm(process);
        Ok(())
    }

    /// Moves a process's outgoing frames into its sockets until they are full.
    fn send_frames(&mut self, process: ProcessId) {
        let Some(running) = &mut self.machines[process.0].process else { return };
        let network = &mut self.network;
        let agenda = &mut self.agenda;
        let report = &mut self.report;
        running.with_edges(|edge| {
            while let Some((route, frame)) = edge.take_frame() {
                let sent = match &route {
                    Route::Link(link, generation) => {
                        network.send(agenda, process, (link.0, generation.0), frame)
                    }
                    Route::Bound(_, id) => network.answer(agenda, process, id.as_bytes(), frame),
                };
                match sent {
                    Ok(()) => {}
                    Err(NotSent::Full(frame)) => edge.put_back(&route, frame),
                    Err(NotSent::Unreachable) => {
                        report.add(Counter::FramesLost, 1);
                        edge.unreachable(&route);
                    }
                }
            }
        });
    }

    fn make_space(&mut self, space: SocketWritable) {
        let process = space.to;
        let machine = &mut self.machines[process.0];
        if machine.pause.is_some() {
            machine.held.push_back(Delivery::Space(space));
        } else if let Some(running) = &mut machine.process {
            running.with_edges(|edge| edge.unblock(&space.socket));
            self.send_frames(process);
        }
    }

    /// Schedules a wake-up for a process's deadline, unless an earlier one is scheduled.
    fn set_alarm(&mut self, process: ProcessId) {
        let machine = &mut self.machines[process.0];
        let Some(deadline) = machine.process.as_ref().and_then(Process::next_deadline) else {
            return;
        };
        let at = machine.clock.virtual_at(deadline).max(self.agenda.now());
        if machine.alarm.is_none_or(|alarm| at < alarm) {
            machine.alarm = Some(at);
            self.agenda.at(at, Delivery::Wake { process, life: machine.life });
        }
    }

    /// Returns true if every member has been a voter for a while, so that one may lose its disk.
    /// The failure model allows no second disk loss before the first is replaced.
    fn is_complete(&self) -> bool {
        let now = self.agenda.now();
        self.members.iter().all(|member| {
            let since = self.machines[member.0].votes_since;
            since.is_some_and(|since| now.since(since) > SETTLING)
        })
    }

    /// Explains from each process's view why the unfinished jobs are not final.
    fn explain(&self) -> String {
        let mut text = String::new();
        let jobs = self.jobs.as_ref().map(Jobs::unfinished).unwrap_or_default();
        for (job, task) in jobs {
            text.push_str(&format!("\njob {job}, task {task}:"));
            for machine in &self.machines {
                let process = machine.process.as_ref();
                let said = process.map_or("down".to_owned(), |it| it.explain(job, task));
                text.push_str(&format!("\n  {:<3} {said}", machine.name));
            }
        }
        text
    }

    /// Ends the run if all work is done, and fails it if that takes too long.
    fn look(&mut self) -> Result<(), Violation> {
        let alive = |process: &&ProcessId| !self.machines[process.0].is_broken;
        let wanted = (self.history.newest(), self.transfers.state());
        let mut waiting: Vec<String> = self
            .members
            .iter()
            .chain(&self.clients)
            .filter(alive)
            .map(|process| &self.machines[process.0])
            .filter(|machine| !machine.process.as_ref().is_some_and(|it| it.is_settled(wanted)))
            .map(|machine| {
                let state = machine.process.as_ref().map_or("down".to_owned(), Process::describe);
                format!("{}: {state}", machine.name)
            })
            .collect();
        if waiting.is_empty() {
            waiting.extend(self.misplaced());
        }
        if waiting.is_empty() {
            self.is_done = true;
            let took = self.agenda.now().since(self.healed_at);
            self.report.add(Counter::Recovery, took.0.div_ceil(1_000_000));
            return Ok(());
        }
        let now = self.agenda.now();
        let (sent, answered) = self.transfers.progress();
        // Moved blocks count as progress, because large ones take long if moves are throttled.
        let stored = [Counter::FilesStored, Counter::Results, Counter::BlocksDeleted];
        self.reached.look(
            now,
            [
                answered as u64,
                self.jobs.as_ref().map_or(0, Jobs::recorded),
                stored.iter().map(|&it| self.report.count(it)).sum(),
                (self.machines.len() - waiting.len()) as u64,
            ],
        );
        // Tasks in place are promised to stay with a silent worker for that long.
        let in_place_wait =
            if self.order.has_job_in_place() { IN_PLACE_WAIT } else { Duration::ZERO };
        let is_quiet = now.since(self.reached.at.max(self.healed_at)) > QUIET + in_place_wait;
        let is_late = now > self.healed_at + TIMEOUT;
        check(!is_quiet && !is_late, "everything finishes once a majority is well", || {
            format!(
                "nothing new since {} s, {sent} requests, {answered} answered, newest entry {}, \
                 not done: {}{}",
                self.reached.at,
                wanted.0,
                waiting.join("; "),
                self.explain()
            )
        })?;
        self.agenda.after(CHECK_INTERVAL, Delivery::Look);
        Ok(())
    }
}

/// Describes a frame's origin and records for the trace.
fn records_in(source: &Source, frame: &[u8]) -> String {
    let names: Vec<String> = Records::of(frame)
        .map(|record| match record {
            Ok(record) => format!("{} {}", record.layout().name, record.request_id()),
            Err(error) => error.to_string(),
        })
        .collect();
    match source {
        Source::Link { link, .. } => format!("link {link}: {}", names.join(", ")),
        Source::Inbound { routing_id } => {
            format!("from {}: {}", name_of(routing_id), names.join(", "))
        }
    }
}
