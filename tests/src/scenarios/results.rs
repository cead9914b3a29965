//! Scenarios in which outcomes are lost, late, duplicated or contradicted.

use proto::description::Noop;
use proto::ids::JobId;
use proto::messages::node::RangesLost;
use proto::messages::relay::RelayAnswer;
use proto::messages::task::{
    AttemptRange, TaskFree, TaskSettled, WorkerRequest, WorkerStatus, WorkerStatusReply,
};
use proto::record::{Message, Record};
use proto::status::{TaskState, Verdict};
use proto::time::{Duration, Instant};
use proto::wire::items_of;

use super::stage::{
    JOB, SECOND_JOB, ScenarioResult, arrives, begins, cast, failing, job, ms, stage, tell,
};
use crate::faults::{Death, Fault};
use crate::injected_bugs::InjectedBug;
use crate::plans::JobPlan;
use crate::process::ProcessSpec;
use crate::story::{ScenarioEvent, Scene};

/// Returns the arriving worker status and its sender, if the status has this state.
fn status<'a>(scene: &'a Scene<'_>, state: TaskState) -> Option<(&'a str, WorkerStatus)> {
    arrives::<WorkerStatus>(scene).filter(|(_, status)| status.state == state.to_wire())
}

/// Returns the ranges in a record of type `M`, which must contain one list of ranges.
fn ranges_of<M: Message>(record: &Record<'_>) -> Vec<AttemptRange> {
    if record.message_type() != M::TYPE {
        return Vec::new();
    }
    let parts = record.open::<M, 1>().ok();
    let ranges =
        parts.and_then(|(_, [ranges])| items_of::<AttemptRange>(ranges).map(<[_]>::to_vec));
    ranges.unwrap_or_default()
}

/// Drops a task's completion to the masters twice, while the balancer learns that the slot is free.
/// If `dies` is true, the worker then dies and the outcome is lost.
#[must_use]
pub fn a_completion_is_lost_after_the_balancer_was_told_free(dies: bool) -> ScenarioResult {
    let mut lost = 0;
    let mut is_free = false;
    let world = stage(cast(&[1, 1], vec![job(1, ms(200))]));
    tell(
        world,
        Box::new(move |scene, turn| {
            if let Some((worker, _)) = status(scene, TaskState::Done)
                && lost < 2
            {
                lost += 1;
                turn.lose("a completion was lost");
                if dies && is_free && lost == 1 {
                    turn.kill(scene, worker, Duration::from_secs(20));
                }
            }
            if let Some((worker, _)) = arrives::<TaskFree>(scene)
                && !std::mem::replace(&mut is_free, true)
            {
                turn.fact("the balancer was told free");
                if dies && lost == 1 {
                    turn.kill(scene, worker, Duration::from_secs(20));
                }
            }
        }),
    )
}

/// Kills the leader after a failed attempt commits but before the worker gets the acknowledgement.
/// The worker reports the same attempt to the next leader.
#[must_use]
pub fn a_failed_attempt_is_reported_twice_across_a_leader_change() -> ScenarioResult {
    let plan = JobPlan { retries: 1, ..failing(&job(1, ms(200))) };
    let world = stage(cast(&[1], vec![plan]));
    let mut attempt = 0;
    let mut dead = None::<String>;
    tell(
        world,
        Box::new(move |scene, turn| {
            if let Some((_, status)) = status(scene, TaskState::Failed) {
                match &dead {
                    None => attempt = status.attempt,
                    Some(dead) if status.attempt == attempt && scene.at != dead => {
                        turn.fact("it was reported to another master");
                    }
                    Some(_) => {}
                }
            }
            if let Some((master, _)) = arrives::<WorkerStatusReply>(scene)
                && dead.is_none()
            {
                turn.lose("the acknowledgement was lost");
                let leader = scene.names("m").into_iter().find(|name| scene.leads(name));
                let leader = leader.unwrap_or_else(|| master.to_owned());
                turn.kill(scene, &leader, Duration::from_secs(30));
                dead = Some(leader);
            }
        }),
    )
}

/// Partitions a faulty worker while it runs a task. The task is dispatched to a healthy worker, and
/// during that attempt the first worker returns and reports a failure.
#[must_use]
pub fn a_cut_off_worker_reports_a_failure_while_the_second_attempt_is_well() -> ScenarioResult {
    let mut specs = cast(&[1, 1], vec![job(1, Duration::from_secs(3))]);
    for spec in &mut specs {
        if let ProcessSpec::Worker { place: 0, is_faulty, .. } = spec {
            *is_faulty = true;
        }
    }
    let mut world = stage(specs);
    let process = world.named("w2").expect("it is cast");
    let death = Death::Killed;
    // Keep the healthy worker down, so that the faulty one gets the task.
    let late = Fault::Crash { process, death, down: Duration::from_secs(7) };
    world.enter(Instant(1_000_000), late);
    let mut is_second = false;
    tell(
        world,
        Box::new(move |scene, turn| {
            if begins(scene) && scene.at == "w1" {
                let others = [scene.names("m"), scene.names("b")].concat();
                turn.part(scene, &["w1".to_owned()], &others, ms(4_500));
            }
            if begins(scene) && scene.at == "w2" {
                is_second = true;
            }
            if status(scene, TaskState::Failed).is_some() && is_second {
                turn.fact("the failure came while the second attempt ran");
            }
            if status(scene, TaskState::Done).is_some() {
                turn.fact("the second attempt was well");
            }
        }),
    )
}

