//! Tests that tasks go to the machines that hold their inputs, and never wait long for the
//! locations.

use proto::description::{Input, InputSource, JobDescription, Program, Runtime};
use proto::ids::{FileId, MachineId, TaskIndex};
use proto::messages::job::JobSubmit;
use proto::messages::task::{LocalityQuery, LocalityReply, NearRange, TaskFree};
use proto::record::encode;
use proto::status::Reason as Wire;
use proto::wire::bytes_of;

use super::scene::read;
use super::*;

/// Returns a job whose tasks read a file.
fn reading_job(task_count: u64) -> Vec<u8> {
    let runtime = Runtime::Command { program: Program::Inline, arguments: Vec::new() };
    let source = InputSource::File { file: FileId(7), length: 1 << 30, is_executable: false };
    let inputs = vec![Input::whole("part", source)];
    let description = JobDescription { inputs, ..JobDescription::new(runtime) };
    let submit = JobSubmit { task_count, ..JobSubmit::default() };
    encode(&submit, &[b"#!/bin/true", b"", &description.encode().unwrap()])
}

impl Scene {
    /// Connects `count` workers with two slots each, one per machine.
    fn on_machines(&mut self, count: u128) -> Vec<Sender> {
        let beat = |scene: &mut Scene, machine| {
            let worker = scene.worker(machine, 1);
            let machine_uuid = MachineId(machine).to_wire();
            let heartbeat = WorkerHeartbeat { machine_uuid, ..scene.beat(&worker, 2) };
            scene.receive_from_worker(&worker, &encode(&heartbeat, &[b""]));
            worker
        };
        (1..=count).map(|machine| beat(self, machine)).collect()
    }

    /// Returns the locality query sent since the last call: its receiver, first task and task
    /// count.
    fn question(&mut self) -> Option<(Peer, u64, u64)> {
        let found = self.effects.iter().find_map(|effect| {
            let NetworkEffect::Send { to, record } = effect else { return None };
            let (_, query) = read::<LocalityQuery>(record)?;
            Some((*to, query.first_task, query.task_count))
        });
        self.effects.clear();
        found
    }

    fn answers(&mut self, worker: &Sender, task_count: u64, near: &[(u128, u64, u64)]) {
        let range = |&(machine, first_task, task_count): &(u128, u64, u64)| {
            let machine_uuid = MachineId(machine).to_wire();
            NearRange { machine_uuid, first_task, task_count }
        };
        let ranges: Vec<NearRange> = near.iter().map(range).collect();
        let job_uuid = JOB.to_wire();
        let reply = LocalityReply { job_uuid, task_count, ..LocalityReply::default() };
        self.receive_from_worker(worker, &encode(&reply, &[bytes_of(&ranges)]));
    }

    /// Returns the first task, task count and worker of each dispatch, sorted.
    fn placed(&mut self) -> Vec<(u64, u64, u128)> {
        let dispatches = self.dispatches();
        let shown = |it: &SentDispatch| (it.tasks.start, it.count(), it.worker.0 - 0x10);
        let mut placed: Vec<_> = dispatches.iter().map(shown).collect();
        placed.sort_unstable();
        placed
    }

    fn reasons(&self, task: u64) -> Vec<Wire> {
        let reasons = self.balancer.explain_tasks(self.now, JOB, Some(TaskIndex(task)));
        reasons.into_iter().map(|it| it.reason).collect()
    }
}

#[test]
fn tasks_go_to_their_inputs_and_the_rest_to_any_free_worker() {
    let mut scene = Scene::primary(1);
    let workers = scene.on_machines(3);
    scene.feed(10, &[grant(JOB, 6, 0..5)], &[reading_job(5)]);
    assert_eq!(scene.dispatches(), []);
    let (asked, first, count) = scene.question().expect("a worker is asked");
    assert_eq!((first, count), (0, 5));
    let asked = workers.iter().find(|it| it.peer == asked).expect("one of them");
    // The second machine is best for three tasks, but its worker has only two slots.
    scene.answers(asked, 5, &[(2, 1, 3), (3, 4, 1)]);
    assert_eq!(scene.placed(), [(0, 1, 1), (1, 2, 2), (3, 1, 1), (4, 1, 3)]);
    assert_eq!(scene.reasons(1), [Wire::AtWorker, Wire::NearInputs]);
    assert_eq!(scene.reasons(3), [Wire::AtWorker, Wire::FarFromInputs]);
    assert_eq!(scene.reasons(0), [Wire::AtWorker]);
    let counters = scene.balancer.counters();
    assert_eq!((counters.dispatched, counters.dispatched_near, counters.dispatched_far), (5, 3, 1));
}

