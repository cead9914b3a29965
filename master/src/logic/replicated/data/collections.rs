//! Schedules the rounds of garbage collection.
//!
//! Part of the replicated state and of `apply`. A log entry starts a round. An internal job then
//! builds the live set from the roots as of that entry or later. The storage nodes delete the
//! blocks that are not in the live set and were last stamped at least two rounds ago.
//!
//! A request that refers to files states their lowest stamp, and is refused if that stamp is too
//! old. A block is therefore never deleted after an entry has started to refer to it. See
//! `docs/internals/decisions/storage/garbage-collection.md` for the full argument, `keepers.rs` for the roots,
//! and `storage_watch.rs` for which nodes a round waits for.

use std::sync::Arc;

use proto::ids::{FileId, JobId};
use proto::limits::STAMP_ROUNDS;
use serde::{Deserialize, Serialize};

pub(crate) const SECOND_US: u64 = 1_000_000;

/// The interval between rounds while there may be garbage, in seconds. [`PERIOD_KEY`] overrides it.
pub const PERIOD_S: u64 = 3_600;

/// The interval between rounds while no garbage is known. Rounds are still needed, because
/// abandoned uploads leave no trace in the log.
const IDLE_PERIOD_US: u64 = 24 * 3_600 * SECOND_US;

/// The backoff after the first failure to build a live set. Doubles with each failure.
pub(crate) const FIRST_BACKOFF_US: u64 = 5 * SECOND_US;

/// The key of a setting: at 0, each round releases the large files of attempts that were repeated.
pub const KEEP_REPEATED_FILES_KEY: &[u8] = b"setting/keep_repeated_files";

/// The number of extra rounds that the leader runs, because a storage node waits for a second live
/// set before it deletes most of its blocks.
const ROUNDS_TO_CONFIRM: u64 = 1;

/// The key whose value overrides [`PERIOD_S`], as a decimal number.
pub const PERIOD_KEY: &[u8] = b"setting/sweep_period_s";

/// The state of garbage collection. Part of the replicated state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Collections {
    /// The number of rounds started.
    pub(crate) begun: u64,
    /// The log time at which the last round started.
    pub(crate) begun_us: u64,
    /// The last round that a user requested.
    pub(crate) target: u64,
    /// The last round in which a reference was released, or 0 if none was.
    pub(crate) released: u64,
    /// The pages of this round's live set. Empty until it is built.
    pub(crate) live_set: Arc<[FileId]>,
    /// The internal job that builds the live set, while it is unfinished.
    pub(crate) task: Option<JobId>,
    /// The number of internal jobs that failed in this round.
    pub(crate) failures: u32,
    /// The log time at which the backoff ends.
    pub(crate) backoff_until_us: u64,
}

impl Collections {
    /// Returns the current round, which is 1 before the first collection.
    #[must_use]
    pub fn round(&self) -> u64 {
        self.begun + 1
    }

    /// Returns the last round that users' requests need, or 0 if there was no request.
    #[must_use]
    pub fn target(&self) -> u64 {
        if self.target == 0 { 0 } else { self.target + ROUNDS_TO_CONFIRM }
    }

    /// Returns true while the task that builds the live set of `round` is unfinished.
    #[must_use]
    pub fn is_building_live_set(&self, round: u64) -> bool {
        self.task.is_some() && round == self.round()
    }

    /// Returns true if a round has begun, and has no live set yet.
    pub(crate) fn lacks_live_set(&self) -> bool {
        self.begun > 0 && self.live_set.is_empty()
    }

    /// Returns the pages of this round's live set. The list is empty until it is built.
    #[must_use]
    pub fn live_set(&self) -> &[FileId] {
        &self.live_set
    }

    /// Returns true if `job` is the internal job that builds the live set.
    #[must_use]
    pub fn is_task(&self, job: JobId) -> bool {
        self.task == Some(job)
    }

    /// Returns true if unreferenced files with this stamp may already have been deleted. A stamp of
    /// 0 means unknown and gives false.
    #[must_use]
    pub fn is_stamp_expired(&self, stored_round: u64) -> bool {
        // The stamp comes from a peer. Masters of release 0.1.0 wrap too.
        stored_round != 0 && stored_round.wrapping_add(STAMP_ROUNDS) <= self.round()
    }

    /// Records that a reference was released, so there may be garbage.
    pub(crate) fn note_released(&mut self) {
        self.released = self.round();
    }

    /// Returns true until enough rounds have begun to delete what was released.
    pub(crate) fn has_garbage(&self) -> bool {
        self.released > 0 && self.released + STAMP_ROUNDS + ROUNDS_TO_CONFIRM > self.round()
    }

    /// Requests enough rounds to delete all current garbage soon.
    pub(crate) fn ask(&mut self) {
        self.target = self.target.max(self.round() + STAMP_ROUNDS);
    }

    /// Returns the round for the next [`Command::Sweep`](crate::logic::replicated::applying::commands::Command::Sweep), and the
    /// log time at which it is due.
    ///
    /// This is the following round, or the current one if building its live set failed. Returns
    /// `None` while the live set is being built.
    #[must_use]
    pub fn next(&self, period_us: u64) -> Option<(u64, u64)> {
        let round = self.round();
        let since = self.begun_us;
        if self.task.is_some() {
            return None;
        }
        if self.lacks_live_set() {
            return Some((round, self.backoff_until_us));
        }
        let due_us = if self.target() > round {
            0
        } else if self.has_garbage() {
            since.saturating_add(period_us)
        } else {
            since.saturating_add(IDLE_PERIOD_US)
        };
        Some((round + 1, due_us))
    }
}

#[cfg(test)]
mod tests;
