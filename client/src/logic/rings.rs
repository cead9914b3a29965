//! Decodes the masters' replies about the ring: its versions, their members, and its status.
//!
//! See [`super::ring_view`] for where the client looks for blocks.

use std::collections::BTreeMap;

use proto::ids::{MachineId, NodeId, RingVersion};
use proto::limits;
use proto::messages::node::{
    OlderRing, RegisterRange, RingMember, RingNode, RingReply, RingStatus, StorageProgress,
};
use proto::record::{Record, RecordError};
use proto::register::{Part, part_count};
use proto::ring::{Member, Ring};
use proto::status::{RingState, RingUse};
use proto::time::Duration;
use proto::wire::items_of;

use super::fields::{text, value};

/// The maximum number of versions in one reply. It covers the undrained versions, twice as many
/// that are kept for unresponsive nodes, and one for each register shard.
const VERSIONS: usize = 3 * limits::RING_VERSIONS + limits::REGISTER_PARTITIONS as usize;

/// The ring and the addresses of its nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RingAnswer {
    /// The newest version, which determines where blocks belong.
    pub ring: Ring,
    /// The older versions that are still in use, newest first.
    pub older: Vec<OlderVersion>,
    /// The default number of replicas of a file, capped at the number of nodes that can own blocks.
    pub replica_count: usize,
    /// Addresses of the members of all these versions.
    pub addresses: BTreeMap<NodeId, String>,
    /// The machine of each member that reports one.
    pub machines: BTreeMap<NodeId, MachineId>,
    /// The active version of each register shard. Each is in `ring` or `older`.
    pub register_versions: Vec<RingVersion>,
    /// The garbage collection round with which new blocks are stamped.
    pub sweep_round: u64,
}

/// A version of the ring before the newest one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OlderVersion {
    /// The placement in this version.
    pub ring: Ring,
    /// The purpose for which this version is kept.
    pub by_it: RingUse,
}

impl RingAnswer {
    /// Returns the ring of a version, or `None` if that version is not in use.
    #[must_use]
    pub fn of_version(&self, version: RingVersion) -> Option<&Ring> {
        let older = self.older.iter().map(|older| &older.ring);
        std::iter::once(&self.ring).chain(older).find(|ring| ring.version() == version)
    }

    /// Returns the active ring of a register shard, or `None` if the shard does not exist.
    #[must_use]
    pub fn of_part(&self, part: Part) -> Option<&Ring> {
        self.of_version(*self.register_versions.get(part.0 as usize)?)
    }
}

/// A storage node as the leading master sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeRingReport {
    pub node: NodeId,
    /// Its weight on the newest ring.
    pub weight: u32,
    /// The number of its zone on the newest ring.
    pub zone: u32,
    pub state: RingState,
    /// The time since the leader last heard from the node, or `None` if it never has.
    pub silent: Option<Duration>,
    /// The time until the node is removed as unresponsive, or `None` if no removal is scheduled.
    pub removal: Option<Duration>,
    /// The node's last report. All zero if it has not reported.
    pub progress: StorageProgress,
}

/// The status of the ring.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RingReport {
    /// The newest version.
    pub version: RingVersion,
    /// The oldest version that may still hold blocks. Equals the newest if no blocks are moving.
    pub oldest: RingVersion,
    /// The number of register shards that do not use the newest version yet.
    pub register_parts: u64,
    /// Default number of replicas of a file.
    pub replica_count: u32,
    /// Number of partitions.
    pub partition_count: u64,
    /// The last requested round of replica checks.
    pub pass_round: u64,
    /// The last requested round of digest verification.
    pub scrub_round: u64,
    /// The current garbage collection round.
    pub sweep_round: u64,
    /// The last requested garbage collection round. Rounds continue until it is done.
    pub sweep_target: u64,
    /// True if the round has its live set, so that the nodes can delete unused blocks.
    pub is_marked: bool,
    /// The number of nodes that were removed as unresponsive and may hold the only copy of some
    /// blocks. Those blocks are unavailable until the nodes return or a user removes them.
    pub missed_count: u64,
    /// The storage nodes, by UUID.
    pub nodes: Vec<NodeRingReport>,
}

