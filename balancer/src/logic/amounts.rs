//! Amounts of named resources, stored in a fixed array so that planning works on small values.

use proto::limits::RESOURCES_PER_WORKER;
use proto::messages::task::ResourceAmount;

/// The resources that a worker has, or that tasks use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Amounts {
    count: u8,
    /// True if there were more names than a worker can have.
    is_excessive: bool,
    /// Pairs of a name's key and its amount.
    entries: [(u32, u32); RESOURCES_PER_WORKER],
}

impl Amounts {
    /// Sums the amounts by name.
    pub fn of(amounts: impl IntoIterator<Item = ResourceAmount>) -> Amounts {
        let mut all = Amounts::default();
        amounts.into_iter().for_each(|it| all.add(it.key, it.amount));
        all
    }

    /// Returns the sum of `self` and `other`.
    #[must_use]
    pub fn plus(mut self, other: &Amounts) -> Amounts {
        other.entries().iter().for_each(|&(key, amount)| self.add(key, amount.into()));
        self
    }

    /// Returns `self` without `other`.
    pub(super) fn minus(self, other: &Amounts) -> Amounts {
        Amounts::of(self.entries().iter().map(|&(key, amount)| ResourceAmount {
            key,
            amount: amount.saturating_sub(other.get(key)).into(),
        }))
    }

    /// Returns the amounts that `count` tasks need.
    #[must_use]
    pub fn times(mut self, count: u64) -> Amounts {
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        for (_, amount) in &mut self.entries[..self.count.into()] {
            *amount = amount.saturating_mul(count);
        }
        self
    }

    /// Returns how many tasks with these needs fit in addition to `used`.
    #[must_use]
    pub fn lanes(&self, used: &Amounts, needs: &Amounts) -> u64 {
        let lanes = |&(key, need): &(u32, u32)| self.get(key).saturating_sub(used.get(key)) / need;
        let fewest = needs.entries().iter().map(lanes).min().map_or(u64::MAX, u64::from);
        if needs.is_excessive { 0 } else { fewest }
    }

    /// Returns the key of each name with its amount.
    pub(super) fn entries(&self) -> &[(u32, u32)] {
        &self.entries[..self.count.into()]
    }

    pub(super) fn get(&self, key: u32) -> u32 {
        self.entries().iter().find(|it| it.0 == key).map_or(0, |it| it.1)
    }

    fn add(&mut self, key: u32, amount: u64) {
        let at = self.entries().iter().position(|it| it.0 == key).unwrap_or(self.count.into());
        match (self.entries.get_mut(at), u32::try_from(amount)) {
            (_, Ok(0)) => {}
            (Some(entry), Ok(amount)) => {
                *entry = (key, entry.1.saturating_add(amount));
                self.count = self.count.max(at as u8 + 1);
            }
            _ => self.is_excessive = true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn amounts(named: &[(&str, u64)]) -> Amounts {
        Amounts::of(named.iter().map(|(name, amount)| ResourceAmount::new(name, *amount)))
    }

    #[test]
    fn the_scarcest_resource_decides_how_many_tasks_fit() {
        let capacity = amounts(&[("gpu", 4), ("a100", u32::MAX.into())]);
        let none = Amounts::default();
        let needs = amounts(&[("a100", 1), ("gpu", 2), ("tpu", 0)]);
        assert_eq!(capacity.lanes(&none, &needs), 2);
        assert_eq!(capacity.lanes(&none.plus(&needs.times(2)), &needs), 0);
        assert_eq!(capacity.lanes(&none, &none), u64::MAX);
        assert_eq!(capacity.lanes(&none, &amounts(&[("tpu", 1)])), 0);
        assert_eq!(capacity.lanes(&none, &amounts(&[("a100", u64::MAX)])), 0);
    }
}
