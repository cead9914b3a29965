//! Keeps garbage collection away from the data that backups need. Since format 4.
//!
//! A running backup holds up all live sets. An earlier backup lists segments that a merge replaces
//! later, although nobody has deleted anything. Those segments stay as long as their job.

use std::collections::{BTreeMap, BTreeSet};

use imbl::OrdMap;
use proto::description::NamedFile;
use proto::ids::{JobId, LogIndex};
use proto::limits::SEGMENT_BYTES;
use proto::status::RootKind;
use serde::{Deserialize, Serialize};

use super::segments::Segment;
use crate::logic::replicated::work::jobs::Job;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Backups {
    /// The running backups, each with the log time at which its hold ends.
    pub(crate) holds: BTreeMap<u128, u64>,
    /// The log index of the last backup.
    pub(crate) index: LogIndex,
    /// The log index at which it began.
    pub(crate) begun: LogIndex,
    /// The jobs that were unfinished then, each with the position of its last segment.
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    open_jobs: OrdMap<JobId, u64>,
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    pub(crate) replaced: OrdMap<JobId, Vec<NamedFile>>,
    /// The log index of the backup that the last restore used.
    pub(crate) restored: LogIndex,
    /// The log index at which the log began with this restore.
    pub(crate) revived: LogIndex,
    /// The jobs that this restore has held until their files are back.
    pub(crate) held_jobs: BTreeSet<JobId>,
}

impl Backups {
    pub(crate) fn is_running(&self, log_time_us: u64) -> bool {
        self.holds.values().any(|until_us| *until_us > log_time_us)
    }

    pub(crate) fn hold(&mut self, backup: u128, log_time_us: u64, lasts_us: u64) {
        if !self.is_running(log_time_us) {
            self.begun = self.index;
        }
        self.holds.insert(backup, log_time_us.saturating_add(lasts_us));
        self.holds.retain(|_, until_us| *until_us > log_time_us);
    }

    pub(crate) fn note(&mut self, index: LogIndex, open_jobs: OrdMap<JobId, u64>) {
        self.index = index;
        self.open_jobs = open_jobs;
    }

    /// Keeps those segments of a merge that a backup may list.
    pub(crate) fn keep<'a>(
        &mut self,
        id: JobId,
        job: &Job,
        merged: impl Iterator<Item = &'a Segment>,
        log_time_us: u64,
    ) {
        let last = match self.open_jobs.get(&id) {
            _ if self.is_running(log_time_us) => u64::MAX,
            Some(last) => *last,
            None if job.index <= self.index => u64::MAX,
            None => return,
        };
        for segment in merged.filter(|segment| segment.number <= last) {
            // A worker's segment is one block. With a bound on its length, no walk has to read it.
            let length = if segment.level == 0 { SEGMENT_BYTES as u64 } else { 0 };
            let file = NamedFile { file: segment.file, kind: RootKind::File, length };
            self.replaced.entry(id).or_default().push(file);
        }
    }
}
