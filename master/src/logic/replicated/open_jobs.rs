//! Counts the unfinished jobs of each owner.

use imbl::OrdMap;

/// The number of unfinished jobs of each owner. Derived from the jobs.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct OpenJobs(OrdMap<String, u64>);

impl OpenJobs {
    pub(crate) fn add(&mut self, owner: &str) {
        *self.0.entry(owner.to_owned()).or_default() += 1;
    }

    pub(crate) fn remove(&mut self, owner: &str) {
        match self.count(owner) {
            0 | 1 => self.0.remove(owner),
            count => self.0.insert(owner.to_owned(), count - 1),
        };
    }

    pub(crate) fn owners(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    pub(crate) fn count(&self, owner: &str) -> u64 {
        self.0.get(owner).copied().unwrap_or(0)
    }
}
