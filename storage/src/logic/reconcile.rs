//! The replica check: one loop that moves blocks after a ring change, restores replicas after a
//! node failure, returns handed-off blocks, and deletes misplaced ones.
//!
//! A check walks over all local blocks in UUID order and offers each to its other owners in the
//! newest ring version. An owner that lacks the block receives it. A misplaced block is deleted
//! once all of its owners have confirmed it. A confirmation counts only between two nodes at the
//! same version, and only within one check; a newer version restarts the check.
//!
//! See `docs/internals/decisions/storage/ring-changes.md` for why this suffices for joining, draining and
//! repair, and `offers.rs` for the receiving side.

mod context;
mod driving;
mod lacking;
mod recipients;
mod throttle;

use std::collections::{BTreeMap, BTreeSet};

use proto::ids::{BlockId, NodeId, RingVersion};
use proto::ring::Partition;
use proto::time::{Duration, Instant};

pub(super) use self::context::ReconcileContext;
use self::recipients::{LONGEST_PAUSE, Offer, Recipients};
use self::throttle::Throttle;
use super::pending_effects::OtherReplicas;
use super::pending_effects::Pending;
use super::writes::PutError;
use super::{Effect, MaintenanceRates, Ticket};
use crate::disk::BlockMetadata;

/// The number of blocks listed at once.
const LIST_COUNT: usize = 1024;

/// The maximum number of blocks deleted at once.
const DELETE_COUNT: usize = 1024;

/// The least time between periodic checks for each block, so that a large node is not always checking.
const PERIOD_PER_BLOCK: Duration = Duration::from_millis(1);

/// The maximum age of the confirmations that allow a delete. Older ones are requested again,
/// because an owner may have lost the block since.
const FRESH: Duration = Duration::from_millis(10_000);

/// The delay before a newly stored misplaced block is offered to its owners. Usually an owner was
/// just considered dead.
const MISPLACED_DELAY: Duration = Duration::from_millis(2_000);

/// The interval between searches for blocks whose owners are stuck. A search over the maximum
/// number of blocks takes an estimated millisecond.
const DROP_INTERVAL: Duration = Duration::from_millis(50);

/// A block whose replicas are being checked.
#[derive(Debug)]
struct Item {
    held: BlockMetadata,
    /// The owners that have not confirmed the block, in ring order.
    missing: Vec<NodeId>,
    /// The number of nodes at the start of `missing` that precede this node among the owners.
    ahead: usize,
    /// True if an earlier owner has the block. That owner counts the block if it is
    /// under-replicated.
    is_counted_elsewhere: bool,
    /// True if this node does not own the block.
    is_misplaced: bool,
    /// True if the current check waits for the block.
    is_in_pass: bool,
    /// True if an owner reported that it lacks the block.
    is_lacking: bool,
    /// The time at which the offers to the owners began.
    since: Instant,
    is_deleted: bool,
}

impl Item {
    fn new(held: BlockMetadata, owners: &[NodeId], own: NodeId, since: Instant) -> Item {
        let place = owners.iter().position(|&node| node == own);
        Item {
            held,
            missing: owners.iter().copied().filter(|&node| node != own).collect(),
            // Every node that has a misplaced block counts it: an owner that received the block
            // after its own check does not track it.
            ahead: place.unwrap_or(0),
            is_counted_elsewhere: false,
            is_misplaced: place.is_none(),
            is_in_pass: false,
            is_lacking: false,
            since,
            is_deleted: false,
        }
    }
}

/// One replica check over all local blocks.
#[derive(Debug)]
struct Pass {
    /// The requested round that this check satisfies.
    round: u64,
    /// The last block listed so far.
    cursor: Option<BlockId>,
    is_listed: bool,
    done: u64,
    total: u64,
    /// The number of blocks that the check waits for.
    item_count: usize,
    /// The first block that was dropped because its owners are stuck. Listing resumes there later.
    dropped_from: Option<BlockId>,
    /// The number of dropped blocks that this node counts as under-replicated.
    dropped_count: u64,
}

