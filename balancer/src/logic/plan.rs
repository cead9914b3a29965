//! Decides how many tasks of which job each worker gets, as a pure function without tunable
//! parameters.
//!
//! Prefetch is measured in time. A worker gets about [`WINDOW`] of work at the job's measured rate,
//! plus enough to cover a round trip. Its slots then never wait for the network, and a worker that
//! joins late still finds work. While the rate is unknown, a worker gets one task per free slot.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use proto::access::OwnerId;
use proto::description::{ALL_CPUS, MemorySize};
use proto::ids::{JobId, MachineId, NodeId};
use proto::time::Duration;

use super::amounts::Amounts;
use super::contest::{self, Contest, Resource};
use super::locality::Site;

/// The prefetch window. It spans a few hundred round trips, and is short enough to make recalls
/// rare.
pub const WINDOW: Duration = Duration::from_millis(50);

/// The maximum number of tasks that a worker prefetches, however short they are.
pub const WINDOW_TASKS: u64 = 65_536;

/// The longest tasks of which a slot gets a second one, so that its inputs arrive in time. A more
/// urgent job waits this much longer for a slot.
const LONGEST_QUEUED: Duration = Duration::from_secs(5);

/// Returns the microseconds of the prefetch window that a task fills. One with inputs of its own fills
/// less than half, so a slot that has only one task wants another.
#[must_use]
pub fn planned_us(mean_us: f64, fetches_ahead: bool) -> f64 {
    match fetches_ahead && mean_us <= LONGEST_QUEUED.as_micros() as f64 {
        true => mean_us.min(0.45 * WINDOW.as_micros() as f64),
        false => mean_us,
    }
}

/// The resources that tasks use or that a machine offers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Resources {
    /// Thousandths of a CPU.
    pub cpu_milli: u64,
    pub memory_bytes: u64,
    /// Named resources.
    pub resources: Amounts,
    /// The time that a task requests, or that a worker has left. Zero if unset.
    pub time: Duration,
}

impl Resources {
    /// Creates a value with CPUs and memory but no named resources.
    #[must_use]
    pub fn new(cpu_milli: u64, memory_bytes: u64) -> Resources {
        Resources { cpu_milli, memory_bytes, resources: Amounts::default(), time: Duration::ZERO }
    }

    /// Returns the thousandths of a CPU that `task` takes on a machine of this size.
    fn cpu_of(&self, task: &Resources) -> u64 {
        if task.cpu_milli == u64::from(ALL_CPUS) { self.cpu_milli } else { task.cpu_milli }
    }

    /// Returns true if a machine of this size can run one task that needs `task`.
    #[must_use]
    pub fn holds(&self, task: &Resources) -> bool {
        self.cpu_of(task) <= self.cpu_milli
            && task.memory_bytes <= self.memory_bytes
            && self.resources.lanes(&Amounts::default(), &task.resources) > 0
            && (self.time == Duration::ZERO || task.time <= self.time)
    }

    /// Returns the resource that limits the number of such tasks on a machine of this size, unless only
    /// its CPUs or slots do.
    #[must_use]
    pub fn contested_by(&self, task: &Resources, slot_count: u64) -> Option<Resource> {
        let by_cpus = self.cpu_milli.checked_div(self.cpu_of(task)).unwrap_or(u64::MAX);
        let counts = task.others().map(|(resource, amount)| match resource {
            Resource::Memory => (self.memory_bytes / task.memory_bytes, resource),
            Resource::Named(key) => (u64::from(self.resources.get(key)) / amount, resource),
        });
        let (count, resource) = counts.min()?;
        (count <= by_cpus.min(slot_count)).then_some(resource)
    }

    /// Returns the amounts of all resources but the CPUs.
    pub(super) fn others(&self) -> impl Iterator<Item = (Resource, u64)> {
        contest::amounts(self.memory_bytes, &self.resources)
    }

    /// Returns the total needs of `count` such tasks.
    #[must_use]
    pub fn times(&self, count: u64) -> Resources {
        Resources {
            cpu_milli: self.cpu_milli.saturating_mul(count),
            memory_bytes: self.memory_bytes.saturating_mul(count),
            resources: self.resources.times(count),
            time: Duration::ZERO,
        }
    }

