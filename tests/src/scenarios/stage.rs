//! The shared setup of named scenarios: a small cluster of all tiers, a job, and the final state.

use std::sync::Arc;

use master::logic::replicated::cluster::Cluster;
use master::logic::replicated::work::jobs::Job;
use proto::description::Noop;
use proto::ids::JobId;
use proto::record::{Message, Record};
use proto::time::{Duration, Instant};

use crate::faults::Swarm;
use crate::pipeline::worker;
use crate::plans::JobPlan;
use crate::process::ProcessSpec;
use crate::report::Outcome;
use crate::story::{Notes, ScenarioEvent, ScenarioHandler, Scene};
use crate::trace::Print;
use crate::world::World;

/// The first job of a scenario.
pub const JOB: JobId = JobId(9 << 64 | 1);

/// The second job of a scenario that has two.
pub const SECOND_JOB: JobId = JobId(9 << 64 | 2);

/// The submission time of the first job. All nodes are connected by then.
pub(super) const SUBMITTED: Duration = Duration::from_secs(6);

/// The latest time at which a scenario's faults end.
const END: Duration = Duration::from_secs(40);

#[derive(Clone, Debug)]
pub struct ScenarioResult {
    /// The result of the run.
    pub outcome: Outcome,
    /// The facts that the scenario recorded.
    pub notes: Notes,
    end: Cluster,
}

impl ScenarioResult {
    /// Returns a job from the masters' final state.
    ///
    /// # Panics
    /// Panics if there is no such job.
    #[must_use]
    pub fn job(&self, job: JobId) -> &Arc<Job> {
        self.end.jobs.get(&job).expect("the job was submitted")
    }

    /// Returns the masters' final state.
    #[must_use]
    pub fn end(&self) -> &Cluster {
        &self.end
    }

    /// Returns how often a fact was recorded.
    #[must_use]
    pub fn count(&self, fact: &str) -> u64 {
        self.notes.count(fact)
    }
}

/// Converts milliseconds to a duration.
pub(super) const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// Returns a job of `task_count` tasks that each succeed after `each`.
pub(super) fn job(task_count: u64, each: Duration) -> JobPlan {
    let noop = Noop { seed: 1, shortest: each, longest: each, ..Noop::default() };
    JobPlan::new(JOB, SUBMITTED, noop, task_count)
}

/// Returns a copy of the plan in which every task fails.
pub(super) fn failing(plan: &JobPlan) -> JobPlan {
    JobPlan { noop: Noop { failed_per_million: 1_000_000, ..plan.noop }, ..plan.clone() }
}

/// Returns three masters, two balancers, one worker per entry of `slots`, and a client if there are
/// jobs.
pub(super) fn cast(slots: &[u32], jobs: Vec<JobPlan>) -> Vec<ProcessSpec> {
    cast_with(2, slots, jobs)
}

/// Like `cast`, with the given number of balancers.
pub(super) fn cast_with(balancers: usize, slots: &[u32], jobs: Vec<JobPlan>) -> Vec<ProcessSpec> {
    let mut specs: Vec<ProcessSpec> = (0..3).map(|place| ProcessSpec::Master { place }).collect();
    specs.extend((0..balancers).map(|place| ProcessSpec::Balancer { place }));
    specs.extend(slots.iter().enumerate().map(|(place, &slots)| worker(place, slots)));
    if !jobs.is_empty() {
        specs.push(ProcessSpec::JobClient { place: 0, jobs, sends_extra_requests: false });
    }
    specs
}

pub(super) fn stage(specs: Vec<ProcessSpec>) -> World {
    stage_in(Swarm::calm(), specs)
}

/// Like `stage`, with other options.
pub(super) fn stage_in(swarm: Swarm, specs: Vec<ProcessSpec>) -> World {
    stage_of_seed(1, swarm, specs)
}

/// Like `stage_in`, for a scenario that depends on chance.
pub(super) fn stage_of_seed(seed: u64, swarm: Swarm, specs: Vec<ProcessSpec>) -> World {
    let mut world = World::of(seed, swarm, Print::Nothing, specs);
    world.heal_at(Instant(0) + END);
    world
}

/// Runs a scenario to its end.
pub(super) fn tell(mut world: World, plot: ScenarioHandler) -> ScenarioResult {
    world.tell(plot);
    let (outcome, notes, end) = world.run_scenario();
    ScenarioResult { outcome, notes, end: end.unwrap_or_default() }
}

/// Returns the arriving record and its sender, if the record is of type `M`.
pub(super) fn arrives<'a, M: Message>(scene: &'a Scene<'_>) -> Option<(&'a str, M)> {
    let ScenarioEvent::Arrives(from, record) = scene.what else { return None };
    Some((from, read(record)?))
}

fn read<M: Message>(record: &Record<'_>) -> Option<M> {
    (record.message_type() == M::TYPE).then(|| record.read::<M>().ok()).flatten()
}

/// Returns true if a worker starts tasks in this scene.
pub(super) fn begins(scene: &Scene<'_>) -> bool {
    matches!(scene.what, ScenarioEvent::Begins(..))
}
