//! Explains the state of tasks from the masters' point of view: finished, held, not granted yet,
//! attempted before, or too large for any worker.
//!
//! Only balancers and workers know where a granted task is queued or running, so clients query them
//! directly.

use std::ops::Range;

use node::logic::explanations::{Capacity, TaskReason, explain_reply};
use proto::description::{ALL_CPUS, DEFAULT_CPU_MILLI, JobDescription};
use proto::ids::JobId;
use proto::messages::job::JobSubmit;
use proto::messages::open::Closing;
use proto::record::Records;
use proto::status::Reason;

use super::query_context::{ANSWER_STEPS, QueryContext};
use crate::logic::replicated::cluster::Cluster;
use crate::logic::replicated::machines::nodes::Node;
use crate::logic::replicated::work::jobs::{Attempts, Job};

/// The maximum number of awaited jobs in a reply.
const AWAITED: usize = 16;

/// Builds the explanation of one task, or of the whole job if `task` is `None`.
///
/// A large job spans several groups. The reply names the group of the first unfinished task.
#[must_use]
pub fn explain(
    cluster: &Cluster,
    id: JobId,
    job: &Job,
    task: Option<u64>,
    around: &QueryContext<'_>,
) -> Vec<u8> {
    let asked = task.map_or(0..job.task_count, |task| task..task.saturating_add(1));
    let asked = asked.start.min(job.task_count)..asked.end.min(job.task_count);
    let mut reasons = Vec::new();
    if around.leader.is_none() {
        reasons.push(TaskReason::new(Reason::NoLeader, asked.start, length(&asked)));
    }
    let unfinished = why(Reason::After, job, &asked);
    let is_open = task.is_none() && job.growth.closing == Closing::Open;
    reasons.extend(is_open.then(|| TaskReason::new(Reason::Open, asked.end, 0)));
    match &unfinished {
        None if is_open => {}
        None => explain_final(job, &asked, &mut reasons),
        Some(_) => explain_unfinished(cluster, id, job, around, &asked, &mut reasons),
    }
    let waiting = match job.added.ungranted {
        Some(_) => counted(Reason::After, &asked, |tasks| job.blocked_count(tasks)),
        None => unfinished.clone(),
    };
    for awaited in cluster.awaited_by(id).take(AWAITED) {
        let number = cluster.jobs.get(&awaited).map_or(0, |job| job.state.to_wire().into());
        let after = waiting.clone();
        reasons.extend(after.map(|it| TaskReason { number, text: awaited.to_string(), ..it }));
    }
    let first = unfinished.map_or(asked.start, |it| it.first_task);
    let grant = match job.added.ungranted {
        Some(_) => job.grants.iter().find(|grant| !overlap(&grant.tasks, &asked).is_empty()),
        None => job.grants.iter().find(|grant| grant.tasks.contains(&first)),
    };
    let group = grant.map_or(0, |grant| grant.group);
    explain_reply(cluster.applied, group, &reasons)
}

fn length(range: &Range<u64>) -> u64 {
    range.end.saturating_sub(range.start)
}

fn overlap(one: &Range<u64>, other: &Range<u64>) -> Range<u64> {
    one.start.max(other.start)..one.end.min(other.end)
}

fn finished_count(job: &Job, tasks: &Range<u64>) -> u64 {
    job.failed.values().chain([&job.done]).map(|set| set.count(tasks)).sum()
}

/// Returns a reason that covers the unfinished ones of `tasks`, or `None` if there are none.
fn why(reason: Reason, job: &Job, tasks: &Range<u64>) -> Option<TaskReason> {
    counted(reason, tasks, |tasks| job.unfinished_count(tasks.clone()))
}

/// Returns a reason for the tasks that `count` counts. It finds the first by bisection, because
/// scattered failures make millions of ranges.
fn counted(
    reason: Reason,
    tasks: &Range<u64>,
    count: impl Fn(&Range<u64>) -> u64,
) -> Option<TaskReason> {
    let task_count = Some(count(tasks)).filter(|it| *it > 0)?;
    let mut first = tasks.clone();
    while length(&first) > 1 {
        let half = first.start..first.start.midpoint(first.end);
        first = if count(&half) > 0 { half } else { half.end..first.end };
    }
    Some(TaskReason::new(reason, first.start, task_count))
}

fn explain_final(job: &Job, asked: &Range<u64>, reasons: &mut Vec<TaskReason>) {
    let finished = counted(Reason::Finished, asked, |tasks| finished_count(job, tasks));
    let finished_count = finished.as_ref().map_or(0, |why| why.task_count);
    // The remaining tasks will never get an outcome. They count as cancelled even if the job
    // failed.
    let left = length(asked) - finished_count;
    if left > 0 {
        reasons.push(TaskReason::new(Reason::Cancelled, asked.start, left));
    }
    reasons.extend(finished);
}