    /// Returns the sum of `self` and `other`.
    #[must_use]
    pub fn plus(&self, other: &Resources) -> Resources {
        Resources {
            cpu_milli: self.cpu_milli.saturating_add(other.cpu_milli),
            memory_bytes: self.memory_bytes.saturating_add(other.memory_bytes),
            resources: self.resources.plus(&other.resources),
            time: Duration::ZERO,
        }
    }
}

/// The planner's view of a worker that accepts tasks.
#[derive(Clone, Debug, PartialEq)]
pub struct WorkerView {
    pub worker: NodeId,
    /// The worker's machine, or nil if unknown.
    pub machine: MachineId,
    /// The only owner whose tasks a personal worker runs, or [`OwnerId::NONE`].
    pub owner: OwnerId,
    /// The number of slots.
    pub slot_count: u64,
    /// The total resources available to tasks.
    pub capacity: Resources,
    /// The total resources of the tasks that the worker holds.
    pub used: Resources,
    /// The number of tasks on the worker that occupy or wait for a slot.
    pub busy_count: u64,
    /// The estimated slot time of those tasks in microseconds, minus the work that the slots do
    /// during one round trip. May be negative.
    pub busy_us: f64,
    pub round_trip: Duration,
}

/// How urgently a worker needs tasks. The lowest is served first: a worker with an idle slot, then
/// the least loaded, then the nearest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Need {
    is_full: bool,
    /// The millionths of the slots that are busy, or, if all are, of the prefetch window.
    load: i64,
    round_trip: Duration,
}

impl Need {
    #[must_use]
    pub fn has_idle_slot(self) -> bool {
        !self.is_full
    }

    /// Returns true if the worker has a free slot or its prefetch window is less than half full.
    #[must_use]
    pub fn wants_tasks(self) -> bool {
        !self.is_full || self.load < 500_000
    }
}

impl WorkerView {
    /// Returns true if the worker may run tasks of this owner.
    #[must_use]
    pub fn serves(&self, owner: OwnerId) -> bool {
        self.owner.serves(owner)
    }

    /// Counts one more task with these needs.
    pub(super) fn add(&mut self, needs: &Resources) {
        self.busy_count += 1;
        self.used = self.used.plus(needs);
    }

    /// Counts one task with these needs less.
    pub(super) fn remove(&mut self, needs: &Resources) {
        self.busy_count = self.busy_count.saturating_sub(1);
        self.used.cpu_milli = self.used.cpu_milli.saturating_sub(needs.cpu_milli);
        self.used.memory_bytes = self.used.memory_bytes.saturating_sub(needs.memory_bytes);
        self.used.resources = self.used.resources.minus(&needs.resources);
    }

    /// Returns the number of slots without a task.
    #[must_use]
    pub fn idle_slots(&self) -> u64 {
        self.slot_count.saturating_sub(self.busy_count)
    }

    /// Returns the number of tasks in excess of the slots.
    #[must_use]
    pub fn surplus(&self) -> u64 {
        self.busy_count.saturating_sub(self.slot_count)
    }

    /// Returns how many tasks with these needs the worker could start immediately.
    #[must_use]
    pub fn startable_count(&self, needs: &Resources) -> u64 {
        let lanes = |capacity: u64, used: u64, need: u64| {
            capacity.saturating_sub(used).checked_div(need).unwrap_or(u64::MAX)
        };
        let cpu = lanes(self.capacity.cpu_milli, self.used.cpu_milli, self.capacity.cpu_of(needs));
        let memory = lanes(self.capacity.memory_bytes, self.used.memory_bytes, needs.memory_bytes);
        let resources = self.capacity.resources.lanes(&self.used.resources, &needs.resources);
        self.idle_slots().min(cpu).min(memory).min(resources)
    }