#[test]
fn no_slot_waits_long_for_a_locality_reply() {
    let mut scene = Scene::primary(1);
    scene.on_machines(2);
    scene.feed(10, &[grant(JOB, 6, 0..2)], &[reading_job(2)]);
    scene.wait(Duration::from_millis(99));
    assert_eq!(scene.placed(), []);
    scene.wait(Duration::from_millis(1));
    assert_eq!(scene.dispatches().iter().map(SentDispatch::count).sum::<u64>(), 2);
}

#[test]
fn locality_is_not_queried_if_all_workers_share_a_machine() {
    let mut scene = Scene::primary(1);
    scene.on_machines(1);
    scene.feed(10, &[grant(JOB, 6, 0..2)], &[reading_job(2)]);
    assert_eq!(scene.placed(), [(0, 2, 1)]);
    assert_eq!(scene.question(), None);
}

#[test]
fn a_personal_worker_is_not_asked_about_the_job_of_another_person() {
    let mut scene = Scene::primary(1);
    for machine in 1..=2 {
        let mut worker = scene.worker(machine, 1);
        worker.permit = Some(proto::access::Permit {
            key: proto::access::PublicKey([machine as u8; 32]),
            role: proto::status::KeyRole::Worker,
            node: worker.node,
            owner: proto::access::OwnerId::of("ann"),
        });
        let machine_uuid = MachineId(machine).to_wire();
        let heartbeat = WorkerHeartbeat { machine_uuid, ..scene.beat(&worker, 2) };
        scene.receive_from_worker(&worker, &encode(&heartbeat, &[b""]));
    }
    let shared = scene.worker(3, 1);
    let heartbeat =
        WorkerHeartbeat { machine_uuid: MachineId(3).to_wire(), ..scene.beat(&shared, 2) };
    scene.receive_from_worker(&shared, &encode(&heartbeat, &[b""]));
    scene.feed(10, &[grant(JOB, 6, 0..2)], &[reading_job(2)]);
    assert_eq!(scene.question(), Some((shared.peer, 0, 2)));
}

/// Measures the microseconds from the end of a task to the next dispatch, with one worker on each
/// of `machines` machines.
pub(crate) fn decision_us(machines: u64, is_near: bool) -> f64 {
    let mut scene = Scene::primary(1);
    let workers = scene.on_machines(u128::from(machines));
    let count = 10 * machines.max(1_024);
    scene.feed(10, &[grant(JOB, 6, 0..count)], &[reading_job(count)]);
    let (asked, _, window) = scene.question().expect("a worker is asked");
    let asked = workers.iter().find(|it| it.peer == asked).expect("one of them");
    let near: Vec<_> = (0..window).map(|task| (u128::from(task % machines) + 1, task, 1)).collect();
    scene.answers(asked, window, if is_near { &near } else { &[] });
    let dispatched = scene.dispatches();
    let ended: Vec<(Sender, Vec<u8>)> = dispatched
        .iter()
        .map(|turn| {
            let ranges = [range(JOB, turn.tasks.clone(), turn.attempt)];
            let free = TaskFree { busy_us: 10_000_000, ..TaskFree::default() };
            let worker =
                workers.iter().find(|it| it.node == turn.worker).expect("it was dispatched");
            (*worker, encode(&free, &[bytes_of(&ranges)]))
        })
        .collect();
    let clock = node::clock::Clock::start();
    for (sender, record) in &ended {
        let record = proto::record::Records::of(record).next().unwrap().unwrap();
        let event = Event::Network(NetworkEvent::Record { sender: *sender, record });
        scene.balancer.handle(scene.now, event, &mut scene.effects);
    }
    let time = clock.now();
    assert!(scene.dispatches().len() >= ended.len(), "each end brings a dispatch");
    time.0 as f64 / ended.len() as f64
}
