//! A simulated worker: the production logic, with slots in which noop tasks take virtual time.
//!
//! A slot executes one range at a time, task by task, and reports finished tasks as a real worker's
//! threads would. See `merging.rs` for merges.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use fastrand::Rng;
use node::logic::network::{NetworkEffect, NetworkEvent};
use proto::description::{Noop, Runtime};
use proto::ids::{JobId, MachineId, TaskIndex};
use proto::record::Records;
use proto::segment::{Output, OutputContent};
use proto::status::{Cause, OutputKind, Role, TaskState};
use proto::time::{Duration, Instant};
use worker::logic::job::JobSpec;
use worker::logic::packing::OUTPUT_BYTES;
use worker::logic::results::RESULT_BYTES;
use worker::logic::{
    AttemptId, Effect, Event as LogicEvent, STALL, TaskEnd, Tenure, Worker, WorkerParams,
};

use super::devices::Devices;
use super::events::{Event, Observation, Queue, Request};
use super::id::node_id;
use super::merging::{SimulatedMerger, is_own};
use super::pid_files::PidFiles;
use super::signals::{HANDLER_AFTER, Signals};
use super::spec::{Start, cluster_of, masters};
use super::tier::Tier;
use super::uploads::Uploads;
use super::witness::Witness;
use super::{Edge, devices};
use crate::checkers::jobs::SICK_EXIT_CODE;
use crate::checkers::sizes::{self, SIZES, WORKER_BYTES};
use crate::faults::ALLOCATED_PLACE;
use crate::injected_bugs::InjectedBug;
use crate::network::Source;
use crate::report::{Counter, Report};

/// The time that a task takes in addition to its own duration.
const OVERHEAD: Duration = Duration(1);

/// The number of ranges at which a worker stops accepting more, plus one accepted earlier.
const HELD_RANGES: usize = 20_001;

/// How long a cancelled task in place goes on.
pub(crate) const STOP_TIME: Duration = Duration::from_secs(4);

/// A range of tasks in a slot.
struct Piece {
    spec: Arc<JobSpec>,
    tasks: Range<u64>,
    attempt: u64,
    /// The start time of the first remaining task.
    began: Instant,
    is_cancelled: bool,
    /// The time at which a cancellation takes effect.
    stops_at: Instant,
    /// True if all tasks fail, regardless of the job.
    is_faulty: bool,
    /// The time at which the running task got a stop signal.
    signalled: Option<Instant>,
}

impl Piece {
    fn noop(&self) -> &Noop {
        let Runtime::Noop(noop) = &self.spec.description.runtime else {
            unreachable!("only noop jobs are submitted");
        };
        noop
    }

    /// Returns the exit code and end time of the running task.
    fn running(&self) -> (i32, Instant) {
        let outcome = self.noop().outcome(TaskIndex(self.tasks.start));
        let exit_code = if self.is_faulty { SICK_EXIT_CODE } else { outcome.exit_code };
        match self.signalled {
            Some(at) => (if at.since(self.began) < HANDLER_AFTER { -15 } else { 0 }, at),
            None => (exit_code, self.began + outcome.duration + OVERHEAD),
        }
    }

    /// Returns true if the running task lends its slot. Some tasks of a lending job do, once
    /// started.
    fn lends(&self, now: Instant) -> bool {
        let is_lender = !self.spec.description.environment.is_empty();
        is_lender && self.tasks.start.is_multiple_of(16) && now > self.began
    }

    /// Returns the running task as it is reported if the worker dies.
    fn mark(&self) -> AttemptId {
        let task = TaskIndex(self.tasks.start);
        AttemptId { job: self.spec.job, task, attempt: self.attempt }
    }

    /// Returns the outputs of the running task.
    fn outputs(&self) -> Vec<Output> {
        let printed = self.noop().printed(TaskIndex(self.tasks.start));
        if printed.is_empty() {
            return Vec::new();
        }
        let kind = OutputKind::Stdout;
        let content = OutputContent::Packed(printed);
        vec![Output { kind, name: Vec::new(), mode: 0, is_cut: false, content }]
    }
}

/// A running worker.
pub(crate) struct WorkerProcess {
    edge: Edge,
    logic: Worker,
    slots: BTreeMap<u32, Piece>,
    uploads: Uploads,
    folder: SimulatedMerger,
    /// True if every task fails on this worker.
    is_faulty: bool,
    witness: Witness,
    devices: Devices,
    /// The lent slot. At most one is lent at a time.
    lent: Option<u32>,
    marks: PidFiles,
    signals: Signals,
    planted: Option<InjectedBug>,
    now: Instant,
}