/// The progress of the replica checks, as reported to the leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PassProgress {
    pub(super) passed_version: u64,
    pub(super) pass_round: u64,
    pub(super) pass_done: u64,
    pub(super) pass_total: u64,
    pub(super) lacking_count: u64,
    pub(super) foreign_count: u64,
    pub(super) moved_count: u64,
    pub(super) moved_bytes: u64,
}

/// The state of the replica check.
#[derive(Debug)]
pub(super) struct Reconcile {
    pass_period: Duration,
    /// The maximum number of tracked blocks. Up to half may be misplaced blocks that arrived
    /// outside a check.
    item_limit: usize,
    /// The ring version that all of this state refers to.
    version: RingVersion,
    /// Puts that were accepted under an older version. A check starts only after they finish, so
    /// that it cannot miss their blocks.
    barrier: BTreeSet<Ticket>,
    pass: Option<Pass>,
    passed_version: RingVersion,
    round_done: u64,
    next_pass: Option<Instant>,
    items: BTreeMap<BlockId, Item>,
    misplaced_count: usize,
    peers: Recipients,
    throttle: Throttle,
    listing: Option<Ticket>,
    /// The earliest time for the next search for blocks with stuck owners.
    next_let_go: Instant,
    to_delete: BTreeSet<BlockId>,
    deleting: Option<(Ticket, Vec<BlockId>)>,
    moved_count: u64,
    moved_bytes: u64,
    /// The cached owners of the last partition. Blocks are listed in partition order.
    owners: Option<(Partition, Vec<NodeId>)>,
    /// True if the leader should get a report soon.
    has_news: bool,
}

impl Reconcile {
    pub(super) fn new(upkeep: MaintenanceRates) -> Reconcile {
        Reconcile {
            pass_period: upkeep.pass_period,
            item_limit: upkeep.pass_blocks.max(2 * LIST_COUNT),
            version: RingVersion(0),
            barrier: BTreeSet::new(),
            pass: None,
            passed_version: RingVersion(0),
            round_done: 0,
            next_pass: None,
            items: BTreeMap::new(),
            misplaced_count: 0,
            peers: Recipients::default(),
            throttle: Throttle::new(upkeep.move_bytes_per_s),
            listing: None,
            next_let_go: Instant(0),
            to_delete: BTreeSet::new(),
            deleting: None,
            moved_count: 0,
            moved_bytes: 0,
            owners: None,
            has_news: false,
        }
    }

    /// Switches to a newer ring version and discards all confirmations. A new check starts once
    /// `puts`, the puts in progress, have finished.
    pub(super) fn restart(&mut self, now: Instant, version: RingVersion, puts: BTreeSet<Ticket>) {
        self.version = version;
        self.barrier = puts;
        self.pass = None;
        self.next_pass = Some(now);
        self.items.clear();
        self.misplaced_count = 0;
        self.peers.restart();
        self.listing = None;
        self.to_delete.clear();
        self.deleting = None;
        self.owners = None;
        self.has_news = true;
    }

    /// Notes that a put has succeeded or failed.
    pub(super) fn put_done(&mut self, ticket: Ticket) {
        self.barrier.remove(&ticket);
    }

    /// Handles a stored block. If it is misplaced or lacks replicas, schedules offers to its owners.
    pub(super) fn stored(
        &mut self,
        context: &mut ReconcileContext<'_>,
        held: BlockMetadata,
        others: OtherReplicas,
    ) {
        let owners = context.rings.owners(held.block, held.replica_count);
        let is_complete = others == OtherReplicas::Stored && owners.contains(&context.own);
        if is_complete || owners.iter().all(|node| *node == context.own) {
            return;
        }
        if self.items.contains_key(&held.block) {
            return;
        }
        if self.misplaced_count >= self.item_limit / 2 || self.items.len() >= self.item_limit {
            // There are too many to track, so let a full check find them.
            self.next_pass = Some(context.now);
            return;
        }
        self.misplaced_count += 1;
        let mut item = Item::new(held, &owners, context.own, context.now + MISPLACED_DELAY);
        for &node in &item.missing {
            self.peers.offer_later(node, held.block, context.now + MISPLACED_DELAY);
        }
        item.is_lacking = true;
        self.items.insert(held.block, item);
    }

