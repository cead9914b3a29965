//! The ring versions that this node knows, and the addresses of their nodes.
//!
//! They are parsed from a master's `ring_reply`. See `membership.rs` for when the ring is fetched.

use std::collections::{BTreeMap, BTreeSet};

use proto::ids::{BlockId, NodeId, RingVersion};
use proto::limits;
use proto::messages::node::{OlderRing, RegisterRange, RingMember, RingReply};
use proto::record::Record;
use proto::register;
use proto::ring::{CANDIDATE_COUNT, Member, Partition, Ring};
use proto::status::RingUse;
use proto::wire::items_of;

use super::fetches::Sources;

/// A ring version older than the newest.
#[derive(Debug)]
struct Older {
    ring: Ring,
    by_it: RingUse,
}

/// All ring versions that are still in use.
#[derive(Debug)]
pub(super) struct Rings {
    newest: Ring,
    older: Vec<Older>,
    replica_count: usize,
    addresses: BTreeMap<NodeId, String>,
    /// The active version of each register shard.
    registers: Vec<RingVersion>,
    /// True if a node that was removed as unresponsive may return.
    pub(super) awaits_nodes: bool,
}

impl Rings {
    /// Parses a `ring_reply`. Returns `None` if it is invalid.
    pub(super) fn read(record: &Record<'_>) -> Option<Rings> {
        let (reply, parts) = record.open::<RingReply, 5>().ok()?;
        let [members, addresses, older, older_members, registers] = parts;
        let members = items_of::<RingMember>(members)?;
        let mut older_members = items_of::<RingMember>(older_members)?;
        let mut rest = std::str::from_utf8(addresses).ok()?;
        let mut by_node = BTreeMap::new();
        for item in members.iter().chain(older_members) {
            let length = usize::try_from(item.address_length).ok()?;
            let (address, behind) = rest.split_at_checked(length)?;
            // The members of the newest version come first, so their addresses win.
            by_node.entry(NodeId::from(item.node_uuid)).or_insert_with(|| address.to_owned());
            rest = behind;
        }
        let ring = |version, members: &[RingMember]| {
            let members = members.iter().map(Member::from).collect();
            Ring::new(RingVersion(version), reply.partition_count, members).ok()
        };
        let newest = ring(reply.ring_version, members)?;
        let mut before = Vec::new();
        for item in items_of::<OlderRing>(older)? {
            let count = usize::try_from(item.member_count).ok()?;
            let (its, behind) = older_members.split_at_checked(count)?;
            older_members = behind;
            // A newer release may send an unknown value. To be safe, look for blocks in that
            // version.
            let by_it = RingUse::from_wire(item.holds_blocks).unwrap_or(RingUse::Blocks);
            before.push(Older { ring: ring(item.ring_version, its)?, by_it });
        }
        let registers = read_registers(&newest, items_of::<RegisterRange>(registers)?)?;
        // The limit only bounds the cost of a wrong number; more replicas than nodes are harmless.
        let replica_count = (reply.replica_count as usize).clamp(1, limits::REPLICAS);
        let awaits_nodes = reply.awaited_count > 0;
        Some(Rings {
            newest,
            older: before,
            replica_count,
            addresses: by_node,
            registers,
            awaits_nodes,
        })
    }

    /// Returns the newest version.
    pub(super) fn newest(&self) -> &Ring {
        &self.newest
    }

    /// Returns all versions, the newest first.
    pub(super) fn all(&self) -> impl Iterator<Item = &Ring> {
        std::iter::once(&self.newest).chain(self.older.iter().map(|older| &older.ring))
    }

    /// Returns the active version of each register shard, in order.
    pub(super) fn registers(&self) -> &[RingVersion] {
        &self.registers
    }

    /// Returns true while blocks or registers are still placed by an older version.
    pub(super) fn is_moving(&self) -> bool {
        self.older.iter().any(|older| older.by_it != RingUse::Absent)
    }

    /// Returns a node's address, if known.
    pub(super) fn address(&self, node: NodeId) -> Option<&str> {
        self.addresses.get(&node).map(String::as_str).filter(|address| !address.is_empty())
    }

    /// Returns the effective replica count for `replica_count`; 0 means the cluster's default.
    pub(super) fn replicas(&self, replica_count: u8) -> usize {
        match usize::from(replica_count) {
            0 => self.replica_count,
            count => count.min(limits::REPLICAS),
        }
    }

    /// Returns a partition's owners in the newest version, for the maximum replica count. A block
    /// with fewer replicas uses a prefix of the list.
    pub(super) fn owners_at_max_replicas(&self, partition: Partition) -> Vec<NodeId> {
        self.newest.nodes(partition, limits::REPLICAS)
    }

    /// Returns a block's owners in the newest version.
    pub(super) fn owners(&self, block: BlockId, replica_count: u8) -> Vec<NodeId> {
        self.newest.owners(block, self.replicas(replica_count))
    }

    /// Returns the nodes other than `except` that may hold a block: its owners and candidates in
    /// every version that still places blocks, the newest version first.
    pub(super) fn holders(&self, block: BlockId, except: NodeId) -> Sources {
        let count = self.replica_count + CANDIDATE_COUNT;
        let mut nodes = self.newest.owners(block, count.max(limits::REPLICAS));
        let further = nodes.split_off(count.min(nodes.len()));
        let mut is_away = false;
        for older in &self.older {
            match older.by_it {
                RingUse::Registers => continue,
                RingUse::Blocks => {}
                RingUse::Absent => {
                    is_away |= older.ring.may_be_away(&self.newest, block, self.replica_count);
                }
            }
            let lay = older.ring.owners(block, count).into_iter();
            // Skip nodes that were removed from the ring as unresponsive.
            let is_asked =
                |node: &NodeId| older.by_it == RingUse::Blocks || self.newest.has_member(*node);
            nodes.extend(lay.filter(is_asked));
        }
        let mut seen = BTreeSet::from([except]);
        let mut sources = Sources { has_unresponsive: is_away, ..Sources::default() };
        for node in nodes.into_iter().filter(|&node| seen.insert(node)) {
            match self.address(node) {
                Some(address) => sources.nodes.push_back((node, address.to_owned())),
                None => sources.has_unresponsive = true,
            }
        }
        let further = further.into_iter().filter(|&node| seen.insert(node));
        let further = further.filter_map(|node| Some((node, self.address(node)?.to_owned())));
        sources.further = further.collect();
        sources
    }
}

/// Returns the active version of each register shard. Without any ranges, all shards use `newest`.
fn read_registers(newest: &Ring, ranges: &[RegisterRange]) -> Option<Vec<RingVersion>> {
    let part_count = register::part_count(newest) as usize;
    if ranges.is_empty() {
        return Some(vec![newest.version(); part_count]);
    }
    let mut versions = Vec::with_capacity(part_count);
    for range in ranges {
        let count = range.part_count as usize;
        if count > part_count - versions.len() {
            return None;
        }
        versions.extend(std::iter::repeat_n(RingVersion(range.ring_version), count));
    }
    (versions.len() == part_count).then_some(versions)
}
