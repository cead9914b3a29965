//! Tracks the storage nodes' reports on the leader, and decides which of them need a log entry.
//!
//! This is soft state. Nodes report every second, and the reports are not logged. The leader
//! proposes only three things:
//! - Nodes completed a replica check of the newest ring version.
//! - Members were unresponsive for longer than the repair grace period.
//! - Nodes that were removed as unresponsive are reporting again.
//!
//! A new leader has no reports and gives every node the full grace period.

use std::collections::{BTreeMap, BTreeSet};

use consensus::Term;
use proto::ids::{NodeId, RingVersion, StoreId};
use proto::messages::node::StorageProgress;
use proto::time::{Duration, Instant};

use super::shortage::Shortage;
use crate::logic::replicated::applying::commands::Command;
use crate::logic::replicated::data::ring::{REPLICAS, Rings, StorageNews};

/// How long a storage node may accept blocks after a report. Long enough to tolerate a few missed
/// reports.
const LEASE: Duration = Duration::from_secs(10);

/// The interval at which the leader checks for unresponsive nodes.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The gap between checks at which the leader restarts its timers, because unread reports may be
/// queued.
const STALL: Duration = Duration::from_secs(5);

/// The kind of a proposal about storage nodes. At most one of each kind is in flight.
///
/// The leader need not know the outcome, because each can safely be applied twice or late.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StorageProposal {
    /// Complete replica checks.
    Passes,
    /// The removal of unresponsive members.
    Removal,
    /// The return of nodes that are reporting again.
    Return,
}

/// What this leader has heard of a node.
#[derive(Clone, Copy, Debug)]
struct Heard {
    /// The start of the silence: the last report, a stall of the leader, or when the leader first
    /// saw the node among the members.
    at: Instant,
    report: Option<LastReport>,
}

#[derive(Clone, Copy, Debug)]
struct LastReport {
    arrived: Instant,
    store: StoreId,
    progress: StorageProgress,
}

/// The leader's soft state about all storage nodes.
#[derive(Clone, Debug)]
pub(crate) struct StorageWatch {
    /// How long a member may be unresponsive before it is removed.
    grace: Duration,
    /// The Raft term to which this state belongs, or `None` if this master is not the leader.
    term: Option<Term>,
    began: Instant,
    now: Instant,
    looked_at: Instant,
    look_due: Option<Instant>,
    /// The last report of each node. Contains only nodes in the roster.
    heard: BTreeMap<NodeId, Heard>,
    /// The longest silence of a member at the last check.
    longest_silence: Duration,
    /// The highest `write_count` of each node's store. It outlasts the term.
    writes: BTreeMap<NodeId, (StoreId, u64)>,
    passes: BTreeMap<NodeId, (StoreId, RingVersion)>,
    returns: BTreeMap<NodeId, StoreId>,
    under_way: BTreeSet<StorageProposal>,
    /// The members whose removal is in flight.
    removing: BTreeSet<NodeId>,
    /// True if a node has reported more damaged blocks than it has repaired.
    has_new_damage: bool,
    /// The nodes that have little room, by their last reports.
    short: BTreeSet<NodeId>,
    pub(crate) shortage: Shortage,
    /// The last round whose live set some nodes cannot read, and those nodes.
    unreadable: (u64, BTreeSet<NodeId>),
    /// The number of such rounds right before that one.
    unreadable_before: u32,
}

impl StorageWatch {
    /// Creates a watch that removes members after they have been unresponsive for `grace`.
    pub(crate) fn new(grace: Duration) -> StorageWatch {
        let zero = Instant(0);
        StorageWatch {
            grace,
            term: None,
            began: zero,
            now: zero,
            looked_at: zero,
            look_due: None,
            heard: BTreeMap::new(),
            longest_silence: Duration::ZERO,
            writes: BTreeMap::new(),
            passes: BTreeMap::new(),
            returns: BTreeMap::new(),
            under_way: BTreeSet::new(),
            removing: BTreeSet::new(),
            has_new_damage: false,
            short: BTreeSet::new(),
            shortage: Shortage::default(),
            unreadable: (0, BTreeSet::new()),
            unreadable_before: 0,
        }
    }

    /// Returns how long a node may accept blocks after a report. The lease ends before the node can
    /// be removed.
    fn lease(&self) -> Duration {
        LEASE.min(Duration::from_micros(self.grace.as_micros() / 2))
    }

    /// Returns the lease duration for this store of a node. It is zero unless the store is a member
    /// and is not being removed.
    pub(crate) fn lease_of(&self, node: NodeId, store: StoreId, rings: &Rings) -> Duration {
        let is_member = rings.place(node).is_some_and(|place| place.store == store);
        if is_member && !self.removing.contains(&node) { self.lease() } else { Duration::ZERO }
    }

