//! Answers queries from the applied state. Any master can do this.
//!
//! A query carries the highest log index that its client has seen. A lagging master holds the query
//! until it has caught up, so a client never sees the state of a job go back.

mod demand;
mod descriptions;
mod history;
mod keys;
mod parts;
mod summaries;
mod watch;

use proto::access::{PublicKey, Reader};
use proto::ids::{JobId, LogIndex};
use proto::messages::access::{AccessQuery, TokenQuery};
use proto::messages::checkpoint::{CheckpointList, CheckpointQuery};
use proto::messages::demand::DemandQuery;
use proto::messages::history::{EventQuery, TotalsQuery};
use proto::messages::job::{
    AttemptQuery, AwaitedQuery, ExplainQuery, JobDescribe, JobList, JobQuery, JobWatch,
    SegmentList, SegmentQuery, SegmentRange, TaskOutcome, TaskOutcomes, TaskQuery,
};
use proto::messages::keyspace::KeyRange;
use proto::messages::loss::LossQuery;
use proto::messages::node::{NodeEntry, NodeList, RingQuery, RingStatusQuery};
use proto::messages::open::PageQuery;
use proto::messages::owner::OwnerQuery;
use proto::messages::part::{DetailQuery, PartQuery};
use proto::messages::running::RightQuery;
use proto::messages::session::Done;
use proto::messages::space::{TrashList, TrashQuery};
use proto::messages::summary::{FailureQuery, JobSearch, TaskMapQuery};
use proto::record::{Message, Record, RecordError, encode};
use proto::status::{Cause, ErrorCode, JobState, Role, TaskState};
use proto::wire::{WireUuid, bytes_of, items_of};

use super::explain;
use super::query_context::{ANSWER_RECORDS, Answer, QueryContext, job, limit, list_end, ranges_of};
use super::zones;
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::cluster::Cluster;
use crate::logic::replicated::people::privacy::Asker;
use crate::logic::replicated::work::jobs::Job;

/// The number of segment ranges after which a reply ends, which take 8 MiB.
const ANSWER_RANGES: usize = (8 << 20) / size_of::<SegmentRange>();

/// Refuses a key that is neither that of the job's owner nor that of an admin.
fn check_right(query: &RightQuery, cluster: &Cluster) -> Result<(), Output> {
    let actor = cluster.access.actor(PublicKey(query.public_key))?;
    let id = JobId::from(query.job_uuid);
    if actor.is_admin() {
        Ok(())
    } else if id.is_nil() {
        Err(Output::refused(ErrorCode::NotAllowed, "only an admin may do this for all jobs"))
    } else {
        job(cluster, id)?;
        cluster.authorize_job(&actor, id)
    }
}

