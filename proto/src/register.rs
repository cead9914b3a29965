//! Register tags, register shards and the placement of shards on storage nodes.
//!
//! The functions are pure, so that clients, workers, storage nodes and masters agree. The protocol
//! is the multi-writer form of that of Attiya, Bar-Noy and Dolev ("Sharing memory robustly in
//! message-passing systems", 1995).

use crate::ids::NodeId;
use crate::limits;
use crate::ring::{Partition, Ring};

/// The number of replicas of a register, unless there are fewer storage nodes. It is odd because
/// four replicas tolerate no more failures than three.
pub const REGISTER_REPLICAS: usize = 3;

/// The value that orders the writes of a register. The default is the tag of a register that was
/// never written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tag {
    /// One more than the highest sequence that the writer saw.
    pub sequence: u64,
    /// The writer's UUID, which is new at each start.
    pub writer: u128,
    /// Number of the write at this writer.
    pub operation: u64,
}

/// A register shard: a set of registers that moves as a whole when the ring changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Part(pub u32);

/// Returns the number of shards: [`limits::REGISTER_PARTITIONS`], or the number of ring partitions
/// if that is lower.
#[must_use]
pub fn part_count(ring: &Ring) -> u32 {
    u32::try_from(ring.partition_count()).unwrap_or(u32::MAX).min(limits::REGISTER_PARTITIONS)
}

/// Returns the shard of a register, which depends only on the address and the number of shards. The
/// SplitMix64 finalizer spreads consecutive addresses over the shards.
#[must_use]
pub fn part_of(address: u64, part_count: u32) -> Part {
    let mut mixed = address;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^= mixed >> 31;
    let part = (u128::from(mixed) * u128::from(part_count)) >> 64;
    Part(part as u32)
}

/// Returns the nodes that store a shard in this ring version, in order.
#[must_use]
pub fn replicas(ring: &Ring, part: Part) -> Vec<NodeId> {
    let step = ring.partition_count() / u64::from(part_count(ring));
    let first = u64::from(part.0) * step;
    ring.nodes(Partition(u32::try_from(first).unwrap_or(u32::MAX)), REGISTER_REPLICAS)
}

/// Returns the size of a majority of `replica_count` replicas.
#[must_use]
pub fn majority(replica_count: usize) -> usize {
    replica_count / 2 + 1
}

#[cfg(test)]
mod tests {
    use crate::ids::{RingVersion, StoreId};
    use crate::ring::Member;

    use super::*;

    fn ring(partition_count: u64, node_count: u128) -> Ring {
        let member = |n| Member { node: NodeId(n), store: StoreId(n), weight: 1, zone: 0 };
        let members = (1..=node_count).map(member).collect();
        Ring::new(RingVersion(1), partition_count, members).expect("a ring")
    }

    #[test]
    fn every_shard_has_registers_and_replicas() {
        let ring = ring(1 << 16, 5);
        let count = part_count(&ring);
        let mut registers = vec![0u32; count as usize];
        for address in 0..25_600 {
            registers[part_of(address, count).0 as usize] += 1;
        }
        assert!(registers.iter().all(|&of_part| (50..200).contains(&of_part)), "{registers:?}");
        for part in 0..count {
            let nodes = replicas(&ring, Part(part));
            assert_eq!((nodes.len(), majority(nodes.len())), (REGISTER_REPLICAS, 2));
        }
    }

    #[test]
    fn few_partitions_and_few_nodes_are_enough() {
        let ring = ring(1, 2);
        assert_eq!(part_count(&ring), 1);
        assert_eq!(part_of(u64::MAX, 1), Part(0));
        assert_eq!(replicas(&ring, Part(0)).len(), 2);
    }
}
