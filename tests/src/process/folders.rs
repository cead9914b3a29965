//! A client that changes a named folder again and again, passes a result from job to job,
//! saves checkpoints, and asks for garbage collection.

use client::logic::client::Client;
use fastrand::Rng;
use proto::ids::{JobId, TaskIndex};
use proto::messages::keyspace::{KeyTransaction, KeyWrite};
use proto::messages::node::RingChange;
use proto::name::Pointer;
use proto::record::encode;
use proto::status::RingAction;
use proto::time::{Duration, Instant};
use proto::wire::bytes_of;

use super::Edge;
use super::events::{Event, Queue, Request};
use super::heirloom::Heirloom;
use super::id::node_id;
use super::jobs::{LINKS, deliver_to_client, edge_of};
use super::long_task::LongTask;
use super::planner::Planner;
use super::script::{Driver, Script, Steps, Stop};
use super::spec::{Start, masters};
use super::stored_folder::store_folder;
use super::tier::Tier;
use crate::random::interval;

/// The mean pause between two actions.
const PAUSE: Duration = Duration::from_secs(3);

/// The files that every version of the folder has.
const LASTING_FILES: u64 = 3;

#[derive(Clone, Copy, Debug)]
enum Action {
    /// Names a folder whose changing file has this content.
    Change(u64),
    Sweep,
    /// Takes the next step with the result, for a new job with this UUID.
    PassOn(JobId),
    /// Runs an attempt of the task with checkpoints.
    Attempt(u8),
    /// Makes a round of the planner.
    Round(u8),
}

pub(crate) struct FolderClient {
    edge: Edge,
    logic: Client,
    rng: Rng,
    script: Script,
    /// The start of the next action, or `None` at the end of the run.
    due: Option<Instant>,
    action: Action,
    has_name: bool,
    heirloom: Heirloom,
    /// If one of these is set, it takes the turns of the heirloom.
    long_task: Option<LongTask>,
    planner: Option<Planner>,
    now: Instant,
}

impl FolderClient {
    pub(crate) fn start(
        has_checkpoints: bool,
        has_planner: bool,
        start: &Start<'_>,
    ) -> FolderClient {
        let mut rng = Rng::with_seed(start.seed);
        FolderClient {
            edge: edge_of(node_id(b'n', 0, start.life << 16), 1, start.limits),
            logic: Client::new(LINKS, masters(start.member_count), rng.fork()),
            script: Script::default(),
            due: Some(start.now + PAUSE),
            action: Action::Change(rng.u64(LASTING_FILES..)),
            heirloom: Heirloom::new(start.planted),
            long_task: has_checkpoints.then(|| LongTask::new(start.planted)),
            planner: has_planner.then(|| Planner::new(start.planted)),
            has_name: false,
            now: start.now,
            rng,
        }
    }
}

fn change(steps: &mut Steps<'_>, version: u64, requests: &mut Vec<Request>) -> Result<(), Stop> {
    let stored_round = steps.sweep_round()?;
    let names = Vec::from_iter((0..LASTING_FILES).chain([version]).map(|it| format!("file {it}")));
    let (file, length) = store_folder(steps, &names, |_| false, requests)?;
    let pointer = Pointer { is_tree: true, file, length };
    let key = proto::name::key("folder").expect("a name");
    let value = pointer.encode();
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
        let logic = &mut self.logic;
        let effects = &mut Vec::new();
        deliver_to_client(&mut self.edge, logic, now, &event, effects);
        self.due.take_if(|_| matches!(event, Event::Finish));
        loop {
            if self.due.is_some_and(|due| now >= due) {
                let result =
                    self.script.run(Driver { now, logic, effects }, |steps| match self.action {
                        Action::Change(version) => change(steps, version, requests),
                        Action::Sweep => sweep(steps),
                        Action::Attempt(choice) => self
                            .long_task
                            .as_mut()
                            .map_or(Ok(()), |it| it.attempt(steps, choice, requests)),
                        Action::Round(choice) => self
                            .planner
                            .as_mut()
                            .map_or(Ok(()), |it| it.round(steps, choice, requests)),
                        Action::PassOn(job) => self.heirloom.pass_on(steps, job, requests),
                    });
                if result != Err(Stop::Waits) {
                    self.has_name |= result.is_ok();
                    self.action = match self.rng.u8(..6) {
                        1 | 2 if self.has_name && self.long_task.is_some() => {
                            Action::Attempt(self.rng.u8(..))
                        }
                        1 | 3 if self.has_name && self.planner.is_some() => {
                            Action::Round(self.rng.u8(..))
                        }
                        1 | 2 if self.has_name => Action::PassOn(JobId(self.rng.u128(1..))),
                        3.. if self.has_name => Action::Sweep,
                        _ => Action::Change(self.rng.u64(LASTING_FILES..)),
                    };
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
        let own = if self.script.is_waiting() { None } else { self.due };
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
        format!("{:?}", self.action)
    }

    fn explain(&self, _job: JobId, _task: TaskIndex) -> String {
        self.describe()
    }
}