/// Answers a query. The error is the refusal to send to the client.
pub(crate) fn answer(
    record: &Record<'_>,
    cluster: &Cluster,
    around: &QueryContext<'_>,
) -> Result<Answer, Output> {
    let reader = around.asker.reader;
    Ok(Answer::Now(match record.message_type() {
        JobQuery::TYPE => {
            let (query, [selector]) = record.open::<JobQuery, 1>()?;
            let id = meant(cluster, &around.asker, query.job_uuid, selector)?;
            let job = job(cluster, id)?;
            if query.until_final == 1 && !job.state.is_final() {
                return Ok(Answer::Later { jobs: vec![id], timeout: None });
            }
            vec![around.status(cluster, id, job, &job.name)]
        }
        JobWatch::TYPE => return watch::answer(record, cluster, around),
        JobDescribe::TYPE => {
            let (query, [selector]) = record.open::<JobDescribe, 1>()?;
            let id = meant(cluster, &around.asker, query.job_uuid, selector)?;
            vec![descriptions::describe(&query, id, cluster, around)?]
        }
        ExplainQuery::TYPE => {
            let query = record.read::<ExplainQuery>()?;
            let id = query.job_uuid.into();
            let task = Some(query.task_index).filter(|task| *task != u64::MAX);
            vec![explain::explain(cluster, id, job(cluster, id)?, task, around)]
        }
        AwaitedQuery::TYPE => {
            let (query, [jobs]) = record.open::<AwaitedQuery, 1>()?;
            let jobs = items_of::<WireUuid>(jobs).unwrap_or_default().iter().map(|&it| it.into());
            vec![cluster.awaited_list(jobs.collect(), query.is_deep == 1)]
        }
        AttemptQuery::TYPE => {
            let AttemptQuery { job_uuid, first_task, task_count, .. } = record.read()?;
            cluster.refuse_private_job(reader, job_uuid.into())?;
            let tasks = first_task..first_task.saturating_add(task_count);
            vec![cluster.attempt_list(job_uuid.into(), &tasks)]
        }
        CheckpointQuery::TYPE => {
            let query = record.read::<CheckpointQuery>()?;
            cluster.refuse_private_job(reader, query.job_uuid.into())?;
            let mut entries = cluster.checkpoints_of(&query, around.log_time_us);
            entries.retain(|entry| entry.is_foreign == 0 || reader == Reader::All);
            let list = CheckpointList { index: cluster.applied.0, ..CheckpointList::default() };
            vec![encode(&list, &[bytes_of(&entries)])]
        }
        PageQuery::TYPE => {
            let id = record.read::<PageQuery>()?.job_uuid.into();
            cluster.refuse_private_job(reader, id)?;
            vec![cluster.page_list(job(cluster, id)?)]
        }
        RightQuery::TYPE => {
            check_right(&record.read()?, cluster)?;
            vec![encode(&Done { index: cluster.applied.0, ..Done::default() }, &[])]
        }
        TrashQuery::TYPE => {
            let (_, [selector]) = record.open::<TrashQuery, 1>()?;
            let entries = cluster.trash_entries(
                reader,
                &String::from_utf8_lossy(selector),
                around.log_time_us,
            );
            let list = TrashList { index: cluster.applied.0, ..TrashList::default() };
            vec![encode(
                &list,
                &[&postcard::to_stdvec(&entries).expect("entries have an encoding")],
            )]
        }
        JobList::TYPE => {
            let query = record.read::<JobList>()?;
            jobs(cluster, LogIndex(query.before_index), limit(query.limit), around)
        }
        JobSearch::TYPE => vec![summaries::search(record, cluster, around)?],
        PartQuery::TYPE => vec![parts::list(record, cluster, around)?],
        DetailQuery::TYPE => vec![parts::details(&record.read()?, cluster, around)?],
        DemandQuery::TYPE => vec![demand::list(&record.read()?, cluster, around)],
        TaskMapQuery::TYPE => vec![summaries::task_map(&record.read()?, cluster)?],
        FailureQuery::TYPE => vec![summaries::failures(&record.read()?, cluster)?],
        TaskQuery::TYPE => {
            let query = record.read::<TaskQuery>()?;
            let id = query.job_uuid.into();
            let limit = limit(query.limit);
            vec![task_outcomes(cluster, id, job(cluster, id)?, query.first_task, limit)]
        }
        SegmentQuery::TYPE => {
            let query = record.read::<SegmentQuery>()?;
            let id = query.job_uuid.into();
            cluster.refuse_private_job(reader, id)?;
            vec![segments(cluster, id, job(cluster, id)?, query.after, query.fold)]
        }
        KeyRange::TYPE => keys::answer(record, cluster, reader)?,
        AccessQuery::TYPE => {
            listing(cluster, cluster.access_entries(&record.read()?, around.log_time_us))
        }
        TokenQuery::TYPE => {
            let entry = |(key, it, _)| cluster.access_entry(key, it, around.log_time_us);
            listing(cluster, cluster.valid_tokens().map(entry).collect())
        }
        EventQuery::TYPE => vec![history::events(record, cluster, reader)?],
        TotalsQuery::TYPE => vec![history::totals(cluster, around)],
        OwnerQuery::TYPE => listing(cluster, cluster.owner_entries(around.running)),
        LossQuery::TYPE => vec![cluster.loss_state(reader, around.log_time_us)],
        NodeList::TYPE => nodes(cluster, around),
        RingQuery::TYPE => vec![cluster.rings.reply(&cluster.nodes, cluster.collections.round())],
        RingStatusQuery::TYPE => {
            let text = "how the ring stands is known to the leader alone";
            let refusal = || Output::refused(ErrorCode::NotLeader, text);
            let watch = around.storage.ok_or_else(refusal)?;
            vec![cluster.rings.status(&cluster.collections, |node, store| watch.news(node, store))]
        }
        message_type => return Err(RecordError::UnknownType { message_type }.into()),
    }))
}

