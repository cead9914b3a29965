//! Keeps removed names and forgotten jobs for some days, so that they can be brought back. Part of the
//! replicated state since format 5.
//!
//! Garbage collection spares their data, but no quota, check or backup counts it.

use std::sync::Arc;

use imbl::OrdMap;
use proto::description::NamedFile;
use proto::ids::{JobId, LogIndex};
use proto::name::Pointer;
use proto::status::RootKind;
use serde::{Deserialize, Serialize};

use crate::logic::replicated::work::attempt_logs::Log;
use crate::logic::replicated::work::checkpoints::{Checkpoint, Key};
use crate::logic::replicated::work::growth::Growth;
use crate::logic::replicated::work::jobs::{Added, Job};

/// The key of a setting: the time for an undo, in periods of garbage collection.
pub const UNDO_PERIODS_KEY: &[u8] = b"setting/undo_periods";

/// Three days, with the default period.
pub const UNDO_PERIODS: u64 = 72;

/// The most entries. The oldest gives way to a further one.
const ENTRIES: usize = 20_000;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Trash {
    /// By the log index of the removal, and the name. The name is empty for a job.
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    pub(crate) entries: OrdMap<(LogIndex, String), Removed>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Removed {
    pub(crate) log_time_us: u64,
    pub(crate) owner: String,
    pub(crate) item: Item,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Item {
    /// The values of its two keys.
    Name {
        pointer: Vec<u8>,
        mode: Option<Vec<u8>>,
    },
    Job(Arc<RemovedJob>),
}

/// A job, with all that the state has about it in other places.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RemovedJob {
    pub(crate) id: JobId,
    /// Without `added`, which its encoding lacks.
    pub(crate) job: Job,
    pub(crate) added: Added,
    pub(crate) logs: Vec<RemovedLog>,
    pub(crate) checkpoints: Vec<(Key, Checkpoint)>,
    /// Its program and inputs.
    pub(crate) files: Vec<NamedFile>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RemovedLog {
    pub(crate) key: (u64, u64),
    /// Without `keeps_files`, which its encoding lacks.
    pub(crate) log: Log,
    pub(crate) keeps_files: bool,
}

impl Trash {
    pub(crate) fn add(&mut self, index: LogIndex, name: String, removed: Removed) {
        self.entries.insert((index, name), removed);
        if self.entries.len() > ENTRIES {
            self.entries = self.entries.without_min().1;
        }
    }

    /// Returns the log time of the oldest removal.
    pub(crate) fn oldest_us(&self) -> Option<u64> {
        self.entries.get_min().map(|(_, removed)| removed.log_time_us)
    }

    /// Drops all that was removed up to a log time. Returns true if there was any.
    pub(crate) fn drop_until(&mut self, log_time_us: u64) -> bool {
        let count = self.entries.len();
        while self.oldest_us().is_some_and(|oldest_us| oldest_us <= log_time_us) {
            self.entries = self.entries.without_min().1;
        }
        self.entries.len() < count
    }

    /// Returns what the encodings of its jobs lack, by the log index of their removal.
    pub(crate) fn growths(&self) -> Vec<(LogIndex, &Growth)> {
        let growths = self.entries.iter().filter_map(|((index, _), removed)| match &removed.item {
            Item::Job(removed) => Some((*index, &removed.job.growth)),
            Item::Name { .. } => None,
        });
        growths.filter(|(_, growth)| **growth != Growth::default()).collect()
    }

    pub(crate) fn restore_growth(&mut self, index: LogIndex, growth: Growth) {
        if let Some(Removed { item: Item::Job(removed), .. }) =
            self.entries.get_mut(&(index, String::new()))
        {
            Arc::make_mut(removed).job.growth = growth;
        }
    }

    /// Returns the files that garbage collection must spare.
    pub(crate) fn files(&self) -> Vec<NamedFile> {
        let mut files = Vec::new();
        for removed in self.entries.values() {
            match &removed.item {
                Item::Name { pointer, .. } => {
                    files.extend(Pointer::decode(pointer).ok().map(NamedFile::from))
                }
                Item::Job(removed) => {
                    let outcomes = removed.job.segments.iter().map(|segment| segment.file);
                    let logs = removed.logs.iter().map(|removed| removed.log.segment);
                    let segment = |file| NamedFile { file, kind: RootKind::Segment, length: 0 };
                    files.extend(outcomes.chain(logs).filter(|file| !file.is_nil()).map(segment));
                    files.extend(removed.checkpoints.iter().map(|(_, saved)| saved.tree));
                    files.extend(&removed.files);
                    files.extend(removed.job.growth.files());
                }
            }
        }
        files
    }
}
