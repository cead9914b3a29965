//! Scenarios with machines that are sick, cloned, rolled back, hard to reach, or paused.

use proto::description::Noop;
use proto::time::Duration;

use super::stage::{ScenarioResult, begins, cast, job, ms, stage, stage_in, tell};
use crate::faults::{Fault, Swarm};
use crate::injected_bugs::InjectedBug;
use crate::plans::JobPlan;
use crate::process::ProcessSpec;
use crate::story::{Reaction, ScenarioHandler, Scene};
use crate::world::World;

fn planted(mut world: World, mistake: Option<InjectedBug>) -> World {
    mistake.into_iter().for_each(|it| world.plant(it));
    world
}

/// Runs a job with one retry on workers with these slots, of which the first fails every task.
#[must_use]
pub fn one_worker_fails_everything(
    slots: &[u32],
    (task_count, each): (u64, Duration),
    mistake: Option<InjectedBug>,
) -> ScenarioResult {
    let mut specs = cast(slots, vec![JobPlan { retries: 1, ..job(task_count, each) }]);
    for spec in &mut specs {
        if let ProcessSpec::Worker { place: 0, is_faulty, .. } = spec {
            *is_faulty = true;
        }
    }
    tell(
        planted(stage(specs), mistake),
        Box::new(|scene, turn| {
            if begins(scene) && scene.at == "w1" {
                turn.fact("the sick worker got a task");
            }
        }),
    )
}

/// Cuts off the worker of a long task for `silence`, so that a second attempt begins elsewhere.
#[must_use]
pub fn a_worker_returns_to_a_younger_attempt(
    silence: Duration,
    mistake: Option<InjectedBug>,
) -> ScenarioResult {
    let mut world = stage(cast(&[1, 1], vec![job(1, silence + Duration::from_secs(20))]));
    world.heal_at(proto::time::Instant(0) + silence + Duration::from_secs(40));
    tell(planted(world, mistake), cut_off_first_worker(silence))
}

/// Pauses the only balancer for longer than the worker timeout, while all workers run long tasks.
#[must_use]
pub fn the_balancer_pauses() -> ScenarioResult {
    let specs = super::stage::cast_with(1, &[1, 1, 1], vec![job(3, Duration::from_secs(15))]);
    let mut is_first = true;
    tell(
        stage(specs),
        Box::new(move |scene, turn| {
            if begins(scene) && std::mem::take(&mut is_first) {
                let pause = Fault::Pause { process: scene.named("b1"), lasts: ms(4_000) };
                turn.begin_after(ms(1_000), pause);
            }
        }),
    )
}

/// Ends the allocation of the third worker in the middle of its task.
#[must_use]
pub fn an_allocation_ends(mistake: Option<InjectedBug>) -> ScenarioResult {
    let world = stage(cast(&[1, 1, 1], vec![job(3, Duration::from_secs(3))]));
    let mut is_first = true;
    tell(
        planted(world, mistake),
        Box::new(move |scene, turn| {
            if begins(scene) && scene.at == "w3" && std::mem::take(&mut is_first) {
                let signal = Fault::Signal { process: scene.named("w3"), lasts: ms(3_000) };
                turn.begin_after(ms(1_000), signal);
            }
        }),
    )
}

/// Cuts off the worker of a task until both its attempt and a second one have ended.
#[must_use]
pub fn two_attempts_end(mistake: Option<InjectedBug>) -> ScenarioResult {
    let mut specs = cast(&[1, 1], vec![job(1, Duration::from_secs(2))]);
    specs.push(ProcessSpec::Storage { place: 0, after: Duration::ZERO });
    tell(planted(stage(specs), mistake), cut_off_first_worker(Duration::from_secs(12)))
}

/// Runs a job whose tasks print something, on a cluster with two storage nodes. Calls `disturb` when
/// the first task begins.
fn while_a_job_prints(
    swarm: Swarm,
    mistake: Option<InjectedBug>,
    disturb: impl FnOnce(&Scene<'_>, &mut Reaction) + 'static,
) -> ScenarioResult {
    let plan = job(12, Duration::from_secs(1));
    let plan = JobPlan { noop: Noop { output_bytes: 100, ..plan.noop }, ..plan };
    let mut specs = cast(&[2, 2], vec![plan]);
    specs.extend([0, 1].map(|place| ProcessSpec::Storage { place, after: Duration::ZERO }));
    let mut disturb = Some(disturb);
    tell(
        planted(stage_in(swarm, specs), mistake),
        Box::new(move |scene, turn| {
            if let Some(disturb) = disturb.take_if(|_| begins(scene)) {
                disturb(scene, turn);
            }
        }),
    )
}

/// Starts a clone of the named node during a job.
#[must_use]
pub fn a_node_is_cloned(name: &'static str, mistake: Option<InjectedBug>) -> ScenarioResult {
    while_a_job_prints(Swarm::calm(), mistake, move |scene, turn| {
        turn.begin(Fault::Clone { process: scene.named(name), lasts: ms(20_000) });
    })
}

/// Rolls the named node back during a job. Of the storage nodes, only one can be.
#[must_use]
pub fn a_node_is_rolled_back(name: &'static str, mistake: Option<InjectedBug>) -> ScenarioResult {
    while_a_job_prints(Swarm::calm(), mistake, move |scene, turn| {
        turn.begin(Fault::RollBack { process: scene.named(name), after: ms(4_000) });
    })
}

/// Takes one of two storage nodes away for 30 s, with the default waits of a real cluster. The node
/// is killed, or else nobody can connect to it.
#[must_use]
pub fn one_of_two_storage_nodes_is_away(is_killed: bool) -> ScenarioResult {
    let grace = Duration::from_secs(300);
    let fewer_after = Some(Duration::from_secs(10));
    let mut swarm = Swarm::calm();
    (swarm.grace, swarm.fewer_after) = (grace, fewer_after);
    while_a_job_prints(swarm, None, move |scene, turn| {
        let process = scene.named("s2");
        let lasts = ms(30_000);
        let against = scene.names("").iter().map(|it| scene.named(it)).collect();
        match is_killed {
            true => turn.kill(scene, "s2", lasts),
            false => turn.begin(Fault::Firewall { process, against, lasts }),
        }
    })
}

fn cut_off_first_worker(silence: Duration) -> ScenarioHandler {
    let mut is_first = true;
    Box::new(move |scene, turn| {
        if begins(scene) && std::mem::take(&mut is_first) {
            let others = [scene.names("m"), scene.names("b")].concat();
            turn.part(scene, &[scene.at.to_owned()], &others, silence);
        }
    })
}
