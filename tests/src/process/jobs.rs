//! A client that submits jobs through the production client logic, waits for them and reads their
//! outputs.
//!
//! A submission that gets no answer is repeated under the same job UUID. After a restart the client
//! has a new node ID and submits the same jobs again.

use std::collections::{BTreeMap, VecDeque};

use client::logic::answers::{Answer, JobSummary};
use client::logic::client::{Client, Done};
use client::logic::jobs::{Change, JobSelector, Request as Question, Until, Write};
use client::logic::session::{CallFailure, CallId};
use client::logic::transfer::Output;
use fastrand::Rng;
use node::logic::network::{Identity, NetworkEffect, NetworkLimits};
use proto::ids::{ClusterId, Incarnation, JobId, LogIndex, NodeId, TaskIndex};
use proto::status::{ErrorCode, JobState, Role};
use proto::time::{Duration, Instant};

use super::Edge;
use super::events::{Event, Observation, Queue, Request};
use super::gather::Gather;
use super::id::node_id;
use super::reusing::Reusing;
use super::spec::{Start, masters};
use super::tier::Tier;
use super::watcher::Watcher;
use crate::checkers::Violation;
use crate::plans::JobPlan;
use crate::report::Counter;

/// The timeout of one call, after which the client repeats it.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The interval at which the client polls an unfinished job, in addition to waiting for its end.
const POLL_INTERVAL: Duration = Duration::from_millis(700);

/// Links that the client logic may use.
pub(super) const LINKS: std::ops::Range<u32> = 0..16;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Planned,
    Accepted,
    /// The job is final, and its outputs are being read.
    Final,
    Gathered,
    /// The job was forgotten and is being submitted again, which must be refused.
    Forgotten,
    /// The repeated submission was refused, or the job is temporary and has ended.
    Over,
}

/// A job and its progress.
struct TrackedJob {
    plan: JobPlan,
    /// The time of the submission.
    due: Instant,
    stage: Stage,
    /// The time of the cancellation.
    cancel_at: Option<Instant>,
    /// The remaining changes, with their times.
    pub(crate) changes: VecDeque<(Instant, Change)>,
    reusing: Option<Reusing>,
}

/// The purpose of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    Submit,
    Wait,
    Look,
    Cancel,
    CancelTasks,
    Change,
    Forget,
    List,
    /// One of the client's extra requests.
    Ask,
}

/// A running client.
pub(crate) struct JobClient {
    edge: Edge,
    logic: Client,
    rng: Rng,
    node: NodeId,
    place: usize,
    limits: NetworkLimits,
    /// The number of node identities that this process has used.
    nodes: u64,
    jobs: Vec<TrackedJob>,
    calls: BTreeMap<CallId, (usize, Purpose)>,
    /// The progress of reading the results of each final job.
    gathers: BTreeMap<usize, Gather>,
    /// The index of the first job with output, and its watch.
    watcher: Option<(usize, Watcher)>,
    /// The remaining extra requests, sent from last to first.
    questions: Vec<Question>,
    /// The time at which the client received `Event::Finish`.
    finishing: Option<Instant>,
    look_at: Instant,
    now: Instant,
}

pub(super) fn edge_of(node: NodeId, nodes: u64, limits: NetworkLimits) -> Edge {
    let identity = Identity {
        node,
        role: Role::Client,
        cluster: ClusterId(0),
        // Keeps generations unique within a process, across its node identities.
        incarnation: Incarnation(nodes),
        version: "simulated".to_owned(),
        address: String::new(),
    };
    Edge::new(identity, limits)
}

/// Returns the extra requests: the kinds of request that running a job does not need.
fn questions(job: JobId) -> Vec<Question> {
    let prefix = b"simulated/".to_vec();
    let key = b"simulated/key".to_vec();
    let writes = vec![Write { key, value: Some(b"value".to_vec()) }];
    vec![
        Question::Cancel(job),
        Question::Keys { prefix, after: Vec::new(), limit: 10 },
        Question::Transaction { compares: Vec::new(), writes, stored_round: 0 },
        Question::Nodes,
        Question::Outcomes { job, first_task: 0, limit: 10 },
        Question::Describe(JobSelector::Id(job)),
        Question::Jobs { before: LogIndex(0), limit: 10 },
    ]
}

