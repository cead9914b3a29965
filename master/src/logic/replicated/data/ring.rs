//! The replicated state of the ring: its versions and the membership of each storage node.
//!
//! Part of `apply`. A log entry announces a version, and the nodes then move blocks. The older
//! versions are *drained* and dropped once every node that may hold blocks under them has reported
//! a complete replica check of the newest version.
//!
//! `standings` holds the desired membership. The number of undrained versions is limited. At the
//! limit, changes accumulate and are announced together once a version is dropped.
//!
//! See `storage_watch.rs` for detecting unresponsive nodes, and `proto::ring` for block placement.

mod changes;
mod records;
mod shards;
mod unavailable;

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;
use proto::ids::{NodeId, RingVersion, StoreId};
use proto::ring::PARTITION_COUNT;
use proto::status::RingState;
use proto::{limits, ring};
use serde::{Deserialize, Serialize};

pub use self::records::REPLICAS;
pub(crate) use self::records::StorageNews;
pub use crate::logic::replicated::applying::commands::ShardMove;
use crate::logic::replicated::machines::registration::Registration;

/// The number of undrained versions at which joining nodes are batched. A hundred nodes that start
/// together then need nine versions instead of a hundred. The value is an estimate.
const JOIN_VERSIONS: u64 = 8;

/// The number of undrained versions at which users' changes are refused, even with force.
const CHANGE_VERSIONS: u64 = 12;

/// The maximum number of undrained versions.
///
/// Those beyond [`CHANGE_VERSIONS`] are reserved for removing dead nodes. No replica check
/// completes while a dead node is an owner, so a version without that node must be announced before
/// any can be dropped.
const VERSIONS: u64 = limits::RING_VERSIONS as u64;

const _: () = assert!(JOIN_VERSIONS < CHANGE_VERSIONS && CHANGE_VERSIONS < VERSIONS);

/// A member of one ring version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionMember {
    pub node: NodeId,
    /// The ID of the node's data folder.
    pub store: StoreId,
    /// The node's share relative to the others, or 0 if it owns no partitions.
    pub weight: u32,
    /// The node's failure zone.
    pub zone: String,
}

/// The membership of a storage node in the ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Membership {
    /// The node registered without a weight, or the ring was full.
    Spare,
    /// The node is a member, or will be one in the next version.
    Member,
    /// The node is handing over its data. It is a member that owns no partitions.
    Draining,
    /// The node has handed over all its data.
    Drained,
    /// A user removed the node.
    Removed,
    /// The node was removed as unresponsive, and rejoins when it reports again.
    Unresponsive,
}

/// The ring state of a storage node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRingState {
    /// The store, weight and zone that the node has, or would have, as a member.
    pub place: VersionMember,
    pub membership: Membership,
    /// The newest version for which this store reported a complete replica check.
    pub passed: RingVersion,
}

impl NodeRingState {
    /// Returns the node's entry for the next version, or `None` if it should not be a member.
    fn wanted(&self) -> Option<VersionMember> {
        match self.membership {
            Membership::Member => Some(self.place.clone()),
            Membership::Draining => Some(VersionMember { weight: 0, ..self.place.clone() }),
            _ => None,
        }
    }

    /// Returns true if the node has neither handed over its data nor been given up.
    pub(crate) fn may_hold_data(&self) -> bool {
        self.is_member() || self.membership == Membership::Unresponsive
    }

    /// Returns true if the node is a member or is draining.
    pub(crate) fn is_member(&self) -> bool {
        matches!(self.membership, Membership::Member | Membership::Draining)
    }
}

/// The ring with all versions that are still in use.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Rings {
    /// The newest version, or 0 until the first storage node joins.
    newest: RingVersion,
    /// The oldest version under which blocks may still be placed.
    oldest: RingVersion,
    /// The members of each version, sorted by UUID. Contains the versions from `oldest` to
    /// `newest`, the older ones that register shards use, and those in `absent`.
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    versions: OrdMap<RingVersion, Arc<Vec<VersionMember>>>,
    /// The versions before `oldest`, ascending, in which some blocks may have lost all owners, at
    /// least one of them only as unresponsive. Such blocks are unavailable, not lost.
    absent: Vec<RingVersion>,
    /// The state of every storage node in the roster.
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    standings: OrdMap<NodeId, NodeRingState>,
    /// The active version of each register shard. Empty until the first version exists.
    parts: Vec<ShardRange>,
    /// The last requested round of replica checks.
    pass_round: u64,
    /// The last requested round of digest verification.
    scrub_round: u64,
}