    /// Handles a repeated put or a touch of a tracked block. Earlier confirmations are void if they
    /// were for a lower stamp or replica count, or if the block is misplaced.
    pub(super) fn raised(
        &mut self,
        context: &mut ReconcileContext<'_>,
        block: BlockId,
        stamp: u64,
        replica_count: u8,
    ) {
        let Some(item) = self.items.get_mut(&block) else { return };
        let held = &mut item.held;
        // The requester may count this replica, so confirmations from before must not allow
        // deleting a misplaced block.
        if stamp <= held.stamp && replica_count <= held.replica_count && !item.is_misplaced {
            return;
        }
        held.stamp = held.stamp.max(stamp);
        held.replica_count = held.replica_count.max(replica_count);
        self.offer_again(context, block, Duration::ZERO);
    }

    /// Discards a block's confirmations and offers it to all owners again after `pause`.
    fn offer_again(&mut self, context: &mut ReconcileContext<'_>, block: BlockId, pause: Duration) {
        let Some(item) = self.items.get_mut(&block) else { return };
        let owners = context.rings.owners(block, item.held.replica_count);
        let is_in_pass = item.is_in_pass;
        *item = Item::new(item.held, &owners, context.own, context.now + pause);
        item.is_in_pass = is_in_pass;
        self.to_delete.remove(&block);
        for &node in &item.missing {
            self.peers.offer_later(node, block, context.now + pause);
        }
    }

    /// Starts a check if one is due and nothing blocks it.
    fn begin_pass(&mut self, context: &mut ReconcileContext<'_>, round: u64) {
        let is_due =
            self.next_pass.is_some_and(|due| due <= context.now) || round > self.round_done;
        let has_owners = context.rings.newest().members().iter().any(|member| member.weight > 0);
        if self.pass.is_some() || !is_due || !self.barrier.is_empty() {
            return;
        }
        self.next_pass = None;
        if !has_owners {
            // No node owns anything, so all blocks stay in place until the next ring version.
            return;
        }
        self.pass = Some(Pass {
            round,
            cursor: None,
            is_listed: false,
            done: 0,
            total: 0,
            item_count: 0,
            dropped_from: None,
            dropped_count: 0,
        });
    }

    /// Lists the next blocks if there is room to track them.
    fn list(&mut self, context: &mut ReconcileContext<'_>) {
        let Some(pass) = &self.pass else { return };
        if pass.is_listed || self.listing.is_some() {
            return;
        }
        if self.next_drop_at().is_some_and(|due| due <= context.now) {
            self.next_let_go = context.now + DROP_INTERVAL;
            self.drop_stuck_blocks();
        }
        let Some(pass) = &self.pass else { return };
        if !self.is_full() {
            let ticket = context.works.begin(Pending::ListPass);
            self.listing = Some(ticket);
            let after = pass.cursor;
            context.effects.push(Effect::List { ticket, after, limit: LIST_COUNT });
        }
    }

    /// Returns true if there is no room to track another full listing.
    fn is_full(&self) -> bool {
        self.items.len() + LIST_COUNT > self.item_limit
    }

    /// Returns when to drop blocks with stuck owners, if they are stalling the check. The search
    /// visits every tracked block, so it does not run on every event.
    fn next_drop_at(&self) -> Option<Instant> {
        let is_to_list = self.pass.as_ref().is_some_and(|pass| !pass.is_listed);
        let is_held_up = is_to_list && self.listing.is_none() && self.is_full();
        (is_held_up && self.peers.has_stuck()).then_some(self.next_let_go)
    }