impl WorkerProcess {
    pub(crate) fn start(
        (place, slot_count, is_faulty): (usize, u32, bool),
        start: &Start<'_>,
        requests: &mut Vec<Request>,
    ) -> WorkerProcess {
        let node = node_id(b'w', place, 0);
        let incarnation = start.incarnation();
        let setting = WorkerParams {
            tenure: if place == ALLOCATED_PLACE { Tenure::Allocation } else { Tenure::Own },
            is_for_upkeep: false,
            can_separate_people: true,
            node,
            incarnation,
            cluster: cluster_of(start),
            masters: masters(start.member_count),
            address: start.address.to_owned(),
            telemetry_address: String::new(),
            zone: String::new(),
            machine: MachineId(0),
            slot_count,
            cpu_milli: u64::from(slot_count) * 1_000,
            memory_bytes: WORKER_BYTES,
            offer: devices::offer(place),
        };
        let (marks, tasks) = PidFiles::open(start.files);
        let mut process = WorkerProcess {
            edge: Edge::of_node(node, Role::Worker, start),
            logic: Worker::new(setting, Rng::with_seed(start.seed)),
            slots: BTreeMap::new(),
            uploads: Uploads::default(),
            folder: SimulatedMerger::new(place, start),
            is_faulty,
            witness: Witness::new(incarnation, start.planted),
            devices: Devices::new(start.planted),
            lent: None,
            marks,
            signals: Signals::default(),
            planted: start.planted,
            now: start.now,
        };
        requests.push(Request::Note(Observation::Count(Counter::CrashedTasks, tasks.len() as u64)));
        let mut effects = Vec::new();
        process.logic.handle(start.now, LogicEvent::Crashed { tasks }, &mut effects);
        process.perform(start.now, effects, requests);
        process.handle(start.now, Event::Tick, requests);
        process
    }

