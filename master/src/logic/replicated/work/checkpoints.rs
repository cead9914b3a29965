//! The checkpoints of tasks. Part of the replicated state since format 4.
//!
//! A job shares them with its retries. See `cluster/checkpoints.rs` for their changes.

use std::ops::Range;

use imbl::OrdMap;
use proto::description::NamedFile;
use proto::ids::{JobId, LogIndex};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Checkpoints {
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    pub(crate) current: OrdMap<Key, Checkpoint>,
    /// Earlier ones that a backup may list. Those of a task make way for those of a later backup.
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    pub(crate) backed_up: OrdMap<Key, BackedUp>,
}

/// The replaced checkpoints of one task that a backup may list.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct BackedUp {
    /// The log index at which that backup began.
    pub(crate) begun: LogIndex,
    pub(crate) trees: Vec<NamedFile>,
}

/// The attempts that may go on from each other's checkpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Key {
    pub(crate) original: JobId,
    pub(crate) origin: u64,
    /// Anybody may retry a job, and must not change its owner's files by that.
    pub(crate) owner: u128,
    pub(crate) version: u128,
}

impl Key {
    /// Returns the bounds of all keys of these tasks.
    pub(crate) fn all(original: JobId, origins: &Range<u64>) -> Range<Key> {
        let first = |origin| Key { original, origin, owner: 0, version: 0 };
        first(origins.start)..first(origins.end.max(origins.start))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    pub(crate) tree: NamedFile,
    pub(crate) size_bytes: u64,
    pub(crate) work_us: u64,
    /// The log index and the log time of the save.
    pub(crate) index: LogIndex,
    pub(crate) saved_us: u64,
}
