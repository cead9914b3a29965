//! Records the recipient of each reply while its request waits for the log.

use consensus::Term;
use node::logic::network::{Peer, Sender};
use proto::access::{PublicKey, Reader};
use proto::ids::{Epoch, Incarnation, JobId, NodeId, RequestId, StoreId};
use proto::record::Record;
use proto::time::Instant;

use super::leases::Serial;
use super::storage_watch::StorageProposal;

/// The party that waits for the result of a command or a read.
#[derive(Clone, Debug)]
pub(crate) enum ReplyTarget {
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
    Collection,
    /// The result is ignored. This master proposes the command again if it is lost.
    Discard,
    /// This master, for a proposal about storage nodes.
    Storage(StorageProposal),
}

/// A peer that waits for a reply.
#[derive(Clone, Debug)]
pub(crate) struct WaitingPeer {
    pub(crate) peer: Peer,
    pub(crate) request: RequestId,
    pub(crate) wanted: ExpectedReply,
}

/// The kind of reply that a peer waits for.
#[derive(Clone, Debug)]
pub(crate) enum ExpectedReply {
    /// The result of a client's change.
    Change,
    /// The result of a node's registration.
    Registration { node: NodeId, incarnation: Incarnation },
    /// The reply to a worker's status frame.
    Frame { incarnation: Incarnation, frame: u64 },
    /// The unfinished ranges among those that a balancer reported as lost.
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
    Answer(Vec<u8>, Option<PublicKey>),
    /// The secrets of a job, or without one the names of the asker's own. An open cluster has no keys.
    Secrets(Option<JobId>, Option<PublicKey>),
    /// The admission of a new master.
    Place,
    /// The removal of a master.
    Removal,
    /// The members of the Raft group.
    Members,
    /// The first piece of a backup.
    Backup,
    /// The first piece of the list of keepers.
    Keepers { reader: Reader, may_report: bool },
}

/// A balancer's request for a lease.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingRenewal {
    pub(crate) node: NodeId,
    pub(crate) incarnation: Incarnation,
    /// The epoch that the balancer holds, or 0 for an auxiliary.
    pub(crate) epoch: Epoch,
    /// The time at which the request arrived, during the Raft term `term`.
    pub(crate) asked_at: Instant,
    pub(crate) term: Term,
}

/// A client's request to renew its claim on a lock.
#[derive(Clone, Debug)]
pub(crate) struct PendingLockRenewal {
    pub(crate) name: Vec<u8>,
    pub(crate) holder: NodeId,
    /// The Raft term in which the request arrived.
    pub(crate) term: Term,
}

impl ReplyTarget {
    /// Creates a waiter for the sender of `record`.
    pub(crate) fn peer(sender: &Sender, record: &Record<'_>, wanted: ExpectedReply) -> ReplyTarget {
        ReplyTarget::Peer(WaitingPeer { peer: sender.peer, request: record.request_id(), wanted })
    }
}

/// A storage report that waits for its reply.
#[derive(Clone, Debug)]
pub(crate) struct PendingStorageReport {
    /// True if the node can write, and others reach it.
    pub(crate) is_of_use: bool,
    /// The reason why the node gets no blocks, or empty.
    pub(crate) hindrance: String,
    pub(crate) node: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) store: StoreId,
    /// The Raft term in which the report arrived.
    pub(crate) term: Term,
}
