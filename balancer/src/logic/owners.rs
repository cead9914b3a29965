//! Shares the slots among owners: their queues of jobs, their weights and their current load.
//!
//! The load counts CPUs. A task that is shorter than the prefetch window counts by the part of the
//! window that it fills, so that a thousand short tasks in a worker's queue are not a thousand CPUs.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use proto::access::OwnerId;
use proto::ids::{JobId, LogIndex};
use proto::messages::owner::{OwnerShares, ShareItem};
use proto::record::Record;
use proto::wire::items_of;

use super::contest::{Accounts, Contest, Resource};
use super::plan::{OwnerView, Resources, filled_us, task_load};

/// A job's place in its owner's queue: by rank, then by priority, then by age.
pub(super) type Place = (Reverse<(i32, i32)>, LogIndex, JobId);

/// What one job adds to its owner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Standing {
    /// Set while the job has dispatchable tasks.
    pub(super) place: Option<Place>,
    pub(super) load: Load,
}

/// The load of some tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Load {
    pub(super) of_cpus: u64,
    /// The microseconds of the prefetch window that they fill together.
    pub(super) filled_us: u64,
}

impl Load {
    pub(super) fn of(needs: &Resources, mean_us: Option<f64>, count: u64) -> Load {
        Load {
            of_cpus: task_load(needs, mean_us).saturating_mul(count),
            filled_us: filled_us(mean_us).saturating_mul(count),
        }
    }
}

/// The weights and ranks that the masters of a closed cluster send.
#[derive(Clone, Debug, Default)]
pub(super) struct Shares {
    weights: BTreeMap<u128, i32>,
    ranks: BTreeMap<u128, i32>,
    /// True if shared workers must keep the tasks of different people apart.
    pub(super) separates_people: bool,
}

impl Shares {
    /// Decodes the `owner_shares` record at the start of `bytes`.
    pub(super) fn read(bytes: &[u8]) -> Option<Shares> {
        let (head, parts) = Record::first(bytes).ok()?.open::<OwnerShares, 2>().ok()?;
        let [weights, ranks] = parts.map(|part| {
            let items = items_of::<ShareItem>(part).unwrap_or_default();
            items.iter().map(|it| (it.subject_uuid.value(), it.value)).collect()
        });
        Some(Shares { weights, ranks, separates_people: head.separates_people == 1 })
    }
}

/// An owner with jobs in this group.
#[derive(Clone, Debug, Default)]
struct Owner {
    job_count: usize,
    /// The jobs with dispatchable tasks.
    waiting: BTreeSet<Place>,
    load: u64,
    /// The load that was ever dispatched, divided by the weight. It decides between owners with the
    /// same load, as on a cluster with fewer slots than owners.
    served: f64,
    accounts: Accounts,
}

/// All owners with jobs in this group.
#[derive(Clone, Debug, Default)]
pub(super) struct Owners {
    owners: BTreeMap<OwnerId, Owner>,
    /// `None` in an open cluster, where everybody may set priorities across owners.
    pub(super) shares: Option<Shares>,
    /// The `served` of the last owner before its last dispatch. An owner who was idle continues
    /// from here, and so cannot save up turns.
    clock: f64,
    /// The same for each other resource.
    clocks: BTreeMap<Resource, f64>,
}

impl Owners {
    /// Returns a job's priority across owners.
    pub(super) fn rank(&self, id: JobId, owner: OwnerId, priority: i32) -> i32 {
        match &self.shares {
            Some(shares) if owner != OwnerId::NONE => shares.ranks.get(&id.0).copied().unwrap_or(0),
            _ => priority,
        }
    }

    fn weight(&self, owner: OwnerId) -> f64 {
        let weight = self.shares.as_ref().and_then(|it| it.weights.get(&owner.0));
        f64::from(weight.map_or(1, |weight| (*weight).max(1)))
    }

    pub(super) fn add_job(&mut self, owner: OwnerId) {
        self.owners.entry(owner).or_default().job_count += 1;
    }

    pub(super) fn remove_job(&mut self, owner: OwnerId) {
        if let Some(known) = self.owners.get_mut(&owner).filter(|it| it.job_count > 1) {
            known.job_count -= 1;
        } else {
            self.owners.remove(&owner);
        }
    }

    /// Replaces a job's place and its part of the load.
    pub(super) fn update(
        &mut self,
        owner: OwnerId,
        needs: &Resources,
        old: Standing,
        new: Standing,
    ) {
        let Some(known) = self.owners.get_mut(&owner) else { return };
        known.load = known.load.wrapping_sub(old.load.of_cpus).wrapping_add(new.load.of_cpus);
        let added_us = new.load.filled_us.wrapping_sub(old.load.filled_us);
        for (resource, amount) in needs.others() {
            let account = known.accounts.entry(resource).or_default();
            account.load = account.load.wrapping_add(added_us.wrapping_mul(amount));
            if old.place.is_none() && new.place.is_some() {
                account.served =
                    account.served.max(self.clocks.get(&resource).copied().unwrap_or(0.0));
            }
        }
        if old.place != new.place {
            if known.waiting.is_empty() {
                known.served = known.served.max(self.clock);
            }
            old.place.iter().for_each(|place| _ = known.waiting.remove(place));
            known.waiting.extend(new.place);
        }
    }

    /// Records a dispatch.
    pub(super) fn serve(&mut self, owner: OwnerId, needs: &Resources, load: Load) {
        let weight = self.weight(owner);
        let Some(known) = self.owners.get_mut(&owner) else { return };
        self.clock = self.clock.max(known.served);
        known.served += load.of_cpus as f64 / weight;
        for (resource, amount) in needs.others() {
            let account = known.accounts.entry(resource).or_default();
            let clock = self.clocks.entry(resource).or_default();
            *clock = clock.max(account.served);
            account.served += load.filled_us as f64 * amount as f64 / weight;
        }
    }

    /// Returns the planner's view of an owner's use of one resource.
    pub(super) fn contest(&self, owner: OwnerId, resource: Resource) -> Contest {
        let account = self.owners.get(&owner).and_then(|known| known.accounts.get(&resource));
        let account = account.copied().unwrap_or_default();
        Contest { resource, load: account.load as f64 / self.weight(owner), served: account.served }
    }

    pub(super) fn is_drained(&self) -> bool {
        self.owners.values().all(|owner| owner.waiting.is_empty())
    }

    /// Returns the planner's view of an owner.
    pub(super) fn view(&self, owner: OwnerId) -> OwnerView {
        let (load, served) = self.owners.get(&owner).map_or((0, 0.0), |it| (it.load, it.served));
        let weight = self.weight(owner);
        OwnerView { id: owner, weight, load: load as f64 / weight, served }
    }

    /// Returns the jobs with dispatchable tasks: the first of each owner, then the second of each,
    /// and so on. One owner's thousand jobs therefore hide nobody's.
    pub(super) fn waiting(&self) -> impl Iterator<Item = JobId> {
        let mut owners: Vec<&Owner> =
            self.owners.values().filter(|it| !it.waiting.is_empty()).collect();
        owners.sort_by_key(|it| {
            (it.waiting.first().map(|(Reverse((rank, _)), ..)| Reverse(*rank)), it.load)
        });
        let mut queues: std::collections::VecDeque<_> =
            owners.into_iter().map(|it| it.waiting.iter()).collect();
        std::iter::from_fn(move || {
            loop {
                let mut queue = queues.pop_front()?;
                if let Some((_, _, job)) = queue.next() {
                    queues.push_back(queue);
                    return Some(*job);
                }
            }
        })
    }
}
