//! A small simulator for registers alone.
//!
//! Each client runs the production coordinator against minimal replicas. The network delays,
//! reorders and drops records, nodes crash, links are cut, and clients die in the middle of a
//! write.
//!
//! The simulator is small so that many seeds with dense histories are cheap. Bugs are injected
//! where records leave and reach a client, so the coordinator is unchanged. The ring never changes
//! here; see `world` for the simulation of ring changes.

mod caller;
mod model;
mod replica;

use std::collections::{BTreeMap, BTreeSet};

use client::logic::registers::AskKey;
use client::logic::rings::RingAnswer;
use fastrand::Rng;
use proto::ids::NodeId;
use proto::time::{Duration, Instant};

use self::caller::{ClientProcess, Outcome, PendingOperation};
pub use self::model::RegisterBug;
use self::model::{NODES, ring};
use self::replica::{Replica, Written};
use crate::linear::{Action, Operation};
use crate::random::chance;

const CLIENTS: usize = 5;

const REGISTERS: u64 = 2;

/// The result of a run.
#[derive(Debug)]
pub struct Run {
    /// The operations as the clients saw them.
    pub history: Vec<Operation>,
    /// The number of replica crashes.
    pub crashes: u64,
    /// The number of lost records.
    pub lost: u64,
    /// The number of clients that died in the middle of an operation.
    pub deaths: u64,
}

#[derive(Debug)]
enum ScheduledEvent {
    Request { client: usize, life: u64, to: NodeId, key: AskKey, record: Vec<u8> },
    Answer { client: usize, life: u64, from: NodeId, key: AskKey, record: Vec<u8> },
    Synced { node: NodeId, life: u64, written: Written, answer: Box<ScheduledEvent> },
    Tick { client: usize },
    Wish { client: usize, life: u64 },
    Trouble,
    Starts { node: NodeId },
    Heals { client: usize, node: NodeId },
}

struct World {
    now: Instant,
    rng: Rng,
    mistake: Option<RegisterBug>,
    ring: RingAnswer,
    agenda: BTreeMap<(Instant, u64), ScheduledEvent>,
    sequence: u64,
    replicas: BTreeMap<NodeId, Replica>,
    clients: Vec<ClientProcess>,
    /// The next wake-up of each client.
    wakes: [Option<Instant>; CLIENTS],
    cut: BTreeSet<(usize, NodeId)>,
    last_value: u64,
    run: Run,
}

/// Runs one seed for `span` of virtual time.
#[must_use]
pub fn run(seed: u64, mistake: Option<RegisterBug>, span: Duration) -> Run {
    let mut world = World::new(seed, mistake);
    for client in 0..CLIENTS {
        world.later(Duration::from_millis(1), ScheduledEvent::Wish { client, life: 0 });
    }
    world.later(Duration::from_millis(5), ScheduledEvent::Trouble);
    while let Some(((at, _), happens)) = world.agenda.pop_first() {
        world.now = at;
        if at > Instant(0) + span {
            break;
        }
        world.happens(happens);
    }
    for client in 0..CLIENTS {
        world.left_open(client);
    }
    world.run
}

impl World {
    fn new(seed: u64, mistake: Option<RegisterBug>) -> World {
        let ring = ring();
        let nodes = ring.ring.members().iter().map(|it| (it.node, Replica::default()));
        let client = |at| ClientProcess::new(at as u128 + 1, &ring);
        World {
            now: Instant(0),
            rng: Rng::with_seed(seed),
            mistake,
            agenda: BTreeMap::new(),
            sequence: 0,
            replicas: nodes.collect(),
            clients: (0..CLIENTS).map(client).collect(),
            wakes: [None; CLIENTS],
            cut: BTreeSet::new(),
            last_value: 0,
            run: Run { history: Vec::new(), crashes: 0, lost: 0, deaths: 0 },
            ring,
        }
    }

    fn later(&mut self, span: Duration, happens: ScheduledEvent) {
        self.sequence += 1;
        self.agenda.insert((self.now + span, self.sequence), happens);
    }

    fn micros(&mut self, range: std::ops::Range<u64>) -> Duration {
        Duration::from_micros(self.rng.u64(range))
    }

    /// Sends a record, which may be lost.
    fn send(&mut self, (client, node): (usize, NodeId), happens: ScheduledEvent) {
        if self.cut.contains(&(client, node)) || chance(&mut self.rng, 10) {
            self.run.lost += 1;
            return;
        }
        let is_slow = chance(&mut self.rng, 50);
        let delay = self.micros(if is_slow { 1_000..40_000 } else { 50..500 });
        self.later(delay, happens);
    }