/// Kills a worker during two tasks and restarts it at once. The restarted worker reports the tasks
/// as crashed, and its balancer reports them as lost.
#[must_use]
pub fn a_worker_is_restarted_while_its_tasks_run() -> ScenarioResult {
    let world = stage(cast(&[2, 1], vec![job(3, Duration::from_secs(2))]));
    let mut is_killed = false;
    tell(
        world,
        Box::new(move |scene, turn| {
            if begins(scene) && scene.at == "w1" && !std::mem::replace(&mut is_killed, true) {
                let process = scene.named("w1");
                let death = Death::Killed;
                turn.begin_after(ms(500), Fault::Crash { process, death, down: ms(50) });
            }
            if status(scene, TaskState::Crashed).is_some() {
                turn.fact("its next life reported what crashed");
            }
            if let ScenarioEvent::Arrives(_, record) = scene.what {
                let lost = ranges_of::<RangesLost>(record);
                if lost.iter().any(|range| range.state == TaskState::Lost.to_wire()) {
                    turn.fact("its balancer asked for what it held");
                }
            }
        }),
    )
}

/// Drops the first dispatch to a live worker.
#[must_use]
pub fn a_dispatch_is_lost_on_its_way_to_a_living_worker() -> ScenarioResult {
    let world = stage(cast(&[1], vec![job(3, ms(200))]));
    let mut is_lost = false;
    tell(
        world,
        Box::new(move |scene, turn| {
            if arrives::<WorkerRequest>(scene).is_some() && !std::mem::replace(&mut is_lost, true) {
                turn.lose("a dispatch was lost");
            }
            if let ScenarioEvent::Arrives(_, record) = scene.what {
                let lost = ranges_of::<RangesLost>(record);
                if lost.iter().any(|range| range.state == TaskState::Returned.to_wire()) {
                    turn.fact("the balancer asked for it as never begun");
                }
            }
        }),
    )
}

/// Drops a worker's notice to the balancers that a failed task must be retried, so that no node
/// holds the task.
#[must_use]
pub fn a_task_is_settled_and_nobody_holds_its_retry() -> ScenarioResult {
    let plan = JobPlan { retries: 1, ..failing(&job(1, ms(200))) };
    let world = stage(cast(&[1], vec![plan]));
    let mut lost = std::collections::BTreeSet::new();
    tell(
        world,
        Box::new(move |scene, turn| {
            let ScenarioEvent::Arrives(_, record) = scene.what else { return };
            let settled = ranges_of::<TaskSettled>(record);
            if settled.iter().any(|range| range.state == Verdict::Again.to_wire())
                && lost.insert(scene.at.to_owned())
            {
                turn.lose("the news of the retry was lost");
            }
            if !ranges_of::<RangesLost>(record).is_empty() {
                turn.fact("the balancer asked for the task");
            }
        }),
    )
}

/// Fails all eight tasks of a job that another needs. Two retries overlap and miss task 0, which a
/// late one does. The leader dies while the first two run.
#[must_use]
pub fn retries_add_up(mistake: Option<InjectedBug>) -> ScenarioResult {
    let retry = |number: u128, seconds, tasks: std::ops::Range<u64>| JobPlan {
        job: JobId(SECOND_JOB.0 + number),
        after: Duration::from_secs(seconds),
        task_count: tasks.end - tasks.start,
        retry_of: Some((JOB, tasks)),
        ..job(1, ms(1_000))
    };
    let waiting =
        JobPlan { job: SECOND_JOB, awaits: Some(JOB), needs_success: true, ..job(1, ms(10)) };
    let plans = [retry(1, 10, 1..7), retry(2, 10, 5..8), retry(3, 30, 0..1)];
    let mut world =
        stage(cast(&[2, 2], [&[failing(&job(8, ms(10))), waiting], &plans[..]].concat()));
    mistake.into_iter().for_each(|it| world.plant(it));
    let mut is_first = true;
    tell(
        world,
        Box::new(move |scene, turn| {
            if matches!(scene.what, ScenarioEvent::Begins(job, ..) if job != JOB)
                && let Some(leader) = scene.names("m").into_iter().find(|it| scene.leads(it))
                && std::mem::take(&mut is_first)
            {
                turn.fact("the leader died during the retries");
                turn.kill(scene, &leader, ms(3_000));
            }
        }),
    )
}

