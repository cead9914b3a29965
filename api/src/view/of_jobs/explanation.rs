//! The reasons for the state of a job or task. Nodes send a code, a number and the node concerned;
//! `sentences.rs` puts them into words.

mod display;
mod sentences;

use client::logic::explain::ReportedReason;
use client::logic::jobs::JobSelector;
use client::{ClientError, Part, TaskExplanation, WholeJob};
use node::clock::time_of_day;
use proto::ids::{NodeId, TaskIndex};
use proto::status::{self as wire, Role};
use schemars::JsonSchema;
use serde::Serialize;
use uuid::Uuid;

use self::sentences::Sentences;
use super::jobs::JobStatus;
use crate::blocking::Job;
use crate::error::{Error, Result};
use crate::view::of_cluster::pools::Pool;
use crate::view::of_cluster::storage::{Owner, owners};
use crate::view::words::Tier;

/// The reasons for the state of a job or task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Explanation {
    /// The job's UUID.
    pub job: Uuid,
    /// The task, unless the query is about the whole job.
    pub task: Option<u64>,
    /// Its state, as `remuda status` and `remuda tasks` show it.
    pub state: &'static str,
    /// The reasons for the delay, the most urgent first.
    pub reasons: Vec<Reason>,
    /// The nodes that did not answer.
    #[serde(rename = "silent")]
    pub unresponsive: Vec<UnresponsiveNode>,
    /// The owner's share in words, if tasks wait for slots and several owners have jobs.
    pub share: Option<String>,
    /// The pools that start workers for the job's owner, if tasks wait for a worker.
    pub pools: Vec<Pool>,
    /// The status of the job.
    #[serde(skip)]
    pub status: JobStatus,
}

/// One reason for the state of some tasks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Reason {
    /// An identifier for programs, such as `too_large`, `slots_busy` or `finished`.
    pub reason: &'static str,
    /// The first affected task.
    pub first_task: u64,
    /// The number of affected tasks; they need not be consecutive.
    pub tasks: u64,
    /// The tier that reports the reason.
    #[serde(rename = "told_by")]
    pub reported_by: Tier,
    /// The node that reports the reason.
    pub node: Uuid,
    /// The node that the reason is about.
    pub subject: Option<Uuid>,
    /// The name of that node.
    pub subject_name: Option<String>,
    /// A count whose meaning depends on the reason.
    pub number: u64,
    /// Additional text from the node.
    pub text: String,
    /// The reason as a sentence.
    pub words: String,
    /// The remedy, if one is needed.
    pub advice: Option<String>,
}

/// A node that did not answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct UnresponsiveNode {
    /// The node's UUID.
    pub node: Uuid,
    /// Its name, or its UUID if it has none.
    pub name: String,
    /// The kind of the node.
    pub tier: Tier,
    /// Its registered address.
    pub address: String,
    /// Its name and address in words.
    #[serde(skip)]
    pub place: String,
    /// True for an auxiliary balancer, whose absence delays nothing.
    #[serde(skip)]
    pub is_auxiliary: bool,
}

