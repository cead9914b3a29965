//! Measures how long a cluster takes to recover after a process is killed.
//!
//! The time runs from the kill until the work that depended on the process resumes. The process
//! stays dead until then, and is restarted before the next kill.
//!
//! The load consists of 10 ms tasks that log each execution. Reruns are counted from that log, not
//! from the cluster's own reports.

mod load;

use std::collections::BTreeMap;

use client::Client;
use launch::dev;
use node::clock::Clock;
use proto::ids::{BlockId, FileId, NodeId};
use proto::status::Role;
use proto::time::{Duration, Instant};
use rustix::process::{Pid, Signal, kill_process};
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};

use self::load::{Load, Moment, POLL_INTERVAL, TIMEOUT};
use super::cluster::BenchCluster;
use super::report::{Line, Printer, ms, quantile};
use crate::flags::Bench;

/// The pause after a restart. It lets a balancer synchronize with its partner and a worker receive
/// tasks again.
const RESTART_PAUSE: Duration = Duration::from_millis(1_500);

/// The minimum time to observe the cluster after killing a leader or primary. It outlasts the
/// workers' prefetched tasks and every recovery target.
const OBSERVATION_TIME: Duration = Duration::from_secs(3);

/// A slower reply came from a different master than the first one tried. Outcomes that are new in
/// it may have been recorded earlier.
const ANSWER: Duration = Duration::from_millis(100);

/// The number of progress observations needed after a stall before it counts as over.
const STEADY: usize = 10;

/// The time within which a result sent just before a worker's death is recorded.
const ON_THE_WAY: Duration = Duration::from_millis(100);

/// The maximum number of tries to kill a worker in the middle of a task.
const DRAWS: u32 = 10;

/// The number of single-block files, enough for each node to be the first owner of some.
const FILES: u64 = 120;

const FILE_BYTES: usize = 4_096;

/// Runs the measurements.
pub(super) fn run(cluster: &BenchCluster, flags: &Bench, printer: Printer) -> Result<(), Failure> {
    let mut bench = Recover {
        cluster,
        clock: Clock::start(),
        load: Load::begin(cluster)?,
        moments: Vec::new(),
    };
    let kills = flags.kills;
    let workers = bench.each(kills, Recover::worker)?;
    printer.line(&line("worker_ms", workers))?;
    let balancers = bench.each(kills, Recover::balancer)?;
    printer.line(&line("balancer_ms", balancers))?;
    let leaders = bench.each(kills, Recover::leader)?;
    printer.line(&line("leader_ms", leaders))?;
    let files = Files::put(cluster.client())?;
    let reads = bench.each(kills, |bench, round| bench.storage(round, &files))?;
    printer.line(&line("storage_read_ms", reads))?;
    let mut again = bench.load.end(cluster, &bench.moments)?;
    again.sort_unstable();
    // Wrap the counts as durations to reuse `quantile`.
    let again: Vec<Duration> = again.into_iter().map(Duration).collect();
    let share = |share| quantile(&again, share).unwrap_or_default().as_micros() as f64;
    let line = Line::new("recover", "rerun_tasks", share(0.5), "tasks");
    printer.line(&line.up_to(share(0.95), share(1.0)))
}

fn line(metric: &'static str, mut times: Vec<Duration>) -> Line {
    times.sort_unstable();
    let share = |share| ms(quantile(&times, share).unwrap_or_default());
    Line::new("recover", metric, share(0.5), "ms").up_to(share(0.95), share(1.0))
}

struct Recover<'a> {
    cluster: &'a BenchCluster,
    clock: Clock,
    load: Load,
    /// The progress of the load at each kill.
    moments: Vec<Moment>,
}

