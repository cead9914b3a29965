//! Tests which nodes can be forgotten, and how they are treated if they return.

use proto::ids::Epoch;

use super::*;

const WORKER: NodeId = NodeId(100);
const OTHER: NodeId = NodeId(101);
const PRIMARY: NodeId = NodeId(1);
const AUXILIARY: NodeId = NodeId(2);
const JOB: JobId = JobId(5);

impl AppliedCluster {
    /// Creates a group with two balancers and two workers.
    fn with_pair() -> AppliedCluster {
        let mut driven = AppliedCluster::new();
        for balancer in [PRIMARY, AUXILIARY] {
            driven.apply(Command::Register(Registration::bare(balancer, Role::Balancer)));
        }
        driven.worker(WORKER, 1);
        driven.worker(OTHER, 1);
        driven
    }

    /// Registers a worker with four slots.
    fn worker(&mut self, node: NodeId, incarnation: u64) -> Output {
        let incarnation = Incarnation(incarnation);
        let bare = Registration::bare(node, Role::Worker);
        self.apply(Command::Register(Registration { slot_count: 4, incarnation, ..bare }))
    }

    fn forget_node(&mut self, node: NodeId, incarnation: u64) -> Output {
        let request = RequestId(self.index + 1);
        let requester = RequestKey { client: NodeId(3), request, session_index: LogIndex(0) };
        let incarnation = Incarnation(incarnation);
        self.apply(Command::Client(requester, ClientChange::ForgetNode { node, incarnation }))
    }

    /// Tries to forget a node, asserts that the roster is unchanged, and returns the refusal.
    #[track_caller]
    fn refusal(&mut self, node: NodeId, incarnation: u64) -> (ErrorCode, String) {
        let before = self.cluster.nodes.clone();
        let output = self.forget_node(node, incarnation);
        assert_eq!(self.cluster.nodes, before);
        match output {
            Output::Refused { code, text } => (code, text),
            other => panic!("{node} is forgotten: {other:?}"),
        }
    }

    fn slot_count(&self) -> u64 {
        self.cluster.nodes.groups[&1].slot_count
    }
}

#[test]
fn a_forgotten_worker_loses_its_slots_and_returns_as_a_new_node() {
    let mut driven = AppliedCluster::with_pair();
    let Output::Registered { index: before } = driven.worker(WORKER, 1) else { panic!() };
    assert_eq!(driven.slot_count(), 8);
    let forgotten = driven.forget_node(WORKER, 1);
    assert_eq!(forgotten, Output::NodeForgotten { index: LogIndex(driven.index) });
    assert_eq!(driven.slot_count(), 4);
    assert_eq!(driven.refusal(WORKER, 1).0, ErrorCode::NotFound);
    // A worker that was forgotten by mistake also gets a newer assignment index, so it learns of
    // its new assignment.
    let Output::Registered { index } = driven.worker(WORKER, 1) else { panic!() };
    assert!(index > before);
    assert_eq!(driven.slot_count(), 8);
    assert_eq!(driven.refusal(WORKER, 2).0, ErrorCode::OldEpoch);
    driven.worker(WORKER, 2);
    let (code, text) = driven.refusal(WORKER, 1);
    assert_eq!(code, ErrorCode::OldEpoch);
    assert!(text.contains("incarnation 2 has registered"), "{text}");
}

#[test]
fn a_repeated_forget_request_takes_effect_once() {
    let mut driven = AppliedCluster::with_pair();
    let requester =
        RequestKey { client: NodeId(3), request: RequestId(1), session_index: LogIndex(0) };
    let change = ClientChange::ForgetNode { node: WORKER, incarnation: Incarnation(1) };
    let first = driven.apply(Command::Client(requester, change.clone()));
    assert!(matches!(first, Output::NodeForgotten { .. }), "{first:?}");
    driven.worker(WORKER, 1);
    assert_eq!(driven.apply(Command::Client(requester, change)), first);
    assert!(driven.cluster.nodes.is_worker(WORKER, Incarnation(1)), "it came back meanwhile");
}

#[test]
fn reports_of_a_forgotten_worker_are_recorded_once() {
    let mut driven = AppliedCluster::with_pair();
    driven.submit(1, 1, JOB, job_record(JOB, 10, |_| {}));
    driven.forget_node(WORKER, 1);
    for _ in 0..2 {
        driven.apply(Command::Complete {
            worker: WORKER,
            incarnation: Incarnation(1),
            frame: 7,
            ranges: vec![reported(JOB, 0..6, 1, TaskState::Done)],
            segments: Vec::new(),
        });
    }
    assert_eq!(driven.cluster.jobs[&JOB].done.len(), 6);
    driven.apply(Command::RangesLost { ranges: vec![reported(JOB, 6..10, 2, TaskState::Done)] });
    assert_eq!(driven.cluster.jobs[&JOB].state, JobState::Done);
}