    /// Records a node's progress report.
    pub(crate) fn reported(
        &mut self,
        now: Instant,
        (node, store): (NodeId, StoreId),
        progress: StorageProgress,
        rings: &Rings,
    ) {
        if rings.standing(node).is_none_or(|standing| standing.place.store != store) {
            return;
        }
        let unrepaired = |it: StorageProgress| it.damaged_count.saturating_sub(it.mended_count);
        self.has_new_damage |= unrepaired(progress) > unrepaired(self.progress(node, store));
        let report = Some(LastReport { arrived: now, store, progress });
        self.heard.insert(node, Heard { at: now, report });
        let passed = RingVersion(progress.passed_version);
        if rings.needs_replica_check(node, store, passed) {
            self.passes.insert(node, (store, passed));
        }
        if rings.should_readmit(node, store) {
            self.returns.insert(node, store);
        }
    }

    /// Returns true once after a report of new damage.
    pub(crate) fn take_new_damage(&mut self) -> bool {
        std::mem::take(&mut self.has_new_damage)
    }

    /// Records the `is_short_of_space` of a report.
    pub(crate) fn note_room(&mut self, node: NodeId, is_short: bool) {
        if is_short {
            self.short.insert(node);
        } else {
            self.short.remove(&node);
        }
    }

    /// Returns true if too few owners have room for a new block. A writer passes over the others.
    pub(crate) fn lacks_room(&self, rings: &Rings) -> bool {
        if self.short.is_empty() {
            return false;
        }
        let owners = rings.members(rings.newest()).iter().filter(|place| place.weight > 0);
        let with_room = owners.clone().filter(|place| !self.short.contains(&place.node));
        with_room.count() < owners.count().min(REPLICAS as usize)
    }

    /// Records the `unreadable_round` of a report.
    pub(crate) fn note_unreadable(&mut self, node: NodeId, round: u64) {
        let (last, nodes) = &mut self.unreadable;
        if round > *last {
            let is_next = round - 1 == *last;
            self.unreadable_before = if is_next { self.unreadable_before + 1 } else { 0 };
            (*last, *nodes) = (round, BTreeSet::new());
        }
        if round == *last && round > 0 {
            nodes.insert(node);
        } else {
            nodes.remove(&node);
        }
    }

    /// If a node cannot read this round's live set, returns the number of such rounds right before.
    pub(crate) fn unreadable_streak(&self, round: u64) -> Option<u32> {
        let (last, nodes) = &self.unreadable;
        (*last == round && !nodes.is_empty()).then_some(self.unreadable_before)
    }

    /// Returns true if this store has certainly sent no report for a whole lease.
    pub(crate) fn is_gone(&self, node: NodeId, store: StoreId) -> bool {
        let reporter = self.last_report(node).map(|report| report.store);
        self.knows_all_leases() && !(self.has_lease(node) && reporter == Some(store))
    }

    /// Records the `write_count` of a report.
    pub(crate) fn note_writes(&mut self, node: NodeId, store: StoreId, write_count: u64) {
        self.writes.insert(node, (store, write_count.max(self.write_count(node, store))));
    }

    /// Returns the highest `write_count` that this store has reported to this master.
    pub(crate) fn write_count(&self, node: NodeId, store: StoreId) -> u64 {
        self.writes.get(&node).filter(|(of, _)| *of == store).map_or(0, |(_, count)| *count)
    }

    /// Returns the longest time for which a member has not reported.
    pub(crate) fn longest_silence(&self) -> Duration {
        self.longest_silence
    }

    /// Updates the state for the current leader term, and returns the commands to propose.
    pub(crate) fn tick(
        &mut self,
        now: Instant,
        term: Option<Term>,
        rings: &Rings,
    ) -> Vec<(StorageProposal, Command)> {
        self.now = now;
        if term != self.term {
            let writes = std::mem::take(&mut self.writes);
            let fresh = Self::new(self.grace);
            *self = StorageWatch { term, began: now, now, looked_at: now, writes, ..fresh };
            self.look_due = term.map(|_| now);
        }
        if term.is_none() {
            return Vec::new();
        }
        let mut proposals = Vec::new();
        if !self.passes.is_empty() && self.under_way.insert(StorageProposal::Passes) {
            let passes = std::mem::take(&mut self.passes).into_iter();
            let passes = passes.map(|(node, (store, version))| (node, store, version)).collect();
            proposals.push((StorageProposal::Passes, Command::RingPassed { passes }));
        }
        if !self.returns.is_empty() && self.under_way.insert(StorageProposal::Return) {
            let nodes = std::mem::take(&mut self.returns).into_iter().collect();
            proposals.push((StorageProposal::Return, Command::RingReturned { nodes }));
        }
        if self.look_due.is_some_and(|due| now >= due) {
            self.look_due = Some(now + CHECK_INTERVAL);
            proposals
                .extend(self.look(now, rings).map(|command| (StorageProposal::Removal, command)));
        }
        proposals
    }

