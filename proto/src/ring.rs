//! The ring: the placement of blocks on storage nodes.
//!
//! The first bits of a block's UUID select one of a fixed number of partitions. Weighted rendezvous
//! hashing gives each partition an ordered list of nodes, preferring distinct zones. As in Ceph's
//! straw2, each member draws `-log2(u) / weight` and the lowest draw wins.
//!
//! Placement is a pure function in integer arithmetic, so that clients, workers and storage nodes
//! agree on every platform. Any change to it moves every block. See the `master` and `storage`
//! crates for how a live ring changes.

mod draw;
#[cfg(test)]
mod tests;

use std::fmt;

pub use self::draw::Partition;
use crate::ids::{BlockId, NodeId, RingVersion, StoreId};
use crate::limits;

/// The default number of partitions at `cluster init`.
pub const PARTITION_COUNT: u64 = 1 << 16;

/// The maximum number of partitions. 2^20 are enough to balance a few thousand nodes; the rest is
/// headroom.
pub const PARTITION_COUNT_MAX: u64 = 1 << 24;

/// The number of nodes after the owners that can take a hand-off for a dead owner.
pub const CANDIDATE_COUNT: usize = 2;

/// The first byte of an encoded ring.
const ENCODING_VERSION: u8 = 1;

const HEAD_BYTES: usize = 1 + 8 + 1 + 4;

const MEMBER_BYTES: usize = 16 + 16 + 4 + 4;

/// A storage node of the ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Member {
    /// The node's UUID, which determines placement.
    pub node: NodeId,
    /// The UUID of its data folder, which does not affect placement.
    pub store: StoreId,
    /// Its share relative to the others; 0 for a member that owns nothing.
    pub weight: u32,
    /// Number of its failure zone.
    pub zone: u32,
}

impl From<&crate::messages::node::RingMember> for Member {
    fn from(item: &crate::messages::node::RingMember) -> Member {
        Member {
            node: item.node_uuid.into(),
            store: item.store_uuid.into(),
            weight: item.weight,
            zone: item.zone,
        }
    }
}

/// The nodes of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    /// One node per replica, or all members if there are fewer. Requests go to the first owner
    /// first.
    pub owners: Vec<NodeId>,
    /// The next two nodes, which take hand-offs for dead owners.
    pub candidates: Vec<NodeId>,
}

/// One version of the ring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ring {
    version: RingVersion,
    partition_bits: u32,
    members: Vec<Member>,
    /// The hash seed of each member.
    seeds: Vec<u64>,
}

/// An error in creating or decoding a ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RingError {
    /// The number of partitions is not a power of two, or exceeds [`PARTITION_COUNT_MAX`].
    PartitionCount {
        /// The number of partitions.
        count: u64,
    },
    /// The ring has more than [`limits::RING_MEMBERS`] members.
    TooManyMembers {
        /// The number of members.
        count: usize,
    },
    /// A node is listed twice, or is out of order in an encoded ring.
    Order { node: NodeId },
    /// The encoding has an unknown version, or its length does not match the number of members.
    Encoding,
}

impl fmt::Display for RingError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RingError::PartitionCount { count } => write!(
                f,
                "{count} is no number of partitions: it takes a power of two up to \
                 {PARTITION_COUNT_MAX}"
            ),
            RingError::TooManyMembers { count } => {
                write!(f, "{count} members are above the limit of {}", limits::RING_MEMBERS)
            }
            RingError::Order { node } => {
                write!(f, "node {node} is a member of the ring twice or not in order")
            }
            RingError::Encoding => f.write_str("not an encoded ring of this version"),
        }
    }
}

impl std::error::Error for RingError {}

impl Ring {
    /// Creates a ring from members in any order.
    ///
    /// # Errors
    /// Any [`RingError`] except [`RingError::Encoding`].
    pub fn new(
        version: RingVersion,
        partition_count: u64,
        mut members: Vec<Member>,
    ) -> Result<Ring, RingError> {
        members.sort_unstable_by_key(|member| member.node);
        Ring::from_sorted(version, partition_count, members)
    }

    fn from_sorted(
        version: RingVersion,
        partition_count: u64,
        members: Vec<Member>,
    ) -> Result<Ring, RingError> {
        if !partition_count.is_power_of_two() || partition_count > PARTITION_COUNT_MAX {
            return Err(RingError::PartitionCount { count: partition_count });
        }
        if members.len() > limits::RING_MEMBERS {
            return Err(RingError::TooManyMembers { count: members.len() });
        }
        let mut before = None;
        for member in &members {
            if before.is_some_and(|before| before >= member.node) {
                return Err(RingError::Order { node: member.node });
            }
            before = Some(member.node);
        }
        let seeds = members.iter().map(|member| draw::seed(member.node)).collect();
        Ok(Ring { version, partition_bits: partition_count.ilog2(), members, seeds })
    }

    /// Returns the ring version, which does not affect placement.
    #[must_use]
    pub fn version(&self) -> RingVersion {
        self.version
    }

    /// Returns the number of partitions.
    #[must_use]
    pub fn partition_count(&self) -> u64 {
        1 << self.partition_bits
    }

    /// Returns the members, ordered by node UUID.
    #[must_use]
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// Returns the partition of a block, which is given by the first bits of its UUID.
    #[must_use]
    pub fn partition_of(&self, block: BlockId) -> Partition {
        let first_bits = (block.0 >> 96) as u32;
        Partition(first_bits.checked_shr(32 - self.partition_bits).unwrap_or(0))
    }

