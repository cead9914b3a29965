//! The file of a backup: a magic text, the postcard encoding of [`Backup`], and a BLAKE3 digest of
//! both.

use consensus::StateMachine;
use proto::ids::{ClusterId, LogIndex};
use proto::keepers::Keepers;
use serde::{Deserialize, Serialize};

use crate::logic::replicated::cluster::Cluster;

const MAGIC: &[u8] = node::keys::BACKUP_HEAD.as_bytes();

/// The masters' state at one log index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    pub cluster: ClusterId,
    /// The log index of the state.
    pub index: LogIndex,
    /// The log time of the state, in microseconds.
    pub log_time_us: u64,
    /// The time of the backup, in seconds since 1970.
    pub taken_s: u64,
    /// The state, encoded as in a snapshot.
    pub state: Vec<u8>,
}

impl Backup {
    /// Encodes the file.
    ///
    /// # Panics
    /// Never in practice: every field has an encoding.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes =
            postcard::to_extend(self, MAGIC.to_vec()).expect("a backup has an encoding");
        bytes.extend(*blake3::hash(&bytes).as_bytes());
        bytes
    }

    /// Lists the names and jobs of the state, with their files.
    ///
    /// # Errors
    /// A description of the problem.
    pub fn keepers(&self) -> Result<Keepers, String> {
        Ok(Cluster::restore(&self.state).map_err(|error| error.0)?.keepers())
    }

    /// Returns true if `other` has changes that a restore took back, and deletion is still paused.
    #[must_use]
    pub fn is_restored_behind(&self, other: &Backup) -> bool {
        let states = [self, other].map(|backup| Cluster::restore(&backup.state));
        matches!(states, [Ok(own), Ok(theirs)] if own.is_restored_behind(&theirs, other.index))
    }

    /// Decodes the file.
    ///
    /// # Errors
    /// A description of the problem.
    pub fn decode(bytes: &[u8]) -> Result<Backup, &'static str> {
        const DAMAGED: &str = "it is cut off or damaged: use another copy";
        if !bytes.starts_with(MAGIC) {
            return Err("it is not a backup that this version reads");
        }
        let whole =
            bytes.split_last_chunk().filter(|(rest, digest)| blake3::hash(rest) == **digest);
        let content = whole.and_then(|(rest, _)| rest.strip_prefix(MAGIC)).ok_or(DAMAGED)?;
        postcard::from_bytes(content).map_err(|_| DAMAGED)
    }
}
