//! Answers the queries for events and totals.

use std::cmp::Reverse;

use proto::access::Reader;
use proto::ids::JobId;
use proto::messages::history::{
    CauseCount, EventEntry, EventList, EventQuery, MinuteCount, OpenCount, Totals,
};
use proto::record::{Record, encode};
use proto::status::{ErrorCode, EventKind, JobState};
use proto::wire::{WireUuid, bytes_of};

use crate::logic::replicated::applying::history::{Event, KEPT_MINUTES};
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::cluster::Cluster;
use crate::logic::requests::query_context::QueryContext;

pub(super) fn events(
    record: &Record<'_>,
    cluster: &Cluster,
    reader: Reader,
) -> Result<Vec<u8>, Output> {
    let (query, [person]) = record.open::<EventQuery, 1>()?;
    let EventQuery { after_id, before_id, kinds, subject_uuid, limit, is_backward, .. } = query;
    let last_id = cluster.history.last_id;
    if after_id > last_id {
        let text =
            format!("event {after_id} is not of this cluster, whose newest event is {last_id}");
        return Err(Output::refused(ErrorCode::Invalid, text));
    }
    let is_selected = |kind: EventKind| kinds == 0 || kinds & 1 << kind.to_wire() != 0;
    let subject = subject_uuid.value();
    let is_match = |it: &Event| {
        is_selected(it.kind)
            && (subject == 0
                || [it.subject, cluster.first_of(JobId(it.subject)).0].contains(&subject))
            && [&b""[..], it.actor.as_bytes(), it.owner.as_bytes()].contains(&person)
            && is_shown(it, reader)
    };
    let limit = limit.clamp(1, EventQuery::EVENTS) as usize;
    let ids = after_id + 1..before_id.wrapping_sub(1).min(last_id).max(after_id) + 1;
    let mut found = Vec::new();
    for (list, is_audit) in cluster.history.lists().into_iter().zip([false, true]) {
        // A gap concerns only the readers of its list.
        let is_read = |kind: EventKind| {
            is_selected(kind) && (kind == EventKind::Gap || kind.is_audit() == is_audit)
        };
        if ids.is_empty() || !EventKind::ALL.iter().any(|it| is_read(it.0)) {
            continue;
        }
        let matches =
            list.range(ids.clone()).filter(|(_, it)| it.kind == EventKind::Gap || is_match(it));
        match is_backward {
            0 => found.extend(matches.take(limit)),
            _ => found.extend(matches.rev().take(limit)),
        }
    }
    match is_backward {
        0 => found.sort_by_key(|it| *it.0),
        _ => found.sort_by_key(|it| Reverse(*it.0)),
    }
    let entries: Vec<u8> =
        found.into_iter().take(limit).flat_map(|(id, it)| entry(*id, it, reader)).collect();
    Ok(encode(
        &EventList { index: cluster.applied.0, last_id, ..EventList::default() },
        &[&entries],
    ))
}

/// Returns true for the events of the cluster as a whole, and for the reader's own.
fn is_shown(event: &Event, reader: Reader) -> bool {
    let is_of_cluster = matches!(
        event.kind,
        EventKind::NodeJoined
            | EventKind::NodeLeft
            | EventKind::NodeSilent
            | EventKind::NodeReturned
            | EventKind::NodeDrained
            | EventKind::NodeResumed
            | EventKind::NodeRemoved
            | EventKind::Takeover
            | EventKind::RingChanged
            | EventKind::SettingChanged
    );
    is_of_cluster || reader.may_read(&*event.owner) || reader.may_read(&*event.actor)
}

fn entry(id: u64, event: &Event, reader: Reader) -> Vec<u8> {
    let entry = EventEntry {
        id,
        unix_us: event.unix_us,
        kind: event.kind.to_wire(),
        subject_uuid: WireUuid::new(event.subject),
        state: event.state.map_or(0, JobState::to_wire),
        public_key: event.key.unwrap_or_default().0,
        ..EventEntry::default()
    };
    // The reader may have tried to change what is another's, or be a token of the admin who did.
    let is_readable = event.owner.is_empty() || reader.may_read(&*event.owner);
    let [name, detail] = if is_readable { [&*event.name, &*event.detail] } else { ["", ""] };
    encode(&entry, &[&*event.actor, name, &event.owner, detail].map(str::as_bytes))
}

pub(super) fn totals(cluster: &Cluster, around: &QueryContext<'_>) -> Vec<u8> {
    let mut open = [OpenCount::default(); 4];
    for id in cluster.open_jobs.by_index().values() {
        let job = &cluster.jobs[id];
        let left = job.left_count();
        let running = (around.running)(*id).min(left);
        let group = [running > 0, job.is_held, job.is_waiting].iter().position(|it| *it);
        let group = &mut open[group.unwrap_or(3)];
        group.job_count += 1;
        group.task_count = group.task_count.saturating_add(left);
        group.running_count += running;
    }
    let all = &cluster.history.totals;
    let now = cluster.history.minute(around.log_time_us);
    let minute = |ago: u64| {
        let [done_count, failed_count] =
            all.minutes.get(&now.wrapping_sub(ago)).copied().unwrap_or_default();
        MinuteCount { done_count, failed_count }
    };
    let minutes: Vec<_> = (0..KEPT_MINUTES).rev().map(minute).collect();
    let failures = all
        .failed_tasks
        .iter()
        .map(|(cause, count)| CauseCount { cause: cause.to_wire(), task_count: *count });
    let jobs = |state| all.jobs.get(&state).copied().unwrap_or(0);
    let totals = Totals {
        index: cluster.applied.0,
        done_jobs: jobs(JobState::Done),
        failed_jobs: jobs(JobState::Failed),
        cancelled_jobs: jobs(JobState::Cancelled),
        done_tasks: all.done_tasks,
        cancelled_tasks: all.cancelled_tasks,
        lost_attempts: all.lost_attempts,
        ..Totals::default()
    };
    encode(&totals, &[bytes_of(&failures.collect::<Vec<_>>()), bytes_of(&minutes), bytes_of(&open)])
}
