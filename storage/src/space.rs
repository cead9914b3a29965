//! Tracks the live bytes of each volume, and chooses volumes to compact.
//!
//! A record is *live* if removing it would change the recovered state:
//! - a block's record, while the index points to it;
//! - a block's latest touch, until the block's own record has the same values;
//! - a delete, while the volume with the deleted record exists.
//!
//! This module does no I/O. `Index::apply` updates it, and `compaction.rs` queries it.

use std::collections::{BTreeMap, BTreeSet};

use proto::ids::BlockId;

use crate::volume::HEAD_BYTES;

#[derive(Clone, Copy, Debug, Default)]
struct Volume {
    /// The length of the file; 0 for the volume that is being written.
    bytes: u64,
    live: u64,
    is_sealed: bool,
}

impl Volume {
    fn is_worth_it(&self) -> bool {
        self.is_sealed && self.live.saturating_mul(2) < self.bytes
    }
}

/// The progress of an admin's order to rewrite each volume that has dead records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Erasure {
    #[default]
    Unordered,
    Ordered,
    /// The volumes before this one are older than the order.
    Below(u32),
    Finished,
    Failed,
}

/// The existing volumes and their live bytes.
#[derive(Debug, Default)]
pub(crate) struct VolumeUsage {
    volumes: BTreeMap<u32, Volume>,
    /// Sealed volumes of which less than half is live.
    worth_it: BTreeSet<u32>,
    /// The number of live deletes, keyed by the volume of the deleted record and the volume of the
    /// delete.
    deletes: BTreeMap<(u32, u32), u64>,
    /// Block records that have a copy in a later volume and no delete, because a crash came between
    /// moving and truncating. Their volumes are compacted first, since a delete of the newer record
    /// would not cancel them.
    superseded: BTreeSet<(u32, BlockId)>,
    /// The volumes that could not be read for compaction.
    given_up: BTreeSet<u32>,
}

impl VolumeUsage {
    /// Adds a new volume.
    pub(crate) fn begin(&mut self, volume: u32) {
        self.volumes.insert(volume, Volume::default());
    }

    /// Marks a volume as sealed at this length.
    pub(crate) fn seal(&mut self, volume: u32, bytes: u64) {
        if let Some(it) = self.volumes.get_mut(&volume) {
            (it.bytes, it.is_sealed) = (bytes, true);
            self.judge(volume);
        }
    }

    /// Records that a volume was truncated to this length, which is a record boundary.
    pub(crate) fn cut(&mut self, volume: u32, bytes: u64) {
        self.seal(volume, bytes);
    }

    /// Removes a volume. Deletes that refer to it become dead.
    pub(crate) fn remove(&mut self, volume: u32) {
        self.volumes.remove(&volume);
        self.worth_it.remove(&volume);
        let about = self.deletes.range((volume, 0)..=(volume, u32::MAX));
        let about: Vec<(u32, u64)> = about.map(|(&(_, within), &count)| (within, count)).collect();
        self.deletes.retain(|&(about, within), _| about != volume && within != volume);
        self.superseded.retain(|&(within, _)| within != volume);
        for (within, count) in about {
            self.dead(within, count * HEAD_BYTES);
        }
    }

    /// Returns true if the volume exists.
    pub(crate) fn has(&self, volume: u32) -> bool {
        self.volumes.contains_key(&volume)
    }

    /// Adds to a volume's live bytes.
    pub(crate) fn live(&mut self, volume: u32, bytes: u64) {
        if let Some(it) = self.volumes.get_mut(&volume) {
            it.live += bytes;
            self.judge(volume);
        }
    }

    /// Subtracts from a volume's live bytes.
    pub(crate) fn dead(&mut self, volume: u32, bytes: u64) {
        if let Some(it) = self.volumes.get_mut(&volume) {
            it.live = it.live.saturating_sub(bytes);
            self.judge(volume);
        }
    }

    fn judge(&mut self, volume: u32) {
        if self.volumes.get(&volume).is_some_and(Volume::is_worth_it) {
            self.worth_it.insert(volume);
        } else {
            self.worth_it.remove(&volume);
        }
    }

