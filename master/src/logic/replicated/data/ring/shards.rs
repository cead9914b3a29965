//! Tracks the active ring version of each register shard.
//!
//! Part of `apply`. To move a shard, storage nodes seal a majority of its replicas under the active
//! version, store their contents on a majority of the next version's replicas, and then ask the
//! masters to activate that version. An activation applies only if the version that it leaves is
//! still active. If two nodes move the same shard, only one of them takes effect.

use std::collections::{BTreeMap, BTreeSet};

use proto::ids::{NodeId, RingVersion, StoreId};
use proto::register;
use proto::register::Part;
use proto::ring::Ring;

use super::{Rings, ShardRange, VersionMember, placement};
use crate::logic::replicated::applying::commands::ShardMove;

/// The replicas of a shard. The store is included because a node with a new store has lost its
/// data.
type Replicas = BTreeSet<(NodeId, StoreId)>;

impl Rings {
    /// Activates the first version for all shards. No register has been written yet.
    pub(super) fn begin_parts(&mut self) {
        let first = self.ring(self.newest);
        let count = first.map_or(0, |ring| register::part_count(&ring));
        self.parts = vec![ShardRange { count, version: self.newest }];
    }

    /// Returns the number of shards that do not use the newest version yet.
    #[must_use]
    pub fn unmoved_shard_count(&self) -> u64 {
        let elsewhere = self.parts.iter().filter(|range| range.version != self.newest);
        elsewhere.map(|range| u64::from(range.count)).sum()
    }

    /// Returns the stores that unmoved shards use, and that are gone for good: an admin has removed
    /// them, or their node has another store.
    pub(crate) fn given_up_stores(&self) -> Replicas {
        self.stores_of_unmoved(|place| !self.has_stayed(place) && !self.is_unresponsive(place))
    }

    /// Returns the shards that these moves take away from too few surviving replicas.
    pub(crate) fn resets_among(&self, moves: &[ShardMove]) -> Vec<u32> {
        let broken = self.shards_without(&self.given_up_stores());
        let resets = moves.iter().filter(|it| broken.get(&it.part) == Some(&it.from));
        resets.map(|it| it.part).collect()
    }

    /// Returns the number of shards that cannot move until unresponsive nodes return or are given up.
    pub(crate) fn stuck_shard_count(&self) -> u64 {
        if self.stores_of_unmoved(|place| self.is_unresponsive(place)).is_empty() {
            return 0;
        }
        self.shards_without(&self.stores_of_unmoved(|place| !self.has_stayed(place))).len() as u64
    }

    fn stores_of_unmoved(&self, is_wanted: impl Fn(&VersionMember) -> bool) -> Replicas {
        let older = self.active_versions().into_iter().filter(|it| *it != self.newest);
        let places = older.flat_map(|version| self.members(version));
        places.filter(|it| is_wanted(it)).map(|it| (it.node, it.store)).collect()
    }

    /// Returns the shards that have a majority of their replicas in `gone`, with their versions.
    fn shards_without(&self, gone: &Replicas) -> BTreeMap<u32, RingVersion> {
        if gone.is_empty() {
            return BTreeMap::new();
        }
        let versions = self.active_versions().into_iter();
        let rings: BTreeMap<_, _> = versions.filter_map(|it| Some((it, self.ring(it)?))).collect();
        let is_broken = |(part, version): &(u32, RingVersion)| {
            let replicas = rings.get(version).map(|ring| self.replicas(ring, Part(*part)));
            replicas.is_some_and(|it| it.intersection(gone).count() >= register::majority(it.len()))
        };
        (0..).zip(self.active()).filter(is_broken).collect()
    }

    /// Activates new versions for moved shards. Ignores a move unless it starts at the active
    /// version and leads to a newer, existing one.
    pub(crate) fn activate(&mut self, moves: &[ShardMove]) {
        let mut active = self.active();
        for it in moves {
            let Some(version) = active.get_mut(it.part as usize) else { continue };
            if *version == it.from && it.from < it.to && self.versions.contains_key(&it.to) {
                *version = it.to;
            }
        }
        self.set_active(&active);
        self.activate_same_sets();
        self.settle();
    }

    /// Activates the newest version at once for shards whose replicas are unchanged in it. This is
    /// safe because every new majority overlaps every old one.
    pub(super) fn activate_same_sets(&mut self) {
        let mut active = self.active();
        let elsewhere: BTreeSet<RingVersion> =
            active.iter().copied().filter(|version| *version != self.newest).collect();
        if elsewhere.is_empty() {
            return;
        }
        let Some(newest) = self.ring(self.newest) else { return };
        let rings: BTreeMap<RingVersion, Ring> =
            elsewhere.into_iter().filter_map(|it| Some((it, self.ring(it)?))).collect();
        for (part, version) in (0..).map(Part).zip(&mut active) {
            let Some(ring) = rings.get(version) else { continue };
            let before = self.replicas(ring, part);
            if before == self.replicas(&newest, part) {
                *version = self.newest;
            }
        }
        self.set_active(&active);
    }

    fn ring(&self, version: RingVersion) -> Option<Ring> {
        placement(version, self.versions.get(&version)?, &self.zones())
    }

    fn replicas(&self, ring: &Ring, part: Part) -> Replicas {
        let members = self.members(ring.version());
        let store = |node: NodeId| {
            let at =
                members.binary_search_by_key(&node, |place: &VersionMember| place.node).ok()?;
            Some((node, members.get(at)?.store))
        };
        register::replicas(ring, part).into_iter().filter_map(store).collect()
    }

    /// Returns the active version of each shard.
    pub(super) fn active(&self) -> Vec<RingVersion> {
        let versions =
            |range: &ShardRange| std::iter::repeat_n(range.version, range.count as usize);
        self.parts.iter().flat_map(versions).collect()
    }

    fn set_active(&mut self, active: &[RingVersion]) {
        let ranges = active.chunk_by(|one, other| one == other);
        let range = |same: &[RingVersion]| {
            let count = u32::try_from(same.len()).ok()?;
            same.first().map(|&version| ShardRange { count, version })
        };
        self.parts = ranges.filter_map(range).collect();
    }

    /// Panics if the state of the shards is inconsistent.
    pub(super) fn check_parts(&self) {
        let count: u32 = self.parts.iter().map(|range| range.count).sum();
        let all = self.ring(self.newest).map_or(0, |ring| register::part_count(&ring));
        assert_eq!(count, all, "every part goes by a version");
        let is_merged =
            |pair: &[ShardRange]| matches!(pair, [one, other] if one.version != other.version);
        assert!(self.parts.windows(2).all(is_merged), "runs are as long as they can be");
    }
}
