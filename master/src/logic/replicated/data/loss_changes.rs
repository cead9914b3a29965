//! Applies the reports of checks, the giving up of losses and the holds of backups. Since format 4.

use proto::access::Reader;
use proto::ids::LogIndex;
use proto::keepers::LossId;
use proto::messages::loss::{LossGiveUp, LossReport, LossState};
use proto::messages::recovery::BackupHold;
use proto::record::{Record, RecordError, encode};
use proto::status::EventKind;
use proto::wire::{WireUuid, items_of};

use super::losses::Findings;
use crate::logic::replicated::applying::commands::ShardMove;
use crate::logic::replicated::applying::history::Event;
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::cluster::{Change, Cluster};
use crate::logic::replicated::people::access_changes::text;

pub(crate) fn report(record: &Record<'_>) -> Result<Change, RecordError> {
    let (report, [examples, ended]) = record.open::<LossReport, 2>()?;
    let LossReport { lost_count, away_count, lacking_count, .. } = report;
    let is_incomplete = report.is_incomplete == 1;
    let examples = text(examples);
    let findings = Findings { lost_count, away_count, lacking_count, is_incomplete, examples };
    let checked = LogIndex(report.checked_index);
    let ended = loss_ids(ended);
    Ok(Box::new(move |cluster, entry| {
        if (cluster.losses.checked..=entry.index).contains(&checked) {
            ended.iter().for_each(|loss| _ = cluster.losses.given_up.remove(loss));
            cluster.record_findings(findings, checked, entry.log_time_us);
        }
        Output::done(entry.index)
    }))
}

pub(crate) fn give_up(record: &Record<'_>) -> Result<Change, RecordError> {
    let (request, [_, losses]) = record.open::<LossGiveUp, 2>()?;
    let losses = loss_ids(losses);
    Ok(Box::new(move |cluster, entry| {
        cluster.losses.given_up.extend(losses);
        if request.reset_shard_count >= cluster.losses.reset_shards.len() as u64 {
            cluster.losses.reset_shards.clear();
        }
        Output::done(entry.index)
    }))
}

pub(crate) fn hold(record: &Record<'_>) -> Result<Change, RecordError> {
    let hold = record.read::<BackupHold>()?;
    Ok(Box::new(move |cluster, entry| {
        cluster.note_backup();
        let lasts_us = if hold.has_ended == 1 { 0 } else { BackupHold::LASTS.as_micros() };
        cluster.backups.hold(hold.backup_uuid.value(), entry.log_time_us, lasts_us);
        Output::done(entry.index)
    }))
}

fn loss_ids(part: &[u8]) -> Vec<LossId> {
    items_of::<WireUuid>(part).unwrap_or_default().iter().map(|it| LossId(it.value())).collect()
}

impl Cluster {
    /// Records that a backup may list all segments that are listed now.
    pub(crate) fn note_backup(&mut self) {
        let open = self.jobs.iter().filter(|(_, job)| !job.state.is_final());
        let open = open.map(|(id, job)| (*id, job.segments.last_number()));
        self.backups.note(self.applied, open.collect());
    }

    fn record_findings(&mut self, new: Findings, checked: LogIndex, log_time_us: u64) {
        if self.losses.has_news() && new.lacking_count > 0 {
            // A node that lost a record does not know which block to fetch. The others find out.
            self.rings.request_replica_check();
        }
        self.losses.checked = checked;
        let old = std::mem::replace(&mut self.losses.findings, new.clone());
        if old != new {
            self.losses.hurry(log_time_us);
        }
        if old.is_incomplete && !new.is_incomplete {
            self.collections.backoff_until_us = 0;
        }
        let Findings { lost_count, away_count, examples, .. } = new;
        let is_whole = lost_count == 0 && away_count == 0;
        if is_whole {
            self.release_restored_jobs(log_time_us);
        }
        if (old.lost_count, old.away_count, &old.examples) != (lost_count, away_count, &examples) {
            let event = if is_whole {
                Event::new(EventKind::DataWhole, "", "")
            } else {
                let text = format!("{lost_count} lost, {away_count} away: {examples}");
                Event::new(EventKind::DataMissing, "", text)
            };
            self.history.add(event, log_time_us);
        }
    }

    /// Records the moves that leave a shard without most of its replicas. Call it before they apply.
    pub(crate) fn note_resets(&mut self, moves: &[ShardMove], log_time_us: u64) {
        let reset = self.rings.resets_among(moves);
        let newest = self.rings.newest();
        if !reset.is_empty() && std::mem::replace(&mut self.losses.reset_version, newest) != newest
        {
            let text = "registers may have an older value, or none";
            self.history.add(Event::new(EventKind::RegistersReset, "", text), log_time_us);
        }
        self.losses.reset_shards.extend(reset);
    }

    /// Builds the reply to a `loss_query`.
    pub(crate) fn loss_state(&self, reader: Reader, log_time_us: u64) -> Vec<u8> {
        let findings = &self.losses.findings;
        let state = LossState {
            index: self.applied.0,
            format: self.format,
            checked_index: self.losses.checked.0,
            lost_count: findings.lost_count,
            away_count: findings.away_count,
            lacking_count: findings.lacking_count,
            is_incomplete: findings.is_incomplete.into(),
            is_check_due: self.losses.is_in_doubt().into(),
            is_backing_up: self.backups.is_running(log_time_us).into(),
            given_up_count: self.losses.given_up.len() as u64,
            reset_shard_count: self.losses.reset_shards.len() as u64,
            stuck_shard_count: self.rings.stuck_shard_count(),
            ..LossState::default()
        };
        let examples = if reader == Reader::All { &*findings.examples } else { "" };
        encode(&state, &[examples.as_bytes()])
    }
}