    /// Returns the first `count` nodes of a partition, or fewer if the ring has fewer members with
    /// a non-zero weight.
    ///
    /// Each node is the member with the lowest draw in the zones that were chosen least often so
    /// far. This takes about 10 ns per member, so frequent callers should cache the result.
    #[must_use]
    pub fn nodes(&self, partition: Partition, count: usize) -> Vec<NodeId> {
        let salt = draw::salt(partition);
        let mut open: Vec<(u64, &Member)> = Vec::with_capacity(self.members.len());
        for (member, seed) in self.members.iter().zip(&self.seeds) {
            open.extend(draw::weighted(seed ^ salt, member.weight).map(|draw| (draw, member)));
        }
        let mut chosen: Vec<&Member> = Vec::with_capacity(count.min(open.len()));
        while chosen.len() < count {
            let uses = |zone| chosen.iter().filter(|member| member.zone == zone).count();
            let order = |(_, (draw, member)): &(usize, &(u64, &Member))| {
                (uses(member.zone), *draw, member.node)
            };
            let Some((at, _)) = open.iter().enumerate().min_by_key(order) else {
                break;
            };
            chosen.push(open.swap_remove(at).1);
        }
        chosen.iter().map(|member| member.node).collect()
    }

    /// Returns the owners and hand-off candidates of a partition.
    #[must_use]
    pub fn placement(&self, partition: Partition, replica_count: usize) -> Placement {
        let mut owners = self.nodes(partition, replica_count.saturating_add(CANDIDATE_COUNT));
        let candidates = owners.split_off(replica_count.min(owners.len()));
        Placement { owners, candidates }
    }

    /// Returns the owners of a block, in order.
    #[must_use]
    pub fn owners(&self, block: BlockId, replica_count: usize) -> Vec<NodeId> {
        self.nodes(self.partition_of(block), replica_count)
    }

    /// Returns true if all replicas of a block placed by this ring may be on nodes that are not
    /// members of `newer`. That is the case if at least as many of its owners and candidates have
    /// left as it has replicas.
    #[must_use]
    pub fn may_be_away(&self, newer: &Ring, block: BlockId, replica_count: usize) -> bool {
        let nodes = self.owners(block, replica_count.saturating_add(CANDIDATE_COUNT));
        let is_gone = |node: &&NodeId| !newer.has_member(**node);
        nodes.iter().filter(is_gone).count() >= replica_count.min(nodes.len())
    }

    /// Returns true if the node is a member, even with weight 0.
    #[must_use]
    pub fn has_member(&self, node: NodeId) -> bool {
        self.members.binary_search_by_key(&node, |member| member.node).is_ok()
    }

    /// Encodes the ring. Equal rings have equal bytes.
    ///
    /// The layout is little-endian: the encoding version (u8), the ring version (u64), log2 of the
    /// number of partitions (u8) and the number of members (u32). Each member follows with its node
    /// UUID, store UUID, weight (u32) and zone (u32).
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(HEAD_BYTES + self.members.len() * MEMBER_BYTES);
        bytes.push(ENCODING_VERSION);
        bytes.extend_from_slice(&self.version.0.to_le_bytes());
        bytes.push(self.partition_bits as u8);
        bytes.extend_from_slice(&(self.members.len() as u32).to_le_bytes());
        for member in &self.members {
            bytes.extend_from_slice(bytemuck::bytes_of(&member.node.to_wire()));
            bytes.extend_from_slice(bytemuck::bytes_of(&member.store.to_wire()));
            bytes.extend_from_slice(&member.weight.to_le_bytes());
            bytes.extend_from_slice(&member.zone.to_le_bytes());
        }
        bytes
    }

    /// Decodes a ring.
    ///
    /// # Errors
    /// [`RingError`] for any bytes that [`Ring::encode`] does not produce.
    pub fn decode(bytes: &[u8]) -> Result<Ring, RingError> {
        let (head, members) = bytes.split_first_chunk().ok_or(RingError::Encoding)?;
        let [encoding, v0, v1, v2, v3, v4, v5, v6, v7, bits, c0, c1, c2, c3]: [u8; HEAD_BYTES] =
            *head;
        let count = u32::from_le_bytes([c0, c1, c2, c3]) as usize;
        let (members, rest) = members.as_chunks::<MEMBER_BYTES>();
        if encoding != ENCODING_VERSION || members.len() != count || !rest.is_empty() {
            return Err(RingError::Encoding);
        }
        let version = RingVersion(u64::from_le_bytes([v0, v1, v2, v3, v4, v5, v6, v7]));
        let partition_count = 1u64.checked_shl(bits.into()).unwrap_or(0);
        let members = members.iter().map(decode_member).collect();
        Ring::from_sorted(version, partition_count, members)
    }
}

fn decode_member(bytes: &[u8; MEMBER_BYTES]) -> Member {
    let uuid = |at: usize| bytemuck::pod_read_unaligned(&bytes[at..at + 16]);
    let number = |at: usize| bytemuck::pod_read_unaligned(&bytes[at..at + 4]);
    let (node, store): (crate::wire::WireUuid, crate::wire::WireUuid) = (uuid(0), uuid(16));
    Member { node: node.into(), store: store.into(), weight: number(32), zone: number(36) }
}