fn explain_unfinished(
    cluster: &Cluster,
    id: JobId,
    job: &Job,
    around: &QueryContext<'_>,
    asked: &Range<u64>,
    reasons: &mut Vec<TaskReason>,
) {
    if job.is_held {
        reasons.extend(why(Reason::Held, job, asked));
    }
    reasons.extend(explain_groups(cluster, job, around, asked));
    reasons.extend(explain_size(cluster, job, asked));
    if let Some(other) = cluster.stops.waiting.get(&id).and_then(|awaited| awaited.first()) {
        let stopping = why(Reason::Stopping, job, asked);
        reasons.extend(stopping.map(|it| TaskReason { text: other.to_string(), ..it }));
    }
    let later = why(Reason::NotGranted, job, &overlap(asked, &(job.next_grant..job.task_count)));
    let ready = job.added.ungranted.as_ref().map(|it| &it.ready);
    let ready = ready.and_then(|set| counted(Reason::NotGranted, asked, |tasks| set.count(tasks)));
    reasons.extend(ready.map(|it| TaskReason { number: it.first_task, ..it }));
    let later = if job.is_waiting { None } else { later };
    reasons.extend(later.map(|later| TaskReason { number: job.next_grant, ..later }));
    let trouble = if around.may_read(cluster, id) { &*job.added.trouble } else { "" };
    reasons.extend(explain_attempts(job, asked, trouble));
}

/// Returns a reason for each group that has unfinished tasks of the job but no active primary.
fn explain_groups(
    cluster: &Cluster,
    job: &Job,
    around: &QueryContext<'_>,
    asked: &Range<u64>,
) -> Vec<TaskReason> {
    let mut reasons: Vec<TaskReason> = Vec::new();
    for grant in &job.grants {
        let has_seats = cluster.nodes.groups.contains_key(&grant.group);
        if has_seats && (around.is_led)(grant.group) {
            continue;
        }
        let tasks = overlap(asked, &grant.tasks);
        let Some(new) = why(Reason::NoBalancer, job, &tasks) else { continue };
        match reasons.iter_mut().find(|known| known.number == grant.group) {
            Some(known) => known.task_count += new.task_count,
            None => reasons.push(TaskReason { number: grant.group, ..new }),
        }
    }
    reasons
}

/// Returns a reason if no responsive worker in the roster is large enough for a task of the job.
fn explain_size(cluster: &Cluster, job: &Job, asked: &Range<u64>) -> Option<TaskReason> {
    let needs = needs_of(job);
    let space = |node: &Node| Capacity {
        cpu_milli: node.registration.cpu_milli,
        memory_bytes: node.registration.capacity_bytes,
    };
    let holds = |space: &Capacity| {
        needs.cpu_milli <= space.cpu_milli && needs.memory_bytes <= space.memory_bytes
    };
    let workers = || cluster.nodes.workers().filter(|node| !node.is_unresponsive);
    if workers().any(|node| holds(&space(node))) {
        return None;
    }
    let key = |node: &&Node| (node.registration.cpu_milli, node.registration.capacity_bytes);
    let Some(largest) = workers().max_by_key(key) else {
        return why(Reason::NoWorker, job, asked);
    };
    let too_large = why(Reason::TooLarge, job, asked)?;
    Some(TaskReason {
        subject: largest.registration.node,
        number: largest.registration.cpu_milli,
        text: space(largest).to_string(),
        ..too_large
    })
}

/// Returns the CPU and memory that one task of the job needs.
fn needs_of(job: &Job) -> Capacity {
    let kept = Records::of(&job.record).next().and_then(Result::ok);
    let opened = kept.as_ref().and_then(|record| record.open::<JobSubmit, 3>().ok());
    // The record was validated on submission. An empty description means the defaults.
    let description = opened.and_then(|(_, [_, _, it])| JobDescription::decode(it).ok());
    description.map_or(
        Capacity { cpu_milli: u64::from(DEFAULT_CPU_MILLI), memory_bytes: 0 },
        |it| {
            // Any worker can satisfy a request for all of its CPUs.
            let cpu_milli = if it.cpu_milli == ALL_CPUS { 0 } else { it.cpu_milli.into() };
            Capacity { cpu_milli, memory_bytes: it.memory_bytes }
        },
    )
}

/// Returns a reason for the tasks with earlier attempts, with details of the most attempted task.
fn explain_attempts(job: &Job, asked: &Range<u64>, trouble: &str) -> Option<TaskReason> {
    let next = |(range, _): &(Range<u64>, _)| job.attempts.next_range(range.end..asked.end);
    let tried = std::iter::successors(job.attempts.next_range(asked.clone()), next);
    let tried: Vec<(Range<u64>, &Attempts)> = tried.take(ANSWER_STEPS).collect();
    let (_, most) = tried.iter().max_by_key(|(_, attempts)| attempts.ended())?;
    let counts = [
        (u64::from(most.failed), "failed"),
        (u64::from(most.crashed), "crashed"),
        (most.lost.len() as u64, "lost"),
    ];
    let text: Vec<String> = counts
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, what)| format!("{count} {what}"))
        .collect();
    let retried = TaskReason::new(
        Reason::Retried,
        tried.first()?.0.start,
        tried.iter().map(|it| length(&it.0)).sum(),
    );
    let mut text = text.join(", ");
    if !most.lost.is_empty() && !trouble.is_empty() {
        text += &format!("; a worker said: {trouble}");
    }
    Some(TaskReason { number: u64::from(most.ended()), text, ..retried })
}