impl Recover<'_> {
    /// Calls `kill` for `kills` rounds and restarts the victim after each. Returns the recovery
    /// times.
    fn each(
        &mut self,
        kills: u32,
        mut kill: impl FnMut(&mut Self, u32) -> Result<(String, Duration), Failure>,
    ) -> Result<Vec<Duration>, Failure> {
        let mut times = Vec::new();
        for round in 0..kills {
            let (dead, time) = kill(self, round)?;
            times.push(time);
            self.repair(&dead)?;
        }
        Ok(times)
    }

    /// Restarts a dead process, and waits until the cluster is complete and has settled.
    fn repair(&self, dead: &str) -> Result<(), Failure> {
        let begin = self.clock.now();
        // The supervisor may not have noticed the death yet.
        while dev::is_running(self.cluster.folder(), dead) {
            self.check_timeout(begin, self.clock.now(), dead)?;
            std::thread::sleep(POLL_INTERVAL.to_std());
        }
        dev::start_again(self.cluster.folder(), dead)?;
        loop {
            let lacks = dev::lacks(self.cluster.folder(), self.cluster.client())?;
            if lacks.is_empty() {
                break;
            }
            if self.clock.now().since(begin) > TIMEOUT {
                let text = format!("the cluster lacks {} for {TIMEOUT}", lacks.join(", "));
                return Err(Failure::failed(text));
            }
            std::thread::sleep(POLL_INTERVAL.to_std());
        }
        self.pause(RESTART_PAUSE);
        Ok(())
    }

    fn pause(&self, span: Duration) {
        let end = self.clock.now() + span;
        while self.clock.now() < end {
            std::thread::sleep(end.since(self.clock.now()).to_std());
        }
    }

    /// Records the progress of the load, then kills a process.
    fn kill(&mut self, pid: u32) -> Result<Instant, Failure> {
        let moment = self.load.moment(self.cluster.client())?;
        self.moments.push(moment);
        let raw = i32::try_from(pid).ok().and_then(Pid::from_raw);
        let process = raw.ok_or_else(|| Failure::failed(format!("{pid} is not a process")))?;
        kill_process(process, Signal::KILL).context(|| format!("kill process {pid}"))?;
        Ok(self.clock.now())
    }

    /// Kills the workers in rotation. Measures the time until an interrupted task is recorded.
    fn worker(&mut self, round: u32) -> Result<(String, Duration), Failure> {
        for _ in 0..DRAWS {
            let processes = dev::running(self.cluster.folder(), Role::Worker)?;
            let (name, pid) = chosen(&processes, round)?;
            // Wait until the worker's task has just started to sleep.
            self.load.until_begun(&name)?;
            let killed = self.kill(pid)?;
            if let Some(time) = self.held(&name, killed)? {
                return Ok((name, time));
            }
            self.repair(&name)?;
        }
        Err(Failure::failed("no worker was killed amid a task"))
    }

    /// Returns the time from a kill until an interrupted task is recorded, or `None` if no task was
    /// interrupted.
    fn held(&self, name: &str, killed: Instant) -> Result<Option<Duration>, Failure> {
        let client = self.cluster.client();
        let mut open = self.load.begun_and_open(client, name)?;
        while !open.is_empty() {
            let before = open.len();
            self.load.close(client, &mut open)?;
            let now = self.clock.now();
            // A task that is recorded sooner had already ended, and its result was in transit.
            if open.len() < before && now.since(killed) > ON_THE_WAY {
                return Ok(Some(now.since(killed)));
            }
            self.check_timeout(killed, now, name)?;
            std::thread::sleep(POLL_INTERVAL.to_std());
        }
        Ok(None)
    }

    /// Kills the primary of the only group. Measures the time until a task dispatched by its
    /// successor is recorded.
    fn balancer(&mut self, _: u32) -> Result<(String, Duration), Failure> {
        let (name, pid) = dev::leading(self.cluster.folder(), Role::Balancer)?;
        let killed = self.kill(pid)?;
        let time = self.silence(&name, killed)?;
        Ok((name, time))
    }

    /// Kills the leading master. Measures the time until any task is recorded.
    fn leader(&mut self, _: u32) -> Result<(String, Duration), Failure> {
        let (name, pid) = dev::leading(self.cluster.folder(), Role::Master)?;
        let killed = self.kill(pid)?;
        let time = self.silence(&name, killed)?;
        Ok((name, time))
    }

    /// Returns the time from a kill to the end of the longest stall in recorded outcomes.
    fn silence(&self, name: &str, killed: Instant) -> Result<Duration, Failure> {
        let client = self.cluster.client();
        let mut silence = StallTracker::since(killed);
        let mut known = None;
        loop {
            let asked = self.clock.now();
            let count = self.load.ended(client)?;
            let now = self.clock.now();
            if now.since(asked) <= ANSWER && known.is_some_and(|known| count > known) {
                silence.ended(now);
            }
            known = Some(count);
            let is_over = now.since(killed) > OBSERVATION_TIME && silence.after >= STEADY;
            if is_over {
                return Ok(silence.longest_until(killed));
            }
            self.check_timeout(killed, now, name)?;
            std::thread::sleep(POLL_INTERVAL.to_std());
        }
    }

    fn check_timeout(&self, killed: Instant, now: Instant, name: &str) -> Result<(), Failure> {
        if now.since(killed) <= TIMEOUT {
            return Ok(());
        }
        Err(Failure::failed(format!("nothing goes on {TIMEOUT} after {name} was killed")))
    }

    /// Kills the storage nodes in rotation. Measures the time to read a file whose first owner is
    /// the dead node.
    fn storage(&mut self, round: u32, files: &Files) -> Result<(String, Duration), Failure> {
        let processes = dev::running(self.cluster.folder(), Role::Storage)?;
        let (name, pid) = chosen(&processes, round)?;
        let node = dev::node(self.cluster.folder(), &name)?;
        let mut mine = files.by_owner.get(&node).into_iter().flatten().cycle().skip(round as usize);
        let none = || Failure::failed(format!("{name} is the first owner of no file"));
        let first = mine.next().ok_or_else(none)?;
        let second = mine.next().ok_or_else(none)?;
        let client = self.cluster.client();
        client.get_bytes(*first).or_fail()?;
        let killed = self.kill(pid)?;
        client.get_bytes(*second).or_fail()?;
        let time = self.clock.now().since(killed);
        Ok((name, time))
    }
}