impl Rings {
    /// Returns the newest version, or 0 until the first storage node joins.
    #[must_use]
    pub fn newest(&self) -> RingVersion {
        self.newest
    }

    /// Returns the oldest version under which blocks may still be placed. It equals the newest if
    /// no blocks are moving.
    #[must_use]
    pub fn oldest(&self) -> RingVersion {
        self.oldest
    }

    /// Returns the last requested rounds of replica checks and of digest verification.
    #[must_use]
    pub fn rounds(&self) -> (u64, u64) {
        (self.pass_round, self.scrub_round)
    }

    /// Returns the members of a version, sorted by UUID. The list is empty if the version is not in
    /// use.
    #[must_use]
    pub fn members(&self, version: RingVersion) -> &[VersionMember] {
        self.versions.get(&version).map_or(&[], |members| members.as_slice())
    }

    /// Returns the members of the newest version, for [`Rings::has_dropped_any`].
    pub(crate) fn newest_members(&self) -> Option<Arc<Vec<VersionMember>>> {
        self.versions.get(&self.newest).cloned()
    }

    /// Returns true if one of these members has left the ring without handing over its data.
    pub(crate) fn has_dropped_any(&self, before: Option<&Arc<Vec<VersionMember>>>) -> bool {
        before.zip(self.versions.get(&self.newest)).is_some_and(|(before, now)| {
            !Arc::ptr_eq(before, now) && before.iter().any(|place| !self.has_stayed(place))
        })
    }

    /// Makes every node check the replicas of its blocks.
    pub(crate) fn request_replica_check(&mut self) {
        self.pass_round += 1;
    }

    /// Iterates over the state of every storage node in the roster, in UUID order.
    pub fn standings(&self) -> impl Iterator<Item = &NodeRingState> {
        self.standings.values()
    }

    /// Returns the ring state of a node, or `None` if it is not a storage node in the roster.
    #[must_use]
    pub fn standing(&self, node: NodeId) -> Option<&NodeRingState> {
        self.standings.get(&node)
    }

    /// Returns a node's entry in the newest version.
    #[must_use]
    pub fn place(&self, node: NodeId) -> Option<&VersionMember> {
        let members = self.members(self.newest);
        let at = members.binary_search_by_key(&node, |place| place.node).ok()?;
        members.get(at)
    }

    /// Returns the state of a node as users see it. A node that waits for a version is not a member
    /// yet.
    #[must_use]
    pub fn state(&self, node: NodeId) -> RingState {
        match self.standing(node).map(|standing| standing.membership) {
            Some(Membership::Member) if self.place(node).is_some() => RingState::Member,
            Some(Membership::Member | Membership::Spare) | None => RingState::Spare,
            Some(Membership::Draining) => RingState::Draining,
            Some(Membership::Drained) => RingState::Drained,
            Some(Membership::Removed | Membership::Unresponsive) => RingState::Removed,
        }
    }

    /// Returns true if this store's replica check of `version` brings the ring closer to dropping
    /// older versions.
    #[must_use]
    pub fn needs_replica_check(&self, node: NodeId, store: StoreId, version: RingVersion) -> bool {
        let is_news =
            |it: &NodeRingState| it.is_member() && it.place.store == store && it.passed < version;
        let is_moving = self.oldest < self.newest && version == self.newest;
        is_moving && self.standing(node).is_some_and(is_news)
    }

