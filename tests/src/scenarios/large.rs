//! Scenarios with a thousand workers and slow servers, and with stragglers.

use proto::description::Noop;
use proto::ids::TaskIndex;
use proto::messages::raft::RaftMessage;
use proto::messages::task::WorkerRequest;
use proto::time::Duration;

use super::stage::{ScenarioResult, arrives, begins, cast, job, ms, stage, stage_of_seed, tell};
use crate::faults::{Death, Fault, Swarm};
use crate::inboxes::Costs;
use crate::plans::JobPlan;

/// Runs two rounds of tasks on a thousand workers, and kills the leader and then the primary.
///
/// A frame takes 1 ms, twenty times as long as was measured. The tasks of a round end together, so
/// their reports keep a master busy for longer than an election timeout.
#[must_use]
pub fn a_thousand_workers_lose_the_leader_and_the_primary(
    seed: u64,
    has_backlog: bool,
) -> ScenarioResult {
    let plan = JobPlan { after: ms(12_000), ..job(2_000, ms(9_000)) };
    let mut world = stage_of_seed(seed, Swarm::calm(), cast(&[1; 1_000], vec![plan]));
    world.charge(Costs { frame: ms(1), kib: Duration(20), has_backlog });
    let mut has_begun = false;
    let mut begun_count = 0;
    let mut leaders = Vec::new();
    tell(
        world,
        Box::new(move |scene, turn| {
            // The end of a scenario may kill another master.
            begun_count += u32::from(begins(scene));
            if (1..2_000).contains(&begun_count) && arrives::<RaftMessage>(scene).is_some() {
                let mut now = scene.names("m");
                now.retain(|it| scene.leads(it));
                let before = std::mem::replace(&mut leaders, now);
                if leaders.iter().any(|it| !before.contains(it)) {
                    turn.fact("a master leads");
                }
            }
            if let Some((primary, _)) = arrives::<WorkerRequest>(scene)
                && !std::mem::replace(&mut has_begun, true)
            {
                let leader = scene.names("m").into_iter().find(|it| scene.leads(it));
                for (after, name) in
                    [(ms(3_000), leader.as_deref().unwrap_or("m1")), (ms(6_000), primary)]
                {
                    let process = scene.named(name);
                    let death = Death::Killed;
                    turn.begin_after(after, Fault::Crash { process, death, down: ms(20_000) });
                }
            }
        }),
    )
}

/// Runs tasks of very different lengths with `--duplicate-after`, and kills the primary meanwhile.
#[must_use]
pub fn stragglers_are_duplicated_across_a_takeover() -> ScenarioResult {
    let of = |seed| Noop { seed, shortest: ms(10), longest: ms(20_000), ..Noop::default() };
    let has_straggler = |noop: &Noop| {
        let [a, b, c] = [0, 1, 2].map(|task| noop.outcome(TaskIndex(task)).duration);
        a.max(b) < ms(2_000) && c > ms(15_000)
    };
    let noop = (0..).map(of).find(has_straggler).expect("seeds do not end");
    let plan = JobPlan { noop, duplicate_after: 2, ..job(3, ms(0)) };
    let mut dispatch_count = 0;
    tell(
        stage(cast(&[1; 6], vec![plan])),
        Box::new(move |scene, turn| {
            let Some((primary, _)) = arrives::<WorkerRequest>(scene) else { return };
            dispatch_count += 1;
            if dispatch_count == 4 {
                turn.fact("a straggler was duplicated");
                turn.kill(scene, primary, ms(20_000));
            }
        }),
    )
}
