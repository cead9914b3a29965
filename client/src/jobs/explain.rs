//! Finds out why a task or a job is in its current state.
//!
//! Queries the masters, then the balancers that dispatch its tasks, then the workers that those
//! balancers name. The result lists nodes that do not respond; the other nodes are still queried.
//! `logic/explain.rs` merges the replies, and the caller formats them.

use std::collections::{BTreeMap, BTreeSet};

use proto::ids::{JobId, LogIndex, NodeId, TaskIndex};
use proto::status::{Reason, Role, TaskState};

use crate::connection::blocking::Client;
use crate::connection::direct::{DirectConnections, NodeReply, ReadProgress};
use crate::error::ClientError;
use crate::logic::answers::{Answer, JobSummary, NodeSummary, OutcomeRange};
use crate::logic::explain::{Reply, ReportedReason, explain_query, merge, read_reply};
use crate::logic::jobs::{JobSelector, Request};
use crate::logic::live::{Activity, activity_query, read_activities};

/// The maximum number of workers to query. A user would not read more replies.
const WORKERS: usize = 64;

/// The combined report of all tiers on a task or a whole job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskExplanation {
    pub job: JobSummary,
    /// The outcome of the task according to the masters, if the query was for a task.
    pub task: Option<OutcomeRange>,
    /// The CPU that a task requires, in thousandths of a CPU.
    pub cpu_milli: u64,
    /// The memory that a task requires, in bytes, or 0 if the job does not specify it.
    pub memory_bytes: u64,
    /// The reasons, most important first.
    pub told: Vec<ReportedReason>,
    /// The matching tasks that the queried workers are running now.
    pub running: Vec<(NodeId, Activity)>,
    /// The nodes that did not reply to the query.
    pub silent: Vec<NodeSummary>,
    /// The nodes that the other fields refer to. Empty if only the masters were queried.
    pub nodes: Vec<NodeSummary>,
}

impl Client {
    /// Queries every node that can delay a task or a job for the reasons of its current state.
    ///
    /// # Errors
    /// [`ClientError::NoTask`], or another [`ClientError`] if the masters do not answer. Other
    /// unresponsive nodes do not cause an error.
    pub fn explain(
        &self,
        job: JobSelector,
        task: Option<TaskIndex>,
    ) -> Result<TaskExplanation, ClientError> {
        let summary = self.status(job)?;
        let job = summary.job;
        if let Some(task) = task.filter(|task| task.0 >= summary.task_count) {
            return Err(ClientError::NoTask { job, task });
        }
        let master = self.explained_by_masters(job, task)?;
        let outcome = match task {
            Some(task) => self.outcomes(job, task.0, 1)?.items.into_iter().next(),
            None => None,
        };
        let description = self.outline(job)?.full.description;
        let mut explained = TaskExplanation {
            job: summary,
            task: outcome,
            cpu_milli: u64::from(description.cpu_milli),
            memory_bytes: description.memory_bytes,
            told: Vec::new(),
            running: Vec::new(),
            silent: Vec::new(),
            nodes: Vec::new(),
        };
        let has_outcome = |range: &OutcomeRange| {
            matches!(range.state, TaskState::Done | TaskState::Failed | TaskState::Cancelled)
        };
        if explained.job.state.is_final() || explained.task.as_ref().is_some_and(has_outcome) {
            explained.told = merge(master.told, Vec::new(), Vec::new());
            return Ok(explained);
        }
        explained.nodes = self.nodes()?;
        let mut direct = self.connect_directly()?;
        let query = explain_query(job, task, LogIndex(0));
        let balancers = ask_balancers(&mut direct, &query, master.group, task, &mut explained);
        let workers = ask_workers(&mut direct, &query, &balancers, task, &mut explained);
        explained.told = merge(master.told, balancers, workers);
        Ok(explained)
    }

    /// Queries only the masters for the reasons of the current state of a task or a job.
    pub fn explained_by_masters(
        &self,
        job: JobId,
        task: Option<TaskIndex>,
    ) -> Result<Reply, ClientError> {
        match self.begin(Request::Explain { job, task }).wait()?? {
            Answer::Explained(reply) => Ok(reply),
            _ => Err(ClientError::OtherAnswer),
        }
    }
}