    /// Returns true if this store may be removed for being unresponsive. It must be a member, there
    /// must be room for another version, and another node must have a weight.
    #[must_use]
    pub fn may_remove(&self, node: NodeId, store: StoreId) -> bool {
        let is_it = |it: &NodeRingState| it.is_member() && it.place.store == store;
        let is_member = self.standing(node).is_some_and(is_it);
        let has_space =
            self.undrained_count() < VERSIONS && self.absent.len() < limits::RING_VERSIONS;
        is_member && has_space && !self.is_last(node)
    }

    /// Iterates over the nodes that must report: the members, and the nodes that wait for a
    /// version.
    pub fn expected(&self) -> impl Iterator<Item = &VersionMember> {
        self.standings.values().filter(|standing| standing.is_member()).map(|it| &it.place)
    }

    /// Returns true if this store was removed as unresponsive and rejoins when it reports.
    #[must_use]
    pub fn should_readmit(&self, node: NodeId, store: StoreId) -> bool {
        let is_it = |it: &NodeRingState| {
            it.membership == Membership::Unresponsive && it.place.store == store
        };
        self.standing(node).is_some_and(is_it)
    }

    /// Handles the registration of a storage node. `before` is its previous registration.
    ///
    /// A new node with a weight joins the ring, and a node that was removed as unresponsive
    /// rejoins. A node with a new store counts as a new member. A weight or zone that changed in
    /// the node's configuration takes effect.
    pub(crate) fn register(&mut self, new: &Registration, before: Option<&Registration>) {
        let place = VersionMember {
            node: new.node,
            store: new.store,
            weight: new.weight,
            zone: new.zone.clone(),
        };
        let Some(known) = self.standings.get(&new.node).cloned() else {
            let has_space = self.wanted_members().len() < limits::RING_MEMBERS;
            let membership = match new.weight {
                1.. if has_space => Membership::Member,
                _ => Membership::Spare,
            };
            let standing = NodeRingState { place, membership, passed: RingVersion(0) };
            self.standings.insert(new.node, standing);
            return self.settle();
        };
        let mut standing = known;
        if standing.membership == Membership::Unresponsive {
            standing.membership = Membership::Member;
        }
        if standing.place.store != new.store {
            (standing.place.store, standing.passed) = (new.store, RingVersion(0));
        }
        if before.is_some_and(|before| before.zone != new.zone) {
            standing.place.zone = place.zone;
        }
        if before.is_some_and(|before| before.weight != new.weight) {
            self.reweigh(&mut standing, new.weight);
        }
        let is_replaced = self.place(new.node).is_some_and(|place| place.store != new.store);
        self.standings.insert(new.node, standing);
        if is_replaced {
            self.announce(VERSIONS);
        }
        self.settle();
    }

    /// Applies a weight that changed in a node's configuration.
    fn reweigh(&self, standing: &mut NodeRingState, weight: u32) {
        match (standing.membership, weight) {
            (Membership::Member, 0) if self.is_last(standing.place.node) => {}
            (Membership::Member, 0) => standing.membership = Membership::Draining,
            (Membership::Spare, 1..) if self.wanted_members().len() < limits::RING_MEMBERS => {
                standing.membership = Membership::Member;
                standing.place.weight = weight;
            }
            _ => standing.place.weight = weight,
        }
    }

    /// Returns true if no other member has a weight.
    fn is_last(&self, node: NodeId) -> bool {
        let mut others = self.standings.values().filter(|it| it.place.node != node);
        !others.any(|it| it.membership == Membership::Member && it.place.weight > 0)
    }

    /// Records complete replica checks, each as `(node, store, checked version)`.
    pub(crate) fn pass(&mut self, passes: &[(NodeId, StoreId, RingVersion)]) {
        for &(node, store, version) in passes {
            if version <= self.newest
                && let Some(standing) = self.standings.get_mut(&node)
                && standing.is_member()
                && standing.place.store == store
            {
                standing.passed = standing.passed.max(version);
            }
        }
        self.settle();
    }

    /// Removes nodes that were unresponsive for the whole repair grace period, as far as
    /// `may_remove` allows.
    pub(crate) fn remove_silent(&mut self, nodes: &[(NodeId, StoreId)]) {
        for &(node, store) in nodes {
            if self.may_remove(node, store)
                && let Some(standing) = self.standings.get_mut(&node)
            {
                standing.membership = Membership::Unresponsive;
            }
        }
        self.announce(VERSIONS);
        self.settle();
    }