/// Completes a listing that has one page.
pub(crate) fn listing(cluster: &Cluster, mut records: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    records.push(list_end(cluster, records.len(), 0));
    records
}

/// Returns the job with this UUID, or resolves `selector` if the UUID is nil.
fn meant(
    cluster: &Cluster,
    asker: &Asker,
    job: WireUuid,
    selector: &[u8],
) -> Result<JobId, Output> {
    let job = JobId::from(job);
    if job.is_nil() { select(cluster, asker, &String::from_utf8_lossy(selector)) } else { Ok(job) }
}

/// Resolves a job selector: `last`, a UUID, a UUID prefix, or a name, which selects the job that was
/// last submitted or reused under it. The asker's own jobs come before others that they may read.
fn select(cluster: &Cluster, asker: &Asker, selector: &str) -> Result<JobId, Output> {
    let not_found = |text: String| Output::refused(ErrorCode::NotFound, text);
    let newest = || cluster.jobs_by_index.iter().rev().map(|(_, id)| *id);
    let last_of = |is_owner: &dyn Fn(&str) -> bool| {
        let accepts =
            |name: &str, owner: &str| (selector == "last" || name == selector) && is_owner(owner);
        let submitted =
            newest().find(|id| accepts(&cluster.jobs[id].name, &cluster.jobs[id].owner));
        submitted.map(|id| (cluster.jobs[&id].index, id)).max(cluster.reuses.last(accepts))
    };
    let own = asker.person.as_ref().and_then(|_| last_of(&|owner| asker.is(owner)));
    let of_anybody = || if asker.reader == Reader::All { last_of(&|_| true) } else { None };
    if let Some((_, id)) = own.or_else(of_anybody) {
        return Ok(id);
    } else if selector == "last" {
        return Err(not_found(match asker.reader {
            Reader::All => "there is no job yet".into(),
            Reader::Person(_) => "you have no job yet".into(),
        }));
    }
    let digits: String = selector.chars().filter(|digit| *digit != '-').collect();
    let is_beginning = !digits.is_empty() && digits.chars().all(|digit| digit.is_ascii_hexdigit());
    let matches = |id: &JobId| format!("{:032x}", id.0).starts_with(&digits.to_lowercase());
    let mut matching = newest().filter(|id| is_beginning && matches(id));
    match (matching.next(), matching.next()) {
        (Some(id), None) => Ok(id),
        (Some(one), Some(other)) => Err(Output::refused(
            ErrorCode::Invalid,
            format!("{selector:?} is ambiguous: {one} and {other} begin so; give more digits"),
        )),
        _ => Err(not_found(format!("there is no job {selector:?}"))),
    }
}

fn jobs(
    cluster: &Cluster,
    before: LogIndex,
    limit: usize,
    around: &QueryContext<'_>,
) -> Vec<Vec<u8>> {
    let before = if before.0 == 0 { LogIndex(u64::MAX) } else { before };
    let mut next = 0;
    let mut records = Vec::new();
    for (index, id) in cluster.jobs_by_index.range(..before).rev().take(limit) {
        let job = &cluster.jobs[id];
        records.push(around.status(cluster, *id, job, &job.name));
        next = index.0;
    }
    let is_all = cluster.jobs_by_index.range(..LogIndex(next)).next().is_none();
    records.push(list_end(cluster, records.len(), if is_all { 0 } else { next }));
    records
}

