//! A simulated balancer: the production logic with a stand-in for its service.

use std::cell::Cell;

use balancer::logic::{Balancer, BalancerParams, Event as LogicEvent, MASTER_LINK};
use fastrand::Rng;
use node::logic::network::{Greeting, NetworkEffect, NetworkEvent};
use proto::ids::{ClusterId, Epoch, Incarnation, JobId, NodeId, TaskIndex};
use proto::limits;
use proto::messages::task::WorkerRequest;
use proto::record::{Message, Records};
use proto::status::Role;
use proto::time::{Duration, Instant};

use super::Edge;
use super::bug_injector::BugInjector;
use super::events::{Event, Observation, Queue, Request};
use super::id::node_id;
use super::spec::{Start, masters};
use super::tier::Tier;
use crate::checkers::dispatches::Dispatch;
use crate::report::{Counter, Report};

/// The interval between full invariant checks. Checking at every step would take a sixth of a run.
const CHECK: Duration = Duration::from_millis(20);

/// A running balancer.
pub(crate) struct BalancerProcess {
    edge: Edge,
    logic: Balancer,
    mistakes: BugInjector,
    own: (NodeId, Incarnation),
    now: Instant,
    /// The time of the last full invariant check.
    checked_at: Cell<Instant>,
}

impl BalancerProcess {
    pub(crate) fn start(
        place: usize,
        start: &Start<'_>,
        requests: &mut Vec<Request>,
    ) -> BalancerProcess {
        let node = node_id(b'b', place, 0);
        let incarnation = start.incarnation();
        let setting = BalancerParams {
            worker_timeout: proto::time::Duration::from_secs(3),
            node,
            incarnation,
            masters: masters(start.member_count),
            address: start.address.to_owned(),
            telemetry_address: String::new(),
            zone: String::new(),
        };
        let mut process = BalancerProcess {
            edge: Edge::of_node(node, Role::Balancer, start),
            logic: Balancer::new(setting, Rng::with_seed(start.seed)),
            mistakes: BugInjector::new(start.planted),
            own: (node, incarnation),
            now: start.now,
            checked_at: Cell::new(start.now),
        };
        process.handle(start.now, Event::Tick, requests);
        process
    }

    /// Returns the dispatch that a record contains, if any.
    fn dispatch(&self, record: &[u8]) -> Option<Dispatch> {
        if record.first() != Some(&WorkerRequest::TYPE) {
            return None;
        }
        let (request, _) = Records::of(record).next()?.ok()?.open::<WorkerRequest, 3>().ok()?;
        let first = request.first_task;
        Some(Dispatch {
            under: (request.group, Epoch(request.epoch)),
            by: self.own,
            job: request.job_uuid.into(),
            tasks: first..first.saturating_add(request.task_count),
            attempt: request.attempt,
        })
    }

    /// Joins the cluster once a master has accepted this node.
    fn join(&mut self, cluster: ClusterId) {
        self.edge.set_cluster(cluster);
        self.edge.set_greeting(Greeting {
            window: limits::CLIENT_WINDOW,
            masters: self.logic.masters().join(","),
            ..Greeting::default()
        });
    }
}

impl Tier for BalancerProcess {
    fn edge(&mut self) -> &mut Edge {
        &mut self.edge
    }

    fn handle(&mut self, now: Instant, event: Event<'_>, requests: &mut Vec<Request>) {
        self.now = now;
        let mut effects = Vec::new();
        let mut joined = None;
        let logic = &mut self.logic;
        let mistakes = &self.mistakes;
        let deliver = |event: NetworkEvent<'_>| {
            if let NetworkEvent::Connected { link: MASTER_LINK, cluster, .. } = &event
                && !cluster.is_nil()
            {
                joined = Some(*cluster);
            }
            let NetworkEvent::Record { mut sender, record } = event else {
                return logic.handle(now, LogicEvent::Network(event), &mut effects);
            };
            let heard = mistakes.alter_for_balancer(&mut sender, &record);
            let altered = heard.as_deref().and_then(|heard| Records::of(heard).next());
            let record = altered.and_then(Result::ok).unwrap_or(record);
            let event = NetworkEvent::Record { sender, record };
            logic.handle(now, LogicEvent::Network(event), &mut effects);
        };
        self.edge.hear(now, &event, deliver);
        match event {
            Event::Tick => self.logic.handle(now, LogicEvent::Tick, &mut effects),
            Event::Worked(_) => unreachable!("a balancer has no disk thread"),
            Event::Arrived { .. } | Event::Finish => {}
        }
        if let Some(cluster) = joined {
            self.join(cluster);
        }
        for effect in effects {
            if let NetworkEffect::Send { record, .. } = &effect {
                requests.extend(
                    self.dispatch(record)
                        .map(|dispatch| Request::Note(Observation::Dispatched(dispatch))),
                );
            }
            self.edge.perform(now, effect, requests);
        }
    }

    fn next_deadline(&self) -> Option<Instant> {
        [self.logic.next_deadline(), self.edge.next_deadline()].into_iter().flatten().min()
    }

    fn check_invariants(&self) {
        if self.now.since(self.checked_at.get()) >= CHECK {
            self.checked_at.set(self.now);
            self.logic.check_invariants();
        }
        self.edge.check_invariants();
    }

    fn queues(&self, each: &mut dyn FnMut(Queue)) {
        self.edge.queues(each);
    }

    fn report(&self, report: &mut Report) {
        self.logic.check_invariants();
        report.add(Counter::Requeues, self.logic.counters().requeued);
    }

    fn describe(&self) -> String {
        let verb = if self.logic.is_primary(self.now) { "dispatches" } else { "does not dispatch" };
        format!("{verb}, group and epoch {:?}", self.logic.group())
    }

    fn explain(&self, job: JobId, task: TaskIndex) -> String {
        format!("{:?}", self.logic.explain_tasks(self.now, job, Some(task)))
    }
}