    /// Drops blocks whose owners are unresponsive or cannot store them, last block first, so that
    /// the check can continue.
    fn drop_stuck_blocks(&mut self) {
        let Some(pass) = &mut self.pass else { return };
        let peers = &mut self.peers;
        let waits = |item: &Item, peers: &Recipients| {
            item.is_in_pass
                && !item.missing.is_empty()
                && item.missing.iter().all(|&node| peers.is_stuck(node))
        };
        let waiting = self.items.iter().rev().filter(|(_, item)| waits(item, peers));
        let blocks: Vec<BlockId> =
            waiting.map(|(&block, _)| block).take(self.item_limit / 2).collect();
        for block in blocks {
            let Some(item) = self.items.get(&block) else { continue };
            if item.missing.iter().all(|&node| peers.withdraw(node, block)) {
                pass.item_count -= 1;
                pass.dropped_count += u64::from(!item.is_counted_elsewhere);
                self.items.remove(&block);
                pass.dropped_from = Some(pass.dropped_from.map_or(block, |it| it.min(block)));
            }
        }
    }

    /// Handles the next listed blocks of the check.
    pub(super) fn listed(
        &mut self,
        context: &mut ReconcileContext<'_>,
        ticket: Ticket,
        held: &[BlockMetadata],
        total: u64,
    ) {
        if self.listing != Some(ticket) {
            return;
        }
        self.listing = None;
        let Some(pass) = &mut self.pass else { return };
        pass.total = pass.total.max(total);
        pass.is_listed = held.len() < LIST_COUNT;
        pass.cursor = held.last().map(|held| held.block).or(pass.cursor);
        for &held in held {
            self.track_block(context, held);
        }
    }

    fn track_block(&mut self, context: &mut ReconcileContext<'_>, held: BlockMetadata) {
        let partition = context.rings.newest().partition_of(held.block);
        if self.owners.as_ref().is_none_or(|(known, _)| *known != partition) {
            self.owners = Some((partition, context.rings.owners_at_max_replicas(partition)));
        }
        let Some((_, nodes)) = &self.owners else { return };
        let owners = &nodes[..nodes.len().min(context.rings.replicas(held.replica_count))];
        let mut item = Item::new(held, owners, context.own, context.now);
        item.is_in_pass = true;
        let Some(pass) = &mut self.pass else { return };
        if item.missing.is_empty() {
            pass.done += 1;
            return;
        }
        for &node in &item.missing {
            self.peers.offer(node, held.block);
        }
        pass.item_count += 1;
        let before = self.items.insert(held.block, item);
        match before {
            Some(before) if before.is_in_pass => pass.item_count -= 1,
            Some(_) => self.misplaced_count -= 1,
            None => {}
        }
        self.to_delete.remove(&held.block);
    }

    /// Records that an owner has the block durably, with the offered stamp and replica count.
    fn confirm(&mut self, context: &mut ReconcileContext<'_>, node: NodeId, offer: Offer) {
        let Some(item) = self.items.get_mut(&offer.block) else { return };
        let held = item.held;
        if (held.stamp, held.replica_count) != (offer.stamp, offer.replica_count) {
            // The values have risen since the offer, so offer the block again.
            self.peers.offer(node, offer.block);
            return;
        }
        if let Some(at) = item.missing.iter().position(|&owner| owner == node) {
            item.missing.remove(at);
            item.is_counted_elsewhere |= at < item.ahead;
            item.ahead -= usize::from(at < item.ahead);
        }
        if !item.missing.is_empty() || item.is_deleted {
            return;
        }
        if !item.is_misplaced {
            self.finish(offer.block);
        } else if item.since + FRESH < context.now {
            self.offer_again(context, offer.block, Duration::ZERO);
        } else {
            item.is_deleted = true;
            self.to_delete.insert(offer.block);
        }
    }

    /// Stops tracking a block.
    fn finish(&mut self, block: BlockId) {
        let Some(item) = self.items.remove(&block) else { return };
        self.to_delete.remove(&block);
        match &mut self.pass {
            Some(pass) if item.is_in_pass => {
                pass.item_count -= 1;
                pass.done += 1;
            }
            _ => {
                self.misplaced_count =
                    self.misplaced_count.saturating_sub(usize::from(!item.is_in_pass))
            }
        }
    }

