//! The interface between a tier's logic and the network: links, peers, effects and events.
//!
//! The logic, the real sockets and the simulator share these types. See [`super::sessions`] for
//! handshakes, packing and validation.

use std::sync::Arc;

use proto::access::Permit;
use proto::ids::{ClusterId, Incarnation, LogIndex, NodeId};
use proto::record::Record;
use proto::status::{ErrorCode, Role};

/// The handle of an outgoing connection. The tier's logic chooses the number and may reuse it after
/// closing the link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Link(pub u32);

impl Link {
    /// The bits of a client's link below those that number its side links.
    const MAIN_BITS: u32 = 24;

    /// Returns a client's further link to the node of this one. `number` starts at 1.
    ///
    /// A node keeps one session for each UUID, so a side link has a UUID of its own. To the node it is
    /// another client.
    #[must_use]
    pub fn side(self, number: u8) -> Link {
        Link(self.main().0 | u32::from(number) << Link::MAIN_BITS)
    }

    /// Returns the link to which a client's side link belongs. Any other link belongs to itself.
    #[must_use]
    pub fn main(self) -> Link {
        Link(self.0 % (1 << Link::MAIN_BITS))
    }

    /// Returns the number of a client's side link, or 0.
    #[must_use]
    pub fn side_number(self) -> u32 {
        self.0 >> Link::MAIN_BITS
    }
}

/// The handle of an incoming connection. Numbers are never reused, so a record for an earlier
/// connection cannot reach a later one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Inbound(pub(super) u64);

/// The source or destination of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Peer {
    /// The node at the other end of a link.
    Link(Link),
    /// A node or client that connected to this one.
    Inbound(Inbound),
}

/// The sender of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sender {
    /// The destination for replies.
    pub peer: Peer,
    /// The node ID from the `hello` or `hello_reply`. For a third-party client without `hello`, it
    /// is taken from the record.
    pub node: NodeId,
    /// The sender's tier, or [`Role::Client`] for a third-party client without `hello`.
    pub role: Role,
    /// The sender's incarnation, or 0 for a client.
    pub incarnation: Incarnation,
    /// The sender's key and its rights, or `None` in an open cluster.
    pub permit: Option<Permit>,
}

/// An operation for the network to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NetworkEffect {
    /// Opens a link. If it is already open, it is closed first and its queued records are lost.
    /// Records may be sent at once; they are queued after the `hello`.
    Open {
        /// The handle for the new link.
        link: Link,
        /// The address to connect to, `tcp://HOST:PORT`.
        address: String,
    },
    /// Closes a link. Its queued records get a short time to be sent.
    Close {
        /// The link. Nothing happens if it is not open.
        link: Link,
    },
    /// Sends an encoded record and fills in its envelope. If the peer is gone, the record is
    /// dropped and counted.
    Send {
        /// The recipient.
        to: Peer,
        /// One record, as returned by [`proto::record::encode`].
        record: Vec<u8>,
    },
}

/// An event that the network reports to the logic.
#[derive(Clone, Debug)]
pub enum NetworkEvent<'a> {
    /// The node at the other end of a link accepted the `hello`.
    Connected {
        link: Link,
        /// The node at the other end.
        sender: Sender,
        /// The other node's cluster.
        cluster: ClusterId,
        /// The log index that a master has applied, or 0 for other tiers.
        applied_index: LogIndex,
        /// See [`Greeting::revived_index`].
        revived_index: LogIndex,
        /// The maximum number of requests in flight.
        window: u32,
        /// The masters' addresses, separated by commas.
        masters: String,
        /// True if the link was already connected. The other end restarted and lost this session
        /// and all unanswered requests.
        again: bool,
    },
    /// The node on a connected link sent a new list of masters because it learned of another one.
    Masters {
        link: Link,
        /// The masters' addresses, separated by commas.
        masters: String,
    },
    /// The node at the other end of a link refused the `hello`. The link stays open but carries
    /// nothing until it is reopened.
    Refused {
        link: Link,
        /// The reason.
        code: ErrorCode,
        /// A human-readable explanation, including which side to change.
        text: String,
    },
    /// A peer's `hello` was accepted.
    Joined {
        /// The peer, with a new handle.
        sender: Sender,
        /// The peer's address, or empty for a client.
        address: String,
        /// The newest data format that the peer reads.
        format: u32,
        /// The peer's introduction. It is empty for a client and for a node of release 0.2.0.
        introduction: Box<Introduction>,
    },
    /// A peer's session ended because it reconnected (a `Joined` follows) or was evicted by too
    /// many other peers.
    ///
    /// Further records to its handle are dropped. Unresponsive peers are not reported; use
    /// heartbeats to detect them.
    Gone {
        /// The peer, with its old handle.
        sender: Sender,
    },
    /// Records to a peer were dropped because its queue is full. This is reported once until the
    /// queue drains.
    Overflowing { peer: Peer },
    /// A record arrived.
    Record {
        sender: Sender,
        /// The record, which borrows from its frame.
        record: Record<'a>,
    },
}

