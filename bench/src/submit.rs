//! Measures how long the masters take to accept jobs of various sizes, and the leader's memory
//! cost.

use client::logic::jobs::Submission;
use node::clock::Clock;
use proto::description::{JobDescription, Noop, Runtime};
use proto::ids::JobId;
use proto::time::Duration;
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};

use super::cluster::{BenchCluster, resident_memory};
use super::noop::new_job;
use super::report::{Line, Printer, mib, ms, quantile};

/// The number of jobs of each size. The median is reported.
const ROUNDS: usize = 9;

/// A task duration that outlasts the measurement, so that no results interfere.
const TASK_TIME: Duration = Duration::from_secs(600);

/// A job size, with the metric names for its acknowledgement time and optionally its memory.
type Size = (u64, &'static str, Option<&'static str>);

const SIZES: [Size; 3] = [
    (100_000, "ack_ms_1e5", None),
    (1_000_000, "ack_ms_1e6", Some("leader_mib_1e6")),
    (100_000_000, "ack_ms_1e8", Some("leader_mib_1e8")),
];

/// Runs the measurements.
pub(super) fn run(cluster: &BenchCluster, printer: Printer) -> Result<(), Failure> {
    // Warm up: the first job pays for opening connections.
    let leader = cluster.leader()?;
    submit_and_cancel(cluster, leader, 1)?;
    for (task_count, acknowledged, memory) in SIZES {
        let mut times = Vec::with_capacity(ROUNDS);
        let mut growths = Vec::with_capacity(ROUNDS);
        for _ in 0..ROUNDS {
            let (time, growth) = submit_and_cancel(cluster, leader, task_count)?;
            times.push(time);
            growths.push(growth);
        }
        times.sort_unstable();
        growths.sort_unstable();
        let time = quantile(&times, 0.5).unwrap_or_default();
        printer.line(&Line::new("submit", acknowledged, ms(time), "ms"))?;
        if let Some(metric) = memory {
            let growth = growths.get(ROUNDS / 2).copied().unwrap_or_default();
            printer.line(&Line::new("submit", metric, mib(growth), "MiB"))?;
        }
    }
    if cluster.leader()? != leader {
        return Err(Failure::failed("another master leads now: its memory was not measured"));
    }
    Ok(())
}

/// Returns the time until a job is acknowledged, and the leader's memory growth in bytes.
fn submit_and_cancel(
    cluster: &BenchCluster,
    leader: u32,
    task_count: u64,
) -> Result<(Duration, u64), Failure> {
    let client = cluster.client();
    let job: JobId = new_job()?;
    let noop = Noop { shortest: TASK_TIME, longest: TASK_TIME, ..Noop::default() };
    let description = JobDescription::new(Runtime::Noop(noop));
    let submission =
        Submission::new(job, &description, task_count, Vec::new()).context(|| "submit".into())?;
    let clock = Clock::start();
    let before = resident_memory(leader)?;
    let begin = clock.now();
    client.submit(submission).or_fail()?;
    let time = clock.now().since(begin);
    let growth = resident_memory(leader)?.saturating_sub(before);
    client.cancel(job).or_fail()?;
    Ok((time, growth))
}