    /// Readmits nodes that were removed as unresponsive and are reporting again.
    pub(crate) fn readmit(&mut self, nodes: &[(NodeId, StoreId)]) {
        for &(node, store) in nodes {
            if self.should_readmit(node, store)
                && let Some(standing) = self.standings.get_mut(&node)
            {
                standing.membership = Membership::Member;
            }
        }
        self.settle();
    }

    /// Returns the reason why a node must stay in the roster, or `None` if it can be forgotten.
    pub(crate) fn removal_blocker(&self, node: NodeId) -> Option<String> {
        if self.place(node).is_some() {
            return Some(format!(
                "storage node {node} has a place in the ring: what it alone keeps would be lost. \
                 Have it hand over what it has, `remuda ring drain {node}`; one that is gone for \
                 good is taken out with `remuda ring remove {node}`"
            ));
        }
        // Versions in `absent` do not count: forgetting the node gives up their blocks.
        let active = self.active_versions();
        let counts = |version: &RingVersion| *version >= self.oldest || active.contains(version);
        let mut versions = self.versions.iter().filter(|(version, _)| counts(version));
        versions.any(|(_, members)| members.iter().any(|place| place.node == node)).then(|| {
            format!(
                "what storage node {node} had is still being moved: wait until `remuda ring \
                 status` shows that nothing moves"
            )
        })
    }