impl JobClient {
    pub(crate) fn start(
        place: usize,
        jobs: &[JobPlan],
        sends_extra_requests: bool,
        start: &Start<'_>,
        requests: &mut Vec<Request>,
    ) -> JobClient {
        let mut rng = Rng::with_seed(start.seed);
        let node = node_id(b'c', place, start.life << 16);
        let mut logic = Client::new(LINKS, masters(start.member_count), rng.fork());
        logic.transfer_mut().set_give_up_after(TIMEOUT);
        let questions = if sends_extra_requests && !jobs[0].is_temporary {
            questions(jobs[0].job)
        } else {
            Vec::new()
        };
        let watched = jobs.iter().position(|plan| plan.noop.output_bytes > 0 && !plan.is_temporary);
        let watcher = watched.map(|place| (place, Watcher::new(&jobs[place])));
        let jobs = jobs
            .iter()
            .map(|plan| TrackedJob {
                plan: plan.mistaken(start.planted),
                due: start.now + plan.after,
                stage: Stage::Planned,
                cancel_at: None,
                changes: VecDeque::new(),
                reusing: Reusing::of(plan, start.planted),
            })
            .collect();
        let mut process = JobClient {
            edge: edge_of(node, 1, start.limits),
            logic,
            rng,
            node,
            place,
            limits: start.limits,
            nodes: 1,
            jobs,
            calls: BTreeMap::new(),
            gathers: BTreeMap::new(),
            watcher,
            questions,
            finishing: None,
            look_at: start.now + POLL_INTERVAL,
            now: start.now,
        };
        process.handle(start.now, Event::Tick, requests);
        process
    }

    fn is_calling(&self, job: usize, purpose: Purpose) -> bool {
        self.calls.values().any(|&it| it == (job, purpose))
    }

    /// Returns true once the job's dependency is accepted. A job can depend only on an existing
    /// job.
    fn may_submit(&self, plan: &JobPlan) -> bool {
        !self.jobs.iter().any(|it| Some(it.plan.job) == plan.awaits && it.stage == Stage::Planned)
    }

    /// Starts all calls that are due.
    fn ask(&mut self, now: Instant, effects: &mut Vec<NetworkEffect>) {
        let is_looking = self.look_at <= now;
        if is_looking {
            self.look_at = now + POLL_INTERVAL;
        }
        // Use a finished job, so that every request can be answered.
        if is_looking
            && self.jobs[0].stage == Stage::Gathered
            && let Some(question) = self.questions.last()
            && !self.is_calling(0, Purpose::Ask)
            && let Ok(call) = self.logic.call(now, question.clone(), TIMEOUT, effects)
        {
            self.calls.insert(call, (0, Purpose::Ask));
        }
        for index in 0..self.jobs.len() {
            let may_submit = self.may_submit(&self.jobs[index].plan);
            let TrackedJob { plan, due, stage, cancel_at, changes, reusing } =
                &mut self.jobs[index];
            let is_due = *stage == Stage::Planned && *due <= now && may_submit;
            let is_due = is_due
                && reusing
                    .as_mut()
                    .is_none_or(|it| it.advance((now, TIMEOUT), plan, &mut self.logic, effects));
            let cancel_at = *cancel_at;
            let next_change = changes.front().copied();
            let TrackedJob { plan, stage, .. } = &self.jobs[index];
            let selector = JobSelector::Id(plan.job);
            let mut wanted = Vec::new();
            match stage {
                Stage::Planned if is_due => {
                    wanted.push((Purpose::Submit, Question::Submit(plan.submission())));
                }
                Stage::Accepted => {
                    let wait = Question::Job { job: selector.clone(), until: Until::Final };
                    wanted.push((Purpose::Wait, wait));
                    if cancel_at.is_some_and(|at| at <= now) {
                        wanted.push((Purpose::Cancel, Question::Cancel(plan.job)));
                    }
                    if let Some((_, change)) = next_change.filter(|(at, _)| *at <= now) {
                        let change = Question::Change { job: plan.job, change };
                        wanted.push((Purpose::Change, change));
                    }
                    if is_looking {
                        let look = Question::Job { job: selector, until: Until::Now };
                        wanted.push((Purpose::Look, look));
                    }
                }
                Stage::Final => {
                    let after = self.gathers.get(&index).and_then(Gather::next_page);
                    let job = plan.job;
                    let list = |after| (Purpose::List, Question::Segments { job, after, merge: 0 });
                    wanted.extend(after.map(list));
                }
                // Check that a cancelled job's status does not change.
                Stage::Gathered
                    if is_looking && plan.cancel_after.is_some() && !plan.is_forgotten =>
                {
                    let look = Question::Job { job: selector, until: Until::Now };
                    wanted.push((Purpose::Look, look));
                }
                Stage::Gathered if plan.is_forgotten => {
                    let change = Question::Change { job: plan.job, change: Change::Forget };
                    wanted.push((Purpose::Forget, change));
                }
                Stage::Forgotten => {
                    wanted.push((Purpose::Submit, Question::Submit(plan.submission())));
                }
                Stage::Planned | Stage::Gathered | Stage::Over => {}
            }
            if plan.cancels_tasks
                && is_looking
                && *stage == Stage::Accepted
                && !self.is_calling(index, Purpose::CancelTasks)
                && let Ok(call) =
                    self.logic.session_mut().ask(now, plan.task_cancellation(), TIMEOUT, effects)
            {
                self.calls.insert(call, (index, Purpose::CancelTasks));
            }
            for (purpose, question) in wanted {
                if self.is_calling(index, purpose) {
                    continue;
                }
                if let Ok(call) = self.logic.call(now, question, TIMEOUT, effects) {
                    self.calls.insert(call, (index, purpose));
                }
            }
        }
    }