#[test]
fn a_balancer_can_be_forgotten_only_after_it_left_its_group() {
    let mut driven = AppliedCluster::with_pair();
    for balancer in [PRIMARY, AUXILIARY] {
        let (code, text) = driven.refusal(balancer, 1);
        assert_eq!(code, ErrorCode::NotAllowed);
        assert!(text.contains("has a seat in group 1"), "{text}");
    }
    let (node, incarnation) = (AUXILIARY, Incarnation(1));
    driven.apply(Command::AuxiliaryRemoved { group: 1, epoch: Epoch(1), node, incarnation });
    assert!(matches!(driven.forget_node(AUXILIARY, 1), Output::NodeForgotten { .. }));
    assert_eq!(driven.cluster.nodes.nodes.len(), 3);
    let back = driven.apply(Command::Register(Registration::bare(AUXILIARY, Role::Balancer)));
    assert!(matches!(back, Output::Registered { .. }), "{back:?}");
    assert_eq!(driven.cluster.nodes.groups[&1].auxiliary, Some(AUXILIARY));
}

#[test]
fn ring_members_and_masters_cannot_be_forgotten() {
    let mut driven = AppliedCluster::new();
    let storage =
        |node, weight| Registration { weight, ..Registration::bare(NodeId(node), Role::Storage) };
    driven.apply(Command::Register(storage(7, 100)));
    driven.apply(Command::Register(storage(8, 0)));
    driven.apply(Command::Register(Registration::bare(NodeId(9), Role::Master)));
    let (code, text) = driven.refusal(NodeId(7), 1);
    assert_eq!(code, ErrorCode::NotAllowed);
    assert!(text.contains("would be lost"), "{text}");
    assert!(driven.refusal(NodeId(9), 1).1.contains("is a master"));
    // A storage node outside the ring holds no data.
    assert!(matches!(driven.forget_node(NodeId(8), 1), Output::NodeForgotten { .. }));
}

#[test]
fn slots_of_an_unresponsive_worker_count_again_when_it_registers() {
    let mut driven = AppliedCluster::with_pair();
    let Output::Registered { index } = driven.worker(WORKER, 1) else { panic!() };
    driven.submit(1, 1, JOB, job_record(JOB, 10, |_| {}));
    driven.apply(Command::Complete {
        worker: WORKER,
        incarnation: Incarnation(1),
        frame: 7,
        ranges: vec![reported(JOB, 0..6, 1, TaskState::Done)],
        segments: Vec::new(),
    });
    let unresponsive = |group, epoch, node, incarnation| Command::WorkersSilent {
        group,
        epoch: Epoch(epoch),
        workers: vec![(node, Incarnation(incarnation))],
    };
    let meant_for_others = [(2, 1, WORKER, 1), (1, 0, WORKER, 1), (1, 1, WORKER, 2)];
    let nobody = [(1, 1, NodeId(7), 1), (1, 1, PRIMARY, 1)];
    for (group, epoch, node, incarnation) in meant_for_others.into_iter().chain(nobody) {
        driven.apply(unresponsive(group, epoch, node, incarnation));
        assert_eq!(driven.slot_count(), 8);
    }
    for _ in 0..2 {
        driven.apply(unresponsive(1, 1, WORKER, 1));
        assert_eq!(driven.slot_count(), 4);
    }
    // The worker was only disconnected. It keeps its incarnation and its last frame number.
    assert_eq!(driven.worker(WORKER, 1), Output::Registered { index });
    assert_eq!(driven.slot_count(), 8);
    assert_eq!(driven.cluster.nodes.nodes[&WORKER].last_frame, 7);
    driven.apply(unresponsive(1, 1, WORKER, 1));
    driven.worker(WORKER, 2);
    assert_eq!(driven.slot_count(), 8, "it was started again");
    driven.apply(unresponsive(1, 1, WORKER, 2));
    driven.forget_node(WORKER, 2);
    assert_eq!(driven.slot_count(), 4);
}

#[test]
fn a_group_whose_workers_are_all_unresponsive_is_granted_nothing() {
    let mut driven = AppliedCluster::with_pair();
    for balancer in [3, 4] {
        driven.apply(Command::Register(Registration::bare(NodeId(balancer), Role::Balancer)));
    }
    let group = |driven: &AppliedCluster, node: NodeId| driven.cluster.nodes.nodes[&node].group;
    let third = NodeId(102);
    driven.worker(third, 1);
    assert_eq!((group(&driven, WORKER), group(&driven, third)), (1, 2));
    let shares = |driven: &AppliedCluster| {
        [1, 2].map(|group| driven.cluster.grants.outstanding(group)).map(|count| count > 0)
    };
    driven.submit(1, 1, JOB, job_record(JOB, 1_000, |_| {}));
    assert_eq!(shares(&driven), [true, true]);
    let requester =
        RequestKey { client: NodeId(3), request: RequestId(9), session_index: LogIndex(0) };
    driven.apply(Command::Client(requester, ClientChange::Cancel { job: JOB }));
    let epoch = driven.cluster.nodes.groups[&2].epoch;
    let workers = vec![(third, Incarnation(1))];
    driven.apply(Command::WorkersSilent { group: 2, epoch, workers });
    let other = JobId(6);
    driven.submit(1, 2, other, job_record(other, 1_000, |_| {}));
    assert_eq!(shares(&driven), [true, false]);
    // The first group does not get the whole job. The other primary may reach its worker again, and
    // grants cannot be revoked.
    assert!(driven.cluster.grants.outstanding(1) < 1_000);
    // The next job is shared again as soon as the worker is back.
    driven.worker(third, 1);
    let last = JobId(7);
    driven.submit(1, 3, last, job_record(last, 1_000, |_| {}));
    assert_eq!(shares(&driven), [true, true]);
}
