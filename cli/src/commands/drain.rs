//! `remuda nodes drain` and `remuda nodes resume`.

use client::logic::answers::NodeSummary;
use client::{Client, Roster};
use node::clock::Clock;
use proto::ids::NodeId;
use proto::limits::NAME_BYTES;
use proto::status::Role;
use proto::time::Duration;
use serde::Deserialize;

use super::connect::{OrFail, connect};
use super::roster::{described, select};
use crate::failure::Failure;
use crate::flags::{DrainNodes, Workers};
use crate::output;

/// The interval between requests for the workers' status.
const PAUSE: Duration = Duration::from_millis(200);

/// The highest age of a worker's status, which it publishes every second.
const STATUS_AGE: Duration = Duration::from_millis(1_200);

/// How long a worker may take to hear of a change, or may be silent before it counts as stopped.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The part of a worker's status that shows a drain.
#[derive(Clone, Copy, Deserialize)]
struct Status {
    #[serde(default)]
    drained: bool,
    held_runs: u64,
}

/// Runs `remuda nodes drain`.
pub(super) fn drain(flags: &DrainNodes) -> Result<(), Failure> {
    if flags.reason.len() > NAME_BYTES {
        return Err(Failure::usage(format!("--reason takes at most {NAME_BYTES} bytes")));
    }
    let (client, roster, workers) = change(&flags.workers, Some(&flags.reason))?;
    let open = await_drain(&client, without_dead_namesakes(&client, &roster, &workers)?, flags)?;
    let now = client.roster().or_fail()?;
    if let Some(worker) = open.iter().find(|it| now.profile(it.node).drain.is_none()) {
        let text = format!("{} was resumed in the meantime", described(&roster, worker));
        return Err(Failure::failed(text));
    }
    for worker in &workers {
        output::print(&format!("{} is drained\n", described(&roster, worker)))?;
    }
    let Some(worker) = open.first() else { return Ok(()) };
    let text = format!(
        "{} has not confirmed it, and may still run tasks: it is stopped, cannot be reached from \
         here, or runs an older version",
        described(&roster, worker)
    );
    if flags.wait {
        return Err(Failure::failed(text));
    }
    output::note(&text);
    Ok(())
}

/// Leaves out the former workers of a machine that was set up again: those that nobody hears from,
/// while another of their name answers.
fn without_dead_namesakes(
    client: &Client,
    roster: &Roster,
    workers: &[NodeSummary],
) -> Result<Vec<NodeSummary>, Failure> {
    let answers = workers.iter().zip(client.answering(workers).or_fail()?);
    let answering: Vec<NodeId> = answers.filter(|it| it.1).map(|it| it.0.node).collect();
    let has_namesake =
        |node: &NodeId| answering.iter().any(|it| roster.name(*it) == roster.name(*node));
    let silent = workers.iter().map(|it| it.node).filter(|it| !answering.contains(it));
    let mut dead: Vec<NodeId> = silent.filter(has_namesake).collect();
    let balancers = roster.nodes.iter().filter(|it| it.role == Role::Balancer && !dead.is_empty());
    let heard = client.heard_workers(&balancers.cloned().collect::<Vec<_>>(), &dead).or_fail()?;
    dead.retain(|it| !heard.contains(it));
    Ok(workers.iter().filter(|it| !dead.contains(&it.node)).cloned().collect())
}

/// Waits until the workers confirm the drain, and returns those that have not.
fn await_drain(
    client: &Client,
    mut open: Vec<NodeSummary>,
    flags: &DrainNodes,
) -> Result<Vec<NodeSummary>, Failure> {
    // A status from before may show an earlier drain, and no tasks.
    std::thread::sleep(STATUS_AGE.to_std());
    let clock = Clock::start();
    let mut heard_at = clock.now();
    loop {
        let statuses = client.statuses(&open).or_fail()?;
        let read = |text: Option<String>| serde_json::from_str::<Status>(&text?).ok();
        let is_over = |it: Status| it.drained && (it.held_runs == 0 || !flags.wait);
        let statuses = open.into_iter().zip(statuses.into_iter().map(read));
        let left: Vec<_> = statuses.filter(|(_, it)| !it.is_some_and(is_over)).collect();
        if left.iter().any(|(_, it)| it.is_some_and(|it| it.drained)) {
            heard_at = clock.now();
        }
        let is_silent = left.iter().all(|(_, status)| status.is_none());
        open = left.into_iter().map(|(worker, _)| worker).collect();
        if open.is_empty() || is_silent && !flags.wait || clock.now().since(heard_at) > TIMEOUT {
            return Ok(open);
        }
        std::thread::sleep(PAUSE.to_std());
    }
}

/// Runs `remuda nodes resume`.
pub(super) fn resume(flags: &Workers) -> Result<(), Failure> {
    let (_, roster, workers) = change(flags, None)?;
    let line = |worker| format!("{} takes tasks again\n", described(&roster, worker));
    output::print(&workers.iter().map(line).collect::<String>())
}

/// Drains or resumes the selected workers, and returns them.
fn change(
    flags: &Workers,
    reason: Option<&str>,
) -> Result<(Client, Roster, Vec<NodeSummary>), Failure> {
    let client = connect(&flags.cluster_args)?;
    let roster = client.roster().or_fail()?;
    let mut workers = Vec::new();
    for text in &flags.nodes {
        workers.extend(select(&roster, text, Some(Role::Worker))?.into_iter().cloned());
    }
    if let Some(other) = workers.iter().find(|it| it.role != Role::Worker) {
        return Err(Failure::usage(format!("{} is not a worker", described(&roster, other))).hint(
            "other nodes can be restarted one at a time; to empty a storage node: remuda ring drain",
        ));
    }
    workers.sort_by_key(|it| it.node);
    workers.dedup();
    for NodeSummary { node, .. } in &workers {
        // A second drain, such as one with `--wait`, keeps the reason of the first.
        let known = roster.profile(*node).drain.as_deref().filter(|_| reason == Some(""));
        client.set_drain(*node, known.or(reason)).or_fail()?;
    }
    client.notify_of_drain(&workers).or_fail()?;
    Ok((client, roster, workers))
}