    /// Returns the logic's next result. If there is none, first starts the pending reads.
    fn next_done(&mut self, now: Instant, effects: &mut Vec<NetworkEffect>) -> Option<Done> {
        let done = self.logic.next_done(now, effects);
        if done.is_some() {
            return done;
        }
        for (&place, gather) in &mut self.gathers {
            gather.read(now, &mut self.logic, effects);
            if gather.is_done() {
                let stage = &mut self.jobs[place].stage;
                *stage = (*stage).max(Stage::Gathered);
            }
        }
        self.gathers.retain(|_, gather| !gather.is_done());
        self.logic.next_done(now, effects)
    }

    fn answered(
        &mut self,
        call: CallId,
        result: Result<Answer, CallFailure>,
        requests: &mut Vec<Request>,
    ) {
        let Some((place, purpose)) = self.calls.remove(&call) else { return };
        let TrackedJob { plan, stage, cancel_at, changes, .. } = &mut self.jobs[place];
        match result {
            Ok(Answer::Accepted { .. }) if *stage == Stage::Forgotten => {
                let promise = "invariant 11: a retried request has the effect of one request";
                let seen = format!("job {} was accepted after it was forgotten", plan.job);
                requests.push(Request::Note(Observation::Broken(Violation { promise, seen })));
            }
            Ok(_) if purpose == Purpose::Ask => {
                self.questions.pop();
            }
            Ok(Answer::Segments { ranges, next }) => {
                let Some(gather) = self.gathers.get_mut(&place) else { return };
                let ranges = ranges.into_iter().map(|range| (range.segment, range.tasks));
                if let Err(broken) = gather.listed(ranges, next) {
                    requests.push(Request::Note(Observation::Broken(broken)));
                }
            }
            Ok(Answer::Accepted { job, index }) => {
                *stage = (*stage).max(Stage::Accepted);
                *cancel_at = plan.cancel_after.map(|after| self.now + after);
                if changes.is_empty() {
                    *changes = plan.changes.iter().map(|it| (self.now + it.0, it.1)).collect();
                }
                requests.push(Request::Note(Observation::Accepted { job, index: index.0 }));
            }
            Ok(Answer::Job(summary)) => self.reported(place, purpose, summary, requests),
            Err(CallFailure::Unreachable { .. } | CallFailure::OutcomeUnknown) => {
                requests.push(Request::Note(Observation::Count(Counter::Retries, 1)));
            }
            Err(CallFailure::Refused { code: ErrorCode::Forgotten, .. }) if plan.is_forgotten => {
                // This client asked to forget the job, just now or before a restart.
                *stage = if purpose == Purpose::Submit { Stage::Over } else { Stage::Forgotten };
                changes.clear();
                self.gathers.remove(&place);
            }
            Err(CallFailure::Refused { code: ErrorCode::Forgotten, .. }) if plan.is_temporary => {
                *stage = Stage::Over
            }
            // The job has already ended.
            Err(CallFailure::Refused { code: ErrorCode::Invalid, .. })
                if purpose == Purpose::Change =>
            {
                changes.clear();
            }
            Err(CallFailure::Refused { code: ErrorCode::NotFound, text })
                if *stage >= Stage::Accepted =>
            {
                let promise = "invariant 3: a client never sees a job's state go back";
                let seen = format!("job {} was accepted, then: {text}", plan.job);
                requests.push(Request::Note(Observation::Broken(Violation { promise, seen })));
            }
            other => {
                let reason = format!("job {}: {other:?}", plan.job);
                requests.push(Request::GiveUp { reason, is_disk: false });
            }
        }
    }
}