fn chosen(processes: &[(String, u32)], round: u32) -> Result<(String, u32), Failure> {
    let found = processes.iter().cycle().nth(round as usize % processes.len().max(1));
    found.cloned().ok_or_else(|| Failure::failed("there is no process to kill"))
}

/// A tracker for the longest stall between events.
struct StallTracker {
    last: Instant,
    longest: Duration,
    /// The end of the longest stall.
    end: Instant,
    /// The number of events since the longest stall.
    after: usize,
}

impl StallTracker {
    fn since(begin: Instant) -> StallTracker {
        StallTracker { last: begin, longest: Duration::ZERO, end: begin, after: 0 }
    }

    fn ended(&mut self, now: Instant) {
        self.after += 1;
        if now.since(self.last) > self.longest {
            self.longest = now.since(self.last);
            self.end = now;
            self.after = 0;
        }
        self.last = now;
    }

    /// Returns the time from `begin` to the end of the longest stall.
    fn longest_until(&self, begin: Instant) -> Duration {
        self.end.since(begin)
    }
}

/// Small files, grouped by the node that a read tries first.
struct Files {
    by_owner: BTreeMap<NodeId, Vec<FileId>>,
}

impl Files {
    fn put(client: &Client) -> Result<Files, Failure> {
        let mut by_owner: BTreeMap<NodeId, Vec<FileId>> = BTreeMap::new();
        let ring = client.ring().or_fail()?;
        for number in 0..FILES {
            let mut content = vec![0; FILE_BYTES];
            content.splice(..8, number.to_le_bytes());
            let file = client.put_bytes(content).or_fail()?;
            // A single-block file has the same UUID as its block.
            if let Some(owner) = ring.ring.owners(BlockId(file.0), ring.replica_count).first() {
                by_owner.entry(*owner).or_default().push(file);
            }
        }
        Ok(Files { by_owner })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_ends_with_the_event_after_the_longest_gap() {
        let mut silence = StallTracker::since(Instant(1_000));
        for now in [1_010, 1_020, 5_000, 5_010, 5_500] {
            silence.ended(Instant(now));
        }
        assert_eq!(silence.longest_until(Instant(1_000)), Duration(4_000));
        assert_eq!(silence.after, 2);
    }

    #[test]
    fn victims_take_turns() {
        let processes = [("worker-1".to_owned(), 7), ("worker-2".to_owned(), 8)];
        let pids = [0, 1, 2].map(|round| chosen(&processes, round).unwrap().1);
        assert_eq!(pids, [7, 8, 7]);
        assert!(chosen(&[], 0).is_err());
    }
}