    /// Records that a later volume has replaced the block's record in `old`.
    pub(crate) fn superseded(&mut self, old: u32, block: BlockId) {
        self.superseded.insert((old, block));
    }

    /// Records that the block's record in `volume` was truncated.
    pub(crate) fn is_cut(&mut self, volume: u32, block: BlockId) {
        self.superseded.remove(&(volume, block));
    }

    /// Records a delete in `volume` that cancels the block's record in `about`.
    pub(crate) fn deleted(&mut self, volume: u32, block: BlockId, about: u32) {
        self.superseded.remove(&(about, block));
        if about != volume && self.has(about) {
            *self.deletes.entry((about, volume)).or_default() += 1;
            self.live(volume, HEAD_BYTES);
        }
    }

    /// Records that a delete which refers to `about` was moved out of `volume`.
    pub(crate) fn delete_moved(&mut self, volume: u32, about: u32) {
        if about == volume {
            return;
        }
        if let Some(count) = self.deletes.get_mut(&(about, volume)) {
            *count -= 1;
            if *count == 0 {
                self.deletes.remove(&(about, volume));
            }
            self.dead(volume, HEAD_BYTES);
        }
    }

    pub(crate) fn live_bytes(&self, volume: u32) -> u64 {
        self.volumes.get(&volume).map_or(0, |it| it.live)
    }

    /// Returns true if there is a volume to compact.
    pub(crate) fn has_victim(&self) -> bool {
        self.superseded_victim().is_some() || !self.worth_it.is_empty()
    }

    /// Returns the first volume with superseded records that was not given up.
    fn superseded_victim(&self) -> Option<u32> {
        self.superseded.iter().map(|&(volume, _)| volume).find(|it| !self.given_up.contains(it))
    }

    /// Returns the next volume to compact: one with superseded records, or else the one with the
    /// fewest live bytes among those that are less than half live.
    pub(crate) fn victim(&self) -> Option<u32> {
        let emptiest = || self.worth_it.iter().copied().min_by_key(|&it| self.live_bytes(it));
        self.superseded_victim().or_else(emptiest)
    }

    /// Returns the volume to compact on a full disk: the sealed volume with the most dead bytes,
    /// among those that are at least 1/`part` dead.
    pub(crate) fn most_dead_volume(&self, part: u64) -> Option<u32> {
        if let Some(volume) = self.superseded_victim() {
            return Some(volume);
        }
        let dead = |it: &Volume| it.bytes.saturating_sub(it.live);
        let sealed = self.volumes.iter().filter(|(_, it)| {
            it.is_sealed && dead(it) > 0 && dead(it).saturating_mul(part) >= it.bytes
        });
        sealed.max_by_key(|(_, it)| dead(it)).map(|(&volume, _)| volume)
    }

    /// Returns the first volume before `end` that has dead bytes. It may be one that was given up.
    pub(crate) fn first_with_dead_bytes(&self, end: u32) -> Option<u32> {
        self.volumes.range(..end).find(|(_, it)| it.live < it.bytes).map(|(volume, _)| *volume)
    }

    pub(crate) fn is_given_up(&self, volume: u32) -> bool {
        self.given_up.contains(&volume)
    }

    /// Stops considering an unreadable volume as worth compacting.
    pub(crate) fn give_up(&mut self, volume: u32) {
        self.given_up.insert(volume);
        self.worth_it.remove(&volume);
        if let Some(it) = self.volumes.get_mut(&volume) {
            it.is_sealed = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreadable_volume_does_not_keep_the_others_from_being_compacted() {
        let mut space = VolumeUsage::default();
        for volume in [1, 2] {
            space.begin(volume);
            space.seal(volume, 1_000);
        }
        space.superseded(1, BlockId(7));
        assert_eq!(space.victim(), Some(1));
        space.give_up(1);
        assert_eq!((space.victim(), space.most_dead_volume(8)), (Some(2), Some(2)));
        space.give_up(2);
        assert!(!space.has_victim());
    }
}
