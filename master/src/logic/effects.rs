//! The inputs and outputs of a master's state machine.

use consensus::{HaltReason, Job as DiskJob, MemberId};
use node::logic::network::{Greeting, Introduction, NetworkEffect, NetworkEvent, Peer};
use proto::ids::{Incarnation, NodeId, RequestId};
use proto::record::set_request_id;
use proto::time::Duration;

use super::replicated::cluster::Cluster;
use super::replicated::people::access::Access;

/// The identity and parameters of a master.
#[derive(Clone, Debug)]
pub struct MasterParams {
    pub node: NodeId,
    /// The number of times that the node was started with its data folder.
    pub incarnation: Incarnation,
    /// The Raft member ID.
    pub member: MemberId,
    /// The address at which other nodes reach this master.
    pub address: String,
    /// The address at which it publishes telemetry, or empty if it publishes none.
    pub telemetry_address: String,
    /// The failure zone.
    pub zone: String,
    /// The masters through which it may join. Empty for the first master.
    pub join: Vec<String>,
    /// How long a storage node may be unresponsive before it is removed from the ring.
    pub repair_grace: Duration,
    /// How long writes wait for a missing replica before they go on without it; `None` for ever.
    pub fewer_replicas_after: Option<Duration>,
    /// The introduction that this master gives in each `hello`.
    pub introduction: Introduction,
}

/// An input to the master's logic.
#[derive(Debug)]
pub enum Event<'a> {
    Network(NetworkEvent<'a>),
    /// A completed disk operation.
    Disk(consensus::Done),
    /// A deadline passed.
    Tick,
}

/// An action for the I/O code. Effects must be performed in order.
#[derive(Debug)]
pub enum Effect {
    /// A network operation.
    Network(NetworkEffect),
    /// A disk operation.
    Disk(Box<DiskJob<Cluster>>),
    /// Sets the reply for peers that send `hello` from now on.
    Greet(Greeting),
    /// Sets the access list.
    Access(Box<Access>),
    /// Ends the process because the Raft member has stopped.
    Halt(HaltReason),
}

impl From<NetworkEffect> for Effect {
    fn from(effect: NetworkEffect) -> Effect {
        Effect::Network(effect)
    }
}

/// Sends a reply.
pub(super) fn send(to: Peer, request: RequestId, mut record: Vec<u8>, effects: &mut Vec<Effect>) {
    set_request_id(&mut record, request);
    effects.push(Effect::Network(NetworkEffect::Send { to, record }));
}