    fn delete(&mut self, context: &mut ReconcileContext<'_>) {
        if self.deleting.is_some() || self.to_delete.is_empty() {
            return;
        }
        let mut blocks = Vec::new();
        while blocks.len() < DELETE_COUNT
            && let Some(block) = self.to_delete.pop_first()
        {
            blocks.push(block);
        }
        let ticket = context.works.begin(Pending::Delete);
        self.deleting = Some((ticket, blocks.clone()));
        context.effects.push(Effect::Delete { ticket, blocks, below: u64::MAX });
    }

    /// Handles the result of deleting misplaced blocks.
    pub(super) fn deleted(
        &mut self,
        context: &mut ReconcileContext<'_>,
        ticket: Ticket,
        result: Result<u64, PutError>,
    ) {
        let Some((_, blocks)) = self.deleting.take_if(|(deleting, _)| *deleting == ticket) else {
            return;
        };
        for block in blocks {
            // A block that was stored again in the meantime stays tracked.
            if self.items.get(&block).is_none_or(|item| !item.is_deleted) {
                continue;
            }
            match result {
                Ok(_) => self.finish(block),
                Err(_) => self.offer_again(context, block, LONGEST_PAUSE),
            }
        }
    }

    fn end_pass(&mut self, context: &ReconcileContext<'_>) {
        let Some(pass) = &mut self.pass else { return };
        if !pass.is_listed || pass.item_count > 0 || self.listing.is_some() {
            return;
        }
        if let Some(from) = pass.dropped_from.take() {
            // The stuck owners accept blocks again: list the dropped blocks once more.
            pass.cursor = from.0.checked_sub(1).map(BlockId);
            pass.is_listed = false;
            pass.dropped_count = 0;
            return;
        }
        tracing::debug!(version = %self.version, blocks = pass.done, "a full pass has ended");
        self.passed_version = self.version;
        self.round_done = self.round_done.max(pass.round);
        let periodic = context.now + self.pass_period.max(PERIOD_PER_BLOCK.times(pass.done));
        self.next_pass = Some(self.next_pass.map_or(periodic, |due| due.min(periodic)));
        self.pass = None;
        self.has_news = true;
    }

    /// Returns true if the leader should get a report soon, and clears the flag.
    pub(super) fn take_report_request(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    /// Returns the progress of the check.
    pub(super) fn progress(&self) -> PassProgress {
        let pass = self.pass.as_ref();
        let mut progress = PassProgress {
            passed_version: self.passed_version.0,
            pass_round: self.round_done,
            pass_done: pass.map_or(0, |pass| pass.done.min(pass.total)),
            pass_total: pass.map_or(0, |pass| pass.total),
            lacking_count: pass.map_or(0, |pass| pass.dropped_count),
            foreign_count: 0,
            moved_count: self.moved_count,
            moved_bytes: self.moved_bytes,
        };
        for item in self.items.values() {
            progress.foreign_count += u64::from(item.is_misplaced);
            progress.lacking_count += u64::from(self.counts_as_lacking(item));
        }
        progress
    }

    /// Returns the number of tracked blocks, for status output.
    pub(super) fn open_count(&self) -> usize {
        self.items.len()
    }

    pub(super) fn check_invariants(&self) {
        let in_pass = self.items.values().filter(|item| item.is_in_pass).count();
        assert_eq!(in_pass, self.pass.as_ref().map_or(0, |pass| pass.item_count), "of the pass");
        assert_eq!(self.items.len() - in_pass, self.misplaced_count, "strays");
        assert!(self.items.len() <= self.item_limit, "more blocks looked after than the bound");
        for block in &self.to_delete {
            let item = self.items.get(block);
            let is_confirmed = item.is_some_and(|item| {
                item.is_misplaced && item.is_deleted && item.missing.is_empty()
            });
            assert!(is_confirmed, "a block is deleted that its owners have not confirmed");
        }
        self.peers.check_invariants();
    }
}
