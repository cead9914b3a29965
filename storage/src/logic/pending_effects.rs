//! Tracks the effects in progress by ticket.

use std::collections::{BTreeMap, BTreeSet};

use proto::ids::{BlockId, NodeId, RingVersion};

use super::Ticket;
use super::backlog::ReadTerms;
use super::fetches::Sources;
use super::requester::Requester;
use crate::disk::BlockMetadata;

/// An effect in progress, with the context needed to handle its result.
#[derive(Debug)]
pub(super) enum Pending {
    /// Storing a block for a `block_put`.
    Put { requester: Requester, held: BlockMetadata, bytes: usize, others: OtherReplicas },
    /// Reading a block for a `block_get`.
    Get { requester: Requester, version: RingVersion, block: BlockId, terms: ReadTerms },
    /// Touching blocks for a `block_query`.
    Query { requester: Requester, version: RingVersion, stamp: u64 },
    /// Touching blocks that another node offers.
    Offer { requester: Requester, version: RingVersion, blocks: Vec<Offered> },
    /// Measuring the disk for a `storage_query`.
    Measure { requester: Requester },
    /// Looking blocks up for a check.
    Count { requester: Requester },
    /// Measuring the disk for the next report to the leader.
    MeasureForReport,
    /// Gathering a block of a whole file.
    Piece { assembly: u64 },
    /// Reading a block to send to another node.
    Hand { node: NodeId, block: BlockId },
    /// Fetching the replacement for a damaged block.
    Repair { block: BlockId },
    /// Storing that replacement. `rest` lists the nodes to try if it is damaged too.
    RepairPut { block: BlockId, rest: Sources },
    /// Listing blocks for the replica check.
    ListPass,
    /// Listing blocks for the scrub.
    ListScrub,
    /// Verifying a block for the scrub.
    Verify,
    /// Deleting misplaced blocks.
    Delete,
    /// Reading a live set page, locally or from another node.
    LiveSetPage { block: BlockId },
    /// Searching for blocks that a live set page does not list.
    FindUnused { page: Ticket },
    /// Deleting unreferenced blocks.
    Collection,
}

/// A block that another node offers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Offered {
    pub(super) block: BlockId,
    pub(super) replica_count: u8,
    /// True if the block may be garbage that this node has deleted and the other node has not yet.
    pub(super) may_be_garbage: bool,
}

/// All effects in progress.
#[derive(Debug, Default)]
pub(super) struct PendingEffects {
    pending: BTreeMap<Ticket, Pending>,
    next: u64,
}

impl PendingEffects {
    /// Registers an effect and returns its ticket.
    pub(super) fn begin(&mut self, pending: Pending) -> Ticket {
        let ticket = Ticket(self.next);
        self.next += 1;
        self.pending.insert(ticket, pending);
        ticket
    }

    pub(super) fn get(&self, ticket: Ticket) -> Option<&Pending> {
        self.pending.get(&ticket)
    }

    /// Removes an effect that has finished or was cancelled.
    pub(super) fn end(&mut self, ticket: Ticket) -> Option<Pending> {
        self.pending.remove(&ticket)
    }

    /// Returns the tickets of all puts in progress, including repairs.
    pub(super) fn puts(&self) -> BTreeSet<Ticket> {
        let is_put = |it: &Pending| matches!(it, Pending::Put { .. } | Pending::RepairPut { .. });
        self.pending.iter().filter(|(_, it)| is_put(it)).map(|(&ticket, _)| ticket).collect()
    }

    fn count(&self, is: fn(&Pending) -> bool) -> usize {
        self.pending.values().filter(|it| is(it)).count()
    }

    /// Returns the number of admitted puts.
    pub(super) fn put_count(&self) -> usize {
        self.count(|it| matches!(it, Pending::Put { .. }))
    }

    /// Returns the number of admitted reads and queries.
    pub(super) fn read_count(&self) -> usize {
        self.count(|it| {
            matches!(
                it,
                Pending::Get { .. }
                    | Pending::Query { .. }
                    | Pending::Offer { .. }
                    | Pending::Measure { .. }
                    | Pending::Count { .. }
            )
        })
    }
}

/// The state of a block's other replicas, as the sender of a put knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OtherReplicas {
    /// The sender stores them too.
    Stored,
    /// The sender goes on without them.
    Missing,
}