    #[must_use]
    pub fn need(&self) -> Need {
        let is_full = self.idle_slots() == 0;
        let load = match is_full {
            true if self.slot_count == 0 || self.busy_count >= WINDOW_TASKS => f64::MAX,
            true => self.filled(),
            false => self.busy_count as f64 / self.slot_count as f64,
        };
        Need { is_full, load: (load * 1e6) as i64, round_trip: self.round_trip }
    }

    /// Returns the fraction of the prefetch window that is filled. It may be negative.
    fn filled(&self) -> f64 {
        self.busy_us / window_us(self)
    }
}

/// The planner's view of the owner of a job. See `owners.rs`.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct OwnerView {
    pub id: OwnerId,
    /// The owner's share relative to the others.
    pub weight: f64,
    /// The load of the owner's dispatched tasks, divided by the weight.
    pub load: f64,
    /// All load so far, divided by the weight.
    pub served: f64,
}

/// The CPUs that a task with `--cpus all` counts as. An estimate of a usual machine.
const WHOLE_MACHINE_CPUS: u64 = 16;

/// Returns the load of one task: the microseconds of the prefetch window that it fills, for each of
/// its CPUs.
#[must_use]
pub fn task_load(needs: &Resources, mean_us: Option<f64>) -> u64 {
    let is_whole = needs.cpu_milli == u64::from(ALL_CPUS);
    let cpu_milli = if is_whole { WHOLE_MACHINE_CPUS * 1_000 } else { needs.cpu_milli.max(1_000) };
    filled_us(mean_us).saturating_mul(cpu_milli) / 1_000
}

/// Returns the microseconds of the prefetch window that one task fills, for the shares of owners.
pub(super) fn filled_us(mean_us: Option<f64>) -> u64 {
    mean_us.map_or(u64::MAX, |it| it as u64).clamp(1, WINDOW.as_micros())
}

/// The planner's view of the waiting tasks of a job that have one size of memory.
#[derive(Clone, Debug, PartialEq)]
pub struct JobView {
    pub job: JobId,
    pub size: MemorySize,
    pub owner: OwnerView,
    pub contest: Option<Contest>,
    /// The job's priority across owners.
    pub rank: i32,
    /// The job's priority among the jobs of its owner.
    pub priority: i32,
    /// The needs of one task.
    pub needs: Resources,
    /// The number of waiting tasks.
    pub pending_count: u64,
    /// For each site, an upper bound on the waiting tasks that have most of their inputs there.
    /// If set, only these tasks are dispatched.
    pub near: Option<BTreeMap<Site, u64>>,
    /// See [`planned_us`].
    pub fetches_ahead: bool,
    /// The number of dispatched tasks that occupy or wait for a slot.
    pub busy_count: u64,
    /// The number of the job's last dispatch. Later dispatches have higher numbers.
    pub served: u64,
    /// The mean time that a task occupies its slot, in microseconds. `None` until a task has ended.
    pub mean_us: Option<f64>,
    /// The workers that cannot run the job.
    pub refused_by: BTreeSet<NodeId>,
}

/// A decision to dispatch tasks of one job to one worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dispatch {
    pub worker: NodeId,
    pub job: JobId,
    pub size: MemorySize,
    /// The number of tasks.
    pub task_count: u64,
    /// True if only tasks with most of their inputs on the worker's machine may be dispatched.
    pub is_only_near: bool,
}

