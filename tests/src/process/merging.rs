//! Merges segments for a simulated worker, with the production client logic in place of the client
//! library.
//!
//! A merge reads the segments that the masters list and keeps the accepted result of each task. It
//! stores these as one segment and reports that segment to the masters.
//! The merging itself is the production code in `worker/src/logic/merger.rs`.
//! The walk of garbage collection shares the client and its queue; see `walking.rs`.

use std::collections::VecDeque;
use std::io::Cursor;
use std::ops::Range;

use client::logic::answers::Answer;
use client::logic::client::{Client, Done};
use client::logic::files::{FilePlan, FilePlanner};
use client::logic::jobs::Request as Question;
use client::logic::session::{CallFailure, CallId};
use client::logic::transfer::{GetId, Output as Transferred, PutId, PutTerms};
use client::owned_output;
use fastrand::Rng;
use node::logic::network::{NetworkEffect, NetworkLimits};
use proto::ids::{FileId, Incarnation, JobId, NodeId};
use proto::segment::{AccountingEntry, Segment, TaskOutputs};
use proto::status::{Cause, ErrorCode, TaskState};
use proto::time::{Duration, Instant};
use worker::logic::merger::SegmentMerger;
use worker::logic::{AttemptId, TaskEnd};

use super::Edge;
use super::events::{Event, Observation, Queue, Request};
use super::id::node_id;
use super::jobs::{deliver_to_client, edge_of};
use super::script::{Driver, Script, Stop};
use super::spec::{Start, masters};
use super::walking::walk;
use crate::injected_bugs::InjectedBug;
use crate::report::Counter;

/// The client's links. The worker's own logic uses none of them.
const LINKS: Range<u32> = 0x1_0000..0x1_0010;

/// The timeout of one call or transfer, after which the merge fails.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns true if the link belongs to the client.
pub(super) fn is_own(link: u32) -> bool {
    LINKS.contains(&link)
}

/// The step that a merge is waiting for.
enum Step {
    /// Listing a page of the segments to merge.
    List(Option<CallId>),
    /// Reading one of the segments.
    Read(Option<GetId>, Vec<u8>),
    /// Storing the merged segment.
    Store(Option<PutId>, Vec<u8>, FilePlan),
    /// Reporting the new segment, or a merge without a result, to the masters.
    Tell(Option<CallId>, FileId, u64, i32),
    /// Walking for garbage collection, in place of a merge.
    Walk(Script, Option<InjectedBug>),
    /// Ended with this exit code.
    Ended(i32),
}

/// A merge that occupies a slot.
struct Merge {
    slot: u32,
    task: AttemptId,
    began: Instant,
    is_cancelled: bool,
    job: JobId,
    number: u64,
    /// The worker on whose behalf the merge is reported.
    worker: (NodeId, Incarnation),
    /// The position at which the listing continues.
    after: u64,
    /// The segments to merge, with the accepted tasks of each.
    listed: Vec<(FileId, Vec<Range<u64>>)>,
    read_count: usize,
    found: Option<SegmentMerger<Cursor<Vec<u8>>>>,
    step: Step,
    /// True if the masters replaced the old segments with the merged one.
    is_listed: bool,
}

/// The client and its queue of merges, which it runs one at a time.
pub(super) struct SimulatedMerger {
    edge: Edge,
    logic: Client,
    rng: Rng,
    node: NodeId,
    worker: (NodeId, Incarnation),
    place: usize,
    limits: NetworkLimits,
    /// The number of node identities that this process has used.
    nodes: u64,
    merges: VecDeque<Merge>,
    planted: Option<InjectedBug>,
    now: Instant,
}

impl SimulatedMerger {
    pub(super) fn new(place: usize, start: &Start<'_>) -> SimulatedMerger {
        let mut rng = Rng::with_seed(start.seed ^ 0xf01d);
        let node = node_id(b'd', place, start.life << 16);
        let mut logic = Client::new(LINKS, masters(start.member_count), rng.fork());
        logic.transfer_mut().set_give_up_after(TIMEOUT);
        SimulatedMerger {
            edge: edge_of(node, 1, start.limits),
            logic,
            rng,
            node,
            worker: (node_id(b'w', place, 0), start.incarnation()),
            place,
            limits: start.limits,
            nodes: 1,
            merges: VecDeque::new(),
            planted: start.planted,
            now: start.now,
        }
    }

