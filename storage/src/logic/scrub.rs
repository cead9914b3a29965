//! Verifies the digest of every local block once per period, or immediately on a user's request.
//!
//! The scrub reads one block at a time, spread evenly over the period, so that it barely affects
//! readers. It follows the order of the disk, because a seek for each block would take longer than the
//! period. It starts at a random block, so that a node that restarts often still covers all blocks. See `repair.rs` for the repair of damaged blocks.

use std::collections::VecDeque;

use fastrand::Rng;
use proto::ids::BlockId;
use proto::time::{Duration, Instant};

use super::pending_effects::{Pending, PendingEffects};
use super::reads::{DiskCursor, DiskListing};
use super::{Effect, Ticket};
use crate::disk::{BlockMetadata, ReadError};

/// The number of blocks listed at once. Each listing looks at the whole index, so there must be few.
const LIST_COUNT: usize = 1 << 16;

/// The delay before an empty node looks for blocks again.
const EMPTY_PAUSE: Duration = Duration::from_secs(60);

/// The progress of a requested scrub, as reported to the leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ScrubProgress {
    pub(super) round: u64,
    pub(super) done: u64,
    pub(super) total: u64,
}

/// The state of the scrub.
#[derive(Debug)]
pub(super) struct Scrub {
    period: Duration,
    /// The start of the next listing, or `None` if the last block is listed.
    cursor: Option<DiskCursor>,
    listed: VecDeque<BlockMetadata>,
    listing: Option<Ticket>,
    verifying: Option<(Ticket, BlockMetadata)>,
    due: Instant,
    /// The requested round in progress, which runs at full speed.
    urgent: Option<u64>,
    progress: ScrubProgress,
}

impl Scrub {
    pub(super) fn new(period: Duration, rng: &mut Rng) -> Scrub {
        Scrub {
            period,
            cursor: Some(DiskCursor::Near(BlockId(rng.u128(..)))),
            listed: VecDeque::new(),
            listing: None,
            verifying: None,
            due: Instant(0),
            urgent: None,
            progress: ScrubProgress::default(),
        }
    }

    /// Starts the work that is due. Returns true if a requested round has ended.
    pub(super) fn tick(
        &mut self,
        now: Instant,
        round: u64,
        works: &mut PendingEffects,
        effects: &mut Vec<Effect>,
    ) -> bool {
        if self.urgent.is_none() && round > self.progress.round {
            self.urgent = Some(round);
            (self.progress.done, self.progress.total) = (0, 0);
            self.cursor = Some(DiskCursor::Start);
            self.listing = None;
            self.listed.clear();
            self.due = now;
        }
        if self.verifying.is_some() || self.listing.is_some() || self.due > now {
            return false;
        }
        if let Some(held) = self.listed.pop_front() {
            let ticket = works.begin(Pending::Verify);
            self.verifying = Some((ticket, held));
            effects.push(Effect::Verify { ticket, block: held.block });
            return false;
        }
        if self.cursor.is_none()
            && let Some(round) = self.urgent.take()
        {
            self.progress = ScrubProgress { round, done: 0, total: 0 };
            self.due = now + EMPTY_PAUSE;
            return true;
        }
        let ticket = works.begin(Pending::ListScrub);
        self.listing = Some(ticket);
        let cursor = self.cursor.unwrap_or(DiskCursor::Start);
        effects.push(Effect::ListOnDisk { ticket, cursor, limit: LIST_COUNT });
        false
    }

    /// Handles the next listed blocks.
    pub(super) fn listed(&mut self, now: Instant, ticket: Ticket, listing: DiskListing) {
        if self.listing != Some(ticket) {
            return;
        }
        let DiskListing { held, next, total } = listing;
        self.listing = None;
        self.cursor = next;
        self.listed = held.into();
        if self.urgent.is_some() {
            self.progress.total = self.progress.total.max(total);
        } else {
            let pause = Duration(self.period.0 / total.max(1));
            self.due = now + if total == 0 { EMPTY_PAUSE } else { pause };
        }
    }

    /// Handles the result of a verification. Returns the block and the error if it is damaged or
    /// unreadable.
    pub(super) fn verified(
        &mut self,
        now: Instant,
        ticket: Ticket,
        result: Result<(), ReadError>,
        total: u64,
    ) -> Option<(BlockMetadata, ReadError)> {
        let (_, held) = self.verifying.take_if(|(verifying, _)| *verifying == ticket)?;
        if self.urgent.is_some() {
            self.progress.done = (self.progress.done + 1).min(self.progress.total);
        } else {
            self.due = now + Duration(self.period.0 / total.max(1));
        }
        let error = result.err()?;
        matches!(error, ReadError::Damaged | ReadError::Failed).then_some((held, error))
    }

    /// Returns true if a requested round has no block left to begin.
    pub(super) fn is_ending(&self) -> bool {
        self.urgent.is_some() && self.cursor.is_none() && self.listed.is_empty()
    }

    pub(super) fn progress(&self) -> ScrubProgress {
        self.progress
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        (self.verifying.is_none() && self.listing.is_none()).then_some(self.due)
    }
}