/// Decodes a `ring_reply`. Public for callers that query the masters without a session.
pub fn read_ring(record: &Record<'_>) -> Result<RingAnswer, RecordError> {
    let (reply, [members, texts, older, older_members, ranges]) = record.open::<RingReply, 5>()?;
    let wrong = value::<RingReply>;
    let members = items_of::<RingMember>(members).ok_or(wrong("members"))?;
    let older = items_of::<OlderRing>(older).ok_or(wrong("older"))?;
    let older_members = items_of::<RingMember>(older_members).ok_or(wrong("older_members"))?;
    let ranges = items_of::<RegisterRange>(ranges).ok_or(wrong("registers"))?;
    let replica_count = reply.replica_count as usize;
    if replica_count > limits::RING_MEMBERS {
        return Err(wrong("replica_count"));
    }
    let addresses = read_addresses(members.iter().chain(older_members), texts)?;
    let machines = read_machines(members.iter().chain(older_members));
    let ring = ring_of(reply.partition_count, reply.ring_version, members)?;
    let owners = ring.members().iter().filter(|member| member.weight > 0).count();
    let replica_count = replica_count.min(owners).max(1);
    let older = read_older(&ring, older, older_members)?;
    let register_versions = Vec::new();
    let sweep_round = reply.sweep_round;
    let mut answer = RingAnswer {
        ring,
        older,
        replica_count,
        addresses,
        machines,
        register_versions,
        sweep_round,
    };
    answer.register_versions = register_versions_of(&answer, ranges).ok_or(wrong("registers"))?;
    Ok(answer)
}

fn ring_of(
    partition_count: u64,
    version: u64,
    members: &[RingMember],
) -> Result<Ring, RecordError> {
    let members = members.iter().map(Member::from).collect();
    let ring = Ring::new(RingVersion(version), partition_count, members);
    ring.map_err(|_| value::<RingReply>("members"))
}

/// Decodes the addresses of the members. The newest version comes first, and its addresses take
/// precedence.
fn read_addresses<'a>(
    members: impl Iterator<Item = &'a RingMember>,
    mut texts: &[u8],
) -> Result<BTreeMap<NodeId, String>, RecordError> {
    let wrong = value::<RingReply>;
    let mut addresses = BTreeMap::new();
    for item in members {
        let length = usize::try_from(item.address_length).map_err(|_| wrong("address_length"))?;
        let (address, rest) = texts.split_at_checked(length).ok_or(wrong("address_length"))?;
        texts = rest;
        let known: &mut String = addresses.entry(item.node_uuid.into()).or_default();
        if known.is_empty() {
            *known = text::<RingReply>(address, "addresses")?;
        }
    }
    if texts.is_empty() { Ok(addresses) } else { Err(wrong("addresses_length")) }
}

/// Returns the machine of each member that reports one. It is the same in all versions.
fn read_machines<'a>(members: impl Iterator<Item = &'a RingMember>) -> BTreeMap<NodeId, MachineId> {
    let known = members.filter(|member| !MachineId::from(member.machine_uuid).is_nil());
    known.map(|member| (member.node_uuid.into(), member.machine_uuid.into())).collect()
}

/// Decodes the older versions, whose numbers must be in descending order.
fn read_older(
    newest: &Ring,
    older: &[OlderRing],
    mut members: &[RingMember],
) -> Result<Vec<OlderVersion>, RecordError> {
    let wrong = value::<RingReply>;
    if older.len() > VERSIONS {
        return Err(wrong("older_count"));
    }
    let mut before = newest.version().0;
    let mut versions = Vec::with_capacity(older.len());
    for item in older {
        if item.ring_version >= before {
            return Err(wrong("older"));
        }
        before = item.ring_version;
        let count = usize::try_from(item.member_count).map_err(|_| wrong("older"))?;
        let (own, rest) = members.split_at_checked(count).ok_or(wrong("older_members"))?;
        members = rest;
        let ring = ring_of(newest.partition_count(), item.ring_version, own)?;
        // A later release may add unknown values; search such a version for blocks.
        let by_it = RingUse::from_wire(item.holds_blocks).unwrap_or(RingUse::Blocks);
        versions.push(OlderVersion { ring, by_it });
    }
    if members.is_empty() { Ok(versions) } else { Err(wrong("older_member_count")) }
}

/// Returns the version of each register shard. Without ranges, all shards use the newest version.
/// Returns `None` if the ranges do not cover exactly all shards or name an unknown version.
fn register_versions_of(answer: &RingAnswer, ranges: &[RegisterRange]) -> Option<Vec<RingVersion>> {
    let count = part_count(&answer.ring) as usize;
    if ranges.is_empty() {
        return Some(vec![answer.ring.version(); count]);
    }
    let mut versions = Vec::with_capacity(count);
    for range in ranges {
        let version = RingVersion(range.ring_version);
        answer.of_version(version)?;
        let end = versions.len().checked_add(usize::try_from(range.part_count).ok()?)?;
        if end > count {
            return None;
        }
        versions.resize(end, version);
    }
    (versions.len() == count).then_some(versions)
}

