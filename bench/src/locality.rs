//! Measures the share of input bytes that tasks read from their own machine.
//!
//! It compares four workers that each share a machine with a storage node against four that do not.
//! All nodes really run on this machine, so it counts the bytes that storage nodes send through
//! sockets. Direct reads from their files do not count.

use client::{Client, Times};
use proto::description::{Input, JobDescription, Program, Runtime};
use proto::status::JobState;
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};

use super::cluster::{BenchCluster, ClusterRunner, RestartPolicy, Shape};
use super::native;
use super::report::{Line, Printer, mib};

/// The number of workers, and also of storage nodes.
const NODES: u32 = 4;

/// The number of inputs. Each is read once, by its own task.
const INPUTS: u64 = 200;

const INPUT_BYTES: u64 = 8 << 20;

const SCRIPT: &[u8] = b"#!/bin/sh\nexec cat \"$REMUDA_INPUTS/part\" >/dev/null\n";

const ALL_BYTES: &str = "bytes of all inputs";

/// Runs the measurements, each on a new cluster with one slot per worker.
pub(super) fn run(runner: &ClusterRunner, masters: u32, printer: Printer) -> Result<(), Failure> {
    let all = mib(INPUTS * INPUT_BYTES);
    let mut on = 0.0;
    for (machines, metric) in [("together", "socket_mib_on"), ("apart", "socket_mib_off")] {
        let shape = Shape { masters, workers: NODES, slots: 1 };
        let flags = ["--storage", &NODES.to_string(), "--machines", machines];
        let cluster = runner.start_with(shape, RestartPolicy::Restart, &flags)?;
        let sent = mib(read_all(&cluster)?);
        cluster.end().context(|| "end the cluster".into())?;
        printer.line(&Line::new("locality", metric, sent, "MiB").beside(all, ALL_BYTES))?;
        if machines == "together" {
            on = sent;
        }
    }
    printer.line(&Line::new("locality", "local_share", 1.0 - on / all, "of the bytes"))
}

/// Runs a job in which each task reads its input. Returns the bytes that the storage nodes sent for
/// it.
fn read_all(cluster: &BenchCluster) -> Result<u64, Failure> {
    let client = cluster.client();
    let source = cluster.folder().join("inputs");
    std::fs::create_dir(&source).context(|| format!("make {}", source.display()))?;
    let mut random = node::random::generator().context(|| "draw bytes".into())?;
    for number in 0..INPUTS {
        native::make(&source.join(number.to_string()), INPUT_BYTES, &mut random)?;
    }
    let tree = client.put_tree(&source, Times::Without, &mut |_| ()).or_fail()?.pointer;
    std::fs::remove_dir_all(&source).context(|| format!("remove {}", source.display()))?;
    let mut description =
        JobDescription::new(Runtime::Command { program: Program::Inline, arguments: Vec::new() });
    let source = client::of_pointer(tree);
    description.inputs =
        vec![Input { name: "part".to_owned(), source, entry: "{index}".to_owned() }];
    let job = client::new_job_id().context(|| "draw a job".into())?;
    let submission = client.submission(job, INPUTS, description, SCRIPT.to_vec()).or_fail()?;
    let submission = submission.with_files_of(client.sweep_round().or_fail()?);
    let before = sent_bytes(client)?;
    client.submit(submission).or_fail()?;
    let ended = client.wait(client::logic::jobs::JobSelector::Id(job)).or_fail()?;
    if ended.state != JobState::Done {
        return Err(Failure::failed(format!("the job that reads its inputs is {}", ended.state)));
    }
    Ok(sent_bytes(client)?.saturating_sub(before))
}

/// Returns the bytes that the storage nodes have sent since they started.
pub(super) fn sent_bytes(client: &Client) -> Result<u64, Failure> {
    let nodes = client.storage().or_fail()?;
    let sent = nodes.iter().map(|(node, state)| match state {
        Some(state) => Ok(state.counters.get_bytes),
        None => Err(Failure::failed(format!("storage node {} does not answer", node.node))),
    });
    sent.sum()
}
