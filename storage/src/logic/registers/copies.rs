//! The in-memory view of this node's durable registers and sealed shards, from which it answers
//! requests.

use std::collections::BTreeMap;

use proto::ids::RingVersion;
use proto::limits;
use proto::messages::register::RegisterEntry;
use proto::register::{Part, part_of};

use crate::logic::register_changes::{Change, Recovered, Register};

/// One page of a shard's registers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Page {
    /// The registers, sorted by address.
    pub(super) registers: Vec<Register>,
    /// True if more registers follow.
    pub(super) has_more: bool,
}

/// The durable registers and seals.
#[derive(Debug)]
pub(super) struct Copies {
    part_count: u32,
    registers: BTreeMap<(Part, u64), Register>,
    sealed: BTreeMap<Part, RingVersion>,
}

impl Default for Copies {
    fn default() -> Copies {
        Copies {
            part_count: limits::REGISTER_PARTITIONS,
            registers: BTreeMap::new(),
            sealed: BTreeMap::new(),
        }
    }
}

impl Copies {
    /// Loads the state that recovery found.
    pub(super) fn recover(&mut self, recovered: Recovered) {
        recovered.registers.into_iter().for_each(|register| self.keep(register));
        self.sealed.extend(recovered.seals);
    }

    /// Sets the number of shards, which never changes during a cluster's life.
    pub(super) fn divide(&mut self, part_count: u32) {
        if part_count != self.part_count {
            self.part_count = part_count;
            let registers = std::mem::take(&mut self.registers);
            registers.into_values().for_each(|register| self.keep(register));
        }
    }

    pub(super) fn get(&self, address: u64) -> Option<&Register> {
        self.registers.get(&(part_of(address, self.part_count), address))
    }

    /// Returns true if `register` is newer than the local copy.
    pub(super) fn wants(&self, register: &Register) -> bool {
        self.get(register.address).is_none_or(|there| there.tag < register.tag)
    }

    /// Returns the highest version for which the shard is durably sealed.
    pub(super) fn sealed(&self, part: Part) -> Option<RingVersion> {
        self.sealed.get(&part).copied()
    }

    /// Applies a change that has become durable.
    pub(super) fn apply(&mut self, change: Change) {
        match change {
            Change::Keep(registers) => {
                registers.into_iter().for_each(|register| self.keep(register));
            }
            Change::Seal { part, version } => self.seal(part, version),
            Change::Forget { part, version, addresses } => {
                self.seal(part, version);
                for address in addresses {
                    self.registers.remove(&(part, address));
                }
            }
        }
    }

    fn keep(&mut self, register: Register) {
        if self.wants(&register) {
            let key = (part_of(register.address, self.part_count), register.address);
            self.registers.insert(key, register);
        }
    }

    fn seal(&mut self, part: Part, version: RingVersion) {
        let sealed = self.sealed.entry(part).or_insert(version);
        *sealed = version.max(*sealed);
    }

    /// Returns the page of a shard that starts at `first_address`.
    pub(super) fn page(&self, part: Part, first_address: u64) -> Page {
        let mut page = Page::default();
        let mut bytes = 0;
        for (_, register) in self.registers.range((part, first_address)..=(part, u64::MAX)) {
            if bytes >= limits::REGISTER_PAGE_BYTES {
                page.has_more = true;
                break;
            }
            bytes += size_of::<RegisterEntry>() + register.value.len();
            page.registers.push(register.clone());
        }
        page
    }

    /// Returns the first `count` addresses of a shard that have a local copy.
    pub(super) fn addresses(&self, part: Part, count: usize) -> Vec<u64> {
        let part = self.registers.range((part, 0)..=(part, u64::MAX));
        part.take(count).map(|(&(_, address), _)| address).collect()
    }
}