/// Decides which tasks to dispatch.
///
/// Workers are served in the order of their [`Need`]. Among jobs of equal rank, the owner with the lowest load
/// for their weight comes first, but not with a job that has lost its [`Contest`]. Among an owner's jobs of equal priority, the job with the fewest
/// dispatched tasks comes first, then the least recently served. A small job therefore finishes
/// promptly next to a huge one.
#[must_use]
pub fn plan(workers: &[WorkerView], jobs: &[JobView]) -> Vec<Dispatch> {
    let mut workers = workers.to_vec();
    let mut jobs = jobs.to_vec();
    let place = |at: usize, worker: &WorkerView| {
        Some(worker.need()).filter(|need| need.wants_tasks()).map(|need| Reverse((need, at)))
    };
    let mut needy: BinaryHeap<_> =
        workers.iter().enumerate().filter_map(|(at, worker)| place(at, worker)).collect();
    // The idle slots of the workers in the heap.
    let mut idle_count: u64 = workers.iter().map(WorkerView::idle_slots).sum();
    let mut dispatches = Vec::new();
    while let Some(Reverse((_, at))) = needy.pop() {
        jobs.retain(|job| job.pending_count > 0);
        let Some(first) = jobs.first() else { break };
        let is_shared = jobs.iter().any(|job| job.owner.id != first.owner.id);
        idle_count -= workers[at].idle_slots();
        let Some(job) = next_job(&workers[at], &mut jobs) else { continue };
        // A job has sites of only one kind.
        let sites = [Site::Worker(workers[at].worker), Site::Machine(workers[at].machine)];
        let near = job.near.as_ref().map(|near| sites.iter().filter_map(|it| near.get(it)).sum());
        // If the first job has no local tasks, a separate plan serves this worker after the workers
        // with better locality.
        let mut task_count = share(&workers[at], job, idle_count).min(near.unwrap_or(u64::MAX));
        let load = task_load(&job.needs, job.mean_us);
        if is_shared {
            // Small steps, so that one owner does not get a whole worker.
            task_count = task_count.min((WINDOW.as_micros() / 8 / load).max(1));
        }
        if task_count == 0 {
            // The first job does not fit now. Smaller tasks must wait too, or they would starve it.
            continue;
        }
        let worker = &mut workers[at];
        let is_only_near = near.is_some();
        dispatches.push(Dispatch {
            worker: worker.worker,
            job: job.job,
            size: job.size,
            task_count,
            is_only_near,
        });
        if let Some(near) = &mut job.near {
            for site in sites {
                near.entry(site).and_modify(|left| *left -= task_count);
            }
        }
        worker.busy_count += task_count;
        worker.used = worker.used.plus(&job.needs.times(task_count));
        let mean_us = job.mean_us.map_or(window_us(worker), |it| planned_us(it, job.fetches_ahead));
        worker.busy_us += task_count as f64 * mean_us.max(1.0);
        idle_count += worker.idle_slots();
        needy.extend(place(at, worker));
        job.busy_count += task_count;
        job.pending_count -= task_count;
        let owner = job.owner.id;
        let added = (task_count * load) as f64 / job.owner.weight;
        let added_us = (task_count * filled_us(job.mean_us)) as f64 / job.owner.weight;
        let needs = job.needs;
        for job in jobs.iter_mut().filter(|job| is_shared && job.owner.id == owner) {
            job.owner.load += added;
            job.owner.served += added;
            if let Some(contest) = &mut job.contest
                && let Some((_, amount)) = needs.others().find(|it| it.0 == contest.resource)
            {
                contest.load += added_us * amount as f64;
                contest.served += added_us * amount as f64;
            }
        }
    }
    dispatches
}

/// Returns the next job that fits the worker, in the order that [`plan`] describes.
pub(super) fn next_job<'a>(
    worker: &WorkerView,
    jobs: &'a mut [JobView],
) -> Option<&'a mut JobView> {
    let order = |job: &JobView| {
        // The bits of a float that is not negative are ordered like its value.
        let owner = (job.owner.load.to_bits(), job.owner.served.to_bits(), job.owner.id);
        (Reverse(job.rank), owner, Reverse(job.priority), job.busy_count, job.served)
    };
    let fits = |job: &JobView| {
        let is_welcome = worker.serves(job.owner.id) && !job.refused_by.contains(&worker.worker);
        is_welcome && worker.capacity.holds(&job.needs)
    };
    let claim = |job: &JobView| {
        let contest = job.contest?;
        let standing = (contest.load.to_bits(), contest.served.to_bits(), job.owner.id);
        Some(((job.rank, contest.resource), standing))
    };
    let mut winners = BTreeMap::new();
    let contesting = jobs.iter().filter(|job| job.contest.is_some() && fits(job));
    for (prize, standing) in contesting.filter_map(claim) {
        let best = winners.entry(prize).or_insert(standing);
        *best = standing.min(*best);
    }
    let has_lost = |job: &JobView| claim(job).is_some_and(|(prize, own)| winners[&prize] != own);
    jobs.iter_mut().filter(|job| fits(job) && !has_lost(job)).min_by_key(|job| order(job))
}

