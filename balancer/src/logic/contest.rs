//! Shares memory and named resources among owners, as in dominant resource fairness.
//!
//! A task *contests* the resource of which it takes the largest part of a worker. Among the jobs that
//! contest one resource, the owner who holds the least of it comes first. What owners hold of other
//! resources does not count there, or a person with many small tasks would never get a GPU.

use std::collections::BTreeMap;

use super::amounts::Amounts;

/// A resource besides the CPUs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    Memory,
    /// It has the key of the name.
    Named(u32),
}

/// Returns the amounts of all such resources. Memory is in MiB, so that products with times stay small.
pub(super) fn amounts(memory_bytes: u64, named: &Amounts) -> impl Iterator<Item = (Resource, u64)> {
    let named = named.entries().iter().map(|&(key, amount)| (Resource::Named(key), amount.into()));
    let memory = (memory_bytes > 0).then(|| (Resource::Memory, memory_bytes.div_ceil(1 << 20)));
    memory.into_iter().chain(named)
}

/// An owner's use of one resource: the amounts, times the microseconds of the prefetch window that
/// their tasks fill.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Account {
    pub(super) load: u64,
    /// All load so far, divided by the weight. It decides between owners with equal loads.
    pub(super) served: f64,
}

pub(super) type Accounts = BTreeMap<Resource, Account>;

/// The planner's view of the resource that a job contests.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Contest {
    pub resource: Resource,
    /// The load of the job's owner, divided by the weight.
    pub load: f64,
    pub served: f64,
}
