//! Scenarios with several balancer groups, in which a group is lost, starts late or is only slow.

use std::collections::BTreeMap;

use proto::messages::task::{WorkerHeartbeatReply, WorkerRequest};
use proto::time::{Duration, Instant};

use super::stage::{SECOND_JOB, ScenarioResult, arrives, begins, cast_with, job, ms, stage, tell};
use crate::faults::{Death, Fault};
use crate::plans::JobPlan;
use crate::process::{ProcessSpec, place_of};
use crate::story::{Reaction, Scene};

/// The balancer, group and epoch of the last dispatch to each worker.
#[derive(Default)]
struct LastDispatches {
    last: BTreeMap<String, (String, u64, u64)>,
}

impl LastDispatches {
    /// Records a dispatch, and notes a fact if the worker's previous one came from another group.
    fn sees(&mut self, scene: &Scene<'_>, turn: &mut Reaction) {
        let Some((from, request)) = arrives::<WorkerRequest>(scene) else { return };
        let dealer = (from.to_owned(), request.group, request.epoch);
        let before = self.last.insert(scene.at.to_owned(), dealer);
        let before = before.filter(|(_, group, _)| *group != request.group);
        let Some((_, _, epoch)) = before else { return };
        turn.fact(match request.epoch < epoch {
            true => "a worker got tasks from another group, under a lower epoch",
            false => "a worker got tasks from another group, under a higher epoch",
        });
    }

    /// Returns the workers whose last dispatch came from this group.
    fn workers_of(&self, number: u64) -> Vec<String> {
        let of_group = self.last.iter().filter(|(_, (_, group, _))| *group == number);
        of_group.map(|(name, _)| name.clone()).collect()
    }

    /// Returns a balancer that dispatched for this group.
    fn of_group(&self, number: u64) -> Option<String> {
        let dispatchers = self.last.values();
        dispatchers.filter(|(_, group, _)| *group == number).map(|(name, ..)| name.clone()).next()
    }
}

/// Kills the only balancer of the second group permanently while tasks run. Its worker moves with
/// its running tasks to the first group, whose epoch is lower.
#[must_use]
pub fn a_worker_is_moved_to_a_group_whose_epoch_is_lower() -> ScenarioResult {
    let world = stage(cast_with(3, &[2, 2], vec![job(12, Duration::from_secs(8))]));
    let mut dispatchers = LastDispatches::default();
    let mut is_dead = false;
    tell(
        world,
        Box::new(move |scene, turn| {
            dispatchers.sees(scene, turn);
            if begins(scene)
                && !is_dead
                && let Some(balancer) = dispatchers.of_group(2)
            {
                is_dead = true;
                turn.fact("the only balancer of a group died");
                let process = scene.named(&balancer);
                let death = Death::ForGood;
                turn.begin_after(ms(300), Fault::Crash { process, death, down: Duration::ZERO });
            }
        }),
    )
}

/// Kills the only balancer of the second group permanently while tasks run, and cancels their job
/// before the group is declared lost. The worker then moves to a group that inherits no grant of
/// that job.
#[must_use]
pub fn a_job_is_cancelled_while_its_group_has_nobody() -> ScenarioResult {
    let plan = JobPlan { cancel_after: Some(ms(3_000)), ..job(12, Duration::from_secs(60)) };
    let world = stage(cast_with(3, &[2, 2], vec![plan]));
    let mut dispatchers = LastDispatches::default();
    let mut left = Vec::new();
    tell(
        world,
        Box::new(move |scene, turn| {
            dispatchers.sees(scene, turn);
            if begins(scene)
                && left.is_empty()
                && let Some(balancer) = dispatchers.of_group(2)
            {
                left = dispatchers.workers_of(2);
                turn.fact("the only balancer of a group died");
                let process = scene.named(&balancer);
                let death = Death::ForGood;
                turn.begin_after(ms(300), Fault::Crash { process, death, down: Duration::ZERO });
            }
            if let Some((_, reply)) = arrives::<WorkerHeartbeatReply>(scene)
                && reply.range_count > 0
                && left.iter().any(|name| name == scene.at)
            {
                turn.fact("a worker that was left was told what to kill");
            }
        }),
    )
}

/// Returns the names of a group's balancers according to the leader.
fn seats(scene: &Scene<'_>, number: u64) -> Vec<String> {
    let masters = scene.names("m");
    let leader = masters.iter().find(|name| scene.leads(name));
    let cluster = leader.and_then(|name| scene.cluster(name));
    let Some(group) = cluster.and_then(|it| it.nodes.groups.get(&number)) else {
        return Vec::new();
    };
    let seats = [group.primary, group.auxiliary].into_iter().flatten();
    seats.map(|node| ProcessSpec::Balancer { place: place_of(node) }.name()).collect()
}

/// Returns a second job, to be submitted after the groups have changed.
fn later(task_count: u64, after: Duration) -> JobPlan {
    JobPlan { job: SECOND_JOB, after, ..job(task_count, ms(500)) }
}

/// Pauses both balancers of the second group until the group is lost, then resumes them. A second
/// job is submitted once they have had time to get a new role.
#[must_use]
pub fn a_group_is_lost_while_its_balancers_stand_still() -> ScenarioResult {
    let plans = vec![job(20, Duration::from_secs(4)), later(20, Duration::from_secs(28))];
    let world = stage(cast_with(4, &[2, 2], plans));
    let mut dispatchers = LastDispatches::default();
    let mut frozen = Vec::new();
    tell(
        world,
        Box::new(move |scene, turn| {
            dispatchers.sees(scene, turn);
            if let Some((from, _)) = arrives::<WorkerRequest>(scene)
                && scene.now >= Instant(0) + Duration::from_secs(28)
                && frozen.iter().any(|name| name == from)
            {
                turn.fact("a balancer that was frozen dispatches again");
            }
            if begins(scene) && frozen.is_empty() && dispatchers.of_group(2).is_some() {
                turn.fact("a group was frozen");
                frozen = seats(scene, 2);
                for name in &frozen {
                    let process = scene.named(name);
                    let lasts = Duration::from_secs(10);
                    turn.begin_after(ms(300), Fault::Pause { process, lasts });
                }
            }
        }),
    )
}

/// Starts a third balancer while tasks run. It forms a new group and gets a worker, and both groups
/// then share a second job.
#[must_use]
pub fn a_third_balancer_comes_while_tasks_run() -> ScenarioResult {
    let plans = vec![job(60, Duration::from_secs(2)), later(40, Duration::from_secs(14))];
    let mut world = stage(cast_with(3, &[2, 2, 2, 2], plans));
    let process = world.named("b3").expect("it is cast");
    let death = Death::Killed;
    // Kill it before it sends anything.
    world.enter(Instant(1), Fault::Crash { process, death, down: Duration::from_secs(9) });
    let mut dispatchers = LastDispatches::default();
    tell(world, Box::new(move |scene, turn| dispatchers.sees(scene, turn)))
}