    pub(super) fn edge(&mut self) -> &mut Edge {
        &mut self.edge
    }

    /// Queues a merge for a slot.
    pub(super) fn begin(&mut self, slot: u32, task: AttemptId, (job, number): (JobId, u64)) {
        self.merges.push_back(Merge {
            slot,
            task,
            began: self.now,
            is_cancelled: false,
            job,
            number,
            worker: self.worker,
            after: 0,
            listed: Vec::new(),
            read_count: 0,
            found: SegmentMerger::new(Cursor::default(), job).ok(),
            step: Step::List(None),
            is_listed: false,
        });
    }

    pub(super) fn begin_walk(&mut self, slot: u32, task: AttemptId) {
        self.begin(slot, task, (task.job, 0));
        self.merges.back_mut().expect("it is queued").step =
            Step::Walk(Script::default(), self.planted);
    }

    pub(super) fn cancel(&mut self, slot: u32) {
        let of_slot = self.merges.iter_mut().filter(|merge| merge.slot == slot);
        of_slot.for_each(|merge| merge.is_cancelled = true);
    }

    /// Returns the merges to report as crashed tasks if the worker dies.
    pub(super) fn marks(&self) -> impl Iterator<Item = AttemptId> {
        self.merges.iter().map(|merge| merge.task)
    }

    /// Passes an event to the client and advances the merges. Returns the merges that ended.
    pub(super) fn handle(
        &mut self,
        now: Instant,
        event: &Event<'_>,
        requests: &mut Vec<Request>,
    ) -> Vec<TaskEnd> {
        self.now = now;
        let is_due = self.next_deadline().is_some_and(|deadline| deadline <= now);
        if matches!(event, Event::Tick) && !is_due {
            return Vec::new();
        }
        let mut effects: Vec<NetworkEffect> = Vec::new();
        deliver_to_client(&mut self.edge, &mut self.logic, now, event, &mut effects);
        let mut ends = Vec::new();
        while let Some(done) = self.next_done(now, &mut effects, &mut ends, requests) {
            if let Done::Transfer(Transferred::Piece { get, content, .. }) = &done {
                let count = content.len() as u64;
                self.logic.transfer_mut().consumed(now, *get, count, &mut effects);
            }
            let Some(merge) = self.merges.front_mut() else { continue };
            if let Step::Walk(script, _) = &mut merge.step {
                script.take(Driver { now, logic: &mut self.logic, effects: &mut effects }, &done);
            }
            match done {
                Done::Call(ended) => merge.answered(ended.call, ended.result),
                Done::Transfer(output) => {
                    merge.transferred(now, &output, &mut self.logic, &mut effects);
                }
                Done::Register(_) => unreachable!("nothing of a merge is in a register"),
            }
        }
        if self.logic.wants_new_node() {
            self.nodes += 1;
            let life = self.node.0 as u32 >> 16;
            self.node = node_id(b'd', self.place, u64::from(life) << 16 | self.nodes);
            self.edge = edge_of(self.node, self.nodes, self.limits);
            effects.clear();
            self.logic.begin_as_new_node(now, self.rng.fork(), &mut effects);
        }
        for effect in effects {
            self.edge.perform(now, effect, requests);
        }
        ends
    }

    /// Returns the logic's next result. If there is none, first advances the merges.
    fn next_done(
        &mut self,
        now: Instant,
        effects: &mut Vec<NetworkEffect>,
        ends: &mut Vec<TaskEnd>,
        requests: &mut Vec<Request>,
    ) -> Option<Done> {
        let done = self.logic.next_done(now, effects);
        if done.is_some() {
            return done;
        }
        while let Some(merge) = self.merges.front_mut() {
            merge.advance(now, &mut self.logic, effects);
            let Some(end) = merge.end(now) else { break };
            let count = u64::from(merge.is_listed);
            requests.push(Request::Note(Observation::Count(Counter::Merges, count)));
            ends.push(end);
            self.merges.pop_front();
        }
        self.logic.next_done(now, effects)
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let is_over = |merge: &Merge| merge.is_cancelled || !merge.is_waiting();
        let is_due = self.merges.front().is_some_and(is_over);
        let others = [self.logic.next_deadline(self.now), self.edge.next_deadline()];
        others.into_iter().flatten().chain(is_due.then_some(self.now)).min()
    }