/// Returns the slot time of a worker's whole prefetch window, in microseconds.
fn window_us(worker: &WorkerView) -> f64 {
    WINDOW.as_micros() as f64 * worker.slot_count as f64
}

/// Returns how many tasks of a job a worker gets: one per free slot, or enough to fill the prefetch
/// window if the job's rate is known. It leaves their part to the `other_idle_count` idle slots of
/// other workers.
fn share(worker: &WorkerView, job: &JobView, other_idle_count: u64) -> u64 {
    let free = worker.startable_count(&job.needs);
    let ahead = match job.mean_us {
        Some(mean_us) if worker.filled() < 0.5 => {
            // Tasks that need more than a slot would queue up for too long.
            let mean_us = planned_us(mean_us, job.fetches_ahead && free == worker.idle_slots());
            let left_us = (window_us(worker) - worker.busy_us).max(0.0);
            // Count tasks shorter than a microsecond as one microsecond. The task count limits the
            // window then.
            let by_time = (left_us / mean_us.max(1.0)) as u64;
            by_time.min(WINDOW_TASKS.saturating_sub(worker.busy_count))
        }
        _ => 0,
    };
    let own = worker.idle_slots().max(1);
    let part = job.pending_count.div_ceil(own + other_idle_count).saturating_mul(own);
    ahead.min(part).max(free).min(job.pending_count)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::logic) fn worker(
        id: u128,
        slot_count: u64,
        busy_count: u64,
        busy_us: f64,
    ) -> WorkerView {
        let capacity = Resources::new(1000 * slot_count, 1 << 30);
        let used = Resources::new(1000 * busy_count, 0);
        let machine = MachineId(id);
        WorkerView {
            worker: NodeId(id),
            owner: OwnerId::NONE,
            machine,
            slot_count,
            capacity,
            used,
            busy_count,
            busy_us,
            round_trip: Duration::ZERO,
        }
    }

    pub(in crate::logic) fn job(
        id: u128,
        pending_count: u64,
        busy_count: u64,
        mean_us: Option<f64>,
    ) -> JobView {
        let needs = Resources::new(1000, 0);
        JobView {
            job: JobId(id),
            size: MemorySize::First,
            owner: OwnerView { weight: 1.0, ..OwnerView::default() },
            contest: None,
            rank: 0,
            priority: 0,
            needs,
            pending_count,
            near: None,
            fetches_ahead: false,
            busy_count,
            served: 0,
            refused_by: Default::default(),
            mean_us,
        }
    }

    fn of(dispatches: &[Dispatch], id: u128) -> u64 {
        dispatches
            .iter()
            .filter(|dispatch| dispatch.job == JobId(id))
            .map(|dispatch| dispatch.task_count)
            .sum()
    }

    #[test]
    fn one_task_for_each_slot_while_the_rate_is_unknown() {
        let dispatches =
            plan(&[worker(1, 2, 0, 0.0), worker(2, 2, 0, 0.0)], &[job(9, 100, 0, None)]);
        assert_eq!(of(&dispatches, 9), 4);
    }

    #[test]
    fn a_known_rate_fills_the_window_and_no_more() {
        let dispatches = plan(&[worker(1, 2, 0, 0.0)], &[job(9, 1_000_000, 0, Some(20.0))]);
        assert_eq!(of(&dispatches, 9), 5_000);
        let full = plan(&[worker(1, 2, 5_000, 100_000.0)], &[job(9, 1_000_000, 0, Some(20.0))]);
        assert!(full.is_empty());
    }

    #[test]
    fn long_tasks_are_not_prefetched() {
        let dispatches = plan(&[worker(1, 4, 0, 0.0)], &[job(9, 100, 0, Some(10e6))]);
        assert_eq!(of(&dispatches, 9), 4);
    }

    #[test]
    fn a_slot_gets_a_second_task_whose_inputs_can_arrive_meanwhile() {
        let fetching = |mean_us| JobView { fetches_ahead: true, ..job(9, 100, 0, Some(mean_us)) };
        let idle = worker(1, 1, 0, 0.0);
        let one = planned_us(1e6, true);
        for (worker, job, count) in [
            (idle.clone(), fetching(1e6), 2),
            (worker(1, 1, 1, one), fetching(1e6), 1),
            (worker(1, 1, 2, 2.0 * one), fetching(1e6), 0),
            (idle, fetching(10e6), 1),
            (worker(1, 4, 0, 0.0), JobView { needs: Resources::new(4000, 0), ..fetching(1e6) }, 1),
        ] {
            assert_eq!(of(&plan(&[worker], &[job]), 9), count);
        }
    }

    #[test]
    fn prefetch_of_very_short_tasks_is_bounded() {
        let dispatches = plan(&[worker(1, 2, 0, 0.0)], &[job(9, u64::MAX, 0, Some(0.0))]);
        assert_eq!(of(&dispatches, 9), WINDOW_TASKS);
    }

    #[test]
    fn a_small_job_comes_before_a_huge_one_of_the_same_priority() {
        let huge = job(1, 1 << 40, 10_000, Some(100.0));
        let dispatches = plan(&[worker(1, 2, 0, 0.0)], &[huge, job(2, 3, 0, Some(100.0))]);
        assert_eq!(dispatches.first().map(|dispatch| dispatch.job), Some(JobId(2)));
        assert_eq!(of(&dispatches, 2), 3);
        assert!(of(&dispatches, 1) > 0);
    }

    #[test]
    fn a_higher_priority_is_dispatched_first() {
        let urgent = JobView { priority: 5, ..job(2, 2, 50, None) };
        let dispatches = plan(&[worker(1, 2, 0, 0.0)], &[urgent, job(1, 10, 0, None)]);
        assert_eq!(of(&dispatches, 2), 2);
        assert_eq!(of(&dispatches, 1), 0);
    }

    fn owned(id: u128, owner: u128, weight: f64, mean_us: Option<f64>) -> JobView {
        let owner = OwnerView { id: OwnerId(owner), weight, ..OwnerView::default() };
        JobView { owner, ..job(id, 1_000_000, 0, mean_us) }
    }

    #[test]
    fn owners_share_slots_by_weight_whatever_their_jobs_and_priorities() {
        let mut jobs: Vec<_> =
            (10..60).map(|id| JobView { priority: 9, ..owned(id, 1, 1.0, None) }).collect();
        jobs.push(owned(2, 2, 3.0, None));
        assert_eq!(of(&plan(&[worker(1, 16, 0, 0.0)], &jobs), 2), 12);
        jobs[0].rank = 1;
        assert_eq!(of(&plan(&[worker(1, 16, 0, 0.0)], &jobs), 10), 16);
    }

    #[test]
    fn owners_of_short_tasks_share_the_time_and_not_the_count() {
        let jobs = [owned(1, 1, 1.0, Some(100.0)), owned(2, 2, 1.0, Some(1_000.0))];
        let dispatches = plan(&[worker(1, 8, 0, 0.0)], &jobs);
        let ratio = of(&dispatches, 1) as f64 / of(&dispatches, 2) as f64;
        assert!((9.0..11.0).contains(&ratio), "{ratio}");
    }

    #[test]
    fn a_contested_resource_is_shared_whatever_else_the_owners_run() {
        let gpus = |count| Amounts::of([proto::messages::task::ResourceAmount::new("gpu", count)]);
        let mut machine = worker(1, 32, 20, 0.0);
        machine.capacity.resources = gpus(8);
        let needs = Resources { resources: gpus(1), ..Resources::new(1000, 1 << 20) };
        let resource = machine.capacity.contested_by(&needs, 32).unwrap();
        assert!(matches!(resource, Resource::Named(_)));
        assert_eq!(machine.capacity.contested_by(&Resources::new(1000, 1 << 20), 32), None);
        let large = Resources::new(1000, 1 << 28);
        assert_eq!(machine.capacity.contested_by(&large, 32), Some(Resource::Memory));
        let contest = Some(Contest { resource, load: 0.0, served: 0.0 });
        let mut jobs = [(1, 1.0), (2, 3.0)].map(|(id, weight)| JobView {
            needs,
            contest,
            ..owned(id, id, weight, None)
        });
        jobs[1].owner.load = 1e9;
        let dispatches = plan(&[machine], &jobs);
        assert_eq!((of(&dispatches, 1), of(&dispatches, 2)), (2, 6));
    }

    #[test]
    fn a_personal_worker_gets_only_its_owners_tasks() {
        let personal = WorkerView { owner: OwnerId(2), ..worker(1, 4, 0, 0.0) };
        let dispatches = plan(&[personal], &[owned(1, 1, 1.0, None), owned(2, 2, 1.0, None)]);
        assert_eq!((of(&dispatches, 1), of(&dispatches, 2)), (0, 4));
    }

    #[test]
    fn a_task_goes_only_where_it_fits() {
        let needs = Resources::new(4000, 0);
        let wide = JobView { needs, ..job(9, 10, 0, None) };
        let dispatches =
            plan(&[worker(1, 2, 0, 0.0), worker(2, 4, 0, 0.0)], &[wide, job(8, 1, 5, None)]);
        let to = |id: u128| dispatches.iter().filter(move |dispatch| dispatch.worker == NodeId(id));
        assert!(to(1).all(|dispatch| dispatch.job == JobId(8)), "{dispatches:?}");
        assert!(to(2).any(|dispatch| dispatch.job == JobId(9)), "{dispatches:?}");
    }

    #[test]
    fn wide_tasks_are_spread_instead_of_queued() {
        let needs = Resources::new(4000, 0);
        let wide = JobView { needs, ..job(9, 4, 0, None) };
        let dispatches = plan(&[worker(1, 4, 0, 0.0), worker(2, 4, 0, 0.0)], &[wide]);
        let counts: Vec<_> =
            dispatches.iter().map(|dispatch| (dispatch.worker.0, dispatch.task_count)).collect();
        assert_eq!(counts, [(1, 1), (2, 1)]);
    }

    #[test]
    fn a_task_goes_to_the_free_worker_that_has_its_inputs() {
        let near = Some(BTreeMap::from([3, 4].map(|it| (Site::Machine(MachineId(it)), 1))));
        let workers: Vec<_> = (1..=4).map(|id| worker(id, 2, 0, 0.0)).collect();
        let dispatches = plan(&workers, &[JobView { near, ..job(9, 2, 0, None) }]);
        let who = dispatches.iter().map(|it| (it.worker.0, it.task_count)).collect::<Vec<_>>();
        assert_eq!(who, [(3, 1), (4, 1)]);
        assert!(dispatches.iter().all(|it| it.is_only_near));
    }

    #[test]
    fn the_nearest_idle_worker_comes_first() {
        let away = |id, ms: u64| WorkerView {
            round_trip: Duration::from_millis(ms),
            ..worker(id, 1, 0, -1e3 * ms as f64)
        };
        let dispatches = plan(&[away(1, 80), away(2, 1), away(3, 20)], &[job(9, 2, 0, None)]);
        assert!(dispatches.iter().map(|it| it.worker.0).eq([2, 3]));
    }

    #[test]
    fn no_worker_prefetches_a_task_that_an_idle_one_could_start() {
        let workers: Vec<_> = (1..=100).map(|id| worker(id, 1, 0, 0.0)).collect();
        let dispatches = plan(&workers, &[job(9, 200, 0, Some(100.0))]);
        assert!(dispatches.len() == 100 && dispatches.iter().all(|it| it.task_count == 2));
    }

    #[test]
    fn work_is_spread_over_the_workers() {
        let workers: Vec<_> = (1..=5).map(|id| worker(id, 1, 0, 0.0)).collect();
        let dispatches = plan(&workers, &[job(9, 5, 0, Some(50_000.0))]);
        let mut who: Vec<_> = dispatches.iter().map(|dispatch| dispatch.worker).collect();
        who.sort();
        who.dedup();
        assert_eq!((who.len(), of(&dispatches, 9)), (5, 5));
    }
}