/// The identity that a node presents to its peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The node's UUID. A node has at most one bound socket and at most one link to any other node,
    /// except for [`Link::side`].
    pub node: NodeId,
    /// The node's tier.
    pub role: Role,
    /// The node's cluster, or nil until it is known.
    pub cluster: ClusterId,
    /// The node's incarnation, or 0 for a client.
    pub incarnation: Incarnation,
    /// The node's program version.
    pub version: String,
    /// The node's address, or empty for a client.
    pub address: String,
}

/// The part of a node's `hello` that tells its process from others with the same identity.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Introduction {
    /// The name that people see.
    pub name: String,
    /// A random ID of this process, or 0 if the sender has no introduction.
    pub start: u128,
    /// The ID of this copy of the data folder. It changes when the machine reboots. Two processes
    /// never have it at the same time, because the folder is locked.
    pub copy: u128,
    /// A digest of the host name and the folder's path. An unmounted disk leaves it unchanged.
    pub place: u128,
    /// True if the data folder is removed when the node stops.
    pub is_temporary: bool,
}

/// The cluster's order to a node to stop using its data folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Dismissal {
    /// Another process with the node's identity still answers. Holds the explanation.
    Namesake(String),
    /// The folder is older than the cluster remembers it. Holds the explanation.
    Outdated(String),
    /// The masters were restored from a backup. A worker starts again with the same folder.
    Restored,
}

/// The values that a tier sends in reply to each `hello`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Greeting {
    /// The log index that a master has applied, or 0 for other tiers.
    pub applied_index: LogIndex,
    /// The log index at which the masters' log began with their last restore, or 0.
    pub revived_index: LogIndex,
    /// The maximum number of requests that the peer may have in flight.
    pub window: u32,
    /// The masters' addresses, separated by commas, with the leader first if known.
    pub masters: String,
}

/// A peer's ZeroMQ routing ID on the bound socket, 1 to 255 bytes long.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RoutingId(Arc<[u8]>);

impl RoutingId {
    /// Returns the routing ID of a Remuda node: `R` followed by its big-endian UUID.
    #[must_use]
    pub fn of(node: NodeId) -> RoutingId {
        let mut bytes = [b'R'; 17];
        for (slot, byte) in bytes.iter_mut().skip(1).zip(node.0.to_be_bytes()) {
            *slot = byte;
        }
        RoutingId(Arc::from(bytes))
    }

    /// Wraps the routing ID with which the socket delivered a frame.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> RoutingId {
        RoutingId(Arc::from(bytes))
    }

    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl std::borrow::Borrow<[u8]> for RoutingId {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

/// The limits of a node's network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetworkLimits {
    /// The maximum number of peers. Beyond it, the longest-idle client is evicted.
    pub peers: usize,
    /// The maximum bytes queued for one peer. Beyond it, records to that peer are dropped.
    pub queued_bytes: usize,
}

impl NetworkLimits {
    /// The limits for a daemon: ten thousand workers and as many clients (about 500 bytes each),
    /// and queues that hold a few of the largest records.
    pub const NODE: NetworkLimits = NetworkLimits { peers: 20_000, queued_bytes: 64 << 20 };
}