/// Returns the state to report for the tasks of a job that have no outcome.
fn without_outcome(job: &Job) -> TaskState {
    match job.state {
        JobState::Queued | JobState::Running => TaskState::Queued,
        JobState::Done | JobState::Failed | JobState::Cancelled => TaskState::Cancelled,
    }
}

fn task_outcomes(cluster: &Cluster, id: JobId, job: &Job, first: u64, limit: usize) -> Vec<u8> {
    let mut outcomes = Vec::new();
    let mut at = first;
    while at < job.task_count && outcomes.len() < limit {
        let failed = job.failed.iter().map(|(how, set)| (set, TaskState::Failed, Some(*how)));
        let others = [
            (&job.done, TaskState::Done, None),
            (&job.added.cancelled, TaskState::Cancelled, None),
        ];
        let ranges = failed.chain(others).filter_map(|(set, state, how)| {
            Some((set.next_range(at, job.task_count)?, state, how))
        });
        let (range, state, failure) = match ranges.min_by_key(|(range, ..)| range.start) {
            Some(next) if next.0.start == at => next,
            next => (at..next.map_or(job.task_count, |it| it.0.start), without_outcome(job), None),
        };
        let (tasks, earlier_attempts) = job.earlier_attempts(range);
        at = tasks.end;
        outcomes.push(TaskOutcome {
            first_task: tasks.start,
            task_count: tasks.end - tasks.start,
            state: state.to_wire(),
            cause: failure.map_or(Cause::None, |how| how.cause).to_wire(),
            exit_code: failure.map_or(0, |how| how.exit_code),
            earlier_attempts,
        });
    }
    let reply = TaskOutcomes {
        job_uuid: id.to_wire(),
        index: cluster.applied.0,
        next_task: if at < job.task_count { at } else { 0 },
        ..TaskOutcomes::default()
    };
    encode(&reply, &[bytes_of(&outcomes)])
}

fn segments(cluster: &Cluster, id: JobId, job: &Job, after: u64, merge: u64) -> Vec<u8> {
    let mut ranges = Vec::new();
    let mut next = 0;
    let mut listed = job.segments.behind(after, merge).peekable();
    for _ in 0..ANSWER_RECORDS {
        let Some(segment) = listed.next() else { break };
        ranges.extend(ranges_of(segment));
        next = if listed.peek().is_some() { segment.number } else { 0 };
        if ranges.len() >= ANSWER_RANGES {
            break;
        }
    }
    let reply = SegmentList {
        job_uuid: id.to_wire(),
        index: cluster.applied.0,
        next,
        ..SegmentList::default()
    };
    encode(&reply, &[bytes_of(&ranges)])
}

fn nodes(cluster: &Cluster, around: &QueryContext<'_>) -> Vec<Vec<u8>> {
    let mut records = Vec::new();
    for (id, node) in &cluster.nodes.nodes {
        let known = &node.registration;
        let leads = match known.role {
            Role::Master => around.leader.is_some_and(|leader| leader.0 == known.member),
            Role::Balancer => {
                let group = cluster.nodes.groups.get(&node.group);
                group.is_some_and(|group| group.primary == Some(*id))
            }
            _ => false,
        };
        let drain = cluster.profiles.drain(*id);
        let name = cluster.profiles.introduction(*id).map_or("", |it| &it.name);
        let entry = NodeEntry {
            entry_uuid: id.to_wire(),
            role: known.role.to_wire(),
            incarnation: known.incarnation.0,
            leads: u8::from(leads),
            group: node.group,
            slot_count: known.slot_count,
            index: node.index.0,
            machine_uuid: known.machine.to_wire(),
            is_drained: drain.is_some().into(),
            is_temporary: cluster.profiles.is_temporary(*id).into(),
            ..NodeEntry::default()
        };
        // A user may have changed a storage node's zone since it registered.
        let zone = cluster.rings.standing(*id).map_or(&known.zone, |it| &it.place.zone);
        let parts = [
            &known.address,
            &known.telemetry_address,
            zones::shown(zone),
            name,
            drain.unwrap_or(""),
        ];
        records.push(encode(&entry, &parts.map(str::as_bytes)));
    }
    listing(cluster, records)
}
