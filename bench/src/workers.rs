//! Measures a cluster of thousands of workers.
//!
//! The masters, balancers and storage nodes are real processes. The workers are stand-ins with the
//! shipped logic and their own sockets; see `worker/src/stand_ins.rs`. They share this machine with
//! the servers, so each phase also reports how late they were served.

mod jobs;
pub(super) mod stand_ins;

use client::Client;
use client::logic::answers::NodeSummary;
use node::clock::{Clock, time_of_day};
use node::logic::pace::Stretch;
use proto::ids::NodeId;
use proto::status::Role;
use proto::time::Duration;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};
use worker::stand_ins::LONG_FACTOR;

use self::jobs::{TimerJob, share_in_use};
use self::stand_ins::Herd;
use super::cluster::{ClusterRunner, Shape, memory};
use super::cpu::cpu_time;
use super::idle::pause;
use super::latency::one_task;
use super::report::{Line, Printer, ms, quantile};
use super::site::{MASTER_KEY, Site, node_command};
use crate::flags::{Bench, Phase};

const WORKERS: u32 = 1_000;

const JOIN_TIMEOUT: Duration = Duration::from_secs(600);

/// The time for which the idle cluster is measured: one heartbeat of 10,000 workers.
const IDLE_SPAN: Duration = Duration::from_secs(20);

/// The tries to get a server's status, which may be late under load.
const STATUS_TRIES: u32 = 10;

const SINGLE_JOBS: u32 = 200;

/// The shortest and longest time of a task under steady load.
const TASK_TIMES: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(15)];

/// The time of most tasks of the skewed job. The last hundredth takes [`LONG_FACTOR`] times as long.
const SHORT_TASK: Duration = Duration::from_millis(20);

/// The time between the submission and the first kill, and after each kill.
const KILL_PAUSE: Duration = Duration::from_secs(15);

/// The cluster under measurement.
struct Trial {
    site: Site,
    herd: Herd,
    shape: Shape,
    printer: Printer,
    /// The masters, balancers and storage nodes.
    servers: Vec<NodeSummary>,
}

/// The CPU seconds of the servers, and their counters.
#[derive(Clone, Copy, Debug, Default)]
struct Reading {
    time_s: f64,
    leader_s: f64,
    primary_s: f64,
    servers_s: f64,
    heartbeats: u64,
    entries: u64,
}

/// Runs the measurements.
pub(super) fn run(runner: &ClusterRunner, flags: &Bench, printer: Printer) -> Result<(), Failure> {
    let workers = flags.workers.unwrap_or(WORKERS);
    let slots = flags.slots.unwrap_or(1);
    let shape = Shape { workers, slots, ..Shape::of(flags) };
    let site = Site::start(runner, shape, flags.closed)?;
    let servers = site.cluster.client().nodes().or_fail()?;
    let clock = Clock::start();
    let mut trial = Trial { herd: Herd::start(&site, shape)?, site, shape, printer, servers };
    while trial.count("is_primary", "reachable_count").unwrap_or(0) < workers.into() {
        if clock.now().0 > JOIN_TIMEOUT.0 {
            return Err(Failure::failed("not all workers have joined after ten minutes"));
        }
        pause(clock, Duration::from_millis(500));
    }
    trial.print("join_s", Duration(clock.now().0).as_secs_f64(), "s")?;
    let is_wanted = |phase| flags.phases.is_empty() || flags.phases.contains(&phase);
    // The first workers learn the size of the cluster only with their next heartbeats.
    pause(clock, Stretch::of_group(workers.into()).twice(Duration::from_secs(2)));
    trial.herd.take_lag();
    let idle = if is_wanted(Phase::Idle) { trial.idle()? } else { Reading::default() };
    is_wanted(Phase::Single).then(|| trial.single()).transpose()?;
    is_wanted(Phase::Steady).then(|| trial.steady(idle)).transpose()?;
    is_wanted(Phase::Skewed).then(|| trial.skewed()).transpose()?;
    (is_wanted(Phase::Kills) && shape.masters > 1).then(|| trial.kills()).transpose()?;
    is_wanted(Phase::Survey).then(|| trial.survey()).transpose()?;
    Ok(())
}