/// A job follows one in which some tasks fail, and which a retry mends late. The leader dies when
/// the first tasks of the follower run.
#[must_use]
pub fn a_follower_passes_failed_tasks(mistake: Option<InjectedBug>) -> ScenarioResult {
    let first = job(40, ms(100));
    let first = JobPlan { noop: Noop { failed_per_million: 300_000, ..first.noop }, ..first };
    let follower = JobPlan {
        job: SECOND_JOB,
        awaits: Some(JOB),
        needs_success: true,
        follows: true,
        ..job(40, ms(10))
    };
    let id = JobId(SECOND_JOB.0 + 1);
    let after = Duration::from_secs(30);
    let retry = JobPlan { job: id, after, retry_of: Some((JOB, 0..40)), ..job(40, ms(10)) };
    let mut world = stage(cast(&[2, 2], vec![first, follower, retry]));
    mistake.into_iter().for_each(|it| world.plant(it));
    let mut is_first = true;
    let mut is_retried = false;
    tell(
        world,
        Box::new(move |scene, turn| {
            let ScenarioEvent::Begins(job, ..) = scene.what else { return };
            is_retried |= job == id;
            if job == SECOND_JOB
                && !is_retried
                && let Some(leader) = scene.names("m").into_iter().find(|it| scene.leads(it))
                && std::mem::take(&mut is_first)
            {
                turn.fact("the follower began before the retry");
                turn.kill(scene, &leader, ms(3_000));
            }
        }),
    )
}

/// Four tasks fail three times each, with a delay before each retry.
#[must_use]
pub fn retries_wait(mistake: Option<InjectedBug>) -> ScenarioResult {
    let plan = JobPlan {
        retries: 2,
        retry_delay: Some(ms(4_000)),
        ..super::stage::failing(&job(4, ms(10)))
    };
    let mut world = stage(cast(&[2, 2], vec![plan]));
    mistake.into_iter().for_each(|it| world.plant(it));
    tell(world, Box::new(|_, _| {}))
}

/// A job in place is cancelled in one of two groups, and another has waited for any end of it.
#[must_use]
pub fn a_job_in_place_is_cancelled(mistake: Option<InjectedBug>) -> ScenarioResult {
    let first = JobPlan { is_in_place: true, cancel_after: Some(ms(8_000)), ..job(1, ms(60_000)) };
    let second = JobPlan { job: SECOND_JOB, awaits: Some(first.job), ..job(8, ms(100)) };
    let mut world = stage(super::stage::cast_with(3, &[2, 2], vec![first, second]));
    mistake.into_iter().for_each(|it| world.plant(it));
    tell(world, Box::new(|_, _| {}))
}

/// Four tasks of a minute that can be preempted fill all slots. Then two urgent tasks arrive.
#[must_use]
pub fn urgent_tasks_preempt(mistake: Option<InjectedBug>) -> ScenarioResult {
    let long = JobPlan { is_preemptible: true, ..job(4, ms(60_000)) };
    let urgent = JobPlan { job: SECOND_JOB, after: ms(15_000), priority: 1, ..job(2, ms(5_000)) };
    let mut world = stage(cast(&[2, 2], vec![long, urgent]));
    mistake.into_iter().for_each(|it| world.plant(it));
    tell(world, Box::new(|_, _| {}))
}

/// The tasks of two owners end side by side on one worker, while the leading master dies.
#[must_use]
pub fn two_owners_share_a_worker(mistake: Option<InjectedBug>) -> ScenarioResult {
    let plan = job(60, ms(300));
    let hers = JobPlan { owner: "anna", noop: Noop { output_bytes: 100, ..plan.noop }, ..plan };
    // Without outputs, his tasks get only segments of accounting.
    let his = JobPlan { job: SECOND_JOB, owner: "bob", ..job(60, ms(300)) };
    let third = JobPlan { job: JobId(SECOND_JOB.0 + 1), owner: "bob", ..hers.clone() };
    let mut specs = cast(&[4], vec![hers, his, third]);
    specs.extend([0, 1].map(|place| ProcessSpec::Storage { place, after: Duration::ZERO }));
    let mut world = stage(specs);
    mistake.into_iter().for_each(|it| world.plant(it));
    let mut report_count = 0;
    tell(
        world,
        Box::new(move |scene, turn| {
            if arrives::<WorkerStatus>(scene).is_some() && scene.leads(scene.at) {
                report_count += 1;
                if report_count == 20 {
                    turn.fact("the leader died");
                    turn.kill(scene, scene.at, ms(5_000));
                }
            }
        }),
    )
}

/// Two workers ask the client of a job, while first the leading master dies, and then that client.
#[must_use]
pub fn questions_pass_the_relay(mistake: Option<InjectedBug>) -> ScenarioResult {
    let mut specs = cast(&[1], vec![job(1, ms(40_000))]);
    specs.extend([0, 1, 2].map(|place| ProcessSpec::RelayClient { place, job: JOB }));
    let mut world = stage(specs);
    mistake.into_iter().for_each(|it| world.plant(it));
    let mut answer_count = 0;
    tell(
        world,
        Box::new(move |scene, turn| {
            if arrives::<RelayAnswer>(scene).is_some() && scene.leads(scene.at) {
                answer_count += 1;
                match answer_count {
                    20 => turn.kill(scene, scene.at, ms(5_000)),
                    40 => turn.kill(scene, "q1", ms(5_000)),
                    50 => turn.lose("an answer was lost"),
                    60 => turn.fact("answers went on after both deaths"),
                    _ => {}
                }
            }
        }),
    )
}