impl JobClient {
    /// Handles a job status, which also confirms the change that the call requested.
    fn reported(
        &mut self,
        place: usize,
        purpose: Purpose,
        summary: JobSummary,
        requests: &mut Vec<Request>,
    ) {
        let TrackedJob { plan, stage, cancel_at, changes, .. } = &mut self.jobs[place];
        match purpose {
            Purpose::Cancel => *cancel_at = None,
            Purpose::Forget => {
                *stage = Stage::Forgotten;
                requests.push(Request::Note(Observation::Count(Counter::Forgotten, 1)));
            }
            Purpose::Change => {
                changes.pop_front();
                requests.push(Request::Note(Observation::Count(Counter::Changes, 1)));
            }
            // A hold from before a restart may be applied after this process's release.
            _ if summary.is_held && changes.is_empty() => {
                changes.push_back((self.now, Change::Release));
            }
            _ => {}
        }
        if summary.state.is_final() && plan.is_temporary {
            *stage = Stage::Over;
        } else if summary.state.is_final() && *stage < Stage::Final {
            *stage = Stage::Final;
            let is_whole = summary.state != JobState::Cancelled;
            self.gathers.insert(place, Gather::new(plan.clone(), is_whole));
        }
        let client = self.node;
        let summary = Box::new(summary);
        requests.push(Request::Note(Observation::Reported { client, summary }));
    }
}

/// Passes an event to a client's sockets and logic, as the real client's loop does.
pub(super) fn deliver_to_client(
    edge: &mut Edge,
    logic: &mut Client,
    now: Instant,
    event: &Event<'_>,
    effects: &mut Vec<NetworkEffect>,
) {
    edge.hear(now, event, |event| {
        logic.handle(now, &event, effects);
    });
    if matches!(event, Event::Tick) {
        logic.tick(now, effects);
    }
}

impl Tier for JobClient {
    fn edge(&mut self) -> &mut Edge {
        &mut self.edge
    }

