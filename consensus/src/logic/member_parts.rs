//! The parts of a member's state that concern its disk space and its snapshots.

use std::collections::{BTreeMap, BTreeSet};

use proto::time::Instant;

use super::ids::MemberId;
use super::image::SnapshotHead;
use super::job::LogSpace;
use super::transfer::{IncomingSnapshot, OutgoingSnapshot, SnapshotInfo};

/// The space for the log, and what a member does without it. See `handover`.
pub(super) struct Space {
    pub(super) log: LogSpace,
    /// On a leader without space, the time of the next leadership offer.
    pub(super) hand_over_due: Instant,
    /// The members that had an offer in this round.
    pub(super) handed_to: BTreeSet<MemberId>,
    /// True if the last tick was skipped for lack of space.
    pub(super) skipped_tick: bool,
}

/// The snapshots that a member has, writes, sends and receives.
pub(super) struct Snapshots {
    /// The newest durable one.
    pub(super) latest: Option<SnapshotInfo>,
    pub(super) writing: Option<SnapshotHead>,
    /// After a failed write, the earliest time for the next.
    pub(super) retry_at: Instant,
    /// The bytes of the entries that were applied since the last one.
    pub(super) bytes_since: usize,
    pub(super) outgoing: BTreeMap<MemberId, OutgoingSnapshot>,
    pub(super) next_transfer: u64,
    pub(super) receiving: Option<(MemberId, IncomingSnapshot)>,
}

impl Space {
    pub(super) fn new(now: Instant) -> Space {
        Space {
            log: LogSpace::Enough,
            hand_over_due: now,
            handed_to: BTreeSet::new(),
            skipped_tick: false,
        }
    }
}

impl Snapshots {
    pub(super) fn new(latest: Option<SnapshotInfo>, now: Instant) -> Snapshots {
        let outgoing = BTreeMap::new();
        Snapshots {
            latest,
            writing: None,
            retry_at: now,
            bytes_since: 0,
            outgoing,
            next_transfer: 1,
            receiving: None,
        }
    }
}