    /// Drops the state of a node that was removed from the roster.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.standings.remove(&node);
        self.drop_drained();
    }

    /// Raises the number of every version, for a restore. The placement stays as it is.
    pub(crate) fn leap(&mut self, distance: u64) {
        let raised = |it: RingVersion| RingVersion(if it.0 == 0 { 0 } else { it.0 + distance });
        (self.newest, self.oldest) = (raised(self.newest), raised(self.oldest));
        self.versions = self.versions.iter().map(|(at, it)| (raised(*at), it.clone())).collect();
        self.absent.iter_mut().for_each(|version| *version = raised(*version));
        self.parts.iter_mut().for_each(|range| range.version = raised(range.version));
        for (node, standing) in self.standings.clone() {
            self.standings
                .insert(node, NodeRingState { passed: raised(standing.passed), ..standing });
        }
        self.pass_round += distance;
    }

    /// Returns the versions that register shards use.
    fn active_versions(&self) -> BTreeSet<RingVersion> {
        self.parts.iter().map(|range| range.version).collect()
    }

    fn undrained_count(&self) -> u64 {
        match self.newest {
            RingVersion(0) => 0,
            newest => newest.0 - self.oldest.0 + 1,
        }
    }

    /// Returns the desired members of the next version.
    fn wanted_members(&self) -> Vec<VersionMember> {
        self.standings.values().filter_map(NodeRingState::wanted).collect()
    }

    /// Announces a new version if the desired members differ from the newest version and fewer than
    /// `most` versions are undrained.
    fn announce(&mut self, most: u64) {
        let wanted = self.wanted_members();
        let has_weight = wanted.iter().any(|place| place.weight > 0);
        if self.undrained_count() >= most || wanted == self.members(self.newest) || !has_weight {
            return;
        }
        self.newest = self.newest.next();
        self.versions.insert(self.newest, Arc::new(wanted));
        if self.oldest == RingVersion(0) {
            self.oldest = self.newest;
            self.begin_parts();
        }
        self.activate_same_sets();
    }

    /// Returns true while a node that may hold blocks under an older version has not completed a
    /// replica check of the newest.
    fn is_waiting(&self) -> bool {
        let mut undrained = self.versions.range(self.oldest..).flat_map(|(_, members)| &**members);
        undrained.any(|place| {
            let standing = self.standings.get(&place.node);
            standing.is_some_and(|it| {
                it.is_member() && it.place.store == place.store && it.passed < self.newest
            })
        })
    }

    /// Drops drained versions and announces pending changes.
    fn settle(&mut self) {
        self.drop_drained();
        self.announce(JOIN_VERSIONS);
        // The new version may have no node to wait for, if all earlier members are gone.
        self.drop_drained();
    }

    fn drop_drained(&mut self) {
        if self.oldest < self.newest && !self.is_waiting() {
            self.keep_absent();
            self.oldest = self.newest;
        }
        self.drop_absent();
        let mut needed = self.active_versions();
        needed.extend(&self.absent);
        let older = self.versions.range(..self.oldest).map(|(version, _)| *version);
        let left: Vec<RingVersion> = older.filter(|version| !needed.contains(version)).collect();
        for version in left {
            self.versions.remove(&version);
        }
        if self.oldest == self.newest {
            self.end_draining();
        }
    }

    /// Removes draining nodes that have handed over everything. A member without weight does not
    /// affect placement, so this needs no new version.
    fn end_draining(&mut self) {
        let is_drained = |it: &&NodeRingState| {
            let owns = |place: &VersionMember| place.node == it.place.node && place.weight > 0;
            let mut places = self.versions.values().flat_map(|members| &**members);
            it.membership == Membership::Draining && !places.any(owns)
        };
        let drained: Vec<NodeId> =
            self.standings.values().filter(is_drained).map(|it| it.place.node).collect();
        for node in drained {
            if let Some(standing) = self.standings.get_mut(&node) {
                standing.membership = Membership::Drained;
            }
            if let Some(members) = self.versions.get_mut(&self.newest) {
                Arc::make_mut(members).retain(|place| place.node != node);
            }
        }
    }

    /// Returns the sorted zone names of all versions. A zone's position is its number, which is
    /// thus the same in every version.
    fn zones(&self) -> Vec<&str> {
        let places = self.versions.values().flat_map(|members| &**members);
        let zones: BTreeSet<&str> = places.map(|place| place.zone.as_str()).collect();
        zones.into_iter().collect()
    }

    /// Panics if the ring state is inconsistent.
    pub fn check_invariants(&self) {
        assert!(self.oldest <= self.newest, "the oldest version is not after the newest");
        assert!(self.undrained_count() <= VERSIONS, "versions that are not drained are bounded");
        assert!(self.oldest == self.newest || self.is_waiting(), "what is drained is dropped");
        let active = self.active_versions();
        assert!(active.iter().all(|version| self.versions.contains_key(version)), "registers");
        self.check_absent();
        for version in self.oldest.0.max(1)..=self.newest.0 {
            assert!(self.versions.contains_key(&RingVersion(version)), "version {version} is kept");
        }
        for (version, members) in &self.versions {
            let is_needed = *version >= self.oldest
                || active.contains(version)
                || self.absent.contains(version);
            assert!(is_needed && *version <= self.newest, "version {version} is needed");
            assert!(members.iter().any(|place| place.weight > 0), "somebody owns the blocks");
            assert!(members.len() <= limits::RING_MEMBERS, "members are bounded");
            assert!(members.is_sorted_by(|one, other| one.node < other.node), "by UUID");
        }
        for (node, standing) in &self.standings {
            assert_eq!(*node, standing.place.node, "a standing is that of its node");
            assert!(standing.passed <= self.newest, "a pass under a version that is not there");
        }
        self.check_parts();
    }
}

/// Builds the placement ring of a version. Each zone's number is its position in `zones`.
fn placement(
    version: RingVersion,
    members: &[VersionMember],
    zones: &[&str],
) -> Option<ring::Ring> {
    let member = |place: &VersionMember| {
        let zone = zones.binary_search(&place.zone.as_str()).unwrap_or(0);
        ring::Member {
            node: place.node,
            store: place.store,
            weight: place.weight,
            zone: u32::try_from(zone).unwrap_or(0),
        }
    };
    ring::Ring::new(version, PARTITION_COUNT, members.iter().map(member).collect()).ok()
}

/// Consecutive register shards with the same active version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ShardRange {
    /// The number of shards.
    count: u32,
    /// The active version.
    version: RingVersion,
}