    /// Returns a command that removes the nodes that have been unresponsive for too long.
    fn look(&mut self, now: Instant, rings: &Rings) -> Option<Command> {
        if now.since(self.looked_at) >= STALL {
            self.heard.values_mut().for_each(|heard| heard.at = now);
        }
        self.looked_at = now;
        self.heard.retain(|node, _| rings.standing(*node).is_some());
        self.writes.retain(|node, _| rings.standing(*node).is_some());
        self.short.retain(|node| rings.standing(*node).is_some());
        self.longest_silence = Duration::ZERO;
        let mut count = 0;
        let mut unresponsive_count = 0;
        let mut nodes = Vec::new();
        // Include the nodes that wait for a version, because draining an older version may depend
        // on them.
        for place in rings.expected() {
            let fresh = Heard { at: now, report: None };
            let silence = now.since(self.heard.entry(place.node).or_insert(fresh).at);
            count += 1;
            self.longest_silence = self.longest_silence.max(silence);
            unresponsive_count += usize::from(silence >= self.lease());
            if silence >= self.grace && rings.may_remove(place.node, place.store) {
                nodes.push((place.node, place.store));
            }
        }
        // If most nodes are unresponsive, this master is probably partitioned or the power has
        // failed. The remaining nodes could not hold all data anyway.
        let is_most = unresponsive_count * 2 > count;
        if nodes.is_empty() || is_most || !self.under_way.insert(StorageProposal::Removal) {
            return None;
        }
        self.removing = nodes.iter().map(|(node, _)| *node).collect();
        Some(Command::RingRemoved { nodes })
    }

    /// Handles the end of a proposal. A failed proposal is repeated later if it is still needed.
    pub(crate) fn settled(&mut self, matter: StorageProposal) {
        self.under_way.remove(&matter);
        if matter == StorageProposal::Removal {
            self.removing.clear();
        }
    }

    /// Returns the time of the next check.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.look_due
    }

    /// Returns true if this master has been the leader long enough to have a report from every node
    /// with a lease.
    pub(crate) fn knows_all_leases(&self) -> bool {
        self.term.is_some() && self.now.since(self.began) >= self.lease()
    }

    /// Returns true if the node reported so recently that it may still accept blocks.
    pub(crate) fn has_lease(&self, node: NodeId) -> bool {
        self.silence(node).is_some_and(|silence| silence < self.lease())
    }

    /// Returns true if a report of the node has arrived after `time`.
    pub(crate) fn has_reported_after(&self, node: NodeId, time: Instant) -> bool {
        self.last_report(node).is_some_and(|report| report.arrived > time)
    }

    /// Returns the time since a node's last report, or `None` if it never reported to this leader.
    pub(crate) fn silence(&self, node: NodeId) -> Option<Duration> {
        let heard = self.heard.get(&node).filter(|heard| heard.report.is_some())?;
        Some(self.now.since(heard.at))
    }

    /// Returns the time left until an unresponsive member is removed, or `None` if the member is
    /// responsive.
    pub(crate) fn removal(&self, node: NodeId) -> Option<Duration> {
        let silence = self.now.since(self.heard.get(&node)?.at);
        let left = self.grace.as_micros().saturating_sub(silence.as_micros());
        (silence >= self.lease()).then(|| Duration::from_micros(left))
    }

    /// Returns true if this store reported that it has finished the garbage collection round.
    pub(crate) fn has_collected(&self, node: NodeId, store: StoreId, round: u64) -> bool {
        self.progress(node, store).swept_round >= round
    }

    /// Returns true if every member has finished the round, or cannot read its live set.
    pub(crate) fn is_collected(&self, rings: &Rings, round: u64) -> bool {
        let mut members = rings.members(rings.newest()).iter();
        let cannot_read = |node| self.unreadable.0 == round && self.unreadable.1.contains(&node);
        members.all(|it| self.has_collected(it.node, it.store, round) || cannot_read(it.node))
    }

    /// Returns all that `remuda ring status` shows of a node's reports.
    pub(crate) fn news(&self, node: NodeId, store: StoreId) -> StorageNews {
        let silence = self.silence(node);
        let removal = self.removal(node);
        StorageNews { silence, removal, progress: self.progress(node, store) }
    }

    /// Returns the last progress that this store reported, or zeros if there is no report.
    pub(crate) fn progress(&self, node: NodeId, store: StoreId) -> StorageProgress {
        let report = self.last_report(node).filter(|report| report.store == store);
        report.map(|report| report.progress).unwrap_or_default()
    }

    fn last_report(&self, node: NodeId) -> Option<LastReport> {
        self.heard.get(&node)?.report
    }
}

#[cfg(test)]
mod tests;