impl Trial {
    fn idle(&mut self) -> Result<Reading, Failure> {
        let before = self.read()?;
        pause(Clock::start(), IDLE_SPAN);
        let used = self.read()?.since(before);
        self.print("idle_primary_percent", used.primary_s / used.time_s * 100.0, "%")?;
        self.print("idle_leader_percent", used.leader_s / used.time_s * 100.0, "%")?;
        self.print("heartbeat_cpu_us", used.primary_s * 1e6 / used.heartbeats as f64, "µs")?;
        for (metric, flag) in [("primary_mib", "is_primary"), ("leader_mib", "leads")] {
            self.print(metric, (memory(self.pid(flag)?, "VmRSS:")? >> 20) as f64, "MiB")?;
        }
        self.print_lag("idle_lag_ms")?;
        Ok(used)
    }

    fn single(&mut self) -> Result<(), Failure> {
        let before = self.read()?;
        let clock = Clock::start();
        let times = (0..SINGLE_JOBS).map(|_| one_task(&self.site.cluster, clock));
        let mut times = times.collect::<Result<Vec<_>, _>>()?;
        let used = self.read()?.since(before);
        times.sort_unstable();
        let at = |share| ms(quantile(&times, share).unwrap_or_default());
        self.printer
            .line(&Line::new("workers", "one_task_ms", at(0.5), "ms").up_to(at(0.95), at(1.0)))?;
        self.print("job_cpu_us", used.servers_s * 1e6 / f64::from(SINGLE_JOBS), "µs")?;
        self.print_lag("one_task_lag_ms")
    }

    /// Measures the CPU beyond that of the idle cluster, if that is known.
    fn steady(&mut self, idle: Reading) -> Result<(), Failure> {
        let before = self.read()?;
        let task_count = 3 * u64::from(self.shape.slot_count());
        let job = TimerJob::submit(self.client(), task_count, TASK_TIMES, None)?;
        job.wait(self.client())?;
        let used = self.read()?.since(before);
        let clock = Clock::start();
        job.read_back(self.client())?;
        self.print("read_back_s", Duration(clock.now().0).as_secs_f64(), "s")?;
        let idle_share = used.time_s / idle.time_s.max(1.0);
        let per =
            |used_s: f64, idle_s: f64, count| (used_s - idle_s * idle_share) * 1e6 / count as f64;
        self.print("task_cpu_us", per(used.servers_s, idle.servers_s, task_count), "µs")?;
        self.print("report_cpu_us", per(used.leader_s, idle.leader_s, used.entries), "µs")?;
        self.print_lag("steady_lag_ms")
    }

    fn skewed(&mut self) -> Result<(), Failure> {
        let slot_count = u64::from(self.shape.slot_count());
        let long_from = Some(99 * slot_count);
        let job = TimerJob::submit(self.client(), 100 * slot_count, [SHORT_TASK; 2], long_from)?;
        let time = job.wait(self.client())?;
        let ideal = SHORT_TASK.times(99 + LONG_FACTOR);
        job.read_back(self.client())?;
        let line = Line::new("workers", "skewed_s", time.as_secs_f64(), "s");
        self.printer.line(&line.beside(ideal.as_secs_f64(), "a perfect scheduler"))?;
        self.print_lag("skewed_lag_ms")
    }

    /// Kills the leader and then the primary under load.
    fn kills(&mut self) -> Result<(), Failure> {
        let clock = Clock::start();
        let term = self.count("leads", "term")?;
        let deaths = self.deaths()?;
        let task_count = 6 * u64::from(self.shape.slot_count());
        let job = TimerJob::submit(self.client(), task_count, TASK_TIMES, None)?;
        pause(clock, KILL_PAUSE);
        let from = time_of_day();
        let mut all_deaths = deaths.clone();
        for flag in ["leads", "is_primary"] {
            all_deaths.extend(self.deaths()?);
            kill(self.pid(flag)?)?;
            pause(clock, KILL_PAUSE);
        }
        let window = from.0..time_of_day().0;
        job.wait(self.client())?;
        let spans = job.read_back(self.client())?;
        all_deaths.extend(self.deaths()?);
        let false_deaths = all_deaths.values().sum::<u64>() - deaths.values().sum::<u64>();
        self.print("slots_in_use", share_in_use(&spans, &window, self.shape.slot_count()), "")?;
        self.print("false_deaths", false_deaths as f64, "workers")?;
        self.print("other_elections", (self.count("leads", "term")? - term - 1) as f64, "terms")?;
        self.print_lag("kills_lag_ms")
    }