    pub(super) fn check_invariants(&self) {
        self.logic.check_invariants();
        self.edge.check_invariants();
    }

    pub(super) fn queues(&self, each: &mut dyn FnMut(Queue)) {
        self.edge.queues(each);
    }
}

impl Merge {
    fn is_waiting(&self) -> bool {
        match &self.step {
            Step::List(call) | Step::Tell(call, ..) => call.is_some(),
            Step::Read(get, _) => get.is_some(),
            Step::Store(put, ..) => put.is_some(),
            Step::Walk(script, _) => script.is_waiting(),
            Step::Ended(_) => false,
        }
    }

    /// Fails the merge and reports that to the masters, unless the report itself failed.
    fn fail(&mut self) {
        self.step = match self.step {
            Step::Tell(..) => Step::Ended(1),
            _ => Step::Tell(None, FileId(0), 0, 1),
        };
    }

    fn answered(&mut self, call: CallId, result: Result<Answer, CallFailure>) {
        let asked = match &self.step {
            Step::List(asked) | Step::Tell(asked, ..) => *asked,
            _ => None,
        };
        if asked != Some(call) {
            return;
        }
        let is_over = |code| matches!(code, ErrorCode::NotFound | ErrorCode::Forgotten);
        match (result, &self.step) {
            (Ok(Answer::Segments { ranges, next }), _) => {
                for range in ranges {
                    match self.listed.last_mut().filter(|(file, _)| *file == range.segment) {
                        Some((_, tasks)) => tasks.push(range.tasks),
                        None => self.listed.push((range.segment, vec![range.tasks])),
                    }
                }
                self.step = match next {
                    Some(after) => {
                        self.after = after;
                        Step::List(None)
                    }
                    None if self.listed.is_empty() => Step::Ended(0),
                    None => Step::Read(None, Vec::new()),
                };
            }
            (Ok(Answer::Merged { is_listed, .. }), &Step::Tell(.., exit_code)) => {
                self.is_listed = is_listed;
                self.step = Step::Ended(exit_code);
            }
            (Err(CallFailure::Refused { code, .. }), _) if is_over(code) => {
                self.step = Step::Ended(0);
            }
            _ => self.fail(),
        }
    }

    fn transferred(
        &mut self,
        now: Instant,
        output: &Transferred,
        logic: &mut Client,
        effects: &mut Vec<NetworkEffect>,
    ) {
        match (output, &mut self.step) {
            (Transferred::Piece { get, offset, content }, Step::Read(reading, bytes))
                if *reading == Some(*get) =>
            {
                let begin = usize::try_from(*offset).expect("a segment is short");
                bytes.resize(bytes.len().max(begin + content.len()), 0);
                bytes[begin..begin + content.len()].copy_from_slice(content);
            }
            (Transferred::Fetched { get, result }, Step::Read(reading, bytes))
                if *reading == Some(*get) =>
            {
                let bytes = std::mem::take(bytes);
                if result.is_err() {
                    return self.fail();
                }
                self.gather(&bytes);
                self.read_count += 1;
                self.step = match self.listed.get(self.read_count) {
                    Some(_) => Step::Read(None, Vec::new()),
                    None => self.merged(),
                };
            }
            (Transferred::ReadSource { put, index }, Step::Store(storing, content, plan))
                if *storing == Some(*put) =>
            {
                assert!(plan.manifest.is_none(), "the segments of a run fit in one block");
                logic.transfer_mut().source_read(now, *put, *index, Ok(content), effects);
            }
            (Transferred::Stored { put, result }, Step::Store(storing, _, plan))
                if *storing == Some(*put) =>
            {
                let file = plan.file;
                let count = self.listed.len() as u64;
                match result {
                    Ok(_) => self.step = Step::Tell(None, file, count, 0),
                    Err(_) => self.fail(),
                }
            }
            _ => {}
        }
    }

