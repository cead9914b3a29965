//! Runs a pool against a simulated batch system that fails, delays and loses answers.

use std::collections::BTreeMap;

use client::logic::demand::{Demand, TaskSize};
use fastrand::Rng;
use proto::time::{Duration, Instant};

use super::decisions::{Leaving, Limits, Listed, Pool, Step};
use super::size::WorkerSize;

const MAX: u64 = 5;
const CPUS: u64 = 2;
const IDLE_S: u64 = 60;

/// An allocation, with its times in seconds.
struct Job {
    listed_from: u64,
    runs_from: u64,
    joins_at: u64,
    ends_at: u64,
    /// The ends of its running tasks.
    tasks: Vec<u64>,
    busy_at: u64,
}

struct World {
    random: Rng,
    second: u64,
    /// The share of the calls and allocations that go wrong, in percent.
    faults: u32,
    queue_s: u64,
    task_s: u64,
    is_refusing: bool,
    /// The tasks that a worker really takes.
    lanes: u64,
    /// The planted mistake: the pool forgets a start whose answer was lost.
    forgets_failed_starts: bool,
    waiting_count: u64,
    jobs: BTreeMap<String, Job>,
    start_count: u64,
    peak: u64,
    pool: Pool,
}

fn pool() -> Pool {
    let size = WorkerSize { cpu_count: CPUS as u32, ..WorkerSize::default() };
    Pool::new(Limits {
        size,
        max: MAX,
        backlog: 3,
        join_timeout: Duration::from_secs(120),
        idle_timeout: Duration::from_secs(IDLE_S),
    })
}

impl World {
    fn new(seed: u64, faults: u32, waiting_count: u64) -> World {
        World {
            random: Rng::with_seed(seed),
            second: 0,
            faults,
            queue_s: 20,
            task_s: 100,
            is_refusing: false,
            lanes: CPUS,
            forgets_failed_starts: false,
            waiting_count,
            jobs: BTreeMap::new(),
            start_count: 0,
            peak: 0,
            pool: pool(),
        }
    }

    fn now(&self) -> Instant {
        Instant(self.second * 1_000_000)
    }

    fn fails(&mut self) -> bool {
        self.random.u32(..100) < self.faults
    }

    /// Lets time pass without the pool.
    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.second += 1;
            let now = self.second;
            for job in self.jobs.values_mut().filter(|it| now >= it.joins_at) {
                job.tasks.retain(|end| *end > now);
                while self.waiting_count > 0 && (job.tasks.len() as u64) < self.lanes {
                    self.waiting_count -= 1;
                    job.tasks.push(now + self.task_s);
                }
                job.busy_at = if job.tasks.is_empty() { job.busy_at } else { now };
            }
            let has_ended = |it: &Job| now >= it.ends_at.min(it.busy_at.saturating_add(IDLE_S));
            let ended = self.jobs.extract_if(.., |_, it| has_ended(it));
            self.waiting_count += ended.map(|(_, it)| it.tasks.len() as u64).sum::<u64>();
        }
    }

    fn run(&mut self, seconds: u64) {
        let end = self.second + seconds;
        while self.second < end {
            self.pass(2);
            let mut demand = Demand::default();
            demand.size.cpu_milli = 1_000;
            demand.waiting_count = self.waiting_count;
            demand.running_count = self.jobs.values().map(|it| it.tasks.len() as u64).sum();
            demand.unfinished_count = demand.waiting_count + demand.running_count;
            let joined = self.jobs.iter().filter(|(_, it)| self.second >= it.joins_at);
            self.pool.observe(self.now(), &[demand], joined.map(|it| it.0.clone()).collect());
            self.perform();
        }
    }

    fn perform(&mut self) {
        while let Some(step) = self.pool.next(self.now()) {
            let (second, fails) = (self.second, self.fails());
            match step {
                Step::List => {
                    let listed = self.jobs.iter().filter(|(_, it)| second >= it.listed_from);
                    let line = |(token, it): (&String, &Job)| {
                        let pending = (second < it.runs_from).then(|| "Priority".to_owned());
                        (
                            token.clone(),
                            Listed { id: token.clone(), pending, cpu_count: CPUS as u32 },
                        )
                    };
                    let list =
                        if fails { Err("timeout".into()) } else { Ok(listed.map(line).collect()) };
                    self.pool.listed(self.now(), list);
                }
                Step::Start => self.start(fails),
                Step::Cancel { id, is_pending, .. } if !fails => {
                    let Some(job) = self.jobs.get(&id) else { continue };
                    assert!(second < job.joins_at, "a worker that has joined is cancelled");
                    if !is_pending || second < job.runs_from {
                        self.jobs.remove(&id);
                    }
                }
                Step::Cancel { .. } => {}
                Step::ReadLog { .. } => self.pool.read_log("no such file"),
            }
        }
    }

    fn start(&mut self, fails: bool) {
        self.start_count += 1;
        let token = self.start_count.to_string();
        let is_made = !self.is_refusing && (!fails || self.random.bool());
        if is_made {
            let listed_from = self.second + if self.fails() { self.random.u64(..14) } else { 0 };
            let runs_from = listed_from + self.random.u64(self.queue_s / 2..=self.queue_s);
            let joins_at = if self.fails() { u64::MAX } else { runs_from + 2 };
            let ends_at = if self.fails() { runs_from + self.random.u64(..200) } else { u64::MAX };
            let (tasks, busy_at) = (Vec::new(), joins_at);
            let job = Job { listed_from, runs_from, joins_at, ends_at, tasks, busy_at };
            self.jobs.insert(token.clone(), job);
            self.peak = self.peak.max(self.jobs.len() as u64);
        }
        let id = if fails || !is_made { Err("invalid account".into()) } else { Ok(token.clone()) };
        self.pool.started(self.now(), token.clone(), id);
        if fails && self.forgets_failed_starts {
            self.pool.allocations.remove(&token);
        }
    }

    /// Submits tasks now and then, and kills the pool in between.
    fn run_roughly(&mut self) {
        for _ in 0..8 {
            self.waiting_count += self.random.u64(..12);
            let seconds = self.random.u64(..400);
            self.run(seconds);
            if self.random.bool() {
                // The lock passes on after 10 s, and a new pool watches the demand first.
                self.pass(10);
                self.pool = pool();
            }
        }
    }
}

