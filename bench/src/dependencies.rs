//! Measures the masters' cost of jobs with dependencies, compared with the same jobs without them.

use std::path::Path;

use client::logic::jobs::{Change, JobSelector, Submission};
use proto::description::{After, FullDescription, JobDescription, Noop, Options, Runtime};
use proto::ids::JobId;
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};

use super::cluster::{ClusterRunner, RestartPolicy, Shape};
use super::cpu::TICKS_PER_S;
use super::idle::used;
use super::noop::new_job;
use super::report::{Line, Printer};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Graph {
    /// Each job waits for the one before it.
    Chain,
    /// All jobs wait for the first.
    Fan,
    Independent,
}

/// Runs the measurements, each on a new cluster.
pub(super) fn run(runner: &ClusterRunner, shape: Shape, printer: Printer) -> Result<(), Failure> {
    for (graph, count, cpu, log) in [
        (Graph::Chain, 1_000, "chain_cpu_s", "chain_log_bytes"),
        (Graph::Fan, 10_000, "fan_cpu_s", "fan_log_bytes"),
    ] {
        let plain = cost(runner, shape, Graph::Independent, count)?;
        let (seconds, bytes) = cost(runner, shape, graph, count)?;
        let peer = "the same jobs without dependencies";
        printer.line(&Line::new("dependencies", cpu, seconds, "s").beside(plain.0, peer))?;
        printer.line(&Line::new("dependencies", log, bytes, "B").beside(plain.1, peer))?;
    }
    Ok(())
}

/// Returns the CPU seconds of all masters and the log bytes of one. The first job is held until all
/// jobs are submitted.
fn cost(
    runner: &ClusterRunner,
    shape: Shape,
    graph: Graph,
    count: usize,
) -> Result<(f64, f64), Failure> {
    let cluster = runner.start(shape, RestartPolicy::Restart)?;
    let client = cluster.client();
    let ticks = || -> Result<u64, Failure> {
        Ok(used(&cluster)?.iter().filter(|it| it.0.starts_with("master")).map(|it| it.1).sum())
    };
    let before = ticks()?;
    let mut jobs: Vec<JobId> = Vec::with_capacity(count);
    for _ in 0..count {
        let awaited = match graph {
            Graph::Chain => jobs.last(),
            Graph::Fan => jobs.first(),
            Graph::Independent => None,
        };
        let submission = submission(jobs.is_empty(), awaited.copied())?;
        jobs.push(submission.job);
        client.submit(submission).or_fail()?;
    }
    for job in jobs.iter().take(1) {
        client.change(*job, Change::Release).or_fail()?;
    }
    // Wait for the last job first. The others have ended by then, so each costs one query in every
    // graph.
    for job in jobs.iter().rev() {
        client.wait(JobSelector::Id(*job)).or_fail()?;
    }
    let seconds = ticks()?.saturating_sub(before) as f64 / TICKS_PER_S;
    let log = cluster.folder().join("master-1/consensus/log");
    let bytes = written(&log).context(|| format!("read {}", log.display()))?;
    cluster.end().context(|| "end the cluster".into())?;
    Ok((seconds, bytes as f64))
}

fn submission(is_held: bool, awaited: Option<JobId>) -> Result<Submission, Failure> {
    let description =
        JobDescription { is_held, ..JobDescription::new(Runtime::Noop(Noop::default())) };
    let plain =
        Submission::new(new_job()?, &description, 1, Vec::new()).context(|| "make a job".into())?;
    let mut options = Options::default();
    options.after.extend(awaited.map(|job| After { job, is_any_end: false }));
    let description = FullDescription::new(description, &options).encode();
    Ok(Submission { description: description.context(|| "make a job".into())?, ..plain })
}

/// Returns the bytes written to a new log. Its files start as zeros and must not have been reused.
fn written(log: &Path) -> std::io::Result<usize> {
    let mut sum = 0;
    for file in std::fs::read_dir(log)? {
        sum += std::fs::read(file?.path())?.iter().rposition(|it| *it != 0).map_or(0, |at| at + 1);
    }
    Ok(sum)
}
