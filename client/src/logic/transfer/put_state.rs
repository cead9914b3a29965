//! The state of puts in progress. See `puts.rs` for the transitions.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use proto::ids::{BlockId, NodeId, RequestId};
use proto::status::BlockKind;
use proto::time::Instant;

use super::ids::{BlockKey, ProtectionId, PutId};

/// A block to store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceBlock {
    /// The ID, derived from the digest of the content.
    pub block: BlockId,
    pub kind: BlockKind,
    /// The length in bytes.
    pub length: u64,
}

/// The options of a put.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PutTerms {
    /// The number of replicas per block: 1 to [`proto::limits::REPLICAS`], or 0 for the cluster's
    /// default. A cluster with fewer nodes keeps one replica per node.
    pub replica_count: u8,
    /// True if the blocks are already stored and the put has no source. The put only queries for
    /// them, so that each node that has a block stamps it. One replica is enough.
    pub is_only_found: bool,
}

/// The statistics of a finished put.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PutReport {
    /// The total number of blocks.
    pub block_count: u64,
    /// The total size of the blocks in bytes.
    pub block_bytes: u64,
    /// The number of blocks that were already durable on enough nodes, or that duplicate another
    /// block of the put.
    pub present_count: u64,
    /// The total size of those blocks in bytes.
    pub present_bytes: u64,
    /// The number of bytes sent, counting each replica.
    pub sent_bytes: u64,
    /// The lowest number of durable replicas of any block, or 0 if nothing was stored.
    pub replica_count: usize,
    /// The lowest stamp of any replica. Pass it along when you ask the masters to refer to the
    /// stored data. They refuse if it is too old.
    pub stamp: u64,
}

impl PutReport {
    /// Records a block with `count` durable replicas and the given stamp.
    pub(super) fn note_replicas(&mut self, count: usize, stamp: u64) {
        (self.replica_count, self.stamp) = match self.replica_count {
            0 => (count, stamp),
            least => (least.min(count), self.stamp.min(stamp)),
        };
    }

    /// Adds the statistics of another put.
    pub fn add(&mut self, other: PutReport) {
        self.block_count += other.block_count;
        self.block_bytes += other.block_bytes;
        self.present_count += other.present_count;
        self.present_bytes += other.present_bytes;
        self.sent_bytes += other.sent_bytes;
        if other.replica_count > 0 {
            self.note_replicas(other.replica_count, other.stamp);
        }
    }
}

/// The maximum number of blocks that are being queried or sent, over all puts. Renewals may add
/// as many again.
pub(super) const ACTIVE_BLOCKS: usize = 16_384;

/// The state of a block at one node that should hold it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReplicaState {
    /// A query whether the node has the block is pending.
    Asked,
    /// The node lacks the block.
    Absent,
    /// The block is being read from the source.
    Reading(RequestId),
    /// The block is in flight.
    Sent(RequestId),
    /// The node confirmed that the block is durable.
    Durable,
    /// The node cannot take the block.
    Failed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReplicaTarget {
    pub(super) node: NodeId,
    /// The dead owner for which this node takes a hand-off, or nil if the node is an owner.
    pub(super) hand_off: NodeId,
    pub(super) state: ReplicaState,
}

/// A block that is being queried or sent.
#[derive(Debug)]
pub(super) struct ActiveBlock {
    pub(super) source: SourceBlock,
    pub(super) terms: PutTerms,
    pub(super) places: Vec<ReplicaTarget>,
    /// The remaining nodes for a hand-off, with the preferred node last.
    pub(super) spare: Vec<NodeId>,
    pub(super) replicas: usize,
    /// The time of the first failure since the last success, if any.
    pub(super) failing_since: Option<Instant>,
    /// True if `replicas` was lowered, because too few nodes can take the block.
    pub(super) is_short: bool,
    pub(super) was_sent: bool,
    pub(super) disk_full: bool,
    /// The lowest stamp of any replica, or `None` until a node has the block.
    pub(super) stamp: Option<u64>,
}

impl ActiveBlock {
    pub(super) fn count(&self, is: impl Fn(ReplicaState) -> bool) -> usize {
        self.places.iter().filter(|place| is(place.state)).count()
    }

    /// Records the stamp of a durable replica.
    pub(super) fn stamped(&mut self, stamp: u64) {
        self.stamp = Some(self.stamp.map_or(stamp, |lowest| lowest.min(stamp)));
    }

    pub(super) fn place(&mut self, node: NodeId) -> Option<&mut ReplicaTarget> {
        self.places.iter_mut().rev().find(|place| place.node == node)
    }
}

/// A put that has not ended.
#[derive(Debug)]
pub(super) struct Put {
    pub(super) blocks: Vec<SourceBlock>,
    pub(super) terms: PutTerms,
    /// The index of the first block that was not started.
    pub(super) next: usize,
    /// The indexes of blocks that duplicate an earlier one. A file of zeros sends only one block.
    pub(super) doubles: BTreeSet<usize>,
    pub(super) unfinished: usize,
    pub(super) report: PutReport,
    pub(super) protection: Option<ProtectionId>,
}

/// The puts in progress.
#[derive(Debug, Default)]
pub(super) struct Puts {
    pub(super) puts: BTreeMap<PutId, Put>,
    pub(super) unstarted: VecDeque<PutId>,
    pub(super) active: BTreeMap<BlockKey, ActiveBlock>,
    /// The blocks to send whose content was not requested from the source yet.
    pub(super) ready: BTreeSet<BlockKey>,
    pub(super) without_ring: BTreeSet<BlockKey>,
    pub(super) resting: BTreeSet<(Instant, BlockKey)>,
}

impl Puts {
    pub(super) fn len(&self) -> usize {
        self.puts.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.puts.is_empty()
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.resting.first().map(|(due, _)| *due)
    }

    pub(super) fn check_invariants(&self) {
        for (key, block) in &self.active {
            let put = self.puts.get(&key.put);
            assert!(put.is_some_and(|put| key.index < put.next), "{key:?} belongs to a put");
            let live = block.count(|state| state != ReplicaState::Failed);
            let is_bounded = live <= block.replicas || block.terms.is_only_found;
            assert!(is_bounded, "{key:?} is on its way to too many nodes");
            let waits = self.without_ring.contains(key)
                || self.ready.contains(key)
                || self.resting.iter().any(|(_, it)| it == key);
            assert!(waits || live > 0, "{key:?} waits for nothing");
        }
        for put in self.puts.values() {
            assert!(put.unfinished > 0, "a finished put is kept");
        }
        assert!(self.active.len() <= 2 * ACTIVE_BLOCKS, "too many blocks at a time");
    }
}
