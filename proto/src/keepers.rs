//! The list of *keepers*: the names and jobs, each with the stored files that it needs.
//!
//! The masters encode it with postcard. Garbage collection, `remuda check` and backups walk it. A
//! reader refuses another version, because it could overlook a file.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::description::NamedFile;
use crate::ids::{FileId, JobId, LogIndex, NodeId};

const VERSION: u8 = 1;

/// All keepers as of one log index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keepers {
    pub index: LogIndex,
    /// The round of garbage collection, if it waits for its live set.
    pub open_round: Option<u64>,
    /// The storage nodes that may hold data and that no admin has given up, with their addresses.
    pub storage: Vec<(NodeId, String)>,
    /// The IDs of the losses that an admin has given up.
    pub given_up: BTreeSet<LossId>,
    pub keepers: Vec<Keeper>,
}

/// The wrapping sum of the UUIDs of the blocks that a keeper misses. A further loss changes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LossId(pub u128);

/// A name or a job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keeper {
    /// `None` for a name.
    pub job: Option<JobId>,
    /// The name, or the name of the job.
    pub name: String,
    pub owner: String,
    /// The target of a name, or the program, inputs and checkpoints of a job.
    pub files: Vec<NamedFile>,
    pub segments: Vec<(FileId, SegmentUse)>,
    /// The segments and checkpoints that were replaced, and that a backup still lists. The first
    /// keeper also has all that an undo would need. Their loss harms nobody now.
    pub replaced: Vec<NamedFile>,
}

/// The tasks whose outputs a job needs from a segment. The ranges are sorted and disjoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SegmentUse {
    /// All outputs of these tasks.
    Outcomes(Vec<Range<u64>>),
    /// The standard output and error of these tasks, for earlier attempts from before format 5.
    Streams(Range<u64>),
}

impl Keepers {
    /// # Panics
    /// Never in practice: every field has an encoding.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        postcard::to_extend(self, vec![VERSION]).expect("keepers have an encoding")
    }

    /// Returns `None` for damaged bytes and for another version.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Keepers> {
        let (keepers, rest) = postcard::take_from_bytes(bytes.strip_prefix(&[VERSION])?).ok()?;
        rest.is_empty().then_some(keepers)
    }
}

impl Keeper {
    /// Returns false for a job, and for the empty keeper of a cluster that has only removed data.
    #[must_use]
    pub fn is_name(&self) -> bool {
        self.job.is_none() && !self.name.is_empty()
    }
}

impl fmt::Display for Keeper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.job {
            Some(job) => write!(f, "job:{job}"),
            None => write!(f, "name:{}", self.name),
        }
    }
}
