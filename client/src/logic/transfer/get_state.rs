//! The state of gets in progress. See `gets.rs` for the transitions.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use proto::ids::{BlockId, FileId, NodeId};
use proto::manifest::Manifest;
use proto::status::BlockKind;
use proto::time::Instant;

use super::ids::{FetchKey, GetId};

/// The index of the first block fetched for a file. It is either the whole file or its manifest.
pub(super) const HEAD: usize = usize::MAX;

/// The kind of block that a fetch expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expected {
    Kind(BlockKind),
    /// Content or a manifest: the head of a file.
    Either,
}

/// The state of a fetch at one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tried {
    No,
    /// The request is queued or in flight.
    Asked,
    NotFound,
    Failed,
}

/// The part of this worker in the spreading of blocks.
#[derive(Debug)]
pub(super) struct Sharing {
    pub(super) worker: NodeId,
    /// The address at which the worker serves the blocks that it has read.
    pub(super) address: String,
    pub(super) unreached_count: u32,
    pub(super) paused_until: Instant,
}

/// The part of other workers in a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Referral {
    Unwanted,
    /// A storage node may name a holder.
    Welcome,
    /// The request to this holder is queued or in flight.
    Followed(NodeId),
    /// This holder has failed or is late.
    Left(NodeId),
}

#[derive(Debug)]
pub(super) struct Fetch {
    pub(super) referral: Referral,
    pub(super) block: BlockId,
    pub(super) expected: Expected,
    /// The expected length of the reply.
    pub(super) length: u64,
    /// The pieces to ask for, or `None` for the whole block.
    pub(super) range: Option<Range<usize>>,
    /// The nodes to try, starting with the owners in the newest version.
    pub(super) places: Vec<(NodeId, Tried)>,
    pub(super) owner_count: usize,
    /// The number of leading `places` that decide whether the block is missing. The rest are tried
    /// only if one of these fails.
    pub(super) needed_count: usize,
    /// True if the block may exist only on nodes that were removed as unresponsive.
    pub(super) is_away: bool,
    /// True if all nodes have denied having the block, and the owners are being queried again.
    pub(super) is_rechecking_owners: bool,
    /// The time of the first failure, if any.
    pub(super) failing_since: Option<Instant>,
    /// The time of the first `busy` reply, if any.
    pub(super) busy_since: Option<Instant>,
    pub(super) is_resting: bool,
}

impl Fetch {
    /// Returns the states of the nodes that must deny having the block before it counts as missing.
    pub(super) fn needed(&self) -> impl Iterator<Item = Tried> {
        self.places.iter().take(self.needed_count).map(|(_, tried)| *tried)
    }

    /// Returns the number of leading `places` that may be queried.
    pub(super) fn asked_count(&self) -> usize {
        let has_failed = self.needed().any(|tried| tried == Tried::Failed);
        if has_failed { self.places.len() } else { self.needed_count }
    }
}

/// The object that a get fetches.
#[derive(Debug)]
pub(super) enum Target {
    Block,
    /// A range of a block that has `length` bytes.
    Range {
        length: usize,
        range: Range<usize>,
    },
    File {
        file: FileId,
        range: Range<u64>,
    },
}

#[derive(Debug)]
pub(super) struct Get {
    pub(super) target: Target,
    pub(super) manifest: Option<Arc<Manifest>>,
    /// The blocks that were not requested yet.
    pub(super) blocks: Range<usize>,
    pub(super) fetches: usize,
    /// The bytes that were requested or delivered but not consumed.
    pub(super) unconsumed: u64,
    pub(super) delivered: u64,
}

/// The gets in progress.
#[derive(Debug, Default)]
pub(super) struct Gets {
    pub(super) gets: BTreeMap<GetId, Get>,
    pub(super) fetches: BTreeMap<FetchKey, Fetch>,
    /// The gets with blocks that were not requested yet.
    pub(super) growing: BTreeSet<GetId>,
    pub(super) without_ring: BTreeSet<FetchKey>,
    pub(super) resting: BTreeSet<(Instant, FetchKey)>,
}

impl Gets {
    pub(super) fn len(&self) -> usize {
        self.gets.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.gets.is_empty()
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.resting.first().map(|(due, _)| *due)
    }

    pub(super) fn check_invariants(&self) {
        for (key, fetch) in &self.fetches {
            assert!(self.gets.contains_key(&key.get), "{key:?} belongs to a get");
            let waits = self.without_ring.contains(key)
                || fetch.is_resting
                || matches!(fetch.referral, Referral::Followed(_))
                || fetch.places.iter().any(|(_, tried)| *tried == Tried::Asked);
            assert!(waits, "{key:?} waits for nothing");
        }
        for (id, get) in &self.gets {
            let keys = FetchKey { get: *id, index: 0 }..=FetchKey { get: *id, index: HEAD };
            assert_eq!(self.fetches.range(keys).count(), get.fetches, "fetches of {id:?}");
            assert!(get.fetches > 0 || !get.blocks.is_empty(), "{id:?} has ended");
        }
    }
}

impl Get {
    pub(super) fn new(target: Target) -> Get {
        let blocks = 0..0;
        Get { target, manifest: None, blocks, fetches: 0, unconsumed: 0, delivered: 0 }
    }
}