/// Reads a `ring_status`.
pub fn read_ring_status(record: &Record<'_>) -> Result<RingReport, RecordError> {
    let (status, [nodes, progress]) = record.open::<RingStatus, 2>()?;
    let wrong = value::<RingStatus>;
    let nodes = items_of::<RingNode>(nodes).ok_or(wrong("nodes"))?;
    let progress = items_of::<StorageProgress>(progress).ok_or(wrong("progress"))?;
    if nodes.len() != progress.len() {
        return Err(wrong("progress_count"));
    }
    if status.oldest_version > status.ring_version {
        return Err(wrong("oldest_version"));
    }
    let span = |milliseconds: u64| {
        (milliseconds != u64::MAX)
            .then(|| Duration::from_micros(milliseconds.saturating_mul(1_000)))
    };
    let standing = |(node, progress): (&RingNode, &StorageProgress)| {
        Ok(NodeRingReport {
            node: node.node_uuid.into(),
            weight: node.weight,
            zone: node.zone,
            state: RingState::from_wire(node.state).ok_or(wrong("state"))?,
            silent: span(node.silent_ms),
            removal: span(node.removal_ms),
            progress: *progress,
        })
    };
    Ok(RingReport {
        version: RingVersion(status.ring_version),
        oldest: RingVersion(status.oldest_version),
        register_parts: status.register_part_count,
        replica_count: status.replica_count,
        partition_count: status.partition_count,
        pass_round: status.pass_round,
        scrub_round: status.scrub_round,
        sweep_round: status.sweep_round,
        sweep_target: status.sweep_target,
        is_marked: status.is_marked == 1,
        missed_count: status.missed_count,
        nodes: nodes.iter().zip(progress).map(standing).collect::<Result<_, _>>()?,
    })
}

#[cfg(test)]
pub(super) mod tests {
    use proto::ids::StoreId;
    use proto::record::{Records, encode};
    use proto::wire::{WireUuid, bytes_of};

    use super::*;

    fn member(node: u128, address: &str) -> RingMember {
        RingMember {
            node_uuid: WireUuid::new(node),
            store_uuid: StoreId(9).to_wire(),
            weight: 1,
            zone: 0,
            machine_uuid: WireUuid::new(node),
            address_length: address.len() as u64,
        }
    }

    fn older(ring_version: u64, member_count: u64, holds_blocks: u8) -> OlderRing {
        OlderRing { ring_version, member_count, holds_blocks }
    }

    fn range(part_count: u32, ring_version: u64) -> RegisterRange {
        RegisterRange { part_count, ring_version }
    }

    /// Returns version 7 with two nodes. Node 2 was not in version 6, and node 3 has left.
    pub(in crate::logic) fn ring_record() -> Vec<u8> {
        record(16, "", &[older(6, 2, 1), older(4, 1, 0)], &[range(10, 7), range(6, 4)])
    }

    fn record(
        partitions: u64,
        rest: &str,
        older: &[OlderRing],
        ranges: &[RegisterRange],
    ) -> Vec<u8> {
        let members = [member(1, "tcp://one:1"), member(2, "tcp://second:2")];
        let left = [member(1, "tcp://old:1"), member(3, "tcp://left:3"), member(3, "")];
        let reply = RingReply {
            ring_version: 7,
            partition_count: partitions,
            replica_count: 2,
            ..RingReply::default()
        };
        let texts = format!("tcp://one:1tcp://second:2tcp://old:1tcp://left:3{rest}");
        let parts = [
            bytes_of(&members),
            texts.as_bytes(),
            bytes_of(older),
            bytes_of(&left),
            bytes_of(ranges),
        ];
        encode(&reply, &parts)
    }

    fn read(record: &[u8]) -> Result<RingAnswer, RecordError> {
        read_ring(&Records::of(record).next().unwrap().unwrap())
    }