/// Queries the balancers. Uses the reply of each group's primary, or else any reply from the group.
fn ask_balancers(
    direct: &mut DirectConnections,
    query: &[u8],
    group: Option<u64>,
    task: Option<TaskIndex>,
    explained: &mut TaskExplanation,
) -> Vec<ReportedReason> {
    let is_asked = |it: &&NodeSummary| {
        // A large job can be split among several groups, but a task belongs to one.
        let is_its_group = task.is_none() || group.is_none_or(|group| group == it.group);
        it.role == Role::Balancer && !it.address.is_empty() && is_its_group
    };
    let asked: Vec<NodeSummary> = explained.nodes.iter().filter(is_asked).cloned().collect();
    let mut by_group: BTreeMap<u64, (bool, Vec<ReportedReason>)> = BTreeMap::new();
    for (node, reply) in ask(direct, &asked, query, &mut explained.silent) {
        let heard = by_group.entry(node.group).or_default();
        // Prefer the primary: an auxiliary knows where tasks are, but not what happens next.
        if node.leads || !heard.0 {
            *heard = (node.leads, reply.told);
        }
    }
    by_group.into_values().flat_map(|(_, told)| told).collect()
}

/// Queries the workers that the balancers name, for their reasons and their running tasks.
fn ask_workers(
    direct: &mut DirectConnections,
    query: &[u8],
    balancers: &[ReportedReason],
    task: Option<TaskIndex>,
    explained: &mut TaskExplanation,
) -> Vec<ReportedReason> {
    let has_tasks = |it: &&ReportedReason| {
        matches!(it.reason, Reason::AtWorker | Reason::Reporting | Reason::WorkersFull)
    };
    let named: BTreeSet<NodeId> =
        balancers.iter().filter(has_tasks).filter_map(|it| it.subject).collect();
    let is_asked = |it: &&NodeSummary| named.contains(&it.node) && !it.address.is_empty();
    let asked: Vec<NodeSummary> =
        explained.nodes.iter().filter(is_asked).take(WORKERS).cloned().collect();
    let replies = ask(direct, &asked, query, &mut explained.silent);
    let told = replies.iter().flat_map(|(_, reply)| reply.told.iter().cloned()).collect();
    let job = explained.job.job;
    let questions = replies.iter().map(|(node, _)| (&*node.address, activity_query(Some(job))));
    let running = &mut explained.running;
    direct.ask(questions.collect(), &mut |at, heard| {
        if let NodeReply::Record(record) = heard
            && let (Ok(activities), Some((node, _))) = (read_activities(record), replies.get(at))
        {
            let is_it = |it: &Activity| it.job == job && task.is_none_or(|task| task == it.task);
            let wanted = activities.into_iter().filter(is_it);
            running.extend(wanted.map(|activity| (node.node, activity)));
        }
        ReadProgress::<()>::All
    });
    running.sort_by_key(|(_, activity)| (activity.task, activity.attempt));
    told
}

/// Queries nodes and adds those that do not reply to `silent`.
fn ask<'a>(
    direct: &mut DirectConnections,
    nodes: &'a [NodeSummary],
    query: &[u8],
    silent: &mut Vec<NodeSummary>,
) -> Vec<(&'a NodeSummary, Reply)> {
    let questions = nodes.iter().map(|node| (&*node.address, query.to_vec())).collect();
    let mut replies = Vec::new();
    direct.ask(questions, &mut |at, heard| {
        let Some(node) = nodes.get(at) else { return ReadProgress::<()>::All };
        match heard {
            // Treat an unreadable reply as a missing reply.
            NodeReply::Record(record) => match read_reply(record, node.role) {
                Ok(reply) => replies.push((node, reply)),
                Err(_) => silent.push(node.clone()),
            },
            NodeReply::Refused(_) | NodeReply::Silence => silent.push(node.clone()),
        }
        ReadProgress::All
    });
    replies
}
