//! Records the recipient of each reply while its request waits for the log.

use consensus::Term;
use node::logic::network::{Peer, Sender};
use proto::ids::{Epoch, Incarnation, NodeId, RequestId, StoreId};
use proto::record::Record;
use proto::time::Instant;

use super::leases::Serial;
use super::storage_watch::StorageProposal;

/// The party that waits for the result of a command or a read.
#[derive(Clone, Debug)]
pub(super) enum ReplyTarget {
    /// The peer that sent a request.
    Peer(WaitingPeer),
    /// This master, for its own registration.
    OwnRegistration,
    /// This master, for a promotion of members.
    Promotion,
    /// This master, for a proposal about a balancer group.
    Group(u64, Serial),
    /// This master, for an entry that forgets jobs.
    Retention,
    /// This master, for a garbage collection round.
    Sweep,
    /// The result is ignored. This master proposes the command again if it is lost.
    Discard,
    /// This master, for a proposal about storage nodes.
    Storage(StorageProposal),
}

/// A peer that waits for a reply.
#[derive(Clone, Debug)]
pub(super) struct WaitingPeer {
    pub(super) peer: Peer,
    pub(super) request: RequestId,
    pub(super) wanted: ExpectedReply,
}

/// The kind of reply that a peer waits for.
#[derive(Clone, Debug)]
pub(super) enum ExpectedReply {
    /// The result of a client's change.
    Change,
    /// The result of a node's registration.
    Registration { node: NodeId, incarnation: Incarnation },
    /// The reply to a worker's status frame.
    Frame { incarnation: Incarnation, frame: u64 },
    /// The unfinished runs among those that a balancer reported as lost.
    Unfinished,
    /// The renewal of a balancer's lease.
    Lease(PendingRenewal),
    /// The renewal of a claim on a lock.
    Lock(PendingLockRenewal),
    /// The instructions and the lease for a storage node.
    StorageReport(PendingStorageReport),
    /// The activation of register shards that a storage node moved.
    Activation,
    /// The answer to this query, from a state that includes all previously acknowledged changes.
    Answer(Vec<u8>),
    /// The admission of a new master.
    Place,
    /// The removal of a master.
    Removal,
    /// The members of the Raft group.
    Members,
    /// The first piece of a backup.
    Backup,
}

/// A balancer's request for a lease.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingRenewal {
    pub(super) node: NodeId,
    pub(super) incarnation: Incarnation,
    /// The epoch that the balancer holds, or 0 for an auxiliary.
    pub(super) epoch: Epoch,
    /// The time at which the request arrived, during the Raft term `term`.
    pub(super) asked_at: Instant,
    pub(super) term: Term,
}

/// A client's request to renew its claim on a lock.
#[derive(Clone, Debug)]
pub(super) struct PendingLockRenewal {
    pub(super) name: Vec<u8>,
    pub(super) holder: NodeId,
    /// The Raft term in which the request arrived.
    pub(super) term: Term,
}

impl ReplyTarget {
    /// Creates a waiter for the sender of `record`.
    pub(super) fn peer(sender: &Sender, record: &Record<'_>, wanted: ExpectedReply) -> ReplyTarget {
        ReplyTarget::Peer(WaitingPeer { peer: sender.peer, request: record.request_id(), wanted })
    }
}

/// A storage report that waits for its reply.
#[derive(Clone, Debug)]
pub(super) struct PendingStorageReport {
    /// True if the node can write, and others reach it.
    pub(super) is_of_use: bool,
    /// The reason why the node gets no blocks, or empty.
    pub(super) hindrance: String,
    pub(super) node: NodeId,
    pub(super) incarnation: Incarnation,
    pub(super) store: StoreId,
    /// The Raft term in which the report arrived.
    pub(super) term: Term,
}
