//! Repairs damaged or unreadable blocks by fetching them from another node.
//!
//! Such a block already counts as absent, so another owner would offer it in its next replica
//! check. This module only makes the repair faster.

use std::collections::BTreeMap;

use proto::ids::BlockId;
use proto::limits;
use proto::status::BlockKind;
use proto::time::{Duration, Instant};

use super::fetches::{FetchError, Sources};
use super::{Effect, Pending, Storage, Ticket};
use crate::disk::{Held, Put, PutError, ReadError, Stored};

/// The maximum number of blocks waiting for repair. The replica checks of other nodes restore any
/// further ones.
const DAMAGED: usize = 4096;

/// The maximum number of concurrent repairs.
const MENDS: usize = 4;

/// The delay before the first retry. It doubles up to [`LONGEST_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_millis(1_000);

/// The maximum delay before a retry.
const LONGEST_PAUSE: Duration = Duration::from_millis(60_000);

/// A damaged block.
#[derive(Clone, Copy, Debug)]
struct Damage {
    stamp: u64,
    replica_count: u8,
    due: Instant,
    pause: Duration,
    is_fetched: bool,
}

/// The blocks that need repair.
#[derive(Debug, Default)]
pub(super) struct Mends {
    damaged: BTreeMap<BlockId, Damage>,
    /// The number of blocks repaired since startup.
    pub(super) mended_count: u64,
}

impl Mends {
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let fetched = self.damaged.values().filter(|damage| damage.is_fetched).count();
        let waiting = self.damaged.values().filter(|damage| !damage.is_fetched);
        waiting.map(|damage| damage.due).min().filter(|_| fetched < MENDS)
    }

    fn due(&self, now: Instant) -> Option<BlockId> {
        let fetched = self.damaged.values().filter(|damage| damage.is_fetched).count();
        let mut due = self.damaged.iter().filter(|(_, it)| !it.is_fetched && it.due <= now);
        due.next().map(|(&block, _)| block).filter(|_| fetched < MENDS)
    }

    pub(super) fn check_invariants(&self) {
        assert!(self.damaged.len() <= DAMAGED, "more damaged blocks than the bound");
        let fetched = self.damaged.values().filter(|damage| damage.is_fetched).count();
        assert!(fetched <= MENDS, "more blocks mended at the same time than the bound");
    }
}

impl Storage {
    /// Handles a failed read, and schedules a repair if the block is damaged or unreadable.
    pub(super) fn not_read(&mut self, now: Instant, block: BlockId, error: ReadError) {
        if matches!(error, ReadError::Damaged | ReadError::Failed) {
            self.spoiled(now, block, None, error);
        }
    }

    /// Schedules the repair of a damaged or unreadable block. `held` is its metadata, if known.
    pub(super) fn spoiled(
        &mut self,
        now: Instant,
        block: BlockId,
        held: Option<Held>,
        error: ReadError,
    ) {
        // Keep offering an unreadable block to nodes that lack it: a later read may succeed, and
        // this may be the last replica.
        if error == ReadError::Damaged {
            self.reconcile.lost(block);
        }
        if self.mends.damaged.len() >= DAMAGED {
            return;
        }
        let (stamp, replica_count) = held.map_or((0, 0), |it| (it.stamp, it.replica_count));
        let pause = FIRST_PAUSE;
        let damage = Damage { stamp, replica_count, due: now, pause, is_fetched: false };
        self.mends.damaged.entry(block).or_insert(damage);
    }

    /// Starts the repairs that are due.
    pub(super) fn mend(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        while let Some(rings) = self.membership.rings()
            && let Some(block) = self.mends.due(now)
            && let Some(damage) = self.mends.damaged.get_mut(&block)
        {
            // If the replica count is unknown, assume the maximum.
            let replica_count = match damage.replica_count {
                0 => limits::REPLICAS as u8,
                count => count,
            };
            let owners = rings.owners(block, replica_count);
            if !owners.contains(&self.membership.node()) {
                self.mends.damaged.remove(&block);
                continue;
            }
            damage.is_fetched = true;
            let sources = self.membership.others_with(block);
            self.fetch_to_mend(now, block, sources, effects);
        }
    }

    fn fetch_to_mend(
        &mut self,
        now: Instant,
        block: BlockId,
        sources: Sources,
        effects: &mut Vec<Effect>,
    ) {
        let ticket = self.works.begin(Pending::Mend { block });
        let version = self.membership.version();
        let failed =
            self.fetches.begin(now, ticket, block, sources, (&mut self.peers, version), effects);
        if let Some(failed) = failed {
            self.works.end(ticket);
            self.mend_failed(now, block, failed.error);
        }
    }

    /// Stores the replacement for a damaged block that another node sent.
    pub(super) fn mend_came(
        &mut self,
        ticket: Ticket,
        block: BlockId,
        rest: Sources,
        (kind, content): (BlockKind, &[u8]),
        effects: &mut Vec<Effect>,
    ) {
        self.works.end(ticket);
        let Some(damage) = self.mends.damaged.get(&block) else { return };
        // A touch that raised the stamp may have been lost together with the block.
        let stamp = damage.stamp.max(self.sweep.round());
        let replica_count = self.wanted_replicas(damage.replica_count);
        let ticket = self.works.begin(Pending::MendPut { block, rest });
        let content = content.to_vec();
        effects.push(Effect::Put(Put { ticket, block, kind, stamp, replica_count, content }));
    }

    /// Handles the result of storing a replacement. Tries the next node if it was damaged too.
    pub(super) fn mend_stored(
        &mut self,
        now: Instant,
        block: BlockId,
        rest: Sources,
        result: Result<Stored, PutError>,
        effects: &mut Vec<Effect>,
    ) {
        match result {
            Ok(_) => {
                tracing::info!(%block, "a damaged block is mended");
                self.mends.damaged.remove(&block);
                self.mends.mended_count += 1;
                self.expectations.settle(block);
                self.membership.report_soon(now);
            }
            Err(PutError::WrongDigest | PutError::TooLarge) => {
                self.fetch_to_mend(now, block, rest, effects);
            }
            Err(PutError::DiskFull | PutError::Failed) => {
                self.mend_failed(now, block, FetchError::Unavailable);
            }
        }
    }

    /// Schedules a retry of a failed repair.
    pub(super) fn mend_failed(&mut self, now: Instant, block: BlockId, error: FetchError) {
        let Some(damage) = self.mends.damaged.get_mut(&block) else { return };
        if error == FetchError::NotFound {
            tracing::error!(%block, "a block is damaged here and no other node has it");
        }
        damage.is_fetched = false;
        damage.due = now + damage.pause;
        damage.pause = Duration(damage.pause.times(2).0.min(LONGEST_PAUSE.0));
    }
}
