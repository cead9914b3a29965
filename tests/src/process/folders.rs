//! A client that changes a named folder again and again, and asks for garbage collection.

use client::logic::client::Client;
use fastrand::Rng;
use proto::ids::{BlockId, JobId, TaskIndex};
use proto::messages::keyspace::{KeyTransaction, KeyWrite};
use proto::messages::node::{RingChange, RingQuery};
use proto::name::Pointer;
use proto::record::{Record, encode};
use proto::status::RingAction;
use proto::time::{Duration, Instant};
use proto::tree::{Entry, Folder, Node};
use proto::wire::bytes_of;

use super::Edge;
use super::events::{Event, Observation, Queue, Request};
use super::id::node_id;
use super::jobs::{LINKS, deliver_to_client, edge_of};
use super::script::{Driver, Script, Steps, Stop};
use super::spec::{Start, masters};
use super::tier::Tier;
use crate::random::interval;

/// The mean pause between two actions.
const PAUSE: Duration = Duration::from_secs(3);

/// The files that every version of the folder has.
const LASTING_FILES: u64 = 3;

pub(crate) struct FolderClient {
    edge: Edge,
    logic: Client,
    rng: Rng,
    script: Script,
    /// The start of the next action, or `None` at the end of the run.
    due: Option<Instant>,
    /// The content of the changing file, or `None` if the action is a sweep.
    version: Option<u64>,
    has_name: bool,
    now: Instant,
}

impl FolderClient {
    pub(crate) fn start(start: &Start<'_>) -> FolderClient {
        let mut rng = Rng::with_seed(start.seed);
        FolderClient {
            edge: edge_of(node_id(b'n', 0, start.life << 16), 1, start.limits),
            logic: Client::new(LINKS, masters(start.member_count), rng.fork()),
            script: Script::default(),
            due: Some(start.now + PAUSE),
            version: Some(rng.u64(LASTING_FILES..)),
            has_name: false,
            now: start.now,
            rng,
        }
    }
}

fn change(steps: &mut Steps<'_>, version: u64, requests: &mut Vec<Request>) -> Result<(), Stop> {
    let ring = steps.ask(encode(&RingQuery::default(), &[]))?;
    let stored_round = Record::first(&ring).expect("a reply").number("sweep_round");
    let (mut entries, mut blocks) = (Vec::new(), Vec::new());
    for name in (0..LASTING_FILES).chain([version]).map(|it| format!("file {it}").into_bytes()) {
        let (file, length) = (steps.put(&name)?, name.len() as u64);
        blocks.push(BlockId(file.0));
        entries.push(Entry {
            name,
            mode: 0o644,
            modified: None,
            node: Node::File { file, length },
        });
    }
    let tree = Folder::new(entries).and_then(|it| it.encode()).expect("a folder").root;
    blocks.push(BlockId(steps.put(&tree.bytes)?.0));
    requests.push(Request::Note(Observation::Folder { tree: tree.file, blocks }));
    let pointer = Pointer { is_tree: true, file: tree.file, length: tree.bytes.len() as u64 };
    let (key, value) = (proto::name::key("folder").expect("a name"), pointer.encode());
    let write =
        KeyWrite { key_length: key.len() as u64, value_length: value.len() as u64, is_delete: 0 };
    let transaction = KeyTransaction { stored_round, ..KeyTransaction::default() };
    steps.ask(encode(&transaction, &[&[], bytes_of(&[write]), &[key, value].concat()])).map(drop)
}

fn sweep(steps: &mut Steps<'_>) -> Result<(), Stop> {
    let order = RingChange { action: RingAction::Sweep.to_wire(), ..RingChange::default() };
    steps.ask(encode(&order, &[&[]])).map(drop)
}

impl Tier for FolderClient {
    fn edge(&mut self) -> &mut Edge {
        &mut self.edge
    }

    fn handle(&mut self, now: Instant, event: Event<'_>, requests: &mut Vec<Request>) {
        let (logic, effects) = (&mut self.logic, &mut Vec::new());
        deliver_to_client(&mut self.edge, logic, now, &event, effects);
        self.due.take_if(|_| matches!(event, Event::Finish));
        loop {
            if self.due.is_some_and(|due| now >= due) {
                let result =
                    self.script.run(Driver { now, logic, effects }, |steps| match self.version {
                        Some(version) => change(steps, version, requests),
                        None => sweep(steps),
                    });
                if result != Err(Stop::Waits) {
                    self.has_name |= result.is_ok();
                    let changes = !self.has_name || self.rng.u8(..4) == 0;
                    self.version = changes.then(|| self.rng.u64(LASTING_FILES..));
                    self.due = Some(now + interval(&mut self.rng, PAUSE));
                    self.script = Script::default();
                }
            }
            let Some(done) = logic.next_done(now, effects) else { break };
            self.script.take(Driver { now, logic, effects }, &done);
        }
        effects.drain(..).for_each(|effect| self.edge.perform(now, effect, requests));
        self.now = now;
    }

    fn next_deadline(&self) -> Option<Instant> {
        let own = self.due.filter(|_| !self.script.is_waiting());
        [own, self.logic.next_deadline(self.now), self.edge.next_deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    fn check_invariants(&self) {
        self.logic.check_invariants();
    }

    fn queues(&self, each: &mut dyn FnMut(Queue)) {
        self.edge.queues(each);
    }

    fn describe(&self) -> String {
        format!("version {:?}", self.version)
    }

    fn explain(&self, _job: JobId, _task: TaskIndex) -> String {
        self.describe()
    }
}