    /// Collects the tasks that have ended by `now`.
    fn ended(&mut self, now: Instant) -> Option<LogicEvent<'static>> {
        let mut ends = Vec::new();
        let mut given_up = Vec::new();
        self.slots.retain(|&slot, piece| {
            while piece.tasks.start < piece.tasks.end {
                let (exit_code, end) = piece.running();
                let is_over = end <= now;
                let has_stopped = piece.is_cancelled && piece.stops_at <= now;
                if !is_over && !has_stopped {
                    return true;
                }
                let is_short = piece.spec.description.memory_bytes == SIZES[0]
                    && sizes::is_hungry(piece.tasks.start);
                let (state, exit_code, cause, end) =
                    if is_over && is_short && piece.signalled.is_none() {
                        (TaskState::Failed, -9, Cause::MemoryLimit, end)
                    } else if is_over {
                        let state =
                            if exit_code == 0 { TaskState::Done } else { TaskState::Failed };
                        (state, exit_code, Cause::None, end)
                    } else if self.planted == Some(InjectedBug::CostlyPreemption) {
                        (TaskState::Lost, 0, Cause::CutOff, now)
                    } else {
                        (TaskState::Lost, 0, Cause::Cancelled, now)
                    };
                let task = TaskIndex(piece.tasks.start);
                let outputs = if is_over { piece.outputs() } else { Vec::new() };
                let start_unix_us = piece.began.0;
                let wall = end.since(piece.began);
                let cpu = Duration::ZERO;
                let peak_memory_bytes = 0;
                let upload = (!outputs.is_empty() && task.0 % 8 == 3)
                    .then(|| self.uploads.begin(now, piece.mark()));
                ends.push(TaskEnd {
                    slot,
                    task,
                    state,
                    exit_code,
                    cause,
                    has_notice: false,
                    start_unix_us,
                    wall,
                    cpu,
                    peak_memory_bytes,
                    outputs,
                    stored_round: u64::MAX,
                    upload,
                });
                piece.tasks.start += 1;
                (piece.began, piece.signalled) = (end, None);
                if piece.is_cancelled && piece.tasks.start < piece.tasks.end {
                    given_up.push(slot);
                    return false;
                }
            }
            false
        });
        (!ends.is_empty()).then_some(LogicEvent::Ended { ends, given_up })
    }

    /// Takes the tasks that are queued behind a slow task out of its slot.
    fn taken_back(&mut self, now: Instant) -> Option<LogicEvent<'static>> {
        self.slots.iter_mut().find_map(|(&slot, piece)| {
            let tasks = piece.tasks.start + 1..piece.tasks.end;
            let is_stalled = !piece.is_cancelled && now.since(piece.began) >= STALL;
            (is_stalled && !tasks.is_empty() && !piece.spec.runs_in_batches()).then(|| {
                piece.tasks.end = tasks.start;
                LogicEvent::TakenBack { slot, tasks }
            })
        })
    }

    fn perform(&mut self, now: Instant, effects: Vec<Effect>, requests: &mut Vec<Request>) {
        let mut early = Vec::new();
        for effect in effects {
            match effect {
                Effect::Network(effect) => {
                    if let NetworkEffect::Send { to, record } = &effect {
                        let broken = self
                            .signals
                            .sends(record)
                            .and(self.uploads.sends(now, record))
                            .err()
                            .map(Observation::Broken);
                        requests.extend(broken.map(Request::Note));
                        let logic = &mut self.logic;
                        let early = &mut early;
                        self.witness.hears_early(*to, record, |event| {
                            logic.handle(now, LogicEvent::Network(event), early);
                        });
                    }
                    self.edge.perform(now, effect, requests);
                }
                Effect::ReleaseOutputs | Effect::SetTimeLimit { .. } => {}
                Effect::Requeue { slot } => {
                    if let Some(piece) = self.slots.get_mut(&slot) {
                        piece.is_cancelled = true;
                        requests.push(Request::Note(Observation::Preempted));
                    }
                }
                Effect::Start { slot, spec, tasks, attempt, devices } => {
                    if let Err(broken) =
                        self.devices.begin(slot, devices, |it| self.slots.contains_key(&it))
                    {
                        requests.push(Request::Note(Observation::Broken(broken)));
                    }
                    // A task that has lent its slot may take its memory back at any time.
                    let others = self
                        .slots
                        .values()
                        .map(|it| &it.spec.description)
                        .filter(|it| it.environment.is_empty());
                    let sized = sizes::check_start(
                        &tasks,
                        spec.description.memory_bytes,
                        others.map(|it| it.memory_bytes).sum(),
                    );
                    if let Err(broken) = self.witness.begins(spec.job, &tasks, attempt).and(sized) {
                        requests.push(Request::Note(Observation::Broken(broken)));
                    }
                    let begins =
                        Observation::Begins { job: spec.job, tasks: tasks.clone(), attempt };
                    requests.push(Request::Note(begins));
                    let task = AttemptId { job: spec.job, task: TaskIndex(0), attempt };
                    if let Runtime::Merge { job, merge } = spec.description.runtime {
                        self.folder.begin(slot, task, (job, merge));
                        continue;
                    } else if let Runtime::LiveSet { .. } = spec.description.runtime {
                        self.folder.begin_walk(slot, task);
                        continue;
                    }
                    let is_faulty = self.is_faulty;
                    let piece = Piece {
                        spec,
                        tasks,
                        attempt,
                        began: now,
                        is_cancelled: false,
                        stops_at: now,
                        is_faulty,
                        signalled: None,
                    };
                    let before = self.slots.insert(slot, piece);
                    assert!(before.is_none(), "slot {slot} has tasks");
                }
                Effect::Cancel { slot } => {
                    self.folder.cancel(slot);
                    if let Some(piece) = self.slots.get_mut(&slot) {
                        let is_in_place = matches!(
                            piece.spec.options.start,
                            proto::description::Start::InPlace(_)
                        );
                        if is_in_place && !piece.is_cancelled && now + STOP_TIME < piece.running().1
                        {
                            piece.stops_at = now + STOP_TIME;
                            requests.push(Request::Note(Observation::Stops(piece.spec.job)));
                        }
                        piece.is_cancelled = true;
                        // The tasks of a slot run in turn, so one that has just begun loses nothing.
                        if !self.signals.has_begun && now.since(piece.began) >= STALL {
                            let killed = (piece.spec.job, piece.tasks.start, piece.attempt);
                            requests.push(Request::Note(Observation::Killed(killed)));
                        }
                    }
                }
                Effect::Join { cluster } => self.edge.set_cluster(cluster),
                Effect::StartAgain => unreachable!("no simulated cluster is restored"),
                // Warnings are only for the operator.
                Effect::Warn(_) => {}
            }
        }
        if !early.is_empty() {
            self.perform(now, early, requests);
        }
    }
}

impl Tier for WorkerProcess {
    fn edge(&mut self) -> &mut Edge {
        &mut self.edge
    }

    fn second_edge(&mut self) -> Option<&mut Edge> {
        Some(self.folder.edge())
    }