    fn happens(&mut self, happens: ScheduledEvent) {
        match happens {
            ScheduledEvent::Request { client, life, to, key, record } => {
                self.requested(client, life, to, key, &record);
            }
            ScheduledEvent::Synced { node, life, written, answer } => {
                let replica = self.replicas.get_mut(&node).expect("a replica");
                if replica.life == life && replica.is_up {
                    replica.synced(written);
                    if let ScheduledEvent::Answer { client, .. } = *answer {
                        self.send((client, node), *answer);
                    }
                }
            }
            ScheduledEvent::Answer { client, life, from, key, record } => {
                let process = &mut self.clients[client];
                if process.life == life {
                    process.answered(self.now, self.mistake, from, key, &record);
                    self.settle(client);
                }
            }
            ScheduledEvent::Tick { client } => {
                self.wakes[client] = self.wakes[client].filter(|due| *due > self.now);
                self.clients[client].tick(self.now);
                self.settle(client);
            }
            ScheduledEvent::Wish { client, life } if self.clients[client].life == life => {
                self.begin(client);
            }
            ScheduledEvent::Wish { .. } => {}
            ScheduledEvent::Trouble => self.trouble(),
            ScheduledEvent::Starts { node } => {
                self.replicas.get_mut(&node).expect("a replica").start()
            }
            ScheduledEvent::Heals { client, node } => {
                self.cut.remove(&(client, node));
            }
        }
    }

    fn requested(&mut self, client: usize, life: u64, to: NodeId, key: AskKey, record: &[u8]) {
        let replica = self.replicas.get_mut(&to).expect("a replica");
        if !replica.is_up {
            self.run.lost += 1;
            return;
        }
        let (answer, written) = replica.handle(record);
        let its_life = replica.life;
        let answer = ScheduledEvent::Answer { client, life, from: to, key, record: answer };
        match written {
            None => self.send((client, to), answer),
            Some(written) => {
                let sync = self.micros(100..3_000);
                let answer = Box::new(answer);
                self.later(
                    sync,
                    ScheduledEvent::Synced { node: to, life: its_life, written, answer },
                );
            }
        }
    }

    fn begin(&mut self, client: usize) {
        let register = self.rng.u64(0..REGISTERS);
        let action = if self.rng.bool() {
            self.last_value += 1;
            Action::Write(self.last_value)
        } else {
            Action::Read(None)
        };
        self.clients[client]
            .begin(self.now, PendingOperation { register, action, begin: self.now });
        self.settle(client);
    }

    /// Sends a client's pending requests and records its finished operation.
    fn settle(&mut self, client: usize) {
        while let Some(ask) = self.clients[client].next_ask(self.now, self.mistake) {
            let life = self.clients[client].life;
            let to = ask.to;
            let key = ask.key;
            let record = ask.record;
            self.send((client, to), ScheduledEvent::Request { client, life, to, key, record });
        }
        if let Some((wish, ended)) = self.clients[client].take_ended() {
            self.note(client, wish, ended);
            let pause = self.micros(0..3_000);
            let life = self.clients[client].life;
            self.later(pause, ScheduledEvent::Wish { client, life });
        }
        if let Some(due) = self.clients[client].next_deadline()
            && self.wakes[client].is_none_or(|wake| due < wake)
        {
            self.wakes[client] = Some(due);
            self.later(due.since(self.now), ScheduledEvent::Tick { client });
        }
    }

    fn note(&mut self, client: usize, wish: PendingOperation, ended: Outcome) {
        let register = wish.register;
        let begin = wish.begin.0;
        let (action, end) = match (wish.action, ended) {
            (Action::Write(value), Outcome::Done(_)) => (Action::Write(value), Some(self.now.0)),
            (Action::Write(value), Outcome::Unknown) => (Action::Write(value), None),
            (Action::Read(_), Outcome::Done(found)) => (Action::Read(found), Some(self.now.0)),
            // A write that definitely failed is left out, so reading its value is a violation.
            _ => return,
        };
        self.run.history.push(Operation { client, register, action, begin, end });
    }

    /// Records a client's unfinished write when the client dies or the run ends.
    fn left_open(&mut self, client: usize) {
        if let Some(PendingOperation { register, action: action @ Action::Write(_), begin }) =
            self.clients[client].wish
        {
            let begin = begin.0;
            self.run.history.push(Operation { client, register, action, begin, end: None });
        }
    }

    fn trouble(&mut self) {
        let node = NodeId(self.rng.u128(1..=NODES));
        let client = self.rng.usize(0..CLIENTS);
        match self.rng.u8(0..8) {
            0 | 1 if self.replicas.values().filter(|it| !it.is_up).count() < 2 => {
                let replica = self.replicas.get_mut(&node).expect("a replica");
                if replica.is_up {
                    replica.crash();
                    self.run.crashes += 1;
                    let down = self.micros(1_000..100_000);
                    self.later(down, ScheduledEvent::Starts { node });
                }
            }
            2 => {
                self.left_open(client);
                self.run.deaths += u64::from(self.clients[client].wish.is_some());
                let writer = self.rng.u128(1 << 64..);
                let life = self.clients[client].life + 1;
                self.clients[client] = ClientProcess::new(writer, &self.ring);
                self.clients[client].life = life;
                self.later(Duration::from_millis(1), ScheduledEvent::Wish { client, life });
            }
            3..=6 => {
                // Cut the client off from two replicas, as a partition would.
                for node in self.rng.choose_multiple(self.ring.addresses.clone().into_keys(), 2) {
                    self.cut.insert((client, node));
                    let span = self.micros(5_000..200_000);
                    self.later(span, ScheduledEvent::Heals { client, node });
                }
            }
            _ => {}
        }
        let pause = self.micros(1_000..30_000);
        self.later(pause, ScheduledEvent::Trouble);
    }
}