    fn handle(&mut self, now: Instant, event: Event<'_>, requests: &mut Vec<Request>) {
        self.now = now;
        let mut effects: Vec<NetworkEffect> = Vec::new();
        deliver_to_client(&mut self.edge, &mut self.logic, now, &event, &mut effects);
        match event {
            Event::Tick | Event::Arrived { .. } => {}
            Event::Worked(_) => unreachable!("a client has no disk thread"),
            Event::Finish => {
                self.finishing = Some(now);
                for wish in &mut self.jobs {
                    wish.due = now.min(wish.due);
                    wish.changes.iter_mut().for_each(|(at, _)| *at = now.min(*at));
                }
            }
        }
        while let Some(done) = self.next_done(now, &mut effects) {
            match done {
                Done::Call(ended) => self.answered(ended.call, ended.result, requests),
                Done::Transfer(output) => {
                    if let Output::Piece { get, content, .. } = &output {
                        let get = *get;
                        let count = content.len() as u64;
                        self.logic.transfer_mut().consumed(now, get, count, &mut effects);
                    }
                    for reusing in self.jobs.iter_mut().filter_map(|it| it.reusing.as_mut()) {
                        reusing.transferred(now, &output, &mut self.logic, &mut effects);
                    }
                    for gather in self.gathers.values_mut() {
                        gather.transferred(now, self.finishing, &output, requests);
                    }
                }
                Done::Register(_) => unreachable!("it uses no registers"),
            }
        }
        if self.logic.wants_new_node() {
            self.nodes += 1;
            let life = self.node.0 as u32 >> 16;
            self.node = node_id(b'c', self.place, u64::from(life) << 16 | self.nodes);
            self.edge = edge_of(self.node, self.nodes, self.limits);
            effects.clear();
            let random = self.rng.fork();
            self.logic.begin_as_new_node(now, random, &mut effects);
        }
        self.ask(now, &mut effects);
        while let Some(replied) = self.logic.session_mut().next_replied() {
            let mut reusing = self.jobs.iter_mut().filter_map(|it| it.reusing.as_mut());
            if reusing.any(|it| it.replied(replied.call, replied.result.as_ref().err())) {
                continue;
            } else if let Some((place, _)) = self.calls.remove(&replied.call) {
                self.jobs[place].plan.cancels_tasks &= replied.result.is_err();
            } else if let Some((_, watcher)) = &mut self.watcher {
                watcher.replied(&replied.result.unwrap_or_default(), requests);
            }
        }
        if let Some((place, watcher)) = &mut self.watcher
            && self.jobs[*place].stage > Stage::Planned
        {
            watcher.advance(now, self.logic.session_mut(), &mut effects);
        }
        for effect in effects {
            self.edge.perform(now, effect, requests);
        }
    }

    fn next_deadline(&self) -> Option<Instant> {
        let due = |wish: &TrackedJob| match wish.stage {
            Stage::Planned if wish.reusing.is_some() && wish.due <= self.now => Some(self.look_at),
            // A job that is already due is being submitted.
            Stage::Planned => (wish.due > self.now).then_some(wish.due),
            Stage::Accepted => {
                let change_at = wish.changes.front().map(|&(at, _)| at);
                let due = [wish.cancel_at, change_at].into_iter().flatten();
                due.filter(|&at| at > self.now).chain([self.look_at]).min()
            }
            Stage::Gathered if wish.plan.cancel_after.is_some() => Some(self.look_at),
            // Retry in case the call could not be started at once.
            Stage::Gathered | Stage::Forgotten if wish.plan.is_forgotten => Some(self.look_at),
            Stage::Final | Stage::Gathered | Stage::Forgotten | Stage::Over => None,
        };
        let question = (!self.questions.is_empty()).then_some(self.look_at);
        let gathers = self.gathers.values().filter_map(Gather::next_deadline);
        let jobs = self.jobs.iter().filter_map(due);
        let others = [self.logic.next_deadline(self.now), self.edge.next_deadline()];
        others.into_iter().flatten().chain(jobs).chain(gathers).chain(question).min()
    }

    fn check_invariants(&self) {
        self.logic.check_invariants();
        self.edge.check_invariants();
    }

    fn queues(&self, each: &mut dyn FnMut(Queue)) {
        self.edge.queues(each);
    }

    fn is_settled(&self) -> bool {
        let last = |wish: &TrackedJob| match wish.plan.is_forgotten || wish.plan.is_temporary {
            true => Stage::Over,
            false => Stage::Gathered,
        };
        self.watcher.as_ref().is_none_or(|(_, watcher)| watcher.is_over)
            && self.questions.is_empty()
            && self.jobs.iter().all(|wish| wish.stage == last(wish))
    }

    fn describe(&self) -> String {
        let stages: Vec<String> =
            self.jobs.iter().map(|wish| format!("{:?}", wish.stage)).collect();
        format!("jobs {}", stages.join(", "))
    }

    fn explain(&self, _job: JobId, _task: TaskIndex) -> String {
        let calls: Vec<String> = self.calls.values().map(|call| format!("{call:?}")).collect();
        format!("{}; asks {}", self.describe(), calls.join(", "))
    }
}