/// # Explanations
impl Job {
    /// Says why the job, or one task, is in its state, and what to do.
    pub fn explain(&self, task: Option<u64>) -> Result<Explanation> {
        let whole = self.whole()?;
        let found = self.explain_parts(&whole, task)?;
        let roster = self.client().roster()?;
        let followed = self.client().outline(self.id)?.full.options().after_each;
        let newest = self.client().outline(whole.newest().id())?.full;
        let sentences = Sentences {
            needs_resources: !newest.description.resources.is_empty(),
            has_second_size: newest.options().second_memory_bytes > 0,
            followed: followed
                .iter()
                .map(|it| self.cluster.job_with_id(it.to_uuid()).label())
                .collect(),
            explained: &found,
            roster: &roster,
            is_of_task: task.is_some(),
            now: time_of_day(),
        };
        let reasons =
            found.told.iter().map(|it| (it, self.with_job_name(it))).map(|(it, named)| Reason {
                reason: it.reason.name(),
                first_task: it.first_task,
                tasks: it.task_count,
                reported_by: Tier::of(it.tier),
                node: it.by.to_uuid(),
                subject: it.subject.map(NodeId::to_uuid),
                subject_name: it.subject.map(|node| roster.name(node)),
                number: it.number,
                text: it.text.clone(),
                words: sentences.words(&named),
                advice: sentences.advice(&named),
            });
        let unresponsive = found.silent.iter().map(|node| UnresponsiveNode {
            node: node.node.to_uuid(),
            name: roster.name(node.node),
            tier: Tier::of(node.role),
            address: node.plain_address().to_owned(),
            place: roster.place(node),
            is_auxiliary: node.role == Role::Balancer && !node.leads,
        });
        let status = JobStatus::of_whole(&whole);
        let is_running = found.told.iter().any(|it| it.reason == wire::Reason::Running);
        let state = match &found.task {
            Some(range) if range.state == wire::TaskState::Queued && is_running => "running",
            Some(range) => range.state.name(),
            None if !status.state.is_final() && !status.held && is_running => "running",
            None => status.label(),
        };
        let waits = |it: &ReportedReason| {
            matches!(it.reason, wire::Reason::SlotsBusy | wire::Reason::Behind)
        };
        let share =
            found.told.iter().any(waits).then(|| share(&owners(self.client()), &status.owner));
        let lacks_worker = |it: &ReportedReason| {
            use wire::Reason::{NoTime, NoWorker, TooLarge};
            waits(it) || matches!(it.reason, NoWorker | NoTime | TooLarge)
        };
        let mut pools = match found.told.iter().any(lacks_worker) {
            true => self.cluster.pools()?,
            false => Vec::new(),
        };
        pools.retain(|it| it.shared || it.owner == status.owner);
        let mut reasons = reasons.collect::<Vec<_>>();
        let unresponsive = unresponsive.collect();
        for it in reasons.iter_mut().filter(|it| it.reason == wire::Reason::NoWorker.name()) {
            it.advice.take_if(|_| !pools.is_empty());
        }
        Ok(Explanation {
            job: self.id(),
            task,
            state,
            reasons,
            unresponsive,
            share: share.flatten(),
            pools,
            status,
        })
    }

    /// Asks about the parts that decide the state, and gives the tasks their numbers in the whole.
    fn explain_parts(&self, whole: &WholeJob, task: Option<u64>) -> Result<TaskExplanation> {
        let of_part = |part: &Part, task: Option<TaskIndex>| {
            let mut found = match self.client().explain(JobSelector::Id(part.id()), task) {
                Err(error @ ClientError::NoTask { .. }) => {
                    return Err(
                        Error::invalid(error.to_string()).with_hint("task indexes start at 0")
                    );
                }
                other => other?,
            };
            found.told.iter_mut().for_each(|it| it.first_task = part.number(it.first_task));
            found.running.iter_mut().for_each(|(_, it)| it.task.0 = part.number(it.task.0));
            Ok(if whole.has_retries() {
                TaskExplanation { job: whole.summary(), ..found }
            } else {
                found
            })
        };
        if let Some(task) = task {
            return of_part(&whole.parts()[whole.part_of(task)], Some(whole.locate(task).1));
        }
        let mut open = whole.open_parts();
        let mut all = of_part(open.next().unwrap_or(whole.newest()), None)?;
        for part in open {
            let found = of_part(part, None)?;
            all.told.extend(found.told);
            all.running.extend(found.running);
        }
        if whole.has_retries()
            && all.job.state.is_final()
            && let Some(told) = all.told.pop()
        {
            let cancelled = whole.cancelled_count();
            let counts = [
                (wire::Reason::Cancelled, cancelled),
                (wire::Reason::Finished, whole.task_count() - cancelled),
            ];
            let reason = |(reason, task_count)| ReportedReason {
                reason,
                first_task: 0,
                task_count,
                ..told.clone()
            };
            all.told = counts.into_iter().filter(|it| it.1 > 0).map(reason).collect();
        }
        Ok(all)
    }

    /// Replaces the UUID of an awaited job by the name of its whole.
    fn with_job_name(&self, reason: &ReportedReason) -> ReportedReason {
        let names_job = matches!(reason.reason, wire::Reason::After | wire::Reason::Stopping);
        let awaited = if names_job { reason.text.parse().ok() } else { None };
        let whole = awaited.and_then(|job| self.cluster.job_with_id(job).whole_job().ok());
        ReportedReason {
            text: whole.map_or_else(|| reason.text.clone(), |it| it.label()),
            ..reason.clone()
        }
    }
}

/// Describes an owner's share, if other owners have unfinished jobs too.
fn share(owners: &[Owner], name: &str) -> Option<String> {
    let own = owners.iter().find(|it| it.name == name && it.jobs > 0)?;
    let count = owners.iter().filter(|it| it.jobs > 0).count();
    let running: u64 = owners.iter().map(|it| it.running).sum();
    (count > 1).then(|| {
        format!(
            "{count} owners share the slots: the share of {name} is {:.0}%, and {} of the {running} \
             running tasks are theirs",
            own.share * 100.0,
            own.running,
        )
    })
}
