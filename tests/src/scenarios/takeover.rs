//! Scenarios in which balancers die, restart or are partitioned.

use std::collections::BTreeSet;

use proto::messages::task::WorkerRequest;
use proto::time::{Duration, Instant};

use super::stage::{ScenarioResult, arrives, begins, cast, job, ms, stage, tell};
use crate::faults::{Death, Fault};
use crate::injected_bugs::InjectedBug;
use crate::story::{Reaction, ScenarioEvent, Scene};
use crate::world::World;

/// The group's first primary and its epoch.
#[derive(Default)]
struct Group {
    primary: Option<String>,
    epoch: u64,
}

impl Group {
    /// Observes a dispatch. Returns true for the first one.
    fn sees(&mut self, scene: &Scene<'_>, turn: &mut Reaction) -> bool {
        let Some((from, request)) = arrives::<WorkerRequest>(scene) else { return false };
        let is_first = self.primary.is_none();
        let primary = self.primary.get_or_insert_with(|| from.to_owned());
        if is_first {
            self.epoch = request.epoch;
        } else if request.epoch > self.epoch {
            turn.fact(match *primary == from {
                true => "the same balancer dispatched under a higher epoch",
                false => "the other balancer dispatched under a higher epoch",
            });
        }
        is_first
    }

    fn primary(&self) -> String {
        self.primary.clone().unwrap_or_default()
    }

    fn auxiliary(&self, scene: &Scene<'_>) -> String {
        let other = scene.names("b").into_iter().find(|name| Some(name) != self.primary.as_ref());
        other.unwrap_or_default()
    }
}

/// Kills the primary while tasks run, and restarts it long before its lease ends.
#[must_use]
pub fn a_balancer_is_killed_and_back_within_its_own_lease() -> ScenarioResult {
    let world = stage(cast(&[2, 2], vec![job(20, ms(400))]));
    let mut group = Group::default();
    tell(
        world,
        Box::new(move |scene, turn| {
            if group.sees(scene, turn) {
                let process = scene.named(&group.primary());
                let death = Death::Killed;
                turn.begin_after(ms(700), Fault::Crash { process, death, down: ms(100) });
            }
        }),
    )
}

/// The primary dies while tasks run. All workers reach the auxiliary.
#[must_use]
pub fn a_primary_dies_while_tasks_run() -> ScenarioResult {
    let world = stage(cast(&[2, 2], vec![job(20, ms(400))]));
    let mut group = Group::default();
    let mut died_at = None;
    tell(
        world,
        Box::new(move |scene, turn| {
            if group.sees(scene, turn) {
                let process = scene.named(&group.primary());
                let death = Death::Killed;
                let down = Duration::from_secs(25);
                turn.begin_after(ms(700), Fault::Crash { process, death, down });
                died_at = Some(scene.now + ms(700));
            }
            if let Some((from, _)) = arrives::<WorkerRequest>(scene)
                && from != group.primary()
                && died_at.is_some_and(|at| scene.now.since(at) < Duration::from_secs(3))
            {
                turn.fact("the other balancer dispatched before the workers' time was over");
            }
        }),
    )
}

/// Partitions the primary from all workers, but from no other node.
#[must_use]
pub fn a_balancer_renews_its_lease_and_reaches_no_worker() -> ScenarioResult {
    let world = stage(cast(&[2, 2], vec![job(40, ms(400))]));
    let mut group = Group::default();
    let mut is_parted = false;
    tell(
        world,
        Box::new(move |scene, turn| {
            group.sees(scene, turn);
            if begins(scene) && !std::mem::replace(&mut is_parted, true) {
                let primary = [group.primary()];
                let lasts = Duration::from_secs(30);
                turn.part(scene, &primary, &scene.names("w"), lasts);
            }
        }),
    )
}

/// Tracks started tasks, to detect one that starts again before the workers had time to report it
/// to the new primary.
struct Watch {
    begun: BTreeSet<u64>,
    died_at: Option<Instant>,
}

impl Watch {
    fn new() -> Watch {
        Watch { begun: BTreeSet::new(), died_at: None }
    }

    fn sees(&mut self, scene: &Scene<'_>, turn: &mut Reaction) {
        let ScenarioEvent::Begins(_, tasks, _) = &scene.what else { return };
        let is_early = self.died_at.is_some_and(|at| scene.now.since(at) < Duration::from_secs(3));
        for task in (*tasks).clone() {
            if !self.begun.insert(task) {
                turn.fact(match is_early {
                    true => "a task began again while its worker was waited for",
                    false => "a task began again when its worker had its time",
                });
            }
        }
    }
}

/// Keeps a worker down until all tasks are dispatched.
fn comes_late(world: &mut World, name: &str) {
    let process = world.named(name).expect("it is cast");
    let death = Death::Killed;
    let late = Fault::Crash { process, death, down: ms(5_400) };
    world.enter(Instant(1_000_000), late);
}

/// The workers that get all tasks.
fn early_workers() -> [String; 2] {
    ["w1", "w2"].map(str::to_owned)
}

/// Workers have tasks of the old primary, and the new one does not hear of them: neither what they
/// hold nor what ends there.
#[must_use]
pub fn the_new_primary_cannot_reach_a_worker(mistake: Option<InjectedBug>) -> ScenarioResult {
    let mut world = stage(cast(&[40, 40, 40], vec![job(80, Duration::from_secs(6))]));
    comes_late(&mut world, "w3");
    if let Some(mistake) = mistake {
        world.plant(mistake);
    }
    let mut group = Group::default();
    let mut watch = Watch::new();
    tell(
        world,
        Box::new(move |scene, turn| {
            watch.sees(scene, turn);
            if group.sees(scene, turn) {
                let auxiliary = [group.auxiliary(scene)];
                turn.part(scene, &early_workers(), &auxiliary, Duration::from_secs(8));
                let process = scene.named(&group.primary());
                let death = Death::Killed;
                let down = Duration::from_secs(25);
                turn.begin_after(ms(500), Fault::Crash { process, death, down });
                watch.died_at = Some(scene.now + ms(500));
            }
        }),
    )
}

/// The auxiliary restarts just before the primary dies. The workers with
/// tasks of the old primary cannot reach it.
#[must_use]
pub fn an_auxiliary_restarts_just_before_the_primary_dies() -> ScenarioResult {
    let mut world = stage(cast(&[40, 40, 40], vec![job(80, Duration::from_secs(6))]));
    comes_late(&mut world, "w3");
    let mut group = Group::default();
    let mut watch = Watch::new();
    tell(
        world,
        Box::new(move |scene, turn| {
            watch.sees(scene, turn);
            if group.sees(scene, turn) {
                let auxiliary = [group.auxiliary(scene)];
                turn.part(scene, &early_workers(), &auxiliary, Duration::from_secs(12));
                turn.kill(scene, &auxiliary[0], ms(60));
                let process = scene.named(&group.primary());
                let death = Death::Killed;
                let down = Duration::from_secs(25);
                turn.begin_after(ms(150), Fault::Crash { process, death, down });
                watch.died_at = Some(scene.now + ms(150));
            }
        }),
    )
}
