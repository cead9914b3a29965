//! Decodes, checks and merges the reasons that nodes give for the current state of tasks.
//!
//! The caller chooses the nodes to query and formats the reasons.

use proto::ids::{JobId, LogIndex, NodeId, TaskIndex};
use proto::messages::job::{ExplainQuery, ExplainReply, Explanation};
use proto::record::{Message, Record, RecordError, encode};
use proto::status::{Reason, Role};
use proto::wire::items_of;

/// The task index that stands for the whole job.
const WHOLE_JOB: u64 = u64::MAX;

/// The maximum number of explanations that are read from one reply.
const EXPLANATIONS: usize = 64;

/// The reason for the current state of some tasks, as one node reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportedReason {
    /// The tier of the reporting node.
    pub tier: Role,
    /// The reporting node.
    pub by: NodeId,
    pub reason: Reason,
    pub first_task: u64,
    /// Number of the tasks, which need not be consecutive.
    pub task_count: u64,
    /// The node that the reason refers to.
    pub subject: Option<NodeId>,
    /// A number whose meaning depends on the reason.
    pub number: u64,
    /// Additional text without control characters. May be empty.
    pub text: String,
}

/// The reply of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The log index of a master's state, or 0 for other tiers.
    pub index: LogIndex,
    /// The balancer group that has the tasks, if known.
    pub group: Option<u64>,
    /// The reasons, most important first.
    pub told: Vec<ReportedReason>,
}

/// Encodes a request for the reasons of the current state of a task or a whole job.
#[must_use]
pub fn explain_query(job: JobId, task: Option<TaskIndex>, seen: LogIndex) -> Vec<u8> {
    let query = ExplainQuery {
        job_uuid: job.to_wire(),
        task_index: task.map_or(WHOLE_JOB, |task| task.0),
        seen_index: seen.0,
        ..ExplainQuery::default()
    };
    encode(&query, &[])
}

/// Decodes the reply of a node of the given tier. Skips reasons that a later version introduced.
///
/// # Errors
/// Fails if the record is a different message or its parts are inconsistent.
pub fn read_reply(record: &Record<'_>, tier: Role) -> Result<Reply, RecordError> {
    let (reply, [items, mut texts]) = record.open::<ExplainReply, 2>()?;
    let part = |part| RecordError::Part { message_type: ExplainReply::TYPE, part };
    let items = items_of::<Explanation>(items).ok_or(part("explanations"))?;
    let mut told = Vec::new();
    for item in items.iter().take(EXPLANATIONS) {
        let length = item.text_length as usize;
        let (text, rest) = texts.split_at_checked(length).ok_or(part("texts"))?;
        texts = rest;
        let Some(reason) = Reason::from_wire(item.reason) else { continue };
        let text = String::from_utf8_lossy(text);
        told.push(ReportedReason {
            tier,
            by: record.node(),
            reason,
            first_task: item.first_task,
            task_count: item.task_count,
            subject: Some(NodeId::from(item.subject_uuid)).filter(|node| *node != NodeId(0)),
            number: item.number,
            // The text may reach a terminal, so do not trust the sender to omit control characters.
            text: text.chars().map(|it| if it.is_control() { ' ' } else { it }).collect(),
        });
    }
    Ok(Reply {
        index: LogIndex(reply.index),
        group: Some(reply.group).filter(|group| *group != 0),
        told,
    })
}

/// Merges the reasons from a master, a balancer and workers for the same tasks, most important
/// first. Prefers the node that is closer to the tasks and drops duplicates.
#[must_use]
pub fn merge(
    master: Vec<ReportedReason>,
    balancer: Vec<ReportedReason>,
    workers: Vec<ReportedReason>,
) -> Vec<ReportedReason> {
    let is_at_worker =
        |it: &ReportedReason| matches!(it.reason, Reason::AtWorker | Reason::Reporting);
    let answers = |node: Option<NodeId>| workers.iter().any(|it| Some(it.by) == node);
    let has = |told: &[ReportedReason], reason: Reason| told.iter().any(|it| it.reason == reason);
    let mut all: Vec<ReportedReason> = Vec::new();
    // The masters are the authority on finished tasks; a balancer forgets them.
    let says_finished = has(&master, Reason::Finished) || has(&master, Reason::Cancelled);
    for it in balancer {
        let is_known_better = is_at_worker(&it) && answers(it.subject);
        let is_said = match it.reason {
            Reason::Finished => says_finished,
            // A balancer sees a job as held while that waits for cancelled tasks.
            Reason::Held => has(&master, Reason::Stopping),
            _ => false,
        };
        if !is_known_better && !is_said {
            all.push(it);
        }
    }
    for it in master {
        // Prefer the balancer: only it knows which workers are reachable, and which tasks of a held
        // job are running.
        let is_settled = match it.reason {
            Reason::TooLarge | Reason::NoWorker => {
                has(&all, Reason::TooLarge) || has(&all, Reason::NoWorker)
            }
            Reason::Held => has(&all, Reason::Held),
            _ => false,
        };
        let is_said = all.iter().any(|other| {
            (other.reason, other.first_task) == (it.reason, it.first_task)
                && !matches!(it.reason, Reason::Retried | Reason::After)
        });
        if !is_settled && !is_said {
            all.push(it);
        }
    }
    // If all workers are full, the balancer only counts them, so one worker supplies the text.
    for it in workers {
        let full = all
            .iter_mut()
            .find(|other| other.reason == Reason::WorkersFull && other.subject == Some(it.by));
        match full {
            Some(full) if it.reason == Reason::WorkersFull => full.text = it.text,
            _ => all.push(it),
        }
    }
    all.sort_by_key(|it| (pressing(it.reason), it.first_task, it.subject));
    all
}

