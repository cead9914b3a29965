//! Measures the cost of an idle cluster: the CPU use of its busiest process, and the growth of its
//! log.

use client::logic::jobs::{JobSelector, Submission};
use launch::dev;
use node::clock::Clock;
use proto::description::{JobDescription, Noop, Runtime};
use proto::ids::LogIndex;
use proto::status::Role;
use proto::time::Duration;
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};

use super::cluster::BenchCluster;
use super::cpu::{TICKS_PER_S, ticks_of};
use super::noop::new_job;
use super::report::{Line, Printer};

/// The time allowed for the activity after a start and a job: registrations, accounting and leases.
const SETTLE: Duration = Duration::from_secs(5);

/// The duration of the measurement.
const SPAN: Duration = Duration::from_secs(20);

const TIERS: [Role; 4] = [Role::Master, Role::Storage, Role::Balancer, Role::Worker];

/// Runs the measurements.
pub(super) fn run(cluster: &BenchCluster, printer: Printer) -> Result<(), Failure> {
    let client = cluster.client();
    let job = new_job()?;
    let description = JobDescription::new(Runtime::Noop(Noop::default()));
    let submission =
        Submission::new(job, &description, 1, Vec::new()).context(|| "submit".into())?;
    client.submit(submission).or_fail()?;
    client.wait(JobSelector::Id(job)).or_fail()?;
    let clock = Clock::start();
    let index = || -> Result<LogIndex, Failure> {
        Ok(client.status(JobSelector::Id(job)).or_fail()?.index)
    };
    pause(clock, SETTLE);
    let entries = index()?.0;
    let before = used(cluster)?;
    let begin = clock.now();
    pause(clock, SPAN);
    let span = clock.now().since(begin).as_secs_f64();
    let after = used(cluster)?;
    let entries = index()?.0.saturating_sub(entries);
    let mut busiest = (0, "");
    for ((name, ticks), (_, earlier)) in after.iter().zip(&before) {
        busiest = busiest.max((ticks.saturating_sub(*earlier), name));
    }
    let percent = busiest.0 as f64 / TICKS_PER_S / span * 100.0;
    printer.line(&Line::new("idle", "cpu_percent", percent, "%"))?;
    if !printer.json {
        eprintln!("the busiest was {}", busiest.1);
    }
    let per_min = entries as f64 / span * 60.0;
    printer.line(&Line::new("idle", "log_entries_per_min", per_min, "entries"))
}

pub(super) fn pause(clock: Clock, span: Duration) {
    let end = clock.now() + span;
    while clock.now() < end {
        std::thread::sleep(end.since(clock.now()).to_std());
    }
}

/// Returns the CPU time that each process of the cluster has used so far, in ticks.
pub(super) fn used(cluster: &BenchCluster) -> Result<Vec<(String, u64)>, Failure> {
    let mut used = Vec::new();
    for tier in TIERS {
        for (name, pid) in dev::running(cluster.folder(), tier)? {
            used.push((name, ticks_of(pid)?.own));
        }
    }
    Ok(used)
}