    /// Passes the accepted tasks of a segment to the production merger.
    fn gather(&mut self, bytes: &[u8]) {
        let (_, accepted) = &self.listed[self.read_count];
        let found = self.found.as_mut().expect("the merge is reading");
        let segment = Segment::open(bytes).expect("the transfer verified the bytes");
        found.begin_segment(self.read_count as u64);
        for section in segment.sections().iter().filter(|section| section.job == self.job) {
            let mut entries = section.entries.to_vec();
            entries
                .retain(|entry| accepted.iter().any(|tasks| tasks.contains(&{ entry.task_index })));
            let outputs = entries.iter().map(|&AccountingEntry { task_index, attempt, .. }| {
                let outputs = section.outputs_of(proto::ids::TaskIndex(task_index));
                TaskOutputs {
                    task_index,
                    attempt,
                    outputs: outputs.map(|it| owned_output(&it)).collect(),
                }
            });
            let outputs = outputs.collect();
            found.add(entries, outputs).expect("writing to memory succeeds");
        }
    }

    /// Finishes the merged segment and returns the next step.
    fn merged(&mut self) -> Step {
        let Some(found) = self.found.take().filter(|found| !found.is_empty()) else {
            return Step::Tell(None, FileId(0), self.listed.len() as u64, 0);
        };
        let content = found
            .merge(Cursor::default(), || false)
            .expect("a merge in memory succeeds")
            .into_inner();
        let plan = FilePlanner::plan(&content).expect("the segments of a run are short");
        Step::Store(None, content, plan)
    }

    /// Starts the request of the current step, unless it is pending.
    fn advance(&mut self, now: Instant, logic: &mut Client, effects: &mut Vec<NetworkEffect>) {
        if let Step::Walk(script, planted) = &mut self.step {
            match script.run(Driver { now, logic, effects }, |it| walk(it, self.worker, *planted)) {
                Err(Stop::Waits) => {}
                result => self.step = Step::Ended(result.is_err().into()),
            }
        }
        if self.is_waiting() {
            return;
        }
        let job = self.job;
        let merge = self.number;
        let is_asked = match &mut self.step {
            Step::List(asked) => {
                let question = Question::Segments { job, after: self.after, merge };
                *asked = logic.call(now, question, TIMEOUT, effects).ok();
                asked.is_some()
            }
            Step::Tell(asked, segment, segment_count, _) => {
                let segment = *segment;
                let segment_count = *segment_count;
                let (worker, incarnation) = self.worker;
                let question = Question::Merge {
                    job,
                    merge,
                    segment,
                    segment_count,
                    worker,
                    incarnation,
                    stored_round: 0,
                };
                *asked = logic.call(now, question, TIMEOUT, effects).ok();
                asked.is_some()
            }
            Step::Read(reading, _) => {
                let (file, _) = self.listed[self.read_count];
                let transfer = logic.transfer_mut();
                *reading = transfer.get_file(now, file, 0..u64::MAX, None, effects).ok();
                reading.is_some()
            }
            Step::Store(storing, _, plan) => {
                let blocks = plan.blocks.clone();
                *storing = logic.transfer_mut().put(now, blocks, PutTerms::default(), effects).ok();
                storing.is_some()
            }
            Step::Walk(..) | Step::Ended(_) => true,
        };
        if !is_asked {
            self.step = Step::Ended(1);
        }
    }

    /// Returns the result of the merge if it has ended.
    fn end(&self, now: Instant) -> Option<TaskEnd> {
        let (state, exit_code, cause) = match self.step {
            _ if self.is_cancelled => (TaskState::Lost, 0, Cause::Cancelled),
            Step::Ended(0) => (TaskState::Done, 0, Cause::None),
            Step::Ended(exit_code) => (TaskState::Failed, exit_code, Cause::None),
            _ => return None,
        };
        Some(TaskEnd {
            slot: self.slot,
            task: self.task.task,
            state,
            exit_code,
            cause,
            has_notice: false,
            start_unix_us: self.began.0,
            wall: now.since(self.began),
            cpu: Duration::ZERO,
            peak_memory_bytes: 0,
            outputs: Vec::new(),
            stored_round: u64::MAX,
            upload: None,
        })
    }
}