/// Returns the sort key of a reason: those that block everything come first, normal states last.
fn pressing(reason: Reason) -> u8 {
    match reason {
        Reason::NoLeader => 0,
        Reason::Cancelled => 1,
        Reason::Held | Reason::After | Reason::Stopping => 2,
        Reason::NoBalancer => 3,
        Reason::TakingOver => 4,
        Reason::NoWorker => 5,
        Reason::TooLarge | Reason::NoTime | Reason::NoFolder | Reason::AtMost => 6,
        Reason::WorkersFull | Reason::Avoided | Reason::Storage => 7,
        Reason::Asked | Reason::RetryDelay => 8,
        Reason::Inputs => 9,
        Reason::Behind => 10,
        Reason::SlotsBusy => 11,
        Reason::AtWorker => 12,
        Reason::NotGranted => 13,
        Reason::Next => 14,
        Reason::Reporting => 15,
        Reason::Running => 16,
        Reason::NearInputs => 17,
        Reason::FarFromInputs => 18,
        Reason::Retried => 19,
        Reason::Open => 20,
        Reason::Finished => 21,
    }
}

#[cfg(test)]
mod tests {
    use proto::record::Records;
    use proto::wire::bytes_of;

    use super::*;

    const MASTER: NodeId = NodeId(1);
    const BALANCER: NodeId = NodeId(2);
    const WORKER: NodeId = NodeId(3);

    fn told(
        by: NodeId,
        reason: Reason,
        first_task: u64,
        subject: Option<NodeId>,
    ) -> ReportedReason {
        let tier = match by {
            MASTER => Role::Master,
            BALANCER => Role::Balancer,
            _ => Role::Worker,
        };
        let text = String::new();
        ReportedReason { tier, by, reason, first_task, task_count: 1, subject, number: 0, text }
    }

    fn reasons(all: &[ReportedReason]) -> Vec<(Reason, NodeId)> {
        all.iter().map(|it| (it.reason, it.by)).collect()
    }

    #[test]
    fn the_node_closer_to_a_task_is_preferred() {
        let balancer = |subject| told(BALANCER, Reason::AtWorker, 4, Some(subject));
        let worker = told(WORKER, Reason::Inputs, 4, Some(WORKER));
        let all = merge(Vec::new(), vec![balancer(WORKER)], vec![worker.clone()]);
        assert_eq!(reasons(&all), [(Reason::Inputs, WORKER)]);
        // If the worker does not reply, the balancer's reason stays.
        let all = merge(Vec::new(), vec![balancer(NodeId(9))], vec![worker]);
        assert_eq!(reasons(&all), [(Reason::Inputs, WORKER), (Reason::AtWorker, BALANCER)]);
    }

    #[test]
    fn duplicate_reasons_are_dropped_and_the_most_important_is_first() {
        let master =
            vec![told(MASTER, Reason::Retried, 0, None), told(MASTER, Reason::TooLarge, 0, None)];
        let balancer = vec![
            told(BALANCER, Reason::Running, 0, None),
            told(BALANCER, Reason::TooLarge, 2, None),
        ];
        let all = merge(master, balancer, Vec::new());
        let wanted =
            [(Reason::TooLarge, BALANCER), (Reason::Running, BALANCER), (Reason::Retried, MASTER)];
        assert_eq!(reasons(&all), wanted);
        let done = vec![told(MASTER, Reason::Finished, 0, None)];
        let settled = vec![told(BALANCER, Reason::Finished, 0, None)];
        assert_eq!(reasons(&merge(done, settled, Vec::new())), [(Reason::Finished, MASTER)]);
    }

    #[test]
    fn a_full_worker_supplies_the_text_of_the_reason() {
        let count =
            ReportedReason { number: 2, ..told(BALANCER, Reason::WorkersFull, 0, Some(WORKER)) };
        let why = ReportedReason {
            text: "the disk is full".into(),
            ..told(WORKER, Reason::WorkersFull, 0, None)
        };
        let all = merge(Vec::new(), vec![count.clone()], vec![why]);
        assert_eq!(all, [ReportedReason { text: "the disk is full".into(), ..count }]);
    }

    #[test]
    fn replies_of_nodes_are_validated() {
        let item = |reason: u8, text: &str| Explanation {
            reason,
            first_task: 7,
            task_count: 2,
            number: 3,
            text_length: u32::try_from(text.len()).unwrap(),
            ..Explanation::default()
        };
        let items = [item(Reason::Behind.to_wire(), "a\x1bb"), item(250, "later"), item(0, "cd")];
        let reply = |texts: &[u8]| {
            encode(
                &ExplainReply { index: 5, ..ExplainReply::default() },
                &[bytes_of(&items), texts],
            )
        };
        let read =
            |bytes: &[u8]| read_reply(&Records::of(bytes).next().unwrap().unwrap(), Role::Balancer);
        let good = read(&reply(b"a\x1bblatercd")).unwrap();
        assert_eq!((good.index, good.group), (LogIndex(5), None));
        let told: Vec<(Reason, &str)> = good.told.iter().map(|it| (it.reason, &*it.text)).collect();
        assert_eq!(told, [(Reason::Behind, "a b"), (Reason::Finished, "cd")]);
        assert!(read(&reply(b"a\x1bblaterc")).is_err(), "a text is missing");
        let other = explain_query(JobId(1), None, LogIndex(0));
        assert!(read(&other).is_err());
    }
}
