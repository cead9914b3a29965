//! A node's copy of the access list, and the changes that a master passes on to other nodes.
//!
//! The copy never expires, so that nodes serve while the masters are down. See
//! [`super::sessions`] for the checks that use it.

use std::collections::{BTreeMap, VecDeque};

use proto::access::{Permit, PublicKey};
use proto::ids::LogIndex;
use proto::messages::access::{AccessUpdate, PermitItem};
use proto::record::{Record, RecordError, encode};
use proto::status::{KeyRole, Role};
use proto::wire::{bytes_of, items_of};

/// The number of changes that are kept. A node that is further behind gets the whole list.
const CHANGES: usize = 4_096;

/// The access list as of one log index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessList {
    index: LogIndex,
    permits: BTreeMap<PublicKey, Permit>,
    /// The keys that changed after `floor`, oldest first.
    changes: VecDeque<(LogIndex, PublicKey)>,
    floor: LogIndex,
}

/// The effect of an `access_update` on a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Updated {
    /// The copy is now newer.
    Yes,
    /// The copy already had these changes.
    Known,
    /// The copy lacks earlier changes.
    Behind,
}

impl AccessList {
    /// Returns the log index of the last change, or 0 before the node has a copy.
    #[must_use]
    pub fn index(&self) -> LogIndex {
        self.index
    }

    /// Returns the rights of a key.
    #[must_use]
    pub fn permit(&self, key: PublicKey) -> Permit {
        self.permits.get(&key).copied().unwrap_or(Permit::new(key, KeyRole::Unknown))
    }

    /// Replaces the list, unless it is already at least as new.
    pub fn replace(&mut self, index: LogIndex, permits: &[Permit]) -> Updated {
        let new: BTreeMap<PublicKey, Permit> = permits.iter().map(|it| (it.key, *it)).collect();
        let gone = self.permits.keys().filter(|key| !new.contains_key(key));
        let mut changed: Vec<Permit> = gone.map(|it| Permit::new(*it, KeyRole::Unknown)).collect();
        changed.extend(new.values().filter(|it| self.permits.get(&it.key) != Some(it)));
        self.change(index, &changed)
    }

    /// Applies all changes since this copy's index. A removed key has the role `Unknown`.
    pub fn change(&mut self, index: LogIndex, changed: &[Permit]) -> Updated {
        if index <= self.index {
            return Updated::Known;
        }
        self.index = index;
        for permit in changed {
            match permit.role {
                KeyRole::Unknown => self.permits.remove(&permit.key),
                _ => self.permits.insert(permit.key, *permit),
            };
            self.changes.push_back((index, permit.key));
        }
        while self.changes.len() > CHANGES {
            self.floor = self.changes.pop_front().map_or(index, |(oldest, _)| oldest);
        }
        Updated::Yes
    }

    /// Adds the key of another worker, for which a master has vouched as of `index`. A later
    /// revocation reaches this copy like any other.
    pub fn add_worker(&mut self, index: LogIndex, permit: Permit) {
        if index >= self.index && permit.role.tier() == Role::Worker {
            self.permits.entry(permit.key).or_insert(permit);
        }
    }

    /// Returns true if a key may have lost its rights after `after`.
    #[must_use]
    pub fn has_withdrawn_after(&self, after: LogIndex) -> bool {
        let mut newer = self.changes.iter().rev().take_while(|(index, _)| *index > after);
        after <= self.floor || newer.any(|(_, key)| !self.permit(*key).role.is_valid())
    }

    /// Applies an `access_update`.
    ///
    /// # Errors
    /// [`RecordError`] if the record is malformed.
    pub fn update(&mut self, record: &Record<'_>) -> Result<Updated, RecordError> {
        let (update, [items]) = record.open::<AccessUpdate, 1>()?;
        let items = items_of::<PermitItem>(items).unwrap_or_default();
        let permits: Vec<Permit> = items.iter().map(Permit::from).collect();
        let index = LogIndex(update.index);
        Ok(match LogIndex(update.after_index) {
            _ if index <= self.index => Updated::Known,
            LogIndex(0) => self.replace(index, &permits),
            after if after == self.index => self.change(index, &permits),
            _ => Updated::Behind,
        })
    }

    /// Encodes the changes after `after` for a node of this tier. Returns the record and its number
    /// of keys.
    #[must_use]
    pub fn changes_for(&self, tier: Role, after: LogIndex) -> (Vec<u8>, usize) {
        let is_needed = |permit: &Permit| match permit.role {
            KeyRole::Invitation => tier == Role::Master,
            role => tier != Role::Worker || role.tier() != Role::Worker,
        };
        // A key may have come and gone between two states that this node saw. So changes are exact
        // only from one of those states on.
        let is_seen = self.changes.binary_search_by_key(&after, |(index, _)| *index).is_ok();
        let after = if is_seen && after > self.floor { after } else { LogIndex(0) };
        let permits: Vec<Permit> = if after == LogIndex(0) {
            self.permits.values().copied().collect()
        } else {
            let newer = self.changes.iter().rev().take_while(|(index, _)| *index > after);
            newer.map(|(_, key)| self.permit(*key)).collect()
        };
        let items: Vec<PermitItem> =
            permits.into_iter().filter(is_needed).map(|it| it.to_wire()).collect();
        let update =
            AccessUpdate { after_index: after.0, index: self.index.0, ..AccessUpdate::default() };
        (encode(&update, &[bytes_of(&items)]), items.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Masters skip states, and a node asks any of them.
    #[test]
    fn a_copy_equals_the_list_whichever_masters_update_it() {
        let mut random = fastrand::Rng::with_seed(3);
        let mut masters = vec![AccessList::default(); 3];
        let mut copy = AccessList::default();
        let mut list = BTreeMap::new();
        let mut states = vec![BTreeMap::new()];
        for index in (1..3_000).map(LogIndex) {
            let key = PublicKey([random.u8(..12); 32]);
            let role = [KeyRole::Person, KeyRole::Admin, KeyRole::Revoked][random.usize(..3)];
            match random.bool() {
                true => list.remove(&key),
                false => list.insert(key, Permit::new(key, role)),
            };
            states.push(list.clone());
            masters[random.usize(..3)].replace(index, &list.values().copied().collect::<Vec<_>>());
            let (record, _) = masters[random.usize(..3)].changes_for(Role::Storage, copy.index());
            copy.update(&Record::first(&record).unwrap()).unwrap();
            assert_eq!(copy.permits, states[copy.index().0 as usize], "at {index}");
        }
        assert!(copy.index() > LogIndex(2_900));
    }
}
