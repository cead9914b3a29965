//! Encodes the ring for the wire. Any master can build a `ring_reply`; `ring_status` also includes
//! the reports that the leader received.

use std::collections::BTreeMap;

use proto::ids::{MachineId, NodeId, RingVersion, StoreId};
use proto::messages::node::{
    OlderRing, RegisterRange, RingMember, RingNode, RingReply, RingStatus, StorageProgress,
};
use proto::record::encode;
use proto::ring::PARTITION_COUNT;
use proto::status::RingUse;
use proto::time::Duration;
use proto::wire::bytes_of;

use super::{Rings, VersionMember};
use crate::logic::replicated::data::collections::Collections;
use crate::logic::replicated::machines::nodes::{Node, Nodes};
use crate::logic::replicated::machines::registration::Registration;

/// The number of replicas of a file if there are enough storage nodes.
pub const REPLICAS: u32 = 2;

/// The number of milliseconds that stands for "never".
const NEVER: u64 = u64::MAX;

/// The leader's knowledge of a storage node.
#[derive(Debug)]
pub(crate) struct StorageNews {
    /// The time since its last report, or `None` if it never reported to this leader.
    pub(crate) silence: Option<Duration>,
    /// The time until it is removed, or `None` if it is responsive.
    pub(crate) removal: Option<Duration>,
    pub(crate) progress: StorageProgress,
}

impl Rings {
    /// Returns the default number of replicas of a file, limited by the number of owners in the
    /// newest version.
    fn replica_count(&self) -> u32 {
        let owners = self.members(self.newest).iter().filter(|place| place.weight > 0).count();
        REPLICAS.min(u32::try_from(owners).unwrap_or(REPLICAS)).max(1)
    }

    /// Returns the reason why an older version is kept.
    fn use_of(&self, version: RingVersion) -> RingUse {
        if version >= self.oldest {
            RingUse::Blocks
        } else if self.absent.contains(&version) {
            RingUse::Absent
        } else {
            RingUse::Registers
        }
    }

    /// Returns the registration of each storage node that has a usable address.
    ///
    /// If several nodes share an address, only the one that registered last is included. The others
    /// lost their data folders, and the node at that address must not be mistaken for them.
    fn reached<'a>(&self, nodes: &'a Nodes) -> BTreeMap<NodeId, &'a Registration> {
        let mut last: BTreeMap<&str, &Node> = BTreeMap::new();
        // Every storage node has a standing. The roster may also list 10,000 workers.
        for node in self.standings.keys().filter_map(|id| nodes.nodes.get(id)) {
            let known = last.entry(node.registration.address.as_str()).or_insert(node);
            if known.index < node.index {
                *known = node;
            }
        }
        last.into_values().map(|node| (node.registration.node, &node.registration)).collect()
    }

    /// Encodes all versions of the ring as a `ring_reply`.
    pub(crate) fn reply(&self, nodes: &Nodes, collection_round: u64) -> Vec<u8> {
        let zones = self.zones();
        let reached = self.reached(nodes);
        let mut addresses = String::new();
        let mut items = |members: &[VersionMember]| -> Vec<RingMember> {
            members.iter().map(|place| member(place, &zones, &reached, &mut addresses)).collect()
        };
        let members = items(self.members(self.newest));
        let mut older = Vec::new();
        let mut older_members = Vec::new();
        for (version, places) in self.versions.range(..self.newest).rev() {
            older_members.extend(items(places));
            older.push(OlderRing {
                ring_version: version.0,
                member_count: places.len() as u64,
                holds_blocks: self.use_of(*version).to_wire(),
            });
        }
        let range = |range: &super::ShardRange| RegisterRange {
            part_count: range.count,
            ring_version: range.version.0,
        };
        let ranges: Vec<RegisterRange> = self.parts.iter().map(range).collect();
        let reply = RingReply {
            ring_version: self.newest.0,
            partition_count: PARTITION_COUNT,
            // Not limited to the current number of nodes, so that a file stored now gets its other
            // replicas when more nodes join.
            replica_count: REPLICAS,
            sweep_round: collection_round,
            awaited_count: self.awaited_count(),
            ..RingReply::default()
        };
        let parts = [
            bytes_of(&members),
            addresses.as_bytes(),
            bytes_of(&older),
            bytes_of(&older_members),
            bytes_of(&ranges),
        ];
        encode(&reply, &parts)
    }

    /// Encodes the state of the ring and the nodes' reports as a `ring_status`.
    pub(crate) fn status(
        &self,
        collections: &Collections,
        news_of: impl Fn(NodeId, StoreId) -> StorageNews,
    ) -> Vec<u8> {
        let zones = self.zones();
        let mut nodes = Vec::with_capacity(self.standings.len());
        let mut progress: Vec<StorageProgress> = Vec::with_capacity(self.standings.len());
        for standing in self.standings.values() {
            let node = standing.place.node;
            let place = self.place(node);
            let is_removable = self.may_remove(node, standing.place.store);
            let news = news_of(node, standing.place.store);
            let removal = if is_removable { place.and(news.removal) } else { None };
            nodes.push(RingNode {
                node_uuid: node.to_wire(),
                weight: place.map_or(0, |place| place.weight),
                zone: place.map_or(0, |place| zone_number(place, &zones)),
                state: self.state(node).to_wire(),
                silent_ms: milliseconds(news.silence),
                removal_ms: milliseconds(removal),
            });
            progress.push(news.progress);
        }
        let status = RingStatus {
            ring_version: self.newest.0,
            oldest_version: self.oldest.0,
            register_part_count: self.unmoved_shard_count(),
            replica_count: self.replica_count(),
            partition_count: PARTITION_COUNT,
            pass_round: self.pass_round,
            scrub_round: self.scrub_round,
            sweep_round: collections.round(),
            sweep_target: collections.target(),
            is_marked: u8::from(!collections.live_set().is_empty()),
            missed_count: self.missed().len() as u64,
            ..RingStatus::default()
        };
        encode(&status, &[bytes_of(&nodes), bytes_of(&progress)])
    }
}

fn milliseconds(span: Option<Duration>) -> u64 {
    span.map_or(NEVER, Duration::as_millis)
}

fn zone_number(place: &VersionMember, zones: &[&str]) -> u32 {
    let at = zones.binary_search(&place.zone.as_str()).unwrap_or(0);
    u32::try_from(at).unwrap_or(0)
}

fn member(
    place: &VersionMember,
    zones: &[&str],
    reached: &BTreeMap<NodeId, &Registration>,
    addresses: &mut String,
) -> RingMember {
    let reached = reached.get(&place.node);
    let address = reached.map_or("", |it| it.address.as_str());
    addresses.push_str(address);
    RingMember {
        node_uuid: place.node.to_wire(),
        store_uuid: place.store.to_wire(),
        weight: place.weight,
        zone: zone_number(place, zones),
        machine_uuid: reached.map_or(MachineId(0), |it| it.machine).to_wire(),
        address_length: address.len() as u64,
    }
}