    /// Times the commands that ask every node, after a tenth of the workers was killed.
    fn survey(&mut self) -> Result<(), Failure> {
        let Some((pid, count)) = self.herd.processes.pop() else { return Ok(()) };
        kill(pid)?;
        self.print("silent_workers", count.into(), "workers")?;
        let masters = self.servers.iter().filter(|it| it.role == Role::Master);
        let masters = masters.map(|it| it.address.as_str()).collect::<Vec<_>>().join(",");
        let cluster = if self.site.is_closed { MASTER_KEY } else { &masters };
        for (metric, command) in
            [("nodes_s", "nodes"), ("health_s", "health"), ("doctor_s", "doctor")]
        {
            let mut program = node_command(self.site.cluster.folder(), "")?;
            let clock = Clock::start();
            let output = program.args([command, "--cluster", cluster]).output();
            if output.context(|| format!("run remuda {command}"))?.stdout.is_empty() {
                return Err(Failure::failed(format!("remuda {command} has printed nothing")));
            }
            self.print(metric, Duration(clock.now().0).as_secs_f64(), "s")?;
        }
        Ok(())
    }

    fn client(&self) -> &Client {
        self.site.cluster.client()
    }

    /// Returns the status of each server that answers.
    fn statuses(&self) -> Result<Vec<(&NodeSummary, Value)>, Failure> {
        let statuses = self.servers.iter().zip(self.client().statuses(&self.servers).or_fail()?);
        Ok(statuses
            .filter_map(|(node, it)| Some((node, serde_json::from_str(&it?).ok()?)))
            .collect())
    }

    /// Returns the server whose status has this flag set, and that status.
    fn server(&self, flag: &str) -> Result<(NodeId, Value), Failure> {
        for _ in 0..STATUS_TRIES {
            let found = self.statuses()?.into_iter().find(|(_, status)| status[flag] == true);
            if let Some((node, status)) = found {
                return Ok((node.node, status));
            }
            pause(Clock::start(), Duration::from_secs(1));
        }
        Err(Failure::failed(format!("no server says `{flag}`")))
    }

    fn pid(&self, flag: &str) -> Result<u32, Failure> {
        self.site.pid_of(self.server(flag)?.0)
    }

    fn count(&self, flag: &str, name: &str) -> Result<u64, Failure> {
        Ok(self.server(flag)?.1[name].as_u64().unwrap_or(0))
    }

    /// Returns how many workers each balancer has declared dead so far.
    fn deaths(&self) -> Result<std::collections::BTreeMap<NodeId, u64>, Failure> {
        let balancers =
            self.statuses()?.into_iter().filter(|(node, _)| node.role == Role::Balancer);
        Ok(balancers
            .map(|(node, it)| (node.node, it["silent_workers"].as_u64().unwrap_or(0)))
            .collect())
    }

    fn read(&self) -> Result<Reading, Failure> {
        let cpu_s = |pid| cpu_time(pid).map(Duration::as_secs_f64);
        Ok(Reading {
            time_s: time_of_day().as_secs_f64(),
            leader_s: cpu_s(self.pid("leads")?)?,
            primary_s: cpu_s(self.pid("is_primary")?)?,
            servers_s: self.site.pids().map(cpu_s).sum::<Result<_, _>>()?,
            heartbeats: self.count("is_primary", "heartbeats")?,
            entries: self.count("leads", "applied_index")?,
        })
    }

    fn print(&self, metric: &'static str, value: f64, unit: &'static str) -> Result<(), Failure> {
        self.printer.line(&Line::new("workers", metric, value, unit))
    }

    fn print_lag(&mut self, metric: &'static str) -> Result<(), Failure> {
        let lag = self.herd.take_lag();
        self.print(metric, ms(lag), "ms")
    }
}

impl Reading {
    fn since(self, before: Reading) -> Reading {
        Reading {
            time_s: self.time_s - before.time_s,
            leader_s: self.leader_s - before.leader_s,
            primary_s: self.primary_s - before.primary_s,
            servers_s: self.servers_s - before.servers_s,
            heartbeats: self.heartbeats.saturating_sub(before.heartbeats),
            entries: self.entries.saturating_sub(before.entries),
        }
    }
}

/// Kills a child of this process. It is reaped only when the cluster ends, so its ID is still its own.
fn kill(pid: u32) -> Result<(), Failure> {
    let pid = Pid::from_raw(pid.cast_signed()).ok_or_else(|| Failure::failed("no process"))?;
    kill_process(pid, Signal::KILL).context(|| "kill a process".into())
}
