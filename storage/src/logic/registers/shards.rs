//! Tracks the replicas of each register shard in each ring version, and each shard's active
//! version.

use std::collections::BTreeMap;

use proto::ids::{NodeId, RingVersion, StoreId};
use proto::limits;
use proto::register::{self, Part};
use proto::ring::Ring;

/// The replicas in one ring version.
#[derive(Debug)]
struct Version {
    /// The replica nodes, indexed by shard.
    replicas: Vec<Vec<NodeId>>,
    /// The data folder of each member. A node with another folder has lost its data, and must not
    /// act as that replica.
    stores: BTreeMap<NodeId, StoreId>,
}

/// This node's view of the register shards.
#[derive(Debug)]
pub(super) struct Shards {
    node: NodeId,
    store: StoreId,
    part_count: u32,
    newest: RingVersion,
    /// The active version of each shard. Empty until a ring is known.
    active: Vec<RingVersion>,
    versions: BTreeMap<RingVersion, Version>,
    /// The stores that are gone for good.
    pub(super) given_up: Vec<StoreId>,
}

impl Shards {
    pub(super) fn new(node: NodeId, store: StoreId) -> Shards {
        Shards {
            node,
            store,
            part_count: limits::REGISTER_PARTITIONS,
            newest: RingVersion(0),
            active: Vec::new(),
            versions: BTreeMap::new(),
            given_up: Vec::new(),
        }
    }

    /// Updates the ring versions that are still in use, and the active version of each shard. Late
    /// or duplicate replies are harmless: no shard's version decreases.
    pub(super) fn learn(&mut self, rings: &[&Ring], active: &[RingVersion]) {
        let Some(newest) = rings.iter().max_by_key(|ring| ring.version()) else { return };
        let part_count = register::part_count(newest);
        if newest.version() < self.newest || active.len() != part_count as usize {
            return;
        }
        (self.newest, self.part_count) = (newest.version(), part_count);
        self.active.resize(active.len(), RingVersion(0));
        for (known, &reported) in self.active.iter_mut().zip(active) {
            *known = reported.max(*known);
        }
        let is_listed = |version| rings.iter().any(|ring| ring.version() == version);
        self.versions.retain(|&version, _| is_listed(version));
        for ring in rings {
            self.versions.entry(ring.version()).or_insert_with(|| Version {
                replicas: (0..part_count)
                    .map(|part| register::replicas(ring, Part(part)))
                    .collect(),
                stores: ring.members().iter().map(|it| (it.node, it.store)).collect(),
            });
        }
    }

    pub(super) fn node(&self) -> NodeId {
        self.node
    }

    /// Returns the number of shards.
    pub(super) fn count(&self) -> u32 {
        self.part_count
    }

    pub(super) fn all(&self) -> impl Iterator<Item = Part> + use<> {
        (0..self.part_count).map(Part)
    }

    /// Returns the shard of a register.
    pub(super) fn of(&self, address: u64) -> Part {
        register::part_of(address, self.part_count)
    }

    /// Returns the newest ring version, or 0 if none is known.
    pub(super) fn newest(&self) -> RingVersion {
        self.newest
    }

    /// Returns a shard's active version, or `None` if no ring is known or the shard does not exist.
    pub(super) fn active(&self, part: Part) -> Option<RingVersion> {
        self.active.get(part.0 as usize).copied()
    }

    /// Returns true if the ring version is known.
    pub(super) fn knows(&self, version: RingVersion) -> bool {
        self.versions.contains_key(&version)
    }

    /// Returns a shard's replicas in a version. Empty if the version is unknown.
    pub(super) fn replicas(&self, version: RingVersion, part: Part) -> &[NodeId] {
        let known = self.versions.get(&version);
        let replicas = known.and_then(|known| known.replicas.get(part.0 as usize));
        replicas.map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns a shard's replicas in a version, without those that are gone for good.
    pub(super) fn survivors(
        &self,
        version: RingVersion,
        part: Part,
    ) -> impl Iterator<Item = NodeId> {
        let is_gone =
            move |node| self.store_of(version, node).is_some_and(|it| self.given_up.contains(&it));
        self.replicas(version, part).iter().copied().filter(move |node| !is_gone(*node))
    }

    fn store_of(&self, version: RingVersion, node: NodeId) -> Option<StoreId> {
        self.versions.get(&version)?.stores.get(&node).copied()
    }

    /// Returns this node's position among a shard's replicas in a version, or `None` if it is not a
    /// replica.
    pub(super) fn rank(&self, version: RingVersion, part: Part) -> Option<usize> {
        self.store_of(version, self.node).filter(|store| *store == self.store)?;
        self.replicas(version, part).iter().position(|&node| node == self.node)
    }

    /// Returns true if this node is a replica of the shard in the active version or a later one.
    pub(super) fn is_kept(&self, part: Part) -> bool {
        let Some(active) = self.active(part) else { return true };
        // The active version should always be listed. If not, this view is wrong, so keep the data.
        !self.knows(active)
            || self.versions.range(active..).any(|(&version, _)| self.rank(version, part).is_some())
    }
}