    fn handle(&mut self, now: Instant, event: Event<'_>, requests: &mut Vec<Request>) {
        self.now = now;
        let mut effects = Vec::new();
        if let Some(ended) = self.ended(now) {
            // A slot is returned before its task ends.
            if let Some(slot) = self.lent.take() {
                self.logic.handle(now, LogicEvent::Lent { slot, is_lent: false }, &mut effects);
            }
            self.logic.handle(now, ended, &mut effects);
        }
        for event in self.signals.take(now, self.planted) {
            self.logic.handle(now, event, &mut effects);
        }
        for upload in Vec::from_iter(self.logic.awaited_uploads()) {
            if let Some(ended) = self.uploads.poll(now, upload, self.planted) {
                self.logic.handle(now, ended, &mut effects);
            }
        }
        if self.lent.is_none() {
            self.lent = self.slots.iter().find(|(_, it)| it.lends(now)).map(|(slot, _)| *slot);
            if let Some(slot) = self.lent {
                self.logic.handle(now, LogicEvent::Lent { slot, is_lent: true }, &mut effects);
            }
        }
        while let Some(taken_back) = self.taken_back(now) {
            self.logic.handle(now, taken_back, &mut effects);
        }
        let is_folders = matches!(&event, Event::Arrived { source: Source::Link { link, .. }, .. } if is_own(*link));
        let (own, folders) =
            if is_folders { (&Event::Tick, &event) } else { (&event, &Event::Tick) };
        let ends = self.folder.handle(now, folders, requests);
        if !ends.is_empty() {
            let given_up = Vec::new();
            self.logic.handle(now, LogicEvent::Ended { ends, given_up }, &mut effects);
        }
        let logic = &mut self.logic;
        let witness = &mut self.witness;
        self.edge.hear(now, own, |event| {
            let NetworkEvent::Record { sender, record } = event else {
                return logic.handle(now, LogicEvent::Network(event), &mut effects);
            };
            let held = logic.held();
            let heard = witness.hears(&record, |job, tasks, of| held.holds(job, tasks, of));
            let altered = heard.as_deref().and_then(|heard| Records::of(heard).next());
            let record = altered.and_then(Result::ok).unwrap_or(record);
            let event = NetworkEvent::Record { sender, record };
            logic.handle(now, LogicEvent::Network(event), &mut effects);
        });
        match event {
            Event::Tick => logic.handle(now, LogicEvent::Tick, &mut effects),
            Event::Worked(_) => unreachable!("a worker has no disk thread"),
            Event::Arrived { .. } | Event::Finish => {}
        }
        self.perform(now, effects, requests);
        self.marks.set(self.slots.values().map(Piece::mark).chain(self.folder.marks()));
    }

    fn signal(&mut self, now: Instant) {
        let mut running: Vec<&mut Piece> =
            self.slots.values_mut().filter(|it| it.running().1 > now && !it.is_cancelled).collect();
        running.iter_mut().for_each(|piece| piece.signalled = Some(now));
        self.signals.begin(now, running.iter().map(|it| (it.spec.job, it.tasks.start, it.attempt)));
    }

    fn next_deadline(&self) -> Option<Instant> {
        let slots = self.slots.values();
        let ends = slots
            .map(|it| if it.is_cancelled { it.stops_at.max(self.now) } else { it.running().1 });
        let uploads = self.logic.awaited_uploads().map(|it| self.uploads.due(it).max(self.now));
        let own = [self.logic.next_deadline(self.now), self.edge.next_deadline(), self.signals.due];
        own.into_iter()
            .chain([self.folder.next_deadline()])
            .flatten()
            .chain(ends)
            .chain(uploads)
            .min()
    }

    fn check_invariants(&self) {
        self.logic.check_invariants();
        self.edge.check_invariants();
        self.folder.check_invariants();
    }

    fn queues(&self, each: &mut dyn FnMut(Queue)) {
        let length = self.logic.held().range_count();
        each(Queue { name: "runs that a worker holds", length, bound: HELD_RANGES });
        let length = self.logic.result_bytes();
        let bound = RESULT_BYTES + OUTPUT_BYTES;
        each(Queue { name: "bytes of a worker's results", length, bound });
        self.edge.queues(each);
        self.folder.queues(each);
    }

    fn report(&self, report: &mut Report) {
        report.add(Counter::RefusedEpochs, self.witness.over_count());
        report.add(Counter::SecondCompletions, self.witness.second_count());
    }

    fn describe(&self) -> String {
        let held = self.logic.held();
        format!("holds {} ranges, {} tasks wait", held.range_count(), held.waiting_count())
    }

    fn explain(&self, _job: JobId, _task: TaskIndex) -> String {
        let bytes = self.logic.result_bytes();
        format!("{}; {}; {bytes} bytes of results", self.describe(), self.logic.explain())
    }
}
