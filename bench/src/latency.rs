//! Measures the latency of one task on an idle cluster, from submission until the client knows the
//! outcome. Tasks run one at a time.

use client::logic::jobs::{JobSelector, Submission};
use node::clock::Clock;
use proto::description::{JobDescription, Noop, Runtime};
use proto::status::JobState;
use proto::time::Duration;
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};

use super::cluster::BenchCluster;
use super::noop::new_job;
use super::report::{Line, Printer, ms, quantile};
use super::turns::interleaved;

const ROUNDS: usize = 500;

/// The number of sequential messages for one task: submission, its replication and acknowledgement,
/// grant, dispatch, outcome, its replication and acknowledgement, and the reply.
const MESSAGES: f64 = 9.0;

/// The number of sequential log entries: the submission and the outcome.
const SYNCS: f64 = 2.0;

/// The approximate size of those messages.
const MESSAGE_BYTES: usize = 256;

const LIMIT: &str = "9 one-way messages at half of ZeroMQ's round trip + 2 fdatasync";

/// Runs the measurements. `sync` is the disk's median sync time.
pub(super) fn run(cluster: &BenchCluster, sync: Duration, printer: Printer) -> Result<(), Failure> {
    let clock = Clock::start();
    let (trip, mut times) = interleaved(ROUNDS, MESSAGE_BYTES, 1, |_| one_task(cluster, clock))?;
    printer.line(&Line::new("zeromq", "round_trip_p50_ms", ms(trip), "ms"))?;
    times.sort_unstable();
    let limit = MESSAGES * ms(trip) / 2.0 + SYNCS * ms(sync);
    for (metric, share) in [("p50_ms", 0.5), ("p99_ms", 0.99)] {
        let time = quantile(&times, share).unwrap_or_default();
        printer.line(&Line::new("latency", metric, ms(time), "ms").beside(limit, LIMIT))?;
    }
    Ok(())
}

/// Runs one task and returns its time.
pub(super) fn one_task(cluster: &BenchCluster, clock: Clock) -> Result<Duration, Failure> {
    let client = cluster.client();
    let job = new_job()?;
    let description = JobDescription::new(Runtime::Noop(Noop::default()));
    let submission =
        Submission::new(job, &description, 1, Vec::new()).context(|| "submit".into())?;
    let begin = clock.now();
    client.submit(submission).or_fail()?;
    let ended = client.wait(JobSelector::Id(job)).or_fail()?;
    let time = clock.now().since(begin);
    match ended.state {
        JobState::Done => Ok(time),
        state => Err(Failure::failed(format!("the task's job is {state}"))),
    }
}
