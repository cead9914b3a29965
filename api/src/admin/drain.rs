//! Drains workers, so that they take no more tasks, and waits until they confirm that.

use client::logic::answers::NodeSummary;
use client::{Client, Roster};
use node::clock::Clock;
use node::status::WorkerStatus;
use node::stop::Stop;
use proto::ids::NodeId;
use proto::status::Role;
use proto::time::Duration;

use super::nodes::{described, select};
use super::pause::pause;
use crate::error::{Error, Result};
use crate::view::Published;

/// The interval between requests for the workers' status.
const PAUSE: Duration = Duration::from_millis(200);

/// The highest age of a worker's status, which it publishes every second.
const STATUS_AGE: Duration = Duration::from_millis(1_200);

/// How long a worker may take to hear of a change, or may be silent before it counts as stopped.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The end of the wait for a drain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// The workers know of it.
    Confirmed,
    /// They have also finished their tasks.
    Idle,
}

/// Returns the workers that the texts select, each once.
pub fn workers(roster: &Roster, texts: &[String]) -> Result<Vec<NodeSummary>> {
    let mut workers = Vec::new();
    for text in texts {
        workers.extend(select(roster, text, Some(Role::Worker))?.into_iter().cloned());
    }
    if let Some(other) = workers.iter().find(|it| it.role != Role::Worker) {
        return Err(Error::invalid(format!("{} is not a worker", described(roster, other))).with_hint(
            "other nodes can be restarted one at a time; to empty a storage node: remuda ring drain",
        ));
    }
    workers.sort_by_key(|it| it.node);
    workers.dedup();
    Ok(workers)
}

/// Drains workers, or resumes them if there is no reason. An empty reason keeps an earlier one.
pub fn set(
    client: &Client,
    roster: &Roster,
    workers: &[NodeSummary],
    reason: Option<&str>,
) -> Result<()> {
    for NodeSummary { node, .. } in workers {
        let known = if reason == Some("") { roster.profile(*node).drain.as_deref() } else { None };
        client.set_drain(*node, known.or(reason))?;
    }
    Ok(client.notify_of_drain(workers)?)
}

/// Tells workers to stop the tasks that have checkpoints or can be preempted, and to queue them again.
/// Returns a sentence for each worker that has not confirmed that.
pub fn requeue(client: &Client, roster: &Roster, workers: &[NodeSummary]) -> Result<Vec<String>> {
    let mut direct = client.workers()?;
    let all = std::iter::once(0..u64::MAX).collect::<Vec<_>>();
    let failure = |worker: &NodeSummary| {
        let reason = direct.requeue(&worker.address, None, &all).err()?.text;
        Some(format!("{} keeps its tasks: {reason}", described(roster, worker)))
    };
    Ok(workers.iter().filter_map(failure).collect())
}

/// Waits for drained workers. Returns a sentence about the first that has not confirmed the drain.
pub fn wait(
    client: &Client,
    roster: &Roster,
    workers: &[NodeSummary],
    until: Until,
    stop: &Stop,
) -> Result<Option<String>> {
    let open = unconfirmed(client, without_dead_namesakes(client, roster, workers)?, until, stop)?;
    let now = client.roster()?;
    if let Some(worker) = open.iter().find(|it| now.profile(it.node).drain.is_none()) {
        let text = format!("{} was resumed in the meantime", described(roster, worker));
        return Err(Error::failed(text));
    }
    Ok(open.first().map(|worker| {
        format!(
            "{} has not confirmed it, and may still run tasks: it is stopped, cannot be reached \
             from here, or runs an older version",
            described(roster, worker)
        )
    }))
}

/// Leaves out the former workers of a machine that was set up again: those that nobody hears from,
/// while another of their name answers.
fn without_dead_namesakes(
    client: &Client,
    roster: &Roster,
    workers: &[NodeSummary],
) -> Result<Vec<NodeSummary>> {
    let answers = workers.iter().zip(client.answering(workers)?);
    let answering: Vec<NodeId> = answers.filter(|it| it.1).map(|it| it.0.node).collect();
    let has_namesake =
        |node: &NodeId| answering.iter().any(|it| roster.name(*it) == roster.name(*node));
    let silent = workers.iter().map(|it| it.node).filter(|it| !answering.contains(it));
    let mut dead: Vec<NodeId> = silent.filter(has_namesake).collect();
    let balancers = roster.nodes.iter().filter(|it| it.role == Role::Balancer && !dead.is_empty());
    let heard = client.heard_workers(&balancers.cloned().collect::<Vec<_>>(), &dead)?;
    dead.retain(|it| !heard.contains(it));
    Ok(workers.iter().filter(|it| !dead.contains(&it.node)).cloned().collect())
}

/// Waits until the workers confirm the drain, and returns those that have not.
fn unconfirmed(
    client: &Client,
    mut open: Vec<NodeSummary>,
    until: Until,
    stop: &Stop,
) -> Result<Vec<NodeSummary>> {
    // A status from before may show an earlier drain, and no tasks.
    pause(STATUS_AGE, stop)?;
    let clock = Clock::start();
    let mut heard_at = clock.now();
    loop {
        let statuses = client.statuses(&open)?;
        let read = |json: Option<String>| Published::read(Role::Worker, json.as_deref()).worker;
        let is_over =
            |it: &WorkerStatus<_>| it.drained && (it.held_ranges == 0 || until == Until::Confirmed);
        let statuses = open.into_iter().zip(statuses.into_iter().map(read));
        let left: Vec<_> = statuses.filter(|(_, it)| !it.as_ref().is_some_and(is_over)).collect();
        if left.iter().any(|(_, it)| it.as_ref().is_some_and(|it| it.drained)) {
            heard_at = clock.now();
        }
        let is_silent = left.iter().all(|(_, status)| status.is_none());
        open = left.into_iter().map(|(worker, _)| worker).collect();
        if open.is_empty()
            || is_silent && until == Until::Confirmed
            || clock.now().since(heard_at) > TIMEOUT
        {
            return Ok(open);
        }
        pause(PAUSE, stop)?;
    }
}