    #[test]
    fn a_ring_is_read_with_its_older_versions_addresses_and_shards() {
        let answer = read(&ring_record()).unwrap();
        assert_eq!((answer.ring.version(), answer.replica_count), (RingVersion(7), 2));
        let older = |it: &OlderVersion| (it.ring.version().0, it.by_it);
        let wanted = [(6, RingUse::Blocks), (4, RingUse::Registers)];
        assert_eq!(answer.older.iter().map(older).collect::<Vec<_>>(), wanted);
        let nodes = |ring: &Ring| ring.members().iter().map(|it| it.node.0).collect::<Vec<_>>();
        assert_eq!(nodes(&answer.older[0].ring), [1, 3]);
        assert_eq!(nodes(answer.of_version(RingVersion(4)).unwrap()), [3]);
        assert_eq!(answer.of_version(RingVersion(5)), None);
        // The newest version's address wins, and a node that left keeps its address.
        assert_eq!(answer.addresses[&NodeId(1)], "tcp://one:1");
        assert_eq!(answer.addresses[&NodeId(3)], "tcp://left:3");
        assert_eq!(answer.machines[&NodeId(2)], MachineId(2));
        assert_eq!(answer.register_versions.len(), 16);
        let active = |part| answer.of_part(Part(part)).map(|ring| ring.version().0);
        assert_eq!(
            [active(9), active(10), active(15), active(16)],
            [Some(7), Some(4), Some(4), None]
        );
    }

    #[test]
    fn without_ranges_all_shards_use_the_newest_version() {
        let answer = read(&record(16, "", &[older(6, 3, 1)], &[])).unwrap_err();
        assert_eq!(answer, value::<RingReply>("members"), "a node twice");
        let answer = read(&record(16, "", &[older(6, 2, 1), older(5, 1, 1)], &[])).unwrap();
        assert_eq!(answer.register_versions, [RingVersion(7); 16]);
    }

    #[test]
    fn an_inconsistent_ring_is_refused() {
        let all = [older(6, 2, 1), older(4, 1, 0)];
        for (what, wrong) in [
            ("partitions", record(15, "", &all, &[])),
            ("an address too much", record(16, "x", &all, &[])),
            ("a version twice", record(16, "", &[older(6, 2, 1), older(6, 1, 0)], &[])),
            ("a version that is newer", record(16, "", &[older(8, 3, 1)], &[])),
            ("members of nobody", record(16, "", &[older(6, 2, 1)], &[])),
            ("too few members", record(16, "", &[older(6, 2, 1), older(4, 2, 0)], &[])),
            ("too many parts", record(16, "", &all, &[range(10, 7), range(7, 6)])),
            ("too few parts", record(16, "", &all, &[range(15, 7)])),
            ("an unknown version of a part", record(16, "", &all, &[range(16, 5)])),
            ("parts beyond counting", record(16, "", &all, &[range(u32::MAX, 7), range(17, 7)])),
        ] {
            assert!(read(&wrong).is_err(), "{what}");
        }
    }

    /// Returns a status with two nodes, one of which will be removed in a minute.
    pub(in crate::logic) fn status_record() -> Vec<u8> {
        let node = |node, state, silent_ms, removal_ms| RingNode {
            node_uuid: WireUuid::new(node),
            weight: 1,
            zone: 0,
            state,
            silent_ms,
            removal_ms,
        };
        let nodes = [node(1, 1, 20, u64::MAX), node(2, 2, 240_000, 60_000)];
        let progress = [StorageProgress { block_count: 5, ..Default::default() }; 2];
        let status = RingStatus { ring_version: 7, oldest_version: 6, ..Default::default() };
        encode(&status, &[bytes_of(&nodes), bytes_of(&progress)])
    }

    #[test]
    fn the_ring_status_is_read_and_checked() {
        let record = status_record();
        let record = Records::of(&record).next().unwrap().unwrap();
        let standing = read_ring_status(&record).unwrap();
        assert_eq!((standing.version, standing.oldest), (RingVersion(7), RingVersion(6)));
        let [one, other] = &standing.nodes[..] else { panic!("two nodes") };
        assert_eq!((one.state, one.removal), (RingState::Member, None));
        assert_eq!(
            (other.state, other.removal),
            (RingState::Draining, Some(Duration::from_secs(60)))
        );
        assert_eq!({ other.progress.block_count }, 5);

        let node = RingNode { state: 99, ..Default::default() };
        let progress = StorageProgress::default();
        let newer = RingStatus { oldest_version: 1, ..Default::default() };
        for wrong in [
            encode(&RingStatus::default(), &[bytes_of(&[node]), bytes_of(&[progress])]),
            encode(&RingStatus::default(), &[bytes_of(&[RingNode::default()]), &[]]),
            encode(&newer, &[&[], &[]]),
        ] {
            let record = Records::of(&wrong).next().unwrap().unwrap();
            assert!(read_ring_status(&record).is_err());
        }
    }
}