#[test]
fn under_faults_the_limit_holds_all_tasks_run_and_no_allocation_remains() {
    let mut full_count = 0;
    for seed in 0..100 {
        let mut world = World::new(seed, seed as u32 % 40, 10);
        world.run_roughly();
        world.faults = 0;
        world.run(3_000);
        assert!(world.peak <= MAX, "seed {seed}: {} allocations", world.peak);
        assert_eq!((world.waiting_count, world.jobs.len()), (0, 0), "seed {seed}");
        assert_eq!(world.pool.counts(), (0, 0), "seed {seed}");
        full_count += u64::from(world.peak == MAX);
    }
    assert!(full_count > 50, "the limit was reached only {full_count} times");
}

#[test]
fn the_check_finds_a_pool_that_forgets_a_start_without_an_answer() {
    let exceeds = |seed| {
        let mut world = World { forgets_failed_starts: true, ..World::new(seed, 35, 10) };
        world.run_roughly();
        world.peak > MAX
    };
    assert!((0..1_000).any(exceeds));
}

#[test]
fn a_pool_starts_as_many_workers_as_the_tasks_fill() {
    let mut world = World::new(1, 0, 3);
    world.run(6);
    assert_eq!(world.start_count, 2);
    assert_eq!(world.pool.sentence(), "2 started, and not joined yet");
    world.run(400);
    assert_eq!((world.start_count, world.jobs.len(), world.pool.error()), (2, 0, None));
}

#[test]
fn tasks_that_will_soon_have_started_get_no_further_worker() {
    let mut world = World { task_s: 1, ..World::new(1, 0, 2) };
    world.run(40);
    world.waiting_count = 60;
    world.run(200);
    assert_eq!((world.start_count, world.waiting_count), (1, 0));
}

#[test]
fn the_rate_of_a_worker_that_has_left_does_not_delay_the_next() {
    let mut world = World { task_s: 1, ..World::new(1, 0, 2) };
    world.run(40);
    world.waiting_count = 60;
    world.run(16);
    world.jobs.values_mut().for_each(|it| it.ends_at = 0);
    world.run(6);
    assert!(world.start_count > 1);
}

#[test]
fn an_hour_of_refusals_costs_few_calls_and_the_pool_goes_on() {
    let mut world = World { is_refusing: true, ..World::new(1, 0, 100) };
    world.run(3_600);
    assert!((8..15).contains(&world.start_count), "{}", world.start_count);
    assert_eq!(world.pool.error().unwrap(), "invalid account");
    world.is_refusing = false;
    world.run(750);
    assert_eq!((world.jobs.len() as u64, world.pool.error()), (MAX, None));
}

#[test]
fn queued_allocations_are_cancelled_without_tasks_and_when_the_pool_stops() {
    let mut world = World { queue_s: 10_000, ..World::new(1, 0, 100) };
    world.run(30);
    assert_eq!(world.pool.sentence(), "3 requested, and not granted yet: Priority");
    world.waiting_count = 1;
    world.run(60);
    assert_eq!(
        (world.jobs.keys().collect::<Vec<_>>(), world.pool.error()),
        (vec![&"1".into()], None)
    );
    world.pool.leave(world.now(), Leaving::CancelPending);
    world.perform();
    assert_eq!((world.jobs.len(), world.start_count), (0, 3));
}

#[test]
fn a_task_fits_by_cpus_memory_resources_and_time() {
    let resources = [("gpu".into(), Some(4)), ("a100".into(), None)].into();
    let time = Some(Duration::from_secs(3_600));
    let size = WorkerSize { cpu_count: 8, memory_bytes: Some(6 << 30), time, resources };
    let lanes = |change: &dyn Fn(&mut TaskSize)| {
        let mut task = TaskSize::default();
        change(&mut task);
        size.lanes(&task)
    };
    assert_eq!(lanes(&|it| it.cpu_milli = 100), Ok(8));
    assert_eq!(lanes(&|it| it.cpu_milli = proto::description::ALL_CPUS), Ok(1));
    assert_eq!(lanes(&|it| it.cpu_milli = 8_500), Err("8.5 CPUs".into()));
    assert_eq!(lanes(&|it| it.memory_bytes = 2 << 30), Ok(3));
    assert_eq!(lanes(&|it| it.resources = [("gpu".into(), 2), ("a100".into(), 1)].into()), Ok(2));
    assert_eq!(lanes(&|it| it.resources = [("fpga".into(), 1)].into()), Err("fpga=1".into()));
    assert!(lanes(&|it| it.time = Duration::from_secs(3_600)).is_err());
}

#[test]
fn workers_that_run_no_task_are_tried_one_at_a_time() {
    let mut world = World { lanes: 0, ..World::new(1, 0, 100) };
    world.run(200);
    assert_eq!(std::mem::take(&mut world.peak), 3);
    let mut said = String::new();
    for _ in 0..300 {
        world.run(10);
        said += &world.pool.sentence();
    }
    assert!(world.peak == 1 && said.contains("one at a time"), "{}", world.peak);
    world.lanes = CPUS;
    world.run(900);
    assert_eq!(world.peak, MAX);
}

/// Runs a round without tasks, in which the allocation `a` is listed or not. Returns true if it cancels.
fn cancels(pool: &mut Pool, second: u64, is_listed: bool, is_in_roster: bool) -> bool {
    let (now, mut cancels) = (Instant(second * 1_000_000), false);
    pool.observe(now, &[], is_in_roster.then(|| "a".into()).into_iter().collect());
    while let Some(step) = pool.next(now) {
        let line =
            is_listed.then(|| ("a".into(), Listed { id: "1".into(), pending: None, cpu_count: 8 }));
        if step == Step::List {
            pool.listed(now, Ok(line.into_iter().collect()));
        }
        cancels |= matches!(step, Step::Cancel { .. });
    }
    cancels
}

#[test]
fn an_allocation_that_outlives_its_worker_is_cancelled_and_unused_cpus_are_named() {
    let mut pool = pool();
    let rounds = [(1, true), (500, true), (510, false), (620, false), (640, false)];
    assert_eq!(
        rounds.map(|it| cancels(&mut pool, it.0, true, it.1)),
        [false, false, false, false, true]
    );
    assert!(
        pool.error().is_none() && pool.sentence().contains("holds 8 CPUs, and its worker uses 2")
    );
}

#[test]
fn an_allocation_that_no_list_shows_is_cancelled_before_it_is_forgotten() {
    let mut pool = pool();
    pool.started(Instant(0), "a".into(), Ok("1".into()));
    assert_eq!([1, 20, 40].map(|it| cancels(&mut pool, it, false, false)), [false, true, false]);
}
